//! Tracks whether the members have disk space for more data.
//!
//! A node with a full disk cannot store entries. All nodes hold the same data, so their disks fill up at about the same
//! time, and the group could lose its majority. Nodes therefore report low disk space along with their messages. Unless
//! a majority of the voters is up and has room, the leader refuses operations that add data: first those that submit
//! work, and later also those that start work. A single node with low space blocks nothing, because the others can
//! continue without it.
//!
//! A node with less than half of `free_min_mb` hands over leadership if it can, and stores no new data that the others
//! can commit without it.

use std::collections::BTreeMap;

use raftdeck_raft::{NodeId, Raft};
use raftdeck_shared::wire::DiskSpace;

use super::effects::Refused;

/// The latest reports of low disk space, from this node and its peers.
#[derive(Clone, Debug)]
pub(super) struct DiskSpaces {
    /// The nodes that are low on disk space.
    low: BTreeMap<NodeId, DiskSpace>,
    /// A follower that was silent for longer may be down.
    silent_ticks_max: u64,
}

impl DiskSpaces {
    pub(super) fn new(silent_ticks_max: u32) -> DiskSpaces {
        DiskSpaces { low: BTreeMap::new(), silent_ticks_max: silent_ticks_max.into() }
    }

    /// Records a node's disk space. `None` means that it is not low.
    pub(super) fn record(&mut self, node: NodeId, low: Option<DiskSpace>) {
        match low {
            Some(space) => self.low.insert(node, space),
            None => self.low.remove(&node),
        };
    }

    pub(super) fn is_low(&self, node: NodeId) -> bool {
        self.low.contains_key(&node)
    }

    /// Returns why this leader refuses an operation that needs `percent` of the disk limit free, if it does.
    pub(super) fn refusal(&self, raft: &Raft, percent: u64) -> Option<Refused> {
        let members = raft.membership();
        let is_below_threshold = |space: &DiskSpace| space.free_bytes < space.limit_bytes / 100 * percent;
        let low = self.low.iter().filter(|(node, space)| members.is_voter(**node) && is_below_threshold(space));
        let low: BTreeMap<NodeId, DiskSpace> = low.map(|(node, space)| (*node, *space)).collect();
        if low.is_empty() {
            return None;
        }
        // A silent follower may be down, so it does not count towards the majority that has room.
        let is_silent = |ticks: Option<u64>| ticks.is_none_or(|ticks| ticks > self.silent_ticks_max);
        let silent: Vec<_> =
            raft.followers().filter(|(_, view)| is_silent(view.last_contact_ticks_ago)).map(|(node, _)| node).collect();
        let has_space = |node| !low.contains_key(&node) && !silent.contains(&node);
        (!members.majority_of(has_space)).then(|| Refused::LowDisks(low.into_iter().collect()))
    }
}
