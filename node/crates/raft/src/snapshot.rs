//! Sends a snapshot to a follower that needs entries that have been compacted (paper 7, thesis 5).
//!
//! A snapshot is a file that contains the state machine. The driver creates and reads the file. The core only knows its
//! size, its checksum and its position in the log. The follower downloads it in chunks:
//!
//! ```text
//! leader                         follower
//!   SnapshotOffer(meta)   ──>    how much of it is stored already?
//!   <──  SnapshotWanted(offset)
//!   SnapshotChunk(offset) ──>    stored
//!   <──  SnapshotWanted(offset + n)        ... until it is complete; then it is checked and installed
//!   <──  Appended(index)                   and replication continues after it
//! ```
//!
//! The follower drives the download, and the leader sends a few chunks ahead of its requests (see [`window`]). A broken
//! link loses only those, and a restarted follower keeps the chunks that it has stored. The driver sends chunks over a
//! separate connection, so that they do not delay heartbeats.
//!
//! Invariants:
//! - A snapshot below the commit index is never installed, since it would undo committed entries.
//! - No entry is appended while a snapshot is being installed.
//! - The stored chunks all belong to one snapshot, and are in order and without gaps.

#[cfg(test)]
mod tests;
pub(crate) mod window;

use std::collections::BTreeMap;

use self::window::{CHUNKS_AHEAD, ChunkWindow};
use crate::{
    Body, Cause, Chunk, Index, NodeId, Observation, Raft, Sending, SnapshotId, SnapshotMeta, SnapshotTask,
    node::{IncomingSnapshot, Node},
    progress::Progress,
    role::{Leader, Role},
};

/// The leader's side.
impl Raft {
    /// Tells the node that the driver has taken a snapshot, which can now be sent to followers.
    pub fn snapshot_taken(&mut self, meta: SnapshotMeta) {
        assert!(meta.start.index <= self.node.commit, "a snapshot contains uncommitted entries");
        self.node.snapshot_requested = false;
        self.node.snapshot = Some(meta);
    }

    /// Tells the node that a snapshot is no longer readable. It will request a new one if followers still need it.
    pub fn snapshot_lost(&mut self, id: SnapshotId) {
        let lost = self.node.snapshot.take_if(|meta| meta.id() == id);
        if let (Some(_), Role::Leader(leader)) = (lost, &mut self.role) {
            leader.followers.values_mut().for_each(Progress::offer_again);
        }
    }

    /// Sends a chunk that the driver has read, if the follower still needs it, and asks the driver for the next one.
    pub fn chunk_read(&mut self, to: NodeId, chunk: Chunk) {
        let Role::Leader(leader) = &mut self.role else { return };
        let Some(window) = leader.followers.get_mut(&to).and_then(Progress::chunk_window) else { return };
        let id = chunk.id;
        if window.read(id, chunk.offset, chunk.bytes.len() as u64) {
            self.node.send_now(to, Body::SnapshotChunk(chunk));
            self.node.read_next_chunk(to, id, window);
        }
    }
}

impl Leader {
    /// Handles a follower's request for a chunk by asking the driver to read what the window allows.
    pub(crate) fn handle_snapshot_wanted(
        &mut self,
        node: &mut Node,
        peer: NodeId,
        id: SnapshotId,
        offset: u64,
        chunks_ahead: u32,
    ) {
        let progress = self.followers.get_mut(&peer).filter(|progress| progress.sending() == Sending::Snapshot);
        let Some(progress) = progress else { return };
        match &node.snapshot {
            Some(meta) if meta.id() == id && offset < meta.bytes => {
                progress.sent_chunk(offset, node.now);
                let window = progress.chunk_window().expect("the follower is receiving a snapshot");
                window.requested(id, offset, chunks_ahead);
                node.read_next_chunk(peer, id, window);
            }
            // We no longer have that snapshot. The next output offers the current one, or requests a new one.
            Some(_) | None => progress.offer_again(),
        }
    }
}

impl Node {
    fn read_next_chunk(&mut self, to: NodeId, id: SnapshotId, window: &mut ChunkWindow) {
        if let Some(meta) = self.snapshot.as_ref().filter(|meta| meta.id() == id)
            && let Some(offset) = window.next_read(meta.bytes)
        {
            self.output.snapshots.push(SnapshotTask::Read { to, id, offset });
        }
    }

    /// Offers our newest snapshot to a follower. If it is missing or too old, asks the driver to take one instead.
    pub(crate) fn offer_snapshot(&mut self, peer: NodeId, progress: &mut Progress) {
        // The snapshot must reach the oldest entry that we can still send, and any index that the follower asked for.
        let at_least = self.log.archive().after().max(progress.wanted_snapshot().unwrap_or_default());
        match &self.snapshot {
            Some(meta) if meta.start.index >= at_least => {
                let offer = Body::SnapshotOffer(Box::new(meta.clone()));
                if progress.offered_snapshot(self.now) {
                    self.observe(Observation::Sending { peer, how: Sending::Snapshot, cause: Cause::LogCompacted });
                }
                self.send_now(peer, offer);
            }
            Some(_) | None => {
                if !self.snapshot_requested {
                    self.snapshot_requested = true;
                    self.output.snapshots.push(SnapshotTask::Take { at_least });
                }
            }
        }
    }
}

/// The follower's side: messages from the leader.
impl Node {
    /// Handles a snapshot offer by starting or resuming the download, unless we do not need the snapshot.
    pub(crate) fn handle_snapshot_offer(&mut self, leader: NodeId, meta: SnapshotMeta) {
        // The snapshot is too old for us. Ask for a newer one if we need it, or else tell the leader how far we already
        // are.
        if !self.can_use_snapshot(meta.start.index) {
            if self.lacks_state {
                return self.ask_for_snapshot(leader, self.commit, self.commit);
            }
            let index = self.commit;
            let damaged = self.damage().is_some();
            self.send_durable(leader, Body::Appended { index, damaged });
            return;
        }
        // A repeated offer resumes the download. An offer of a different snapshot starts a new download.
        match &self.receiving {
            Some(receiving) if receiving.installing => {}
            Some(receiving) if receiving.meta == meta => self.ask_for_chunk(leader),
            Some(_) | None => {
                self.receiving = Some(IncomingSnapshot {
                    meta: meta.clone(),
                    stored: None,
                    early: BTreeMap::new(),
                    installing: false,
                });
                self.output.snapshots.push(SnapshotTask::Begin(meta));
            }
        }
    }

    /// Keeps a chunk until the driver can store it.
    pub(crate) fn handle_snapshot_chunk(&mut self, chunk: Chunk) {
        let Some(receiving) = self.receiving.as_mut().filter(|r| r.meta.id() == chunk.id) else { return };
        let end = chunk.offset.checked_add(chunk.bytes.len() as u64);
        let fits = !chunk.bytes.is_empty() && end.is_some_and(|end| end <= receiving.meta.bytes);
        if fits {
            receiving.early.insert(chunk.offset, chunk);
            self.store_next_chunk();
        }
    }

    /// Passes the next chunk to the driver, if it has arrived and the driver is ready. Drops those that we cannot use.
    fn store_next_chunk(&mut self) {
        let Some(receiving) = &mut self.receiving else { return };
        if let Some(stored) = receiving.stored {
            receiving.early = receiving.early.split_off(&stored);
            if let Some(chunk) = receiving.early.remove(&stored) {
                receiving.stored = None;
                self.output.snapshots.push(SnapshotTask::Store(chunk));
            }
        }
        if receiving.early.len() > CHUNKS_AHEAD as usize {
            receiving.early.pop_last();
        }
    }

    /// Asks the leader for the next chunk, unless the driver is still storing one.
    fn ask_for_chunk(&mut self, leader: NodeId) {
        let Some(receiving) = self.receiving.as_ref().filter(|r| !r.installing) else { return };
        let id = receiving.meta.id();
        if let Some(offset) = receiving.stored {
            self.send_now(leader, Body::SnapshotWanted { id, offset, chunks_ahead: CHUNKS_AHEAD });
        }
    }

    /// Repeats our reply to an installed snapshot while the commit index in the leader's heartbeats is below it. If
    /// that reply is lost, the leader would only ask again after a long timeout, or after taking another snapshot.
    pub(crate) fn confirm_snapshot_again(&mut self, leader: NodeId, commit: Index) {
        let term = self.term();
        self.unconfirmed_snapshot.take_if(|(installed_in, index)| *installed_in != term || *index <= commit);
        if let Some((_, index)) = self.unconfirmed_snapshot {
            let damaged = self.damage().is_some();
            self.send_durable(leader, Body::Appended { index, damaged });
        }
    }

    /// Returns whether the driver is installing a snapshot.
    pub(crate) fn is_installing(&self) -> bool {
        self.receiving.as_ref().is_some_and(|receiving| receiving.installing)
    }
}

/// The follower's side: callbacks from the driver.
impl Raft {
    /// Tells the node that the first `bytes` of a snapshot are stored, so it can request more or install the file.
    pub fn chunk_stored(&mut self, id: SnapshotId, bytes: u64) {
        let is_useful = self.node.can_use_snapshot(id.index);
        let receiving = self.node.receiving.as_mut().filter(|r| r.meta.id() == id && !r.installing);
        let Some(receiving) = receiving else { return };
        let size = receiving.meta.bytes;
        assert!(bytes <= size, "{bytes} bytes of a snapshot are stored, but it has only {size}");
        receiving.stored = Some(bytes);
        if bytes < size {
            if let Role::Follower { leader: Some(leader) } = self.role {
                self.node.ask_for_chunk(leader);
            }
            self.node.store_next_chunk();
        } else if is_useful {
            receiving.installing = true;
            let meta = receiving.meta.clone();
            self.node.output.snapshots.push(SnapshotTask::Install(meta));
        } else {
            self.node.receiving = None; // We have caught up through the log in the meantime.
        }
    }

    /// Tells the node that the snapshot has replaced the state machine, both in memory and on disk.
    pub fn snapshot_installed(&mut self, meta: SnapshotMeta) {
        let node = &mut self.node;
        let installed = node.receiving.take().filter(|receiving| receiving.installing && receiving.meta == meta);
        assert!(installed.is_some(), "a snapshot was installed that was not requested");
        let index = meta.start.index;
        assert!(
            node.can_use_snapshot(index),
            "a snapshot at {index} would undo committed entries, up to {}",
            node.commit
        );
        node.log.begin_after(meta.start);
        node.lacks_state = false;
        node.commit = index;
        node.delivered = index;
        node.unconfirmed_snapshot = Some((node.term(), index));
        // Our log now matches the leader's at least up to the snapshot, but installing it may have discarded later
        // entries.
        node.matched_index = node.matched_index.max(index).min(node.log.last().0);
        node.observe(Observation::SnapshotInstalled { index });
        node.check_damage();
        if let Some(leader) = self.leader() {
            let damaged = self.is_damaged();
            self.node.send_durable(leader, Body::Appended { index, damaged });
        }
    }

    /// Tells the node that the snapshot failed verification. The download starts over with the next offer.
    pub fn snapshot_refused(&mut self, id: SnapshotId) {
        self.node.receiving.take_if(|receiving| receiving.meta.id() == id);
    }
}
