//! Handles the options of a submit: unique jobs, and jobs that wait for other jobs or for events.

use std::collections::{BTreeMap, BTreeSet};

use raftdeck_state_machine::{At, Feature};
use raftdeck_types::{JobId, JobState, LogTime, Name, scoped};

use super::{Submit, SubmitRefusal};
use crate::{
    FixedPart,
    job::{
        Job,
        inputs::read_parents,
        new_job::{NewJob, Submitted},
        options::{Condition, IfFailed, JobOption, JobOptions, Parent},
        unique::IfExists,
    },
    state::Jobs,
};

/// The states of the parents, if the leader has looked them up.
pub(crate) type ParentsRead<'a> = Option<&'a BTreeMap<JobId, Parent>>;

/// The unique keys that the earlier jobs of a request take, each with the job's id and options.
pub(super) type UniqueInBulk<'a> = BTreeMap<Name, (JobId, &'a [JobOption])>;

impl Submit {
    /// Returns the locks and tokens that the sender must hold.
    pub fn fences(&self) -> BTreeSet<(&Name, i64)> {
        let fences = self.options().filter_map(|option| match option {
            JobOption::Fence { lock, token } => Some((lock, *token)),
            _ => None,
        });
        fences.collect()
    }

    /// Returns the parents of all jobs in the submit.
    pub fn parents(&self) -> BTreeSet<JobId> {
        self.options().filter_map(JobOption::awaited_parent).collect()
    }

    /// Returns the parents whose results a job of the submit reads.
    pub fn read_parents(&self) -> BTreeSet<JobId> {
        self.jobs.iter().flat_map(|(_, options)| read_parents(options.iter())).collect()
    }

    /// Prevents the submitted jobs from receiving the results of these parents.
    pub fn withhold(&mut self, parents: &BTreeSet<JobId>) {
        for (_, options) in &mut self.jobs {
            let awaited = options.iter().filter_map(JobOption::awaited_parent).filter(|job| parents.contains(job));
            let withheld = awaited.map(JobOption::WithoutResult).filter(|withheld| !options.contains(withheld));
            options.extend(Vec::from_iter(withheld));
        }
    }

    /// Returns the batches that the jobs join, each with its queue.
    pub fn batches(&self) -> BTreeSet<(Name, Name)> {
        let mut batches = BTreeSet::new();
        for (job, options) in &self.jobs {
            for option in options {
                if let JobOption::Batch(batch) = option {
                    batches.insert((job.queue.clone(), batch.clone()));
                }
            }
        }
        batches
    }

    /// Returns whether the leader must look something up first, see [`Readings`](super::Readings).
    pub fn needs_check(&self) -> bool {
        self.options().any(|option| matches!(option, JobOption::After { .. } | JobOption::Fence { .. }))
    }

    pub(crate) fn each(&self) -> impl Iterator<Item = (&NewJob, &[JobOption])> + Clone {
        self.jobs.iter().map(|(job, options)| (job, &options[..]))
    }

    /// Returns whether every job has a known idempotency key, in which case the submit creates no jobs.
    pub fn is_repeat(&self, jobs: &Jobs, now: LogTime) -> bool {
        let is_known = |key: &str| jobs.known_key(key, now).is_some();
        self.jobs.iter().all(|(job, _)| job.idempotency_key.as_deref().is_some_and(is_known))
    }

    pub(crate) fn options(&self) -> impl Iterator<Item = &JobOption> {
        self.jobs.iter().flat_map(|(_, options)| options)
    }
}

impl Jobs {
    /// Checks one option of a new job. If another job holds the unique key, returns that job, and no new job will be
    /// created. `next_id` is the id that the new job would get. `in_bulk` has the unique keys of earlier jobs in this
    /// request.
    pub(super) fn check_option<'a>(
        &self,
        new: &'a NewJob,
        (option, options): (&'a JobOption, &'a [JobOption]),
        in_bulk: &mut UniqueInBulk<'a>,
        next_id: JobId,
        read: ParentsRead<'_>,
        at: At,
    ) -> Result<Option<JobId>, SubmitRefusal> {
        match option {
            JobOption::Unique(unique) => {
                let key = unique.key.clone();
                let name = self.period_key(&new.queue, &new.handler, &key);
                let earlier = in_bulk.get(&name).copied();
                let holder = self.holder_for(new, options, unique, at.now).map(|holder| holder.id);
                let Some(job) = holder.or(earlier.map(|(job, _)| job)) else {
                    in_bulk.insert(name, (next_id, options));
                    return Ok(None);
                };
                if unique.if_exists == IfExists::Reject {
                    return Err(SubmitRefusal::NotUnique { key, job });
                }
                if !unique.if_exists.replaces() {
                    return Ok(Some(job));
                }
                let differing = match (self.live.get(&job), earlier) {
                    (Some(live), _) if self.is_replaceable(job) => {
                        FixedPart::that_differs(&live.options, live.state == JobState::Suspended, options)
                    }
                    // An earlier job of this request cannot have started.
                    (_, Some((_, earlier))) if holder.is_none() => {
                        let is_suspended = earlier.contains(&JobOption::Suspended);
                        FixedPart::that_differs(&JobOptions::new(earlier.to_vec()), is_suspended, options)
                    }
                    _ => return Err(SubmitRefusal::NotReplaceable { key, job }),
                };
                match differing.filter(|_| self.format.has(Feature::KeysOfHandlers)) {
                    Some(part) => Err(SubmitRefusal::ReplacementDiffers { key, job, part }),
                    None => Ok(Some(job)),
                }
            }
            &JobOption::After { job, if_failed } => match self.parent(job, read) {
                Some(Parent::Unknown) => Err(SubmitRefusal::UnknownParent { job }),
                Some(Parent::Finished(state))
                    if !if_failed.allows(state) && !self.format.has(Feature::CancelsReachDependents) =>
                {
                    Err(SubmitRefusal::ParentFailed { job, state })
                }
                Some(Parent::Deleted) if if_failed != IfFailed::Run => Err(SubmitRefusal::ParentForgotten { job }),
                None if if_failed != IfFailed::Run => Err(SubmitRefusal::Outdated { job }),
                _ => Ok(None),
            },
            _ => Ok(None),
        }
    }

    /// Returns what we know about a parent, or `None` if it finished after the leader read it and is already forgotten.
    pub(super) fn parent(&self, job: JobId, read: ParentsRead<'_>) -> Option<Parent> {
        let as_read = read.and_then(|read| read.get(&job)).copied();
        // For a parent in another group, we only have the leader's reading. Without that, assume that it is live.
        if self.is_remote(job) {
            return as_read.or(Some(Parent::Live));
        }
        match self.recents.get(job) {
            _ if !self.was_submitted(job) => Some(Parent::Unknown),
            _ if self.live.contains_key(&job) => Some(Parent::Live),
            Some(recent) => Some(Parent::Finished(recent.state)),
            None if read.is_none() => Some(Parent::Deleted),
            None => as_read.filter(|parent| matches!(parent, Parent::Finished(_) | Parent::Deleted)),
        }
    }

    /// Refuses a job that waits for an unknown batch. `in_bulk` has the batches of earlier jobs in this request.
    pub(crate) fn check_awaited_batches(
        &self,
        queue: &Name,
        options: &[JobOption],
        in_bulk: &mut Vec<Name>,
    ) -> Result<(), SubmitRefusal> {
        for option in options {
            match option {
                JobOption::Batch(batch) => in_bulk.push(scoped(queue, batch)),
                JobOption::AfterBatch { batch, .. }
                    if self.current_run(queue, batch).is_none() && !in_bulk.contains(&scoped(queue, batch)) =>
                {
                    return Err(SubmitRefusal::UnknownBatch { queue: queue.clone(), batch: batch.clone() });
                }
                _ => {}
            }
        }
        Ok(())
    }

    /// Submits a job, unless another job holds its unique key. The job does not wait for parents that have finished.
    pub(crate) fn add_unless_duplicate(
        &mut self,
        new: &NewJob,
        options: &[JobOption],
        read: ParentsRead<'_>,
        at: At,
    ) -> Submitted {
        let unique =
            options.iter().find_map(|option| if let JobOption::Unique(unique) = option { Some(unique) } else { None });
        let forward_ms = self.rewinds.to_forward(at.now);
        self.uniques.drop_ended(forward_ms, self.extra_moves(), &mut self.ledger);
        if let Some(unique) = unique
            && let Some(holder) = self.holder_for(new, options, unique, at.now)
        {
            return self.submit_duplicate(holder, new, options, unique.if_exists, at);
        }
        // Keep waiting for live parents. For the others, record the outcome instead, if the log format allows.
        let kept = options.iter().filter_map(|option| match option {
            JobOption::After { job, .. } => match self.parent(*job, read) {
                Some(Parent::Live) => Some(option.clone()),
                _ if self.forbidding_parent(option, read).is_some() => Some(option.clone()),
                parent if self.format.has(Feature::ParentResults) => option.met(parent.and_then(Parent::state)),
                _ => None,
            },
            _ => Some(option.clone()),
        });
        let forbidding = options.iter().find_map(|option| self.forbidding_parent(option, read));
        let mut submitted = self.add(new, JobOptions::new(kept.collect()), at);
        match forbidding {
            // The job ends as if it had been waiting for the parent, so `retry --dependents` finds it too.
            Some((parent, state)) => {
                let format = self.format;
                // The job's other parents may yet complete, and it keeps their results for its retry.
                if format.has(Feature::RequiredInputs) {
                    self.watch_remote_parents(submitted.id, parent);
                }
                let meet = |job: &mut Job| job.meet(&Condition::Finished(parent), Some(state), format, at);
                submitted.state = self.change(submitted.id, at, meet).state;
            }
            None => self.start_waiting(submitted.id),
        }
        if let Some(unique) = unique {
            let key = self.period_key(&new.queue, &new.handler, &unique.key);
            self.uniques.start_period(key, unique, submitted, forward_ms, &mut self.ledger);
        }
        submitted
    }

    /// Returns the parent that an option waits for, and its final state, if that state keeps the job from running.
    fn forbidding_parent(&self, option: &JobOption, read: ParentsRead<'_>) -> Option<(JobId, JobState)> {
        let &JobOption::After { job, if_failed } = option else { return None };
        let state = self.parent(job, read)?.state()?;
        (!if_failed.allows(state)).then_some((job, state))
    }

    /// Asks other groups to report when the parents of a job finish, except for one that already has.
    fn watch_remote_parents(&mut self, id: JobId, finished: JobId) {
        let job = self.live.expect(id);
        for parent in job.options.iter().filter_map(JobOption::awaited_parent) {
            if parent != finished && self.is_remote(parent) {
                self.outbox.watch(parent, id);
            }
        }
    }

    /// Starts a blocked job's wait. Asks other groups to report when the job's parents there finish, and signals any of
    /// the job's awaited batches that have already finished.
    pub(super) fn start_waiting(&mut self, id: JobId) {
        for condition in Vec::from_iter(self.live.expect(id).conditions()) {
            match condition {
                Condition::Batch(name) => self.signal_batch(&name),
                Condition::Finished(parent) if self.is_remote(parent) => self.outbox.watch(parent, id),
                _ => {}
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use raftdeck_types::{LogTime, Millis};

    use crate::tests::*;

    fn unique(until: Until, if_exists: IfExists) -> JobOption {
        JobOption::Unique(Unique { key: "u".into(), until, if_exists })
    }

    fn after(job: JobId, if_failed: IfFailed) -> JobOption {
        JobOption::After { job, if_failed }
    }

    #[test]
    fn a_unique_job_has_its_key_until_it_finishes_starts_or_some_time_has_passed() {
        let again = |until| {
            let mut log = TestLog::new();
            let submit =
                |log: &mut TestLog| log.submit_with(job(), vec![unique(until, IfExists::Return)]).unwrap().id.0;
            let (first, waiting) = (submit(&mut log), submit(&mut log));
            let lease = log.claim();
            let running = submit(&mut log);
            log.ack(lease, "").unwrap();
            let finished = submit(&mut log);
            log.wait(100);
            [first, waiting, running, finished, submit(&mut log)]
        };
        assert_eq!(again(Until::Finished), [1, 1, 1, 2, 2]);
        assert_eq!(again(Until::Started), [1, 1, 2, 2, 2]);
        assert_eq!(again(Until::Time { period_ms: Millis(100) }), [1, 1, 1, 1, 2]);
    }

    #[test]
    fn a_key_belongs_to_one_queue() {
        let mut log = TestLog::new();
        let unique = || vec![unique(Until::Finished, IfExists::Reject)];
        log.submit_with(in_queue("a"), unique()).unwrap();
        log.submit_with(in_queue("b"), unique()).unwrap();
        assert_eq!(log.submit_with(in_queue("a"), unique()).unwrap_err().to_string(), "job 1 has the unique key \"u\"");
    }

    #[test]
    fn a_replaced_job_gets_the_new_work_and_a_debounced_one_the_new_time() {
        let submit = |log: &mut TestLog, if_exists, payload: &'static str| {
            let new = NewJob { payload: payload.into(), delay_ms: Millis(100), ..job() };
            log.submit_with(new, vec![unique(Until::Finished, if_exists)])
        };
        for (if_exists, run_at_ms) in [(IfExists::Replace, 1100), (IfExists::Debounce, 1150)] {
            let mut log = TestLog::new();
            submit(&mut log, if_exists, "old").unwrap();
            let second = submit(log.wait(50), if_exists, "new").unwrap();
            assert_eq!((second.id, second.duplicate), (JobId(1), true));
            let job = log.job(JobId(1));
            assert_eq!((job.payload.stored(), job.run_at_ms.0), (b"new".as_ref(), run_at_ms));
            log.wait(100).tick();
            log.claim();
            let refusal = submit(&mut log, if_exists, "late").unwrap_err();
            assert_eq!(
                refusal.to_string(),
                "job 1 has the unique key \"u\" and has started: its work cannot be replaced"
            );
        }
    }

    #[test]
    fn an_idempotency_key_outlives_the_unique_one() {
        let mut log = TestLog::new();
        let submit = |log: &mut TestLog| log.submit_with(keyed("k"), vec![unique(Until::Finished, IfExists::Return)]);
        submit(&mut log).unwrap();
        let lease = log.claim();
        log.ack(lease, "").unwrap();
        assert_eq!(submit(&mut log).unwrap().id, JobId(1));
    }

    #[test]
    fn a_job_runs_after_the_jobs_before_it() {
        let mut log = TestLog::new();
        let (one, two) = (log.submit(job()).id, log.submit(job()).id);
        let waits = vec![after(one, IfFailed::Cancel), after(two, IfFailed::Run)];
        let child = log.submit_with(job(), waits).unwrap();
        assert_eq!(child.state, JobState::Blocked);
        let (first, second) = (log.claim(), log.claim());
        assert_eq!(log.claim_from(&[], &["h"], 1), []);
        log.ack(first, "").unwrap();
        assert_eq!(log.state(child.id), JobState::Blocked);
        log.fail_with(second, None, true).unwrap();
        assert_eq!(log.state(child.id), JobState::Available);
        assert_eq!(log.history_of(child.id), ["submitted", "unblocked"]);
    }

    #[test]
    fn jobs_that_need_a_failed_job_are_cancelled_one_after_the_other() {
        let mut log = TestLog::with_bounds(|bounds| bounds.tick_moves_max = 2);
        let first = log.running(job());
        for parent in 1..6 {
            log.submit_with(job(), vec![after(JobId(parent), IfFailed::Cancel)]).unwrap();
        }
        log.fail_with(first, None, true).unwrap();
        assert_eq!(log.state(JobId(3)), JobState::Cancelled);
        assert_eq!((log.state(JobId(4)), log.jobs().next_due_ms()), (JobState::Blocked, Some(LogTime::ZERO)));
        assert_eq!((log.tick(), log.tick(), log.tick()), (2, 1, 0));
        assert_eq!(log.job(JobId(6)).history.last().unwrap().note, "job 5 is cancelled");
    }

    #[test]
    fn a_job_after_one_that_has_finished_runs_or_is_cancelled_or_refused() {
        let mut log = TestLog::with_bounds(|bounds| bounds.recent_max = 2);
        let [done, failed] = [0, 1].map(|_| log.running(job()));
        log.ack(done, "").unwrap();
        log.fail_with(failed, None, true).unwrap();
        let submit = |log: &mut TestLog, parent, if_failed| {
            log.submit_with(job(), vec![after(parent, if_failed), JobOption::WithoutResult(parent)])
                .map(|job| job.state)
                .map_err(|refusal| refusal.to_string())
        };
        assert_eq!(submit(&mut log, done.job, IfFailed::Cancel), Ok(JobState::Available));
        assert_eq!(submit(&mut log, failed.job, IfFailed::Run), Ok(JobState::Available));
        assert_eq!(submit(&mut log, JobId(99), IfFailed::Run), Err("there is no job 99 to wait for".into()));
        let lease = log.claim();
        log.ack(lease, "").unwrap();
        let forgotten = "job 1 finished long ago: whether it completed is not known any more";
        assert_eq!(submit(&mut log, done.job, IfFailed::Cancel), Err(forgotten.into()));
        assert_eq!(submit(&mut log, failed.job, IfFailed::Cancel), Ok(JobState::Cancelled));
    }

    #[test]
    fn an_event_reaches_the_jobs_that_wait_for_it_now() {
        let mut log = TestLog::new();
        let signal_event = |log: &mut TestLog| log.apply(Op::SendEvent(SendEvent { event: "e".into() }));
        let submit = |log: &mut TestLog, delay_ms| {
            log.submit_with(NewJob { delay_ms, ..job() }, vec![JobOption::Event("e".into())]).unwrap().id
        };
        assert_eq!(signal_event(&mut log), Reply::EventSent { waiting: 0 });
        let (now, later, retried) =
            (submit(&mut log, Millis::ZERO), submit(&mut log, Millis(50)), submit(&mut log, Millis(50)));
        assert_eq!(log.retry(retried), Ok(RetryOutcome::Overrode), "an operator need not wait");
        assert_eq!(signal_event(log.wait(10)), Reply::EventSent { waiting: 2 });
        assert_eq!((log.state(now), log.state(later)), (JobState::Available, JobState::Scheduled));
        let next = submit(&mut log, Millis::ZERO);
        assert_eq!(log.state(next), JobState::Blocked, "it waits for the next event");
        log.cancel(next).unwrap();
        assert_eq!(signal_event(&mut log), Reply::EventSent { waiting: 0 });
    }
}
