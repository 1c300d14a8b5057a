//! Forget a task: deletes the declaration of a task that was removed, or has moved to another queue.

use raftdeck_state_machine::At;
use raftdeck_types::{
    Name, Subject, queue_name, scoped,
    validation::{Invalid, name},
};
use serde::{Deserialize, Serialize};

use super::job_op::JobOp;
use crate::{job::event::JobEvent, state::Jobs};

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ForgetTask {
    pub handler: Name,
    pub queue: Name,
}

impl JobOp for ForgetTask {
    /// Whether there was such a declaration.
    type Reply = bool;

    fn describe(&self) -> String {
        format!("forget task {} of queue {}", self.handler, self.queue)
    }

    fn validate(&self) -> Result<(), Invalid> {
        name(Subject::HandlerName, &self.handler)?;
        queue_name(Subject::QueueName, &self.queue)
    }

    fn apply(&self, jobs: &mut Jobs, _: At, _: &mut Vec<JobEvent>) -> Self::Reply {
        jobs.forget_task(&scoped(&self.handler, &self.queue))
    }
}
