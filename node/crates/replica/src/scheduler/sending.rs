//! Freezes the state database and serves it as a snapshot to followers or as a backup to an operator (see
//! [`sealed`](crate::storage::snapshot::sealed)). To *freeze* the database is to stop changing its file, so that writes
//! collect in the write-ahead log. We then *seal* it, by checking its records and computing a checksum. To *thaw* it is
//! to end the freeze.
//!
//! While the database is frozen, its write-ahead log grows. During a snapshot, the Raft log grows too. Clients must not
//! suffer from this, so we abandon the transfer when:
//!
//! - the write-ahead log would take disk space that clients need;
//! - the archive of the Raft log has reached its limit and no longer reaches back to the snapshot;
//! - no follower has requested a chunk for a while. This also withdraws the offer.
//!
//! A follower that did not use its snapshot gets another after a pause, or as soon as its disk works again.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    sync::Arc,
};

use raftdeck_raft::{Chunk, Index, LogStart, NodeId, SnapshotId, SnapshotMeta};
use raftdeck_shared::wire::MB;
use raftdeck_types::{Millis, Uptime};
use tracing::{debug, info, warn};

use super::{context::Context, request::Answer, thawing::Thawing};
use crate::{
    group::{Full, Input, LogHold, Refused, Ticket},
    storage::{
        StorageError,
        snapshot::sealed::Sealed,
        tasks::{FileTask, StateTask},
    },
};

/// We thaw the database if no follower requests a chunk for this long.
const UNUSED_MS: Millis = Millis(15_000);

/// Minimum pause before the next snapshot, after one failed or went unused.
const RETRY_MS: Millis = Millis(2_000);

/// The pause is also at least this multiple of the time the last snapshot took, so a stuck follower costs little CPU.
const RETRY_FACTOR: u64 = 20;

/// How long a backup and a snapshot wait for each other. Then we abandon the backup, whose caller can try another node.
const BACKUP_WAIT_MS: Millis = Millis(UNUSED_MS.0 + 5_000);

/// A disk that seals more slowly than this counts as hanging.
const SEALED_BYTES_PER_MS_MIN: u64 = 1_000;

/// Maximum number of queued chunk requests. A follower asks again if we drop its request.
const READS_MAX: usize = 64;

/// The write-ahead log reaches this size without any snapshot.
const USUAL_WAL_BYTES: u64 = 4 << 20;

/// A long write-ahead log slows down reads and the next start. A leader with followers limits it to this size, unless a
/// large snapshot needs more.
const LEADER_WAL_BYTES_MAX: u64 = 1 << 30;

/// The snapshot or backup being served, and the followers and callers that wait for one.
#[derive(Debug, Default)]
pub(super) struct Sending {
    frozen: Option<Frozen>,
    thawing: Thawing,
    /// Set while the core waits for a snapshot at this index or later.
    wanted_index: Option<Index>,
    /// A backup that waits for the database, and since when.
    backup: Option<(Ticket, Uptime)>,
    reads: VecDeque<FileTask>,
    /// The followers for which the last snapshot was made, until they answer an append.
    served: BTreeSet<NodeId>,
    /// The served followers that have needed another snapshot since.
    stuck: BTreeSet<NodeId>,
    /// When the followers that were served may get the next snapshot.
    retry_at_ms: Uptime,
    /// The followers that are reading a snapshot or catching up from one, with the snapshot's index.
    catching_up: BTreeMap<NodeId, Index>,
    pause_ms: Millis,
    /// When a seal last found every record intact.
    sealed_ms: Option<Uptime>,
    snapshot_bytes: u64,
    /// The size of the write-ahead log after the last write.
    wal_bytes: u64,
}

/// A freeze of the database. `start` is the log position that the frozen state corresponds to.
#[derive(Debug)]
struct Frozen {
    /// The caller of a backup; `None` for a snapshot.
    backup: Option<Ticket>,
    start: LogStart,
    phase: Phase,
    /// When the database was frozen, sealed, or last read.
    used_ms: Uptime,
}

/// The stages of a freeze, in order.
#[derive(Debug, PartialEq, Eq)]
enum Phase {
    Freezing,
    Unsealed,
    Sealing,
    Sealed(Arc<Sealed>),
}

/// Returns the live followers that need entries which the log no longer has.
fn lagging(cx: &Context) -> impl Iterator<Item = NodeId> {
    cx.live_followers().filter(|(_, view)| view.needs_snapshot).map(|(node, _)| node)
}

impl Sending {
    pub(super) fn add_backup(&mut self, cx: &Context, ticket: Ticket) -> Result<(), Refused> {
        if self.backup.is_some() {
            return Err(Refused::AskAgain("another backup of this node is under way".into()));
        }
        self.backup = Some((ticket, cx.now));
        Ok(())
    }

    /// Returns whether the database was found intact in the last `timeout_ms`. If not, starts a check by making a
    /// backup that nobody reads.
    pub(super) fn check_database(&mut self, cx: &Context, timeout_ms: Millis) -> bool {
        let is_intact = self.sealed_ms.is_some_and(|at_ms| cx.now - at_ms < timeout_ms);
        if !is_intact && self.frozen.is_none() {
            self.backup.get_or_insert((Ticket::OWN, cx.now));
        }
        is_intact
    }

    /// Records that the core needs a new snapshot, because it has none from which its log continues.
    pub(super) fn snapshot_wanted(&mut self, at_least: Index) {
        self.wanted_index = Some(at_least);
        self.stuck.clone_from(&self.served);
        if self.snapshot().is_some() {
            self.thaw();
        }
    }

    /// Records that a follower has answered an append or has restarted.
    pub(super) fn follower_responded(&mut self, follower: NodeId) {
        self.served.remove(&follower);
        self.stuck.remove(&follower);
    }

    /// Returns the next freeze or thaw. We don't retry a snapshot while the database `is_shrinking`, because the last
    /// one may have been too large.
    pub(super) fn next_state_task(&mut self, cx: &Context, is_shrinking: bool) -> Option<StateTask> {
        if self.thawing.is_active() {
            return self.thawing.next_state_task();
        }
        if self.frozen.is_some() {
            return None;
        }
        let backup = self.backup.take().map(|(ticket, _)| ticket);
        // A follower that has already been served a snapshot must wait until `retry_at_ms` for another.
        let is_due = |follower| !self.served.contains(&follower) || (cx.now >= self.retry_at_ms && !is_shrinking);
        let is_snapshot_due = self.wanted_index.is_some_and(|index| index <= cx.persisted) && lagging(cx).any(is_due);
        if backup.is_none() && !is_snapshot_due {
            return None;
        }
        // The start is only unknown if the replica lacks its state. That only happens for a backup, which ignores it.
        let start = cx.raft().log().start_at(cx.persisted).unwrap_or_default();
        self.frozen = Some(Frozen { backup, start, phase: Phase::Freezing, used_ms: cx.now });
        Some(StateTask::Freeze)
    }

    /// Records that the database is now frozen, with a size of `bytes`.
    pub(super) fn frozen(&mut self, bytes: u64) {
        assert!(!self.thawing.is_checkpointing(), "the database was frozen during a checkpoint");
        self.snapshot_bytes = bytes;
        self.wal_bytes = 0;
        self.frozen.as_mut().expect("nothing ends a freeze before it has begun").phase = Phase::Unsealed;
    }

    pub(super) fn next_file_task(&mut self, cx: &Context) -> Option<FileTask> {
        if let Some(frozen) = self.frozen.as_mut().filter(|frozen| frozen.phase == Phase::Unsealed) {
            frozen.phase = Phase::Sealing;
            return Some(FileTask::Seal);
        }
        self.thawing.next_file_task(cx.now, self.wal_bytes, cx.spare_disk_bytes()).or_else(|| self.reads.pop_front())
    }

    pub(super) fn checkpointed(&mut self) {
        self.thawing = Thawing::ThawDue;
    }

    /// Whether the database has stayed frozen since the seal in flight began.
    pub(super) fn is_sealing(&self) -> bool {
        self.frozen.as_ref().is_some_and(|frozen| frozen.phase == Phase::Sealing)
    }

    /// Handles a finished seal: answers the backup's caller, or offers the snapshot to the core.
    pub(super) fn sealed(&mut self, cx: &mut Context, sealed: Arc<Sealed>) {
        // If the file was thawed meanwhile, the hash may cover a half-finished checkpoint. Ignore it.
        let Some(frozen) = self.frozen.as_mut().filter(|frozen| frozen.phase == Phase::Sealing) else { return };
        let took_ms = cx.now - frozen.used_ms;
        frozen.used_ms = cx.now;
        self.sealed_ms = Some(cx.now);
        frozen.phase = Phase::Sealed(Arc::clone(&sealed));
        if let Some(ticket) = frozen.backup {
            return cx.respond(ticket, Ok(Answer::Backup(sealed)));
        }
        let meta = SnapshotMeta { start: frozen.start.clone(), bytes: sealed.bytes, checksum: sealed.id.checksum };
        info!("made a snapshot as of {}: {} bytes in {took_ms} ms", sealed.id.index, sealed.bytes);
        self.wanted_index = None;
        self.delay_next_snapshot(cx, took_ms);
        cx.inputs.push(Input::SnapshotTaken(meta));
    }

    /// Handles a failed seal. Returns whether a follower was waiting for the snapshot.
    pub(super) fn not_sealed(&mut self, cx: &mut Context, error: &StorageError) -> bool {
        let is_snapshot = self.frozen.as_ref().is_some_and(|frozen| frozen.backup.is_none());
        self.give_up(cx, Refused::NotNow(error.to_string()));
        is_snapshot && lagging(cx).next().is_some()
    }

    /// Queues the read of a chunk for a follower. If that snapshot no longer exists, tells the core.
    pub(super) fn chunk_wanted(&mut self, cx: &mut Context, to: NodeId, id: SnapshotId, offset: u64) {
        let Some(sealed) = self.snapshot().filter(|sealed| sealed.id == id).cloned() else {
            return cx.inputs.push(Input::SnapshotLost(id));
        };
        if let Some(frozen) = &mut self.frozen {
            frozen.used_ms = cx.now;
        }
        self.catching_up.insert(to, id.index);
        // After the last chunk, the follower needs time to verify the snapshot.
        self.retry_at_ms = cx.now + self.pause_ms;
        if self.reads.len() < READS_MAX {
            self.reads.push_back(FileTask::ReadChunk { to, sealed, offset });
        }
    }

    /// Passes a chunk on to the core. `None` means that the read failed, so we abandon the snapshot.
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

    /// Abandons the snapshot or backup if the write-ahead log grows too large. The checkpoint after a thaw needs as
    /// much space again as the write-ahead log.
    pub(super) fn limit_wal(&mut self, cx: &mut Context, wal_bytes: u64) {
        self.wal_bytes = wal_bytes;
        // Normally the log may use the spare disk space. If the disk would be low even without the log, allow a quarter
        // of the free space.
        let is_low_anyway = cx.disk.free_bytes + wal_bytes < cx.disk.limit_bytes;
        let available_bytes = if is_low_anyway { cx.disk.free_bytes / 4 } else { cx.spare_disk_bytes() };
        let mut wal_bytes_max = available_bytes.max(USUAL_WAL_BYTES);
        if cx.raft().followers().next().is_some() {
            wal_bytes_max = wal_bytes_max.min(LEADER_WAL_BYTES_MAX.max(2 * self.snapshot_bytes));
        }
        if self.frozen.is_some() && wal_bytes > wal_bytes_max {
            let why = format!("no room for the {} MB that were written meanwhile: {}", wal_bytes / MB, cx.disk);
            self.give_up(cx, Refused::Full(Full::BackupSpace(why)));
        }
    }

    pub(super) fn supervise(&mut self, cx: &mut Context) {
        self.expire(cx);
        self.thawing.check_space(self.wal_bytes, cx.spare_disk_bytes());
    }

    /// Times out waiting backups, and thaws the database if it is unused or has been frozen for too long.
    fn expire(&mut self, cx: &mut Context) {
        if let Some((ticket, _)) = self.backup.take_if(|(_, since_ms)| cx.now - *since_ms >= BACKUP_WAIT_MS) {
            cx.respond(
                ticket,
                Err(Refused::AskAgain("its state database is busy with a snapshot, or its disk hangs".into())),
            );
        }
        self.fail_hanging_backup(cx);
        // Forget the followers that have caught up.
        let is_behind = |node: &NodeId| {
            cx.raft()
                .followers()
                .any(|(other, view)| other == *node && (view.needs_snapshot || view.matched < cx.persisted))
        };
        self.catching_up.retain(|node, _| is_behind(node));
        self.served.retain(is_behind);
        self.stuck.retain(is_behind);

        let Some(Frozen { backup, phase: Phase::Sealed(sealed), used_ms, .. }) = &self.frozen else { return };
        if backup.is_some() {
            // If we hold the only reference, the backup's caller has finished.
            if Arc::strong_count(sealed) == 1 {
                self.thaw();
            } else if cx.now - *used_ms >= BACKUP_WAIT_MS && lagging(cx).any(|node| !self.served.contains(&node)) {
                self.give_up(cx, Refused::AskAgain("a follower needs a snapshot".into()));
            }
        } else if sealed.id.index < cx.raft().log().archive().after() {
            self.give_up(cx, Refused::NotNow("more entries have arrived meanwhile than the log may keep".into()));
        } else if cx.now - *used_ms >= UNUSED_MS || cx.raft().followers().all(|(_, view)| !view.needs_snapshot) {
            debug!("no follower reads the snapshot as of {}", sealed.id.index);
            self.retry_at_ms = self.retry_at_ms.max(cx.now + RETRY_MS);
            cx.inputs.push(Input::SnapshotLost(sealed.id));
            self.thaw();
        }
    }

    /// Fails a backup if the disk hangs, so that the caller can try another node. We drop the task's eventual result.
    fn fail_hanging_backup(&mut self, cx: &mut Context) {
        let Some(Frozen { backup: Some(ticket), phase, used_ms, .. }) = &mut self.frozen else { return };
        let limit_ms = match phase {
            Phase::Freezing => BACKUP_WAIT_MS,
            Phase::Unsealed | Phase::Sealing => BACKUP_WAIT_MS + Millis(self.snapshot_bytes / SEALED_BYTES_PER_MS_MIN),
            Phase::Sealed(_) => return,
        };
        if cx.now - *used_ms >= limit_ms {
            cx.respond(std::mem::replace(ticket, Ticket::OWN), Err(Refused::AskAgain("its disk hangs".into())));
        }
    }

    pub(super) fn holds_writes(&self) -> bool {
        self.thawing.holds_writes(self.wal_bytes)
    }

    pub(super) fn is_checkpoint_hanging(&self, cx: &Context) -> bool {
        self.thawing.hangs(cx.now)
    }

    pub(super) fn is_frozen(&self) -> bool {
        self.frozen.is_some()
    }

    /// Whether a file task may have the database open.
    pub(super) fn uses_file(&self) -> bool {
        self.is_frozen() || self.thawing.is_active()
    }

    /// Abandons any transfer, because a snapshot from the leader has replaced the file.
    pub(super) fn database_replaced(&mut self, cx: &mut Context) {
        assert!(!self.thawing.is_checkpointing(), "the database was replaced during a checkpoint");
        self.give_up(cx, Refused::AskAgain("its state was replaced by a snapshot".into()));
        self.thawing = Thawing::Idle; // The new file was never frozen.
    }

    /// Returns which entries the log must keep for followers that depend on a snapshot.
    pub(super) fn log_hold(&self, cx: &Context) -> LogHold {
        let frozen = self.frozen.as_ref().filter(|frozen| frozen.backup.is_none()).map(|frozen| frozen.start.index);
        let followers =
            cx.live_followers().filter_map(|(node, view)| Some(view.matched.max(*self.catching_up.get(&node)?)));
        let after = followers.chain(frozen).filter(|index| *index >= cx.raft().log().archive().after()).min();
        let is_in_use = after.is_some() || !self.catching_up.is_empty();
        LogHold {
            after,
            snapshot_bytes: if is_in_use { self.snapshot_bytes } else { 0 },
            spare_disk_bytes: cx.spare_disk_bytes(),
        }
    }

    /// Returns a follower that still needs a snapshot although we have already made one for it.
    pub(super) fn stuck_follower(&self, cx: &Context) -> Option<NodeId> {
        self.stuck.iter().copied().find(|node| lagging(cx).any(|lagging| lagging == *node))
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
            // The backup's caller will notice that a chunk has changed.
            (Some(_), Phase::Sealed(_)) => {}
            (Some(ticket), _) => cx.respond(ticket, Err(why)),
            (None, Phase::Sealed(sealed)) => cx.inputs.push(Input::SnapshotLost(sealed.id)),
            (None, _) => self.delay_next_snapshot(cx, cx.now - used_ms),
        }
    }

    /// Marks the lagging followers as served, and delays their next snapshot in proportion to how long this one took.
    fn delay_next_snapshot(&mut self, cx: &Context, took_ms: Millis) {
        self.served.extend(lagging(cx));
        self.pause_ms = RETRY_MS.max(RETRY_FACTOR * took_ms);
        self.retry_at_ms = cx.now + self.pause_ms;
    }

    fn thaw(&mut self) -> Option<Frozen> {
        self.reads.clear();
        let frozen = self.frozen.take()?;
        self.thawing = Thawing::CheckpointDue;
        Some(frozen)
    }
}
