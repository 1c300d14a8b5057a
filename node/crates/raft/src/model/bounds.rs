//! The bounds of an exploration.

use crate::{Config, Membership, NodeId, StorageId};

/// How often each event may happen; in a [`World`](super::world::World), how often it has happened.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Times {
    /// Expired election timers, limited by [`Bounds::timeouts`].
    pub(super) timeouts: u8,
    pub(super) heartbeats: u8,
    pub(super) crashes: u8,
    pub(super) damages: u8,
    pub(super) wipes: u8,
    pub(super) compactions: u8,
    pub(super) state_losses: u8,
    /// A node drops its state when the core allows it, or at any time.
    pub(super) allowed_drops: u8,
    pub(super) free_drops: u8,
    /// Losses of the first message on a link.
    pub(super) losses: u8,
    /// Deliveries of any message on a link that leave all messages there, so that it arrives twice or before others.
    pub(super) copies: u8,
    pub(super) broken_links: u8,
    pub(super) proposals: u8,
    pub(super) changes: u8,
    pub(super) transfers: u8,
    pub(super) reads: u8,
}

/// One exploration.
#[derive(Clone, Debug)]
pub(super) struct Bounds {
    pub(super) name: &'static str,
    /// Members, and nodes that are to join.
    pub(super) nodes: u64,
    pub(super) bootstrap: Membership,
    pub(super) prelude: Prelude,
    /// Writes complete later, as actions of their own.
    pub(super) slow_disk: bool,
    /// The nodes whose election timer may expire first, second, and so on.
    pub(super) timeouts: Vec<Vec<NodeId>>,
    pub(super) may_crash: Vec<NodeId>,
    /// The memberships to change to, in order.
    pub(super) changes: Vec<Membership>,
    pub(super) at_most: Times,
    /// Entries in one append.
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
    /// Then node 1 has appended a command, and node 2 was elected and has appended its first entry. No other node has either
    /// entry.
    Divided,
}

/// Something that an exploration must reach in some state; otherwise it proves nothing.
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
