//! Owned: a submit or a schedule, together with the user who pays for what it adds.

use raftdeck_machine::{At, Feature, Operation as _};
use raftdeck_types::{Name, validation::Invalid};
use serde::{Deserialize, Serialize};

use super::{Claim, Op, Reply, SubmitRefusal, job_op::JobOp};
use crate::{job::event::JobEvent, state::Jobs};

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Owned {
    pub user: Name,
    pub op: Box<Op>,
}

impl JobOp for Owned {
    type Reply = Reply;

    fn describe(&self) -> String {
        self.op.to_string()
    }

    fn validate(&self) -> Result<(), Invalid> {
        self.op.validate()
    }

    fn weight_bytes(&self) -> usize {
        self.user.len() + self.op.weight_bytes()
    }

    fn apply(&self, jobs: &mut Jobs, at: At, events: &mut Vec<JobEvent>) -> Reply {
        // The leader has checked the share too, but without the submits that were in flight.
        if self.op.is_submit()
            && let Some(reason) = jobs.refusal_for(&self.user, &self.op)
        {
            events.push(JobEvent::Refused { reason: reason.clone() });
            return Reply::Submitted(Err(SubmitRefusal::BeyondShare(reason)));
        }
        jobs.ledger.caller = Some(self.user.clone());
        let reply = self.op.apply(jobs, at, events);
        jobs.ledger.caller = None;
        reply
    }
}

impl Op {
    /// The request of a client as it enters the log. Without a feature, it works as in the releases before that.
    #[must_use]
    pub fn for_log(self, user: Option<&str>, is_usable: impl Fn(Feature) -> bool) -> Op {
        match (self, user) {
            (Op::Claim(claim), _) => {
                Claim { round_robin: claim.round_robin && is_usable(Feature::RoundRobin), ..claim }.into_logged()
            }
            (op, Some(user)) if op.new_jobs().next().is_some() && is_usable(Feature::Shares) => {
                Op::Owned(Owned { user: user.into(), op: Box::new(op) })
            }
            (op, _) => op,
        }
    }

    /// The operation without its user.
    pub fn unowned(&self) -> &Op {
        if let Op::Owned(owned) = self { &owned.op } else { self }
    }

    pub(crate) fn is_submit(&self) -> bool {
        matches!(self, Op::Submit(_) | Op::SubmitWith(_) | Op::SubmitChecked(_))
    }
}
