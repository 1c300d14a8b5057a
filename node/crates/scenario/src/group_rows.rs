//! Lets a scenario inspect the groups of a cluster that has several.

use std::collections::{BTreeMap, BTreeSet};

use raftdeck_types::{GroupId, NodeId};

use crate::words;

const STATES: [&str; 5] = ["ok", "moving", "degraded", "electing", "no-quorum"];

/// The groups of a cluster; empty if it has only one.
pub type GroupRows = BTreeMap<GroupId, GroupRow>;

/// A group as `raftdeck groups` shows it.
#[derive(Clone, Debug)]
pub struct GroupRow {
    pub leader: Option<NodeId>,
    pub replicas: BTreeSet<NodeId>,
    pub state: String,
}

/// Selects the groups that a scenario counts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum GroupFilter {
    State(String),
    On(NodeId),
    LedBy(NodeId),
}

impl GroupFilter {
    /// Parses the words after `groups`. Also returns the remaining words.
    pub(crate) fn parse<'a>(words: &'a [&'a str]) -> Result<(GroupFilter, &'a [&'a str]), String> {
        match words {
            ["on", node, rest @ ..] => Ok((GroupFilter::On(words::node(node)?), rest)),
            ["led", "by", node, rest @ ..] => Ok((GroupFilter::LedBy(words::node(node)?), rest)),
            [state, rest @ ..] if STATES.contains(state) => Ok((GroupFilter::State(state.replace('-', " ")), rest)),
            _ => Err(format!("expected {}, on NODE or led by NODE, got {:?}", STATES.join(", "), words.join(" "))),
        }
    }

    pub(crate) fn count(&self, groups: &GroupRows) -> u64 {
        let matches = |group: &&GroupRow| match self {
            GroupFilter::State(state) => group.state == *state,
            GroupFilter::On(node) => group.replicas.contains(node),
            GroupFilter::LedBy(node) => group.leader == Some(*node),
        };
        groups.values().filter(matches).count() as u64
    }
}

pub(crate) fn leader(groups: &GroupRows, id: GroupId) -> Result<NodeId, String> {
    groups.get(&id).ok_or_else(|| format!("there is no {id}"))?.leader.ok_or_else(|| format!("{id} has no leader"))
}

/// Returns the group's first replica that is not the leader.
pub(crate) fn follower(groups: &GroupRows, id: GroupId) -> Result<NodeId, String> {
    let leader = leader(groups, id)?;
    groups[&id].replicas.iter().copied().find(|node| *node != leader).ok_or_else(|| format!("{id} has no follower"))
}
