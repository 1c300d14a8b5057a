//! Submit: atomically adds one or more jobs. The jobs of one submit are called a *bulk*.

use std::{collections::BTreeMap, sync::Arc};

use raftdeck_state_machine::{At, Feature, digest};
use raftdeck_types::{
    JobId, JobState, Name, Subject,
    validation::{Invalid, at_least_one, at_most},
};
use serde::{Deserialize, Serialize};

use super::{
    Readings,
    job_op::JobOp,
    submit_with::{ParentsRead, UniqueInBulk},
};
use crate::{
    job::{
        Job,
        event::{JobEvent, JobSpan},
        inputs::MissingResult,
        new_job::{NewJob, Submitted},
        options::{self, JobOption, JobOptions},
    },
    limits::{BULK_BYTES_MAX, BULK_JOBS_MAX},
    state::{Jobs, idempotency::IdempotencyEntry, imports::ImportStep, unique::FixedPart},
};

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Submit {
    /// The jobs and their options. Ids are assigned in this order.
    pub jobs: Vec<(NewJob, Vec<JobOption>)>,
    /// What the leader has looked up, if any job names a parent or a lock.
    pub read: Option<Readings>,
    /// Set if the jobs are lines of an import. There may then be no jobs.
    pub import: Option<Box<ImportStep>>,
    /// The node has filled in the options of the tasks that were declared up to this log index. This is not logged.
    pub declared_through: Option<u64>,
}

/// Why a submit was refused. None of its jobs are created.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum SubmitRefusal {
    /// `job` was created with this key, or would have been by an earlier item of the same bulk.
    #[error("idempotency key {key:?} was used for job {job} with another request")]
    KeyConflict { key: String, job: JobId },
    #[error("job {job} has the unique key {key:?}")]
    NotUnique { key: Name, job: JobId },
    #[error("job {job} has the unique key {key:?} and has started: its work cannot be replaced")]
    NotReplaceable { key: Name, job: JobId },
    #[error("there is no job {job} to wait for")]
    UnknownParent { job: JobId },
    /// Only before [`Feature::CancelsReachDependents`].
    #[error("job {job} is {state}: a job that needs it would never run")]
    ParentFailed { job: JobId, state: JobState },
    #[error("job {job} finished long ago: whether it completed is not known any more")]
    ParentForgotten { job: JobId },
    #[error("{} jobs would wait in queue {queue}, the limit is {limit}", .waiting + 1)]
    QueueFull { queue: Name, waiting: u64, limit: u64 },
    #[error("queue {queue} has no batch {batch} to wait for: submit its jobs first")]
    UnknownBatch { queue: Name, batch: Name },
    #[error("token {token} does not hold the lock {lock:?}")]
    Fenced { lock: Name, token: i64 },
    /// Tells the leader to look up the parents again. Clients never see this.
    #[error("job {job} has finished since it was read")]
    Outdated { job: JobId },
    #[error("{0}")]
    BeyondShare(String),
    #[error(
        "{0}, and counts for a whole bulk if they have finished; submit fewer jobs at once, or use --wait-for (wait_only)"
    )]
    ResultsTooLarge(MissingResult),
    #[error(
        "job {job} has the unique key {key:?} and {part}, which a replacement cannot change; cancel that job first"
    )]
    ReplacementDiffers { key: Name, job: JobId, part: FixedPart },
    #[error("another run of this import has got further")]
    ImportOvertaken,
}

impl JobOp for Submit {
    type Reply = Result<Vec<Submitted>, SubmitRefusal>;

    fn describe(&self) -> String {
        if self.jobs.is_empty() {
            "end an import".into()
        } else {
            format!("submit {}", super::counted(self.jobs.len(), "job"))
        }
    }

    fn validate(&self) -> Result<(), Invalid> {
        if self.jobs.is_empty() && self.import.is_some() {
            return Ok(());
        }
        self.jobs.iter().try_for_each(|(_, options)| options::validate(options))?;
        at_most(Subject::NumberOfDifferentFencesInBulk, self.fences().len(), 1, "")?;
        validate_bulk(self.jobs.iter().map(|(job, _)| job))
    }

    fn weight_bytes(&self) -> usize {
        let job_bytes: usize = self.jobs.iter().map(|(job, _)| job.weight_bytes()).sum();
        let option_bytes: usize = self.options().map(JobOption::weight_bytes).sum();
        job_bytes + option_bytes + self.read.as_ref().map_or(0, |read| read.parents.weight_bytes())
    }

    fn apply(&self, jobs: &mut Jobs, at: At, events: &mut Vec<JobEvent>) -> Self::Reply {
        if self.import.as_ref().is_some_and(|step| !jobs.is_next_step(step)) {
            return Err(SubmitRefusal::ImportOvertaken);
        }
        let submitted = match &self.read {
            Some(read) => read.apply(self, jobs, at, events),
            None => jobs.submit(self.each(), None, at, events),
        }?;
        if let Some(step) = &self.import {
            jobs.record_import(step, at);
        }
        Ok(submitted)
    }
}

impl Submit {
    pub fn of(jobs: Vec<NewJob>) -> Submit {
        Submit::with_options(jobs.into_iter().map(|job| (job, Vec::new())).collect())
    }

    pub fn with_options(jobs: Vec<(NewJob, Vec<JobOption>)>) -> Submit {
        Submit { jobs, read: None, import: None, declared_through: None }
    }

    /// Returns a digest of the jobs as they were sent, if the node has filled in any options.
    pub(crate) fn digest_before_filling(&self) -> Option<u64> {
        if !self.options().any(|option| matches!(option, JobOption::Requested(_))) {
            return None;
        }
        let jobs = Vec::from_iter(self.each().map(|(job, options)| (job.digest(options), &job.idempotency_key)));
        Some(digest(&(jobs, &self.import)))
    }
}

impl Jobs {
    /// Checks all jobs of a bulk, and only then creates them. Returns one result for each job.
    pub(super) fn submit<'a>(
        &mut self,
        jobs: impl Iterator<Item = (&'a NewJob, &'a [JobOption])> + Clone,
        read: ParentsRead<'_>,
        at: At,
        events: &mut Vec<JobEvent>,
    ) -> Result<Vec<Submitted>, SubmitRefusal> {
        self.keys.drop_expired(self.skipped.to_steady(at.now), self.extra_moves(), &self.bounds, &mut self.ledger);
        if let Err(refusal) = self.check_bulk(jobs.clone(), read, at) {
            events.push(JobEvent::Refused { reason: refusal.to_string() });
            return Err(refusal);
        }
        let submitted: Vec<_> = jobs.map(|(new, options)| self.submit_one(new, options, read, at)).collect();
        let created = submitted.iter().filter(|job| !job.duplicate);
        events.extend(JobSpan::of(created.clone().map(|job| job.id)).map(|jobs| JobEvent::Submitted { jobs }));
        let cancelled = created.filter(|job| job.state == JobState::Cancelled).map(|job| job.id);
        events.extend(JobSpan::of(cancelled).map(|jobs| JobEvent::ParentFailed { jobs }));
        Ok(submitted)
    }

    /// Returns why a submit would be refused if it were applied now, as far as this group can tell.
    pub fn conflict(&self, submit: &Submit, at: At) -> Option<SubmitRefusal> {
        self.check_bulk(submit.each(), submit.read.as_ref().map(|read| &read.parents.states), at).err()
    }

    /// Checks a whole bulk before any job is created. Refuses it if an idempotency key was used for a different request
    /// (earlier or in the same bulk), or if a job's options cannot be met.
    fn check_bulk<'a>(
        &self,
        jobs: impl Iterator<Item = (&'a NewJob, &'a [JobOption])>,
        read: ParentsRead<'_>,
        at: At,
    ) -> Result<(), SubmitRefusal> {
        // Track what the earlier jobs of this bulk would create. `in_bulk` maps each idempotency key to its request
        // digest and job, and `next_id` is the id that the next new job would get.
        let mut in_bulk: BTreeMap<&str, (u64, JobId)> = BTreeMap::new();
        let mut unique_in_bulk = UniqueInBulk::new();
        let mut new_batches = Vec::new();
        let mut by_queue: BTreeMap<&str, u64> = BTreeMap::new();
        let mut next_id = self.next_id;
        for (new, options) in jobs {
            // A repeated idempotency key creates no job, so it needs no further checks.
            if let Some(key) = new.idempotency_key.as_deref() {
                let digest = new.digest(options);
                let known = self.known_key(key, at.now).map(|entry| (entry.request_digest, entry.job));
                match known.or_else(|| in_bulk.get(key).copied()) {
                    Some((other, job)) if other != digest => {
                        return Err(SubmitRefusal::KeyConflict {
                            key: crate::state::idempotency::without_user(key).into(),
                            job,
                        });
                    }
                    Some(_) => continue,
                    None => drop(in_bulk.insert(key, (digest, next_id))),
                }
            }
            // Nor is a job created if another job holds its unique key. Otherwise it must fit into its queue.
            let mut holder = None;
            for option in options {
                holder = self.check_option(new, (option, options), &mut unique_in_bulk, next_id, read, at)?;
                if holder.is_some() {
                    break;
                }
            }
            if let Some(holder) = holder {
                // The idempotency key will refer to the job that holds the unique key, instead of a new job.
                if let Some((_, job)) = new.idempotency_key.as_deref().and_then(|key| in_bulk.get_mut(key)) {
                    *job = holder;
                }
            } else {
                self.check_awaited_batches(&new.queue, options, &mut new_batches)?;
                self.check_waiting_limit(&new.queue, &mut by_queue)?;
                next_id.0 += 1;
            }
        }
        Ok(())
    }

    /// Refuses a job if its queue has reached the limit of waiting jobs. `new` counts this bulk's jobs by queue.
    pub(crate) fn check_waiting_limit<'a>(
        &self,
        queue: &'a Name,
        new: &mut BTreeMap<&'a str, u64>,
    ) -> Result<(), SubmitRefusal> {
        let Some(limit) = self.limited.get(queue).and_then(|limits| limits.waiting).map(u64::from) else {
            return Ok(());
        };
        let new = new.entry(queue).or_default();
        let waiting = self.queue_counts(queue).waiting() + *new;
        *new += 1;
        if waiting >= limit { Err(SubmitRefusal::QueueFull { queue: queue.clone(), waiting, limit }) } else { Ok(()) }
    }

    /// Submits one job that has passed the checks. A known idempotency key gets the reply of its first submit.
    fn submit_one(&mut self, new: &NewJob, options: &[JobOption], read: ParentsRead<'_>, at: At) -> Submitted {
        let key = new.idempotency_key.as_deref();
        if let Some(first) = key.and_then(|key| self.known_key(key, at.now)) {
            return Submitted { id: first.job, state: first.state, index: first.index, duplicate: true };
        }
        let submitted = if options.is_empty() {
            self.add(new, JobOptions::default(), at)
        } else {
            self.add_unless_duplicate(new, options, read, at)
        };
        if let Some(key) = &new.idempotency_key {
            let Submitted { id, state, index, .. } = submitted;
            let at_ms = self.skipped.to_steady(at.now);
            let entry = IdempotencyEntry { request_digest: new.digest(options), job: id, state, index, at_ms };
            self.keys.insert(key, entry, &mut self.ledger);
        }
        submitted
    }

    /// Creates a job with the next id, owned by the current caller, and adds it to the indexes.
    pub(crate) fn add(&mut self, new: &NewJob, mut options: JobOptions, at: At) -> Submitted {
        if let Some(user) = &self.ledger.caller {
            options.set(JobOption::Owner(user.clone()));
        }
        let id = self.next_id;
        self.next_id.0 += 1;
        self.choose_runs(id, &new.queue, &mut options);
        self.counts.wake(&new.queue);
        let mut job = Job::submit(id, new, options, at);
        if self.format.has(Feature::Rewinds) {
            job.record_fixed_time(new, at);
        }
        let job = Arc::new(job);
        self.batches.join(&job);
        self.link_retry(&job, at);
        let state = self.put(job, at).state;
        Submitted { id, state, index: at.index, duplicate: false }
    }
}

/// Validates the jobs of a bulk. An error identifies the job by its position, starting at 1.
pub fn validate_bulk<'a>(
    jobs: impl IntoIterator<Item = &'a NewJob, IntoIter: ExactSizeIterator>,
) -> Result<(), Invalid> {
    let jobs = jobs.into_iter();
    let count = jobs.len();
    at_least_one(Subject::Bulk, count)?;
    at_most(Subject::Bulk, count, BULK_JOBS_MAX, " jobs")?;
    let mut payload_bytes = 0;
    for (position, job) in jobs.enumerate() {
        payload_bytes += job.payload.len();
        job.validate().map_err(|mut invalid| {
            if count > 1 {
                invalid.value += &format!(" (job {} of {count})", position + 1);
            }
            invalid
        })?;
    }
    at_most(Subject::SumOfPayloads, payload_bytes, BULK_BYTES_MAX, " bytes")
}

#[cfg(test)]
mod tests {
    use raftdeck_types::{LogTime, Millis};

    use crate::tests::*;

    #[test]
    fn ids_are_sequential_from_one_and_the_index_is_that_of_the_entry() {
        let mut log = TestLog::new();
        log.machine.apply_nothing(1);
        let made = log.try_submit(vec![job(), job()]).unwrap();
        let first = Submitted { id: JobId(1), state: JobState::Available, index: 2, duplicate: false };
        assert_eq!(made, [first, Submitted { id: JobId(2), ..first }]);
        assert_eq!(log.submit(job()).id, JobId(3));
    }

    #[test]
    fn a_run_at_time_in_the_past_counts_as_now() {
        let mut log = TestLog::new();
        let earlier = log.submit(job());
        let past = log.submit(NewJob { run_at_ms: Some(LogTime(1)), ..job() });
        assert_eq!(past.state, JobState::Available);
        assert_eq!(log.claim().job, earlier.id);
    }

    #[test]
    fn the_same_key_and_request_get_the_first_answer() {
        let mut log = TestLog::new();
        let first = log.submit(NewJob { delay_ms: Millis(5), ..keyed("k") });
        log.wait(10).tick();
        let lease = log.claim();
        log.ack(lease, "").unwrap();
        log.write_all();
        let again = log.submit(NewJob { delay_ms: Millis(5), ..keyed("k") });
        assert_eq!(again, Submitted { duplicate: true, ..first });
        assert_eq!(again.state, JobState::Scheduled);
        assert_eq!(log.jobs().queues().map(|(_, counts)| counts.get(JobState::Completed)).sum::<u64>(), 1);
    }

    #[test]
    fn a_key_reused_for_another_request_refuses_the_whole_bulk() {
        let mut log = TestLog::new();
        log.submit(keyed("k"));
        let hash = log.machine.state_hash();
        let other = NewJob { payload: "other".into(), ..keyed("k") };
        let refusal = log.try_submit(vec![job(), keyed("new"), other]).unwrap_err();
        assert_eq!(refusal, SubmitRefusal::KeyConflict { key: "k".into(), job: JobId(1) });
        assert_eq!(refusal.to_string(), "idempotency key \"k\" was used for job 1 with another request");
        assert_eq!(log.machine.state_hash(), hash, "nothing changed");
        assert_eq!(log.submit(keyed("new")).id, JobId(2));
    }

    #[test]
    fn a_bulk_creates_only_the_jobs_that_are_no_duplicates() {
        let mut log = TestLog::new();
        log.submit(keyed("k"));
        let made = log.try_submit(vec![job(), keyed("k"), keyed("l"), keyed("l")]).unwrap();
        let answers: Vec<_> = made.iter().map(|made| (made.id.0, made.index, made.duplicate)).collect();
        assert_eq!(answers, [(2, 2, false), (1, 1, true), (3, 2, false), (3, 2, true)]);
    }

    #[test]
    fn a_bulk_with_two_requests_under_one_key_is_refused() {
        let mut log = TestLog::new();
        let other = NewJob { priority: 1, ..keyed("k") };
        let refusal = log.try_submit(vec![job(), keyed("k"), job(), other]).unwrap_err();
        assert_eq!(refusal, SubmitRefusal::KeyConflict { key: "k".into(), job: JobId(2) });
        assert_eq!(log.jobs().live_count(), 0);
    }

    #[test]
    fn a_key_expires_after_24_hours() {
        let mut log = TestLog::new();
        let day_ms = crate::limits::KEY_TTL_MS;
        log.submit(keyed("k"));
        assert!(log.wait((day_ms - Millis(1)).0).submit(keyed("k")).duplicate);
        assert!(!log.wait(1).submit(keyed("k")).duplicate);
        assert!(log.wait(1).submit(keyed("k")).duplicate);
    }

    #[test]
    fn a_duplicate_does_not_extend_the_time_of_its_key() {
        let mut log = TestLog::new();
        log.submit(keyed("k"));
        assert!(log.wait((crate::limits::KEY_TTL_MS - Millis(1)).0).submit(keyed("k")).duplicate);
        assert!(!log.wait(1).submit(keyed("k")).duplicate);
    }

    #[test]
    fn a_few_keys_need_no_tick() {
        let mut log = TestLog::new();
        log.submit(keyed("a"));
        assert_eq!(log.jobs().next_due_ms(), None, "the next submits drop expired keys");
    }

    #[test]
    fn many_idempotency_keys_give_their_memory_back_without_another_submit() {
        let mut log = TestLog::new();
        for number in 0..500 {
            let lease = log.running(NewJob { idempotency_key: Some(format!("k{number}")), ..job() });
            log.ack(lease, "").unwrap();
        }
        log.write_all();
        assert!((10_000..25_000).contains(&log.jobs().live_bytes()));
        log.stamp_ms = log.jobs().next_due_ms().unwrap().0;
        log.tick();
        log.write_all();
        assert_eq!((log.jobs().live_bytes(), log.jobs().next_due_ms()), (0, None));
    }

    #[test]
    fn live_jobs_take_memory_until_they_finish() {
        let mut log = TestLog::new();
        let lease = log.running(NewJob { payload: vec![0; 1990].into(), ..job() });
        log.submit(NewJob { payload: vec![0; 10].into(), ..job() });
        let with_both = log.jobs().live_bytes();
        log.ack(lease, "").unwrap();
        assert!(with_both - log.jobs().live_bytes() >= 2990);
        let lease = log.claim();
        log.ack(lease, "").unwrap();
        assert_eq!(log.jobs().live_bytes(), 0);
    }

    #[test]
    fn an_expired_key_that_was_not_dropped_yet_can_be_used_again() {
        let mut log = TestLog::with_bounds(|bounds| bounds.tick_moves_max = 1);
        log.try_submit(vec![keyed("a"), keyed("b"), keyed("c")]).unwrap();
        log.wait(crate::limits::KEY_TTL_MS.0);
        assert!(!log.submit(keyed("c")).duplicate);
        assert!(log.submit(keyed("c")).duplicate);
        log.submit(job());
        assert!(log.submit(keyed("c")).duplicate, "only the expired entry was dropped");
    }

    #[test]
    fn each_limit_of_a_job_names_the_thing_the_value_and_the_limit() {
        assert_eq!(job().validate(), Ok(()));
        assert_eq!(NewJob { payload: vec![0; PAYLOAD_BYTES_MAX].into(), priority: 9, ..job() }.validate(), Ok(()));
        assert_eq!(NewJob { run_at_ms: Some(RUN_AT_MS_MAX), ..job() }.validate(), Ok(()));
        let cases = [
            (
                NewJob { payload: vec![0; PAYLOAD_BYTES_MAX + 1].into(), ..job() },
                "payload is 1048577 bytes, the limit is 1048576",
            ),
            (NewJob { queue: "a b".into(), ..job() }, "queue name is \"a b\", only a-z A-Z 0-9 . _ - : are allowed"),
            (NewJob { handler: Name::default(), ..job() }, "handler name is empty, at least one character is needed"),
            (NewJob { handler: "x".repeat(129).into(), ..job() }, "handler name is 129 bytes, the limit is 128"),
            (NewJob { priority: 10, ..job() }, "priority is 10, the limit is 9"),
            (NewJob { max_attempts: 0, ..job() }, "number of attempts is 0, the limits are 1 to 1000"),
            (
                NewJob { timeout_ms: Some(Millis::ZERO), ..job() },
                "execution timeout is 0 ms, the limits are 1 to 86400000",
            ),
            (
                NewJob { delay_ms: Millis(5), run_at_ms: Some(LogTime(5)), ..job() },
                "delay is 5 ms beside a run-at time, only one of the two may be given",
            ),
            (
                NewJob { run_at_ms: Some(RUN_AT_MS_MAX + Millis(1)), ..job() },
                "run-at time is 253402300800000 ms, the limit is 253402300799999",
            ),
            (
                NewJob { backoff: Backoff::Fixed { delay_ms: RETRY_MS_MAX + Millis(1) }, ..job() },
                "backoff is 2592000001 ms, the limit is 2592000000",
            ),
            (keyed(""), "idempotency key is empty, at least one character is needed"),
            (keyed("a\nb"), "idempotency key is \"a\\nb\", control characters are not allowed"),
            (keyed(&"k".repeat(257)), "idempotency key is 257 bytes, the limit is 256"),
        ];
        for (job, expected) in cases {
            assert_eq!(message(job.validate()), expected);
        }
    }

    #[test]
    fn a_bulk_has_its_own_limits_and_errors_name_the_job() {
        assert_eq!(message(validate_bulk(&[])), "bulk is empty, at least one is needed");
        assert_eq!(message(validate_bulk(&vec![job(); 1001])), "bulk is 1001 jobs, the limit is 1000");
        let wrong = NewJob { priority: 12, ..job() };
        assert_eq!(message(validate_bulk(&[job(), wrong])), "priority is 12 (job 2 of 2), the limit is 9");
        let large = NewJob { payload: vec![0; PAYLOAD_BYTES_MAX].into(), ..job() };
        assert_eq!(validate_bulk(&vec![large.clone(); 4]), Ok(()));
        assert_eq!(message(validate_bulk(&vec![large; 5])), "sum of payloads is 5242880 bytes, the limit is 4194304");
    }
}
