//! The invariants that hold in every state, and the history that they need.

use std::collections::{BTreeMap, BTreeSet};

use super::{
    bounds::storage,
    host::{Effects, Host, State},
};
use crate::{Body, Entry, EntryKind, Envelope, Index, Log, Membership, NodeId, RoleKind, StorageId, Term};

/// The invariants. Each variant's comment describes a violation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Invariant {
    /// Two leaders in one term (paper 5.2).
    OneLeader,
    /// Two logs have the same entry at one index and differ before it (paper 5.3).
    LogMatching,
    /// A leader of a later term lacks a committed entry (paper 5.4).
    LeaderCompleteness,
    /// Two nodes apply different entries at one index (paper 5.4).
    StateMachine,
    /// A committed entry is no longer on the disks of a majority.
    Lost,
    /// A node voted twice in one term.
    VoteOnce,
    /// A message confirms something that is not on the sender's disk.
    Durable,
    /// Two memberships that follow each other have majorities that share no node.
    Majorities,
    /// A confirmed read would miss an entry that was committed before the read was requested.
    Read,
    /// A node refused a message as one that no correct node sends.
    Refused,
    /// An assertion of the core failed.
    Assertion,
}

/// What has happened so far, as far as the invariants need it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct History {
    bootstrap: Membership,
    leaders: BTreeMap<Term, NodeId>,
    /// Committed entries, each with the term of the leader that committed it.
    pub(super) committed: Vec<(Term, Entry)>,
    votes: BTreeMap<(NodeId, StorageId, Term), NodeId>,
    /// Pending reads, each with the lowest read index that would be correct.
    reads: BTreeMap<(NodeId, u64), Index>,
    pub(super) read: bool,
    pub(super) transferred: bool,
    pub(super) resynced: bool,
}

impl History {
    pub(super) fn new(bootstrap: Membership) -> History {
        History { bootstrap, ..History::default() }
    }

    /// Records that a client has asked `node` for a read.
    pub(super) fn record_read(&mut self, node: NodeId, token: u64) {
        self.reads.insert((node, token), Index(self.committed.len() as u64));
    }

    /// Forgets the pending reads of a crashed node.
    pub(super) fn forget_reads(&mut self, node: NodeId) {
        self.reads.retain(|(at, _), _| *at != node);
    }

    /// Records what a node has just done. Returns the invariant that this violates, if any.
    pub(super) fn observe(&mut self, host: &Host, effects: &Effects) -> Option<Invariant> {
        let id = host.raft.id();
        self.transferred |= effects.transferred;
        self.resynced |= effects.resynced;
        if effects.sent_too_early {
            return Some(Invariant::Durable);
        }
        if effects.refused {
            return Some(Invariant::Refused);
        }
        for envelope in &effects.sent {
            let is_consistent = self.record_vote(envelope);
            if !is_consistent {
                return Some(Invariant::VoteOnce);
            }
        }
        for entry in &effects.committed {
            let position = usize::try_from(entry.index.0 - 1).expect("a small index");
            match self.committed.get(position) {
                Some((_, known)) if known == entry => {}
                Some(_) => return Some(Invariant::StateMachine),
                None => self.committed.push((host.raft.term(), entry.clone())),
            }
        }
        for (token, outcome) in &effects.reads {
            let floor = self.reads.remove(&(id, token.0)).expect("an answer belongs to a read");
            if let Ok(index) = outcome {
                self.read = true;
                if *index < floor {
                    return Some(Invariant::Read);
                }
            }
        }
        let leads = host.raft.role() == RoleKind::Leader;
        if leads && *self.leaders.entry(host.raft.term()).or_insert(id) != id {
            return Some(Invariant::OneLeader);
        }
        None
    }

    /// Records the vote in a message, if any. Returns false if the sender has voted for another node in that term.
    fn record_vote(&mut self, envelope: &Envelope) -> bool {
        let (term, candidate) = match envelope.body {
            Body::Vote { pre: false, asked, refused: None } => (asked, envelope.to),
            Body::RequestVote { pre: false, .. } => (envelope.term, envelope.from),
            _ => return true,
        };
        *self.votes.entry((envelope.from, envelope.storage, term)).or_insert(candidate) == candidate
    }

    /// Checks the invariants that compare nodes.
    pub(super) fn compare<'a>(
        &self,
        changed: &Host,
        hosts: &(impl Iterator<Item = &'a Host> + Clone),
    ) -> Option<Invariant> {
        let log = changed.raft.log();
        if hosts.clone().any(|other| !logs_match(log, other.raft.log())) {
            return Some(Invariant::LogMatching);
        }
        for leader in hosts.clone().filter(|h| h.raft.role() == RoleKind::Leader) {
            let mut before = self.committed.iter().filter(|(term, _)| *term < leader.raft.term());
            if !before.all(|(_, entry)| contains_entry(leader.raft.log(), entry)) {
                return Some(Invariant::LeaderCompleteness);
            }
        }
        if !memberships_overlap(log) {
            return Some(Invariant::Majorities);
        }
        let voters = self.voters();
        // A committed entry must be on a majority of the disks, not counting copies that a disk fault has destroyed.
        let is_safe = |entry: &Entry| {
            let on_disk = hosts.clone().filter(|h| voters.contains(&h.raft.id()) && h.disk.holds(entry)).count();
            let is_broken = |h: &Host| {
                h.disk.hard.damage.is_some() || h.disk.state == State::Lost || h.raft.storage() != storage(h.raft.id())
            };
            let broken = hosts.clone().filter(|h| voters.contains(&h.raft.id()) && is_broken(h));
            let damaged = broken.filter(|h| !h.disk.holds(entry)).count();
            on_disk > 0 && on_disk + damaged > voters.len() / 2
        };
        (!self.committed.iter().all(|(_, entry)| is_safe(entry))).then_some(Invariant::Lost)
    }

    /// The voters of the latest committed membership.
    fn voters(&self) -> &BTreeSet<NodeId> {
        let latest = self.committed.iter().rev().find_map(|(_, entry)| match &entry.kind {
            EntryKind::Membership(membership) => Some(membership),
            EntryKind::Noop | EntryKind::Command(_) => None,
        });
        &latest.map_or(&self.bootstrap, |membership| &**membership).voters
    }

    /// The number of terms that had a leader.
    pub(super) fn leaders(&self) -> usize {
        self.leaders.len()
    }

    /// Whether a change of the membership is complete.
    pub(super) fn has_changed(&self) -> bool {
        self.committed.iter().any(|(_, e)| matches!(&e.kind, EntryKind::Membership(m) if !m.is_joint()))
    }

    /// Returns whether the group has gained a voter since the bootstrap.
    pub(super) fn has_promoted(&self) -> bool {
        !self.voters().is_subset(&self.bootstrap.voters)
    }

    /// Whether a command is committed.
    pub(super) fn has_command(&self) -> bool {
        self.committed.iter().any(|(_, e)| matches!(e.kind, EntryKind::Command(_)))
    }
}

fn contains_entry(log: &Log, entry: &Entry) -> bool {
    entry.index < log.start().index || log.term_at(entry.index) == Some(entry.term)
}

fn logs_match(one: &Log, other: &Log) -> bool {
    let first = one.start().index.max(other.start().index).0;
    let last = one.last().0.min(other.last().0).0;
    let agree = |index: u64| one.term_at(Index(index)) == other.term_at(Index(index));
    let Some(common) = (first..=last).rev().find(|index| agree(*index)) else { return true };
    (first + 1..=common).all(|index| one.get(Index(index)) == other.get(Index(index)))
}

fn memberships_overlap(log: &Log) -> bool {
    let mut before = log.membership_at(log.start().index);
    for entry in log.range(log.start().index.next(), log.last().0) {
        if let EntryKind::Membership(after) = &entry.kind {
            let same = (&before.voters, &before.outgoing) == (&after.voters, &after.outgoing);
            if !same && !majorities_overlap(before, after) {
                return false;
            }
            before = after;
        }
    }
    true
}

/// Returns whether every majority of `one` overlaps every majority of `other`. Checks by brute force that no split of
/// the nodes gives both memberships a majority.
pub(crate) fn majorities_overlap(one: &Membership, other: &Membership) -> bool {
    let all: Vec<NodeId> = one.members().union(&other.members()).copied().collect();
    (0u32..1 << all.len()).all(|subset| {
        let inside =
            |node: NodeId| all.iter().position(|n| *n == node).is_some_and(|position| subset >> position & 1 == 1);
        !(has_majority(one, &inside) && has_majority(other, &|node| !inside(node)))
    })
}

fn has_majority(membership: &Membership, granted: &dyn Fn(NodeId) -> bool) -> bool {
    let has_majority_in = |set: &BTreeSet<NodeId>| set.iter().filter(|n| granted(**n)).count() * 2 > set.len();
    has_majority_in(&membership.voters) && (membership.outgoing.is_empty() || has_majority_in(&membership.outgoing))
}
