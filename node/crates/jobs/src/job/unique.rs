//! The option that makes a job unique: its key, how long it holds the key, and what a duplicate submit does.

use raftdeck_types::{
    Millis, Name, Subject,
    validation::{Invalid, at_least_one, at_most, between},
};
use serde::{Deserialize, Serialize};

use crate::{
    choice::choice,
    limits::{KEY_TTL_MS, NAME_BYTES_MAX},
};

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Unique {
    /// The unique key, scoped to the job's queue and handler.
    pub key: Name,
    pub until: Until,
    pub if_exists: IfExists,
}

/// How long a job holds its unique key.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Until {
    #[default]
    Finished,
    /// Until the job starts. A submit during the run then creates another job, so no change is missed.
    Started,
    /// For this long after the submit, whether or not the job has finished.
    Time { period_ms: Millis },
}

choice! {
    /// What a submit does if another job holds the key.
    IfExists, IfExists {
        /// Returns the existing job.
        #[default]
        Return = "return",
        Reject = "reject",
        /// Replaces the existing job's work, but keeps its run-at time.
        Replace = "replace",
        /// Replaces the existing job's work and run-at time, so that it runs once submits have stopped for a while.
        Debounce = "debounce",
    }
}

impl IfExists {
    pub(crate) fn replaces(self) -> bool {
        matches!(self, Self::Replace | Self::Debounce)
    }
}

impl Unique {
    pub(crate) fn validate(&self) -> Result<(), Invalid> {
        at_least_one(Subject::UniqueKey, self.key.len())?;
        at_most(Subject::UniqueKey, self.key.len(), NAME_BYTES_MAX, " bytes")?;
        match self.until {
            Until::Finished | Until::Started => Ok(()),
            Until::Time { period_ms } => between(Subject::PeriodOfUniqueKey, period_ms, Millis(1), KEY_TTL_MS, " ms"),
        }
    }
}
