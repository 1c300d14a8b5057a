//! How a finished job ended, as far as retention is concerned.

use raftdeck_types::JobState;

use super::{Job, options::IfFailed};

/// The history of a job that was cancelled for an unknown parent ends with this note, followed by the parent.
pub(super) const UNKNOWN_PARENT: &str = "there is no";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ending {
    Completed,
    /// Nobody wants the work: a person or a schedule cancelled the job, or it only waited for a failure.
    Cancelled,
    /// The work is wanted, but was not done: the job was discarded, or a job that it depends on did not complete.
    Failed,
}

impl Job {
    /// Returns how the job ended, or `None` if it is live.
    pub fn ending(&self) -> Option<Ending> {
        match self.state {
            JobState::Completed => Some(Ending::Completed),
            JobState::Discarded => Some(Ending::Failed),
            JobState::Cancelled if self.has_lost_a_parent() => Some(Ending::Failed),
            JobState::Cancelled => Some(Ending::Cancelled),
            JobState::Scheduled
            | JobState::Available
            | JobState::Running
            | JobState::Retryable
            | JobState::Blocked
            | JobState::Suspended => None,
        }
    }

    /// Returns whether the job was cancelled because a parent did not complete, or is unknown.
    fn has_lost_a_parent(&self) -> bool {
        let Some(cause) = self.cancelled_by() else {
            return self.history.last().is_some_and(|last| last.note.starts_with(UNKNOWN_PARENT));
        };
        let mut conditions = self.options.iter().filter_map(|option| option.condition(&self.queue));
        conditions.any(|(condition, if_failed)| condition == cause && if_failed != IfFailed::Only)
    }
}

#[cfg(test)]
mod tests {
    use raftdeck_state_machine::{At, LogFormat};
    use raftdeck_types::{JobId, LogTime};

    use super::*;
    use crate::{Condition, JobOption, JobOptions, NewJob};

    #[test]
    fn a_child_has_failed_unless_its_parent_completed() {
        let at = At { index: 1, now: LogTime(1) };
        // Format 5 records the cause of a cancellation only in the job's history.
        for format in [LogFormat(5), LogFormat::NEWEST] {
            for (if_failed, parent, expected) in [
                (IfFailed::Cancel, Some(JobState::Discarded), Some(Ending::Failed)),
                (IfFailed::Cancel, Some(JobState::Cancelled), Some(Ending::Failed)),
                (IfFailed::Cancel, None, Some(Ending::Failed)),
                (IfFailed::Only, Some(JobState::Completed), Some(Ending::Cancelled)),
                (IfFailed::Run, Some(JobState::Discarded), None),
            ] {
                let options = JobOptions::new(vec![JobOption::After { job: JobId(1), if_failed }]);
                let mut child = Job::submit(JobId(2), &NewJob::default(), options, at);
                child.meet(&Condition::Finished(JobId(1)), parent, format, at);
                assert_eq!(child.ending(), expected, "{if_failed:?} after {parent:?}");
            }
        }
    }
}
