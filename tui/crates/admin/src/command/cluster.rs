//! What a command needs to know of the cluster. The command line asks all nodes; the console knows it already.

use raftdeck_cluster::health::{
    Health,
    groups::Group,
    quorum::{Network, Nodes},
};
use raftdeck_shared::{
    ids::{GroupId, NodeId},
    plain::plain,
};

use crate::{
    connect::{Target, View, node_names::find_node},
    failure::Failure,
};

#[derive(Clone, Debug, Default)]
pub struct Cluster {
    pub nodes: Vec<Node>,
    pub health: Health,
    /// The group that the console shows.
    pub shown_group: Option<GroupId>,
    /// Nodes can be started on this machine.
    pub is_local: bool,
    /// The local nodes that are known to have no process.
    pub stopped: Nodes,
}

#[derive(Clone, Debug)]
pub struct Node {
    pub id: Option<NodeId>,
    pub name: String,
    pub api: String,
    /// None: it does not answer.
    pub takes_faults: Option<bool>,
    /// Why the program at its address refuses this client, if that is known.
    pub refusal: Option<String>,
}

/// Maximum number of groups that a text names.
const GROUPS_NAMED_MAX: usize = 12;

pub(crate) const FAULTS_OFF: &str =
    "fault injection is off; set enable_faults = true in cluster.toml and restart the nodes";

impl Node {
    pub fn check_reachable(&self) -> Result<(), String> {
        if self.takes_faults.is_some() {
            return Ok(());
        }
        let why = self.refusal.as_ref().map(|why| format!(": {}", plain(why))).unwrap_or_default();
        Err(format!("{} is not reachable at {}{why}", self.name, self.api))
    }

    pub fn check_faults(&self) -> Result<(), String> {
        self.check_reachable()?;
        match self.takes_faults {
            Some(false) => Err(format!("{}: {FAULTS_OFF}", self.name)),
            _ => Ok(()),
        }
    }
}

impl Cluster {
    /// Asks all nodes. Fails if none answers.
    pub async fn gather(target: &Target) -> Result<Cluster, Failure> {
        Ok(Cluster::of(target, &View::gather(target).await.reached()?))
    }

    pub fn of(target: &Target, view: &View) -> Cluster {
        let refusal = |api: &str| view.unreached.iter().find(|(address, why)| address == api && why.is_refusal());
        let nodes = view.rows.iter().map(|row| Node {
            id: row.id().map(NodeId),
            name: row.name(),
            api: row.member.api.clone(),
            takes_faults: row.status.as_ref().map(|status| status.faults_enabled),
            refusal: refusal(&row.member.api).map(|(_, why)| why.detail.clone()),
        });
        let mut stopped = Nodes::new();
        if let Some(directory) = &target.directory {
            stopped.extend(
                directory.file.nodes.iter().filter(|node| directory.process(node).is_none()).map(|node| node.id),
            );
        }
        Cluster {
            stopped,
            nodes: nodes.collect(),
            health: view.health(),
            shown_group: None,
            is_local: target.directory.is_some(),
        }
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

    /// The name of a node; its number where the name is not known.
    pub fn name(&self, id: NodeId) -> String {
        self.by_id(id).map_or_else(|| id.to_string(), |node| node.name.clone())
    }

    pub fn names<'a>(&self, ids: impl IntoIterator<Item = &'a NodeId>, between: &str) -> String {
        ids.into_iter().map(|id| self.name(*id)).collect::<Vec<_>>().join(between)
    }

    /// Names the groups of a kind, if there are any.
    pub fn group_names(&self, is_meant: impl Fn(&Group) -> bool) -> Option<String> {
        group_names(&self.health, is_meant)
    }

    /// Describes the present quorum in one line.
    pub fn quorum(&self) -> String {
        self.describe_quorum(&self.health)
    }

    /// Describes the quorum of a present or predicted health in one line.
    pub fn describe_quorum(&self, health: &Health) -> String {
        if !health.has_several_groups() {
            return self.describe_voters(&health.first().network);
        }
        let all = health.groups().len();
        let kept = health.groups().iter().filter(|group| group.has_quorum()).count();
        match group_names(health, |group| !group.has_quorum()) {
            None => format!("quorum in all {all} groups"),
            Some(lost) if kept == 0 => format!("NO QUORUM in {lost}"),
            Some(lost) => format!("NO QUORUM in {lost}; quorum in {kept} of {all} groups"),
        }
    }

    /// The warning of a plan that takes a quorum away. `cause` is the subject of its sentence.
    pub fn quorum_warning(&self, cause: &str, after: &Health) -> Option<String> {
        let groups = self.group_names(|group| group.loses_quorum(after))?;
        let affected = if after.has_several_groups() { &groups } else { "the cluster" };
        Some(format!("{cause} leaves {affected} without a quorum"))
    }

    /// Says which voters are connected, whether they are enough, and which are missing.
    fn describe_voters(&self, network: &Network) -> String {
        let best = network.strongest();
        let share = network.voters.share(|voter| best.contains(&voter));
        let verdict = if network.has_quorum() { "quorum" } else { "NO QUORUM" };
        let connected = if best.is_empty() { "none".to_owned() } else { self.names(&best, " ") };
        let mut line = format!("{connected} connected: {} of {} voters, {verdict}", share.have, share.of);
        let down = network.down();
        let others: Nodes = &(&network.voters.all() - &best) - &down;
        let resyncing = &others & &network.resyncing;
        let stalled = &(&others - &resyncing) & &network.stalled;
        let apart = &(&others - &resyncing) - &stalled;
        for (nodes, what) in [(apart, "cut off"), (resyncing, "resyncing"), (stalled, "not storing"), (down, "down")] {
            if !nodes.is_empty() {
                line.push_str(&format!("; {} {what}", self.names(&nodes, " ")));
            }
        }
        line
    }
}

fn group_names(health: &Health, is_meant: impl Fn(&Group) -> bool) -> Option<String> {
    let meant = health.groups().iter().filter(|group| is_meant(group));
    let names = Vec::from_iter(meant.map(|group| group.id.to_string()));
    match names.len() {
        0 => None,
        all @ 2.. if all == health.groups().len() => Some(format!("all {all} groups")),
        1..=GROUPS_NAMED_MAX => Some(names.join(" ")),
        many => Some(format!("{} and {} more", names[..GROUPS_NAMED_MAX].join(" "), many - GROUPS_NAMED_MAX)),
    }
}

#[cfg(test)]
impl Cluster {
    /// A local cluster of n1, n2 and so on, of which those with a status answer and take faults.
    pub(crate) fn of_statuses(nodes: u64, statuses: &[raftdeck_shared::wire::NodeStatus]) -> Cluster {
        let node = |id| Node {
            id: Some(NodeId(id)),
            name: format!("n{id}"),
            api: format!("h:{id}"),
            takes_faults: statuses.iter().any(|status| status.node == id).then_some(true),
            refusal: None,
        };
        let nodes = (1..=nodes).map(node).collect();
        Cluster { nodes, health: Health::of_statuses(statuses), is_local: true, ..Cluster::default() }
    }
}
