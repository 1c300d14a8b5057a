//! A client that acts as producer, worker and operator for one group. The run calls the method for a phase repeatedly.
//! Each call performs one step, and returns whether the phase is done.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use raftdeck_jobs::{Cancel, Claim, JobId, NewJob, Op, Purge, Reply, Submit};
use raftdeck_raft::NodeId;
use raftdeck_replica::group::{Refused, Ticket};
use raftdeck_types::Millis;
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};

use crate::{
    cluster::{Cluster, event::ClusterEvent},
    violation::Violation,
};

/// Jobs in the `WORK` queue are run. Jobs in the `BACKLOG` queue are cancelled.
const WORK: &str = "work";
const BACKLOG: &str = "backlog";
const HANDLER: &str = "h";

const SUBMITS_IN_FLIGHT: usize = 2;
const LEASE_MS: u64 = 3_000;

/// How long the client waits for an answer before it retries on the current leader.
const TIMEOUT_MS: u64 = 2_000;

pub(super) struct Client {
    rng: StdRng,
    /// When the client last got an answer that made progress.
    pub(super) progress_ms: u64,
    /// Unanswered requests, each with the time it was sent.
    pending: BTreeMap<Ticket, (u64, Op)>,
    submitted: usize,
    has_work: bool,
    is_purged: bool,
    to_run: BTreeMap<JobId, Bytes>,
    to_cancel: BTreeSet<JobId>,
    /// Corrupted backlog jobs, each with the node it is corrupt on. Only scrubbing reads these jobs.
    flipped: Vec<(NodeId, JobId)>,
    /// Whether a claim had an unknown outcome, and so may have used up attempts.
    may_have_lost_claim: bool,
}

impl Client {
    pub(super) fn new(seed: u64) -> Client {
        Client {
            rng: StdRng::seed_from_u64(seed),
            progress_ms: 0,
            pending: BTreeMap::new(),
            submitted: 0,
            has_work: true,
            is_purged: false,
            to_run: BTreeMap::new(),
            to_cancel: BTreeSet::new(),
            flipped: Vec::new(),
            may_have_lost_claim: false,
        }
    }

    /// Submits jobs of 4 to 8 kB until `count` have been acknowledged.
    pub(super) fn submit(&mut self, group: &mut Cluster, count: usize) -> Result<bool, Violation> {
        if self.submitted >= count {
            return Ok(self.in_flight(group) == 0);
        }
        for _ in self.in_flight(group)..SUBMITS_IN_FLIGHT {
            let bytes = self.rng.random_range(4_000..8_000);
            let queue = if self.has_work && self.rng.random_bool(0.15) { WORK } else { BACKLOG };
            self.submit_one(group, queue, bytes)?;
        }
        Ok(false)
    }

    /// Resets the count for [`Client::submit`], and sends all further jobs to the backlog.
    pub(super) fn begin_backlog(&mut self) {
        self.submitted = 0;
        self.has_work = false;
        self.is_purged = false;
    }

    pub(super) fn add_to_backlog(&mut self, group: &mut Cluster, bytes: usize) -> Result<(), Violation> {
        self.submit_one(group, BACKLOG, bytes)
    }

    fn submit_one(&mut self, group: &mut Cluster, queue: &str, bytes: usize) -> Result<(), Violation> {
        let mut payload = vec![0_u8; bytes];
        self.rng.fill(&mut payload[..]);
        let job = NewJob {
            queue: queue.into(),
            handler: HANDLER.into(),
            payload: payload.into(),
            max_attempts: 100,
            ..NewJob::default()
        };
        self.send(group, Op::Submit(Submit::of(vec![job])))
    }

    /// Corrupts different jobs on each healthy node, once all of them have stored all jobs. Returns whether that is
    /// done.
    pub(super) fn flip_bits(&mut self, group: &Cluster, healthy: &[NodeId]) -> bool {
        let last = *group.acknowledged().last().expect("jobs were submitted");
        if self.flipped.is_empty() && healthy.iter().all(|node| matches!(group.stored_job(*node, last), Ok(Some(_)))) {
            self.flipped = healthy.iter().copied().zip(self.to_cancel.iter().copied()).collect();
            let claimed = healthy.iter().copied().zip(self.to_run.keys().rev().copied());
            for (node, job) in claimed.chain(self.flipped.iter().copied()) {
                let is_flipped = group.flip_job(node, job);
                assert!(is_flipped, "{node} has not stored job {job}");
            }
        }
        !self.flipped.is_empty()
    }

    /// Claims jobs until every job in the `WORK` queue has been delivered.
    pub(super) fn work(&mut self, group: &mut Cluster) -> Result<bool, Violation> {
        if self.in_flight(group) == 0 && !self.to_run.is_empty() {
            let queues = vec![WORK.into()];
            let handlers = vec![HANDLER.into()];
            self.send(
                group,
                Op::Claim(Claim {
                    worker: "w".into(),
                    queues,
                    handlers,
                    max_jobs: 10,
                    lease_ms: Millis(LEASE_MS),
                    round_robin: false,
                    terms: Default::default(),
                }),
            )?;
        }
        Ok(self.to_run.is_empty())
    }

    /// Whether all corrupted backlog jobs are readable again.
    pub(super) fn is_repaired(&self, group: &Cluster) -> bool {
        self.flipped.iter().all(|(node, job)| group.stored_job(*node, *job).is_ok())
    }

    /// Cancels the whole backlog at once.
    pub(super) fn cancel(&mut self, group: &mut Cluster) -> Result<bool, Violation> {
        if self.in_flight(group) == 0 {
            self.to_cancel.clone().into_iter().try_for_each(|job| self.send(group, Op::Cancel(Cancel { job })))?;
        }
        Ok(self.to_cancel.is_empty())
    }

    /// Purges the backlog until the first corrupted job is gone from all healthy nodes.
    pub(super) fn purge(&mut self, group: &mut Cluster, healthy: &[NodeId]) -> Result<bool, Violation> {
        let (_, job) = self.flipped[0];
        let is_gone = healthy.iter().all(|node| matches!(group.stored_job(*node, job), Ok(None)));
        if !is_gone {
            self.purge_again(group)?;
        }
        Ok(is_gone)
    }

    /// Sends a purge unless a request is in flight. Returns whether a purge has been answered.
    pub(super) fn purge_again(&mut self, group: &mut Cluster) -> Result<bool, Violation> {
        if self.in_flight(group) == 0 {
            self.send(
                group,
                Op::Purge(Purge { queue: Some(BACKLOG.into()), state: None, older_than_ms: Millis::ZERO }),
            )?;
        }
        Ok(self.is_purged)
    }

    /// Handles an answer, and checks that the group has not refused the request or damaged a job.
    pub(super) fn handle_event(&mut self, now_ms: u64, event: ClusterEvent) -> Result<(), Violation> {
        let ClusterEvent::Answered(ticket, answer) = event else { return Ok(()) };
        let Some((_, op)) = self.pending.remove(&ticket) else { return Ok(()) };
        let reply = match answer {
            Some(Ok(applied)) => applied.reply,
            Some(Err(
                refused
                @ (Refused::NoMemory(..) | Refused::LowDisks(_) | Refused::Full(_) | Refused::Overloaded { .. }),
            )) => {
                return Err(Violation::NotServed(format!("a request was refused: {refused}")));
            }
            None | Some(Err(_)) => {
                self.may_have_lost_claim |= matches!(op, Op::Claim(_));
                return Ok(());
            }
        };
        match (op, reply) {
            (Op::Submit(Submit { mut jobs, .. }), Reply::Submitted(Ok(submitted))) => {
                let (job, _) = jobs.remove(0);
                if job.queue == WORK {
                    self.to_run.insert(submitted[0].id, job.payload.to_bytes());
                } else {
                    self.to_cancel.insert(submitted[0].id);
                }
                self.submitted += 1;
                self.progress_ms = now_ms;
            }
            (_, Reply::Claimed(jobs)) => {
                for job in jobs {
                    // The worker never reports back, so jobs return when their leases expire. Only check the first
                    // delivery.
                    let Some(payload) = self.to_run.remove(&job.id) else { continue };
                    if job.payload.to_bytes() != payload || (job.attempt > 1 && !self.may_have_lost_claim) {
                        return Err(Violation::NotServed(format!(
                            "job {} has lost its payload or its first attempt",
                            job.id
                        )));
                    }
                    self.progress_ms = now_ms;
                }
            }
            (Op::Cancel(Cancel { job }), _) => {
                self.to_cancel.remove(&job);
                self.progress_ms = now_ms;
            }
            (Op::Purge(_), _) => self.is_purged = true,
            _ => {}
        }
        Ok(())
    }

    fn send(&mut self, group: &mut Cluster, op: Op) -> Result<(), Violation> {
        if let Some(leader) = group.leader() {
            self.pending.insert(group.request(leader, op.clone())?, (group.now_us() / 1000, op));
        }
        Ok(())
    }

    /// Drops the requests that have timed out, and returns how many remain.
    fn in_flight(&mut self, group: &Cluster) -> usize {
        for (_, (_, op)) in self.pending.extract_if(.., |_, (at_ms, _)| group.now_us() / 1000 - *at_ms > TIMEOUT_MS) {
            self.may_have_lost_claim |= matches!(op, Op::Claim(_));
        }
        self.pending.len()
    }
}
