//! The invariants that are checked after every event, with a view of all nodes and of everything that happened before.
//!
//! Log matching is cheap to check: for every entry that was ever in a log, [`Checks`] keeps a hash of the whole log up
//! to it. So each new entry costs one comparison, however many nodes there are.

use std::{
    collections::{BTreeMap, BTreeSet},
    hash::{DefaultHasher, Hash as _, Hasher as _},
};

use raftdeck_raft::{
    Body, Cause, Config, Entry, EntryKind, Envelope, Index, LogStart, Membership, NodeId, Observation, Observed, Raft,
    RoleKind, StorageId, Term,
};
use raftdeck_replica::group::{Replica, Ticket};

use super::forgery::FORGED;
use crate::violation::Violation;

/// Everything that the invariants need to know about the past.
#[derive(Debug, Default)]
pub(crate) struct Checks {
    leaders: BTreeMap<Term, NodeId>,
    /// Where the log begins since a recovery or a restore. Of earlier entries nothing is promised any more.
    base: LogStart,
    /// The entries after the base.
    committed: Vec<Entry>,
    /// For each of them, the term of the node that committed it first.
    committed_in: Vec<Term>,
    /// For each entry, the hash of the log that ends with it.
    chains: BTreeMap<(Index, Term), u64>,
    states: BTreeMap<u64, (NodeId, u64)>,
    audited: super::audit::Expected,
    configured: super::config::Expected,
    seen: BTreeMap<NodeId, Seen>,
    votes: BTreeMap<(NodeId, StorageId, Term), NodeId>,
    /// Nodes whose disks were damaged at any time.
    damaged: BTreeSet<NodeId>,
    /// Nodes that have learned of a later generation. They store that as damage until they have its snapshot. From then on, the value
    /// is the end of their log at that moment: once a later entry is durable, their disk must show no damage.
    superseded: BTreeMap<NodeId, Option<Index>>,
    /// The nodes that granted a pre-vote to a candidate in a term.
    pre_votes: BTreeMap<(NodeId, Term), BTreeSet<NodeId>>,
    /// The nodes that a leader asked to campaign, with the leader's term.
    campaign_requests: BTreeSet<(NodeId, Term)>,
    /// What each leader knew each follower to have on disk.
    matched: BTreeMap<(NodeId, Term, NodeId), Index>,
    /// Reads in flight, each with the highest index that was acknowledged when it began.
    reads: BTreeMap<Ticket, Index>,
    /// The highest index that any client got in an answer.
    acknowledged: Index,
}

/// The state of a node after its last event.
#[derive(Clone, Copy, Debug, Default)]
struct Seen {
    term: Term,
    commit: Index,
    now_ms: u64,
    /// The last entry after which its state was compared.
    compared: Option<u64>,
    /// The end of its log, while it leads.
    led: Option<(Term, Index, Term)>,
    /// The data directory, and the highest term that it has shown to a peer, in any run.
    shown: (StorageId, Term),
}

impl Checks {
    /// A node starts. It may have lost what was only in memory, but not the term and vote that it has shown, unless its
    /// disk was replaced. Crashes and failing writes must not leave a disk that reports damage.
    pub(crate) fn started(&mut self, node: NodeId, replica: &Replica) -> Result<(), Violation> {
        let seen = self.seen.entry(node).or_default();
        let (storage, term) = (replica.raft().storage(), replica.raft().term());
        let shown = if seen.shown.0 == storage { seen.shown.1 } else { Term(0) };
        *seen = Seen { term, commit: Index(0), now_ms: 0, compared: None, led: None, shown: (storage, shown) };
        if !replica.raft().is_damaged() {
            self.superseded.remove(&node);
        } else if !self.damaged.contains(&node) && !self.superseded.contains_key(&node) {
            return Err(Violation::DamagedWithoutCause { node });
        }
        // A damaged disk may have lost the vote. Then the node knows of the damage, and does not vote.
        let shown_vote = self.votes.get(&(node, storage, term)).filter(|_| !replica.raft().is_damaged());
        if let Some(candidate) = shown_vote.copied().filter(|c| replica.raft().voted_for() != Some(*c)) {
            return Err(Violation::VoteForgotten { node, term, candidate });
        }
        if shown <= term { Ok(()) } else { Err(Violation::Fell { node, what: "term", from: shown.0, to: term.0 }) }
    }

    /// The log begins anew, far after its end.
    pub(crate) fn begin_at(&mut self, start: LogStart) {
        self.audited = Default::default();
        self.configured = Default::default();
        self.chains.insert((start.index, start.term), 0);
        (self.committed, self.committed_in, self.base) = (Vec::new(), Vec::new(), start);
        self.seen.values_mut().for_each(|seen| seen.now_ms = 0);
    }

    pub(crate) fn base(&self) -> &LogStart {
        &self.base
    }

    fn place(&self, index: Index) -> usize {
        usize::try_from(index.0 - self.base.index.0 - 1).expect("a simulated log is short")
    }

    /// A node sends a message. It has not entered the term of a request for a pre-vote.
    pub(crate) fn sent(&mut self, envelope: &Envelope) -> Result<(), Violation> {
        let (node, term) = (envelope.from, envelope.term);
        if !matches!(envelope.body, Body::RequestVote { pre: true, .. }) {
            let seen = self.seen.entry(node).or_default();
            seen.shown.1 = seen.shown.1.max(term);
        }
        if let Body::Vote { pre: true, asked, refused: None } = envelope.body {
            self.pre_votes.entry((envelope.to, asked)).or_default().insert(node);
        }
        if matches!(envelope.body, Body::TimeoutNow) {
            self.campaign_requests.insert((envelope.to, term));
        }
        let voted_for = match envelope.body {
            Body::Vote { pre: false, refused: None, .. } => envelope.to,
            Body::RequestVote { pre: false, .. } => node,
            Body::Vote { .. }
            | Body::RequestVote { .. }
            | Body::Append(_)
            | Body::Appended { .. }
            | Body::Rejected(_)
            | Body::Heartbeat { .. }
            | Body::HeartbeatReply { .. }
            | Body::TimeoutNow
            | Body::Repair(_)
            | Body::SnapshotOffer(_)
            | Body::SnapshotWanted { .. }
            | Body::SnapshotChunk(_) => return Ok(()),
        };
        let one = *self.votes.entry((node, envelope.storage, term)).or_insert(voted_for);
        if one == voted_for { Ok(()) } else { Err(Violation::VotedTwice { node, term, one, other: voted_for }) }
    }

    fn follow_superseded(&mut self, node: NodeId, raft: &Raft) {
        if raft.is_superseded() {
            self.superseded.insert(node, None);
        } else if raft.origin().generation > 0
            && raft.is_whole()
            && let Some(installed_at) = self.superseded.get_mut(&node)
            && raft.log().durable() > *installed_at.get_or_insert(raft.log().last().0)
        {
            self.superseded.remove(&node);
        }
    }

    /// Checks a node after an event.
    pub(crate) fn look(&mut self, node: NodeId, replica: &Replica) -> Result<(), Violation> {
        let raft = replica.raft();
        self.follow_superseded(node, raft);
        let (last, last_term) = raft.log().last();
        let seen = self.seen.entry(node).or_default();
        let now_ms = if raft.commit() < self.base.index { 0 } else { replica.machine().now_ms() };
        for (what, from, to) in [
            ("term", seen.term.0, raft.term().0),
            ("commit index", seen.commit.0, raft.commit().0),
            ("machine's time", seen.now_ms, now_ms),
        ] {
            if to < from {
                return Err(Violation::Fell { node, what, from, to });
            }
        }
        let leads = raft.role() == RoleKind::Leader;
        if let (true, Some((term, index, index_term))) = (leads, seen.led)
            && term == raft.term()
            && (last < index || raft.log().term_at(index).is_some_and(|t| t != index_term))
        {
            return Err(Violation::LeaderRewroteLog { leader: node, term, index });
        }
        let limit = window_batches_max();
        if let Some((_, view)) = raft.followers().find(|(_, view)| view.in_flight > limit) {
            return Err(Violation::Unbounded { node, what: "unanswered appends", found: view.in_flight, limit });
        }
        let applied = replica.machine().applied();
        let has_new_state = seen.compared.replace(applied) != Some(applied);
        let news = seen.commit.max(self.base.index).next();
        let led = leads.then_some((raft.term(), last, last_term));
        *seen = Seen { term: raft.term(), commit: raft.commit(), now_ms, led, ..*seen };
        self.matched_grows(node, replica)?;
        for entry in raft.log().range(news, raft.commit()) {
            match self.committed.get(self.place(entry.index)) {
                Some(known) if known == entry => {}
                Some(_) => return Err(Violation::CommittedChanged { node, index: entry.index }),
                None if self.place(entry.index) == self.committed.len() => {
                    self.committed.push(entry.clone());
                    self.audited.committed(entry);
                    self.configured.committed(entry);
                    self.committed_in.push(replica.raft().term());
                }
                None => return Err(Violation::CommittedChanged { node, index: entry.index }),
            }
        }
        if !has_new_state {
            return Ok(());
        }
        self.audited.check(node, replica)?;
        self.configured.check(node, replica)?;
        let hash = replica.machine().state_hash();
        let (first, known) = *self.states.entry(applied).or_insert((node, hash));
        if known == hash { Ok(()) } else { Err(Violation::StatesDiffer { node, first, applied }) }
    }

    /// A node observed something.
    pub(crate) fn observed(&mut self, node: NodeId, replica: &Replica, observed: &Observed) -> Result<(), Violation> {
        match &observed.what {
            Observation::Appended { first, last, .. } => self.appended(node, replica, *first, *last),
            Observation::MembershipChanged { index, .. } => membership_follows(node, replica, *index),
            Observation::Committed { index } => commits_own_term(node, replica, observed.term, *index),
            Observation::Became { role: RoleKind::Leader, .. } => self.leads(node, replica, observed.term),
            Observation::Became { role: RoleKind::Candidate, cause } => {
                self.campaigns(node, replica, observed.term, *cause)
            }
            Observation::Became { .. }
            | Observation::TermRaised { .. }
            | Observation::StateDiffers { .. }
            | Observation::FounderMissing { .. }
            | Observation::LeaderFound { .. }
            | Observation::VoteCast { .. }
            | Observation::VoteReceived { .. }
            | Observation::Truncated { .. }
            | Observation::Sending { .. }
            | Observation::TransferStarted { .. }
            | Observation::TransferEnded { .. }
            | Observation::Compacted { .. }
            | Observation::SnapshotInstalled { .. }
            | Observation::Damaged { .. }
            | Observation::Resynced { .. }
            | Observation::MessageRefused { message: FORGED, .. } => Ok(()),
            Observation::MessageRefused { from, why, .. } => {
                Err(Violation::RefusedWithoutCause { node, from: *from, why: *why })
            }
        }
    }

    /// Entries were appended: the log up to each of them must equal every other log that has that entry.
    fn appended(&mut self, node: NodeId, replica: &Replica, first: Index, last: Index) -> Result<(), Violation> {
        let log = replica.raft().log();
        for entry in log.range(first, last) {
            let (index, term) = (entry.index, entry.term);
            let differs = Violation::LogsDiffer { node, index, term };
            let before = match (index.prev(), log.term_at(index.prev())) {
                (Index(0), _) => 0,
                (prev, Some(prev_term)) => *self.chains.get(&(prev, prev_term)).ok_or(differs.clone())?,
                (_, None) => continue, // Compacted by now.
            };
            let mut hasher = DefaultHasher::new();
            (before, entry).hash(&mut hasher);
            let chain = hasher.finish();
            if *self.chains.entry((index, term)).or_insert(chain) != chain {
                return Err(differs);
            }
        }
        // Only changes of its own term: earlier ones may be committed without the leader knowing it.
        let own = replica.raft().term();
        let changes = log.range(replica.raft().commit().next(), log.last().0).iter().filter(|e| e.term == own);
        let count = changes.filter(|e| matches!(e.kind, EntryKind::Membership(_))).count();
        let leads = replica.raft().role() == RoleKind::Leader;
        let is_early = log.term_at(replica.raft().commit()) != Some(own);
        if leads && count > 0 && is_early {
            return Err(Violation::ChangeTooEarly { leader: node, term: own });
        }
        if leads && count > 1 { Err(Violation::TwoChanges { leader: node, count }) } else { Ok(()) }
    }

    /// A node campaigns. A majority, or all if its log is empty, must have granted it a pre-vote, or the leader of the term before must have asked
    /// it to take over (thesis 9.6, 3.10). Otherwise it would raise the term of a cluster that has a leader.
    fn campaigns(&self, node: NodeId, replica: &Replica, term: Term, cause: Cause) -> Result<(), Violation> {
        let raft = replica.raft();
        if raft.term() != term || raft.role() == RoleKind::Follower {
            return Ok(()); // The campaign ended in the same round.
        }
        let is_asked = match cause {
            Cause::TransferAsked { .. } => self.campaign_requests.contains(&(node, Term(term.0 - 1))),
            _ => {
                let granted = self.pre_votes.get(&(node, term));
                let has_granted = |n: NodeId| n == node || granted.is_some_and(|c| c.contains(&n));
                let is_first = raft.log().last().0 == Index(0);
                raft.membership().majority_of(has_granted)
                    && (!is_first || raft.membership().voters.iter().all(|n| has_granted(*n)))
            }
        };
        if is_asked { Ok(()) } else { Err(Violation::CampaignWithoutPreVotes { node, term }) }
    }

    /// A node's disk is damaged by the simulator.
    pub(crate) fn note_damage(&mut self, node: NodeId) {
        self.damaged.insert(node);
    }

    /// What a leader knows a follower to have must not shrink, for example by a late message. Exceptions are a follower
    /// whose disk was damaged, and one that is not bound to a data directory yet and may come back with another.
    fn matched_grows(&mut self, node: NodeId, replica: &Replica) -> Result<(), Violation> {
        let (raft, term) = (replica.raft(), replica.raft().term());
        for (peer, view) in raft.followers() {
            let known = self.matched.entry((node, term, peer)).or_default();
            let may_fall = self.damaged.contains(&peer)
                || view.damaged
                || view.matched == Index(0)
                || !raft.membership().storages.contains_key(&peer);
            let from = std::mem::replace(known, view.matched);
            if view.matched < from && !may_fall {
                let what = "leader's knowledge of a follower";
                return Err(Violation::Fell { node, what, from: from.0, to: view.matched.0 });
            }
        }
        Ok(())
    }

    /// A leader promoted learners by itself. Each must have at least the entry that made it a learner. `has` returns
    /// whether a node that is up and undamaged has an entry on disk.
    pub(crate) fn promoted(
        &self,
        leader: NodeId,
        replica: &Replica,
        index: Index,
        has: impl Fn(NodeId, Index, Term) -> bool,
    ) -> Result<(), Violation> {
        let log = replica.raft().log();
        if replica.raft().role() != RoleKind::Leader || index <= log.start().index {
            return Ok(());
        }
        let (before, now) = (log.membership_at(index.prev()), log.membership_at(index));
        // A damaged disk may have lost entries that the leader rightly counts.
        let is_new = |n: &&NodeId| before.learners.contains_key(n) && !self.damaged.contains(n);
        for node in now.voters.iter().filter(is_new) {
            let start = log.start();
            let entries = log.range(start.index.next(), index.prev()).iter().rev();
            let memberships = entries.filter_map(|e| match &e.kind {
                EntryKind::Membership(membership) => Some((e.index, e.term, &**membership)),
                EntryKind::Noop | EntryKind::Command(_) => None,
            });
            // Of compacted entries, the membership at the start of the log is known.
            let memberships = memberships.chain([(start.index, start.term, &start.membership)]);
            let since = memberships.take_while(|(.., m)| m.learners.contains_key(node)).last();
            if since.is_some_and(|(index, term, _)| !has(*node, index, term)) {
                return Err(Violation::PromotedTooEarly { leader, node: *node, index });
            }
        }
        Ok(())
    }

    /// A node became leader.
    fn leads(&mut self, node: NodeId, replica: &Replica, term: Term) -> Result<(), Violation> {
        let raft = replica.raft();
        let one = *self.leaders.entry(term).or_insert(node);
        if one != node {
            return Err(Violation::TwoLeaders { term, one, other: node });
        }
        if raft.term() != term {
            return Ok(()); // It stepped down in the same round.
        }
        // A node that is removed by an uncommitted entry may still be needed (thesis 4.2.2).
        let in_force = [raft.membership(), raft.log().membership_at(raft.commit())];
        if !in_force.iter().any(|m| m.counts(node, raft.storage())) {
            return Err(Violation::LeaderWithoutVote { leader: node, term });
        }
        let log = raft.log();
        let has = |e: &Entry| {
            e.index < log.start().index
                || log.term_at(e.index) == Some(e.term) && log.get(e.index).is_none_or(|l| l == e)
        };
        // A candidate may get its votes so late that later terms have committed entries. It need not have these.
        let lacks = self.committed.iter().zip(&self.committed_in).find(|(e, at)| **at <= term && !has(e));
        lacks.map_or(Ok(()), |(e, _)| Err(Violation::LeaderLacksEntry { leader: node, term, index: e.index }))
    }

    /// A client got an answer for an entry. `durable` returns the nodes that have an entry on disk. They must be a
    /// majority in the membership of at least one node.
    ///
    /// A repeated call gets the answer of the first call. By then, a change of members may be under way, and the new members
    /// may lack the entry. So for a repeated answer, a majority of a committed membership is enough.
    pub(crate) fn acknowledged(
        &mut self,
        index: Index,
        durable: impl Fn(Index, Term) -> BTreeSet<NodeId>,
        memberships: &[&Membership],
        committed_memberships: &[&Membership],
    ) -> Result<(), Violation> {
        let earlier_memberships = if index <= self.acknowledged { committed_memberships } else { &[] };
        self.acknowledged = self.acknowledged.max(index);
        if index <= self.base.index {
            return Ok(());
        }
        let term = self.committed.get(self.place(index)).map_or(Term(0), |e| e.term);
        let on = durable(index, term);
        if memberships.iter().chain(earlier_memberships).any(|m| m.majority_of(|n| on.contains(&n))) {
            return Ok(());
        }
        Err(Violation::AcknowledgedTooEarly { index, term, on: on.into_iter().collect() })
    }

    /// A read begins. It must see everything that was acknowledged before.
    pub(crate) fn read_begins(&mut self, ticket: Ticket) {
        self.reads.insert(ticket, self.acknowledged);
    }

    /// A read was answered at an index, or failed.
    pub(crate) fn read_ends(&mut self, ticket: Ticket, index: Option<Index>) -> Result<(), Violation> {
        let (Some(acknowledged), Some(index)) = (self.reads.remove(&ticket), index) else { return Ok(()) };
        self.acknowledged = self.acknowledged.max(index);
        if index >= acknowledged || index < self.base.index {
            Ok(())
        } else {
            Err(Violation::StaleRead { index, acknowledged })
        }
    }

    /// The highest index that was ever committed.
    pub(crate) fn committed(&self) -> Index {
        Index(self.base.index.0 + self.committed.len() as u64)
    }

    pub(crate) fn committed_entries(&self) -> &[Entry] {
        &self.committed
    }
}

/// The limit in the configuration of every node.
fn window_batches_max() -> usize {
    Config::new(NodeId(1), StorageId(1), Membership::default(), 0).window_batches_max
}

/// A leader commits an entry of its own term, and earlier ones only with it (paper 5.4.2).
fn commits_own_term(node: NodeId, replica: &Replica, term: Term, index: Index) -> Result<(), Violation> {
    let raft = replica.raft();
    let leads = raft.role() == RoleKind::Leader && raft.term() == term;
    let is_own = raft.log().term_at(index).is_none_or(|t| t == term);
    if !leads || is_own { Ok(()) } else { Err(Violation::CommittedByCounting { leader: node, term, index }) }
}

/// The majorities of a membership must share a node with those of the one before it.
fn membership_follows(node: NodeId, replica: &Replica, index: Index) -> Result<(), Violation> {
    let log = replica.raft().log();
    if index <= log.start().index {
        return Ok(());
    }
    let (before, now) = (log.membership_at(index.prev()), log.membership_at(index));
    if before.voters.is_empty() {
        return Ok(()); // The node joins, and had no membership before.
    }
    let follows = match (before.is_joint(), now.is_joint()) {
        (false, false) => before.voters == now.voters,
        (false, true) => now.outgoing == before.voters,
        (true, false) => now.voters == before.voters,
        (true, true) => before.voters == now.voters && before.outgoing == now.outgoing,
    };
    if follows { Ok(()) } else { Err(Violation::MajoritiesDisjoint { node, index }) }
}
