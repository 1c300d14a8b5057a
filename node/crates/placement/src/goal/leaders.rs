//! Balances the leaders of the groups over the nodes. To the flow network, a leader is a group's only replica.

use std::collections::BTreeMap;

use raftdeck_raft::{GroupId, NodeId};

use super::{PINNED, TRANSFER, UNWANTED, assign};
use crate::{Observed, State, Table};

/// Returns which replica of each group should lead.
pub(crate) fn balanced(table: &Table, observed: &Observed) -> BTreeMap<GroupId, NodeId> {
    let leaders = assign(table, table.groups.keys().map(|id| (*id, 1)), |id, node| {
        let group = &table.groups[&id];
        let cost = match (table.nodes[&node].state, observed.is_responsive(node)) {
            (State::Active, true) => 0,
            (_, true) => UNWANTED,
            (_, false) => 2 * UNWANTED,
        };
        if node == group.leader {
            return Some(if group.is_pinned { cost - PINNED } else { cost });
        }
        (group.replicas.contains(&node) && observed.has_quorum(id, group)).then_some(cost + TRANSFER)
    });
    leaders.into_iter().filter_map(|(id, nodes)| Some((id, *nodes.first()?))).collect()
}
