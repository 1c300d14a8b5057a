//! Starts the tasks that free [segments](crate::storage::segments). Their ledger decides which segment goes next, and
//! each group moves its own entries and payloads out of it.

use raftdeck_types::{Millis, Uptime};

use super::context::Context;
use crate::storage::{
    segments::Wanted,
    tasks::{FileTask, LogTask, StateTask},
};

/// How often we look whether an operator has deleted files that were set aside, and try a skipped segment again.
const RETRY_MS: Millis = Millis(5_000);

/// Until the segment is removed, what we move is in it, in a write-ahead log and in a database.
const COPIES_OF_MOVED_DATA: u64 = 3;

/// The tasks that are due.
#[derive(Debug, Default)]
pub(super) struct Collecting {
    wanted: Wanted,
    retry_at_ms: Uptime,
    has_task_finished: bool,
}

impl Collecting {
    /// Asks the ledger for work. Other groups and other threads change it, so we do this at every tick.
    pub(super) fn supervise(&mut self, cx: &Context, has_ticked: bool) {
        let has_task_finished = std::mem::take(&mut self.has_task_finished);
        if !has_ticked && !has_task_finished {
            return;
        }
        let segments = &cx.settings.segments;
        segments.set_only_voter(cx.replica.is_only_voter());
        let was_removal_due = self.wanted.removal;
        self.wanted = segments.wanted(cx.disk.is_low());
        self.wanted.removal |= was_removal_due;
        if self.wanted.has_obstacles && cx.now >= self.retry_at_ms {
            self.retry_at_ms = cx.now + RETRY_MS;
            self.wanted.removal = true;
            segments.retry();
        }
        // Nothing is emptier than this segment, so no other one would fit either.
        if cx.disk.free_bytes < COPIES_OF_MOVED_DATA * self.wanted.moved_bytes {
            self.wanted.moves_entries = false;
            self.wanted.moves_payloads = false;
        }
        if self.wanted.moves_payloads && cx.condition().needs_new_database() {
            self.wanted.moves_payloads = false;
            segments.next_to_leave().into_iter().for_each(|segment| segments.skip(segment));
        }
    }

    pub(super) fn task_finished(&mut self) {
        self.has_task_finished = true;
    }

    pub(super) fn next_log_task(&mut self) -> Option<LogTask> {
        std::mem::take(&mut self.wanted.moves_entries).then_some(LogTask::MoveEntries)
    }

    pub(super) fn next_state_task(&mut self) -> Option<StateTask> {
        std::mem::take(&mut self.wanted.moves_payloads).then_some(StateTask::MovePayloads)
    }

    pub(super) fn next_file_task(&mut self) -> Option<FileTask> {
        std::mem::take(&mut self.wanted.removal).then_some(FileTask::RemoveSegments)
    }
}
