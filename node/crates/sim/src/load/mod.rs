//! The clients of a simulated cluster. They submit, claim and complete jobs and perform reads, sometimes on the wrong
//! node. They check that all the answers are consistent with each other.

mod bulk;
mod corrections;
mod expiry;
mod features;
pub(crate) mod operator;
mod payloads;
mod settle;
pub(crate) mod watchers;

use std::collections::{BTreeMap, BTreeSet};

use raftdeck_jobs::{
    Ack, Acks, Claim, Failure, Failures, Heartbeat, JobId, Lease, LeaseToken, NewJob, Op, Progress, Release, Reply,
    Report, SessionCall, SessionRefusal, Submit,
};
use raftdeck_raft::{Index, NodeId};
use raftdeck_replica::group::{Applied, Machine, Ticket};
use raftdeck_types::Millis;
use rand::{RngExt as _, rngs::StdRng, seq::IteratorRandom as _};

use self::{corrections::Corrections, expiry::ExpiryChecker, features::Features, operator::Operator};
use crate::{
    cluster::{Cluster, Control, event::ClusterEvent},
    violation::Violation,
};

/// The handler for jobs submitted through sessions. No worker claims these, so we can count them at the end.
const SESSION_HANDLER: &str = "only-called";

/// The number of clients that use a session and retry each call until it is answered.
const CALLERS: usize = 3;

/// The fraction of answers that those clients discard, which makes them retry.
const ANSWERS_LOST: f64 = 0.2;

/// The longest lease that a claim asks for. Heartbeats always ask for this, so they never shorten a lease.
const LEASE_MS_MAX: u64 = 5_000;

/// In one of this many seeds, some callers leave before they get an answer.
const LEAVING_EVERY: u64 = 3;

/// A client with a session, which makes one call at a time.
#[derive(Clone, Copy, Debug, Default)]
struct Caller {
    /// The current call, or `None` until a session is open.
    call: Option<SessionCall>,
}

/// The clients, and the answers that they have received so far.
#[derive(Debug, Default)]
pub(crate) struct Workload {
    /// Leases that workers hold or held.
    leases: Vec<(JobId, LeaseToken)>,
    /// The leases that each pending request refers to.
    request_leases: BTreeMap<Ticket, Vec<(JobId, LeaseToken)>>,
    /// Every lease that a worker has received, by job, with the index of the claim.
    claimed: BTreeMap<JobId, BTreeMap<LeaseToken, Index>>,
    /// The accepted worker reports for each job: the lease, and the index of the report.
    settled: BTreeMap<JobId, Vec<(LeaseToken, Index)>>,
    /// The leases under which a job step was recorded. Each step is named after its lease token.
    reported: BTreeSet<(JobId, LeaseToken)>,
    /// The index at which each job was completed.
    completed: BTreeMap<JobId, Index>,
    last_key: u64,
    /// The idempotency keys in each submit, in the order of its jobs.
    submitted_keys: BTreeMap<Ticket, Vec<Option<String>>>,
    /// For each idempotency key, its job and the index of the submit.
    jobs_by_key: BTreeMap<String, (JobId, Index)>,
    callers: [Caller; CALLERS],
    /// The pending requests of the session clients: the client's position in `callers`, and its call.
    pending_calls: BTreeMap<Ticket, (usize, Option<SessionCall>)>,
    /// The first answer to each call, keyed by session id and sequence number.
    answers: BTreeMap<(u64, u64), Applied>,
    /// Whether the workload may create leases in the key-value store.
    has_keys: bool,
    has_leaving_callers: bool,
    operator: Option<Operator>,
    corrections: Option<Corrections>,
    features: Features,
    expiry: ExpiryChecker,
}

/// Returns the result that a job completes with. This workload also settles the leases of other workloads, so all must
/// agree on it. With several groups, three in four results are long enough to be evicted from memory.
pub(crate) fn result_of(job: JobId) -> bytes::Bytes {
    let copies = if job.group() == 1 || job.0.is_multiple_of(4) { 1 } else { 8 };
    job.to_string().repeat(copies).into()
}

impl Workload {
    pub(crate) fn new(seed: u64, has_keys: bool) -> Workload {
        let has_leaving_callers = seed.is_multiple_of(LEAVING_EVERY);
        Workload {
            has_keys,
            has_leaving_callers,
            operator: Operator::for_seed(seed),
            corrections: Corrections::for_seed(seed),
            ..Workload::default()
        }
    }

    /// Resumes queues that the operator left paused.
    pub(crate) fn resume(&mut self, cluster: &mut Cluster) -> Result<(), Violation> {
        self.operator.as_mut().map_or(Ok(()), |operator| operator.resume(cluster))
    }

    /// Passes an event to the operator. Returns the name of a situation to count, if any.
    pub(crate) fn handle_event(&mut self, event: &ClusterEvent) -> Result<Option<&'static str>, Violation> {
        let (ClusterEvent::Answered(ticket, answer), Some(operator)) = (event, &mut self.operator) else {
            return Ok(None);
        };
        operator.handle_answer(*ticket, answer.as_ref())
    }

    /// Resets all expectations after the group was recovered or restored. Old names and keys are not reused.
    pub(crate) fn reset(&mut self, seed: u64) {
        let last_key = self.last_key + 1;
        let features = self.features.successor();
        *self = Workload { last_key, features, ..Workload::new(seed, self.has_keys) };
    }

    /// Sends a random client request.
    pub(crate) fn send_random_request(&mut self, cluster: &mut Cluster, rng: &mut StdRng) -> Result<(), Violation> {
        let random_node = cluster.ids().into_iter().choose(rng).expect("a cluster has nodes");
        let node = if rng.random_bool(0.7) { cluster.leader().unwrap_or(random_node) } else { random_node };
        self.expiry.check(cluster, node)?;
        if let Some(operator) = &mut self.operator {
            operator.send_random_request(cluster)?;
        }
        if self.has_keys && rng.random_bool(0.03) {
            self.expiry.grant(cluster, node, rng.random_range(1..6))?;
        }
        if rng.random_bool(0.3)
            && let Some((ticket, op)) = self.features.send_random_request(cluster, node, rng)?
        {
            self.expiry.record_request(ticket, op, cluster.now_us());
        }
        if let Some(corrections) = &mut self.corrections {
            corrections.send_random_request(cluster, node, rng)?;
        }
        let leaders = cluster.leaders();
        // Read more often while there is a stale leader, since that is where stale reads would happen.
        if rng.random_bool(if leaders.len() > 1 { 0.6 } else { 0.2 }) {
            let target = match leaders.into_iter().choose(rng) {
                Some(leader) if rng.random_bool(0.8) => leader,
                _ => node,
            };
            return cluster.control(target, Control::Read).map(drop);
        }
        if rng.random_bool(0.3) {
            return self.call(cluster, node, rng.random_range(0..CALLERS));
        }
        let op = self.random_op(rng);
        let request_leases = op.leases().iter().map(|lease| (lease.job, lease.token)).collect();
        let sent_op = op.clone();
        let keys = match &op {
            Op::Submit(_) => op.new_jobs().map(|job| job.idempotency_key.clone()).collect(),
            _ => Vec::new(),
        };
        let waits = matches!(op, Op::Claim(_)) && rng.random_bool(0.5);
        let ticket =
            if waits { cluster.wait(node, op, None, rng.random_range(1..200))? } else { cluster.request(node, op)? };
        self.maybe_leave(cluster, ticket, waits);
        self.expiry.record_request(ticket, sent_op, cluster.now_us());
        self.request_leases.insert(ticket, request_leases);
        self.submitted_keys.insert(ticket, keys);
        Ok(())
    }

    /// Submits one job to a node.
    pub(crate) fn submit(cluster: &mut Cluster, node: NodeId) -> Result<(), Violation> {
        Self::submit_delayed(cluster, node, 0)
    }

    /// Submits one job to a node, to be run after a delay.
    pub(crate) fn submit_delayed(cluster: &mut Cluster, node: NodeId, delay_ms: u64) -> Result<(), Violation> {
        let job = NewJob { handler: "echo".into(), delay_ms: Millis(delay_ms), ..NewJob::default() };
        cluster.request(node, Op::Submit(Submit::of(vec![job]))).map(drop)
    }

    /// Chooses a random job operation. Worker reports use a lease that was received earlier, which may have ended.
    fn random_op(&mut self, rng: &mut StdRng) -> Op {
        // Favour recent leases, because most older ones have ended.
        let newest = if rng.random_bool(0.5) { 5 } else { usize::MAX };
        let lease = self.leases.iter().rev().take(newest).copied().choose(rng);
        match (rng.random_range(0..13_u8), lease) {
            (0..4, _) | (6.., None) => Op::Submit(Submit::of(self.new_jobs(rng))),
            (4..6, _) => Op::Claim(Claim {
                worker: "w".into(),
                queues: Vec::new(),
                handlers: vec!["echo".into()],
                max_jobs: rng.random_range(1..4),
                lease_ms: Millis(rng.random_range(1_000..LEASE_MS_MAX)),
                round_robin: false,
                terms: Default::default(),
            }),
            (6..9, Some((job, token))) => Op::Ack(Acks { acks: vec![Ack::new(job, token, result_of(job))] }),
            (9, Some((job, token))) => {
                Op::Heartbeat(Heartbeat { leases: vec![Lease { job, token }], lease_ms: Millis(LEASE_MS_MAX) })
            }
            (10, Some((job, token))) => {
                let progress =
                    Progress { steps: [(token.to_string().into(), "done".into())].into(), ..Progress::default() };
                Op::Report(Report { lease: Lease { job, token }, progress: Box::new(progress) })
            }
            (11, Some((job, token))) => {
                let delay_ms = if rng.random_bool(0.5) { 0 } else { 300 };
                Op::Release(Release { leases: vec![Lease { job, token }], delay_ms: Millis(delay_ms), misfit: None })
            }
            (12.., Some((job, token))) => Op::Fail(Failures {
                failures: vec![Failure {
                    job,
                    token,
                    // Make some errors long enough to be evicted from memory.
                    error: "random failure. ".repeat(1 + job.0 as usize % 2 * 10),
                    retry_after_ms: Some(Millis(100)),
                    non_retryable: false,
                }],
            }),
        }
    }

    fn new_jobs(&mut self, rng: &mut StdRng) -> Vec<NewJob> {
        let count = rng.random_range(1..4);
        (0..count)
            .map(|_| {
                // Reuse some idempotency keys, as a retrying client would.
                self.last_key += u64::from(rng.random_bool(0.8));
                let key = rng.random_bool(0.5).then(|| format!("key-{}", self.last_key));
                let delay_ms = if rng.random_bool(0.3) { 500 } else { 0 };
                // The payload of a job with a key depends only on that key, so that a repeated submit has the same
                // payload.
                let number = if key.is_some() { self.last_key as usize % 32 } else { rng.random_range(0..200) };
                let delay_ms = if key.is_some() { 0 } else { delay_ms };
                NewJob {
                    handler: "echo".into(),
                    payload: payloads::numbered(number),
                    delay_ms: Millis(delay_ms),
                    timeout_ms: (key.is_none() && rng.random_bool(0.2)).then_some(Millis(1_500)),
                    idempotency_key: key,
                    ..NewJob::default()
                }
            })
            .collect()
    }

    /// Sends or resends the current call of a session client.
    fn call(&mut self, cluster: &mut Cluster, node: NodeId, caller: usize) -> Result<(), Violation> {
        let call = self.callers[caller].call;
        let op = match call {
            None => Op::OPEN_SESSION,
            Some(SessionCall { session, seq }) => {
                let payload = format!("{session}-{seq}").into();
                Op::Submit(Submit::of(vec![NewJob { handler: SESSION_HANDLER.into(), payload, ..NewJob::default() }]))
            }
        };
        let ticket = cluster.call(node, op.clone(), call)?;
        self.expiry.record_request(ticket, op, cluster.now_us());
        self.pending_calls.insert(ticket, (caller, call));
        self.maybe_leave(cluster, ticket, false);
        Ok(())
    }

    /// Makes the caller leave for half of the waiting claims, and for a fifth of the other requests.
    fn maybe_leave(&self, cluster: &mut Cluster, ticket: Ticket, is_waiting_claim: bool) {
        if self.has_leaving_callers && ticket.0.is_multiple_of(if is_waiting_claim { 2 } else { 5 }) {
            cluster.leave(ticket, is_waiting_claim);
        }
    }

    /// Handles an answer, and checks it against the earlier answers.
    pub(crate) fn handle_answer(
        &mut self,
        ticket: Ticket,
        applied: &Applied,
        rng: &mut StdRng,
    ) -> Result<(), Violation> {
        if let Reply::Claimed(jobs) = &applied.reply {
            jobs.iter().try_for_each(payloads::check)?;
            self.leases.extend(jobs.iter().map(|j| (j.id, j.token)));
            // Remember only the 50 newest leases.
            let surplus = self.leases.len().saturating_sub(50);
            self.leases.drain(..surplus);
        }
        if let Some(corrections) = &mut self.corrections {
            corrections.handle_answer(ticket, applied)?;
        }
        self.features.handle_answer(ticket, applied)?;
        self.expiry.handle_answer(ticket, applied);
        self.check_leases(ticket, applied)?;
        self.check_keys(ticket, applied)?;
        // The rest only concerns session calls. Discard some of their answers, so that they are retried.
        let Some((caller, call)) = self.pending_calls.remove(&ticket) else { return Ok(()) };
        if rng.random_bool(ANSWERS_LOST) {
            return Ok(());
        }
        let known = &mut self.callers[caller].call;
        match (call, &applied.reply) {
            (None, Reply::SessionOpened { session }) if known.is_none() => {
                *known = Some(SessionCall { session: *session, seq: 1 });
            }
            (None, _) => {} // A duplicate session, which we don't use.
            (Some(call), Reply::SessionRefused(SessionRefusal::Expired { .. })) if *known == Some(call) => {
                *known = None;
            }
            (Some(_), Reply::SessionRefused(_)) => {} // The answer to an earlier call.
            (Some(call), _) => {
                if *known == Some(call) {
                    *known = Some(SessionCall { seq: call.seq + 1, ..call });
                }
                let first = self.answers.entry((call.session.0, call.seq)).or_insert_with(|| applied.clone());
                if first != applied {
                    let what = format!("call {} of session {}", call.seq, call.session);
                    return Err(Violation::TwoAnswers { what, one: first.index, other: applied.index });
                }
            }
        }
        Ok(())
    }

    /// Checks that a worker's report is only accepted if the job had no newer lease at that index.
    fn check_leases(&mut self, ticket: Ticket, applied: &Applied) -> Result<(), Violation> {
        let mut touched = BTreeSet::new();
        // Record new leases. Each claim must include the steps recorded under the job's earlier leases.
        if let Reply::Claimed(jobs) = &applied.reply {
            for job in jobs {
                self.claimed.entry(job.id).or_default().insert(job.token, applied.index);
                touched.insert(job.id);
                let mut reported = self.reported.range((job.id, LeaseToken(0))..(job.id, job.token));
                if let Some((_, lost)) = reported.find(|(_, token)| !job.steps.contains_key(token.to_string().as_str()))
                {
                    let evidence =
                        format!("job {} was claimed at {} without the step of lease {lost}", job.id, job.token);
                    return Err(Violation::Feature {
                        invariant: "later attempts get the steps of earlier ones",
                        evidence,
                    });
                }
            }
        }
        // Record the accepted reports. A job may only be completed once.
        let request_leases = self.request_leases.remove(&ticket).unwrap_or_default();
        let is_accepted = match &applied.reply {
            Reply::Heartbeats(renewed) | Reply::QuietHeartbeats(renewed) => renewed.iter().all(Result::is_ok),
            Reply::Reported(Ok(())) => {
                self.reported.extend(&request_leases);
                true
            }
            _ => false,
        };
        if is_accepted {
            for &(job, token) in &request_leases {
                self.settled.entry(job).or_default().push((token, applied.index));
                touched.insert(job);
            }
        }
        if let Reply::Acked(settled) | Reply::Failed(settled) | Reply::Released(settled) = &applied.reply {
            for ((job, token), _) in
                request_leases.iter().copied().zip(settled).filter(|(_, s)| s.is_ok_and(|s| !s.repeated))
            {
                self.settled.entry(job).or_default().push((token, applied.index));
                touched.insert(job);
            }
        }
        if let Reply::Acked(settled) = &applied.reply {
            for ((job, _), _) in request_leases.iter().zip(settled).filter(|(_, s)| s.is_ok_and(|s| !s.repeated)) {
                if let Some(first) = self.completed.insert(*job, applied.index) {
                    return Err(Violation::CompletedTwice { job: *job, first, second: applied.index });
                }
            }
        }
        // Answers can arrive out of order, so recheck all reports for the affected jobs.
        for job in touched {
            let (Some(claimed), Some(settled)) = (self.claimed.get(&job), self.settled.get(&job)) else { continue };
            for (token, index) in settled.iter().copied() {
                // The report is stale if a lease with a higher token was claimed at an earlier index.
                let newer = claimed.range(LeaseToken(token.0 + 1)..).find(|(_, claimed_at)| **claimed_at < index);
                if let Some((&newer, _)) = newer {
                    return Err(Violation::StaleLease { job, token, newer, index });
                }
            }
        }
        Ok(())
    }

    /// Checks that all submits with the same idempotency key get the same job.
    fn check_keys(&mut self, ticket: Ticket, applied: &Applied) -> Result<(), Violation> {
        let keys = self.submitted_keys.remove(&ticket).unwrap_or_default();
        let Reply::Submitted(Ok(jobs)) = &applied.reply else { return Ok(()) };
        for (key, job) in keys.into_iter().zip(jobs) {
            let Some(key) = key else { continue };
            let index = Index(job.index);
            let (first, first_index) = *self.jobs_by_key.entry(key.clone()).or_insert((job.id, index));
            if first != job.id {
                return Err(Violation::TwoAnswers {
                    what: format!("a submit of {key}"),
                    one: first_index,
                    other: index,
                });
            }
        }
        Ok(())
    }

    /// Checks that each call has created at most one job.
    pub(crate) fn check_calls_ran_once(node: NodeId, machine: &Machine) -> Result<(), Violation> {
        let mut submitted = BTreeMap::new();
        for job in machine.service().jobs.live().filter(|job| job.handler == SESSION_HANDLER) {
            submitted.entry(job.payload_digest).or_insert((job.id, 0)).1 += 1;
        }
        match submitted.into_values().find(|(_, times)| *times > 1) {
            None => Ok(()),
            Some((job, times)) => {
                let what = format!("the call of job {job}");
                Err(Violation::DoneTwice { what, times, node })
            }
        }
    }
}
