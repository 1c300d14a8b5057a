//! What a command needs to know of the cluster. The command line asks all nodes; the console knows it already.

use raftdeck_shared::{
    faults::WHOLE_PPM,
    ids::{GroupId, NodeId},
    wire::{self, QueueStatus, fault_spec::Fault},
};

use crate::{
    cluster::{
        Target, View,
        groups::Group,
        quorum::{Network, Nodes},
    },
    failure::Failure,
    node_names::find_node,
    read::{
        Reader, Routes,
        queues::{self, Queue},
    },
};

#[derive(Clone, Debug, Default)]
pub struct Cluster {
    pub nodes: Vec<Node>,
    pub network: Network,
    /// Empty if there is only one.
    pub groups: Vec<Group>,
    /// The group that the console shows.
    pub shown_group: Option<GroupId>,
    pub leader: Option<NodeId>,
    /// The injected faults that have not ended. Some of them do not show in `network` yet.
    pub faults: Vec<(NodeId, Fault)>,
    /// The longest of all nodes, 0 if none is known: a fault that lasts longer costs the leader its followers.
    pub election_timeout_ms: u64,
    /// Nodes can be started on this machine.
    pub is_local: bool,
    pub queues: Vec<QueueStatus>,
}

#[derive(Clone, Debug)]
pub struct Node {
    pub id: Option<NodeId>,
    pub name: String,
    pub api: String,
    /// None: it does not answer.
    pub takes_faults: Option<bool>,
}

/// Assumed if no node says its own.
const ELECTION_TIMEOUT_MS: u64 = 1_000;

pub(crate) const FAULTS_OFF: &str =
    "fault injection is off; set enable_faults = true in cluster.toml and restart the nodes";

impl Node {
    pub fn check_reachable(&self) -> Result<(), String> {
        self.takes_faults.map(drop).ok_or_else(|| format!("{} is not reachable at {}", self.name, self.api))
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

    /// Also describes a local cluster whose nodes are all down, because they can be started.
    pub async fn for_preview(target: &Target) -> Result<Cluster, Failure> {
        let view = View::gather(target).await;
        let view = if target.directory.is_some() { view } else { view.reached()? };
        let mut cluster = Cluster::of(target, &view);
        if let Ok(read) = queues::read(&Reader::of(target)?.with_routes(Routes::of(&view)), usize::MAX).await {
            cluster.queues = read.found.iter().map(Queue::sum).collect();
        }
        Ok(cluster)
    }

    pub(super) fn of(target: &Target, view: &View) -> Cluster {
        let nodes = view.rows.iter().map(|row| Node {
            id: row.id().map(NodeId),
            name: row.name(),
            api: row.member.api.clone(),
            takes_faults: row.status.as_ref().map(|status| status.faults_enabled),
        });
        Cluster {
            nodes: nodes.collect(),
            network: view.network(),
            groups: view.groups(),
            shown_group: None,
            faults: view.statuses().flat_map(|status| Cluster::faults_of(status.node, &status.faults)).collect(),
            leader: view.leader_id().map(NodeId),
            election_timeout_ms: view.statuses().map(|status| status.election_timeout_ms).max().unwrap_or_default(),
            is_local: target.directory.is_some(),
            queues: view.queues().to_vec(),
        }
    }

    pub fn faults_of(node: u64, active: &[wire::Fault]) -> impl Iterator<Item = (NodeId, Fault)> {
        active.iter().filter_map(move |fault| Some((NodeId(node), fault.spec.as_ref()?.fault?)))
    }

    /// The network if the active faults and `further` ones do their worst.
    pub(super) fn worst_network(&self, further: &[(NodeId, Fault)]) -> Network {
        let mut network = self.network.clone();
        let timeout_ms = Some(self.election_timeout_ms).filter(|ms| *ms > 0).unwrap_or(ELECTION_TIMEOUT_MS);
        for (node, fault) in self.faults.iter().chain(further) {
            assume_worst(&mut network, *node, fault, timeout_ms);
        }
        network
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

    /// Describes a quorum in one line: the nodes that are connected, whether they are enough, and which are missing.
    pub fn describe(&self, network: &Network) -> String {
        if !self.groups.is_empty() {
            return super::group_effect::describe(self, network);
        }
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

/// Changes a network as a fault can at its worst.
fn assume_worst(network: &mut Network, at: NodeId, fault: &Fault, timeout_ms: u64) {
    match fault {
        Fault::Kill(_) | Fault::Pause(_) | Fault::DiskFull(_) | Fault::FailedFsync(_) => *network = network.without(at),
        Fault::DiskStall(stall) if u64::from(stall.write_ms) >= timeout_ms => *network = network.without(at),
        Fault::Cut(cut) => network.cut(at, NodeId(cut.peer)),
        // A leader needs the answers: a link in one direction is none.
        Fault::OneWayCut(cut) => network.cut(at, NodeId(cut.peer)),
        Fault::Link(link) if link.loss_ppm >= WHOLE_PPM || link.flap_ms > 0 => network.cut(at, NodeId(link.peer)),
        // No vote returns in time.
        Fault::Link(link) if 2 * u64::from(link.delay_ms) + u64::from(link.jitter_ms) >= timeout_ms => {
            network.cut(at, NodeId(link.peer));
        }
        Fault::Link(_) | Fault::DiskStall(_) | Fault::LowDisk(_) | Fault::Clock(_) | Fault::ElectionTimeout(_) => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_preview_counts_the_active_faults_and_a_delay_that_no_election_survives() {
        let survives_kill = |active: Fault| {
            let mut cluster =
                Cluster { faults: vec![(NodeId(2), active)], election_timeout_ms: 600, ..Cluster::default() };
            cluster.network.up = [1, 2, 3].map(NodeId).into();
            cluster.network.voters.current.clone_from(&cluster.network.up);
            cluster.worst_network(&[(NodeId(1), Fault::Kill(wire::KillFault {}))]).has_quorum()
        };
        let link =
            |delay_ms, loss_ppm| Fault::Link(wire::LinkFault { peer: 3, delay_ms, loss_ppm, ..Default::default() });
        assert!(survives_kill(link(50, 1_000)));
        for fault in [link(0, WHOLE_PPM), link(400, 0), Fault::DiskFull(Default::default())] {
            assert!(!survives_kill(fault), "{fault:?}");
        }
    }
}
