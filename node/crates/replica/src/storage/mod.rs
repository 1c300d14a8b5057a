//! A node's storage: two SQLite databases and the *mark*, a small file that records how far the log must reach.
//!
//! ```text
//! DATA/log.db        the log, term and vote      written before any vote or acknowledgement is sent
//! DATA/mark          how far log.db must reach   synced before any vote, and soon after each acknowledgement
//! DATA/state.db      the state machine           follows with a delay; the log after it has the rest
//! DATA/payloads/N    large entries               rows of both databases refer to them: see [`segments`]
//! DATA/backup.db     a copy of state.db          being sent as the backup of a group without a quorum
//! DATA/incoming.db   a snapshot being received   the file `incoming` says which one
//! DATA/g7.state.db   state.db of group 7         each group has its own snapshots too; all share log.db and the mark
//! DATA/generation    a counter                   advances while the node runs
//! DATA/witnessed     what the peers have flushed shows whether a peer was rolled back
//! DATA/reserve       disk space for a start on a full disk: see `free_space`
//! DATA/*.damaged     files that were replaced    the newest of each name, for inspection
//! DATA.id            the id of this directory    shows whether the directory was emptied or exchanged
//! DATA.generation    the same counter            shows whether the directory is an old copy
//! ```
//!
//! SQLite alone is not enough. In tests of the bundled version, one flipped bit in a write-ahead log made it drop
//! committed transactions silently, a flipped bit in a blob passed its integrity check, and it carried on after a
//! failed fsync. We therefore checksum every row, chain log entries by hash, and check the log against the mark. Any
//! failed write or fsync ends the process, because the kernel may have dropped the pages, and a second fsync would
//! report success (Rebello et al., ATC 2020).
//!
//! Each database has one connection and one thread ([`tokio_rusqlite`]), which is called once per batch. The functions
//! here take a `&mut Connection` or [`Files`], and block. The simulator calls the same functions.
//!
//! Startup does not read payloads, long values or finished jobs. [`state::scrub`] checks them later, and
//! [`rescue::repair`] rewrites corrupt ones.

mod checksum;
mod damaged_files;
mod directory;
mod error;
mod files;
mod group_files;
pub mod jobs;
mod log;
pub mod read_errors;
pub mod rescue;
mod scratch;
pub mod segments;
pub mod snapshot;
mod sqlite;
mod startup;
pub mod state;
pub mod tasks;
mod transaction;
pub mod witnessed;

use std::fmt;

use raftdeck_raft::NodeId;

pub use self::{
    directory::Directory,
    error::StorageError,
    files::Files,
    group_files::GroupFiles,
    jobs::{expiries::Expired, retention::general_queues},
    log::{
        mark::{DurableWatermark, FileMark, MARK_SYNCED_AFTER_MS, MarkFile, acknowledged_in_mark},
        store::{LoadedLog, LogStore},
        tail::Tail,
    },
    sqlite::{DatabaseSize, SQLITE_BUILD, STATE_CACHE_BYTES_MAX},
    startup::{
        generation::advance_generation,
        give_up, open, open_groups, open_with_budget,
        opened::{Opened, OpenedGroup, OpenedNode},
        restored_from::RestoredFrom,
    },
    state::{
        record::{Record, RowKey},
        store::{StateStore, new_machine},
    },
};

/// Term, vote and log.
pub const LOG: &str = "log.db";
/// The file of the [`DurableWatermark`], which records how far the log must reach.
pub const MARK: &str = "mark";
/// A counter that shows whether the directory is an old copy.
pub const GENERATION: &str = "generation";
/// What the peers are known to have flushed.
pub const WITNESSED: &str = "witnessed";
/// The state machine.
pub const STATE: &str = "state.db";
/// A snapshot that is about to become the state database.
pub const INSTALLING: &str = "installing.db";
/// A copy of the state machine that is being sent as a backup.
pub const BACKUP: &str = "backup.db";

/// The node that a data directory belongs to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Identity {
    pub cluster_id: String,
    pub node: NodeId,
}

impl fmt::Display for Identity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "node {} of cluster {}", self.node, self.cluster_id)
    }
}

/// A copy of the state database that is about to be set aside.
const ASIDE: &str = "aside.db";
/// While this file exists, a restore owns the directory, and no node may start on it.
const RESTORING: &str = "restoring";
/// See [`RestoredFrom`].
const RESTORED_FROM: &str = "restored-from";
