//! A follower receives a snapshot: it stores the chunks, verifies the whole, and puts it in the place of its state database.

use std::collections::VecDeque;

use raftdeck_raft::{Chunk, SnapshotId, SnapshotMeta};
use raftdeck_shared::wire::MB;
use tracing::{info, warn};

use super::context::Context;
use crate::{
    group::{Input, Machine},
    storage::{
        set_aside::Tail,
        tasks::{FileTask, StateTask},
    },
};

/// The pause before a follower without room for a snapshot looks at its free space again.
const RETRY_MS: u64 = 2_000;

/// A follower that has had no offer for so long no longer needs the room.
const FORGOTTEN_MS: u64 = 30_000;

#[derive(Debug, Default)]
pub(super) struct Receiving {
    tasks: VecDeque<FileTask>,
    installation: Option<Installation>,
    shortage: Option<Shortage>,
}

#[derive(Debug)]
enum Installation {
    Verifying,
    Verified { meta: SnapshotMeta, machine: Box<Machine>, is_set_aside: bool },
}

/// A snapshot that does not fit on the disk.
#[derive(Debug)]
struct Shortage {
    id: SnapshotId,
    bytes: u64,
    /// It would fit in the place of the old state database.
    fits_instead: bool,
    since_ms: u64,
    is_refused: bool,
}

impl Receiving {
    pub(super) fn offered(&mut self, meta: SnapshotMeta) {
        // What waits belongs to an earlier snapshot. On a disk that hangs, it would pile up.
        self.tasks.clear();
        self.tasks.push_back(FileTask::Begin(meta));
    }

    pub(super) fn store(&mut self, chunk: Chunk) {
        self.tasks.push_back(FileTask::Store(chunk));
    }

    pub(super) fn verify(&mut self, meta: SnapshotMeta) {
        assert!(self.installation.is_none(), "two snapshots are being installed");
        self.installation = Some(Installation::Verifying);
        self.tasks.push_back(FileTask::Verify(meta));
    }

    pub(super) fn next_file_task(&mut self) -> Option<FileTask> {
        self.tasks.pop_front()
    }

    /// `stored` bytes of the snapshot are there from an earlier transfer.
    pub(super) fn begun(&mut self, cx: &mut Context, meta: &SnapshotMeta, stored: u64, state_bytes: u64) {
        let id = meta.id();
        let needed_bytes = (meta.bytes - stored).saturating_add(cx.disk.limit_bytes / 2);
        if cx.disk.free_bytes >= needed_bytes {
            if stored > 0 {
                info!("receiving the snapshot as of {}: continues at byte {stored}", id.index);
            }
            self.shortage = None;
            return cx.inputs.push(Input::ChunkStored(id, stored));
        }
        if self.shortage.is_none() {
            warn!("no disk space to receive a snapshot of {} MB: {}", meta.bytes / MB, cx.disk);
        }
        let fits_instead = cx.disk.free_bytes + state_bytes >= needed_bytes;
        self.shortage = Some(Shortage { id, bytes: meta.bytes, fits_instead, since_ms: cx.now_ms, is_refused: false });
    }

    /// Lets the leader offer a snapshot again for which there was no room.
    pub(super) fn expire(&mut self, cx: &mut Context) {
        let Some(shortage) = &mut self.shortage else { return };
        let waited_ms = cx.now_ms - shortage.since_ms;
        // Another leader may still have had the entries.
        let is_over = waited_ms >= FORGOTTEN_MS || cx.raft().commit() >= shortage.id.index;
        if (is_over || waited_ms >= RETRY_MS) && !std::mem::replace(&mut shortage.is_refused, true) {
            cx.inputs.push(Input::SnapshotRefused(shortage.id));
        }
        if is_over {
            self.shortage = None;
        }
    }

    pub(super) fn verified(&mut self, cx: &mut Context, meta: SnapshotMeta, machine: Option<Box<Machine>>) {
        if machine.is_none() {
            warn!("the received snapshot as of {} is damaged; requesting it again", meta.start.index);
            cx.inputs.push(Input::SnapshotRefused(meta.id()));
        }
        self.installation = machine.map(|machine| Installation::Verified { meta, machine, is_set_aside: false });
    }

    pub(super) fn next_state_task(&mut self, cx: &Context) -> Option<StateTask> {
        let Some(Installation::Verified { is_set_aside, .. }) = &mut self.installation else { return None };
        // The group was recovered without this replica, which may have entries that no other has.
        if cx.raft().is_superseded() && !std::mem::replace(is_set_aside, true) {
            return Some(copy_aside(cx));
        }
        Some(StateTask::Install)
    }

    pub(super) fn installed(&mut self, cx: &mut Context) {
        let Some(Installation::Verified { meta, machine, .. }) = self.installation.take() else {
            unreachable!("a snapshot was installed that was not verified");
        };
        info!("installed a snapshot as of {}: {} bytes", meta.start.index, meta.bytes);
        cx.persisted = meta.start.index;
        cx.inputs.push(Input::SnapshotInstalled(meta, machine));
    }

    pub(super) fn is_installing(&self) -> bool {
        self.installation.is_some()
    }

    pub(super) fn lacks_room_for(&self) -> Option<u64> {
        self.shortage.as_ref().map(|shortage| shortage.bytes)
    }

    /// Whether the snapshot fits only if the replica that it will replace is deleted first.
    pub(super) fn needs_own_space(&self) -> bool {
        self.shortage.as_ref().is_some_and(|shortage| shortage.fits_instead)
    }
}

/// The task that keeps a copy of the replica for its operator.
pub(super) fn copy_aside(cx: &Context) -> StateTask {
    let last = cx.raft().log().last().0;
    warn!("this replica is replaced; its data up to entry {last} is set aside: see `raftdeck recover --set-aside`");
    StateTask::CopyAside(Tail::of(cx.raft(), cx.persisted))
}
