//! Exposes a simulated replica to the cross-group code as a [`LocalGroup`].

use std::sync::{Mutex, MutexGuard};

use raftdeck_cross_group::{Cause, LocalGroup, PeerError, Refusal};
use raftdeck_raft::{GroupId, NodeId, RoleKind};
use raftdeck_replica::{
    group::{self, Applied, Refused, Replica},
    scheduler::{Proposal, Scheduler},
    storage::{StateStore, StorageError},
};
use raftdeck_shared::cluster::JobSettings;
use tokio_rusqlite::rusqlite::Connection;

use super::runtime::Runtime;
use crate::cluster::Control;

pub(super) struct Group {
    runtime: Runtime,
    node: NodeId,
    id: GroupId,
    published: Mutex<Published>,
}

/// The state that a replica publishes, so that its node can read it without a request.
#[derive(Default)]
struct Published {
    led_term: Option<u64>,
    retention: JobSettings,
}

impl Group {
    pub(super) fn new(runtime: Runtime, node: NodeId, id: GroupId) -> Group {
        Group { runtime, node, id, published: Mutex::default() }
    }

    fn published(&self) -> MutexGuard<'_, Published> {
        self.published.lock().expect("no holder panics")
    }

    pub(super) fn publish(&self, scheduler: &Scheduler) {
        let raft = scheduler.replica().raft();
        let led_term = (raft.role() == RoleKind::Leader).then_some(raft.term().0);
        *self.published() = Published { led_term, retention: scheduler.retention_rules().clone() };
    }

    async fn request(&self, proposal: Proposal<group::GroupOp>) -> Result<Applied<group::Reply>, PeerError> {
        let Group { node, id, .. } = *self;
        let sent = self.runtime.with_world(move |world| {
            let ticket = world.group(id).propose_for_program(node, proposal);
            world.ok_or_record(ticket)
        });
        let ticket = sent.await.ok_or_else(stopping)?;
        self.runtime.until(move |world| world.group(id).take_outcome(ticket)).await.map_err(|refused| match refused {
            Refused::Unknown => PeerError::unknown(refused.to_string()),
            _ => PeerError::not_done(refused.to_string()),
        })
    }
}

impl LocalGroup for Group {
    fn id(&self) -> GroupId {
        self.id
    }

    fn led_term(&self) -> Option<u64> {
        self.published().led_term
    }

    fn redirect(&self) -> PeerError {
        PeerError::not_done(format!("{} does not lead", self.node))
    }

    fn retention(&self) -> JobSettings {
        self.published().retention.clone()
    }

    async fn read_barrier(&self, _min_index: u64) -> Result<(), PeerError> {
        let Group { node, id, .. } = *self;
        let sent = self.runtime.with_world(move |world| {
            let ticket = world.group(id).control(node, Control::Read);
            world.ok_or_record(ticket)
        });
        let ticket = sent.await.ok_or_else(stopping)?;
        let is_confirmed = self.runtime.until(move |world| world.reads.remove(&(id, ticket))).await;
        if is_confirmed { Ok(()) } else { Err(self.redirect()) }
    }

    async fn query<T: Send + 'static>(
        &self,
        read: impl FnOnce(&Replica) -> T + Send + 'static,
    ) -> Result<T, PeerError> {
        let Group { node, id, .. } = *self;
        self.runtime.with_world(move |world| world.group(id).replica(node).map(read)).await.ok_or_else(stopping)
    }

    async fn read_state_db<T: Send + 'static>(
        &self,
        read: impl FnMut(&Connection, &StateStore) -> Result<T, StorageError> + Send + 'static,
    ) -> Result<T, PeerError> {
        let Group { node, id, .. } = *self;
        let outcome = self.runtime.with_world(move |world| world.group(id).read_state(node, read)).await;
        outcome
            .ok_or_else(stopping)?
            .map_err(|error| PeerError::new(Cause::Refused(Refusal::DataLoss), error.to_string()))
    }

    async fn propose(&self, Proposal { op, session, wait, user, audit }: Proposal) -> Result<Applied, PeerError> {
        Ok(self.request(Proposal { op: op.into(), session, wait, user, audit }).await?.of_jobs())
    }

    async fn commit(&self, op: group::GroupOp) -> Result<Applied<group::Reply>, PeerError> {
        self.request(Proposal::of(op)).await
    }
}

pub(super) fn stopping() -> PeerError {
    PeerError::unknown("the node has ended")
}
