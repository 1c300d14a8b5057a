//! One step of a bulk action: changes or deletes the jobs that a query has selected, unless they have changed since.
//!
//! Steps do not use a session, because they are idempotent. A repeated step changes nothing, but its reply still counts
//! the jobs that the first attempt changed.

use raftdeck_state_machine::At;
use raftdeck_types::{
    JobId, JobState, Subject,
    validation::{Invalid, at_most},
};
use serde::{Deserialize, Serialize};

use super::{CancelOutcome, ChangeJob, Delete, JobChange, ReadAt, job_op::JobOp};
use crate::{
    job::{
        HistoryKind,
        event::{JobEvent, JobSpan},
    },
    limits::BULK_JOBS_MAX,
    state::Jobs,
};

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BulkStep {
    pub change: BulkChange,
    pub selection: Selection,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum BulkChange {
    Cancel,
    Delete,
    Other(JobChange),
}

/// Jobs that have matched a query.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Selection {
    pub jobs: Vec<JobId>,
    /// The point in the log at which the jobs matched.
    pub read: ReadAt,
    /// Whether the jobs keep matching the query while they wait, run and fail.
    pub ignores_progress: bool,
    /// The approximate total size of the jobs' records.
    pub bytes: u64,
}

/// Too many jobs have finished since the selection for us to tell whether the selected jobs are among them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[error("the jobs have changed since they were selected")]
pub struct OutdatedSelection;

impl JobOp for BulkStep {
    /// The number of selected jobs that were changed, by this step or by an earlier attempt.
    type Reply = Result<u64, OutdatedSelection>;

    fn describe(&self) -> String {
        let verb = match self.change {
            BulkChange::Cancel => "cancel",
            BulkChange::Delete => "delete",
            BulkChange::Other(change) => change.as_str(),
        };
        format!("{verb} {}", super::counted(self.selection.jobs.len(), "selected job"))
    }

    fn validate(&self) -> Result<(), Invalid> {
        at_most(Subject::ListOfJobs, self.selection.jobs.len(), BULK_JOBS_MAX, " jobs")
    }

    fn weight_bytes(&self) -> usize {
        8 * self.selection.jobs.len()
    }

    fn apply(&self, jobs: &mut Jobs, at: At, events: &mut Vec<JobEvent>) -> Self::Reply {
        match self.change {
            BulkChange::Cancel => Ok(jobs.change_selected(None, &self.selection, at, events)),
            BulkChange::Other(change) => Ok(jobs.change_selected(Some(change), &self.selection, at, events)),
            BulkChange::Delete => jobs.delete_selected(&self.selection, at, events),
        }
    }
}

impl Jobs {
    /// Changes the live jobs of a selection, or cancels them if `change` is `None`.
    fn change_selected(
        &mut self,
        change: Option<JobChange>,
        selection: &Selection,
        at: At,
        events: &mut Vec<JobEvent>,
    ) -> u64 {
        // Emit a single event for all jobs, because there may be millions.
        let mut changed = Vec::new();
        let mut done = 0;
        for &id in &selection.jobs {
            // Skip a job that may no longer match the query. It still counts as done if it already has the change.
            let state = match self.live.get(&id) {
                Some(job) if job.is_unchanged_since(selection.read.index, selection.ignores_progress) => job.state,
                _ => {
                    done += u64::from(self.was_changed(id, change, selection.read));
                    continue;
                }
            };
            match change {
                // Fast path for the usual case, which avoids unpacking a cold job an extra time.
                None if state != JobState::Running => changed.push(self.change(id, at, |job| job.cancel(at)).id),
                None => match self.cancel(id, at) {
                    Ok(CancelOutcome::Requested) => events.push(JobEvent::CancelRequested { job: id }),
                    _ => changed.push(id),
                },
                Some(change) => match (ChangeJob { job: id, change }).apply(self, at, &mut Vec::new()) {
                    Ok(_) => changed.push(id),
                    Err(_) => continue,
                },
            }
            done += 1;
        }
        // Events have no kind for a bulk cancel, so we report it as a terminate.
        let change = change.unwrap_or(JobChange::Terminate);
        events.extend(JobSpan::of(changed.into_iter().rev()).map(|jobs| JobEvent::ChangedTogether { jobs, change }));
        done
    }

    /// Returns whether the change was already applied after the selection, e.g. by an earlier attempt at this step.
    fn was_changed(&self, id: JobId, change: Option<JobChange>, read: ReadAt) -> bool {
        let expected_event = match change {
            None => HistoryKind::CancelRequested,
            Some(JobChange::Terminate) => HistoryKind::Cancelled,
            Some(JobChange::Suspend) => HistoryKind::Suspended,
            Some(JobChange::Unsuspend) => HistoryKind::Unsuspended,
        };
        let ends_job = matches!(change, None | Some(JobChange::Terminate));
        match self.live.get(&id) {
            Some(job) => job.history.iter().any(|event| event.index > read.index && event.what == expected_event),
            None => ends_job && self.recents.get(id).is_some_and(|recent| recent.state == JobState::Cancelled),
        }
    }

    fn delete_selected(
        &mut self,
        selection: &Selection,
        at: At,
        events: &mut Vec<JobEvent>,
    ) -> Result<u64, OutdatedSelection> {
        if !self.remembers_ends_since(selection.read) {
            return Err(OutdatedSelection);
        }
        // A job that was retried and has finished again since the selection may no longer match, so we keep it.
        let has_finished_again =
            |id: &JobId| self.recents.get(*id).is_some_and(|recent| recent.finish_seq > selection.read.finished);
        let delete =
            Delete { jobs: selection.jobs.iter().rev().copied().filter(|id| !has_finished_again(id)).collect() };
        let unfinished = delete.apply(self, at, events);
        self.changed_bytes = self.changed_bytes.saturating_add(selection.bytes);
        Ok((delete.jobs.len() - unfinished.len()) as u64)
    }
}

#[cfg(test)]
mod tests {
    use raftdeck_types::Millis;

    use super::*;
    use crate::{ops::Op, tests::*};

    fn step(log: &TestLog, change: BulkChange, jobs: &[JobId], ignores_progress: bool) -> Op {
        let read = log.jobs().read_at(log.machine.applied());
        Op::BulkStep(BulkStep {
            change,
            selection: Selection { jobs: jobs.to_vec(), read, ignores_progress, bytes: 0 },
        })
    }

    #[test]
    fn a_job_that_has_started_meanwhile_is_cancelled_only_if_its_state_did_not_matter() {
        let mut log = TestLog::new();
        let ids = [log.submit(job()).id, log.submit(job()).id];
        let by_state = step(&log, BulkChange::Cancel, &ids, false);
        let by_queue = step(&log, BulkChange::Cancel, &ids, true);
        let handlers = vec![job().handler];
        log.apply(Op::Claim(crate::Claim {
            worker: "w".into(),
            queues: vec![],
            handlers,
            max_jobs: 1,
            lease_ms: Millis(5_000),
            round_robin: false,
            terms: Default::default(),
        }));
        for _attempt in 0..2 {
            assert_eq!(log.apply(by_state.clone()), Reply::BulkStepped(Ok(1)));
        }
        assert!(!log.jobs().job(ids[0]).unwrap().cancel_requested);
        assert_eq!(log.jobs().job(ids[1]).unwrap().state, JobState::Cancelled);
        assert_eq!(log.apply(by_queue), Reply::BulkStepped(Ok(2)));
        assert!(log.jobs().job(ids[0]).unwrap().cancel_requested);
    }

    #[test]
    fn a_job_that_was_retried_meanwhile_is_not_deleted() {
        let mut log = TestLog::new();
        let ids = [(); 3].map(|()| log.submit(job()).id);
        log.apply(step(&log, BulkChange::Cancel, &ids, true));
        let delete = step(&log, BulkChange::Delete, &ids, false);
        for id in &ids[1..] {
            log.apply(Op::Retry(log.jobs().look_up(*id, log.machine.applied()).retry()));
        }
        log.cancel(ids[2]).unwrap();
        assert_eq!(log.apply(delete), Reply::BulkStepped(Ok(1)));
        assert_eq!(ids.map(|id| log.jobs().job(id).is_some()), [false, true, true]);
    }
}
