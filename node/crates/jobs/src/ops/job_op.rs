//! The trait that every operation on jobs implements.

use raftdeck_state_machine::At;
use raftdeck_types::validation::Invalid;

use crate::{job::event::JobEvent, state::Jobs};

/// The behaviour of an operation. Each operation implements this in its own file.
pub(crate) trait JobOp {
    type Reply;

    /// Describes the request in a few words.
    fn describe(&self) -> String;

    /// Checks the request against the limits before it is proposed. `apply` must not check them again, or replicas
    /// could diverge when a limit differs between two releases.
    fn validate(&self) -> Result<(), Invalid> {
        Ok(())
    }

    /// Estimates the size of the request as the client sent it.
    fn weight_bytes(&self) -> usize {
        0
    }

    /// Applies the request and appends the resulting events. Must accept any request, even one that exceeds the limits.
    fn apply(&self, jobs: &mut Jobs, at: At, events: &mut Vec<JobEvent>) -> Self::Reply;
}
