//! Computes the health of one Raft group: its replicas, which of them work, and whether the group can commit.
//!
//! The placement table says which nodes should hold the group, and the Raft log says which nodes vote. The nodes may
//! disagree about both, so we use the newest copy of each.

use std::collections::BTreeMap;

use raftdeck_diagnosis::commits;
use raftdeck_shared::{
    describe,
    ids::{GroupId, NodeId},
    wire::{GroupStatus, NodeStatus, Role, Standing, shortfall::Reason},
};

use super::{
    leader,
    quorum::{Network, Nodes, VoteCount, Voters, is_frozen, silent_peers, stalled},
    reports::{Replica, Reports},
};

/// The state of a group, from the best to the worst.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, strum::Display)]
#[strum(serialize_all = "lowercase")]
pub enum State {
    Ok,
    /// All replicas work, and one is moving to another node.
    Moving,
    /// The group has a leader, but a replica is missing.
    Degraded,
    Electing,
    /// The group has a leader and seems to have a quorum, but its commit index is not advancing.
    Stalled,
    #[strum(serialize = "no quorum")]
    NoQuorum,
    /// All its replicas have lost their data. It serves nothing until an operator recovers it.
    Lost,
}

impl State {
    pub fn can_commit(self) -> bool {
        self < State::Electing
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Group {
    pub id: GroupId,
    /// The leader, if it can reach a majority. It may still be unreachable from this program.
    pub leader: Option<NodeId>,
    /// The preferred leader according to the placement table. `None` until a table exists.
    pub wanted_leader: Option<NodeId>,
    /// The leader's term or, without a leader, the highest term of any replica.
    pub term: u64,
    pub commit: u64,
    /// How many committed entries the slowest voter is missing. Voters that do not answer are ignored.
    pub behind: Option<u64>,
    pub live_jobs: u64,
    /// The node with the newest log, among those that answer.
    pub newest: Option<NodeId>,
    /// The voters, the learners, and the nodes in the placement table. `None` if no answering node lists them all.
    pub members: Option<Nodes>,
    /// The nodes that hold a replica. During a move, these are the nodes from before the move.
    pub replicas: Nodes,
    /// The replicas that are down, empty, damaged, or cut off from the leader.
    pub missing: Nodes,
    /// What each node that answers is to this group. It may not know that itself yet.
    pub standings: BTreeMap<NodeId, Standing>,
    /// The source and destination of the replica move in progress.
    pub moving: Option<(NodeId, NodeId)>,
    pub state: State,
    /// How long the group has gone without a commit, if it is stalled.
    pub stalled_ms: Option<u64>,
    /// The voters of this group, and which of them reach each other.
    pub network: Network,
}

impl Group {
    /// Whether a node has a replica of this group, or is getting one.
    pub fn uses(&self, node: NodeId) -> bool {
        self.replicas.contains(&node) || self.moving.is_some_and(|(_, to)| to == node)
    }

    pub fn has_quorum(&self) -> bool {
        self.state < State::NoQuorum
    }

    /// Returns how many voters the leader reaches. Without a leader, uses the node that is closest to a quorum.
    pub fn votes(&self) -> VoteCount {
        let best = self.leader.or_else(|| self.network.best_of(&self.network.voters.all()));
        best.map(|node| self.network.reachable_votes(node)).unwrap_or_default()
    }

    /// Returns a node's standing if the node answers, but lacks the data to count as a member.
    pub fn lacking_standing(&self, node: NodeId) -> Option<Standing> {
        let standing = *self.standings.get(&node)?;
        matches!(standing, Standing::Resyncing | Standing::Empty | Standing::Halted).then_some(standing)
    }

    /// Returns the word for a node that answers: its role in Raft, unless it takes no full part in this group.
    pub fn role_of(&self, status: &NodeStatus) -> &'static str {
        match self.standings.get(&NodeId(status.node)) {
            // A frozen node may still believe that it leads.
            _ if is_frozen(status) => "frozen",
            None | Some(Standing::Voter | Standing::Outside) => describe::role(status.role()),
            Some(Standing::Learner) if status.role() == Role::Leader => describe::role(Role::Leader),
            Some(standing) => describe::standing(*standing),
        }
    }

    /// Derives a group's health from the reports. `network` describes the nodes and links, which all groups share.
    pub(crate) fn of(id: GroupId, reports: &Reports<'_>, mut network: Network) -> Group {
        // Find the newest log and the newest placement table. Use an outdated log only if no current report has one.
        let all = Replica::all(&reports.current, id);
        let outdated = Replica::all(&reports.outdated, id);
        let unknown = GroupStatus::default();
        let newest = newest_log(&all);
        let log = newest.or_else(|| newest_log(&outdated)).map_or(&unknown, |replica| &replica.summary);
        let tables = all.iter().map(|replica| &*replica.summary);
        let table = tables.max_by_key(|summary| (summary.epoch, summary.replicas.len())).unwrap_or(log);

        let mut replicas = nodes(if table.replicas.is_empty() { &log.voters } else { &table.replicas });
        replicas.extend(newest.iter().flat_map(|replica| replica.awaited_voters()));
        let knows_members = newest.is_some_and(Replica::lists_learners);
        let members = knows_members.then(|| nodes(&[&log.voters[..], &log.learners, &table.replicas].concat()));
        let moving = table.moving.map(|moving| (NodeId(moving.from), NodeId(moving.to)));
        // The group's log completes a move before the placement table shows it.
        let has_moved = moving.is_some_and(|(_, to)| log.voters.contains(&to.0));
        let expected = if has_moved { nodes(&log.voters) } else { replicas.clone() };

        network.voters = voters(log, if expected.is_empty() { &reports.listed } else { &expected });
        // A voter that has lost its disk is a learner for a while. Other voters that leave are not missed.
        let leaves = |node: &NodeId| log.leaving.contains(&node.0) && (has_moved || !log.learners.contains(&node.0));
        network.awaited = &expected - &network.voters.current;
        network.awaited.retain(|node| !leaves(node));
        network.resyncing = resyncing(&all, log, &network);
        // A former leader takes the followers of its successor for stalled, until it learns of the newer term.
        let led_terms = all.iter().filter(|replica| replica.summary.leader != 0).map(|replica| replica.summary.term);
        let led_term = led_terms.max().unwrap_or(0);
        for Replica { node, report, summary, .. } in &all {
            let reported = stalled(report.status, &summary.stalled_nodes);
            network.stalled.extend(reported.filter(|stalled| stalled == node || summary.term >= led_term));
        }

        // Ignore former members, whose last term says nothing about the group. Learners and a leader that is removing
        // itself still count, because they are in touch with the group.
        let takes_part = |replica: &&Replica<'_>| expected.contains(&replica.node) || replica.summary.in_touch;
        let running = all.iter().filter(|replica| !replica.is_frozen && !replica.is_halted(log));
        let running = Vec::from_iter(running.filter(takes_part));
        let leader = leader::find(reports, &running, &network);
        network.shortfalls = shortfalls(&all, log, leader.map(|leader| leader.node));
        let highest_term = running.iter().map(|replica| replica.summary.term).max().unwrap_or(log.term);

        // A replica is missing unless it answers, stores entries, and follows the leader if there is one.
        let mut missing = expected.clone();
        let mut answering = Vec::new();
        for Replica { node, summary, .. } in running.into_iter().filter(|replica| expected.contains(&replica.node)) {
            answering.push(&**summary);
            let stores = !network.resyncing.contains(node) && !network.stalled.contains(node);
            let follows = summary.in_touch && log.voters.contains(&node.0);
            if stores && (follows || leader.is_none()) {
                missing.remove(node);
            }
        }

        let standing = |replica| standing(replica, log, &network, leader.is_some());
        let mut group = Group {
            id,
            leader: leader.map(|leader| leader.node),
            wanted_leader: (table.wanted_leader != 0).then_some(NodeId(table.wanted_leader)),
            term: leader.map_or(highest_term, |leader| leader.term),
            commit: log.commit,
            behind: answering.iter().map(|summary| log.commit.saturating_sub(summary.last)).max(),
            live_jobs: log.live_jobs,
            state: if is_lost(&all, &replicas) { State::Lost } else { State::Ok },
            newest: newest.map(|replica| replica.node),
            members,
            replicas,
            missing,
            standings: all.iter().map(|replica| (replica.node, standing(replica))).collect(),
            moving,
            stalled_ms: commits::stalled_ms(&answering),
            network,
        };
        group.update_state();
        group
    }

    /// Updates the leader, the missing replicas and the state after a predicted change to the network.
    pub(crate) fn update_from_network(&mut self) {
        self.leader.take_if(|leader| !self.network.can_lead(*leader));
        self.missing.extend(self.network.down());
        self.update_state();
    }

    fn update_state(&mut self) {
        self.state = match self.leader {
            _ if self.state == State::Lost => State::Lost,
            None if self.network.has_quorum() => State::Electing,
            None => State::NoQuorum,
            Some(_) if self.stalled_ms.is_some() => State::Stalled,
            Some(_) if !self.missing.is_empty() => State::Degraded,
            Some(_) if self.moving.is_some() => State::Moving,
            Some(_) => State::Ok,
        };
    }
}

fn nodes(ids: &[u64]) -> Nodes {
    ids.iter().copied().map(NodeId).collect()
}

/// Returns the replica with the newest log, which knows the members best: a membership applies once it is logged.
fn newest_log<'a, 'b>(replicas: &'a [Replica<'b>]) -> Option<&'a Replica<'b>> {
    let with_voters = replicas.iter().filter(|replica| !replica.summary.voters.is_empty());
    with_voters
        .max_by_key(|Replica { summary, .. }| (!summary.second_copy, summary.commit, summary.last_term, summary.last))
}

/// Returns the voters according to the log, or `expected` if the log is empty. The table alone is not enough: a replica
/// that it lists may be a learner after losing its disk.
fn voters(log: &GroupStatus, expected: &Nodes) -> Voters {
    let all = if log.last == 0 { expected.clone() } else { nodes(&log.voters) };
    if log.joining.is_empty() && log.leaving.is_empty() {
        return Voters { current: all, outgoing: Nodes::new() };
    }
    Voters { current: &all - &nodes(&log.leaving), outgoing: &all - &nodes(&log.joining) }
}

/// Returns the replicas whose votes do not count at present.
fn resyncing(all: &[Replica<'_>], log: &GroupStatus, network: &Network) -> Nodes {
    // An empty replica needs either a replica that can give it the log, or the pre-votes of all voters. A candidate
    // has had those.
    let has_log =
        |replica: &&Replica<'_>| replica.summary.last > 0 || replica.summary.leader != 0 || replica.is_candidate();
    let awaits_bootstrap = |node: NodeId| {
        let reaches_log = all.iter().filter(has_log).any(|replica| network.is_linked(node, replica.node));
        let reaches_all = network.voters.all().into_iter().all(|voter| network.is_linked(node, voter));
        !reaches_log && !reaches_all
    };
    let mut resyncing = Nodes::new();
    for replica @ Replica { node, summary, .. } in all {
        // A new data directory stays empty until the group has removed its vote and readmitted it as a learner.
        let knows_no_members = summary.voters.is_empty() && summary.replicas.is_empty();
        let has_lost_log = summary.last == 0 && (log.commit > 0 || knows_no_members);
        let lacks_data = summary.damaged || (summary.last > 0 && summary.standing() == Standing::Resyncing);
        if (summary.last == 0 && awaits_bootstrap(*node)) || lacks_data || has_lost_log || replica.is_halted(log) {
            resyncing.insert(*node);
        }
    }
    resyncing
}

/// Returns what each replica says of itself, and what the leader says of its followers.
fn shortfalls(all: &[Replica<'_>], log: &GroupStatus, leader: Option<NodeId>) -> BTreeMap<NodeId, Reason> {
    // A replica that has just found its leader does not know yet that it has the whole log.
    let has_whole_log = |GroupStatus { commit, last, last_term, .. }: &GroupStatus| {
        *commit >= log.commit || (*last_term == log.last_term && *last >= log.commit)
    };
    let mut shortfalls = BTreeMap::new();
    // A hung process keeps its connections, and takes some seconds to count as stalled.
    let timeout_ms = all.iter().map(|replica| replica.report.status.election_timeout_ms).max().unwrap_or(0);
    if let Some(leader) = all.iter().find(|replica| Some(replica.node) == leader) {
        let silent = silent_peers(leader.report.status, timeout_ms);
        let hung = silent.filter(|node| all.iter().all(|replica| replica.node != *node));
        shortfalls.extend(hung.map(|node| (node, Reason::Stalled)));
    }
    for Replica { node, summary, .. } in all {
        for shortfall in summary.shortfalls.iter().filter(|it| it.node == node.0 || leader == Some(*node)) {
            let counts = match shortfall.reason() {
                _ if shortfall.node != node.0 => true,
                Reason::Behind => leader.is_some() && !has_whole_log(summary),
                Reason::Data => false, // `resyncing` knows that there is no data to lack before the first commit.
                _ => true,
            };
            if counts {
                shortfalls.insert(NodeId(shortfall.node), shortfall.reason());
            }
        }
    }
    shortfalls
}

/// Corrects what a replica says of itself by the newest log, which it may not have received yet.
fn standing(replica: &Replica<'_>, log: &GroupStatus, network: &Network, has_leader: bool) -> Standing {
    let node = replica.node;
    let is_learner = log.learners.contains(&node.0);
    // Before the first commit, there is no data to lack.
    let lacks_data = log.commit > 0 && (network.resyncing.contains(&node) || network.awaited.contains(&node));
    if replica.is_halted(log) {
        Standing::Halted
    } else if !is_learner && !network.voters.contains(node) && !network.awaited.contains(&node) {
        Standing::Outside
    } else if lacks_data && replica.summary.last == 0 && !has_leader {
        Standing::Empty
    } else if lacks_data {
        Standing::Resyncing
    } else if network.voters.contains(node) {
        Standing::Voter
    } else {
        Standing::Learner
    }
}

/// Returns true if every replica reports that it is empty. A replica that does not answer may still have its data.
fn is_lost(all: &[Replica<'_>], replicas: &Nodes) -> bool {
    all.iter().all(|replica| replica.summary.last == 0)
        && all.iter().any(|replica| replica.summary.emptied && replicas.contains(&replica.node))
        && replicas.iter().all(|node| all.iter().any(|replica| replica.node == *node))
}

#[cfg(test)]
mod tests {
    use raftdeck_shared::wire::{LinkState, NodeStatus, PeerStatus, ReplicaMove};

    use super::*;
    use crate::health::Health;

    /// Changes the statuses of four nodes, of which n1 leads n2 and n3, and returns the state and the leader.
    fn after(change: impl FnOnce(&mut Vec<NodeStatus>)) -> (State, Option<u64>) {
        let row = GroupStatus { id: 1, replicas: vec![1, 2, 3], ..GroupStatus::default() };
        let member = GroupStatus { term: 2, leader: 1, in_touch: true, voters: vec![1, 2, 3], ..row.clone() };
        let member = GroupStatus { commit: 5, last: 5, ..member };
        let groups = [member.clone(), member.clone(), member, GroupStatus { term: 9, damaged: true, ..row }];
        let status = |(group, node)| NodeStatus { node, groups: vec![group], ..NodeStatus::default() };
        let mut statuses: Vec<NodeStatus> = groups.into_iter().zip(1..).map(status).collect();
        change(&mut statuses);
        let group = Health::of_statuses(&statuses).first().clone();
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
            for summary in nodes.iter_mut().map(|node| &mut node.groups[0]) {
                (summary.voters, summary.joining, summary.leaving) = (vec![1, 2, 3, 4], vec![4], vec![3]);
            }
        });
        assert_eq!(joint, (State::Degraded, Some(1)));
    }
}
