//! When the state database is written: at an interval, sooner under load, and without a pause while it is behind.

use raftdeck_raft::Index;

use super::context::Context;
use crate::{
    group::{Changes, Input},
    storage::tasks::StateTask,
};

/// The pause between two steps of a large deletion. Reads for clients get the database meanwhile.
const DELETION_PAUSE_MS: u64 = 30;

/// So many bytes of changes are written at the next tick. Commits wait behind a large flush on the same disk.
const EARLY_WRITE_BYTES: usize = 256 << 10;

#[derive(Debug, Default)]
pub(super) struct StateWrites {
    begun_ms: u64,
    /// When to continue a deletion that has not fitted into the last write.
    continue_at_ms: Option<u64>,
    /// Whether a write has been due since the start. The first one continues what the last process has left to delete.
    has_begun: bool,
    /// Whether the disk was low at the last write.
    was_disk_low: bool,
    was_last_task: bool,
}

impl StateWrites {
    pub(super) fn next_task(&mut self, cx: &mut Context, has_ticked: bool) -> Option<StateTask> {
        let due_ms = (self.begun_ms + cx.settings.pacing.write_every_ms).min(self.continue_at_ms.unwrap_or(u64::MAX));
        // A write is due at a tick. If the database was busy at that tick, it is due as soon as the database is free.
        let is_due = cx.now_ms >= if has_ticked { due_ms } else { due_ms + 2 * cx.settings.tick_ms };
        let is_large = has_ticked && cx.replica.next_write_bytes() >= EARLY_WRITE_BYTES;
        if !cx.replica.is_state_usable() || !(is_due || is_large || cx.replica.is_state_behind()) {
            return None;
        }
        let changes = cx.replica.take_changes(cx.persisted).map(Box::new);
        if changes.is_none() && !is_due {
            return None;
        }
        self.begun_ms = cx.now_ms;
        // Retention goes by log time, so without an entry no further job is to be deleted. A low disk gets all free pages back.
        let is_disk_low = cx.disk.is_low();
        let may_delete = !self.has_begun || self.was_disk_low != is_disk_low || self.continue_at_ms.is_some();
        self.has_begun = true;
        self.was_disk_low = is_disk_low;
        (changes.is_some() || may_delete).then_some(StateTask::Write { changes, is_disk_low })
    }

    pub(super) fn written(&mut self, cx: &mut Context, changes: Option<&Changes>, has_more: bool) {
        self.continue_at_ms = has_more.then_some(cx.now_ms + DELETION_PAUSE_MS);
        if let Some(changes) = changes {
            assert!(Index(changes.applied) > cx.persisted, "a write has taken the state database back");
            cx.replica.persisted(changes);
            cx.persisted = Index(changes.applied);
            cx.inputs.push(Input::StatePersisted(cx.persisted));
        }
    }

    /// Lets the next write happen even if nothing has changed, as the first one does.
    pub(super) fn look_for_deletions(&mut self) {
        self.has_begun = false;
    }

    /// A task on the state database begins.
    pub(super) fn note_task(&mut self, task: &StateTask) {
        self.was_last_task = matches!(task, StateTask::Write { .. });
    }

    pub(super) fn has_had_its_turn(&self) -> bool {
        self.was_last_task
    }
}
