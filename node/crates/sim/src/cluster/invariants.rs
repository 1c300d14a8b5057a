//! Checks Raft's invariants after every event, using a global view of all nodes and their history.
//!
//! To check log matching cheaply, [`Checks`] remembers every entry that was ever in a log, together with a hash of the
//! whole log up to that entry. Each new entry then costs one comparison, however many nodes there are.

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

/// The history that the invariants are checked against.
#[derive(Debug, Default)]
pub(crate) struct Checks {
    leaders: BTreeMap<Term, NodeId>,
    /// Where the log starts after a recovery or a restore. No guarantees apply to earlier entries.
    base: LogStart,
    /// The committed entries after `base`.
    committed: Vec<Entry>,
    /// For each committed entry, the term of the first node that committed it.
    committed_in: Vec<Term>,
    /// For each entry, a hash of the log up to and including that entry.
    prefix_hashes: BTreeMap<(Index, Term), u64>,
    /// For each applied index, the first node that reached it and the hash of that node's state.
    states: BTreeMap<u64, (NodeId, u64)>,
    audited: super::audit::Expected,
    configured: super::config::Expected,
    nodes: BTreeMap<NodeId, NodeHistory>,
    /// The candidate that each node voted for, keyed by the voter, its data directory and the term.
    votes: BTreeMap<(NodeId, StorageId, Term), NodeId>,
    /// Nodes whose disks were damaged at any time.
    damaged: BTreeSet<NodeId>,
    /// Nodes that were restored from a snapshot of their machine, each with the commit index at that time.
    rolled_back: BTreeMap<NodeId, Index>,
    /// Nodes that have learned of a newer generation, which begins when an operator recovers the group. Such a node may
    /// report damage until it has installed the new generation's snapshot. We then store the end of its log here. Once
    /// a later entry is durable, the node must no longer report damage.
    superseded: BTreeMap<NodeId, Option<Index>>,
    /// The nodes that granted a pre-vote to a candidate in a term.
    pre_votes: BTreeMap<(NodeId, Term), BTreeSet<NodeId>>,
    /// The nodes that a leader asked to campaign, each with that leader's term.
    campaign_requests: BTreeSet<(NodeId, Term)>,
    /// The match index that a leader last had for a follower, keyed by leader, term and follower.
    matched: BTreeMap<(NodeId, Term, NodeId), Index>,
    /// Reads in flight, each with the highest index that was acknowledged when it began.
    reads: BTreeMap<Ticket, Index>,
    /// The highest index that any client has seen in an answer.
    acknowledged: Index,
}

/// The state of a node after its last event.
#[derive(Clone, Copy, Debug, Default)]
struct NodeHistory {
    term: Term,
    commit: Index,
    stamp_ms: u64,
    /// The applied index at which the node's state was last compared with the others.
    compared: Option<u64>,
    /// While the node is the leader: its term, and the index and term of its last entry.
    leader_log_end: Option<(Term, Index, Term)>,
    /// The node's data directory, and the highest term that it has ever sent to a peer from that directory.
    sent_term: (StorageId, Term),
}

impl Checks {
    /// Checks a node that has just started. Unless its disk was replaced, the node must remember any term and vote that
    /// it has sent to a peer. Crashes and failed writes alone must never make it report a damaged disk.
    pub(crate) fn check_start(&mut self, node: NodeId, replica: &Replica) -> Result<(), Violation> {
        let history = self.nodes.entry(node).or_default();
        let storage = replica.raft().storage();
        let term = replica.raft().term();
        let sent_term = if history.sent_term.0 == storage { history.sent_term.1 } else { Term(0) };
        *history = NodeHistory {
            term,
            commit: Index(0),
            stamp_ms: 0,
            compared: None,
            leader_log_end: None,
            sent_term: (storage, sent_term),
        };
        if !replica.raft().is_damaged() {
            self.superseded.remove(&node);
        } else if !self.damaged.contains(&node) && !self.superseded.contains_key(&node) {
            return Err(Violation::DamagedWithoutCause { node });
        }
        // A damaged disk may have lost the vote. That is safe, because a node that knows of damage does not vote.
        if !replica.raft().is_damaged()
            && let Some(&candidate) = self.votes.get(&(node, storage, term))
            && replica.raft().voted_for() != Some(candidate)
        {
            return Err(Violation::VoteForgotten { node, term, candidate });
        }
        if sent_term <= term {
            Ok(())
        } else {
            Err(Violation::Fell { node, what: "term", from: sent_term.0, to: term.0 })
        }
    }

    /// Restarts the history at `start`, far beyond the end of the old log. Used after a recovery or a restore.
    pub(crate) fn begin_at(&mut self, start: LogStart) {
        self.audited = Default::default();
        self.configured = Default::default();
        self.prefix_hashes.insert((start.index, start.term), 0);
        self.committed = Vec::new();
        self.committed_in = Vec::new();
        self.base = start;
        self.nodes.values_mut().for_each(|history| history.stamp_ms = 0);
    }

    pub(crate) fn base(&self) -> &LogStart {
        &self.base
    }

    /// Returns the position of a log index in `committed`.
    fn position_of(&self, index: Index) -> usize {
        usize::try_from(index.0 - self.base.index.0 - 1).expect("a simulated log is short")
    }

    /// Records an outgoing message, and checks that its sender votes at most once per term.
    pub(crate) fn check_sent(&mut self, envelope: &Envelope) -> Result<(), Violation> {
        let node = envelope.from;
        let term = envelope.term;
        // A pre-vote request carries a term that the sender has not entered yet.
        if !matches!(envelope.body, Body::RequestVote { pre: true, .. }) {
            let history = self.nodes.entry(node).or_default();
            history.sent_term.1 = history.sent_term.1.max(term);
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

    /// Updates the node's entry in `superseded`.
    fn update_superseded(&mut self, node: NodeId, raft: &Raft) {
        if raft.is_superseded() {
            self.superseded.insert(node, None);
        } else if raft.origin().generation > 0
            && raft.is_intact()
            && let Some(installed_at) = self.superseded.get_mut(&node)
        {
            let installed_at = *installed_at.get_or_insert(raft.log().last().0);
            if raft.log().durable() > installed_at {
                self.superseded.remove(&node);
            }
        }
    }

    /// Checks a node after an event.
    pub(crate) fn check_node(&mut self, node: NodeId, replica: &Replica) -> Result<(), Violation> {
        let raft = replica.raft();
        self.update_superseded(node, raft);
        // Crashes, recoveries and moved replicas must never look like a rollback.
        if raft.is_rolled_back() && !self.damaged.contains(&node) {
            return Err(Violation::DamagedWithoutCause { node });
        }
        let (last, last_term) = raft.log().last();
        let history = self.nodes.entry(node).or_default();
        let stamp_ms = if raft.commit() < self.base.index { 0 } else { replica.machine().stamp_ms().0 };
        for (what, from, to) in [
            ("term", history.term.0, raft.term().0),
            ("commit index", history.commit.0, raft.commit().0),
            ("machine's stamp", history.stamp_ms, stamp_ms),
        ] {
            if to < from {
                return Err(Violation::Fell { node, what, from, to });
            }
        }
        // A leader only appends to its log.
        let leads = raft.role() == RoleKind::Leader;
        if leads
            && let Some((term, index, index_term)) = history.leader_log_end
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
        let has_new_state = history.compared != Some(applied);
        history.compared = Some(applied);
        let first_unchecked = history.commit.max(self.base.index).next();
        let leader_log_end = leads.then_some((raft.term(), last, last_term));
        *history = NodeHistory { term: raft.term(), commit: raft.commit(), stamp_ms, leader_log_end, ..*history };
        // Match indexes must not decrease, and newly committed entries must equal those committed by other nodes.
        self.check_match_indexes(node, replica)?;
        for entry in raft.log().range(first_unchecked, raft.commit()) {
            match self.committed.get(self.position_of(entry.index)) {
                Some(known) if known == entry => {}
                Some(_) => return Err(Violation::CommittedChanged { node, index: entry.index }),
                None if self.position_of(entry.index) == self.committed.len() => {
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
        // All replicas must have the same state at the same applied index.
        let hash = replica.machine().state_hash();
        let (first, known) = *self.states.entry(applied).or_insert((node, hash));
        if known == hash { Ok(()) } else { Err(Violation::StatesDiffer { node, first, applied }) }
    }

    /// Checks the invariants that apply to an observation from the Raft core.
    pub(crate) fn check_observation(
        &mut self,
        node: NodeId,
        replica: &Replica,
        observed: &Observed,
    ) -> Result<(), Violation> {
        match &observed.what {
            Observation::Appended { first, last, .. } => self.check_appended(node, replica, *first, *last),
            Observation::MembershipChanged { index, .. } => check_membership_overlap(node, replica, *index),
            Observation::Committed { index } => check_commit_term(node, replica, observed.term, *index),
            Observation::Became { role: RoleKind::Leader, .. } => self.check_new_leader(node, replica, observed.term),
            Observation::Became { role: RoleKind::Candidate, cause } => {
                self.check_campaign(node, replica, observed.term, *cause)
            }
            Observation::Resynced { index } => match self.rolled_back.remove(&node) {
                Some(committed) if *index < committed => {
                    Err(Violation::ResyncedTooEarly { node, index: *index, committed })
                }
                Some(_) | None => Ok(()),
            },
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
            | Observation::MessageRefused { message: FORGED, .. } => Ok(()),
            Observation::MessageRefused { from, why, .. } => {
                Err(Violation::RefusedWithoutCause { node, from: *from, why: *why })
            }
        }
    }

    /// Checks log matching for newly appended entries, and the rules for appending membership changes.
    fn check_appended(&mut self, node: NodeId, replica: &Replica, first: Index, last: Index) -> Result<(), Violation> {
        let log = replica.raft().log();
        for entry in log.range(first, last) {
            let index = entry.index;
            let term = entry.term;
            let differs = Violation::LogsDiffer { node, index, term };
            // Extend the hash of the log before this entry. Logs that share the entry must arrive at the same hash.
            let before = match (index.prev(), log.term_at(index.prev())) {
                (Index(0), _) => 0,
                (prev, Some(prev_term)) => *self.prefix_hashes.get(&(prev, prev_term)).ok_or(differs.clone())?,
                (_, None) => continue, // Compacted by now.
            };
            let mut hasher = DefaultHasher::new();
            (before, entry).hash(&mut hasher);
            let prefix_hash = hasher.finish();
            if *self.prefix_hashes.entry((index, term)).or_insert(prefix_hash) != prefix_hash {
                return Err(differs);
            }
        }
        // Count only changes from the current term. Earlier ones may be committed without the leader knowing it.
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

    /// Checks that a node may campaign, so that it does not disrupt a cluster that has a leader (thesis 9.6, 3.10). It
    /// needs an operator's order, a transfer request from the previous term's leader, or pre-votes from a majority. If
    /// its log is empty, it needs pre-votes from all voters.
    fn check_campaign(&self, node: NodeId, replica: &Replica, term: Term, cause: Cause) -> Result<(), Violation> {
        let raft = replica.raft();
        if raft.term() != term || raft.role() == RoleKind::Follower {
            return Ok(()); // The campaign ended in the same round.
        }
        let is_allowed = match cause {
            Cause::TransferAsked { .. } => self.campaign_requests.contains(&(node, Term(term.0 - 1))),
            Cause::Ordered => raft.log().last().0 > Index(0),
            _ => {
                let granted = self.pre_votes.get(&(node, term));
                let has_granted = |n: NodeId| n == node || granted.is_some_and(|c| c.contains(&n));
                let is_first = raft.log().last().0 == Index(0);
                raft.membership().majority_of(has_granted)
                    && (!is_first || raft.membership().voters.iter().all(|n| has_granted(*n)))
            }
        };
        if is_allowed { Ok(()) } else { Err(Violation::CampaignWithoutPreVotes { node, term }) }
    }

    /// Records that the simulator has damaged a node's disk.
    pub(crate) fn note_damage(&mut self, node: NodeId) {
        self.damaged.insert(node);
    }

    /// Records that the simulator has rolled a node back, so that the node has forgotten its terms and votes.
    pub(crate) fn note_rollback(&mut self, node: NodeId) {
        self.rolled_back.insert(node, self.committed());
        self.nodes.remove(&node);
        self.votes.retain(|(voter, ..), _| *voter != node);
    }

    /// Checks that a follower's match index never decreases, for example due to a late message. It may decrease if the
    /// follower's disk was damaged, or if the follower is not yet bound to a data directory and may return with
    /// another.
    fn check_match_indexes(&mut self, node: NodeId, replica: &Replica) -> Result<(), Violation> {
        let raft = replica.raft();
        let term = replica.raft().term();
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

    /// Checks an automatic promotion: each promoted learner must at least have the entry that made it a learner. `has`
    /// returns whether a node has an entry on disk, and is true for nodes that are down or damaged.
    pub(crate) fn check_promotions(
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
        let before = log.membership_at(index.prev());
        let now = log.membership_at(index);
        // Skip damaged nodes: they may have lost entries that the leader correctly counted.
        let is_new = |n: &&NodeId| before.learners.contains_key(n) && !self.damaged.contains(n);
        for node in now.voters.iter().filter(is_new) {
            let start = log.start();
            // The leader may have compacted the entry that added the learner, so we also search the committed entries.
            let compacted = self.committed.iter().filter(|e| e.index <= start.index);
            let entries = compacted.chain(log.range(start.index.next(), index.prev())).rev();
            let memberships = entries.filter_map(|e| match &e.kind {
                EntryKind::Membership(membership) => Some((e.index, e.term, &**membership)),
                EntryKind::Noop | EntryKind::Command(_) => None,
            });
            let memberships = memberships.chain([(self.base.index, self.base.term, &self.base.membership)]);
            let since = memberships.take_while(|(.., m)| m.learners.contains_key(node)).last();
            if since.is_some_and(|(index, term, _)| !has(*node, index, term)) {
                return Err(Violation::PromotedTooEarly { leader, node: *node, index });
            }
        }
        Ok(())
    }

    /// Checks a new leader: it must be the only one in its term, be a voter, and have all committed entries.
    fn check_new_leader(&mut self, node: NodeId, replica: &Replica, term: Term) -> Result<(), Violation> {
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
        // The leader has an entry if it has compacted that index, or if its log holds the same entry there.
        let has = |e: &Entry| {
            e.index < log.start().index
                || log.term_at(e.index) == Some(e.term) && log.get(e.index).is_none_or(|l| l == e)
        };
        // Votes can arrive so late that later terms have already committed entries. This leader need not have those.
        let missing = self.committed.iter().zip(&self.committed_in).find(|(e, at)| **at <= term && !has(e));
        missing.map_or(Ok(()), |(e, _)| Err(Violation::LeaderLacksEntry { leader: node, term, index: e.index }))
    }

    /// Checks that an entry was durable before a client got its answer. `durable` returns the nodes that have an entry
    /// on disk. They must form a majority in the membership of at least one node.
    ///
    /// A retried call gets the answer of the first call. A membership change may have begun in the meantime, and the
    /// new members may lack the entry. For such an answer, a majority of a committed membership is enough.
    pub(crate) fn check_acknowledged(
        &mut self,
        index: Index,
        durable: impl Fn(Index, Term) -> BTreeSet<NodeId>,
        memberships: &[&Membership],
        committed_memberships: &[&Membership],
    ) -> Result<(), Violation> {
        // An index that is not above the highest acknowledged one may be the answer to a retried call.
        let earlier_memberships = if index <= self.acknowledged { committed_memberships } else { &[] };
        self.acknowledged = self.acknowledged.max(index);
        if index <= self.base.index {
            return Ok(());
        }
        let term = self.committed.get(self.position_of(index)).map_or(Term(0), |e| e.term);
        let holders = durable(index, term);
        if memberships.iter().chain(earlier_memberships).any(|m| m.majority_of(|n| holders.contains(&n))) {
            return Ok(());
        }
        Err(Violation::AcknowledgedTooEarly { index, term, on: holders.into_iter().collect() })
    }

    /// Records the start of a read, which must see everything acknowledged so far.
    pub(crate) fn read_begins(&mut self, ticket: Ticket) {
        self.reads.insert(ticket, self.acknowledged);
    }

    /// Checks that a read was not stale. `index` is `None` if the read failed.
    pub(crate) fn read_ends(&mut self, ticket: Ticket, index: Option<Index>) -> Result<(), Violation> {
        let (Some(acknowledged), Some(index)) = (self.reads.remove(&ticket), index) else { return Ok(()) };
        self.acknowledged = self.acknowledged.max(index);
        if index >= acknowledged || index < self.base.index {
            Ok(())
        } else {
            Err(Violation::StaleRead { index, acknowledged })
        }
    }

    /// Returns the highest index that was ever committed.
    pub(crate) fn committed(&self) -> Index {
        Index(self.base.index.0 + self.committed.len() as u64)
    }

    pub(crate) fn committed_entries(&self) -> &[Entry] {
        &self.committed
    }
}

/// Returns the maximum number of appends in flight to a follower, which is the same for all nodes.
fn window_batches_max() -> usize {
    Config::new(NodeId(1), StorageId(1), Membership::default(), 0).window_batches_max
}

/// Checks that a leader only commits entries of earlier terms by committing one of its own term (paper 5.4.2).
fn check_commit_term(node: NodeId, replica: &Replica, term: Term, index: Index) -> Result<(), Violation> {
    let raft = replica.raft();
    let leads = raft.role() == RoleKind::Leader && raft.term() == term;
    let is_own = raft.log().term_at(index).is_none_or(|t| t == term);
    if !leads || is_own { Ok(()) } else { Err(Violation::CommittedByCounting { leader: node, term, index }) }
}

/// Checks that every majority of the membership at `index` overlaps every majority of the previous membership.
fn check_membership_overlap(node: NodeId, replica: &Replica, index: Index) -> Result<(), Violation> {
    let log = replica.raft().log();
    if index <= log.start().index {
        return Ok(());
    }
    let before = log.membership_at(index.prev());
    let now = log.membership_at(index);
    if before.voters.is_empty() {
        return Ok(()); // A joining node has no previous membership.
    }
    // The voters may only change by entering a joint membership, which keeps the old voters as `outgoing`.
    let follows = match (before.is_joint(), now.is_joint()) {
        (false, false) => before.voters == now.voters,
        (false, true) => now.outgoing == before.voters,
        (true, false) => now.voters == before.voters,
        (true, true) => before.voters == now.voters && before.outgoing == now.outgoing,
    };
    if follows { Ok(()) } else { Err(Violation::MajoritiesDisjoint { node, index }) }
}
