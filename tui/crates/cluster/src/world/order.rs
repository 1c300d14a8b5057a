//! The order of the nodes on screen: either as in the cluster file, or sorted by a column.

use std::cmp::Reverse;

use raftdeck_text::cells::natural_sort_key;

use super::{World, fact::Slot, node::Node, overview::Overview};
use crate::faults;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum By {
    /// The order of the cluster file. If a group is selected, its replicas come first.
    #[default]
    Listed,
    Name,
    Role,
    Term,
    Last,
    Lag,
    Fault,
}

impl By {
    const ALL: [By; 7] = [By::Listed, By::Name, By::Role, By::Term, By::Last, By::Lag, By::Fault];

    pub fn name(self) -> String {
        format!("{self:?}").to_lowercase()
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Order {
    pub by: By,
    pub reversed: bool,
}

impl Order {
    pub fn next(self) -> Order {
        Order { by: By::ALL[(self.by as usize + 1) % By::ALL.len()], reversed: false }
    }

    pub fn named(name: &str) -> Result<Order, String> {
        let by = By::ALL.into_iter().find(|by| by.name() == name);
        let by = by.ok_or_else(|| format!("{name:?} is no order of nodes: {}", By::ALL.map(By::name).join(", ")))?;
        Ok(Order { by, reversed: false })
    }

    /// Returns the nodes in this order. Ties keep the order of the cluster file.
    pub fn of(self, world: &World, overview: &Overview) -> Vec<Slot> {
        let mut slots: Vec<(Slot, &Node)> = world.slots().collect();
        let term = |node: &Node| node.last_status().map_or(0, |s| s.term);
        let last = |node: &Node| node.last_status().map_or(0, |s| s.last);
        let role = |node: &Node| node.last_status().map_or(0, |s| s.role);
        let faulty = |node: &Node| node.last_status().is_some_and(|s| !s.faults.is_empty());
        let follows = |slot: Slot| overview.leader != Some(slot);
        match self.by {
            By::Listed if world.has_groups() && world.selected.is_some() => {
                let votes = |node: &Node| node.id.is_some_and(|id| overview.network.voters.contains(id));
                slots.sort_by_cached_key(|(_, n)| (!votes(n), !world.has_replica(n)));
            }
            By::Listed => {}
            By::Name => slots.sort_by_key(|(_, n)| natural_sort_key(&n.name)),
            By::Role => slots.sort_by_key(|(slot, n)| (follows(*slot), !n.live(), Reverse(role(n)))),
            By::Term => slots.sort_by_key(|(_, n)| Reverse(term(n))),
            By::Last => slots.sort_by_key(|(_, n)| Reverse(last(n))),
            By::Lag => slots.sort_by_key(|(_, n)| last(n)),
            By::Fault => slots.sort_by_key(|(_, n)| (n.live(), !faulty(n))),
        }
        if self.reversed {
            slots.reverse();
        }
        slots.into_iter().map(|(slot, _)| slot).collect()
    }
}

/// Keeps the `count` most important nodes in `slots`, preserving their order. The leader, the node under the cursor and
/// nodes in trouble are dropped last.
pub fn most_important(world: &World, overview: &Overview, slots: &mut Vec<Slot>, cursor: Slot, count: usize) {
    let cursor_index = slots.iter().position(|slot| *slot == cursor).unwrap_or_default();
    let rank = |(at, slot): &(usize, Slot)| {
        let node = &world.nodes[slot.0];
        let is_cut_off = overview.side(node) > Some(0) || overview.stale.contains(slot);
        // In a partition the nodes on every side have cuts, so cuts do not count as trouble.
        let has_fault = node
            .last_status()
            .is_some_and(|status| status.faults.iter().any(|f| overview.sides.is_empty() || faults::cut(f).is_none()));
        // Rank a node by the first of these reasons that applies, and then by its distance from the cursor.
        let reasons = [
            overview.leader == Some(*slot),
            *slot == cursor,
            !node.live() && !world.has_left(node),
            is_cut_off || has_fault,
        ];
        (reasons.iter().position(|holds| *holds).unwrap_or(reasons.len()), at.abs_diff(cursor_index))
    };
    let mut ranked = Vec::from_iter(slots.iter().copied().enumerate());
    ranked.sort_by_cached_key(rank);
    ranked.truncate(count);
    slots.retain(|slot| ranked.iter().any(|(_, kept)| kept == slot));
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use raftdeck_shared::{ids::NodeId, wire};

    use super::*;
    use crate::{
        snapshot::status::Status,
        world::{fact::Time, node::Conn},
    };

    /// The displayed order of nodes of which number 9 leads and number 11 cannot be reached.
    fn order(count: u64, rows: usize) -> Vec<u64> {
        let mut world = World::default();
        for id in 1..=count {
            let mut node = Node::new(Some(NodeId(id)), format!("n{id}"), String::new());
            node.conn = if id == 11 { Conn::Connecting } else { Conn::Live };
            let role = if id == 9 { wire::Role::Leader } else { wire::Role::Follower };
            let peers = (1..=count).filter(|peer| *peer != id && *peer != 11);
            let up = |node| wire::PeerStatus { node, link: wire::LinkState::Up.into(), ..Default::default() };
            let status = wire::NodeStatus {
                node: id,
                term: 7,
                role: role.into(),
                voters: (1..=count).collect(),
                peers: peers.map(up).collect(),
                ..Default::default()
            };
            node.status = Some((Arc::new(Status::from_wire(status)), Time::default()));
            world.nodes.push(node);
        }
        let mut slots = Order::default().of(&world, &world.overview());
        most_important(&world, &world.overview(), &mut slots, Slot(0), rows);
        slots.into_iter().map(|slot| slot.0 as u64 + 1).collect()
    }

    #[test]
    fn with_many_nodes_failed_ones_and_the_leader_stay_in_view() {
        assert_eq!(order(11, 11), (1..=11).collect::<Vec<_>>(), "few nodes are in the order of their ids");
        assert_eq!(order(50, 5), [1, 2, 3, 9, 11]);
    }
}
