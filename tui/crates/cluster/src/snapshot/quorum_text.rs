//! Describes the present or predicted quorum of a cluster, for previews and replies.

use std::collections::BTreeMap;

use raftdeck_shared::describe;

use super::Snapshot;
use crate::health::{
    Health,
    groups::Group,
    quorum::{Network, Nodes},
};

/// Maximum number of groups that a text names.
const GROUPS_NAMED_MAX: usize = 12;

impl Snapshot {
    pub fn group_names(&self, matches: impl Fn(&Group) -> bool) -> Option<String> {
        group_names(&self.health, matches)
    }

    pub fn quorum(&self) -> String {
        self.describe_quorum(&self.health)
    }

    /// Describes the quorum in one line. `health` may be the current health or a prediction.
    pub fn describe_quorum(&self, health: &Health) -> String {
        if !health.has_several_groups() {
            return self.describe_voters(&health.first().network);
        }
        let all = health.groups().len();
        let with_quorum = health.groups().iter().filter(|group| group.has_quorum()).count();
        match group_names(health, |group| !group.has_quorum()) {
            None => format!("quorum in all {all} groups"),
            Some(lost) if with_quorum == 0 => format!("NO QUORUM in {lost}"),
            Some(lost) => format!("NO QUORUM in {lost}; quorum in {with_quorum} of {all} groups"),
        }
    }

    /// Returns a warning if a plan would cost any group its quorum or its submits. `cause` is the subject of the
    /// sentence.
    pub fn quorum_warning(&self, cause: &str, after: &Health) -> Option<String> {
        let affected = |groups: String| if after.has_several_groups() { groups } else { "the cluster".to_owned() };
        if let Some(groups) = self.group_names(|group| group.loses_quorum(after)) {
            return Some(format!("{cause} leaves {} without a quorum", affected(groups)));
        }
        let groups = self.group_names(|group| group.loses_submits(after))?;
        Some(format!("{cause} stops submits to {}, because {}", affected(groups), self.shortfalls(after)?))
    }

    /// Says which voters are connected, but could not help to commit a submit, as in "n3 is catching up".
    pub fn shortfalls(&self, health: &Health) -> Option<String> {
        let short = BTreeMap::from_iter(health.groups().iter().flat_map(|group| group.network.short_voters()));
        let parts = short.into_iter().map(|(node, why)| format!("{} {}", self.name(node), describe::shortfall(why)));
        Some(Vec::from_iter(parts).join(", and ")).filter(|text| !text.is_empty())
    }

    /// Says which voters are connected, whether they are enough, and which are missing.
    fn describe_voters(&self, network: &Network) -> String {
        let connected_voters = network.best_connected_voters();
        let votes = network.voters.count(|voter| connected_voters.contains(&voter));
        let verdict = if network.has_quorum() { "quorum" } else { "NO QUORUM" };
        let connected =
            if connected_voters.is_empty() { "none".to_owned() } else { self.names(&connected_voters, " ") };
        let mut line = format!("{connected} connected: {} of {} voters, {verdict}", votes.have, network.seats(votes));
        // List each missing voter under one reason only: down, else resyncing, else stalled, else cut off.
        let down = network.down();
        let others: Nodes = &(&network.voters.all() - &connected_voters) - &down;
        let resyncing = &(&others & &network.resyncing) | &(&network.awaited - &network.voters.all());
        let stalled = &(&others - &resyncing) & &network.stalled;
        let cut_off = &(&others - &resyncing) - &stalled;
        for (nodes, what) in [(cut_off, "cut off"), (resyncing, "resyncing"), (stalled, "not storing"), (down, "down")]
        {
            if !nodes.is_empty() {
                line.push_str(&format!("; {} {what}", self.names(&nodes, " ")));
            }
        }
        for (node, why) in network.short_voters() {
            line.push_str(&format!("; {} {}", self.name(node), describe::shortfall(why)));
        }
        line
    }
}

fn group_names(health: &Health, matches: impl Fn(&Group) -> bool) -> Option<String> {
    let matching = health.groups().iter().filter(|group| matches(group));
    let names = Vec::from_iter(matching.map(|group| group.id.to_string()));
    match names.len() {
        0 => None,
        all @ 2.. if all == health.groups().len() => Some(format!("all {all} groups")),
        1..=GROUPS_NAMED_MAX => Some(names.join(" ")),
        many => Some(format!("{} and {} more", names[..GROUPS_NAMED_MAX].join(" "), many - GROUPS_NAMED_MAX)),
    }
}
