//! The inputs for starting a node: its configuration and the state found on its disk.

use std::collections::BTreeSet;

use crate::{Entry, HardState, Index, LogStart, Membership, NodeId, StorageId, progress::Window};

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Config {
    pub id: NodeId,
    /// The id of this node's data directory.
    pub storage: StorageId,
    /// The membership to use until the log contains one. Empty on a node that will join an existing group.
    pub bootstrap: Membership,
    /// Nodes that may have joined the group later. We ask them before the first election, in case a log already exists.
    pub bootstrap_peers: BTreeSet<NodeId>,
    /// The interval between a leader's heartbeats.
    pub heartbeat_ticks: u32,
    pub election_ticks_min: u32,
    pub election_ticks_max: u32,
    /// Wait for the full election timeout even if the leader's process is known to have exited.
    pub always_wait: bool,
    /// Adapts the timers to an audience. Each voter gets its own part of the range of election timeouts, because
    /// messages take so long that most elections would otherwise have several candidates. A leader without a majority
    /// also waits longer before it steps down, so that it can be compared with its successor.
    pub is_slow_motion: bool,
    /// Maximum number of entries in one append.
    pub batch_entries_max: usize,
    /// Maximum size of one append. An entry that exceeds it is sent on its own.
    pub batch_bytes_max: usize,
    /// Maximum number of appends in flight to one follower.
    pub window_batches_max: usize,
    /// Maximum total size of the appends in flight to one follower.
    pub window_bytes_max: usize,
    /// A leader refuses proposals while its uncommitted entries exceed this size.
    pub uncommitted_bytes_max: usize,
    /// Maximum number of reads awaiting confirmation. Further reads are refused.
    pub reads_max: usize,
    /// Seed of this node's random election timeouts.
    pub seed: u64,
}

impl Config {
    /// Creates a configuration with the default limits, which assume a tick of 10 ms.
    #[must_use]
    pub fn new(id: NodeId, storage: StorageId, bootstrap: Membership, seed: u64) -> Config {
        Config {
            id,
            storage,
            bootstrap,
            bootstrap_peers: BTreeSet::new(),
            heartbeat_ticks: 5,
            election_ticks_min: 30,
            election_ticks_max: 60,
            always_wait: false,
            is_slow_motion: false,
            batch_entries_max: 1024,
            batch_bytes_max: 1 << 20,
            window_batches_max: 8,
            window_bytes_max: 8 << 20,
            uncommitted_bytes_max: 64 << 20,
            reads_max: 4096,
            seed,
        }
    }

    pub(crate) fn window(&self) -> Window {
        Window { batches: self.window_batches_max, bytes: self.window_bytes_max }
    }

    pub(crate) fn check(&self) {
        let Config { heartbeat_ticks, election_ticks_min, election_ticks_max, .. } = *self;
        assert!(heartbeat_ticks > 0, "expected a heartbeat interval of at least 1 tick");
        assert!(
            election_ticks_min > heartbeat_ticks,
            "expected an election timeout above the heartbeat interval of {heartbeat_ticks} ticks, got {election_ticks_min}"
        );
        assert!(
            election_ticks_max >= election_ticks_min,
            "expected a range of election timeouts, got {election_ticks_min} to {election_ticks_max} ticks"
        );
        assert!(self.batch_entries_max > 0 && self.window_batches_max > 0, "expected limits of at least 1, got 0");
    }
}

/// The state that a node finds on its disk when it starts.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Restart {
    /// Term, vote and damage.
    pub hard: HardState,
    /// Where the log begins.
    pub start: LogStart,
    /// All entries after the start.
    pub entries: Vec<Entry>,
    /// The last entry that the state machine has applied. All entries up to it are known to be committed.
    pub applied: Index,
}
