//! What a node is given when it starts: its configuration and the state found on its disk.

use std::collections::BTreeSet;

use crate::{Entry, HardState, Index, LogStart, Membership, NodeId, StorageId, progress::Window};

/// The configuration of a node.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Config {
    /// This node.
    pub id: NodeId,
    /// This node's data directory.
    pub storage: StorageId,
    /// The members as long as the log holds no membership: empty on a node that is to join an existing group.
    pub bootstrap: Membership,
    /// Nodes that may have joined the group later. They are asked before the first election, in case they have its log.
    pub bootstrap_peers: BTreeSet<NodeId>,
    /// Ticks between two heartbeats of a leader.
    pub heartbeat_ticks: u32,
    /// The shortest election timeout.
    pub election_ticks_min: u32,
    /// The longest election timeout.
    pub election_ticks_max: u32,
    /// Whether this node waits for its election timeout although the leader's process has ended.
    pub always_wait: bool,
    /// Whether the voters draw their election timeouts from separate parts of the range. It is for slow motion, where a message
    /// takes so long that most elections would have several candidates.
    pub spreads_timeouts: bool,
    /// Entries in one append.
    pub batch_entries_max: usize,
    /// Bytes in one append; a single larger entry is sent alone.
    pub batch_bytes_max: usize,
    /// Unanswered appends to one follower.
    pub window_batches_max: usize,
    /// Bytes of unanswered appends to one follower.
    pub window_bytes_max: usize,
    /// Bytes of uncommitted entries above which a leader refuses proposals.
    pub uncommitted_bytes_max: usize,
    /// Reads that may wait for confirmation; more are refused.
    pub reads_max: usize,
    /// Seed of this node's random election timeouts.
    pub seed: u64,
}

impl Config {
    /// The usual limits, for ticks of 10 ms.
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
            spreads_timeouts: false,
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
    /// The last entry that the state machine has applied; everything up to it is committed.
    pub applied: Index,
}
