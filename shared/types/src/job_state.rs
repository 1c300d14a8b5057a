//! The states of a job, in one table: names, numbers and everything that counts or lists jobs by state follow from it.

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

            /// Its number in the state database and on the wire.
            pub const fn number(self) -> u8 {
                match self { $(Self::$state => $number),+ }
            }

            /// Whether a job stays in this state.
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

// New states are added at the end: their place is part of what is persisted.
job_states! {
    /// Waits for its first run-at time.
    Scheduled = 1, "scheduled", Live;
    /// Can be claimed.
    Available = 2, "available", Live;
    /// Leased by a worker.
    Running = 3, "running", Live;
    /// An attempt failed; the job waits for the next.
    Retryable = 4, "retryable", Live;
    Completed = 5, "completed", Finished;
    /// Cancelled on request.
    Cancelled = 6, "cancelled", Finished;
    /// Failed for good: no attempts are left, or its worker said that another is of no use.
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

/// A word that is not the name of a state.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0:?} is not a job state; the states are {states}", states = JobState::ALL.map(JobState::as_str).join(", "))]
pub struct UnknownState(pub String);

impl FromStr for JobState {
    type Err = UnknownState;

    fn from_str(word: &str) -> Result<Self, UnknownState> {
        Self::ALL.into_iter().find(|state| state.as_str() == word).ok_or_else(|| UnknownState(word.into()))
    }
}
