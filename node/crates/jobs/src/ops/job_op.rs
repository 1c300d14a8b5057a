//! The trait that every operation on jobs implements.

use raftdeck_state_machine::At;
use raftdeck_types::validation::Invalid;

use crate::{job::event::JobEvent, state::Jobs};

/// The behaviour of an operation. Each operation implements this in its own file.
pub(crate) trait JobOp {
    type Reply;

    /// Describes the request in a few words.
    fn describe(&self) -> String;

    /// Checks the request against the limits, before it is proposed. `apply` does not look at them again: a limit that
    /// moved between two releases must not make two replicas disagree.
    fn validate(&self) -> Result<(), Invalid> {
        Ok(())
    }

    /// The bytes that the client sent, roughly.
    fn weight_bytes(&self) -> usize {
        0
    }

    /// Changes the jobs, and says what changed. Accepts any request, also one beyond the limits.
    fn apply(&self, jobs: &mut Jobs, at: At, events: &mut Vec<JobEvent>) -> Self::Reply;
}
