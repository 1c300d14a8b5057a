//! The cluster at one moment, derived from the nodes' reports by one pure function, [`Snapshot::new`].
//!
//! The command line polls the nodes for their reports, while the console streams them. Plans, lists and the diagnosis
//! all read a snapshot, so they agree on who leads, who is a member and which node to ask.

pub mod log_tail;
mod node;
pub mod node_names;
mod quorum_text;
pub mod status;

use std::sync::Arc;

use raftdeck_shared::{
    ids::{GroupId, NodeId},
    plain::plain,
};

use self::node_names::find_node;
pub use self::{
    node::{FAULTS_OFF, Node, Reach},
    status::Status,
};
use crate::health::{
    Health,
    groups::Group,
    reports::{Report, Reports},
};

#[derive(Clone, Debug, PartialEq)]
pub struct Snapshot {
    /// The nodes in the order of the cluster file, followed by members that joined later.
    pub nodes: Vec<Node>,
    pub health: Health,
    /// The selected group. Each status describes this group in detail, and has only a summary of the others.
    pub group: GroupId,
    /// Whether nodes can be started on this machine.
    pub is_local: bool,
}

impl Default for Snapshot {
    fn default() -> Snapshot {
        Snapshot::new(Vec::new(), GroupId::FIRST)
    }
}

impl Snapshot {
    pub fn new(nodes: Vec<Node>, group: GroupId) -> Snapshot {
        let mut reports = Reports::default();
        for node in &nodes {
            reports.listed.extend(node.id);
            let Some(status) = &node.last_status else { continue };
            let report = Report { status, received_ms: node.received_ms };
            if node.answers() {
                reports.current.push(report);
            } else {
                reports.outdated.push(report);
            }
        }
        let health = Health::of(&reports);
        Snapshot { nodes, health, group, is_local: false }
    }

    /// Returns a snapshot of just the selected group and its replicas, as if they were a cluster of their own.
    pub fn of_selected_group(&self) -> Snapshot {
        let mut nodes = self.nodes.clone();
        nodes.retain(|node| self.is_in(self.group, node.id) != Some(false));
        for status in nodes.iter_mut().filter_map(|node| node.last_status.as_mut()) {
            Arc::make_mut(status).forget_other_groups();
        }
        Snapshot::new(nodes, GroupId::FIRST)
    }

    pub fn node(&self, name: &str) -> Result<&Node, String> {
        find_node(&self.nodes, name, |node| node.name.clone(), |node| Some(node.id?.0))
    }

    pub fn id(&self, name: &str) -> Result<NodeId, String> {
        let node = self.node(name)?;
        node.id.ok_or_else(|| format!("{name} is not reachable, and no cluster file gives its id"))
    }

    pub fn by_id(&self, id: NodeId) -> Option<&Node> {
        self.nodes.iter().find(|node| node.id == Some(id))
    }

    /// Returns the name of a node, or its id if the name is unknown.
    pub fn name(&self, id: NodeId) -> String {
        self.by_id(id).map_or_else(|| id.to_string(), |node| node.name.clone())
    }

    pub fn names<'a>(&self, ids: impl IntoIterator<Item = &'a NodeId>, between: &str) -> String {
        ids.into_iter().map(|id| self.name(*id)).collect::<Vec<_>>().join(between)
    }

    pub fn statuses(&self) -> impl Iterator<Item = &Status> + Clone {
        self.nodes.iter().filter_map(Node::status)
    }

    /// Returns true if the cluster ends with the command that started it, as that of a demo or a lesson does.
    pub fn is_throwaway(&self) -> bool {
        let mut statuses = self.nodes.iter().filter_map(|node| node.last_status.as_ref()).peekable();
        statuses.peek().is_some() && statuses.all(|status| status.throwaway)
    }

    fn status_of(&self, id: NodeId) -> Option<&Status> {
        self.statuses().find(|status| status.id() == id)
    }

    pub fn cluster_id(&self) -> Option<String> {
        self.statuses().next().map(|status| plain(&status.cluster_id))
    }

    /// Whether a node belongs to a group. Returns `None` if the node's id or the group's members are unknown.
    pub fn is_in(&self, group: GroupId, node: Option<NodeId>) -> Option<bool> {
        Some(self.health.group(group)?.members.as_ref()?.contains(&node?))
    }

    /// Whether a node is known not to be a member. A cluster file may still list such a node.
    pub fn is_removed(&self, node: Option<NodeId>) -> bool {
        self.is_in(GroupId::FIRST, node) == Some(false)
    }

    /// The nodes that have not left. A node has left if it was removed and no longer answers.
    pub fn present(&self) -> impl Iterator<Item = &Node> {
        self.nodes.iter().filter(|node| node.answers() || !self.is_removed(node.id))
    }

    pub fn selected_group(&self) -> &Group {
        self.health.group(self.group).unwrap_or(self.health.first())
    }

    /// The status of the selected group's leader, if that node answers.
    pub fn leader(&self) -> Option<&Status> {
        self.status_of(self.selected_group().leader?)
    }

    /// Returns a leader that does not answer, if any. Other nodes only redirect to it, so requests may fail.
    pub fn unreachable_leader(&self) -> Option<&Node> {
        let leads = |id: NodeId| self.health.groups().iter().any(|group| group.leader == Some(id));
        self.nodes.iter().find(|node| !node.answers() && node.id.is_some_and(leads))
    }

    /// Returns the status of the node with the selected group's newest log, which has the latest membership.
    pub fn newest(&self) -> Option<&Status> {
        self.status_of(self.selected_group().newest?)
    }

    /// Returns the leader's status or, failing that, the status of the node that has applied the most entries.
    pub fn most_applied(&self) -> Option<&Status> {
        self.leader().or_else(|| self.statuses().max_by_key(|status| status.applied))
    }

    /// Returns the nodes that are being drained, according to the newest placement table.
    pub fn draining(&self) -> &[u64] {
        self.statuses().max_by_key(|status| status.applied).map_or(&[], |status| &status.draining)
    }

    /// Returns whether a node was drained, and has no replica left. It can be stopped without harm.
    pub fn is_drained(&self, node: Option<NodeId>) -> bool {
        let has_replica = |node| self.health.groups().iter().any(|group| group.uses(node));
        node.is_some_and(|node| self.draining().contains(&node.0) && !has_replica(node))
    }

    /// Returns the number of groups to read from. If no node answers, returns 1 so that the read fails as a whole.
    pub fn group_count(&self) -> usize {
        if self.statuses().next().is_some() { self.health.groups().len() } else { 1 }
    }

    /// Picks the node to query about a group: the leader if possible, otherwise any replica that answers.
    pub fn server(&self, id: GroupId) -> Result<&Node, String> {
        let candidates = match self.health.group(id) {
            None => Vec::new(),
            Some(_) if !self.health.has_several_groups() => Vec::from_iter(self.most_applied().map(Status::id)),
            Some(group) => group.leader.iter().chain(group.replicas.difference(&group.missing)).copied().collect(),
        };
        let answering = |id: NodeId| self.nodes.iter().find(|node| node.id == Some(id) && node.answers());
        candidates.into_iter().find_map(answering).ok_or_else(|| format!("no replica of group {} answers", id.0))
    }
}
