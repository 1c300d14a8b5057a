//! The Raft groups of a cluster, as its nodes describe them.
//!
//! The placement comes from the newest copy of the table. A node leads a group only if it says so itself, hears a majority, and
//! no voter has a higher term.

use std::fmt;

use raftdeck_shared::{
    ids::{GroupId, NodeId},
    wire::{GroupStatus, NodeStatus},
};

use super::quorum::{Network, Nodes, Voters, is_frozen};

/// The state of a group, from the best to the worst.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum State {
    Ok,
    /// All replicas work, and one is moving to another node.
    Moving,
    /// The group has a leader, but a replica is missing.
    Degraded,
    Electing,
    NoQuorum,
}

impl fmt::Display for State {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            State::Ok => "ok",
            State::Moving => "moving",
            State::Degraded => "degraded",
            State::Electing => "electing",
            State::NoQuorum => "no quorum",
        })
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Group {
    pub id: GroupId,
    pub leader: Option<NodeId>,
    /// The leader that the placement table names; none until there is a table.
    pub wanted_leader: Option<NodeId>,
    pub term: u64,
    pub commit: u64,
    /// The committed entries that the slowest voter lacks, of the voters that answer.
    pub behind: Option<u64>,
    pub live_jobs: u64,
    /// During a move, those before it.
    pub replicas: Nodes,
    /// The replicas that are down, damaged, or cut off from the leader.
    pub missing: Nodes,
    /// From which node to which.
    pub moving: Option<(NodeId, NodeId)>,
    pub state: State,
    /// The voters of this group, and which of them reach each other.
    pub network: Network,
}

impl Group {
    /// Whether a node has a replica of this group, or is getting one.
    pub fn uses(&self, node: NodeId) -> bool {
        self.replicas.contains(&node) || self.moving.is_some_and(|(_, to)| to == node)
    }
}

/// Returns the groups by id, from the statuses of the nodes that answer. Returns none for a cluster with one group.
pub fn of<'a>(statuses: impl IntoIterator<Item = &'a NodeStatus>) -> Vec<Group> {
    let statuses: Vec<&NodeStatus> = statuses.into_iter().collect();
    let network = Network::of(Voters::default(), statuses.iter().copied());
    let count = statuses.iter().map(|status| status.groups.len()).max().unwrap_or(0);
    GroupId::all(count).filter_map(|id| group(id, &statuses, network.clone())).collect()
}

fn group(id: GroupId, statuses: &[&NodeStatus], mut network: Network) -> Option<Group> {
    let nodes = |ids: &[u64]| ids.iter().copied().map(NodeId).collect::<Nodes>();
    let all = || statuses.iter().filter_map(|status| Some((*status, status.groups.get(id.position())?)));
    let (_, row) = all().max_by_key(|(_, own)| (own.epoch, own.replicas.len()))?;
    let (_, newest) = all().max_by_key(|(_, own)| (!own.voters.is_empty(), own.commit, own.last))?;
    let replicas = nodes(if row.replicas.is_empty() { &newest.voters } else { &row.replicas });
    let moving = row.moving.map(|moving| (NodeId(moving.from), NodeId(moving.to)));
    // A group completes a move before the table shows that.
    let has_moved = moving.is_some_and(|(_, to)| newest.voters.contains(&to.0));
    let voters = if has_moved { nodes(&newest.voters) } else { replicas.clone() };

    let is_running = |status: &NodeStatus| voters.contains(&NodeId(status.node)) && !is_frozen(status);
    let running: Vec<(NodeId, &GroupStatus)> =
        all().filter(|(status, _)| is_running(status)).map(|(status, own)| (NodeId(status.node), own)).collect();
    let term = running.iter().map(|(_, own)| own.term).max().unwrap_or(newest.term);
    let leader = running.iter().find(|(node, own)| own.term == term && own.leader == node.0 && own.in_touch);
    let leader = leader.map(|(node, _)| *node);
    let follows = |node: NodeId, own: &GroupStatus| own.in_touch && newest.voters.contains(&node.0);
    let working = running.iter().filter(|(node, own)| !own.damaged && (leader.is_none() || follows(*node, own)));
    let missing = &voters - &working.map(|(node, _)| *node).collect::<Nodes>();

    network.up.retain(|up| !running.iter().any(|(node, own)| node == up && own.damaged));
    network.voters.current = voters;
    let state = match leader {
        _ if !network.has_quorum() => State::NoQuorum,
        None => State::Electing,
        Some(_) if !missing.is_empty() => State::Degraded,
        Some(_) if moving.is_some() => State::Moving,
        Some(_) => State::Ok,
    };
    Some(Group {
        id,
        leader: leader.filter(|_| state != State::NoQuorum),
        wanted_leader: (row.wanted_leader != 0).then_some(NodeId(row.wanted_leader)),
        term,
        commit: newest.commit,
        behind: running.iter().map(|(_, own)| newest.commit.saturating_sub(own.last)).max(),
        live_jobs: newest.live_jobs,
        replicas,
        missing,
        moving,
        state,
        network,
    })
}

#[cfg(test)]
mod tests {
    use raftdeck_shared::wire::ReplicaMove;

    use super::*;

    /// Changes the statuses of four nodes, of which n1 leads n2 and n3, and returns the state and the leader.
    fn after(change: impl FnOnce(&mut Vec<NodeStatus>)) -> (State, Option<u64>) {
        let row = GroupStatus { id: 1, replicas: vec![1, 2, 3], ..GroupStatus::default() };
        let member = GroupStatus { term: 2, leader: 1, in_touch: true, voters: vec![1, 2, 3], ..row.clone() };
        let groups = [member.clone(), member.clone(), member, GroupStatus { term: 9, damaged: true, ..row }];
        let status = |(group, node)| NodeStatus { node, groups: vec![group], ..NodeStatus::default() };
        let mut statuses: Vec<NodeStatus> = groups.into_iter().zip(1..).map(status).collect();
        change(&mut statuses);
        let group = of(&statuses).remove(0);
        (group.state, group.leader.map(|node| node.0))
    }

    #[test]
    fn the_state_of_a_group_follows_from_its_replicas() {
        assert_eq!(after(|_| {}), (State::Ok, Some(1)));
        assert_eq!(after(|nodes| nodes.truncate(2)), (State::Degraded, Some(1)));
        assert_eq!(after(|nodes| nodes[1].groups[0].damaged = true), (State::Degraded, Some(1)));
        assert_eq!(after(|nodes| nodes.truncate(1)), (State::NoQuorum, None));
        assert_eq!(after(|nodes| drop(nodes.remove(0))), (State::Electing, None));
        assert_eq!(after(|nodes| nodes[1].groups[0].term = 3), (State::Electing, None));
        let moving = Some(ReplicaMove { group: 1, from: 3, to: 4 });
        let state = after(|nodes| (nodes[1].groups[0].epoch, nodes[1].groups[0].moving) = (1, moving));
        assert_eq!(state, (State::Moving, Some(1)));
    }
}
