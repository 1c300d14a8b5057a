//! The option that makes a job unique: its key, how long the key is taken, and what a second submit does.

use raftdeck_types::{
    Name, Subject,
    validation::{Invalid, at_least_one, at_most, between},
};
use serde::{Deserialize, Serialize};

use crate::{
    choice::choice,
    limits::{KEY_TTL_MS, NAME_BYTES_MAX},
};

/// How a job is unique.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Unique {
    /// Within the queue of the job.
    pub key: Name,
    pub until: Until,
    pub if_exists: IfExists,
}

/// How long a job has its key.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Until {
    #[default]
    Finished,
    /// So that a change during its run is followed by another run.
    Started,
    /// For this long after its submit, finished or not.
    Time { period_ms: u64 },
}

choice! {
    /// What a submit does if another job has the key.
    IfExists, IfExists {
        /// Answers with that job.
        #[default]
        Return = "return",
        Reject = "reject",
        /// Gives that job the new work, at its old time.
        Replace = "replace",
        /// Gives that job the new work and the new time: it runs when no submit has come for a while.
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
            Until::Time { period_ms } => between(Subject::PeriodOfUniqueKey, period_ms, 1, KEY_TTL_MS, " ms"),
        }
    }
}
