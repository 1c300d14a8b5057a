//! Counts the entries of each log in *runs*, for a cluster that commits too fast to show them one by one.
//!
//! All logs are divided at one index: the first at which they differ, or else the first of the newest term.

use std::collections::BTreeMap;

use raftdeck_shared::ids::{Index, Term};

use super::replication::{Difference, difference, log_ends, reference};
use crate::world::{World, fact::Slot, node::Node, overview::Overview};

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Runs {
    /// The first index of the second run.
    pub divide: u64,
    /// The nodes whose logs differ from `divide` on, or end before it.
    pub differing: Vec<Slot>,
    pub terms: RunTerms,
    pub commit: u64,
    pub last: u64,
    pub logs: BTreeMap<Slot, Counts>,
}

/// The terms at the edges of the runs, as far as we know them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RunTerms {
    pub before_divide: Option<Term>,
    pub at_divide: Option<Term>,
    pub last: Option<Term>,
}

/// The entries of one log. The first four counts add up to its last index.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    /// The committed entries before the divide, and those after it.
    pub older: u64,
    pub newer: u64,
    pub uncommitted: u64,
    /// The entries that differ from the leader's, and whether they are lost.
    pub conflicting: u64,
    pub is_lost: bool,
    pub last_term: Term,
    /// The match index and the next index that the leader keeps for this log.
    pub progress: Option<(u64, u64)>,
}

impl Counts {
    pub fn commit(&self) -> u64 {
        self.older + self.newer
    }

    pub fn last(&self) -> u64 {
        self.commit() + self.uncommitted + self.conflicting
    }
}

impl World {
    pub fn runs(&self, overview: &Overview) -> Runs {
        let Some(newest) = reference(self, overview) else { return Runs::default() };
        let (last, commit) = log_ends(self, overview, newest).unwrap_or_default();
        let mut first_differences = BTreeMap::new();
        for (slot, node) in self.slots() {
            if let Some(index) = self.first_difference(overview, node) {
                first_differences.insert(slot, index);
            }
        }
        let earliest_difference = first_differences.values().min().copied();
        let start_of_newest_term = newest.log.newest_term().map(|index| index.0);
        let divide = earliest_difference.or(start_of_newest_term).unwrap_or(1).max(1);
        first_differences.retain(|_, index| *index == divide);
        Runs {
            divide,
            differing: first_differences.into_keys().collect(),
            terms: RunTerms {
                before_divide: newest.log.term_at(Index(divide - 1)),
                at_divide: newest.log.term_at(Index(divide)),
                last: newest.last_status().map(|status| status.log_end().0),
            },
            commit,
            last,
            logs: self
                .slots()
                .filter_map(|(slot, node)| Some((slot, self.count_log(overview, node, divide)?)))
                .collect(),
        }
    }

    /// Returns the first index at which a member's log lacks the newest log's entry, if there is one.
    fn first_difference(&self, overview: &Overview, node: &Node) -> Option<u64> {
        if !self.has_replica(node) || self.has_left(node) {
            return None;
        }
        let own = difference(self, overview, node)?;
        if own.behind == 0 && own.conflicting == 0 {
            return None;
        }
        let last_agreeing = node.last_status()?.last - own.conflicting;
        Some(last_agreeing.saturating_add(1))
    }

    fn count_log(&self, overview: &Overview, node: &Node, divide: u64) -> Option<Counts> {
        let (last, commit) = log_ends(self, overview, node)?;
        let Difference { conflicting, is_lost, .. } = difference(self, overview, node)?;
        let agreeing = last - conflicting;
        let committed = commit.min(agreeing);
        let leader = overview.leader.and_then(|slot| self.node(slot)?.last_status());
        let peer = leader.zip(node.id).and_then(|(leader, id)| leader.peer(id));
        Some(Counts {
            older: committed.min(divide - 1),
            newer: committed.saturating_sub(divide - 1),
            uncommitted: agreeing - committed,
            conflicting,
            is_lost,
            last_term: node.last_status()?.log_end().0,
            progress: peer.map(|peer| (peer.match_index, peer.next_index)),
        })
    }
}
