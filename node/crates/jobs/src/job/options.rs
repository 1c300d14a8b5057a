//! Optional properties of a job, such as being unique, or waiting for other jobs and for events.
//!
//! Options are stored in the job's record. A job without options needs no allocation or storage for them.

use std::{fmt, mem::discriminant};

use raftdeck_types::{
    JobId, JobState, LogTime, Millis, Name, Progress, Subject, scoped,
    validation::{Invalid, at_least_one, at_most, between, name},
};
use serde::{Deserialize, Serialize};

use super::{notes::Notes, time_rewind::Moved, unique::Unique};
use crate::{
    choice::choice,
    limits::{DELAY_MS_MAX, KEY_BYTES_MAX, LABELS_MAX, NAME_BYTES_MAX, OPTIONS_MAX, WEIGHT_MAX},
    state::batch_runs::batch_of_run,
};

/// A job option. Add new options at the end, because the log encodes them by position.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum JobOption {
    Unique(Unique),
    /// Waits until another job has finished.
    After {
        job: JobId,
        if_failed: IfFailed,
    },
    /// Waits until an event happens.
    Event(Name),
    /// An ordering key. Jobs with the same queue and key run in submission order, see `index/ordering.rs`.
    Key(Name),
    /// The job is discarded unless it starts within this time after its submit.
    Expires {
        after_ms: Millis,
    },
    /// The job only runs on a worker with this label, see `state/workers.rs`.
    Needs(Name),
    /// The job's key takes turns with other keys, see `state/fairness.rs`. The state machine sets `turn`.
    Weight {
        weight: u32,
        turn: u64,
    },
    /// The job belongs to this batch in its queue, see `state/batches.rs`.
    Batch(Name),
    /// Waits until all jobs in a batch of the same queue have finished.
    AfterBatch {
        batch: Name,
        if_failed: IfFailed,
    },
    /// Only in a request: the job starts out suspended.
    Suspended,
    /// Only in a request: refuse the submit unless this token holds the lock. The node checks its key-value store.
    Fence {
        lock: Name,
        token: i64,
    },
    /// The progress that workers have reported. Of all requests, only an import has it.
    Progress(Box<Progress>),
    /// Only in a record: an [`After`](Self::After) whose job has finished. `state` is `None` if the outcome is unknown.
    Parent {
        job: JobId,
        if_failed: IfFailed,
        state: Option<JobState>,
    },
    /// Only in a record: an [`AfterBatch`](Self::AfterBatch) whose batch has finished.
    BatchEnded {
        batch: Name,
        if_failed: IfFailed,
    },
    /// Only in a record: the schedule that submitted the job, and the scheduled time of the run.
    Scheduled {
        schedule: Name,
        at_ms: LogTime,
    },
    /// Only in a request: the leader accepts the job even if it does not know the handler.
    UnknownHandler,
    /// The job only waits for this parent, and does not receive its result.
    WithoutResult(JobId),
    /// Only in a record: the user to whom the job is charged, see `state/ledger.rs`.
    Owner(Name),
    /// Only in a record: the job's notes may be evicted from memory, see `job/notes.rs`.
    Notes(Notes),
    /// Only in a record: the job or batch whose outcome cancelled this job.
    CancelledBy(Condition),
    /// This job is the next attempt at a running job, like a Celery retry. Only statistics and the diagnosis use this.
    RetryOf(JobId),
    /// Only in a record, until the job starts: the client gave a run-at time and not a delay, see `job/time_rewind.rs`.
    FixedTime,
    /// Only in a record, until the job starts: its times were moved because log time went back, see `job/time_rewind.rs`.
    Moved(Box<Moved>),
    /// Only in a record: a person has forced the last retry, so the job starts even if a parent's result is missing.
    Forced,
    /// Only in a record: this job of another group was waiting when the job failed, see `state/failed_inputs.rs`.
    AwaitedBy(JobId),
    /// Only in a request: the digest of the job as it was sent, before the node filled in the options of its task. A
    /// repeated request is recognized by this, even if the declaration has changed since.
    Requested(u64),
    /// Only in a record: how long the job has been delayed because its arguments did not fit a worker.
    MisfitWait(Millis),
}

choice! {
    /// What happens to a job when a job that it waits for does not complete.
    IfFailed, IfFailed {
        #[default]
        Cancel = "cancel",
        Run = "run",
        /// Run only if the other job does not complete. If it does complete, this job is cancelled.
        Only = "only",
    }
}

impl IfFailed {
    /// Returns whether a job may run after its parent has finished in the given state.
    pub(crate) fn allows(self, state: JobState) -> bool {
        match self {
            Self::Run => true,
            Self::Cancel => state == JobState::Completed,
            Self::Only => state != JobState::Completed,
        }
    }
}

/// A job's options. An option that waits for something is replaced once that has happened, see `JobOption::met`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[allow(clippy::box_collection, reason = "every job has this field, which takes 8 bytes instead of 24")]
pub struct JobOptions(Option<Box<Vec<JobOption>>>);

/// Something that a job can wait for.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Condition {
    Finished(JobId),
    Event(Name),
    /// All jobs of a batch have finished. The name includes the queue.
    Batch(Name),
}

impl JobOption {
    /// Returns the condition that this option makes a job in `queue` wait for, and the policy if the condition fails.
    pub(crate) fn condition(&self, queue: &str) -> Option<(Condition, IfFailed)> {
        match self {
            Self::After { job, if_failed } => Some((Condition::Finished(*job), *if_failed)),
            Self::AfterBatch { batch, if_failed } => Some((Condition::Batch(scoped(queue, batch)), *if_failed)),
            Self::Event(event) => Some((Condition::Event(event.clone()), IfFailed::Run)),
            _ => None,
        }
    }

    /// Returns the policy, if this option makes a job in `queue` wait for this condition.
    pub(crate) fn policy_for(&self, condition: &Condition, queue: &str) -> Option<IfFailed> {
        // A job may have a hundred parents, so compare them without building their conditions.
        if let Self::After { job, if_failed } = self {
            return matches!(condition, Condition::Finished(other) if other == job).then_some(*if_failed);
        }
        self.condition(queue).filter(|(awaited, _)| awaited == condition).map(|(_, if_failed)| if_failed)
    }

    /// Returns the option that replaces this condition once it is met. We keep it for retries and for parent results.
    pub(crate) fn met(&self, state: Option<JobState>) -> Option<Self> {
        match self {
            &Self::After { job, if_failed } => Some(Self::Parent { job, if_failed, state }),
            Self::AfterBatch { batch, if_failed } => {
                Some(Self::BatchEnded { batch: batch.clone(), if_failed: *if_failed })
            }
            _ => None,
        }
    }

    /// Reverses [`met`](Self::met), returning the original condition.
    pub(crate) fn unmet(&self) -> Self {
        match self {
            &Self::Parent { job, if_failed, .. } => Self::After { job, if_failed },
            Self::BatchEnded { batch, if_failed } => Self::AfterBatch { batch: batch.clone(), if_failed: *if_failed },
            other => other.clone(),
        }
    }

    pub(crate) fn awaited_parent(&self) -> Option<JobId> {
        if let Self::After { job, .. } = self { Some(*job) } else { None }
    }

    /// Returns the parent that this option names, whether or not it has finished.
    pub(crate) fn parent(&self) -> Option<JobId> {
        if let Self::After { job, .. } | Self::Parent { job, .. } = self { Some(*job) } else { None }
    }

    pub(crate) fn is_condition(&self) -> bool {
        matches!(self, Self::After { .. } | Self::AfterBatch { .. } | Self::Event(_))
    }

    /// Estimates the option's size in a request.
    pub(crate) fn weight_bytes(&self) -> usize {
        match self {
            Self::Progress(progress) => progress.bytes(),
            _ => 16 + self.name().map_or(0, Name::len),
        }
    }

    /// Returns the name that the option contains, if any, for estimating its size.
    pub(crate) fn name(&self) -> Option<&Name> {
        match self {
            Self::Unique(Unique { key: name, .. })
            | Self::Event(name)
            | Self::Key(name)
            | Self::Needs(name)
            | Self::Batch(name)
            | Self::AfterBatch { batch: name, .. }
            | Self::BatchEnded { batch: name, .. }
            | Self::Scheduled { schedule: name, .. }
            | Self::Fence { lock: name, .. }
            | Self::Owner(name) => Some(name),
            Self::After { .. }
            | Self::Parent { .. }
            | Self::Expires { .. }
            | Self::Weight { .. }
            | Self::Suspended
            | Self::WithoutResult(_)
            | Self::UnknownHandler
            | Self::Notes(_)
            | Self::CancelledBy(_)
            | Self::RetryOf(_)
            | Self::FixedTime
            | Self::Moved(_)
            | Self::Forced
            | Self::AwaitedBy(_)
            | Self::Requested(_)
            | Self::MisfitWait(_)
            | Self::Progress(_) => None,
        }
    }
}

/// Checks the options of one job against the limits, and against each other.
pub(crate) fn validate(options: &[JobOption]) -> Result<(), Invalid> {
    let count = |is: fn(&JobOption) -> bool| options.iter().filter(|option| is(option)).count();
    let conditions = count(JobOption::is_condition);
    at_most(Subject::NumberOfConditionsOfJob, conditions, OPTIONS_MAX, "")?;
    at_most(Subject::ListOfLabels, count(|option| matches!(option, JobOption::Needs(_))), LABELS_MAX, " labels")?;
    let refuse = |what, value: String, limit: &str| Err(Invalid { what, value, limit: limit.into() });
    options.iter().try_for_each(|option| match option {
        JobOption::Unique(unique) => unique.validate(),
        JobOption::Event(event) => name(Subject::EventName, event),
        JobOption::Key(key) => {
            at_least_one(Subject::Key, key.len())?;
            at_most(Subject::Key, key.len(), NAME_BYTES_MAX, " bytes")
        }
        JobOption::Expires { after_ms } => between(Subject::Expiry, *after_ms, Millis(1), DELAY_MS_MAX, " ms"),
        JobOption::Needs(label) => name(Subject::Label, label),
        JobOption::Weight { weight, .. } if count(|option| matches!(option, JobOption::Key(_))) == 0 => {
            refuse(Subject::Weight, weight.to_string(), "only a job with a key can have one")
        }
        JobOption::Weight { weight, .. } => between(Subject::Weight, *weight, 1, WEIGHT_MAX, ""),
        JobOption::AfterBatch { batch, .. } if options.contains(&JobOption::Batch(batch.clone())) => {
            name(Subject::BatchName, batch)?;
            refuse(Subject::BatchToWaitFor, format!("{batch:?}"), "a job cannot wait for its own batch")
        }
        JobOption::Batch(batch) | JobOption::AfterBatch { batch, .. } => name(Subject::BatchName, batch),
        JobOption::Suspended => at_most(Subject::NumberOfConditionsOfSuspendedJob, conditions, 0, ""),
        JobOption::Fence { lock, .. } => between(Subject::LockName, lock.len(), 1, KEY_BYTES_MAX, " bytes"),
        JobOption::Progress(progress) => crate::ops::validate_progress(progress),
        JobOption::After { .. }
        | JobOption::Parent { .. }
        | JobOption::BatchEnded { .. }
        | JobOption::Scheduled { .. }
        | JobOption::WithoutResult(_)
        | JobOption::Owner(_)
        | JobOption::Notes(_)
        | JobOption::CancelledBy(_)
        | JobOption::RetryOf(_)
        | JobOption::FixedTime
        | JobOption::Moved(_)
        | JobOption::Forced
        | JobOption::AwaitedBy(_)
        | JobOption::Requested(_)
        | JobOption::MisfitWait(_)
        | JobOption::UnknownHandler => Ok(()),
    })
}

impl JobOptions {
    pub(crate) fn new(mut options: Vec<JobOption>) -> Self {
        options.shrink_to_fit();
        Self((!options.is_empty()).then(|| Box::new(options)))
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_none()
    }

    pub fn iter(&self) -> impl Iterator<Item = &JobOption> {
        self.0.iter().flat_map(|options| options.iter())
    }

    pub fn unique(&self) -> Option<&Unique> {
        self.iter().find_map(|option| if let JobOption::Unique(unique) = option { Some(unique) } else { None })
    }

    pub fn misfit_wait_ms(&self) -> Millis {
        let waited =
            self.iter().find_map(|option| if let JobOption::MisfitWait(ms) = option { Some(*ms) } else { None });
        waited.unwrap_or(Millis::ZERO)
    }

    pub fn key(&self) -> Option<&Name> {
        self.iter().find_map(|option| if let JobOption::Key(key) = option { Some(key) } else { None })
    }

    /// Returns the name of the job's batch, as the submitter gave it.
    pub fn batch(&self) -> Option<&str> {
        self.batch_run().map(|run| batch_of_run(run))
    }

    pub(crate) fn batch_run(&self) -> Option<&Name> {
        self.iter().find_map(|option| if let JobOption::Batch(batch) = option { Some(batch) } else { None })
    }

    pub(crate) fn retry_of(&self) -> Option<JobId> {
        self.iter().find_map(|option| if let JobOption::RetryOf(job) = option { Some(*job) } else { None })
    }

    /// Returns the labels that a worker must have to run the job.
    pub fn needs(&self) -> impl Iterator<Item = &Name> {
        self.iter().filter_map(|option| if let JobOption::Needs(label) = option { Some(label) } else { None })
    }

    /// Returns the weight of the job's key, and the job's turn.
    pub fn weight(&self) -> Option<(u32, u64)> {
        self.iter().find_map(|option| match option {
            JobOption::Weight { weight, turn } => Some((*weight, *turn)),
            _ => None,
        })
    }

    pub fn progress(&self) -> Option<&Progress> {
        self.iter().find_map(|option| if let JobOption::Progress(progress) = option { Some(&**progress) } else { None })
    }

    /// Returns the schedule that submitted the job, and the scheduled time of the run.
    pub fn scheduled(&self) -> Option<(&Name, LogTime)> {
        self.iter().find_map(|option| match option {
            JobOption::Scheduled { schedule, at_ms } => Some((schedule, *at_ms)),
            _ => None,
        })
    }

    /// Returns the job's parents, whether or not they have finished.
    pub fn parents(&self) -> impl Iterator<Item = JobId> {
        self.iter().filter_map(JobOption::parent)
    }

    /// Returns the parents that have finished, with their final states.
    pub(crate) fn finished_parents(&self) -> impl Iterator<Item = (JobId, Option<JobState>)> {
        self.iter().filter_map(|option| match option {
            JobOption::Parent { job, state, .. } => Some((*job, *state)),
            _ => None,
        })
    }

    /// Adds an option, replacing any existing option of the same kind.
    pub(crate) fn set(&mut self, new: JobOption) {
        let options = self.0.get_or_insert_default();
        match options.iter_mut().find(|option| discriminant(&**option) == discriminant(&new)) {
            Some(option) => *option = new,
            None => {
                options.reserve_exact(1);
                options.push(new);
            }
        }
    }

    pub(crate) fn iter_mut(&mut self) -> impl Iterator<Item = &mut JobOption> {
        self.0.iter_mut().flat_map(|options| options.iter_mut())
    }

    /// Replaces each option that waits for a condition by `met(option)`, or removes it if that is `None`.
    pub(super) fn meet(&mut self, condition: &Condition, queue: &str, met: impl Fn(&JobOption) -> Option<JobOption>) {
        let Some(options) = &mut self.0 else { return };
        options.retain_mut(|option| {
            if option.policy_for(condition, queue).is_none() {
                return true;
            }
            let Some(record) = met(option) else { return false };
            *option = record;
            true
        });
        options.shrink_to_fit();
        if options.is_empty() {
            self.0 = None;
        }
    }

    pub(crate) fn remove(&mut self, is_removed: impl Fn(&JobOption) -> bool) {
        let Some(options) = &mut self.0 else { return };
        options.retain(|option| !is_removed(option));
        if options.is_empty() {
            self.0 = None;
        }
    }

    pub fn owner(&self) -> Option<&Name> {
        self.iter().find_map(|option| if let JobOption::Owner(user) = option { Some(user) } else { None })
    }

    /// Returns whether the job has no options other than its owner and the mark of a fixed time.
    pub(crate) fn is_plain(&self) -> bool {
        self.iter().all(|option| matches!(option, JobOption::Owner(_) | JobOption::FixedTime))
    }

    pub(super) fn extend_expiry(&mut self, by_ms: Millis) {
        for option in self.iter_mut() {
            if let JobOption::Expires { after_ms } = option {
                *after_ms += by_ms;
            }
        }
    }

    pub(super) fn log_mut(&mut self) -> &mut [String] {
        for option in self.iter_mut() {
            if let JobOption::Progress(progress) = option {
                return &mut progress.log;
            }
        }
        &mut []
    }
}

impl Condition {
    /// Returns the text that records and tables store. It is part of the state hash, so it must never change.
    pub fn key(&self) -> String {
        match self {
            Self::Finished(job) => format!("job {}", job.0),
            Self::Event(event) => format!("event {event}"),
            Self::Batch(name) => {
                let (queue, batch) = name.split_once(' ').unwrap_or_default();
                format!("batch {batch} of queue {queue}")
            }
        }
    }

    /// Parses the text that [`Condition::key`] returns.
    pub(crate) fn from_key(text: &str) -> Self {
        if let Some((batch, queue)) = text.strip_prefix("batch ").and_then(|rest| rest.split_once(" of queue ")) {
            return Self::Batch(scoped(queue, batch));
        }
        match text.strip_prefix("job ").and_then(|job| job.parse().ok()) {
            Some(job) => Self::Finished(JobId(job)),
            None => Self::Event(text.trim_start_matches("event ").into()),
        }
    }
}

impl fmt::Display for Condition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Batch(run) => f.write_str(&Self::Batch(batch_of_run(run).into()).key()),
            Self::Finished(_) | Self::Event(_) => f.write_str(&self.key()),
        }
    }
}

/// What we know about a parent, i.e. a job that another job waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Parent {
    Live,
    Finished(JobState),
    /// The job has finished, but its outcome is no longer known.
    Deleted,
    /// No job ever had this id.
    Unknown,
}

impl Parent {
    pub(crate) fn state(self) -> Option<JobState> {
        if let Self::Finished(state) = self { Some(state) } else { None }
    }
}
