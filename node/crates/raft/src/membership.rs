//! The members of a group: voters, learners and joint consensus (paper 6, thesis 4.3).
//!
//! Any change to the set of voters passes through a *joint* membership. While that is in effect, elections and commits
//! need both a majority of the old voters *and* a majority of the new voters. As a result, two disjoint majorities can
//! never exist at the same time.
//!
//! A membership is a log entry, and takes effect as soon as it is *appended*. Truncating the entry restores the
//! previous membership (thesis 4.1). Implementations that wait until the entry is applied need three more rules to be
//! safe.
//!
//! Each member is bound to its data directory, and messages from another directory with the same node id do not count.
//! A node that has lost its disk therefore takes no part until the leader has re-added it as a learner.
//!
//! Invariants:
//! - There is at least one voter.
//! - No node is both a voter and a learner, except that a voter being demoted still votes as part of `outgoing`.
//! - The majorities of consecutive memberships overlap: either both have the same voters, or one is joint and contains
//!   the other's voters.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::{
    NodeId, StorageId,
    quorum::{self, Tally},
};

/// A member that receives the log but does not vote.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Learner {
    /// Whether the leader should promote the learner to a voter once it has caught up.
    pub promote: bool,
    /// The data directory that the learner is bound to. `None` until the leader has heard from the learner.
    pub storage: Option<StorageId>,
}

/// The members of a group as of one entry of the log.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Membership {
    /// The nodes that vote.
    pub voters: BTreeSet<NodeId>,
    /// In a joint membership, the voters before the change; otherwise empty.
    pub outgoing: BTreeSet<NodeId>,
    /// The non-voting members. A node in `outgoing` may already be listed here, bound to a different directory.
    pub learners: BTreeMap<NodeId, Learner>,
    /// The data directory that each voter is bound to; no entry until the leader has heard from the voter.
    pub storages: BTreeMap<NodeId, StorageId>,
    /// The members' addresses, used only by the transport. Addresses that come from the cluster file are omitted.
    pub addresses: BTreeMap<NodeId, Bytes>,
}

impl Membership {
    /// Creates a membership with these voters and no learners.
    #[must_use]
    pub fn from_voters(voters: impl IntoIterator<Item = NodeId>) -> Membership {
        Membership { voters: voters.into_iter().collect(), ..Membership::default() }
    }

    /// Returns whether this is a joint membership, in which both sets of voters must agree.
    #[must_use]
    pub fn is_joint(&self) -> bool {
        !self.outgoing.is_empty()
    }

    /// Returns whether `node` is in either set of voters.
    #[must_use]
    pub fn is_voter(&self, node: NodeId) -> bool {
        self.voters.contains(&node) || self.outgoing.contains(&node)
    }

    /// Returns whether `node` is a voter or a learner.
    #[must_use]
    pub fn contains(&self, node: NodeId) -> bool {
        self.is_voter(node) || self.learners.contains_key(&node)
    }

    /// Returns all voters and learners.
    #[must_use]
    pub fn members(&self) -> BTreeSet<NodeId> {
        self.voters.iter().chain(&self.outgoing).chain(self.learners.keys()).copied().collect()
    }

    /// Returns whether votes and acknowledgements from this node and data directory count towards a majority.
    #[must_use]
    pub fn counts(&self, node: NodeId, storage: StorageId) -> bool {
        self.is_voter(node) && self.storages.get(&node).is_none_or(|bound| *bound == storage)
    }

    /// Returns whether `node` is a voter or learner that may use this data directory.
    #[must_use]
    pub fn admits(&self, node: NodeId, storage: StorageId) -> bool {
        let as_learner = self.learners.get(&node).is_some_and(|l| l.storage.is_none_or(|bound| bound == storage));
        as_learner || self.counts(node, storage)
    }

    /// Returns whether a majority of the voters satisfies `condition`. A joint membership needs a majority of each set.
    #[must_use]
    pub fn majority_of(&self, condition: impl Fn(NodeId) -> bool) -> bool {
        let holds =
            |set: &BTreeSet<NodeId>| set.iter().filter(|node| condition(**node)).count() >= quorum::majority(set.len());
        holds(&self.voters) && (!self.is_joint() || holds(&self.outgoing))
    }

    /// Returns the highest value that a majority of the voters has reached (of each set, in a joint membership).
    #[must_use]
    pub fn majority_value<T: Ord + Copy>(&self, value_of: impl Fn(NodeId) -> T) -> T {
        let reached = |set: &BTreeSet<NodeId>| quorum::reached_by_majority(set.iter().copied().map(&value_of));
        if self.is_joint() { reached(&self.voters).min(reached(&self.outgoing)) } else { reached(&self.voters) }
    }

    /// Returns the result of an election so far. In a joint membership, the candidate must win in both sets.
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

    /// Returns the membership to append in order to move to `next`. If the voters change, this is a joint membership,
    /// which the leader leaves once it is committed. Otherwise it is `next` itself.
    pub(crate) fn transition_to(&self, next: Membership) -> Membership {
        assert!(!self.is_joint() && !next.is_joint(), "a change begins and ends outside a joint membership");
        let outgoing = if self.voters == next.voters { BTreeSet::new() } else { self.voters.clone() };
        Membership { outgoing, ..next }.inherit_bindings(self)
    }

    /// Returns the membership that follows this joint one, with only the new voters.
    pub(crate) fn after_joint(&self) -> Membership {
        Membership { outgoing: BTreeSet::new(), ..self.clone() }.inherit_bindings(self)
    }

    /// Carries over the directories and addresses from `before`, and drops those that are no longer needed.
    fn inherit_bindings(mut self, before: &Membership) -> Membership {
        for (node, storage) in &before.storages {
            self.storages.entry(*node).or_insert(*storage);
        }
        for (node, address) in &before.addresses {
            self.addresses.entry(*node).or_insert_with(|| address.clone());
        }
        let members = self.members();
        let voters = &self.voters;
        let outgoing = &self.outgoing;
        self.storages.retain(|node, _| voters.contains(node) || outgoing.contains(node));
        self.addresses.retain(|node, _| members.contains(node));
        self
    }
}

#[cfg(test)]
mod tests {
    use proptest::{collection::btree_set, prelude::*};

    use super::*;
    use crate::{Index, model::majorities_overlap};

    const NODES: u64 = 5;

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
            prop_assert_eq!(membership.majority_value(by), Index(expected));
        }

        /// In any sequence of changes, the majorities of consecutive memberships overlap, and each target is reached.
        #[test]
        fn memberships_that_follow_each_other_share_a_node(first in any_target(), then in prop::collection::vec(any_target(), 1..6)) {
            let mut now = first;
            for next in then {
                let towards = now.transition_to(next.clone());
                prop_assert!(majorities_overlap(&now, &towards), "{:?} and {:?}", now, towards);
                let arrived = if towards.is_joint() { towards.after_joint() } else { towards.clone() };
                prop_assert!(majorities_overlap(&towards, &arrived), "{:?} and {:?}", towards, arrived);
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
