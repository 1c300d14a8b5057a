//! What lost nodes and links mean for a cluster with several groups.

use super::Cluster;
use crate::cluster::{groups::Group, quorum::Network};

/// Most groups that a text names.
const NAMED_MAX: usize = 12;

/// The nodes and links of a network, with the voters of a group.
pub(super) fn network(group: &Group, of: &Network) -> Network {
    let mut network = of.clone();
    (network.voters, network.up) = (group.network.voters.clone(), &of.up & &group.network.up);
    network.resyncing.clone_from(&group.network.resyncing);
    network.stalled.clone_from(&group.network.stalled);
    network
}

/// Names the groups of a kind, if there are any.
pub(super) fn names(cluster: &Cluster, is_meant: impl Fn(&Group) -> bool) -> Option<String> {
    let names: Vec<String> =
        cluster.groups.iter().filter(|group| is_meant(group)).map(|group| group.id.to_string()).collect();
    match names.len() {
        0 => None,
        all if all == cluster.groups.len() => Some(format!("all {all} groups")),
        1..=NAMED_MAX => Some(names.join(" ")),
        many => Some(format!("{} and {} more", names[..NAMED_MAX].join(" "), many - NAMED_MAX)),
    }
}

pub(super) fn without_quorum(cluster: &Cluster, after: &Network) -> Option<String> {
    names(cluster, |group| !network(group, after).has_quorum())
}

pub(super) fn losing_leader(cluster: &Cluster, after: &Network) -> Option<String> {
    names(cluster, |group| group.leader.is_some_and(|leader| !network(group, after).can_lead(leader)))
}

pub(super) fn describe(cluster: &Cluster, after: &Network) -> String {
    let (all, kept) =
        (cluster.groups.len(), cluster.groups.iter().filter(|group| network(group, after).has_quorum()).count());
    match without_quorum(cluster, after) {
        None => format!("quorum in all {all} groups"),
        Some(lost) if kept == 0 => format!("NO QUORUM in {lost}"),
        Some(lost) => format!("NO QUORUM in {lost}; quorum in {kept} of {all} groups"),
    }
}

/// A line for the output of a command, if a group has no quorum after it.
pub(super) fn warning(cluster: &Cluster, after: &Network) -> String {
    without_quorum(cluster, after).map_or_else(String::new, |_| format!("\n{}", describe(cluster, after)))
}
