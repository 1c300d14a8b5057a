//! Claim: a worker gets the most urgent jobs that it can run.
//!
//! Claim is the only operation that supports long polling. If there is no job, the claim waits at the leader for as
//! long as the worker asked (`leader/waiting.rs`).

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use raftdeck_state_machine::{At, Feature, digest};
use raftdeck_types::{
    JobId, LeaseToken, LogTime, Millis, Name, Progress, Subject, queue_name,
    validation::{Invalid, at_least_one, at_most, between, lease, name},
};
use serde::{Deserialize, Serialize};

use super::job_op::JobOp;
use crate::{
    job::{
        Job,
        event::{JobEvent, JobSpan},
        inputs::MissingResult,
        payload::Payload,
    },
    limits::{CLAIM_JOBS_MAX, NAMES_MAX},
    state::{
        Jobs,
        results::{FinishedParent, KeptResult},
    },
};

/// A wildcard that claims the jobs of every handler. It is not a valid handler name.
pub const ANY_HANDLER: &str = "*";

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Claim {
    pub worker: Name,
    /// Queues to take jobs from; empty for every queue.
    pub queues: Vec<Name>,
    /// The worker's handlers. The claim only returns jobs for these, so an empty list gets nothing. A list with just
    /// [`ANY_HANDLER`] matches all handlers.
    pub handlers: Vec<Name>,
    pub max_jobs: u32,
    /// The duration of each lease. Heartbeats extend it.
    pub lease_ms: Millis,
    /// Whether to take jobs from the queues in turn. The codec encodes this as a separate variant.
    #[serde(skip)]
    pub round_robin: bool,
    /// The codec encodes these as a separate field.
    #[serde(skip)]
    pub terms: ClaimTerms,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClaimTerms {
    /// Takes each of the worker's tasks only from the queue that it declares, as a claim without queues does.
    pub as_declared: bool,
    /// The worker ends an attempt at its timeout, so the lease lasts for as long as the worker renews it.
    pub reports_timeouts: bool,
}

/// A claimed job, as it is sent to the worker.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClaimedJob {
    pub id: JobId,
    /// The worker must present this token with every heartbeat, ack and fail.
    pub token: LeaseToken,
    /// The number of this attempt, starting at 1.
    pub attempt: u32,
    pub max_attempts: u32,
    /// See [`Job::lost_attempts`]. Not serialized, so that a reply's encoding is the same in every release.
    #[serde(skip)]
    pub lost_attempts: u32,
    /// When the lease expires unless a heartbeat extends it. In log time, as Unix milliseconds.
    pub deadline_ms: LogTime,
    /// How long the attempt may take.
    pub timeout_ms: Option<Millis>,
    pub queue: Name,
    pub handler: Name,
    pub payload: Payload,
    /// If the payload is only in the state database, its digest. The node then [loads it](ClaimedJob::take_payload).
    pub absent: Option<u64>,
    /// The steps that earlier attempts have finished.
    pub steps: BTreeMap<Name, Bytes>,
    /// The labels that the job needs.
    pub needs: Vec<Name>,
    /// How long the job will wait if this attempt fails, unless the failure specifies a delay.
    pub backoff_ms: Millis,
    /// The schedule that submitted the job, and the scheduled time of the run.
    pub scheduled: Option<(Name, LogTime)>,
    pub parents: Vec<FinishedParent>,
}

impl ClaimedJob {
    /// Fills in the absent payload from a stored record. If that has a different payload, the lease has already ended.
    pub fn take_payload(&mut self, stored: &Job) {
        if self.absent.take_if(|digest| *digest == stored.payload_digest).is_some() {
            self.payload = stored.payload.clone();
        }
    }

    /// Returns the parents whose results are only in the state database.
    pub fn absent_results(&self) -> impl Iterator<Item = JobId> {
        self.parents.iter().filter(|parent| parent.absent.is_some()).map(|parent| parent.id)
    }

    /// Fills in the absent results of parents from those that were read from the state database.
    pub fn take_results(&mut self, stored: &BTreeMap<JobId, Bytes>) {
        for parent in &mut self.parents {
            if let Some(result) = parent.absent.and_then(|absent| absent.verify(parent.id, stored.get(&parent.id))) {
                parent.result = Some(result);
                parent.absent = None;
            }
        }
    }

    /// Returns whether the job has its payload and the results of its parents. Only then may a worker get it.
    pub fn is_complete(&self) -> bool {
        self.absent.is_none() && self.absent_results().next().is_none()
    }
}

impl JobOp for Claim {
    type Reply = Vec<ClaimedJob>;

    fn describe(&self) -> String {
        format!("claim up to {} jobs for {}", self.max_jobs, self.worker)
    }

    fn validate(&self) -> Result<(), Invalid> {
        name(Subject::WorkerName, &self.worker)?;
        at_least_one(Subject::ListOfHandlers, self.handlers.len())?;
        at_most(Subject::ListOfHandlers, self.handlers.len(), NAMES_MAX, " names")?;
        at_most(Subject::ListOfQueues, self.queues.len(), NAMES_MAX, " names")?;
        if self.takes_any_handler() {
            at_least_one(Subject::ListOfQueuesOfClaimForEveryHandler, self.queues.len())?;
        } else {
            self.handlers.iter().try_for_each(|handler| name(Subject::HandlerName, handler))?;
        }
        self.queues.iter().try_for_each(|queue| queue_name(Subject::QueueName, queue))?;
        between(Subject::NumberOfJobsToClaim, self.max_jobs, 1, CLAIM_JOBS_MAX, "")?;
        lease(self.lease_ms)
    }

    fn weight_bytes(&self) -> usize {
        self.worker.len() + self.queues.iter().chain(&self.handlers).map(|name| 2 + name.len()).sum::<usize>()
    }

    fn apply(&self, jobs: &mut Jobs, at: At, events: &mut Vec<JobEvent>) -> Self::Reply {
        let claimed = jobs.claim(self, at);
        let span = JobSpan::of(claimed.iter().map(|job| job.id));
        events.extend(span.map(|jobs| JobEvent::Claimed { jobs, worker: self.worker.clone() }));
        claimed
    }
}

impl Claim {
    pub(crate) fn takes_any_handler(&self) -> bool {
        self.handlers == [ANY_HANDLER]
    }

    /// Returns true if the claim would get no job, and thus needs no log entry. This includes the case where similar
    /// claims in flight may take all available jobs, which matters because every idle worker asks when a single job
    /// arrives.
    pub fn would_get_nothing<'a>(&self, jobs: &Jobs, in_flight: impl Iterator<Item = &'a Claim>) -> bool {
        let same = in_flight.filter(|claim| claim.queues == self.queues && claim.handlers == self.handlers);
        let taken: u64 = same.map(|claim| u64::from(claim.max_jobs)).sum();
        let all_taken = taken > 0 && taken >= jobs.claimable_count();
        all_taken || !jobs.claimable(self)
    }
}

impl Jobs {
    /// Leases jobs in claim order, until we reach `max_jobs` or the size limit for a reply.
    fn claim(&mut self, claim: &Claim, at: At) -> Vec<ClaimedJob> {
        let mut claimed = Vec::new();
        let mut bytes = 0;
        let mut discarded = 0;
        let rotation = claim.round_robin.then(|| self.rotation_key(claim));
        'choosing: while discarded < self.extra_moves() {
            let jobs_left = claim.max_jobs as usize - claimed.len();
            let (ids, fills_label) = match rotation {
                Some(rotation) => self
                    .choose(claim, self.candidates(claim).round_robin(&self.rotations.last(rotation)).take(jobs_left)),
                None => self.choose(claim, self.candidates(claim).in_claim_order().take(jobs_left)),
            };
            for id in ids {
                let job = self.live.expect(id);
                if job.has_expired(at.now) {
                    // A tick is overdue, e.g. after an outage. That tick will discard any other expired jobs.
                    self.change(id, at, |job| job.come_due(at));
                    return claimed;
                }
                if let Some(missing) = self.missing_result(&job) {
                    self.change(id, at, |job| job.discard_for(missing, at));
                    discarded += 1;
                    continue 'choosing;
                }
                // Add up what the reply carries for this job: its payload, its finished steps and its parents' results.
                bytes += job.payload_bytes() + job.options.progress().map_or(0, Progress::step_bytes);
                let parents = self.results.parents_of(&job, self.format);
                bytes += parents.iter().map(FinishedParent::result_bytes).sum::<usize>();
                drop(job); // Otherwise changing the job would have to clone it.
                if bytes > self.bounds.claim_bytes_max && !claimed.is_empty() {
                    return claimed;
                }
                let leased = self.lease(id, claim, at);
                if let Some(rotation) = rotation {
                    self.rotations.served(rotation, &leased.queue);
                }
                claimed.push(leased);
            }
            // If a job used up one of the worker's labels, fewer lanes qualify now and we have to choose again.
            if !fills_label {
                return claimed;
            }
        }
        claimed
    }

    /// Returns a result that a job needs, but would not get.
    fn missing_result(&self, job: &Job) -> Option<MissingResult> {
        if job.options.is_empty() || !self.format.has(Feature::RequiredInputs) {
            return None;
        }
        job.options.missing_result(|parent| self.results.get(parent).map(KeptResult::len))
    }

    /// Returns the key of the claim's round-robin position. Claims with the same queues, handlers and labels share it.
    fn rotation_key(&self, claim: &Claim) -> u64 {
        let labels =
            self.workers.table.get(&claim.worker).map(|worker| &worker.labels).filter(|labels| !labels.is_empty());
        digest(&(BTreeSet::from_iter(&claim.queues), BTreeSet::from_iter(&claim.handlers), labels))
    }

    /// Chooses the next jobs for a claim. If a job uses up the worker's capacity for a label, we stop after that job
    /// and return true, because the claim can no longer take from the same lanes.
    fn choose(&self, claim: &Claim, order: impl Iterator<Item = JobId>) -> (Vec<JobId>, bool) {
        let mut chosen = Vec::new();
        let mut free = BTreeMap::new();
        for id in order {
            chosen.push(id);
            for label in self.live.expect(id).options.needs() {
                let free = free.entry(label.clone()).or_insert_with(|| self.workers.free(&claim.worker, label));
                *free -= 1;
                if *free == 0 {
                    return (chosen, true);
                }
            }
        }
        (chosen, false)
    }

    /// Starts an attempt of a job, and leases the job to the claim's worker.
    fn lease(&mut self, id: JobId, claim: &Claim, at: At) -> ClaimedJob {
        self.count_start(id, self.rewinds.to_forward(at.now));
        let steady_ms = self.skipped.to_steady(at.now);
        let token = self.token_at(at.index);
        let job = self.change(id, at, |job| job.claim(claim, token, steady_ms, at));
        debug_assert!(!self.is_paused(&job.queue), "job {id} is claimed from a paused queue");
        claimed(self, &job, token).expect("leased above")
    }

    /// Returns the jobs of an earlier claim that are still leased under its token.
    pub(crate) fn still_leased(&self, ids: &[JobId], token: LeaseToken) -> Vec<ClaimedJob> {
        ids.iter().filter_map(|id| claimed(self, self.live.unpacked(*id)?, token)).collect()
    }

    /// Returns the id and size of each payload that is not in memory, among the next `maximum` jobs with the same
    /// queue, handler and labels as `like`.
    pub fn next_absent(&self, like: &ClaimedJob, maximum: usize) -> impl Iterator<Item = (JobId, usize)> {
        let route = like.needs.iter().fold(like.handler.clone(), |route, label| route + " " + label);
        let lane = self.ready.lane(&route, &like.queue);
        let jobs = lane.into_iter().flat_map(|lane| lane.iter()).take(maximum).map(|rank| self.live.expect(rank.id));
        jobs.filter(|job| job.absent_bytes > 0).map(|job| (job.id, job.payload_bytes()))
    }
}

/// Builds the worker's view of a job, if the job is leased under this token.
fn claimed(jobs: &Jobs, job: &Job, token: LeaseToken) -> Option<ClaimedJob> {
    let lease = job.lease.as_ref().filter(|lease| lease.token == token)?;
    Some(ClaimedJob {
        id: job.id,
        token,
        attempt: job.attempt,
        max_attempts: job.max_attempts,
        lost_attempts: job.lost_attempts(),
        deadline_ms: jobs.skipped.to_log(lease.deadline_ms),
        timeout_ms: job.timeout_ms,
        queue: job.queue.clone(),
        handler: job.handler.clone(),
        payload: job.payload.clone(),
        absent: (job.absent_bytes > 0).then_some(job.payload_digest),
        steps: job.options.progress().map(|progress| progress.steps.clone()).unwrap_or_default(),
        needs: job.options.needs().cloned().collect(),
        backoff_ms: crate::job::backoff::delay_ms(job.backoff, job.id, job.attempt),
        scheduled: job.options.scheduled().map(|(schedule, at_ms)| (schedule.clone(), at_ms)),
        parents: jobs.results.parents_of(job, jobs.format),
    })
}

#[cfg(test)]
mod tests {
    use raftdeck_types::{LogTime, Millis};

    use crate::tests::*;

    #[test]
    fn the_claim_order_is_priority_then_time_then_id() {
        let mut log = TestLog::new();
        let late = log.submit(NewJob { delay_ms: Millis(200), queue: "b".into(), ..job() });
        let early = log.submit(NewJob { delay_ms: Millis(100), ..job() });
        let first = log.submit(NewJob { priority: 0, delay_ms: Millis(300), ..job() });
        let last = log.submit(NewJob { priority: 9, ..job() });
        let again = log.submit(NewJob { delay_ms: Millis(200), ..job() });
        log.wait(1000).tick();
        let order: Vec<_> = log.claim_from(&[], &["h", "h"], 10).into_iter().map(|job| job.id).collect();
        assert_eq!(order, [first, early, late, again, last].map(|made| made.id));
    }

    #[test]
    fn a_claim_takes_only_from_its_queues_and_for_its_handlers() {
        let mut log = TestLog::new();
        for (queue, handler) in [("a", "h"), ("a", "g"), ("b", "h"), ("c", "f")] {
            log.submit(NewJob { queue: queue.into(), handler: handler.into(), ..job() });
        }
        let ids = |jobs: Vec<ClaimedJob>| jobs.into_iter().map(|job| job.id.0).collect::<Vec<_>>();
        assert_eq!(ids(log.claim_from(&[], &[], 10)), []);
        assert_eq!(ids(log.claim_from(&["b", "c", "b"], &["h"], 10)), [3]);
        assert_eq!(ids(log.claim_from(&["a"], &["g", "f"], 10)), [2]);
        assert_eq!(ids(log.claim_from(&[], &["h", "f"], 10)), [1, 4]);
    }

    #[test]
    fn a_claim_gives_attempt_token_deadline_and_payload() {
        let mut log = TestLog::new();
        log.submit(NewJob { payload: "in".into(), timeout_ms: Some(Millis(9)), max_attempts: 3, ..job() });
        let claimed = log.claim_from(&[], &["h"], 1).remove(0);
        let expected = ClaimedJob {
            scheduled: None,
            parents: Vec::new(),
            id: JobId(1),
            token: LeaseToken(2),
            steps: [].into(),
            needs: Vec::new(),
            backoff_ms: Millis(5000),
            attempt: 1,
            max_attempts: 3,
            lost_attempts: 0,
            deadline_ms: LogTime(31_000),
            timeout_ms: Some(Millis(9)),
            queue: "default".into(),
            handler: "h".into(),
            payload: "in".into(),
            absent: None,
        };
        assert_eq!(claimed, expected);
        assert_eq!(log.claim_from(&[], &["h"], 1), []);
    }

    #[test]
    fn a_claim_stops_before_its_reply_is_too_large_but_gives_one_job() {
        let mut log = TestLog::with_bounds(|bounds| bounds.claim_bytes_max = 10);
        for size in [11, 6, 4, 1] {
            log.submit(NewJob { payload: vec![0; size].into(), ..job() });
        }
        let mut sizes = || log.claim_from(&[], &["h"], 9).iter().map(|job| job.payload.len()).collect::<Vec<_>>();
        assert_eq!([sizes(), sizes(), sizes(), sizes()], [vec![11], vec![6, 4], vec![1], vec![]]);
    }
}
