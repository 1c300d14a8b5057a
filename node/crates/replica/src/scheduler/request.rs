//! The requests that a scheduler accepts, and its responses.

use std::{sync::Arc, time::Duration};

use raftdeck_placement::Lineage;
use raftdeck_raft::{Index, NodeId};
use raftdeck_state_machine::SessionCall;
use raftdeck_users::audit::Note;

use crate::{
    group::{Applied, Call, Change, ChangeMode, GroupOp, Refused, Reply, recovery::RecoveryRequest},
    storage::{Record, rescue::recovery::RecoveryOutcome, snapshot::sealed::Sealed},
};

/// A request to the scheduler. Its [`Response`] carries the same ticket.
#[derive(Debug)]
pub enum Request {
    Op(Proposal<GroupOp>),
    Control(Control),
    /// Recover the group from this node. The lineage comes from this node's replica of group 1.
    Recover(Box<(RecoveryRequest, Lineage)>),
    /// Freeze and check the state database.
    Backup,
    /// Repair a record that a read found corrupt.
    Repair(Record),
    /// Write the state database as soon as this entry is applied. The answer, an index, does not wait for that.
    WriteThrough(Index),
}

pub type Response = Result<Answer, Refused>;

#[derive(Debug)]
pub enum Answer {
    Applied(Applied<Reply>),
    /// The log index at which the request took effect.
    Index(Index),
    Recovered(RecoveryOutcome),
    /// The database stays frozen until the caller drops this value, unless the disk runs out of space.
    Backup(Arc<Sealed>),
    /// The record can be read again.
    Repaired,
}

/// A requested operation, by default on jobs.
#[derive(Clone, Debug)]
pub struct Proposal<O = raftdeck_jobs::Op> {
    pub op: O,
    /// Identifies the call within a client session, so that it runs only once even if it is retried.
    pub session: Option<SessionCall>,
    /// How long a claim may wait for a job.
    pub wait: Option<Duration>,
    /// The requesting user, who may only use their own leases.
    pub user: Option<Arc<str>>,
    /// The operation's audit log entry. Only set if the replica replicates the audit log.
    pub audit: Option<Box<Note>>,
}

impl<O: Into<GroupOp>> Proposal<O> {
    /// An operation without a session or a user.
    pub fn of(op: O) -> Proposal<O> {
        Proposal { op, session: None, wait: None, user: None, audit: None }
    }

    pub fn into_call(self) -> Call {
        let Proposal { op, session, wait: _, user, audit } = self;
        Call { op: op.into(), session, user, audit }
    }
}

impl<O: Into<GroupOp>> From<Proposal<O>> for Request {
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
    /// Change the membership without checking that the voters respond.
    Change(Change),
    /// Change the membership if enough voters respond to commit the change.
    GuardedChange(Change, ChangeMode),
    /// Compact the log as far as possible.
    Compact,
}
