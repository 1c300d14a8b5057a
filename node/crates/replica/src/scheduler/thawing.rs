//! Ends a freeze of the state database. The write-ahead log may have grown to gigabytes, and clients wait for every
//! task on the main connection. A file task therefore checkpoints the log while writes continue, and the thaw itself
//! only copies the remainder.
//!
//! Invariant: the file is not frozen again or replaced during the checkpoint, because that task has it open.

use raftdeck_types::{Millis, Uptime};

use crate::storage::tasks::{FileTask, StateTask};

/// Data written during the checkpoint is stored three times: in the Raft log, the write-ahead log and the file.
const COPIES_OF_NEW_DATA: u64 = 3;

/// A checkpoint counts as hanging if it takes this much longer than copying at the minimum rate.
const HANGING_MS: Millis = Millis(15_000);
const COPIED_BYTES_PER_MS_MIN: u64 = 10_000;

/// The stages of ending a freeze, in order.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) enum Thawing {
    #[default]
    Idle,
    CheckpointDue,
    /// Writes wait while the write-ahead log exceeds `wal_bytes_max`, to leave enough space for the checkpoint.
    Checkpointing {
        wal_bytes_max: u64,
        deadline_ms: Uptime,
    },
    ThawDue,
}

impl Thawing {
    pub(super) fn is_active(&self) -> bool {
        *self != Thawing::Idle
    }

    pub(super) fn is_checkpointing(&self) -> bool {
        matches!(self, Thawing::Checkpointing { .. })
    }

    /// Skips the concurrent checkpoint if it would leave no space for writes, so that the thaw copies everything at
    /// once. A checkpoint may need as much space as the write-ahead log.
    pub(super) fn check_space(&mut self, wal_bytes: u64, spare_disk_bytes: u64) {
        if *self == Thawing::CheckpointDue && spare_disk_bytes < wal_bytes {
            *self = Thawing::ThawDue;
        }
    }

    /// Returns whether state database writes must wait for the checkpoint to finish.
    pub(super) fn holds_writes(&self, wal_bytes: u64) -> bool {
        matches!(self, Thawing::Checkpointing { wal_bytes_max, .. } if wal_bytes > *wal_bytes_max)
    }

    pub(super) fn hangs(&self, now: Uptime) -> bool {
        matches!(self, Thawing::Checkpointing { deadline_ms, .. } if now > *deadline_ms)
    }

    /// Starts the checkpoint if it is due.
    pub(super) fn next_file_task(&mut self, now: Uptime, wal_bytes: u64, spare_disk_bytes: u64) -> Option<FileTask> {
        if *self != Thawing::CheckpointDue {
            return None;
        }
        // The checkpoint may need `wal_bytes` of the spare space. New writes may use the rest.
        let new_bytes_max = spare_disk_bytes.saturating_sub(wal_bytes) / COPIES_OF_NEW_DATA;
        *self = Thawing::Checkpointing {
            wal_bytes_max: wal_bytes + new_bytes_max,
            deadline_ms: now + HANGING_MS + Millis(wal_bytes / COPIED_BYTES_PER_MS_MIN),
        };
        Some(FileTask::Checkpoint)
    }

    /// Starts the thaw if it is due.
    pub(super) fn next_state_task(&mut self) -> Option<StateTask> {
        if *self != Thawing::ThawDue {
            return None;
        }
        *self = Thawing::Idle;
        Some(StateTask::Thaw)
    }
}
