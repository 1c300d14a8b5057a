//! What the leader looks up before proposing a submit: the states and results of the parents, and whether the sender
//! holds a lock in group 1.
//!
//! `apply` can see neither the state database nor other groups, so it relies on what the leader read at some point
//! during the call. If this group has its own knowledge of a parent, that takes precedence.
//!
//! A sender may lose its lock between the read and the log entry. We refuse its submit if a submit from a later holder
//! of the lock has been applied first.

use bytes::Bytes;
use raftdeck_state_machine::{At, Feature};
use raftdeck_types::{JobId, JobState, Name};
use serde::{Deserialize, Serialize};

use super::{Submit, SubmitRefusal};
use crate::{
    index::fences::LockReading,
    job::{
        event::JobEvent,
        inputs::MissingResult,
        new_job::Submitted,
        options::{JobOptions, Parent},
    },
    state::{Jobs, batch_runs::FailedRun, results::Parents},
};

/// Maximum number of locks whose last reading we keep. A reading only matters while an older one is still in flight.
const LOCKS_MAX: usize = 1024;

/// The results of the leader's lookups, which are logged with the submit.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Readings {
    pub parents: Parents,
    /// Set if the submit's fencing token held the lock in the key-value store of Raft group 1. Otherwise the node
    /// checks this group's key-value store.
    pub lock: Option<LockReading>,
    /// The runs of batches whose failed jobs have all been deleted. The codec encodes these as a separate field.
    #[serde(skip)]
    pub purged_runs: Vec<FailedRun>,
}

impl Readings {
    /// Applies a submit, unless the readings are outdated or its sender has lost the lock.
    pub(super) fn apply(
        &self,
        submit: &Submit,
        jobs: &mut Jobs,
        at: At,
        events: &mut Vec<JobEvent>,
    ) -> Result<Vec<Submitted>, SubmitRefusal> {
        if let Some(job) = jobs.outdated_parent(&self.parents) {
            return Err(SubmitRefusal::Outdated { job });
        }
        // A repeated submit creates no jobs, so it gets its original reply even if the lock has since been lost.
        if let Some((reading, (lock, token))) = self.lock.zip(submit.fences().pop_first())
            && !submit.is_repeat(jobs, at.now)
        {
            jobs.check_fence(lock, token, reading, at)?;
        }
        if let Some(missing) = self.omitted_result(submit, jobs).filter(|_| !submit.is_repeat(jobs, at.now)) {
            return Err(SubmitRefusal::ResultsTooLarge(missing));
        }
        self.purged_runs.iter().for_each(|run| jobs.end_purged_run(run));
        let submitted = jobs.submit(submit.each(), Some(&self.parents.states), at, events);
        let has_failure = submitted.iter().flatten().any(|job| job.state == JobState::Cancelled);
        for (parent, result) in &self.parents.results {
            jobs.keep_result(*parent, result);
            if has_failure {
                jobs.offer_result(*parent, Some(result));
            }
        }
        submitted
    }

    /// Returns a result that a job needs, if the readings had no room for it.
    fn omitted_result(&self, submit: &Submit, jobs: &Jobs) -> Option<MissingResult> {
        if !jobs.format.has(Feature::RequiredInputs) {
            return None;
        }
        let Parents { states, results } = &self.parents;
        let is_omitted = |parent: &JobId| {
            states.get(parent) == Some(&Parent::Finished(JobState::Completed))
                && !results.contains_key(parent)
                && jobs.results.get(*parent).is_none()
        };
        let mut needed = submit.each().flat_map(|(_, options)| JobOptions::new(options.to_vec()).needed_parents());
        let missing = MissingResult::of(needed.find(is_omitted)?, results.values().map(Bytes::len).sum());
        matches!(missing, MissingResult::TooLarge(_)).then_some(missing)
    }
}

impl Jobs {
    /// Refuses a token that is known to have lost the lock. Otherwise records the reading for later submits.
    fn check_fence(&mut self, lock: &Name, token: i64, reading: LockReading, at: At) -> Result<(), SubmitRefusal> {
        // If another reading was applied after ours was taken, it may show that our token has lost the lock.
        let newer = self.locks.get(lock).filter(|other| other.index > reading.index);
        let oldest = newer.map_or(reading.oldest, |other| other.oldest.max(reading.oldest));
        if token < oldest {
            return Err(SubmitRefusal::Fenced { lock: lock.clone(), token });
        }
        self.locks.insert(lock.clone(), LockReading { oldest, index: at.index });
        // If the table is full, evict the lock with the oldest reading.
        if self.locks.len() > LOCKS_MAX
            && let Some(idle) = self.locks.iter().min_by_key(|(_, reading)| reading.index).map(|(lock, _)| lock.clone())
        {
            self.locks.remove(&idle);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Parent;
    use crate::tests::*;

    fn submit(log: &mut TestLog, option: JobOption, read: &[(JobId, Parent)], lock: Option<LockReading>) -> Reply {
        let submit = Submit::with_options(vec![(job(), vec![option])]);
        let parents = Parents { states: read.iter().copied().collect(), ..Parents::default() };
        log.apply(Op::Submit(Submit { read: Some(Readings { parents, lock, ..Readings::default() }), ..submit }))
    }

    #[test]
    fn a_parent_that_the_machine_has_forgotten_counts_as_it_was_read() {
        let mut log = TestLog::with_bounds(|bounds| bounds.recent_max = 1);
        let leases = [0, 1].map(|_| log.running(job()));
        for lease in leases {
            log.ack(lease, "").unwrap();
        }
        let job = leases[0].job;
        let mut after =
            |read| submit(&mut log, JobOption::After { job, if_failed: IfFailed::Cancel }, &[(job, read)], None);
        let Reply::Submitted(Ok(made)) = after(Parent::Finished(JobState::Completed)) else { panic!("refused") };
        assert_eq!(made[0].state, JobState::Available);
        let Reply::Submitted(Ok(made)) = after(Parent::Finished(JobState::Discarded)) else { panic!("refused") };
        assert_eq!(made[0].state, JobState::Cancelled);
        assert_eq!(after(Parent::Deleted), Reply::Submitted(Err(SubmitRefusal::ParentForgotten { job })));
        assert!(after(Parent::Live).is_outdated());
    }

    #[test]
    fn a_holder_that_was_overtaken_by_the_next_one_is_refused() {
        let mut log = TestLog::new();
        let mut passes = |token, oldest, index| {
            let fence = JobOption::Fence { lock: "l".into(), token };
            submit(&mut log, fence, &[], Some(LockReading { oldest, index })).refusal().is_none()
        };
        assert!(passes(9, 7, 0));
        assert!(passes(7, 7, 0), "a lock may have several holders");
        assert!(!passes(5, 5, 0));
        assert!(passes(2, 2, 3), "a later reading counts, also if group 1 has begun again");
    }
}
