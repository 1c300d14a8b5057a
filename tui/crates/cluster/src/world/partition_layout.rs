//! Decides how the console arranges its node cards during a network partition. The layout groups the nodes by their
//! side of the partition. We keep the previous layout too, so that the cards can slide to their new places.

use std::cmp::Reverse;

use raftdeck_shared::ids::NodeId;

use super::World;
use crate::health::quorum::Nodes;

/// How long a partition must last before we show it, unless a fault is injected. A node that starts or stops briefly
/// looks cut off.
const CONFIRMED_AFTER_MS: u64 = 1_500;

/// The sides of a partition, majority first, or empty if there is none. Each side starts with its most recent leader,
/// if any.
pub type Sides = Vec<Vec<NodeId>>;

#[derive(Clone, Debug, Default)]
pub struct PartitionLayout {
    pub sides: Sides,
    pub before: Sides,
    pub changed_run_ms: Option<u64>,
    partitioned_since_run_ms: Option<u64>,
}

impl World {
    pub(super) fn track_partition_layout(&mut self) {
        let now_ms = self.now.run_ms;
        let mut found = self.snapshot().selected_group().network.sides();
        // A one-way cut costs a quorum just as a partition does, but messages still cross it.
        if self.has_one_way_link(&found) {
            found.clear();
        }
        let partitioned_since_ms =
            (!found.is_empty()).then(|| self.partition_layout.partitioned_since_run_ms.unwrap_or(now_ms));
        self.partition_layout.partitioned_since_run_ms = partitioned_since_ms;
        let is_confirmed =
            |since_ms: u64| self.health().has_faults() || now_ms.saturating_sub(since_ms) >= CONFIRMED_AFTER_MS;
        let sides =
            if partitioned_since_ms.is_some_and(is_confirmed) { self.arrange_sides(found) } else { Sides::new() };
        if sides != self.partition_layout.sides {
            self.partition_layout.before = std::mem::replace(&mut self.partition_layout.sides, sides);
            self.partition_layout.changed_run_ms = Some(now_ms);
        }
    }

    /// Returns true if some link between two of the sides is cut in only one direction.
    fn has_one_way_link(&self, sides: &[Nodes]) -> bool {
        let is_one_way = |from: &NodeId, to: &NodeId| self.is_cut(*from, *to) && !self.is_cut(*to, *from);
        sides.iter().any(|side| {
            let mut others = sides.iter().flatten().filter(|other| !side.contains(other));
            others.any(|other| side.iter().any(|node| is_one_way(node, other)))
        })
    }

    /// Orders the sides for display, and assigns the nodes that are down to a side.
    fn arrange_sides(&self, mut found: Vec<Nodes>) -> Sides {
        let network = &self.snapshot().selected_group().network;
        // A side that can elect a leader comes first.
        found.sort_by_key(|side| !side.iter().any(|node| network.can_lead(*node)));
        let mut sides = Vec::from_iter(found.into_iter().map(Vec::from_iter));

        // A node that is down stays on its previous side. Otherwise it joins a side that no fault separates it from.
        for node in self.nodes.iter().filter_map(|node| node.id).filter(|node| !network.up.contains(node)) {
            let old_side = self.partition_layout.sides.iter().find(|side| side.contains(&node));
            let was_beside = |side: &Vec<NodeId>| old_side.is_some_and(|old| old.contains(&side[0]));
            let is_linked = |side: &Vec<NodeId>| side.iter().all(|other| !self.is_cut(*other, node));
            let side_index = sides.iter().position(was_beside).or_else(|| sides.iter().position(is_linked));
            sides[side_index.unwrap_or_default()].push(node);
        }
        // Sort each side by id, then move the node that led most recently to the front.
        let last_led = |node: &NodeId| self.checks.leaders.iter().rev().find(|(_, leader)| *leader == node);
        for side in &mut sides {
            side.sort_unstable();
            let newest_leader = (0..side.len()).min_by_key(|at| Reverse(last_led(&side[*at]).map(|(term, _)| *term)));
            side[..=newest_leader.unwrap_or_default()].rotate_right(1);
        }
        sides
    }
}
