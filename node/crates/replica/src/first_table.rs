//! The placement table with which a cluster begins.

use raftdeck_placement::{Table, Zone};
use raftdeck_shared::cluster::ClusterFile;
use raftdeck_types::ordered::Collect as _;

/// Places the groups of a new cluster on its founders, each of which computes the same table.
pub fn first_table(cluster: &ClusterFile) -> Result<Table, raftdeck_placement::Refusal> {
    let founders = cluster.founders().map(|node| (node.id, zone(&node.zone))).collect_map();
    Table::new(&founders, cluster.groups.count, cluster.groups.replicas)
}

pub fn zone(name: &str) -> Zone {
    Zone(raftdeck_state_machine::digest(&name))
}
