//! What callers ask of a scheduler, and what they get.

use std::{sync::Arc, time::Duration};

use raftdeck_placement::Lineage;
use raftdeck_raft::{Index, NodeId};
use raftdeck_state_machine::SessionCall;
use raftdeck_users::audit::Note;

use crate::{
    group::{Applied, Call, Change, ChangeMode, Op, Refused, Reply, recovery::Order},
    storage::{Record, rescue::recovery::Kept, snapshot::sealed::Sealed},
};

/// Each kind of request has the [`Answer`] at the same place.
#[derive(Debug)]
pub enum Request {
    Op(Proposal<Op>),
    Control(Control),
    /// Continue the group from this node. The lineage is that of the node's group 1.
    Recover(Box<(Order, Lineage)>),
    /// Freeze and check the state database.
    Backup,
    /// A read has found this record corrupt.
    Repair(Record),
}

pub type Response = Result<Answer, Refused>;

#[derive(Debug)]
pub enum Answer {
    Applied(Applied<Reply>),
    /// The entry as of which it was done.
    Index(Index),
    Recovered(Kept),
    /// The database stays frozen until the caller has dropped this, unless the disk runs out of space.
    Backup(Arc<Sealed>),
    /// The record can be read again.
    Repaired,
}

/// An operation as it is requested, by default one on jobs.
#[derive(Clone, Debug)]
pub struct Proposal<O = raftdeck_jobs::Op> {
    pub op: O,
    /// The call of a client session that this is: it runs once, however often it is requested.
    pub session: Option<SessionCall>,
    /// How long a claim may wait for a job.
    pub wait: Option<Duration>,
    /// The user that asks: it may use only its own leases.
    pub user: Option<Arc<str>>,
    /// Its entry for the audit log. Only for a replica that replicates those.
    pub audit: Option<Box<Note>>,
}

impl<O: Into<Op>> Proposal<O> {
    /// An operation without a session or a user.
    pub fn of(op: O) -> Proposal<O> {
        Proposal { op, session: None, wait: None, user: None, audit: None }
    }

    pub fn into_call(self) -> Call {
        let Proposal { op, session, wait: _, user, audit } = self;
        Call { op: op.into(), session, user, audit }
    }
}

impl<O: Into<Op>> From<Proposal<O>> for Request {
    fn from(Proposal { op, session, wait, user, audit }: Proposal<O>) -> Request {
        Request::Op(Proposal { op: op.into(), session, wait, user, audit })
    }
}

/// A request to the consensus core.
#[derive(Clone, Debug)]
pub enum Control {
    /// Wait until a linearizable read may be answered.
    Read,
    /// Transfer leadership to this node.
    Transfer(NodeId),
    /// Change the membership, whichever voters respond.
    Change(Change),
    /// Change the membership if enough voters respond to commit that.
    GuardedChange(Change, ChangeMode),
    /// Compact the log as far as possible.
    Compact,
}
