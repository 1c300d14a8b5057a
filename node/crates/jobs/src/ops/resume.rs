//! Resume: a [`Requeue`] that respects the job's dependencies and its unique key.
//!
//! The job waits again for parents and batches that are live, and for events that had not happened. If a parent's
//! outcome would cancel the job, we refuse the retry. Otherwise the job would wait for a parent that may never be
//! retried.

use bytes::Bytes;
use raftdeck_state_machine::{At, Feature};
use raftdeck_types::JobState;
use serde::{Deserialize, Serialize};

use super::{Requeue, RetryOutcome, RetryRefusal};
use crate::{
    job::{
        Job,
        options::{Condition, IfFailed, JobOption, JobOptions, Parent},
    },
    state::{
        Jobs,
        results::{KeptResult, Parents},
    },
};

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Resume {
    pub parents: Parents,
    /// Ignore the job's dependencies and missing results, and run it even if another job holds its unique key.
    pub force: bool,
}

impl Jobs {
    /// Retries a finished job. The job waits again for any of its dependencies that are not met.
    pub(super) fn resume(
        &mut self,
        requeue: &Requeue,
        Resume { parents, force }: &Resume,
        at: At,
    ) -> Result<RetryOutcome, RetryRefusal> {
        let record = &*requeue.job;
        let id = record.id;
        match self.live.get(&id).map(|job| job.state) {
            // Another retry got there first. Don't override the conditions that the job now waits for.
            Some(JobState::Blocked) if !force => return Ok(RetryOutcome::Blocked),
            Some(state) => {
                if *force && state != JobState::Running && self.format.has(Feature::RequiredInputs) {
                    self.change(id, at, |job| job.options.set(JobOption::Forced));
                }
                return self.retry(id, at);
            }
            None if !self.was_submitted(id) => return self.retry(id, at),
            None => self.check_requeueable(record, requeue.read)?,
        }
        if self.outdated_parent(parents).is_some() {
            return Err(RetryRefusal::Outdated { job: id });
        }
        let holder =
            record.options.unique().and_then(|unique| self.holder(&record.queue, &record.handler, &unique.key, at.now));
        if let Some(holder) = holder.filter(|holder| holder.id != id && !force) {
            return Err(RetryRefusal::NotUnique { job: id, holder: holder.id });
        }
        // Re-evaluate each dependency. With `force`, drop those that would block or refuse the job.
        let mut options = Vec::new();
        let mut overrode = false;
        for option in record.options.iter().filter(|option| **option != JobOption::Forced) {
            match self.reevaluate(record, option, parents) {
                Ok(option) if !force || !option.is_condition() => options.push(option),
                Err(refusal) if !force || matches!(refusal, RetryRefusal::Outdated { .. }) => return Err(refusal),
                _ => overrode = true,
            }
        }
        if self.format.has(Feature::RequiredInputs) {
            let size_of =
                |parent| parents.results.get(&parent).map(Bytes::len).or(self.results.get(parent).map(KeptResult::len));
            let missing = JobOptions::new(options.clone()).missing_result(size_of);
            if let Some(missing) = missing.filter(|_| !force) {
                return Err(RetryRefusal::LacksResult { job: id, missing });
            }
            overrode |= missing.is_some();
            if *force && record.options.parents().next().is_some() {
                options.push(JobOption::Forced);
            }
        }
        let state = self.make_live(record, options, at);
        // Start waiting afresh, and keep the parents' results for the job's next attempt.
        self.outbox.withdraw_answers(id);
        self.start_waiting(id);
        parents.results.iter().for_each(|(parent, result)| self.keep_result(*parent, result));
        Ok(match state {
            JobState::Blocked => RetryOutcome::Blocked,
            _ if overrode => RetryOutcome::Overrode,
            _ => RetryOutcome::Available,
        })
    }

    /// Re-evaluates one option of a finished job against the current state of its parent or batch.
    fn reevaluate(&self, record: &Job, option: &JobOption, read: &Parents) -> Result<JobOption, RetryRefusal> {
        let job = record.id;
        let unmet = option.unmet();
        let Some((condition, if_failed)) = unmet.condition(&record.queue) else { return Ok(unmet) };
        let (parent, refusal) = match &condition {
            Condition::Event(_) => return Ok(unmet),
            // The job has seen its batch complete. The jobs that have had that name since are of no concern to it.
            Condition::Batch(_)
                if *option != unmet && if_failed == IfFailed::Cancel && self.format.has(Feature::BatchRuns) =>
            {
                return Ok(option.clone());
            }
            // A signal from an earlier outcome is still pending, and would wrongly reach this job too.
            _ if self.blocked.is_signalled(&condition) => return Err(RetryRefusal::Outdated { job }),
            // A completed parent cannot change. But if the parent is in another group and we have not heard from that
            // group, wait for the parent again in order to get its result.
            Condition::Finished(id) if matches!(option, JobOption::Parent { state: Some(JobState::Completed), .. }) => {
                let is_known = !self.is_remote(*id) || read.states.contains_key(id) || self.results.get(*id).is_some();
                return Ok(if is_known { option.clone() } else { unmet });
            }
            &Condition::Finished(id) => {
                let parent = self.parent(id, Some(&read.states)).ok_or(RetryRefusal::Outdated { job })?;
                (parent, RetryRefusal::ParentFailed { job, parent: id, state: parent.state() })
            }
            Condition::Batch(name) => (
                self.batches.table.get(name).map_or(Parent::Deleted, |batch| batch.as_parent()),
                RetryRefusal::BatchFailed { job },
            ),
        };
        match parent {
            Parent::Live => Ok(unmet),
            Parent::Finished(state) if if_failed.allows(state) => unmet.met(Some(state)).ok_or(refusal),
            // The parent is gone. If the job has already recorded its outcome, keep that. Otherwise the job may only
            // run if its policy accepts any outcome.
            Parent::Deleted | Parent::Unknown if *option != unmet => Ok(option.clone()),
            Parent::Deleted | Parent::Unknown if if_failed == IfFailed::Run => unmet.met(None).ok_or(refusal),
            Parent::Finished(_) | Parent::Deleted | Parent::Unknown => Err(refusal),
        }
    }
}
