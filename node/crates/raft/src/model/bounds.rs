//! The bounds of an exploration.

use crate::{Config, Membership, NodeId, StorageId};

/// A count for each kind of event: the limit in [`Bounds`], or the count so far in a [`World`](super::world::World).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct EventCounts {
    /// Expired election timers, limited by [`Bounds::timeouts`].
    pub(super) timeouts: u8,
    pub(super) heartbeats: u8,
    pub(super) crashes: u8,
    pub(super) damages: u8,
    pub(super) wipes: u8,
    pub(super) compactions: u8,
    pub(super) state_losses: u8,
    /// How often a node drops its state with the core's permission. `free_drops` needs no permission.
    pub(super) allowed_drops: u8,
    pub(super) free_drops: u8,
    /// Losses of the first message on a link.
    pub(super) losses: u8,
    /// Deliveries that leave the message on its link, so that it can arrive twice or out of order.
    pub(super) copies: u8,
    pub(super) broken_links: u8,
    pub(super) proposals: u8,
    pub(super) changes: u8,
    pub(super) transfers: u8,
    pub(super) reads: u8,
}

/// The setup and limits of one exploration.
#[derive(Clone, Debug)]
pub(super) struct Bounds {
    pub(super) name: &'static str,
    /// The number of nodes, including those that have yet to join.
    pub(super) nodes: u64,
    pub(super) bootstrap: Membership,
    pub(super) prelude: Prelude,
    /// Whether completing a write is a separate action, rather than immediate.
    pub(super) slow_disk: bool,
    /// The nodes whose election timer may expire first, second, and so on.
    pub(super) timeouts: Vec<Vec<NodeId>>,
    pub(super) may_crash: Vec<NodeId>,
    /// The memberships to change to, in order.
    pub(super) changes: Vec<Membership>,
    pub(super) limits: EventCounts,
    /// Maximum number of entries in one append.
    pub(super) batch_entries_max: usize,
    /// What the exploration must reach.
    pub(super) reached: Vec<Reached>,
}

/// The state in which an exploration begins.
#[derive(Clone, Copy, Debug)]
pub(super) enum Prelude {
    /// All nodes have just started for the first time.
    Nothing,
    /// Node 1 leads, and its first entry is committed everywhere.
    WithLeader,
    /// Like `WithLeader`, but node 1 has since appended a command, and node 2 has been elected and appended its first
    /// entry. Neither entry has been replicated.
    Divided,
}

/// A situation that an exploration must reach at least once to be meaningful.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Reached {
    Leader,
    SecondLeader,
    Command,
    Change,
    Promotion,
    Transfer,
    Read,
    Resync,
    Drop,
}

impl Bounds {
    /// The configuration of a node with a data directory.
    pub(super) fn config(&self, id: NodeId, storage: StorageId) -> Config {
        let joins = !self.bootstrap.contains(id);
        let bootstrap = if joins { Membership::default() } else { self.bootstrap.clone() };
        let usual = Config::new(id, storage, bootstrap, 0);
        // A single timeout instead of a range removes the randomness.
        let batch_entries_max = self.batch_entries_max;
        Config { heartbeat_ticks: 1, election_ticks_min: 2, election_ticks_max: 2, batch_entries_max, ..usual }
    }
}

/// The data directory that a node has at first.
pub(super) fn storage(node: NodeId) -> StorageId {
    StorageId(u128::from(node.0))
}
