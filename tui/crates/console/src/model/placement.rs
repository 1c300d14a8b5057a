//! The text of the placement view, which compares three ways to place the cluster's groups on its nodes.

use std::collections::{BTreeMap, BTreeSet};

use raftdeck_admin::groups::placement_text;
use raftdeck_cluster::{
    health::quorum::Nodes,
    world::{World, groups::ONE_GROUP, node::Node},
};
use raftdeck_placement::{Zone, compare_running};
use raftdeck_shared::ids::{GroupId, NodeId};

/// Three columns of this width fit into a frame of 80 cells.
const COLUMN: usize = 20;

/// Caches the text together with its input, because the controller's plan is too slow to compute for every frame.
#[derive(Clone, Debug, Default)]
pub struct Placement {
    /// The zone of each usable node, and the replicas of each group.
    input: (BTreeMap<NodeId, Zone>, BTreeMap<GroupId, Nodes>),
    pub text: String,
}

impl Placement {
    /// Returns an updated placement, or `None` if the cached text is still current.
    pub fn updated(&self, world: &World) -> Option<Placement> {
        let groups: BTreeMap<_, _> =
            world.listed_groups().iter().map(|group| (group.id, group.replicas.clone())).collect();
        if groups.is_empty() {
            let text = if world.live() == 0 { "no node answers" } else { ONE_GROUP };
            return Some(Placement { text: text.into(), ..Placement::default() });
        }
        let input = (usable_nodes(world), groups);
        if input == self.input {
            return None;
        }
        let (nodes, groups) = &input;
        let label = |node: &NodeId| {
            format!(
                "{:<5.5} has {}",
                world.name(*node),
                groups.values().filter(|replicas| replicas.contains(node)).count()
            )
        };
        let text = match compare_running(nodes, groups) {
            Ok(schemes) => {
                let last = nodes.keys().last().map(|node| world.name(*node)).unwrap_or_default();
                placement_text::text(&schemes, nodes.keys().map(label), ["a node", &format!("{last:.5}")], COLUMN)
            }
            Err(refusal) => format!("cannot compare: {refusal}"),
        };
        Some(Placement { input, text })
    }
}

/// Returns the members that are neither being drained nor being replaced, each with its zone.
fn usable_nodes(world: &World) -> BTreeMap<NodeId, Zone> {
    // Trust the node with the highest commit index in the first group that it reports.
    let newest = world.live_statuses().max_by_key(|status| status.groups.first().map(|first| first.commit));
    let is_leaving = |id: &NodeId| newest.is_some_and(|s| s.draining.contains(&id.0) || s.dead.contains(&id.0));
    let zone = |node: &Node| node.last_status().map(|status| status.zone.clone()).unwrap_or_default();
    // Number the zones by the alphabetical position of their names.
    let zones: BTreeSet<String> = world.nodes.iter().map(zone).collect();
    let members = world.nodes.iter().filter(|node| !world.removed(node));
    members
        .filter_map(|node| {
            Some((node.id.filter(|id| !is_leaving(id))?, Zone(zones.range(..zone(node)).count() as u64)))
        })
        .collect()
}
