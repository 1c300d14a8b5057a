//! Receives a snapshot on a follower: stores the chunks, verifies the file, and installs it as the state database.
//!
//! The Raft core only requests the next chunk once we tell it that the previous one is stored. We hold that back until
//! the rest of the snapshot fits on disk and we have a [`Permit`], which lets only one of the node's groups receive a
//! large snapshot at a time.
//!
//! If the snapshot does not fit, we first try to delete a quarantined (*set aside*) state database. As a last resort,
//! the replica may delete its own state.

use std::collections::VecDeque;

use raftdeck_raft::{Chunk, Index, Origin, SnapshotId, SnapshotMeta};
use raftdeck_shared::wire::{DiskSpace, MB};
use raftdeck_types::{Millis, Uptime};
use tracing::{info, warn};

use super::{context::Context, space::Permit};
use crate::{
    group::{Input, Machine},
    storage::{
        DatabaseSize, Tail,
        tasks::{FileTask, StateTask},
    },
};

/// How long a transfer may stall before another group gets its turn, in election timeouts.
const STALLED_TIMEOUTS: u64 = 4;

/// The host measures the free disk space at least this often.
const DISK_MEASUREMENT_MS: Millis = Millis(1_000);

/// A follower's progress in receiving and installing a snapshot.
#[derive(Debug, Default)]
pub(super) struct Receiving {
    tasks: VecDeque<FileTask>,
    installation: Option<Installation>,
    transfer: Option<Transfer>,
    /// The last snapshot offered, and the bootstrap or recovery that the leader's log descends from. We only delete a
    /// quarantined database with the same origin. We use the leader's, since a replica without its state has none.
    offer: Option<(SnapshotId, Origin)>,
}

/// The progress of a snapshot that has arrived in full. `is_set_aside` is true once we have asked storage to keep a
/// quarantined copy of the replica that the snapshot replaces.
#[derive(Debug)]
enum Installation {
    Verifying,
    Verified { meta: SnapshotMeta, machine: Box<Machine>, is_set_aside: bool },
}

/// A snapshot that is being received, of which `stored` bytes are on disk.
#[derive(Debug)]
struct Transfer {
    meta: SnapshotMeta,
    stored: u64,
    /// What the installation takes on top of the snapshot's size.
    growth_bytes: u64,
    /// The size of the state database that the snapshot will replace.
    state_bytes: u64,
    /// When we let the core request the next chunk. `None` while the core waits for our permission.
    requested_ms: Option<Uptime>,
    permit: Option<Permit>,
    /// Since when the rest of the snapshot has not fitted on the disk.
    no_space_since_ms: Option<Uptime>,
    /// Whether we have tried to free space by deleting a file that was set aside.
    has_tried_freeing_space: bool,
}

impl Transfer {
    fn missing_bytes(&self) -> u64 {
        self.meta.bytes + self.growth_bytes - self.stored
    }

    /// Lets the core request the next chunk, if we can get a permit and the rest of the snapshot fits on disk.
    fn request_next_chunk(&mut self, cx: &mut Context) {
        let Some(permit) = self.permit.take().or_else(|| Permit::take(cx, self.meta.bytes)) else { return };
        if self.missing_bytes() == 0 || cx.disk.has_room_for(self.missing_bytes()) {
            self.permit = Some(permit);
            self.no_space_since_ms = None;
            self.requested_ms = Some(cx.now);
            cx.inputs.push(Input::ChunkStored(self.meta.id(), self.stored));
        } else if self.no_space_since_ms.is_none() {
            warn!("no disk space to receive a snapshot of {} MB: {}", self.meta.bytes / MB, cx.disk);
            self.no_space_since_ms = Some(cx.now);
        }
    }
}

impl Receiving {
    pub(super) fn note_origin(&mut self, snapshot: SnapshotId, origin: Origin) {
        self.offer = Some((snapshot, origin));
    }

    /// Starts to receive a newly offered snapshot, abandoning any earlier one.
    pub(super) fn offered(&mut self, meta: SnapshotMeta) {
        // Queued tasks belong to an earlier snapshot. They would pile up if the disk hangs.
        self.tasks.clear();
        self.transfer = None;
        self.tasks.push_back(FileTask::Begin(meta));
    }

    pub(super) fn store(&mut self, chunk: Chunk) {
        let bytes = self.transfer.as_ref().map_or(0, |transfer| transfer.meta.bytes);
        self.tasks.push_back(FileTask::Store(chunk, bytes));
    }

    pub(super) fn verify(&mut self, meta: SnapshotMeta) {
        assert!(self.installation.is_none(), "two snapshots are being installed");
        self.installation = Some(Installation::Verifying);
        self.tasks.push_back(FileTask::Verify(meta));
    }

    pub(super) fn next_file_task(&mut self) -> Option<FileTask> {
        self.tasks.pop_front()
    }

    /// Starts the transfer. The first `stored` bytes are already on disk from an earlier attempt.
    pub(super) fn begun(&mut self, cx: &mut Context, meta: SnapshotMeta, stored: u64, state_bytes: u64) {
        if stored > 0 {
            info!("receiving the snapshot as of {}: continues at byte {stored}", meta.start.index);
        }
        self.transfer
            .insert(Transfer {
                meta,
                stored,
                growth_bytes: 0,
                state_bytes,
                requested_ms: None,
                permit: None,
                no_space_since_ms: None,
                has_tried_freeing_space: false,
            })
            .request_next_chunk(cx);
    }

    /// Records that `stored` bytes of the snapshot are on disk, and tries to request the next chunk.
    pub(super) fn stored(&mut self, cx: &mut Context, id: SnapshotId, stored: u64, growth_bytes: u64) {
        if let Some(transfer) = self.transfer.as_mut().filter(|transfer| transfer.meta.id() == id) {
            transfer.stored = stored;
            transfer.growth_bytes = growth_bytes;
            transfer.requested_ms = None;
            transfer.request_next_chunk(cx);
        }
    }

    /// Checks on the transfer: drops it if it is no longer needed, resumes it if it was waiting, and looks for disk
    /// space.
    pub(super) fn supervise(&mut self, cx: &mut Context) {
        let (Some(transfer), None) = (&mut self.transfer, &self.installation) else { return };
        // We no longer need the snapshot if we have caught up, for example from another leader that had the entries.
        if cx.raft().commit() >= transfer.meta.start.index && cx.condition().has_state() {
            cx.replica.raft_mut().snapshot_refused(transfer.meta.id());
            self.tasks = [FileTask::Discard].into();
            self.transfer = None;
            return;
        }
        // If the transfer is waiting for space or a permit, try again. If the leader has stopped sending, release the
        // permit for other groups.
        match transfer.requested_ms {
            None => transfer.request_next_chunk(cx),
            Some(requested_ms) if cx.now - requested_ms >= STALLED_TIMEOUTS * cx.election_ms() => {
                transfer.permit = None;
            }
            Some(_) => {}
        }
        if self.oversized_snapshot_bytes(cx).is_some() {
            self.free_space(cx);
        }
    }

    /// Tries to make room by deleting a file that was set aside. We prefer that to deleting the state.
    fn free_space(&mut self, cx: &Context) {
        let (Some(transfer), Some((offered, origin))) = (&mut self.transfer, self.offer) else { return };
        if offered != transfer.meta.id() || transfer.has_tried_freeing_space {
            return;
        }
        transfer.has_tried_freeing_space = true;
        transfer.no_space_since_ms = Some(cx.now);
        // After the snapshot is stored, half of the free-space limit must still be free. `lacking_bytes` is what we
        // would be short of even if we deleted our own state. Storage keeps the file if it is smaller than that.
        let needed_bytes = transfer.missing_bytes() + cx.disk.limit_bytes / 2;
        let lacking_bytes = needed_bytes.saturating_sub(cx.disk.free_bytes + transfer.state_bytes);
        self.tasks.push_back(FileTask::MakeRoom { origin, snapshot: offered.index, lacking_bytes });
    }

    /// Restarts the wait for space, so that the host can measure the free space again.
    pub(super) fn space_freed(&mut self, cx: &Context) {
        if let Some(Transfer { no_space_since_ms: Some(since_ms), .. }) = &mut self.transfer {
            *since_ms = cx.now;
        }
    }

    /// Handles the result of verifying the snapshot. `machine` is the state that it contains, or `None` if it is
    /// damaged.
    pub(super) fn verified(&mut self, cx: &mut Context, meta: SnapshotMeta, machine: Option<Box<Machine>>) {
        if machine.is_none() {
            warn!("the received snapshot as of {} is damaged; requesting it again", meta.start.index);
            cx.inputs.push(Input::SnapshotRefused(meta.id()));
            self.transfer = None;
        }
        self.installation = machine.map(|machine| Installation::Verified { meta, machine, is_set_aside: false });
    }

    pub(super) fn next_state_task(&mut self, cx: &Context) -> Option<StateTask> {
        let Some(Installation::Verified { is_set_aside, .. }) = &mut self.installation else { return None };
        // The group was recovered without this replica, so it may hold the only copy of some entries. Keep a copy.
        if cx.condition().predates_recovery() && !*is_set_aside {
            *is_set_aside = true;
            return Some(copy_aside(cx));
        }
        Some(StateTask::Install)
    }

    pub(super) fn installed(&mut self, cx: &mut Context) {
        let Some(Installation::Verified { meta, machine, .. }) = self.installation.take() else {
            unreachable!("a snapshot was installed that was not verified");
        };
        info!("installed a snapshot as of {}: {} bytes", meta.start.index, meta.bytes);
        self.transfer = None;
        cx.persisted = meta.start.index;
        cx.state_size = DatabaseSize { file_bytes: meta.bytes, used_bytes: meta.bytes };
        cx.inputs.push(Input::SnapshotInstalled(meta, machine));
    }

    pub(super) fn is_installing(&self) -> bool {
        self.installation.is_some()
    }

    /// Returns the size of the snapshot if it does not fit on disk. We only report this after `DISK_MEASUREMENT_MS`, so
    /// that a new measurement of the free space has confirmed it.
    pub(super) fn oversized_snapshot_bytes(&self, cx: &Context) -> Option<u64> {
        let transfer = self.transfer.as_ref()?;
        let waited_ms = cx.now - transfer.no_space_since_ms?;
        (waited_ms >= DISK_MEASUREMENT_MS).then_some(transfer.meta.bytes)
    }

    pub(super) fn is_active(&self) -> bool {
        self.transfer.is_some()
    }

    /// Returns whether the snapshot only fits if we delete our state first, and deleting the state is safe.
    pub(super) fn needs_own_space(&self, cx: &Context) -> bool {
        let Some(transfer) = &self.transfer else { return false };
        let raft = cx.raft();
        let without_state = DiskSpace { free_bytes: cx.disk.free_bytes + transfer.state_bytes, ..cx.disk };
        self.oversized_snapshot_bytes(cx).is_some()
            && without_state.has_room_for(transfer.missing_bytes())
            && cx.persisted > Index(0)
            && raft.may_drop_state()
            && raft.has_recent_contact()
            && !cx.condition().predates_recovery()
    }
}

/// Returns the task that sets aside a copy of the replica for the operator.
pub(super) fn copy_aside(cx: &Context) -> StateTask {
    let last = cx.raft().log().last().0;
    warn!("this replica is replaced; its data up to entry {last} is set aside: see `raftdeck recover --set-aside`");
    StateTask::CopyAside(Tail::of(cx.raft()))
}
