//! What a host tells a scheduler at its start.

use raftdeck_placement::Reconciler;
use raftdeck_raft::{Config, GroupId};

use super::{budget::Budget, space::SnapshotGate};
use crate::{
    config::ConfigSources,
    group::{Guard, LogCompaction},
};

#[derive(Clone, Debug)]
pub struct Settings {
    pub group: GroupId,
    pub has_other_groups: bool,
    pub raft: Config,
    pub tick_ms: u64,
    pub compaction: LogCompaction,
    pub guard: Guard,
    /// Without it, finished jobs are kept by the default settings.
    pub config: Option<ConfigSources>,
    pub budget: Budget,
    pub snapshot_gate: SnapshotGate,
    pub pacing: Pacing,
}

impl Settings {
    pub(super) fn reconciler(&self) -> Reconciler {
        Reconciler::new(self.group, self.raft.election_ticks_min.into())
    }
}

/// How long work waits for other work. The simulator varies it, and no invariant depends on it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Pacing {
    /// Whether operations wait for the entry in flight, to share the next one. The commit of an entry with only jobs then also
    /// waits, to share the next message to the followers.
    pub batches: bool,
    /// How long requests wait for a new leader. A healthy cluster elects one sooner; if this node is cut off, its clients should
    /// ask another one.
    pub leader_wait_ms: u64,
    /// The pause between two writes of the state database.
    pub write_every_ms: u64,
    /// The share of this replica in the rate of scrubbing; 0 turns it off.
    pub scrub_bytes_per_s: u64,
}

impl Pacing {
    /// That of a server with the default timing, without scrubbing.
    pub const DEFAULT: Pacing =
        Pacing { batches: true, leader_wait_ms: 200, write_every_ms: 250, scrub_bytes_per_s: 0 };
}
