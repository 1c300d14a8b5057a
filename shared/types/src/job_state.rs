//! The states of a job. Their names, numbers and order are all generated from the single table below.

use std::{fmt, str::FromStr};

use serde::{Deserialize, Serialize};

macro_rules! job_states {
    ($($(#[$doc:meta])* $state:ident = $number:literal, $name:literal, $phase:ident;)+) => {
        /// The state of a job.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
        pub enum JobState { $($(#[$doc])* $state,)+ }

        impl JobState {
            pub const ALL: [Self; [$($number),+].len()] = [$(Self::$state),+];

            pub const fn as_str(self) -> &'static str {
                match self { $(Self::$state => $name),+ }
            }

            /// Returns the state's number in the state database and on the wire.
            pub const fn number(self) -> u8 {
                match self { $(Self::$state => $number),+ }
            }

            /// Returns whether a job in this state has finished.
            pub const fn is_final(self) -> bool {
                match self { $(Self::$state => matches!(Phase::$phase, Phase::Finished)),+ }
            }
        }
    };
}

enum Phase {
    Live,
    Finished,
}

// Add new states at the end, because their position is persisted.
job_states! {
    /// Waits for its first run-at time.
    Scheduled = 1, "scheduled", Live;
    /// Can be claimed.
    Available = 2, "available", Live;
    /// Leased by a worker.
    Running = 3, "running", Live;
    /// An attempt failed, and the job is waiting for its retry.
    Retryable = 4, "retryable", Live;
    Completed = 5, "completed", Finished;
    /// Cancelled on request.
    Cancelled = 6, "cancelled", Finished;
    /// Failed permanently: the job has no attempts left, or its worker said not to retry.
    Discarded = 7, "discarded", Finished;
    /// Waits for other jobs or for events.
    Blocked = 8, "blocked", Live;
    /// Waits until an operator lets it run.
    Suspended = 9, "suspended", Live;
}

impl JobState {
    pub fn from_number(number: u8) -> Option<Self> {
        Self::ALL.into_iter().find(|state| state.number() == number)
    }
}

impl fmt::Display for JobState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.as_str())
    }
}

/// The error for a word that is not the name of a state.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0:?} is not a job state; the states are {states}", states = JobState::ALL.map(JobState::as_str).join(", "))]
pub struct UnknownState(pub String);

impl FromStr for JobState {
    type Err = UnknownState;

    fn from_str(word: &str) -> Result<Self, UnknownState> {
        Self::ALL.into_iter().find(|state| state.as_str() == word).ok_or_else(|| UnknownState(word.into()))
    }
}
