//! The Raft groups of a cluster, as its nodes describe them.
//!
//! The placement comes from the newest copy of the table. A node leads a group only if it says so itself, hears a majority, and
//! is in the [effective term](terms::effective).

use std::fmt;

use raftdeck_diagnosis::commits;
use raftdeck_shared::{
    ids::{GroupId, NodeId},
    wire::{GroupStatus, NodeStatus},
};
use raftdeck_types::ordered::Collect as _;

use super::{
    quorum::{Network, Nodes, Voters, hears, is_frozen, is_resyncing, stalled},
    terms::{self, Report},
};

/// The state of a group, from the best to the worst.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum State {
    Ok,
    /// All replicas work, and one is moving to another node.
    Moving,
    /// The group has a leader, but a replica is missing.
    Degraded,
    Electing,
    /// The group has a leader and seems to have a quorum, but its commit index stands still.
    Stalled,
    NoQuorum,
    /// All its replicas have lost their data. It serves nothing until an operator recovers it.
    Lost,
}

impl State {
    pub fn can_commit(self) -> bool {
        self < State::Electing
    }
}

impl fmt::Display for State {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            State::Ok => "ok",
            State::Moving => "moving",
            State::Degraded => "degraded",
            State::Electing => "electing",
            State::Stalled => "stalled",
            State::NoQuorum => "no quorum",
            State::Lost => "lost",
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
    /// The replicas that are down, empty, damaged, or cut off from the leader.
    pub missing: Nodes,
    /// From which node to which.
    pub moving: Option<(NodeId, NodeId)>,
    pub state: State,
    /// For how long it has committed nothing although it should have.
    pub stalled_ms: Option<u64>,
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

/// The group of a node that has only one, and so does not list it.
pub fn only(status: &NodeStatus) -> GroupStatus {
    let NodeStatus { term, leader, commit, last, damaged, live_jobs, .. } = *status;
    let (id, in_touch, voters) = (GroupId::FIRST.0, leader != 0, status.voters.clone());
    let Voters { current, outgoing } = Voters::of_status(status);
    let joining = current.difference(&outgoing).filter(|_| !outgoing.is_empty()).map(|node| node.0).collect();
    let leaving = outgoing.difference(&current).map(|node| node.0).collect();
    let own = GroupStatus { id, term, leader, in_touch, commit, last, damaged, live_jobs, ..GroupStatus::default() };
    let NodeStatus { last_term, generation, second_copy, .. } = *status;
    let lacks_state = damaged && status.applied == 0 && commit > 0;
    GroupStatus {
        stalled_nodes: status.stalled_nodes.clone(),
        commit_stalled_ms: status.commit_stalled_ms,
        lacks_state,
        voters,
        joining,
        leaving,
        last_term,
        generation,
        second_copy,
        ..own
    }
}

/// As [`Group::stalled_ms`], for the group that the statuses are about.
pub fn stalled_ms<'a>(voters: &Voters, statuses: impl Iterator<Item = &'a NodeStatus>) -> Option<u64> {
    let running = statuses.filter(|status| voters.contains(NodeId(status.node)) && !is_frozen(status));
    commits::stalled_ms(&Vec::from_iter(&Vec::from_iter(running.map(only))))
}

fn group(id: GroupId, statuses: &[&NodeStatus], mut network: Network) -> Option<Group> {
    let nodes = |ids: &[u64]| ids.iter().copied().map(NodeId).collect_set();
    let all = || statuses.iter().filter_map(|status| Some((*status, status.groups.get(id.position())?)));
    let (_, row) = all().max_by_key(|(_, own)| (own.epoch, own.replicas.len()))?;
    let (_, newest) = all().max_by_key(|(_, own)| (!own.voters.is_empty(), !own.second_copy, own.commit, own.last))?;
    let replicas = nodes(if row.replicas.is_empty() { &newest.voters } else { &row.replicas });
    let moving = row.moving.map(|moving| (NodeId(moving.from), NodeId(moving.to)));
    // A group completes a move before the table shows that.
    let has_moved = moving.is_some_and(|(_, to)| newest.voters.contains(&to.0));
    let voters = if has_moved { nodes(&newest.voters) } else { replicas.clone() };

    // The log says who votes. A replica that the table lists may be a learner, after the loss of its disk.
    let voting = if newest.last == 0 { voters.clone() } else { nodes(&newest.voters) };
    let is_joint = !newest.joining.is_empty() || !newest.leaving.is_empty();
    network.voters.outgoing = if is_joint { &voting - &nodes(&newest.joining) } else { Nodes::new() };
    network.voters.current = &voting - &nodes(&newest.leaving);

    let is_running = |status: &NodeStatus| voters.contains(&NodeId(status.node)) && !is_frozen(status);
    let running: Vec<(NodeId, &GroupStatus)> =
        all().filter(|(status, _)| is_running(status)).map(|(status, own)| (NodeId(status.node), own)).collect();
    let reports = running.iter().map(|(node, own)| Report::of_group(*node, own));
    let term = terms::effective(&network.voters, reports).unwrap_or(newest.term);
    let leader = running.iter().find(|(node, own)| own.term == term && own.leader == node.0 && own.in_touch);
    let answers = |node: &NodeId| all().any(|(status, _)| status.node == node.0);
    let is_followed = |node: &NodeId| {
        let followers = all().filter(|(status, own)| {
            is_running(status) && own.term == term && own.leader == node.0 && own.in_touch && hears(status, node.0)
        });
        // Its own vote completes the majority.
        followers.count() >= (voters.len() / 2).max(1)
    };
    let silent_leader = || voters.iter().find(|node| !answers(node) && is_followed(node));
    let leader = leader.map(|(node, _)| node).or_else(silent_leader).copied();
    let follows = |node: NodeId, own: &GroupStatus| own.in_touch && newest.voters.contains(&node.0);
    // Empty replicas elect a leader only if all of them take part.
    let awaits_founder = newest.last == 0 && leader.is_none() && !voters.is_subset(&network.up);
    let resyncing = all().filter(|(_, own)| awaits_founder || is_resyncing(own.damaged, own.last, newest.commit));
    network.resyncing = resyncing.map(|(status, _)| NodeId(status.node)).collect_set();
    network.stalled = all().flat_map(|(status, own)| stalled(status, &own.stalled_nodes)).collect_set();
    // All groups of a node share one log, so an idle group would find it hanging too.
    let hanging =
        statuses.iter().filter(|status| status.groups.iter().any(|own| own.stalled_nodes.contains(&status.node)));
    network.stalled.extend(hanging.map(|status| NodeId(status.node)));
    let stalled_ms = commits::stalled_ms(&Vec::from_iter(running.iter().map(|(_, own)| *own)));
    let working =
        running.iter().filter(|(node, _)| !network.resyncing.contains(node) && !network.stalled.contains(node));
    let working = working.filter(|(node, own)| leader.is_none() || follows(*node, own));
    let missing = &voters - &working.map(|(node, _)| *node).collect_set();

    let is_emptied = all().any(|(status, own)| own.emptied && replicas.contains(&NodeId(status.node)));
    let state = match leader {
        _ if is_emptied && replicas.iter().all(answers) && all().all(|(_, own)| own.last == 0) => State::Lost,
        _ if !network.has_quorum() => State::NoQuorum,
        None => State::Electing,
        Some(_) if stalled_ms.is_some() => State::Stalled,
        Some(_) if !missing.is_empty() => State::Degraded,
        Some(_) if moving.is_some() => State::Moving,
        Some(_) => State::Ok,
    };
    Some(Group {
        id,
        leader: leader.filter(|_| state < State::NoQuorum),
        wanted_leader: (row.wanted_leader != 0).then_some(NodeId(row.wanted_leader)),
        term,
        commit: newest.commit,
        behind: running.iter().map(|(_, own)| newest.commit.saturating_sub(own.last)).max(),
        live_jobs: newest.live_jobs,
        replicas,
        missing,
        moving,
        state,
        stalled_ms,
        network,
    })
}

#[cfg(test)]
mod tests {
    use raftdeck_shared::wire::{LinkState, PeerStatus, ReplicaMove};

    use super::*;

    /// Changes the statuses of four nodes, of which n1 leads n2 and n3, and returns the state and the leader.
    fn after(change: impl FnOnce(&mut Vec<NodeStatus>)) -> (State, Option<u64>) {
        let row = GroupStatus { id: 1, replicas: vec![1, 2, 3], ..GroupStatus::default() };
        let member = GroupStatus { term: 2, leader: 1, in_touch: true, voters: vec![1, 2, 3], ..row.clone() };
        let member = GroupStatus { commit: 5, last: 5, ..member };
        let groups = [member.clone(), member.clone(), member, GroupStatus { term: 9, damaged: true, ..row }];
        let status = |(group, node)| NodeStatus { node, groups: vec![group], ..NodeStatus::default() };
        let mut statuses: Vec<NodeStatus> = groups.into_iter().zip(1..).map(status).collect();
        change(&mut statuses);
        let group = of(&statuses).remove(0);
        (group.state, group.leader.map(|node| node.0))
    }

    #[test]
    fn a_leader_that_does_not_answer_leads_while_its_followers_hear_it() {
        let heard = |ms| {
            after(|nodes| {
                nodes.drain(..2);
                for node in nodes {
                    node.peers = vec![PeerStatus {
                        node: 1,
                        link: LinkState::Up.into(),
                        heard_ms: Some(ms),
                        ..Default::default()
                    }];
                }
            })
        };
        assert_eq!([heard(20), heard(2_000)], [(State::Degraded, Some(1)), (State::Electing, None)]);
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

    #[test]
    fn a_voter_counts_only_while_it_stores_entries() {
        assert_eq!(after(|nodes| nodes[1].groups[0].stalled_nodes = vec![2]), (State::Degraded, Some(1)));
        let other_is_down = after(|nodes| {
            nodes[1].groups[0].stalled_nodes = vec![2];
            nodes.truncate(2);
        });
        assert_eq!(other_is_down, (State::NoQuorum, None));
        let unexplained = after(|nodes| {
            nodes[0].groups[0].last = 6;
            nodes[0].groups[0].commit_stalled_ms = 5_000;
        });
        assert_eq!(unexplained, (State::Stalled, Some(1)));
    }

    #[test]
    fn a_leader_goes_on_until_a_candidate_has_taken_its_majority() {
        let campaign = |node: &mut NodeStatus| {
            node.groups[0] = GroupStatus { term: 3, leader: 0, in_touch: false, ..node.groups[0].clone() };
        };
        assert_eq!(after(|nodes| campaign(&mut nodes[2])), (State::Degraded, Some(1)));
        assert_eq!(after(|nodes| nodes[1..3].iter_mut().for_each(campaign)), (State::Electing, None));
    }

    fn empty(node: &mut NodeStatus) {
        node.groups[0] = GroupStatus { id: 1, voters: vec![1, 2, 3], ..GroupStatus::default() };
    }

    #[test]
    fn only_replicas_that_can_vote_make_a_quorum() {
        assert_eq!(after(|nodes| empty(&mut nodes[2])), (State::Degraded, Some(1)));
        assert_eq!(after(|nodes| nodes[..2].iter_mut().for_each(empty)), (State::NoQuorum, None));
        let third_is_down = after(|nodes| {
            nodes.remove(2);
            nodes[..2].iter_mut().for_each(empty);
        });
        assert_eq!(third_is_down, (State::NoQuorum, None));
        let third_is_learner = after(|nodes| {
            nodes.remove(0);
            nodes[..2].iter_mut().for_each(|node| node.groups[0].voters = vec![1, 2]);
        });
        assert_eq!(third_is_learner, (State::NoQuorum, None));
    }

    #[test]
    fn two_voters_that_stay_are_a_quorum_during_a_move() {
        let joint = after(|nodes| {
            nodes.truncate(2);
            for own in nodes.iter_mut().map(|node| &mut node.groups[0]) {
                (own.voters, own.joining, own.leaving) = (vec![1, 2, 3, 4], vec![4], vec![3]);
            }
        });
        assert_eq!(joint, (State::Degraded, Some(1)));
    }
}
