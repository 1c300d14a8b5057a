//! Checks Raft's safety invariants against what the nodes report:
//!
//! - at most one leader in a term (election safety);
//! - a committed entry has the same term on all nodes (log matching, leader completeness);
//! - nodes that applied the same index have the same state (state machine safety);
//! - the commit index of a node never falls while its process runs, unless its replica has moved away.
//!
//! The checks are not proofs, because the console only sees samples. We count how much was compared, and keep the
//! evidence for any broken invariant.

use std::collections::BTreeMap;

use raftdeck_shared::{
    ids::{Index, NodeId, Term},
    wire::Role,
};

use crate::snapshot::status::Status;

/// Maximum number of indexes or terms that each check remembers.
const REMEMBERED_MAX: usize = 4096;

/// Maximum number of violations whose evidence we keep.
const BROKEN_MAX: usize = 8;

#[derive(Clone, Debug, Default)]
pub struct Checks {
    pub leaders: BTreeMap<Term, NodeId>,
    /// The term of each committed entry, and the node that first showed it.
    committed: BTreeMap<Index, (Term, NodeId)>,
    /// The state hash after each applied entry, and the node that first showed it.
    states: BTreeMap<u64, (u64, NodeId)>,
    /// The boot id and the commit index in the last status of each node.
    commits: BTreeMap<NodeId, (String, u64)>,
    /// How many statuses we have compared with the same node's previous status.
    pub commits_compared: u64,
    /// How many committed entries had the same term on two nodes.
    pub entries_agreed: u64,
    /// How many state hashes were equal on two nodes.
    pub states_agreed: u64,
    /// The evidence for each broken invariant.
    pub broken: Vec<String>,
}

impl Checks {
    /// Checks a node's status against everything that the nodes have reported so far.
    pub fn status(&mut self, current: &Status) {
        if current.role() == Role::Leader {
            self.leader(Term(current.term), current.id(), &current.name);
        }
        // With several groups, a replica can move away and be deleted, which legitimately resets its commit index.
        let was_deleted = !current.groups.is_empty() && (current.commit == 0 || current.damaged);
        let before = self.commits.insert(current.id(), (current.boot_id.clone(), current.commit));
        if let Some((boot, commit)) = &before
            && *boot == current.boot_id
            && !was_deleted
        {
            self.commits_compared += 1;
            if *commit > current.commit {
                self.record_violation(format!("{}: commit fell from {commit} to {}", current.name, current.commit));
            }
        }
        // We compare the whole tail each time, but count each entry only once.
        let counted = before.map_or(0, |(_, commit)| commit);
        for (index, term) in current.tail.cells().filter(|(index, _)| index.0 <= current.commit) {
            let (seen, reporter) = *self.committed.entry(index).or_insert((term, current.id()));
            if seen != term {
                self.record_violation(format!(
                    "entry {index}: term {} committed on {reporter}, term {} on {}",
                    seen.0, term.0, current.name
                ));
            } else if reporter != current.id() && index.0 > counted {
                self.entries_agreed += 1;
            }
        }
        if current.applied > 0 {
            let (hash, reporter) = *self.states.entry(current.applied).or_insert((current.state_hash, current.id()));
            if hash != current.state_hash {
                let applied = current.applied;
                let other = current.state_hash;
                self.record_violation(format!(
                    "state after {applied}: {hash:016x} on {reporter}, {other:016x} on {}",
                    current.name
                ));
            } else if reporter != current.id() {
                self.states_agreed += 1;
            }
        }
        evict_oldest(&mut self.leaders);
        evict_oldest(&mut self.committed);
        evict_oldest(&mut self.states);
    }

    /// Returns the term of the entry that a node has reported as committed at this index.
    pub(crate) fn committed_term(&self, index: Index) -> Option<Term> {
        self.committed.get(&index).map(|(term, _)| *term)
    }

    /// Records that a node led a term, and checks that no other node led the same term.
    pub fn leader(&mut self, term: Term, id: NodeId, name: &str) {
        let first = *self.leaders.entry(term).or_insert(id);
        if first != id {
            self.record_violation(format!("both {first} and {name} lead term {}", term.0));
        }
    }

    pub fn record_violation(&mut self, evidence: String) {
        if self.broken.len() < BROKEN_MAX && !self.broken.contains(&evidence) {
            self.broken.push(evidence);
        }
    }
}

fn evict_oldest<K: Ord, V>(map: &mut BTreeMap<K, V>) {
    while map.len() > REMEMBERED_MAX {
        map.pop_first();
    }
}
