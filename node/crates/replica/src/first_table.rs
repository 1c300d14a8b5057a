//! The initial placement table of a cluster.

use std::collections::BTreeMap;

use raftdeck_placement::{Table, Zone};
use raftdeck_shared::cluster::ClusterFile;

/// Places the groups of a new cluster on its founders. Every founder computes the same table.
pub fn first_table(cluster: &ClusterFile) -> Result<Table, raftdeck_placement::Refusal> {
    let founders = cluster.founders().map(|node| (node.id, zone(&node.zone))).collect::<BTreeMap<_, _>>();
    Table::new(&founders, cluster.groups.count, cluster.groups.replicas)
}

/// Returns the id of a zone: a digest of its name.
pub fn zone(name: &str) -> Zone {
    Zone(raftdeck_state_machine::digest(&name))
}
