//! Ends a freeze of the state database. Its write-ahead log may have gigabytes by then, and clients wait for each task on the node's
//! connection. So a file task copies that log beside the writes, and the thaw itself copies only the rest.
//!
//! Invariant: the file is neither frozen again nor replaced while that task runs, because the task has a connection to it.

use crate::storage::tasks::{FileTask, StateTask};

/// What is written during the checkpoint takes space in the Raft log, in the write-ahead log, and then in the file.
const COPIES_OF_NEW_DATA: u64 = 3;

/// Also on a large disk, a checkpoint that hangs must end in held writes, because those make a leader hand over.
const NEW_BYTES_MAX: u64 = 1 << 30;

#[derive(Debug, Default, PartialEq, Eq)]
pub(super) enum Thawing {
    #[default]
    Idle,
    CheckpointDue,
    /// Writes wait once the write-ahead log is longer than this, so that they cannot take the space that the checkpoint needs.
    Checkpointing {
        wal_bytes_max: u64,
    },
    ThawDue,
}

impl Thawing {
    pub(super) fn is_active(&self) -> bool {
        *self != Thawing::Idle
    }

    /// A checkpoint may need as much space as the write-ahead log has. If that leaves none for writes, the thaw copies everything at once.
    pub(super) fn check_space(&mut self, wal_bytes: u64, spare_disk_bytes: u64) {
        if *self == Thawing::CheckpointDue && spare_disk_bytes < wal_bytes {
            *self = Thawing::ThawDue;
        }
    }

    pub(super) fn holds_writes(&self, wal_bytes: u64) -> bool {
        matches!(self, Thawing::Checkpointing { wal_bytes_max } if wal_bytes > *wal_bytes_max)
    }

    pub(super) fn next_file_task(&mut self, wal_bytes: u64, spare_disk_bytes: u64) -> Option<FileTask> {
        if *self != Thawing::CheckpointDue {
            return None;
        }
        let new_bytes_max = spare_disk_bytes.saturating_sub(wal_bytes) / COPIES_OF_NEW_DATA;
        *self = Thawing::Checkpointing { wal_bytes_max: wal_bytes + new_bytes_max.min(NEW_BYTES_MAX) };
        Some(FileTask::Checkpoint)
    }

    pub(super) fn next_state_task(&mut self) -> Option<StateTask> {
        if *self != Thawing::ThawDue {
            return None;
        }
        *self = Thawing::Idle;
        Some(StateTask::Thaw)
    }
}
