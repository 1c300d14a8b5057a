//! The cluster as a whole, put together from what each node reports of itself and its links.
//!
//! - A node that the console cannot reach still counts as up while another node hears it.
//! - A link counts as broken when either end reports it.
//! - A leader is *stale* when a higher term is effective, when it cannot reach a majority, or while it is frozen.

use std::collections::BTreeSet;

use raftdeck_control::cluster::{
    groups::{Group, stalled_ms},
    quorum::{Network, Nodes, Voters, broken_links, hears, is_frozen, is_resyncing},
    terms::{self, Report},
};
use raftdeck_shared::{
    ids::{NodeId, Term},
    wire::{LinkState, QueueStatus, Role},
};
use raftdeck_types::ordered::Collect as _;

use super::{fact::Slot, node::Node, status::Status};

/// A status that comes sooner after the last one of another node may be from before that node's end.
const REPORTS_APART_MS: u64 = 2_000;

#[derive(Clone, Debug, Default)]
pub struct Overview {
    pub network: Network,
    /// The leader that can commit.
    pub leader: Option<Slot>,
    /// The commit index stands still, although entries are pending or there is no leader.
    pub is_stalled: bool,
    pub stale: BTreeSet<Slot>,
    /// That of the leader, or else the highest of the live nodes; if none is live, the highest that is known.
    pub term: Term,
    /// Of a partition, the largest first.
    pub sides: Vec<Nodes>,
    /// Of all groups.
    pub jobs: QueueStatus,
    pub commit: u64,
    /// The worst first. The other fields are about the selected one.
    pub groups: Vec<Group>,
}

impl Overview {
    pub fn of(nodes: &[Node], groups: Vec<Group>, jobs: QueueStatus) -> Overview {
        let live = nodes.iter().filter_map(Node::live_status);
        let known = || nodes.iter().filter_map(Node::last_status);
        let leader = leader(nodes);
        let live_term = match leader {
            Some(_) => effective_term(nodes),
            None => live.clone().map(|status| status.term).max(),
        };
        let network = Network::of_group(voters(nodes), live.clone().map(|status| &**status));
        Overview {
            is_stalled: stalled_ms(&network.voters, live.map(|status| &**status)).is_some(),
            sides: network.sides(),
            network,
            leader,
            groups,
            stale: claims(nodes).filter(|(_, leads)| !leads).map(|(slot, _)| slot).collect_set(),
            term: Term(live_term.or_else(|| known().map(|status| status.term).max()).unwrap_or_default()),
            jobs,
            commit: known().map(|status| status.commit).max().unwrap_or_default(),
        }
    }

    /// The side of a partition that a node is on.
    pub fn side(&self, node: &Node) -> Option<usize> {
        self.sides.iter().position(|side| node.id.is_some_and(|id| side.contains(&id)))
    }

    pub fn up(&self, id: NodeId) -> bool {
        self.network.up.contains(&id)
    }
}

/// The leader that can commit. It is needed after each status, so this does without the whole network.
pub fn leader(nodes: &[Node]) -> Option<Slot> {
    claims(nodes).find(|(_, leads)| *leads).map(|(slot, _)| slot).or_else(|| unreachable_leader(nodes))
}

fn effective_term(nodes: &[Node]) -> Option<u64> {
    terms::effective(&voters(nodes), nodes.iter().filter_map(Node::live_status).map(|status| Report::of_status(status)))
}

/// A leader that only this console cannot reach: a majority goes on hearing it.
fn unreachable_leader(nodes: &[Node]) -> Option<Slot> {
    let term = effective_term(nodes)?;
    let newest = nodes.iter().filter_map(Node::live_status).find(|status| status.term == term && status.leader != 0)?;
    let at = nodes.iter().position(|node| node.id == Some(NodeId(newest.leader)) && node.live_status().is_none())?;
    let reported_ms = |node: &Node| node.status.as_ref().map(|(_, time)| time.run_ms);
    let informed_from_ms = reported_ms(&nodes[at]).map(|ms| ms + REPORTS_APART_MS);
    let informed = nodes.iter().filter(|node| reported_ms(node) > informed_from_ms).filter_map(Node::live_status);
    let follows =
        |status: &&Status| status.term == newest.term && status.leader == newest.leader && hears(status, newest.leader);
    let followers: Nodes = informed.filter(follows).map(Status::id).collect_set();
    let has_majority = voters(nodes).majority(|voter| voter.0 == newest.leader || followers.contains(&voter));
    (has_majority && !followers.is_empty()).then_some(Slot(at))
}

/// The status to take jobs from: that of the leader, or else of the node that has applied most.
pub fn most_applied(nodes: &[Node], leader: Option<Slot>) -> Option<&Status> {
    let leader = leader.and_then(|slot| nodes.get(slot.0)?.last_status());
    leader.or_else(|| nodes.iter().filter_map(Node::last_status).max_by_key(|status| status.applied))
}

/// The live nodes that claim to lead, each with whether it does: its term is effective, and it reaches a majority.
fn claims(nodes: &[Node]) -> impl Iterator<Item = (Slot, bool)> {
    let live = || nodes.iter().enumerate().filter_map(|(at, node)| Some((Slot(at), node.live_status()?)));
    let term = effective_term(nodes).unwrap_or_default();
    live().filter(|(_, status)| status.role() == Role::Leader).map(move |(slot, status)| {
        let leads = status.term == term
            && !is_frozen(status)
            && voters(nodes).majority(|voter| reaches(nodes, status.id(), voter));
        (slot, leads)
    })
}

/// Whether a live node has a direct link to a voter and both can vote, as [`Network`] has it.
fn reaches(nodes: &[Node], node: NodeId, voter: NodeId) -> bool {
    let live = || nodes.iter().filter_map(Node::live_status);
    let is_connected =
        |status: &Status| status.peers.iter().any(|peer| peer.node == voter.0 && peer.link() == LinkState::Up);
    let is_up = live().any(|status| status.id() == voter || is_connected(status));
    let breaks =
        |at: NodeId, to: NodeId| live().any(|status| status.id() == at && broken_links(status).any(|peer| peer == to));
    let is_frozen = live().any(|status| status.id() == voter && is_frozen(status));
    let commit = live().map(|status| status.commit).max().unwrap_or_default();
    let has_no_vote =
        live().any(|status| [node, voter].contains(&status.id()) && is_resyncing(status.damaged, status.last, commit));
    !has_no_vote && (voter == node || (is_up && !is_frozen && !breaks(node, voter) && !breaks(voter, node)))
}

/// The voters, as the node with the newest log reports them: a membership holds from the moment it is in the log.
fn voters(nodes: &[Node]) -> Voters {
    let statuses = nodes.iter().filter_map(Node::last_status);
    let newest = statuses.filter(|status| !status.voters.is_empty()).max_by_key(|status| status.log_end());
    newest.map_or_else(
        || Voters { current: nodes.iter().filter_map(|node| node.id).collect_set(), outgoing: Nodes::new() },
        Status::voters,
    )
}
