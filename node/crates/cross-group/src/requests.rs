//! Simple peer requests that just add an entry to a group's log.

use raftdeck_jobs::{MESSAGES_MAX, Name, Op, OutboxBatch, Relay, Reply, SessionId};
use raftdeck_replica::group;
use raftdeck_users::audit::{Note, Outcome};
use serde::{Deserialize, Serialize};

use crate::{Host, Kind, LocalGroup as _, PeerError, PeerRequest};

/// Opens a shared session in one group. The reply is false if its ID is already in use.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct JoinSession(pub SessionId);

impl PeerRequest for JoinSession {
    const KIND: Kind = Kind::JoinSession;

    type Reply = bool;

    async fn answer<H: Host>(self, _: &H, group: &H::Group, _: Option<&H::Caller>) -> Result<Self::Reply, PeerError> {
        let JoinSession(session) = self;
        let applied = group.propose_own(Op::JoinSession(SessionId::shared(session.owner(), session.0))).await?;
        Ok(matches!(applied.reply, Reply::SessionOpened { .. }))
    }
}

/// Stores an event in the outbox, for later delivery to groups that did not answer.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct KeepEvent {
    pub event: Name,
    pub groups: Vec<u64>,
}

impl PeerRequest for KeepEvent {
    const KIND: Kind = Kind::KeepEvent;

    type Reply = ();

    async fn answer<H: Host>(self, _: &H, group: &H::Group, _: Option<&H::Caller>) -> Result<Self::Reply, PeerError> {
        group.propose_own(Op::Relay(Relay::Keep { event: self.event, groups: self.groups })).await.map(drop)
    }
}

/// Executes a batch from another group's outbox.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Receive(pub OutboxBatch);

impl PeerRequest for Receive {
    const KIND: Kind = Kind::Receive;

    type Reply = ();

    async fn answer<H: Host>(
        self,
        host: &H,
        group: &H::Group,
        _: Option<&H::Caller>,
    ) -> Result<Self::Reply, PeerError> {
        let Receive(batch) = self;
        if batch.to(host.group_count() as u64) != Some(group.id().0) {
            return Err(PeerError::invalid(format!("expected at most {MESSAGES_MAX} commands for one group")));
        }
        group.read_barrier(0).await?;
        // One operation may not cover the whole batch, so keep proposing until nothing is left.
        let mut remaining = Some(batch);
        while let Some(batch) = remaining {
            let mut arrival = group.read_jobs(move |jobs, applied| jobs.arrival(batch, applied)).await?;
            arrival.lookups = group.complete_lookups(std::mem::take(&mut arrival.lookups)).await?;
            let (op, rest) = arrival.op();
            remaining = rest;
            if let Some(op) = op {
                group.propose_own(op).await?;
            }
        }
        Ok(())
    }
}

/// Adds the start or the end of a bulk action to the audit log.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct AddToAudit(pub Note, pub Outcome);

impl PeerRequest for AddToAudit {
    const KIND: Kind = Kind::Audit;

    type Reply = ();

    async fn answer<H: Host>(self, _: &H, group: &H::Group, _: Option<&H::Caller>) -> Result<Self::Reply, PeerError> {
        group.commit(group::GroupOp::Record(Box::new((self.0, self.1)))).await.map(drop)
    }
}
