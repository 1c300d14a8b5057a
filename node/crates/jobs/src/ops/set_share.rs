//! Set a user's *share*: their quota of the group's resources, see `state/shares.rs`. A user who is already over the
//! new share keeps what they hold.

use raftdeck_state_machine::At;
use raftdeck_types::{
    Name, Subject,
    validation::{Invalid, between},
};
use serde::{Deserialize, Serialize};

use super::job_op::JobOp;
use crate::{
    job::event::JobEvent,
    limits::SHARES_MAX,
    state::{Jobs, shares::Share},
};

/// The smallest and largest memory quota that can be set.
const MEMORY_BYTES_MIN: u64 = 10_000;
const MEMORY_BYTES_MAX: u64 = 1_000_000_000_000_000;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SetShare {
    pub user: Name,
    /// The default value removes the share.
    pub share: Share,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[error("number of users with a share would be {}, the limit is {SHARES_MAX}", SHARES_MAX + 1)]
pub struct TooManyShares;

impl JobOp for SetShare {
    type Reply = Result<(), TooManyShares>;

    fn describe(&self) -> String {
        format!("set the share of user {}", self.user)
    }

    fn validate(&self) -> Result<(), Invalid> {
        let Some(bytes) = self.share.memory_bytes else { return Ok(()) };
        between(Subject::ShareOfMemory, bytes, MEMORY_BYTES_MIN, MEMORY_BYTES_MAX, " bytes")
    }

    fn apply(&self, jobs: &mut Jobs, _: At, _: &mut Vec<JobEvent>) -> Self::Reply {
        let shares = &mut jobs.ledger.shares;
        if self.share == Share::default() {
            shares.remove(&self.user);
        } else if shares.len() < SHARES_MAX || shares.get(&self.user).is_some() {
            shares.insert(self.user.clone(), self.share);
        } else {
            return Err(TooManyShares);
        }
        Ok(())
    }
}
