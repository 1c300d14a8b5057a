//! Majority arithmetic. Raft's safety rests on the fact that any two majorities share a node.

use std::collections::{BTreeMap, BTreeSet};

use crate::NodeId;

/// Returns the size of a majority of `voters` nodes.
#[must_use]
pub fn majority(voters: usize) -> usize {
    voters / 2 + 1
}

/// Returns the highest value that a majority of the voters has reached, given each voter's value.
pub(crate) fn reached_by_majority<T: Ord + Copy>(reached: impl Iterator<Item = T>) -> T {
    let mut sorted: Vec<T> = reached.collect();
    assert!(!sorted.is_empty(), "a group without voters has no majority");
    sorted.sort_unstable_by(|a, b| b.cmp(a));
    sorted[majority(sorted.len()) - 1]
}

/// The result of an election so far.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Tally {
    /// A majority granted its votes.
    Won,
    /// Too many voters have refused for the candidate to win.
    Lost,
    /// More votes are needed.
    Open,
}

/// Counts the votes of an election: `true` is granted, `false` refused. Votes of nodes that are not voters are ignored.
pub(crate) fn tally(voters: &BTreeSet<NodeId>, votes: &BTreeMap<NodeId, bool>) -> Tally {
    let count = |granted: bool| votes.iter().filter(|(node, vote)| voters.contains(node) && **vote == granted).count();
    let needed = majority(voters.len());
    if count(true) >= needed {
        Tally::Won
    } else if voters.len() - count(false) < needed {
        Tally::Lost
    } else {
        Tally::Open
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        /// Compares with the definition: the highest value that more than half of the voters have reached.
        #[test]
        fn the_value_reached_by_a_majority_is_the_highest_that_more_than_half_have(reached in prop::collection::vec(0u64..20, 1..9)) {
            let by_count = (0..20)
                .filter(|i| reached.iter().filter(|r| *r >= i).count() * 2 > reached.len())
                .max()
                .unwrap();
            prop_assert_eq!(reached_by_majority(reached.into_iter()), by_count);
        }

        /// Compares with the definition: won if a majority has granted, lost if even the missing votes cannot help.
        #[test]
        fn an_election_is_decided_only_when_no_missing_vote_can_change_it(
            voters in 1u64..8,
            votes in prop::collection::btree_map(1u64..10, any::<bool>(), 0..10),
        ) {
            let set: BTreeSet<NodeId> = (1..=voters).map(NodeId).collect();
            let cast: BTreeMap<NodeId, bool> = votes.iter().map(|(n, v)| (NodeId(*n), *v)).collect();
            let (mut granted, mut missing) = (0, 0);
            for voter in 1..=voters {
                match votes.get(&voter) {
                    Some(true) => granted += 1,
                    Some(false) => {}
                    None => missing += 1,
                }
            }
            let expected = if granted * 2 > voters {
                Tally::Won
            } else if (granted + missing) * 2 <= voters {
                Tally::Lost
            } else {
                Tally::Open
            };
            prop_assert_eq!(tally(&set, &cast), expected);
        }
    }
}
