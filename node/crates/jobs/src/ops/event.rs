//! Send an event, which unblocks the jobs that wait for it.

use raftdeck_state_machine::At;
use raftdeck_types::{
    Name, Subject,
    validation::{Invalid, name},
};
use serde::{Deserialize, Serialize};

use super::job_op::JobOp;
use crate::{job::event::JobEvent, state::Jobs};

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SendEvent {
    pub event: Name,
}

impl JobOp for SendEvent {
    /// The number of jobs that were waiting for the event.
    type Reply = u64;

    fn describe(&self) -> String {
        format!("event {}", self.event)
    }

    fn validate(&self) -> Result<(), Invalid> {
        name(Subject::EventName, &self.event)
    }

    fn weight_bytes(&self) -> usize {
        self.event.len()
    }

    fn apply(&self, jobs: &mut Jobs, _: At, _: &mut Vec<JobEvent>) -> Self::Reply {
        jobs.signal_event(&self.event) as u64
    }
}
