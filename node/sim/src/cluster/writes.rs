//! The work of disks: writes of the log, one at a time while the next ones gather; the state database, behind the log;
//! and snapshots. A disk error ends the process of its node.

use raftdeck_keys::KeyValue;
use raftdeck_raft::{Index, NodeId, SnapshotTask};
use raftdeck_replica::{
    group::Input,
    storage::{StorageError, snapshot::SNAPSHOT},
};
use rand::RngExt as _;

use super::{Cluster, PERSIST_EVERY_US, Scheduled, event::ClusterEvent};
use crate::violation::Violation;

/// With several groups, the state is written less often: that saves time, and a restart has more entries to apply.
const PERSIST_GROUP_EVERY_US: u64 = 1_000_000;

impl Cluster {
    pub(super) fn start_write(&mut self, id: NodeId) {
        let Some(node) = self.nodes.get_mut(&id) else { return };
        let Some(up) = node.up.as_mut() else { return };
        if up.in_flight.is_empty() && !up.gathered.is_empty() {
            up.in_flight = std::mem::take(&mut up.gathered);
            let time = node.disk_us.unwrap_or_else(|| self.rng.random_range(self.options.disk_us.clone()));
            self.schedule(time, id, Scheduled::DiskDone(id));
        }
    }

    pub(super) fn disk_done(&mut self, id: NodeId, run: u64) -> Result<(), Violation> {
        let Some(node) = self.nodes.get_mut(&id).filter(|n| n.run == run) else { return Ok(()) };
        let Some(up) = node.up.as_mut() else { return Ok(()) };
        if node.disk_held {
            up.stuck = true;
            return Ok(());
        }
        let p = self.options.crash_truncating;
        if node.disk.truncates(&up.in_flight) && self.rng.random_bool(p) {
            self.crash(id);
            return Ok(());
        }
        let writes = std::mem::take(&mut up.in_flight);
        node.work.entries += writes.iter().map(|write| write.entries.len() as u64).sum::<u64>();
        match node.disk.write(&writes) {
            Ok(seq) => self.handle(id, vec![Input::Persisted(seq)]),
            Err(error) => {
                self.disk_failed(id, &error);
                Ok(())
            }
        }
    }

    pub(crate) fn sync_mark(&mut self, id: NodeId) {
        if let Some(Err(error)) = self.nodes.get_mut(&id).map(|node| node.disk.sync_mark()) {
            self.disk_failed(id, &error);
        }
    }

    pub(super) fn persist_state(&mut self, id: NodeId) -> Result<(), Violation> {
        let (now, every_us) =
            (self.now_us, if self.first_table.is_some() { PERSIST_GROUP_EVERY_US } else { PERSIST_EVERY_US });
        let Some(node) = self.nodes.get_mut(&id) else { return Ok(()) };
        let Some(up) = node.up.as_mut().filter(|up| now - up.persisted_at >= every_us) else { return Ok(()) };
        up.persisted_at = now;
        if node.is_installing {
            return Ok(());
        }
        let Some((changes, start)) = up.replica.take_changes(up.persisted) else { return Ok(()) };
        if let Err(error) = node.disk.persist(&changes, &start) {
            self.state_failed(id, &error);
            return Ok(());
        }
        up.replica.persisted(&changes);
        up.persisted = Index(changes.applied);
        self.handle(id, vec![Input::StatePersisted(Index(changes.applied))])
    }

    /// Reads the values of keys that the next entry of a node waits for.
    pub(super) fn fetch_values(&mut self, id: NodeId) -> Result<(), Violation> {
        let Some(node) = self.nodes.get_mut(&id).filter(|node| !node.is_installing) else { return Ok(()) };
        let Some(up) = node.up.as_mut().filter(|up| !up.replica.awaited().is_empty()) else { return Ok(()) };
        let places = up.replica.awaited().to_vec();
        let values = node.disk.values(&places);
        if values.as_ref().is_ok_and(|values| up.replica.take_awaited(&places, values)) {
            return self.handle(id, Vec::new());
        }
        if let Err(error) = node.disk.lacks_value(values.err()) {
            self.state_failed(id, &error);
        }
        Ok(())
    }

    /// Reads jobs again that could not be read for a claim. If the state database is damaged, the process ends.
    pub(super) fn check_unreadable(&mut self, id: NodeId) {
        let Some(node) = self.nodes.get_mut(&id).filter(|node| !node.is_installing) else { return };
        let Some(up) = node.up.as_mut().filter(|up| !up.unreadable.is_empty()) else { return };
        if let Err(error) = node.disk.check_jobs(&std::mem::take(&mut up.unreadable)) {
            self.state_failed(id, &error);
        }
    }

    /// Adds an absent value, as a node does for a client. Returns false if it cannot.
    pub(crate) fn add_value(&self, id: NodeId, key: &mut KeyValue) -> bool {
        let keys = self.replica(id).map(|replica| &replica.machine().service().keys);
        let Some((place, change)) = keys.filter(|_| key.is_absent()).and_then(|keys| keys.stored_as(key)) else {
            return !key.is_absent();
        };
        let stored = || self.nodes[&id].disk.values(&[place]).ok()?.pop().map(|(_, value)| value);
        let value = if change.is_absent() { stored() } else { Some(change.value.clone()) };
        value.map(|value| (key.value, key.absent_bytes) = (value, 0)).is_some()
    }

    /// The state database cannot be read or written. If it is corrupt, it is discarded, and with it the state of
    /// compacted entries: the node has lost them now.
    pub(super) fn state_failed(&mut self, id: NodeId, error: &StorageError) {
        if matches!(error, StorageError::Damaged(_)) {
            self.note_damage(id, true);
        }
        self.disk_failed(id, error);
    }

    /// Ends the process, because nothing is known about its disk any more.
    pub(super) fn disk_failed(&mut self, id: NodeId, error: &StorageError) {
        self.happened(ClusterEvent::DiskFailed(id, error.to_string()));
        self.crash(id);
    }

    /// Starts the next snapshot task. They are done one after the other.
    pub(super) fn start_task(&mut self, id: NodeId) {
        let time = self.rng.random_range(self.options.disk_us.clone());
        let Some(node) = self.nodes.get_mut(&id) else { return };
        if let Some(task) = node.tasks.front().cloned() {
            node.is_installing |= matches!(task, SnapshotTask::Install(_));
            self.schedule(time, id, Scheduled::Snapshot(id, Box::new(task)));
        }
    }

    pub(super) fn snapshot_done(&mut self, id: NodeId, run: u64, task: SnapshotTask) -> Result<(), Violation> {
        let is_superseded = self.nodes[&id].run == run && self.replica(id).is_some_and(|r| r.raft().is_superseded());
        if is_superseded && matches!(task, SnapshotTask::Install(_)) && !self.set_aside(id) {
            return Ok(());
        }
        let Some(node) = self.nodes.get_mut(&id).filter(|n| n.run == run && n.up.is_some()) else { return Ok(()) };
        node.tasks.pop_front();
        node.is_installing = false;
        let answer = match node.disk.snapshot(task) {
            Ok(answer) => answer,
            Err(error) => {
                self.disk_failed(id, &error);
                return Ok(());
            }
        };
        match (&answer, &mut node.up) {
            (Some(Input::SnapshotInstalled(meta, _)), Some(up)) => up.persisted = meta.start.index,
            (Some(Input::SnapshotTaken(Some((_, bytes, _)))), _) => {
                let p = self.options.corrupt_snapshots;
                // Drawn only if snapshots can become corrupt at all, so that other seeds stay as they were.
                if p > 0.0 && self.rng.random_bool(p) {
                    let byte = usize::try_from(self.rng.random_range(0..*bytes)).expect("a simulated file is short");
                    node.disk.drive().flip(SNAPSHOT, byte, self.rng.random_range(0..8));
                }
            }
            (Some(Input::SnapshotLost(_)), _) => self.snapshots_lost += 1,
            (Some(_) | None, _) => {}
        }
        self.start_task(id);
        self.handle(id, answer.into_iter().collect())
    }
}
