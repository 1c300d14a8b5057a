//! Lends the state database to followers as a snapshot, or to an operator as a backup ([`sealed`](crate::storage::sealed)).
//!
//! While the database is frozen, its write-ahead log grows, and for a follower the Raft log too. The receiver pays for that,
//! and no client does. It is given up when:
//!
//! - the write-ahead log would take the disk space that clients need;
//! - the Raft log has reached its bound, and is compacted past the snapshot;
//! - no follower has asked for a chunk for a while.
//!
//! A follower that has not used its snapshot gets the next one after a pause, or as soon as it shows that its disk works again.

use std::{
    collections::{BTreeSet, VecDeque},
    sync::Arc,
};

use raftdeck_raft::{Chunk, Index, NodeId, SnapshotId};
use raftdeck_shared::wire::MB;
use tracing::{debug, info, warn};

use super::{context::Context, request::Answer};
use crate::{
    group::{Input, LogHold, Refused, Ticket},
    storage::{
        StorageError,
        sealed::Sealed,
        tasks::{FileTask, StateTask},
    },
};

/// The database is thawed when no follower has asked for a chunk for so long.
const UNUSED_MS: u64 = 15_000;

/// The shortest pause before another snapshot, after one that has failed or was not used.
const RETRY_MS: u64 = 2_000;

/// That pause is also so many times as long as the last snapshot took, so a stuck follower costs a small share of one core.
const RETRY_FACTOR: u64 = 20;

/// How long a backup and a snapshot wait for each other. Then the backup is given up, because its caller can ask another node.
const BACKUP_WAIT_MS: u64 = UNUSED_MS + 5_000;

/// Maximum of the requests for chunks that wait. A follower whose request is dropped asks again.
const READS_MAX: usize = 64;

/// The write-ahead log reaches this size without any snapshot.
const USUAL_WAL_BYTES: u64 = 4 << 20;

/// Claims wait for the checkpoint after a thaw, so a leader with followers keeps it to a few seconds.
const LEADER_WAL_BYTES_MAX: u64 = 1 << 30;

#[derive(Debug, Default)]
pub(super) struct Sending {
    frozen: Option<Frozen>,
    must_thaw: bool,
    /// The core has asked for a snapshot, and has not got one yet.
    is_snapshot_wanted: bool,
    /// A backup that waits for the database, and since when.
    backup: Option<(Ticket, u64)>,
    reads: VecDeque<FileTask>,
    /// The followers for which the last snapshot was made, until they answer an append.
    served: BTreeSet<NodeId>,
    /// Those of them that have needed another one since.
    given_up: BTreeSet<NodeId>,
    /// When the followers that were served may get the next snapshot.
    retry_at_ms: u64,
    /// The followers that have needed a snapshot, until they have also caught up with the log behind it.
    catching_up: BTreeSet<NodeId>,
    snapshot_bytes: u64,
}

#[derive(Debug)]
struct Frozen {
    /// The caller of a backup; `None` for a snapshot.
    backup: Option<Ticket>,
    index: Index,
    phase: Phase,
    /// When it was frozen, sealed, or last read.
    used_ms: u64,
}

#[derive(Debug, PartialEq, Eq)]
enum Phase {
    Freezing,
    Unsealed,
    Sealing,
    Sealed(Arc<Sealed>),
}

/// The followers that answer, and need entries that the log no longer has.
fn lagging(cx: &Context) -> impl Iterator<Item = NodeId> {
    let start = cx.raft().log().start().index;
    cx.live_followers().filter(move |(_, view)| view.next <= start).map(|(node, _)| node)
}

impl Sending {
    pub(super) fn add_backup(&mut self, cx: &Context, ticket: Ticket) -> Result<(), Refused> {
        if self.backup.is_some() {
            return Err(Refused::AskAgain("another backup of this node is under way".into()));
        }
        self.backup = Some((ticket, cx.now_ms));
        Ok(())
    }

    /// The core has no snapshot that its log continues.
    pub(super) fn snapshot_wanted(&mut self) {
        self.is_snapshot_wanted = true;
        self.given_up.clone_from(&self.served);
        if self.snapshot().is_some() {
            self.thaw();
        }
    }

    /// A follower has answered an append, or has started again.
    pub(super) fn has_answered(&mut self, follower: NodeId) {
        self.served.remove(&follower);
        self.given_up.remove(&follower);
    }

    pub(super) fn next_state_task(&mut self, cx: &Context) -> Option<StateTask> {
        if std::mem::take(&mut self.must_thaw) {
            return Some(StateTask::Thaw);
        }
        if self.frozen.is_some() {
            return None;
        }
        let backup = self.backup.take().map(|(ticket, _)| ticket);
        let is_due = |follower| !self.served.contains(&follower) || cx.now_ms >= self.retry_at_ms;
        if backup.is_none() && !(self.is_snapshot_wanted && lagging(cx).any(is_due)) {
            return None;
        }
        self.frozen = Some(Frozen { backup, index: cx.persisted, phase: Phase::Freezing, used_ms: cx.now_ms });
        Some(StateTask::Freeze)
    }

    pub(super) fn frozen(&mut self, bytes: u64) {
        self.snapshot_bytes = bytes;
        self.frozen.as_mut().expect("nothing ends a freeze before it has begun").phase = Phase::Unsealed;
    }

    pub(super) fn next_file_task(&mut self) -> Option<FileTask> {
        if let Some(frozen) = self.frozen.as_mut().filter(|frozen| frozen.phase == Phase::Unsealed) {
            frozen.phase = Phase::Sealing;
            return Some(FileTask::Seal);
        }
        self.reads.pop_front()
    }

    /// Whether the database has stayed frozen since the seal in flight began.
    pub(super) fn is_sealing(&self) -> bool {
        self.frozen.as_ref().is_some_and(|frozen| frozen.phase == Phase::Sealing)
    }

    pub(super) fn sealed(&mut self, cx: &mut Context, sealed: Arc<Sealed>) {
        // The hash of a file that was thawed meanwhile may be that of half a checkpoint.
        let Some(frozen) = self.frozen.as_mut().filter(|frozen| frozen.phase == Phase::Sealing) else { return };
        let took_ms = cx.now_ms - std::mem::replace(&mut frozen.used_ms, cx.now_ms);
        frozen.phase = Phase::Sealed(Arc::clone(&sealed));
        if let Some(ticket) = frozen.backup {
            return cx.respond(ticket, Ok(Answer::Backup(sealed)));
        }
        info!("made a snapshot as of {}: {} bytes in {took_ms} ms", sealed.id.index, sealed.bytes);
        self.is_snapshot_wanted = false;
        self.catching_up.extend(lagging(cx));
        self.pause(cx, took_ms);
        cx.inputs.push(Input::SnapshotTaken(sealed.id, sealed.bytes));
    }

    /// Returns whether a follower waits for the snapshot that has failed.
    pub(super) fn not_sealed(&mut self, cx: &mut Context, error: &StorageError) -> bool {
        let is_snapshot = self.frozen.as_ref().is_some_and(|frozen| frozen.backup.is_none());
        self.give_up(cx, Refused::NotNow(error.to_string()));
        is_snapshot && lagging(cx).next().is_some()
    }

    pub(super) fn chunk_wanted(&mut self, cx: &mut Context, to: NodeId, id: SnapshotId, offset: u64) {
        let Some(sealed) = self.snapshot().filter(|sealed| sealed.id == id).cloned() else {
            // The database was thawed because nobody asked. This follower can store a snapshot now.
            self.has_answered(to);
            return cx.inputs.push(Input::SnapshotLost(id));
        };
        if let Some(frozen) = &mut self.frozen {
            frozen.used_ms = cx.now_ms;
        }
        if self.reads.len() < READS_MAX {
            self.reads.push_back(FileTask::ReadChunk { to, sealed, offset });
        }
    }

    pub(super) fn chunk_read(&mut self, cx: &mut Context, to: NodeId, id: SnapshotId, chunk: Option<Chunk>) {
        match chunk {
            Some(chunk) => cx.inputs.push(Input::ChunkRead(to, chunk)),
            None if self.snapshot().is_some_and(|sealed| sealed.id == id) => {
                warn!("the snapshot as of {} is damaged; making another one", id.index);
                self.served.clear();
                self.thaw();
                cx.inputs.push(Input::SnapshotLost(id));
            }
            None => {}
        }
    }

    /// The checkpoint after a thaw needs as much space again as the write-ahead log has.
    pub(super) fn limit_wal(&mut self, cx: &mut Context, wal_bytes: u64) {
        let is_low_anyway = cx.disk.free_bytes + wal_bytes < cx.disk.limit_bytes;
        let mut room = if is_low_anyway { cx.disk.free_bytes / 4 } else { cx.spare_disk_bytes() }.max(USUAL_WAL_BYTES);
        if cx.raft().followers().next().is_some() {
            room = room.min(LEADER_WAL_BYTES_MAX);
        }
        if self.frozen.is_some() && wal_bytes > room {
            let why = format!("no room for the {} MB that were written meanwhile: {}", wal_bytes / MB, cx.disk);
            self.give_up(cx, Refused::Full(why));
        }
    }

    /// Thaws a database that nobody uses.
    pub(super) fn expire(&mut self, cx: &mut Context) {
        if let Some((ticket, _)) = self.backup.take_if(|(_, since_ms)| cx.now_ms - *since_ms >= BACKUP_WAIT_MS) {
            cx.respond(
                ticket,
                Err(Refused::AskAgain("its state database is busy with a snapshot, or its disk hangs".into())),
            );
        }
        let is_behind =
            |node: &NodeId| cx.raft().followers().any(|(other, view)| other == *node && view.matched < cx.persisted);
        self.catching_up.retain(is_behind);
        self.served.retain(is_behind);
        self.given_up.retain(is_behind);

        let Some(Frozen { backup, phase: Phase::Sealed(sealed), used_ms, .. }) = &self.frozen else { return };
        let start = cx.raft().log().start().index;
        if backup.is_some() {
            if Arc::strong_count(sealed) == 1 {
                self.thaw();
            } else if cx.now_ms - used_ms >= BACKUP_WAIT_MS && lagging(cx).any(|node| !self.served.contains(&node)) {
                self.give_up(cx, Refused::AskAgain("a follower needs a snapshot".into()));
            }
        } else if sealed.id.index < start || cx.raft().followers().all(|(_, view)| view.next > start) {
            debug!("the snapshot as of {} is of no use any more", sealed.id.index);
            cx.inputs.push(Input::SnapshotLost(sealed.id));
            self.thaw();
        } else if cx.now_ms - used_ms >= UNUSED_MS {
            // The core goes on offering the snapshot. That costs nothing, and a follower may be installing it.
            debug!("no follower reads the snapshot as of {}", sealed.id.index);
            self.given_up.clone_from(&self.served);
            self.thaw();
        }
    }

    /// A snapshot of the leader has replaced the file.
    pub(super) fn forget_database(&mut self, cx: &mut Context) {
        self.give_up(cx, Refused::AskAgain("its state was replaced by a snapshot".into()));
    }

    /// What the log keeps for the followers that depend on a snapshot.
    pub(super) fn log_hold(&self, cx: &Context) -> LogHold {
        let start = cx.raft().log().start().index;
        let mut after = self.frozen.as_ref().filter(|frozen| frozen.backup.is_none()).map(|frozen| frozen.index);
        if !self.catching_up.is_empty() {
            let followers =
                cx.live_followers().filter(|(node, view)| self.catching_up.contains(node) && view.matched >= start);
            after = followers.map(|(_, view)| view.matched).chain(after).min();
        }
        let is_in_use = after.is_some() || !self.catching_up.is_empty();
        LogHold {
            after,
            snapshot_bytes: if is_in_use { self.snapshot_bytes } else { 0 },
            spare_disk_bytes: cx.spare_disk_bytes(),
        }
    }

    pub(super) fn stuck_follower(&self, cx: &Context) -> Option<NodeId> {
        self.given_up.iter().copied().find(|node| lagging(cx).any(|lagging| lagging == *node))
    }

    fn snapshot(&self) -> Option<&Arc<Sealed>> {
        match &self.frozen {
            Some(Frozen { backup: None, phase: Phase::Sealed(sealed), .. }) => Some(sealed),
            Some(_) | None => None,
        }
    }

    /// Thaws the database although it is in use.
    fn give_up(&mut self, cx: &mut Context, why: Refused) {
        let Some(Frozen { backup, phase, used_ms, .. }) = self.thaw() else { return };
        warn!("a {} is given up: {why}", if backup.is_some() { "backup" } else { "snapshot" });
        match (backup, phase) {
            // The caller of the backup finds that a chunk has changed.
            (Some(_), Phase::Sealed(_)) => {}
            (Some(ticket), _) => cx.respond(ticket, Err(why)),
            (None, Phase::Sealed(sealed)) => cx.inputs.push(Input::SnapshotLost(sealed.id)),
            (None, _) => self.pause(cx, cx.now_ms - used_ms),
        }
    }

    fn pause(&mut self, cx: &Context, took_ms: u64) {
        self.served.extend(lagging(cx));
        self.retry_at_ms = cx.now_ms + RETRY_MS.max(RETRY_FACTOR * took_ms);
    }

    fn thaw(&mut self) -> Option<Frozen> {
        self.reads.clear();
        self.must_thaw |= self.frozen.is_some();
        self.frozen.take()
    }
}
