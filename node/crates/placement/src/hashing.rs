//! Placement by hashing, for comparison with the table. Each group ranks the nodes and takes the best ones.

use std::collections::{BTreeMap, BTreeSet};

use raftdeck_raft::{GroupId, NodeId};
use xxhash_rust::xxh3::xxh3_64;

use crate::{State, Table, table::Layout};

/// The number of points that each node has on the ring.
const VIRTUAL_NODES: u64 = 64;

fn hash<const N: usize>(numbers: [u64; N]) -> u64 {
    xxh3_64(numbers.map(u64::to_le_bytes).as_flattened())
}

/// Returns a pseudo-random number that is fixed for this pair of group and node.
pub(crate) fn score(group: GroupId, node: NodeId) -> u64 {
    hash([group.0, node.0])
}

/// Rendezvous hashing: ranks each node by a hash of the group and the node.
pub(crate) fn rendezvous(table: &Table) -> Layout {
    place(table, score)
}

/// Consistent hashing: ranks each node by the distance on a ring from the group to its next virtual node.
pub(crate) fn ring(table: &Table) -> Layout {
    place(table, |group, node| {
        let start = hash([group.0]);
        (0..VIRTUAL_NODES).map(|point| hash([node.0, point]).wrapping_sub(start)).fold(u64::MAX, u64::min)
    })
}

/// Places a table's groups on its active nodes. A group uses every zone once before it uses any zone twice.
fn place(table: &Table, rank: impl Fn(GroupId, NodeId) -> u64) -> Layout {
    let choose = |group, count| -> BTreeSet<NodeId> {
        let mut nodes: Vec<_> = table.nodes.iter().filter(|(_, node)| node.state == State::Active).collect();
        nodes.sort_by_cached_key(|(id, _)| rank(group, **id));
        // A node's `turn` is the number of better-ranked nodes in its zone. A stable sort by turn puts the best node of
        // every zone first, then the second best of every zone, and so on.
        let mut zone_counts = BTreeMap::new();
        let mut turn = |zone| *zone_counts.entry(zone).and_modify(|count| *count += 1).or_insert(0);
        let mut turns: Vec<_> = nodes.into_iter().map(|(id, node)| (turn(node.zone), *id)).collect();
        turns.sort_by_key(|(turn, _)| *turn);
        turns.into_iter().take(count).map(|(_, id)| id).collect()
    };
    table.groups.iter().map(|(id, group)| (*id, choose(*id, group.replicas.len()))).collect()
}
