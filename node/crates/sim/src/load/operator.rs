//! A random operator who pauses and resumes the queue, retries, cancels and deletes jobs, and sets up a schedule.
//!
//! Every seventh workload has an operator. It uses its own random generator.
//!
//! # Invariants
//!
//! A schedule submits one job for each scheduled time, whichever node is the leader. Missed times appear in its
//! history.
//!
//! No worker gets a job from the queue between an acknowledged pause and the start of a resume. Each answer carries its
//! log index, which tells us the order of events. A claim that gets a job after a pause is a violation, unless:
//!
//! - an acknowledged resume lies between the last pause and the claim, or in the same entry as either;
//! - a resume request is still unanswered; or
//! - a resume request ended with an unknown outcome after we sent the pause. If it ended before that, it cannot undo
//!   the pause: the resume is either earlier in the log, or will never be committed.

use std::collections::{BTreeMap, BTreeSet};

use raftdeck_jobs::{
    Cancel, CatchUp, ClaimedJob, ClockChange, Cron, Delete, Fire, Job, JobId, JobOption, JobState, NewJob, Op, Overlap,
    PauseOutcome, PauseQueue, Purge, Reply, Requeue, Retry, RetryOutcome, Schedule, SetSchedule, Zone,
    limits::SMALL_REWIND_MS,
};
use raftdeck_raft::{Index, NodeId};
use raftdeck_replica::group::{Applied, Machine, Refused, Replica, Ticket};
use raftdeck_types::{LogTime, Millis};
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng, seq::IteratorRandom as _};

use super::bulk::BulkActions;
use crate::{cluster::Cluster, violation::Violation};

/// One in this many seeds has an operator.
const EVERY: u64 = 7;

/// Maximum number of finished jobs that the operator remembers for a later retry.
const RETRY_CANDIDATES_MAX: usize = 8;

/// Mixed into the seed to give the operator its own random numbers.
const SALT: u64 = 0x6f70_6572_6174_6f72;

/// The name of the schedule and of its jobs' handler. No worker has this handler.
pub(crate) const EACH_SECOND: &str = "each-second";

/// A seed's operator, and the answers that it has received.
#[derive(Debug)]
pub(crate) struct Operator {
    rng: StdRng,
    next_us: u64,
    /// A logical clock that ticks at the start and end of requests, so that we can order them.
    logical_time: u64,
    /// Unanswered pauses and resumes.
    pending: BTreeMap<Ticket, PauseRequest>,
    /// Acknowledged pauses by log index, each with the moment it began.
    pauses: BTreeMap<Index, u64>,
    resumes: BTreeSet<Index>,
    /// The moment at which the last resume with an unknown outcome ended.
    unknown_resume_at: Option<u64>,
    /// Finished jobs that were read, to be retried now or later.
    retry_candidates: Vec<Requeue>,
    bulk: BulkActions,
}

/// An unanswered pause (`paused` is true) or resume, and the moment at which it began.
#[derive(Clone, Copy, Debug)]
struct PauseRequest {
    paused: bool,
    began: u64,
}

impl Operator {
    /// Returns the operator for a seed, if it has one.
    pub(crate) fn for_seed(seed: u64) -> Option<Operator> {
        (seed % EVERY == EVERY - 1).then(|| Operator {
            rng: StdRng::seed_from_u64(seed ^ SALT),
            next_us: 0,
            logical_time: 0,
            pending: BTreeMap::new(),
            pauses: BTreeMap::new(),
            resumes: BTreeSet::new(),
            unknown_resume_at: None,
            retry_candidates: Vec::new(),
            bulk: BulkActions::default(),
        })
    }

    /// Sends a random request, if the next one is due.
    pub(crate) fn send_random_request(&mut self, cluster: &mut Cluster) -> Result<(), Violation> {
        if cluster.now_us() < self.next_us {
            return Ok(());
        }
        self.next_us = cluster.now_us() + self.rng.random_range(50_000..500_000);
        let random_node = cluster.ids().into_iter().choose(&mut self.rng).expect("a cluster has nodes");
        let node = if self.rng.random_bool(0.8) { cluster.leader().unwrap_or(random_node) } else { random_node };
        let has_schedule = |replica: &Replica| replica.machine().service().jobs.schedule(EACH_SECOND).is_some();
        if cluster.replica(node).is_some_and(|replica| !has_schedule(replica)) {
            return cluster.request(node, Op::SetSchedule(each_second(EACH_SECOND))).map(drop);
        }
        self.bulk.check(cluster, node)?;
        match self.rng.random_range(0..26_u8) {
            0..3 => self.set_paused(cluster, node, true),
            3..6 => self.set_paused(cluster, node, false),
            6..9 => {
                let waits = |job: &Job| matches!(job.state, JobState::Scheduled | JobState::Retryable);
                self.send_for_live_job(cluster, node, waits, |job| Op::Retry(Retry::of(job)))
            }
            9..11 => self.send_for_live_job(cluster, node, |_| true, |job| Op::Retry(Retry::of(job))),
            11..13 => self.purge(cluster, node),
            13..16 => self.send_for_live_job(cluster, node, |_| true, |job| Op::Cancel(Cancel { job })),
            16..21 => self.requeue(cluster, node),
            21 => self.delete(cluster, node),
            22.. => self.bulk.send_random_request(cluster, node, &mut self.rng),
        }
    }

    /// Purges finished jobs. Later checks allow for the number of deleted jobs, so they still detect a lost job.
    fn purge(&mut self, cluster: &mut Cluster, node: NodeId) -> Result<(), Violation> {
        let state = [None, Some(JobState::Completed), Some(JobState::Discarded)].into_iter().choose(&mut self.rng);
        let purge =
            Purge { queue: None, state: state.flatten(), older_than_ms: Millis(self.rng.random_range(0..5_000)) };
        cluster.request(node, Op::Purge(purge)).map(drop)
    }

    /// Retries a failed job. The record may be stale: the job may have been retried, completed or deleted since.
    ///
    /// The retry has the form of release 0.2.0, which carries no results of parents. A leader only logs that form
    /// before jobs get such results, so we leave out jobs that would lose one.
    fn requeue(&mut self, cluster: &mut Cluster, node: NodeId) -> Result<(), Violation> {
        // The read can fail if the node's disk is damaged.
        self.retry_candidates.extend(cluster.read_failed(node).unwrap_or_default().into_iter().choose(&mut self.rng));
        let surplus = self.retry_candidates.len().saturating_sub(RETRY_CANDIDATES_MAX);
        self.retry_candidates.drain(..surplus);
        match self.retry_candidates.iter().choose(&mut self.rng) {
            Some(requeue) if !has_completed_parent(&requeue.job) => {
                cluster.request(node, Op::Retry(requeue.clone().into())).map(drop)
            }
            _ => Ok(()),
        }
    }

    fn delete(&mut self, cluster: &mut Cluster, node: NodeId) -> Result<(), Violation> {
        let failed = cluster.read_failed(node).unwrap_or_default();
        match failed.iter().map(|requeue| requeue.job.id).choose(&mut self.rng) {
            Some(job) => cluster.request(node, Op::Delete(Delete { jobs: vec![job] })).map(drop),
            None => Ok(()),
        }
    }

    /// Sends `op` for a random unfinished job that matches `wanted`.
    fn send_for_live_job(
        &mut self,
        cluster: &mut Cluster,
        node: NodeId,
        wanted: fn(&Job) -> bool,
        op: fn(JobId) -> Op,
    ) -> Result<(), Violation> {
        let live = cluster.replica(node).into_iter().flat_map(|replica| replica.machine().service().jobs.live());
        match live.filter(|job| wanted(job)).map(|job| job.id).choose(&mut self.rng) {
            Some(job) => {
                if matches!(op(job), Op::Cancel(_)) {
                    self.bulk.cancelled_by_id.push(job);
                }
                cluster.request(node, op(job)).map(drop)
            }
            None => Ok(()),
        }
    }

    /// Checks that each scheduled time has at most one job, and is either in the history or counted as missed.
    pub(crate) fn check_fired_once(node: NodeId, machine: &Machine) -> Result<(), Violation> {
        let jobs = &machine.service().jobs;
        let history: Vec<(LogTime, Fire)> = jobs.schedule_history(EACH_SECOND).collect();
        let planned_ms = jobs.schedule(EACH_SECOND).and_then(|(_, state)| state.next_ms);
        for pair in history.windows(2) {
            let [(time_ms, fire), (next_ms, _)] = *pair else { continue };
            // Entries must be one second apart, unless an entry records missed times. The history also has a gap where
            // log time turned back, and another ahead of the schedule.
            let gap = time_ms..=next_ms;
            let has_turned = jobs.rewinds().any(|rewind| gap.contains(&rewind.left_at_ms()));
            let is_ahead =
                planned_ms.is_some_and(|planned_ms| time_ms < LogTime(planned_ms.0) && planned_ms < LogTime(next_ms.0));
            if fire != Fire::Missed && !has_turned && !is_ahead && next_ms != time_ms + Millis(1000) {
                return Err(Violation::TimeLost { node, time_ms: (time_ms + Millis(1000)).0, next_ms: next_ms.0 });
            }
        }
        let submitted = history.iter().filter_map(|(_, fire)| match fire {
            Fire::Submitted(job) => Some(*job),
            _ => None,
        });
        let submitted: BTreeSet<JobId> = submitted.collect();
        // Only look for surplus jobs. Some submitted ones are no longer live, because the operator cancelled them.
        // In an older log format, a time runs again if a large step back has crossed it since.
        let may_repeat = |job: &Job| {
            let mut large = jobs.rewinds().filter(|rewind| rewind.by_ms >= SMALL_REWIND_MS);
            !machine.began_with(raftdeck_state_machine::Feature::SettledSteps)
                && large.any(|rewind| job.submit_index < rewind.index && job.submitted_at_ms > rewind.to_ms)
        };
        let scheduled = jobs.live().filter(|job| job.handler == EACH_SECOND);
        let surplus = scheduled.filter(|job| !submitted.contains(&job.id) && !may_repeat(job)).count();
        match surplus {
            0 => Ok(()),
            _ => Err(Violation::DoneTwice { what: "a time of a schedule".into(), times: 1 + surplus, node }),
        }
    }

    /// Resumes a queue that was left paused.
    pub(crate) fn resume(&mut self, cluster: &mut Cluster) -> Result<(), Violation> {
        let leader = cluster.leader().filter(|id| cluster.replica(*id).is_some_and(has_paused));
        leader.map_or(Ok(()), |leader| self.set_paused(cluster, leader, false))
    }

    /// Pauses or resumes the default queue.
    fn set_paused(&mut self, cluster: &mut Cluster, node: NodeId, paused: bool) -> Result<(), Violation> {
        self.logical_time += 1;
        let began = self.logical_time;
        let ticket = cluster.request(node, Op::PauseQueue(PauseQueue { queue: NewJob::default().queue, paused }))?;
        self.pending.insert(ticket, PauseRequest { paused, began });
        Ok(())
    }

    /// Records the answer to a request, where `None` means that the outcome is unknown. Returns a label such as
    /// "paused" if the simulation should count the event.
    pub(crate) fn handle_answer(
        &mut self,
        ticket: Ticket,
        answer: Option<&Result<Applied, Refused>>,
    ) -> Result<Option<&'static str>, Violation> {
        self.logical_time += 1;
        if let Some(Ok(applied)) = answer {
            self.bulk.handle_answer(ticket, applied.index);
        }
        let request = self.pending.remove(&ticket);
        match (answer, request) {
            (Some(Ok(Applied { index, reply: Reply::Claimed(jobs) })), _) => {
                self.check_claim(*index, jobs).map(|()| None)
            }
            (Some(Ok(Applied { index, .. })), Some(PauseRequest { paused: true, began })) => {
                self.pauses.insert(*index, began);
                Ok(Some("paused"))
            }
            (Some(Ok(Applied { index, reply })), Some(PauseRequest { paused: false, .. })) => {
                self.resumes.insert(*index);
                let changed = matches!(reply, Reply::QueuePaused(Ok(PauseOutcome { changed: true })));
                Ok(changed.then_some("resumed"))
            }
            (Some(Ok(Applied { reply: Reply::Retried(Ok(RetryOutcome::Available)), .. })), None) => Ok(Some("retried")),
            (Some(Ok(Applied { reply: Reply::Purged { .. }, .. })), None) => Ok(Some("purged")),
            (Some(Ok(Applied { reply: Reply::Scheduled(Ok(_)), .. })), None) => Ok(Some("scheduled")),
            (Some(Err(Refused::Unknown)) | None, Some(PauseRequest { paused: false, .. })) => {
                self.unknown_resume_at = Some(self.logical_time);
                Ok(None)
            }
            (Some(Ok(_) | Err(_)) | None, _) => Ok(None),
        }
    }

    /// Checks that a claim at `index` got no job from the queue while the queue was paused.
    fn check_claim(&self, index: Index, jobs: &[ClaimedJob]) -> Result<(), Violation> {
        let Some((pause, began)) = self.pauses.range(..index).next_back() else { return Ok(()) };
        // If one entry contains both the resume and the claim, the resume may have come first.
        let resumed = self.resumes.range(*pause..=index).next().is_some();
        // The queue may also have been resumed by a request that is still unanswered, or whose outcome is unknown.
        let may_be_resumed = self.pending.values().any(|request| !request.paused)
            || self.unknown_resume_at.is_some_and(|unknown_resume_at| unknown_resume_at > *began);
        let queue = NewJob::default().queue;
        match jobs.iter().find(|job| job.queue == queue).map(|job| job.id) {
            Some(job) if !resumed && !may_be_resumed => Err(Violation::ClaimedPaused { job, index, pause: *pause }),
            Some(_) | None => Ok(()),
        }
    }
}

/// Builds a schedule that fires every second. Its jobs use the schedule's name as their handler.
pub(crate) fn each_second(name: &str) -> SetSchedule {
    let expression = "* * * * * *";
    let schedule = Schedule {
        expression: expression.into(),
        cron: Cron::parse(expression).expect("it is valid"),
        zone: Zone::default(),
        clock_change: ClockChange::default(),
        job: NewJob { handler: name.into(), ..NewJob::default() },
        overlap: Overlap::Allow,
        catch_up: CatchUp::None,
        catch_up_ms: Millis::ZERO,
        jitter_ms: Millis::ZERO,
        start_ms: None,
        end_ms: None,
        extras: Default::default(),
    };
    SetSchedule { name: name.into(), schedule: Box::new(schedule), replace: false }
}

fn has_paused(replica: &Replica) -> bool {
    replica.machine().service().jobs.paused_queues().next().is_some()
}

fn has_completed_parent(job: &Job) -> bool {
    job.options.iter().any(|option| matches!(option, JobOption::Parent { state: Some(JobState::Completed), .. }))
}

#[cfg(test)]
mod tests {
    use raftdeck_jobs::LeaseToken;

    use super::*;

    #[test]
    fn an_entry_may_resume_a_queue_and_claim_from_it() {
        let mut operator = Operator::for_seed(EVERY - 1).unwrap();
        let NewJob { queue, handler, payload, .. } = NewJob::default();
        let (id, token, timeout_ms, steps, needs) = (JobId(1), LeaseToken(9), None, BTreeMap::new(), Vec::new());
        let (attempt, max_attempts, deadline_ms) = (1, 1, 0);
        let job = [ClaimedJob {
            absent: None,
            scheduled: None,
            parents: Vec::new(),
            id,
            token,
            attempt,
            max_attempts,
            deadline_ms: LogTime(deadline_ms),
            timeout_ms,
            queue,
            handler,
            payload,
            steps,
            needs,
            backoff_ms: Millis::ZERO,
            lost_attempts: 0,
        }];
        operator.pauses.insert(Index(5), 1);
        operator.resumes.insert(Index(9));
        assert!(operator.check_claim(Index(8), &job).is_err());
        assert_eq!(operator.check_claim(Index(9), &job), Ok(()));
    }
}
