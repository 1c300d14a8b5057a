//! Counts the entries of each log in *runs*, for a cluster that commits too fast to show them one by one.
//!
//! All logs are divided at one index: the first at which they differ, or else the first of the newest term.

use std::collections::BTreeMap;

use raftdeck_shared::ids::{Index, Term};

use super::replication::{difference, log_ends, reference};
use crate::world::{World, fact::Slot, node::Node, overview::Overview};

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Runs {
    /// The first index of the second run.
    pub divide: u64,
    /// The nodes whose logs differ from `divide` on, or end before it.
    pub differing: Vec<Slot>,
    /// The terms of the entry before `divide`, of that entry itself, and of the last one, as far as we know them.
    pub terms: [Option<Term>; 3],
    pub commit: u64,
    pub last: u64,
    pub logs: BTreeMap<Slot, Counts>,
}

/// The entries of one log. The first four counts add up to its last index.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    /// The committed entries before the divide, and those after it.
    pub older: u64,
    pub newer: u64,
    pub uncommitted: u64,
    /// The entries that the leader will overwrite.
    pub conflicting: u64,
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
        let members = || self.slots().filter(|(_, node)| self.has_replica(node) && !self.has_left(node));
        let first_difference = |node: &Node| {
            let own = difference(self, overview, node).filter(|own| own.behind > 0 || own.conflicting > 0)?;
            Some((node.last_status()?.last - own.conflicting).saturating_add(1))
        };
        let differences = Vec::from_iter(members().filter_map(|(slot, node)| Some((first_difference(node)?, slot))));
        let first = differences.iter().map(|(index, _)| *index).min();
        let divide = first.or(newest.log.newest_term().map(|index| index.0)).unwrap_or(1).max(1);

        let counts = |node: &Node| {
            let (last, commit) = log_ends(self, overview, node)?;
            let conflicting = difference(self, overview, node)?.conflicting;
            let commit = commit.min(last - conflicting);
            let leader = overview.leader.and_then(|slot| self.node(slot)?.last_status());
            let peer = leader.zip(node.id).and_then(|(leader, id)| leader.peer(id));
            Some(Counts {
                older: commit.min(divide - 1),
                newer: commit.saturating_sub(divide - 1),
                uncommitted: last - conflicting - commit,
                conflicting,
                last_term: node.last_status()?.log_end().0,
                progress: peer.map(|peer| (peer.match_index, peer.next_index)),
            })
        };
        let term_at = |index| newest.log.term_at(Index(index));
        Runs {
            divide,
            differing: differences.iter().filter(|(index, _)| *index == divide).map(|(_, slot)| *slot).collect(),
            terms: [term_at(divide - 1), term_at(divide), newest.last_status().map(|status| status.log_end().0)],
            commit,
            last,
            logs: self.slots().filter_map(|(slot, node)| Some((slot, counts(node)?))).collect(),
        }
    }
}
