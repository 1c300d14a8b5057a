//! Decides whether the cluster has a quorum, either now or after a fault or a membership change.
//!
//! A leader needs a *direct* link to a majority of the voters, itself included, because nodes do not forward messages.
//! So it is not enough that a majority is connected: a single node must reach a majority. In a chain of seven nodes,
//! all are connected, but none can lead.
//!
//! During a membership change, a leader needs a majority of both the old voters and the new voters.
//!
//! A quorum is enough for an election. A submit needs a majority that also has no *shortfall*, such as a long backlog
//! or a full disk. Whether a node is safe to stop goes by submits.
//!
//! Invariants, for every network:
//! - removing a node or a link never creates a quorum;
//! - at most one of several disjoint sides has a quorum.

use std::collections::{BTreeMap, BTreeSet};

use raftdeck_diagnosis::links::{active_faults, broken_links};
use raftdeck_shared::{
    ids::NodeId,
    wire::{LinkState, NodeStatus, fault_spec::Fault, shortfall::Reason},
};

/// A disk write this slow counts as hanging, since no client would wait for it.
const HANGING_WRITE_MS: u32 = 10_000;

/// The minimum time for which a contact counts as recent. We need this because a leader reports no election timeout.
const CONTACT_TIMEOUT_MS: u64 = 1_000;

pub type Nodes = BTreeSet<NodeId>;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Voters {
    /// The voters. During a membership change, these are the new voters.
    pub current: Nodes,
    /// The old voters during a membership change. Empty at other times.
    pub outgoing: Nodes,
}

/// A vote tally: `have` voters agree or are reachable, out of `of` voters in total.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct VoteCount {
    pub have: usize,
    pub of: usize,
}

impl VoteCount {
    pub fn needed(self) -> usize {
        self.of / 2 + 1
    }

    pub fn is_majority(self) -> bool {
        self.have >= self.needed()
    }

    /// Returns the number of votes above a majority, or a negative number if there are too few.
    fn margin(self) -> isize {
        self.have.cast_signed() - self.needed().cast_signed()
    }
}

impl Voters {
    /// Returns the voters in a node's status. Early releases report only a list of voters, not the full membership.
    pub fn of_status(status: &NodeStatus) -> Voters {
        let nodes = |ids: &[u64]| ids.iter().copied().map(NodeId).collect::<BTreeSet<_>>();
        match &status.membership {
            Some(membership) => Voters { current: nodes(&membership.voters), outgoing: nodes(&membership.outgoing) },
            None => Voters { current: nodes(&status.voters), outgoing: Nodes::new() },
        }
    }

    pub fn all(&self) -> Nodes {
        &self.current | &self.outgoing
    }

    pub fn contains(&self, node: NodeId) -> bool {
        self.current.contains(&node) || self.outgoing.contains(&node)
    }

    /// Counts the voters that match. During a membership change, returns the count of the old or new voters,
    /// whichever has the smaller margin.
    pub fn count(&self, matches: impl Fn(NodeId) -> bool) -> VoteCount {
        let share = |set: &Nodes| VoteCount { have: set.iter().filter(|node| matches(**node)).count(), of: set.len() };
        let current = share(&self.current);
        match share(&self.outgoing) {
            outgoing if outgoing.of > 0 && outgoing.margin() < current.margin() => outgoing,
            _ => current,
        }
    }

    /// Returns true if a majority matches. During a change, both the old and the new voters need a majority.
    pub fn majority(&self, matches: impl Fn(NodeId) -> bool) -> bool {
        self.count(matches).is_majority()
    }

    /// Describes what a candidate needs, such as `3 of 5 votes`.
    pub fn needed(&self) -> String {
        let needed = |set: &Nodes| format!("{} of {}", set.len() / 2 + 1, set.len());
        let current = needed(&self.current);
        if self.outgoing.is_empty() {
            return format!("{current} votes");
        }
        format!("{current} votes of the new members and {} of the old ones", needed(&self.outgoing))
    }
}

/// Returns true if a fault stops the node from processing messages. A frozen node still answers operators.
pub fn is_frozen(status: &NodeStatus) -> bool {
    active_faults(status).any(|fault| matches!(fault, Fault::Pause(_)))
}

/// Returns true if the reporting node has just heard from `node`, which is then up even if we cannot reach it.
pub fn hears(status: &NodeStatus, node: u64) -> bool {
    let peer = status.peers.iter().find(|peer| peer.node == node && peer.link() == LinkState::Up);
    peer.and_then(|peer| peer.heard_ms).is_some_and(|ms| ms < status.election_timeout_ms.max(CONTACT_TIMEOUT_MS))
}

/// Returns the peers whose links are up, but that have sent the reporting node nothing for longer than `timeout_ms`.
pub(crate) fn silent_peers(status: &NodeStatus, timeout_ms: u64) -> impl Iterator<Item = NodeId> {
    let is_silent = move |heard_ms: u64| heard_ms > timeout_ms.max(CONTACT_TIMEOUT_MS);
    let connected = status.peers.iter().filter(|peer| peer.link() == LinkState::Up);
    connected.filter(move |peer| peer.heard_ms.is_some_and(is_silent)).map(|peer| NodeId(peer.node))
}

/// Returns the nodes in `reported` that are really stalled. A peer whose link is down only seems stalled, so we leave
/// it out.
pub(crate) fn stalled(status: &NodeStatus, reported: &[u64]) -> impl Iterator<Item = NodeId> {
    let is_connected = |node: u64| status.peers.iter().any(|peer| peer.node == node && peer.link() == LinkState::Up);
    reported.iter().copied().filter(move |node| *node == status.node || is_connected(*node)).map(NodeId)
}

/// Returns true if the node's disk hangs, so that it cannot store entries for any group.
fn has_hanging_disk(status: &NodeStatus) -> bool {
    // All groups on a node share one log, so if it hangs for one group, it would hang for an idle group too.
    let hangs = status.groups.iter().any(|summary| summary.stalled_nodes.contains(&status.node));
    // An idle node may not have noticed an injected stall yet.
    let will_hang = |fault: &Fault| matches!(fault, Fault::DiskStall(stall) if stall.write_ms >= HANGING_WRITE_MS);
    hangs || active_faults(status).any(will_hang)
}

/// Which nodes are running and which links work, according to the nodes' reports.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Network {
    pub voters: Voters,
    pub up: Nodes,
    /// Nodes that run, but whose replica has no vote until a leader has resynced it.
    pub resyncing: Nodes,
    /// Members that should vote, but are learners until they have caught up.
    pub awaited: Nodes,
    /// Nodes that are connected but do not store entries. A stalled leader can still commit with the other nodes.
    pub stalled: Nodes,
    /// Nodes that could not help to commit a submit, although they may vote.
    pub shortfalls: BTreeMap<NodeId, Reason>,
    /// The broken links, each with the smaller node id first.
    cuts: BTreeSet<(NodeId, NodeId)>,
}

impl Network {
    /// Builds the network from the nodes' statuses. A node is up if it answers or another node has a link to it, unless
    /// it is frozen. A link is broken if either end says so. The voters are left empty, because they belong to a group.
    pub(crate) fn of<'a>(statuses: impl Iterator<Item = &'a NodeStatus>) -> Network {
        let mut network = Network::default();
        let mut frozen = Nodes::new();
        for status in statuses {
            let node = NodeId(status.node);
            network.up.insert(node);
            if is_frozen(status) {
                frozen.insert(node);
            }
            if has_hanging_disk(status) {
                network.stalled.insert(node);
            }
            broken_links(status).for_each(|peer| network.cut(node, peer));
            let connected = status.peers.iter().filter(|peer| peer.link() == LinkState::Up);
            network.up.extend(connected.map(|peer| NodeId(peer.node)));
        }
        network.up.retain(|node| !frozen.contains(node));
        network
    }

    pub fn cut(&mut self, a: NodeId, b: NodeId) {
        self.cuts.insert((a.min(b), a.max(b)));
    }

    /// Returns true if `from` can count on `to`: both are up and can vote, they have a link, and `to` stores entries. A
    /// node reaches itself under the same conditions.
    fn reaches(&self, from: NodeId, to: NodeId) -> bool {
        let can_vote = |node| !self.resyncing.contains(&node);
        self.is_linked(from, to) && can_vote(from) && can_vote(to) && !self.stalled.contains(&to)
    }

    /// Returns true if both nodes are up, and the link between them works.
    pub(crate) fn is_linked(&self, a: NodeId, b: NodeId) -> bool {
        self.up.contains(&a) && self.up.contains(&b) && (a == b || !self.cuts.contains(&(a.min(b), a.max(b))))
    }

    /// Counts the voters that a node can reach.
    pub fn reachable_votes(&self, node: NodeId) -> VoteCount {
        self.voters.count(|voter| self.reaches(node, voter))
    }

    /// Returns the total to show beside a count of votes. It includes the voters that the group is waiting for.
    pub fn seats(&self, votes: VoteCount) -> usize {
        votes.of.max(self.voters.current.union(&self.awaited).count())
    }

    /// Whether a node reaches enough voters to lead.
    pub fn can_lead(&self, node: NodeId) -> bool {
        self.reachable_votes(node).is_majority()
    }

    /// Returns the node among `nodes` that is closest to a quorum. Ties go to the lowest id.
    pub fn best_of(&self, nodes: &Nodes) -> Option<NodeId> {
        nodes.iter().copied().min_by_key(|node| std::cmp::Reverse(self.reachable_votes(*node).margin()))
    }

    /// Finds the voter that is closest to a quorum, and returns the voters it reaches.
    pub fn best_connected_voters(&self) -> Nodes {
        let voters = self.voters.all();
        let best = self.best_of(&voters);
        voters.into_iter().filter(|voter| best.is_some_and(|best| self.reaches(best, *voter))).collect()
    }

    pub fn has_quorum(&self) -> bool {
        self.voters.all().into_iter().any(|node| self.can_lead(node))
    }

    /// Returns the sides of a partition, largest first: sets of running nodes with no working link between them. Empty
    /// if there is no partition.
    pub fn sides(&self) -> Vec<Nodes> {
        let mut sides: Vec<Nodes> = Vec::new();
        if self.cuts.is_empty() {
            return sides;
        }
        // Find the connected components: each node merges all the sides that it has a link to.
        for &node in &self.up {
            let is_linked =
                |side: &Nodes| side.iter().any(|other| !self.cuts.contains(&(node.min(*other), node.max(*other))));
            let (linked, unlinked): (Vec<Nodes>, _) = sides.into_iter().partition(is_linked);
            sides = unlinked;
            sides.push(linked.into_iter().flatten().chain([node]).collect());
        }
        sides.sort_by_key(|side| (std::cmp::Reverse(side.len()), side.first().copied()));
        if sides.len() > 1 { sides } else { Vec::new() }
    }

    /// Returns how many more voters could help to commit a submit than it needs, or `None` if there are too few.
    pub fn spare_votes(&self) -> Option<usize> {
        let helps = |leader, voter| self.reaches(leader, voter) && !self.shortfalls.contains_key(&voter);
        let margins =
            self.voters.all().into_iter().map(|leader| self.voters.count(|voter| helps(leader, voter)).margin());
        usize::try_from(margins.max()?).ok()
    }

    /// Returns true if a submit would succeed, if need be after an election.
    pub fn takes_submits(&self) -> bool {
        self.spare_votes().is_some()
    }

    /// Returns true if submits would survive the loss of any one more node.
    pub fn has_spare_vote(&self) -> bool {
        self.takes_submits() && self.voters.all().into_iter().all(|node| self.without(node).takes_submits())
    }

    /// Returns the connected voters that have a shortfall.
    pub fn short_voters(&self) -> impl Iterator<Item = (NodeId, Reason)> {
        self.best_connected_voters().into_iter().filter_map(|node| Some((node, *self.shortfalls.get(&node)?)))
    }

    pub fn down(&self) -> Nodes {
        &self.voters.all() - &self.up
    }

    /// Returns the network as it would be if `node` stopped.
    pub fn without(&self, node: NodeId) -> Network {
        let mut after = self.clone();
        after.up.remove(&node);
        after
    }

    /// Returns the network as it would be if `node` became a voter.
    pub fn with_member(&self, node: NodeId) -> Network {
        let mut after = self.clone();
        after.voters.current.insert(node);
        after.up.insert(node);
        after
    }

    /// Returns the network as it would be if `node` left the cluster.
    pub fn without_member(&self, node: NodeId) -> Network {
        let mut after = self.without(node);
        after.voters.current.remove(&node);
        after.voters.outgoing.remove(&node);
        after.awaited.remove(&node);
        after
    }
}

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;

    use proptest::prelude::*;
    use raftdeck_shared::wire::{self, FaultSpec, PauseFault, PeerStatus};

    use super::*;

    impl Network {
        /// The partitions of the network, largest first. The nodes of a partition are connected directly or through others.
        fn sides_of_voters(&self) -> Vec<Nodes> {
            let mut rest: Nodes = self.voters.all().intersection(&self.up).copied().collect();
            let mut sides = Vec::new();
            while let Some(first) = rest.pop_first() {
                let mut side = Nodes::from([first]);
                let mut queue = VecDeque::from([first]);
                while let Some(node) = queue.pop_front() {
                    let found: Vec<NodeId> = rest
                        .iter()
                        .copied()
                        .filter(|other| !self.cuts.contains(&(node.min(*other), node.max(*other))))
                        .collect();
                    for other in found {
                        rest.remove(&other);
                        side.insert(other);
                        queue.push_back(other);
                    }
                }
                sides.push(side);
            }
            sides.sort_by_key(|side| std::cmp::Reverse(side.len()));
            sides
        }

        /// Cuts every link between two sides.
        fn split(&self, a: &Nodes, b: &Nodes) -> Network {
            let mut after = self.clone();
            for x in a {
                for y in b.iter().filter(|y| *y != x) {
                    after.cut(*x, *y);
                }
            }
            after
        }
    }

    fn nodes(ids: impl IntoIterator<Item = u64>) -> Nodes {
        ids.into_iter().map(NodeId).collect()
    }

    /// Nodes 1 to `n`, all running and connected.
    fn connected(n: u64) -> Network {
        let voters = Voters { current: nodes(1..=n), outgoing: Nodes::new() };
        Network { voters, up: nodes(1..=n), ..Network::default() }
    }

    /// Regression: n5 is being removed from {n1..n5} when n3 and n4 fail. Three of the five old voters are left, but only two of
    /// the four new ones.
    #[test]
    fn a_membership_change_needs_both_majorities() {
        let five = connected(5);
        let voters = Voters { current: nodes(1..=4), outgoing: nodes(1..=5) };
        let changing = Network { voters, ..five.clone() };
        let two_dead = |network: &Network| network.without(NodeId(3)).without(NodeId(4));
        assert!(changing.has_quorum() && two_dead(&five).has_quorum());
        assert!(!two_dead(&changing).has_quorum());
        assert_eq!(two_dead(&changing).reachable_votes(NodeId(1)), VoteCount { have: 2, of: 4 });
        assert_eq!(changing.voters.needed(), "3 of 4 votes of the new members and 3 of 5 of the old ones");
        // The old voters need a majority, too: of n1, n2 and n3, only n1 is left.
        let voters = Voters { current: nodes([1, 4, 5]), outgoing: nodes([1, 2, 3]) };
        let replaced = Network { voters, ..five };
        assert!(!replaced.without(NodeId(2)).without(NodeId(3)).has_quorum());
    }

    #[test]
    fn five_nodes_tolerate_two_failures_and_not_three() {
        let five = connected(5);
        let two_lost = five.without(NodeId(1)).without(NodeId(2));
        assert!(two_lost.has_quorum());
        assert_eq!(two_lost.best_connected_voters(), nodes([3, 4, 5]));
        assert!(!two_lost.without(NodeId(3)).has_quorum());
    }

    #[test]
    fn a_frozen_node_does_not_count() {
        let up = |node| PeerStatus { node, link: LinkState::Up.into(), ..Default::default() };
        let status =
            |node: u64, faults| NodeStatus { node, peers: (1..=3).map(up).collect(), faults, ..Default::default() };
        let freeze = FaultSpec { fault: Some(Fault::Pause(PauseFault {})) };
        let frozen = status(1, vec![wire::Fault { spec: Some(freeze), ..Default::default() }]);
        let network = Network { voters: connected(3).voters, ..Network::of([status(2, Vec::new()), frozen].iter()) };
        assert_eq!(
            (network.up.clone(), network.has_quorum()),
            (nodes([2, 3]), true),
            "n3 is up, as the others have a link to it"
        );
        assert_eq!(network.reachable_votes(NodeId(2)), VoteCount { have: 2, of: 3 });
    }

    #[test]
    fn an_even_split_has_no_quorum() {
        let split = connected(4).split(&nodes([1, 2]), &nodes([3, 4]));
        assert!(!split.has_quorum());
        assert_eq!(split.sides_of_voters(), [nodes([1, 2]), nodes([3, 4])]);
        assert!(connected(5).split(&nodes([1, 2]), &nodes([3, 4, 5])).has_quorum());
    }

    #[test]
    fn a_leader_needs_direct_links_to_a_majority() {
        let mut chain = connected(7);
        for a in 1..=7 {
            for b in a + 2..=7 {
                chain.cut(NodeId(a), NodeId(b));
            }
        }
        assert_eq!(chain.sides_of_voters().len(), 1);
        assert!(!chain.has_quorum(), "no node of the chain reaches four others directly");
        let mut star = connected(3);
        star.cut(NodeId(1), NodeId(3));
        assert!(star.has_quorum());
        assert!(connected(3).has_spare_vote() && !star.has_spare_vote(), "n1 and n3 cannot do without n2");
        assert_eq!(star.best_connected_voters(), nodes([1, 2, 3]));
    }

    #[test]
    fn without_information_there_is_no_quorum() {
        assert!(!Network::default().has_quorum());
        assert!(!Network { up: Nodes::new(), ..connected(3) }.has_quorum());
    }

    fn networks() -> impl Strategy<Value = Network> {
        let cuts = proptest::collection::vec((1..8u64, 1..8u64), 0..12);
        (1..8u64, any::<u8>(), any::<u8>(), cuts).prop_map(|(n, up, outgoing, cuts)| {
            let mut net = connected(n);
            net.voters.outgoing = nodes((0..8).filter(|id| outgoing & (1 << id) != 0));
            net.up.retain(|id| up & (1 << id.0) != 0);
            for (a, b) in cuts.into_iter().filter(|(a, b)| a != b) {
                net.cut(NodeId(a), NodeId(b));
            }
            net
        })
    }

    proptest! {
        #[test]
        fn a_fault_never_creates_a_quorum(net in networks(), node in 1..8u64, side in any::<u8>()) {
            let a: Nodes = net.voters.all().into_iter().filter(|id| side & (1 << id.0) != 0).collect();
            let b: Nodes = &net.voters.all() - &a;
            prop_assert!(net.has_quorum() || !net.without(NodeId(node)).has_quorum());
            prop_assert!(net.has_quorum() || !net.split(&a, &b).has_quorum());
        }

        #[test]
        fn at_most_one_side_has_a_majority(net in networks()) {
            let enough = net.sides_of_voters().iter().filter(|side| net.voters.majority(|node| side.contains(&node))).count();
            prop_assert!(enough <= 1);
            prop_assert_eq!(net.sides_of_voters().iter().map(Nodes::len).sum::<usize>(), net.voters.all().intersection(&net.up).count());
        }
    }
}
