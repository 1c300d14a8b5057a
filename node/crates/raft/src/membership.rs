//! The members of a group: voters, learners, and the joint membership between two sets of voters (paper 6, thesis 4.3).
//!
//! A change from one set of voters to any other passes through a *joint* membership: while it is in force, a majority
//! of the old set *and* a majority of the new set must agree, to elect a leader as well as to commit. So there is no
//! moment at which two majorities could decide without sharing a node.
//!
//! A membership is an entry of the log and is in force from the moment it is *appended*; a truncation puts the one
//! before it back in force (thesis 4.1). Implementations that wait until it is applied need three more rules to be
//! safe.
//!
//! Each member is bound to its data directory: messages from another directory under the same node id do not count. A
//! node that lost its disk therefore takes no part until the leader has added it again as a learner.
//!
//! Invariants:
//! - there is at least one voter;
//! - no node is both voter and learner, except one that is changing from voter to learner: it still votes with
//!   `outgoing`;
//! - two memberships that follow each other in a log share a majority: either their voters are the same, or one of them
//!   is joint and contains the voters of the other.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::{
    NodeId, StorageId,
    quorum::{self, Tally},
};

/// A member that receives the log and has no vote.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Learner {
    /// The leader makes it a voter when it has caught up.
    pub promote: bool,
    /// The data directory it is bound to; `None` until the leader has heard from it.
    pub storage: Option<StorageId>,
}

/// The members of a group as of one entry of the log.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Membership {
    /// The nodes that vote.
    pub voters: BTreeSet<NodeId>,
    /// In a joint membership, the voters before the change; otherwise empty.
    pub outgoing: BTreeSet<NodeId>,
    /// Members without a vote. A member of `outgoing` may be here already, bound to another directory.
    pub learners: BTreeMap<NodeId, Learner>,
    /// The data directory that each voter is bound to; no entry until the leader has heard from the voter.
    pub storages: BTreeMap<NodeId, StorageId>,
    /// The addresses of members, which only the transport reads; no entry if the address is in the cluster file.
    pub addresses: BTreeMap<NodeId, Bytes>,
}

impl Membership {
    /// A membership of these voters.
    #[must_use]
    pub fn of(voters: impl IntoIterator<Item = NodeId>) -> Membership {
        Membership { voters: voters.into_iter().collect(), ..Membership::default() }
    }

    /// Whether two sets of voters must agree.
    #[must_use]
    pub fn is_joint(&self) -> bool {
        !self.outgoing.is_empty()
    }

    /// Whether a node votes, in either set.
    #[must_use]
    pub fn is_voter(&self, node: NodeId) -> bool {
        self.voters.contains(&node) || self.outgoing.contains(&node)
    }

    /// Whether a node is a voter or a learner.
    #[must_use]
    pub fn contains(&self, node: NodeId) -> bool {
        self.is_voter(node) || self.learners.contains_key(&node)
    }

    /// All voters and learners, in order.
    #[must_use]
    pub fn members(&self) -> BTreeSet<NodeId> {
        self.voters.iter().chain(&self.outgoing).chain(self.learners.keys()).copied().collect()
    }

    /// Whether a vote or acknowledgement of a node counts when it comes from this data directory.
    #[must_use]
    pub fn counts(&self, node: NodeId, storage: StorageId) -> bool {
        self.is_voter(node) && self.storages.get(&node).is_none_or(|bound| *bound == storage)
    }

    /// Whether a node is a member, as voter or learner, with this data directory.
    #[must_use]
    pub fn admits(&self, node: NodeId, storage: StorageId) -> bool {
        let as_learner = self.learners.get(&node).is_some_and(|l| l.storage.is_none_or(|bound| bound == storage));
        as_learner || self.counts(node, storage)
    }

    /// Whether a majority of the voters satisfies a condition; in a joint membership, a majority of each set.
    #[must_use]
    pub fn majority_of(&self, condition: impl Fn(NodeId) -> bool) -> bool {
        let holds =
            |set: &BTreeSet<NodeId>| set.iter().filter(|node| condition(**node)).count() >= quorum::majority(set.len());
        holds(&self.voters) && (!self.is_joint() || holds(&self.outgoing))
    }

    /// Whether there is a majority without any one voter, which could resync that voter if it lost its data.
    #[must_use]
    pub fn can_resync(&self) -> bool {
        self.voters.iter().all(|voter| self.majority_of(|node| node != *voter))
    }

    /// The highest value that a majority of the voters has reached; in a joint membership, a majority of each set.
    #[must_use]
    pub fn reached<T: Ord + Copy>(&self, value_of: impl Fn(NodeId) -> T) -> T {
        let reached = |set: &BTreeSet<NodeId>| quorum::reached_by_majority(set.iter().copied().map(&value_of));
        if self.is_joint() { reached(&self.voters).min(reached(&self.outgoing)) } else { reached(&self.voters) }
    }

    /// The result of an election so far. In a joint membership it must be won in both sets, and is lost when it is lost
    /// in one.
    pub(crate) fn tally(&self, votes: &BTreeMap<NodeId, bool>) -> Tally {
        let incoming = quorum::tally(&self.voters, votes);
        if !self.is_joint() {
            return incoming;
        }
        match (incoming, quorum::tally(&self.outgoing, votes)) {
            (Tally::Lost, _) | (_, Tally::Lost) => Tally::Lost,
            (Tally::Won, Tally::Won) => Tally::Won,
            (Tally::Open, _) | (_, Tally::Open) => Tally::Open,
        }
    }

    /// The membership to append now in order to get from this one to `next`: a joint one if the voters change, which
    /// the leader ends when it is committed; otherwise `next` itself.
    pub(crate) fn towards(&self, next: Membership) -> Membership {
        assert!(!self.is_joint() && !next.is_joint(), "a change begins and ends outside a joint membership");
        let outgoing = if self.voters == next.voters { BTreeSet::new() } else { self.voters.clone() };
        Membership { outgoing, ..next }.completed_from(self)
    }

    /// The membership that ends this joint one: the new voters alone.
    pub(crate) fn after_joint(&self) -> Membership {
        Membership { outgoing: BTreeSet::new(), ..self.clone() }.completed_from(self)
    }

    /// Adds the directories and addresses that were known before, and removes those of nodes that are no longer
    /// members.
    fn completed_from(mut self, before: &Membership) -> Membership {
        for (node, storage) in &before.storages {
            self.storages.entry(*node).or_insert(*storage);
        }
        for (node, address) in &before.addresses {
            self.addresses.entry(*node).or_insert_with(|| address.clone());
        }
        let (members, voters, outgoing) = (self.members(), &self.voters, &self.outgoing);
        self.storages.retain(|node, _| voters.contains(node) || outgoing.contains(node));
        self.addresses.retain(|node, _| members.contains(node));
        self
    }
}

#[cfg(test)]
mod tests {
    use proptest::{collection::btree_set, prelude::*};

    use super::*;
    use crate::{Index, model::always_meet};

    const NODES: u64 = 5;

    #[test]
    fn it_takes_three_voters_to_resync_one() {
        assert_eq!([1, 2, 3].map(|count| Membership::of((1..=count).map(NodeId)).can_resync()), [false, false, true]);
    }

    fn set(of: impl Strategy<Value = usize>) -> impl Strategy<Value = BTreeSet<NodeId>> {
        of.prop_flat_map(|size| btree_set((1..=NODES).prop_map(NodeId), size))
    }

    /// Any voters, joint or not.
    fn any_membership() -> impl Strategy<Value = Membership> {
        (set(1..6usize), set(0..6usize)).prop_map(|(voters, outgoing)| Membership {
            voters,
            outgoing,
            ..Membership::default()
        })
    }

    /// By definition: more than half of the voters, of both sets if there are two.
    fn agree(membership: &Membership, granted: &BTreeSet<NodeId>) -> bool {
        let half = |set: &BTreeSet<NodeId>| 2 * set.intersection(granted).count() > set.len();
        half(&membership.voters) && (membership.outgoing.is_empty() || half(&membership.outgoing))
    }

    /// A membership to change to: voters, learners, and some data directories.
    fn any_target() -> impl Strategy<Value = Membership> {
        (set(1..5usize), set(0..4usize), any::<u8>()).prop_map(|(voters, others, disk)| {
            let learners = others.difference(&voters).map(|n| (*n, Learner { promote: true, storage: None })).collect();
            let storages = voters.iter().take(1).map(|n| (*n, StorageId(u128::from(disk)))).collect();
            Membership { voters, learners, storages, ..Membership::default() }
        })
    }

    proptest! {
        #[test]
        fn an_election_needs_more_than_half_of_each_set(membership in any_membership(), granted in set(0..6usize), refused in set(0..6usize)) {
            prop_assert_eq!(membership.majority_of(|n| granted.contains(&n)), agree(&membership, &granted));
            let missing: BTreeSet<NodeId> =
                (1..=NODES).map(NodeId).filter(|n| !granted.contains(n) && !refused.contains(n)).collect();
            let votes = refused.iter().map(|n| (*n, false)).chain(granted.iter().map(|n| (*n, true))).collect();
            let expected = if agree(&membership, &granted) {
                Tally::Won
            } else if agree(&membership, &granted.union(&missing).copied().collect()) {
                Tally::Open
            } else {
                Tally::Lost
            };
            prop_assert_eq!(membership.tally(&votes), expected);
        }

        #[test]
        fn a_value_is_reached_when_both_majorities_have_it(membership in any_membership(), at in prop::array::uniform5(0u64..6)) {
            let by = |node: NodeId| Index(at[usize::try_from(node.0 - 1).unwrap()]);
            let have = |index: u64| (1..=NODES).map(NodeId).filter(|n| by(*n) >= Index(index)).collect();
            let expected = (0..6).rev().find(|index| agree(&membership, &have(*index))).unwrap();
            prop_assert_eq!(membership.reached(by), Index(expected));
        }

        /// Any sequence of changes: majorities of neighbouring memberships share a node, and each change ends at its
        /// target.
        #[test]
        fn memberships_that_follow_each_other_share_a_node(first in any_target(), then in prop::collection::vec(any_target(), 1..6)) {
            let mut now = first;
            for next in then {
                let towards = now.towards(next.clone());
                prop_assert!(always_meet(&now, &towards), "{:?} and {:?}", now, towards);
                let arrived = if towards.is_joint() { towards.after_joint() } else { towards.clone() };
                prop_assert!(always_meet(&towards, &arrived), "{:?} and {:?}", towards, arrived);
                prop_assert_eq!((&arrived.voters, &arrived.learners), (&next.voters, &next.learners));
                prop_assert!(!arrived.is_joint());
                for (node, storage) in now.storages.iter().filter(|(n, _)| next.voters.contains(n)) {
                    prop_assert_eq!(arrived.storages.get(node), Some(next.storages.get(node).unwrap_or(storage)));
                }
                prop_assert!(arrived.storages.keys().all(|n| arrived.voters.contains(n)), "a node that does not vote is bound to a directory");
                now = arrived;
            }
        }
    }
}
