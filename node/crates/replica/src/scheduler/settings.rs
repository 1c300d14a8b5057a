//! The settings with which a host creates a scheduler.

use raftdeck_placement::Reconciler;
use raftdeck_raft::{Config, GroupId};
use raftdeck_types::Millis;

use super::{budget::Budget, rollback::RollbackAlarm, space::SnapshotGate};
use crate::{
    config::ConfigSources,
    group::{Guard, LogCompaction},
    storage::segments::Segments,
};

/// The settings of one group's scheduler.
#[derive(Clone, Debug)]
pub struct Settings {
    pub group: GroupId,
    pub has_other_groups: bool,
    pub raft: Config,
    pub tick_ms: Millis,
    pub compaction: LogCompaction,
    pub guard: Guard,
    /// If `None`, the default retention applies to finished jobs.
    pub config: Option<ConfigSources>,
    pub budget: Budget,
    pub snapshot_gate: SnapshotGate,
    pub rollback_alarm: RollbackAlarm,
    /// Those of the group's state store.
    pub segments: Segments,
    pub pacing: Pacing,
}

impl Settings {
    pub(super) fn reconciler(&self) -> Reconciler {
        Reconciler::new(self.group, self.raft.election_ticks_min.into())
    }
}

/// Settings for batching and delays. No invariant depends on them, and the simulator varies them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Pacing {
    /// Whether to batch operations while an entry is in flight. If so, the commit of an entry that only changes jobs is
    /// also announced with the next message to the followers, instead of in its own.
    pub batches: bool,
    /// How long requests wait for a new leader. A healthy cluster elects one sooner. If this node is cut off, its
    /// clients should try another node.
    pub leader_wait_ms: Millis,
    /// The pause between two writes of the state database.
    pub write_every_ms: Millis,
    /// This replica's share of the scrubbing rate. 0 turns scrubbing off.
    pub scrub_bytes_per_s: u64,
}

impl Pacing {
    /// The pacing of a server with the default timing, without scrubbing.
    pub const DEFAULT: Pacing =
        Pacing { batches: true, leader_wait_ms: Millis(200), write_every_ms: Millis(250), scrub_bytes_per_s: 0 };

    /// No pause between two writes is longer, since a restart must apply again what was not written.
    pub const WRITE_EVERY_MS_MAX: Millis = Millis(1_000);

    /// Returns the pause between two writes of each state database, on a node with this many replicas.
    ///
    /// A write has a fixed cost, and the replicas share the node's requests. With many replicas, each therefore waits
    /// longer. Large changes are still written at once.
    #[must_use]
    pub fn write_every_ms(replicas: u64) -> Millis {
        (replicas * Pacing::DEFAULT.write_every_ms).min(Pacing::WRITE_EVERY_MS_MAX)
    }
}
