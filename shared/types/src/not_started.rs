//! The error of a job that was not started because a parent's result is missing.

use std::fmt::Display;

/// Returns the error, which names both ways out. The state machine stores it, so a change needs a new log format.
#[must_use]
pub fn not_started(job: u64, why: impl Display) -> String {
    format!(
        "not started: {why}; `raftdeck retry {job} --force` runs it without, and a job that is submitted with \
         --wait-for (wait_only) reads no result"
    )
}
