//! Optional properties of a job, such as being unique, or waiting for other jobs and for events.
//!
//! A job keeps its options in its record, and a job without any pays nothing for them.

use std::fmt;

use serde::{Deserialize, Deserializer, Serialize};

use crate::{
    Invalid, JobId, Name, Unique,
    choice::choice,
    limits::{NAME_BYTES_MAX, OPTIONS_MAX},
    validation::{at_least_one, at_most, name},
};

/// One option. New options are added at the end: their place is their number in the log.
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
    /// Jobs of a queue with the same key run in their order, see `lines.rs`.
    Key(Name),
}

choice! {
    /// What becomes of a job when one that it waits for does not complete.
    IfFailed, "if-failed" {
        #[default]
        Cancel = "cancel",
        Run = "run",
    }
}

/// The options of a job. Those that waited for something are removed when it has happened.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[allow(clippy::box_collection, reason = "every job has this field, which takes 8 bytes instead of 24")]
pub struct JobOptions(Option<Box<Vec<JobOption>>>);

/// Something that a job can wait for.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Condition {
    Finished(JobId),
    Event(Name),
}

impl JobOption {
    /// What this makes a job wait for.
    pub(crate) fn condition(&self) -> Option<Condition> {
        match self {
            Self::Unique(_) | Self::Key(_) => None,
            Self::After { job, .. } => Some(Condition::Finished(*job)),
            Self::Event(event) => Some(Condition::Event(event.clone())),
        }
    }

    pub(crate) fn weight_bytes(&self) -> usize {
        match self {
            Self::Unique(unique) => 16 + unique.key.len(),
            Self::After { .. } => 10,
            Self::Event(name) | Self::Key(name) => 2 + name.len(),
        }
    }
}

/// Checks the options of one job.
pub(crate) fn validate(options: &[JobOption]) -> Result<(), Invalid> {
    at_most("number of conditions of a job", options.len(), OPTIONS_MAX, "")?;
    options.iter().try_for_each(|option| match option {
        JobOption::Unique(unique) => unique.validate(),
        JobOption::After { .. } => Ok(()),
        JobOption::Event(event) => name("event name", event),
        JobOption::Key(key) => {
            at_least_one("key", key.len())?;
            at_most("key", key.len(), NAME_BYTES_MAX, " bytes")
        }
    })
}

impl JobOptions {
    pub(crate) fn new(options: Vec<JobOption>) -> Self {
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

    pub fn key(&self) -> Option<&Name> {
        self.iter().find_map(|option| if let JobOption::Key(key) = option { Some(key) } else { None })
    }

    /// What the job waits for.
    pub fn conditions(&self) -> impl Iterator<Item = Condition> {
        self.iter().filter_map(JobOption::condition)
    }

    /// Removes the options that waited for a condition.
    pub(crate) fn remove(&mut self, condition: &Condition) {
        let mut left = self.0.take().map(|options| *options).unwrap_or_default();
        left.retain(|option| option.condition().as_ref() != Some(condition));
        *self = Self::new(left);
    }

    /// Removes the options that wait for anything.
    pub(crate) fn remove_conditions(&mut self) {
        let mut left = self.0.take().map(|options| *options).unwrap_or_default();
        left.retain(|option| option.condition().is_none());
        *self = Self::new(left);
    }

    /// Reads the last field of a record. Records of releases without options end before it.
    pub(crate) fn read_last<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Ok(Self::deserialize(deserializer).unwrap_or_default())
    }
}

impl Condition {
    /// Reads what [`Display`](fmt::Display) wrote.
    pub(crate) fn parse(text: &str) -> Self {
        match text.strip_prefix("job ").and_then(|job| job.parse().ok()) {
            Some(job) => Self::Finished(JobId(job)),
            None => Self::Event(text.trim_start_matches("event ").into()),
        }
    }
}

impl fmt::Display for Condition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Finished(job) => write!(f, "job {job}"),
            Self::Event(event) => write!(f, "event {event}"),
        }
    }
}
