//! Restores nodes from snapshots of their machines, and stores what each node has witnessed of its peers.

use raftdeck_raft::{Index, NodeId, StorageId, Witnessed};
use raftdeck_replica::{scheduler::RollbackAlarm, storage::witnessed};

use super::{Cluster, Node, Scheduled};
use crate::disk::machine_snapshot::MachineSnapshot;

/// The part of a node that concerns rollbacks.
#[derive(Debug, Default)]
pub(super) struct RollbackState {
    pub(super) alarm: RollbackAlarm,
    /// What the node's disk says about its peers.
    stored: Witnessed,
    next_write_us: u64,
    /// The last snapshot of the machine, and the storage id in it.
    snapshot: Option<(StorageId, MachineSnapshot)>,
    /// The group's commit index when the node was last rolled back.
    committed: Index,
}

impl Cluster {
    /// Gives a node that has just started what it had stored about its peers.
    pub(super) fn load_witnessed(&mut self, id: NodeId) {
        let Some(Node { up: Some(up), disk, rollback, .. }) = self.nodes.get_mut(&id) else { return };
        rollback.stored = witnessed::read(disk.drive(), up.scheduler.replica().raft().storage(), 1).remove(0);
        up.scheduler.set_witnessed(rollback.stored.clone());
    }

    /// Stores what a node knows about its peers, as often as a server does.
    pub(super) fn store_witnessed(&mut self, id: NodeId) {
        let Some(Node { up: Some(up), disk, rollback, disk_held: false, disk_hangs: false, .. }) =
            self.nodes.get_mut(&id)
        else {
            return;
        };
        let raft = up.scheduler.replica().raft();
        if self.now_us < rollback.next_write_us || rollback.stored == *raft.witnessed() {
            return;
        }
        rollback.next_write_us = self.now_us + 1_000 * witnessed::WRITTEN_EVERY_MS.0;
        if witnessed::write(disk.drive(), raft.storage(), std::slice::from_ref(raft.witnessed())).is_ok() {
            rollback.stored.clone_from(raft.witnessed());
        }
    }

    /// Takes a snapshot of a node's machine, unless the node is down or damaged, or there is one already.
    pub fn take_machine_snapshot(&mut self, id: NodeId) {
        let Some(Node { up: Some(up), disk, rollback, .. }) = self.nodes.get_mut(&id) else { return };
        let raft = up.scheduler.replica().raft();
        let has_snapshot = rollback.snapshot.as_ref().is_some_and(|(storage, _)| *storage == raft.storage());
        if raft.is_intact() && !has_snapshot {
            rollback.snapshot = Some((raft.storage(), disk.take_machine_snapshot()));
        }
    }

    /// Whether every other node has stored that this node got further than its snapshot. No protocol could detect the
    /// rollback among nodes that have not.
    pub(crate) fn is_snapshot_outlived(&self, id: NodeId) -> bool {
        let Some((storage, snapshot)) = &self.nodes[&id].rollback.snapshot else { return false };
        let has_outlived = |peer: &Node| {
            let flushed = peer.rollback.stored.get(&id);
            flushed
                .is_some_and(|flushed| flushed.storage == *storage && (flushed.term, flushed.index) > snapshot.log_end)
        };
        self.nodes.iter().all(|(peer, node)| *peer == id || has_outlived(node))
    }

    /// Crashes a node, and restores its machine from the snapshot.
    ///
    /// # Panics
    /// If there is no snapshot.
    pub fn restore_machine_snapshot(&mut self, id: NodeId) {
        self.damage(id, false);
        // Messages that were sent before the restore end with the old machine's connections.
        self.queue.retain(|_, (_, event)| !matches!(event, Scheduled::Arrive(envelope) if envelope.to == id));
        self.checks.note_rollback(id);
        let committed = self.committed();
        let node = self.nodes.get_mut(&id).expect("the node exists");
        let (_, snapshot) = node.rollback.snapshot.take().expect("there is a snapshot");
        node.disk.restore_machine_snapshot(snapshot);
        node.rollback.committed = committed;
    }

    /// Whether a node has not caught up since it was rolled back. The node itself may not know of the rollback yet.
    pub(crate) fn is_behind_after_rollback(&self, id: NodeId) -> bool {
        self.replica(id).is_some_and(|replica| replica.raft().commit() < self.nodes[&id].rollback.committed)
    }
}
