//! The state that a node has in every role: term and vote, log, commit index (paper, figure 2), and the output it
//! collects.
//!
//! This is where the order of disk and network is kept. A message may leave at once only if the present term and vote
//! are on disk: a node must not come back from a crash in a lower term than it has shown. A message that vouches for
//! entries or votes waits for the write that holds them.

use std::collections::BTreeSet;

use crate::{
    Body, Cause, Config, Damage, Envelope, HardState, Index, Log, Membership, NodeId, Observation, Observed, Origin,
    Output, ReadId, Restart, SnapshotMeta, StateHash, Term, Write, WriteSeq, timer::ElectionTimer,
};

/// The state of a node, except for what only its role has.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Node {
    pub(crate) config: Config,
    /// Ticks since the start.
    pub(crate) now: u64,
    /// Term, vote and damage: the persistent state besides the log.
    hard: HardState,
    pub(crate) log: Log,
    /// Everything up to this index is committed.
    pub(crate) commit: Index,
    /// See `lost_state` and `fitness`.
    pub(crate) lacks_state: bool,
    pub(crate) unfit: BTreeSet<NodeId>,
    /// The log is known to equal that of this term's leader up to this index.
    pub(crate) agreed: Index,
    pub(crate) election_timer: ElectionTimer,
    /// When this node last heard the leader of its term; `None` if it has not, or may not rely on it any more.
    pub(crate) last_leader_contact_at: Option<u64>,
    /// When there was the last sign of any leader. An unfit node waits from then before it campaigns.
    pub(crate) leader_seen_at: u64,
    pub(crate) transfer: Option<Transfer>,
    /// The other nodes are to campaign first, see [`Raft::let_others_campaign`](crate::Raft::let_others_campaign).
    pub(crate) lets_others_campaign: bool,
    /// The last token given to a read.
    pub(crate) last_read: ReadId,
    /// The newest snapshot that can be sent to followers.
    pub(crate) snapshot: Option<SnapshotMeta>,
    /// A snapshot was requested and is not taken yet.
    pub(crate) snapshot_requested: bool,
    pub(crate) receiving: Option<Receiving>,
    /// Entries up to this index were given out to be applied.
    pub(crate) delivered: Index,
    pub(crate) output: Output,
    /// What heartbeats and their replies say about the state machine.
    pub(crate) state: Option<StateHash>,
    pub(crate) origin: Origin,
    /// The newest generation of the group that this node knows of.
    pub(crate) newest_generation: u32,
    pub(crate) is_second_copy: bool,
    /// Nodes outside the first membership that have shown a log while this one was empty.
    pub(crate) peers_with_log: BTreeSet<NodeId>,
    /// Term, vote and damage as of the newest write that holds a change of them, and the number of that write.
    written: (HardState, WriteSeq),
    last_write: WriteSeq,
    /// Writes up to this one are on disk.
    persisted: WriteSeq,
    messages_sent: u64,
}

/// A transfer of leadership in flight. It outlasts the leadership of the node that began it, because its outcome is
/// only known then.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Transfer {
    pub(crate) target: NodeId,
    pub(crate) since: u64,
    /// The target was asked to campaign.
    pub(crate) campaign_requested: bool,
    /// A caller waits for the outcome; otherwise the leader began the transfer by itself.
    pub(crate) asked_for: bool,
}

/// A snapshot that this node is receiving.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Receiving {
    pub(crate) meta: SnapshotMeta,
    /// The bytes that are stored; `None` while the driver is storing a chunk.
    pub(crate) stored: Option<u64>,
    /// The snapshot is complete and is replacing log and state machine.
    pub(crate) installing: bool,
}

impl Node {
    /// A node with the state found on its disk.
    pub(crate) fn new(config: Config, found: Restart) -> Node {
        config.check();
        let Restart { hard, mut start, entries, applied } = found;
        if start.index == Index(0) {
            start.membership = config.bootstrap.clone();
        }
        let log = Log::restore(start, entries);
        let (last, last_term) = log.last();
        assert!(applied <= last, "entry {applied} was applied, but the log ends at {last}");
        let lacks_state = applied < log.start().index;
        assert!(
            !lacks_state || applied == Index(0),
            "the log begins after {}, but {applied} was applied",
            log.start().index
        );
        let commit = applied.max(log.start().index);
        assert!(hard.term >= last_term, "the log ends in {last_term}, but the stored term is {}", hard.term);
        let mut node = Node {
            now: 0,
            hard,
            log,
            commit,
            lacks_state,
            unfit: BTreeSet::new(),
            agreed: Index(0),
            election_timer: ElectionTimer::new(config.seed),
            last_leader_contact_at: None,
            leader_seen_at: 0,
            transfer: None,
            lets_others_campaign: false,
            last_read: ReadId(0),
            snapshot: None,
            snapshot_requested: false,
            receiving: None,
            delivered: commit,
            output: Output::default(),
            state: None,
            origin: Origin::default(),
            newest_generation: 0,
            is_second_copy: false,
            peers_with_log: BTreeSet::new(),
            written: (hard, WriteSeq(0)),
            last_write: WriteSeq(0),
            persisted: WriteSeq(0),
            messages_sent: 0,
            config,
        };
        node.restart_election_timer();
        if let Some(Damage { until, .. }) = hard.damage {
            node.observe(Observation::Damaged { until });
        }
        node
    }

    pub(crate) fn id(&self) -> NodeId {
        self.config.id
    }

    pub(crate) fn term(&self) -> Term {
        self.hard.term
    }

    pub(crate) fn hard(&self) -> HardState {
        self.hard
    }

    pub(crate) fn voted_for(&self) -> Option<NodeId> {
        self.hard.voted_for
    }

    pub(crate) fn damage(&self) -> Option<Damage> {
        self.hard.damage
    }

    pub(crate) fn membership(&self) -> &Membership {
        self.log.membership()
    }

    /// Enters a higher term, in which this node has voted for itself or for no one yet.
    pub(crate) fn enter_term(&mut self, term: Term, vote: Option<NodeId>, cause: Cause) {
        assert!(term > self.hard.term, "the term would fall from {} to {term}", self.hard.term);
        (self.hard.term, self.hard.voted_for) = (term, vote);
        self.agreed = Index(0);
        self.last_leader_contact_at = None;
        self.observe(Observation::TermRaised { cause });
    }

    /// Votes in the present term.
    pub(crate) fn vote_for(&mut self, candidate: NodeId) {
        self.hard.voted_for = Some(candidate);
    }

    /// The disk has everything again that this node ever acknowledged.
    pub(crate) fn end_damage(&mut self) {
        self.hard.damage = None;
    }

    pub(crate) fn restart_election_timer(&mut self) {
        let mut range = (self.config.election_ticks_min, self.config.election_ticks_max);
        if self.config.spreads_timeouts {
            let voters = &self.membership().voters;
            if let Some(position) = voters.iter().position(|voter| *voter == self.id()) {
                range = crate::timer::own_part(range, position as u64, voters.len() as u64, self.hard.term.0);
            }
        }
        self.election_timer.restart(self.now, range);
    }

    /// Whether something that happened at a tick is not longer ago than the longest election timeout.
    pub(crate) fn is_recent(&self, at: u64) -> bool {
        self.now - at <= u64::from(self.config.election_ticks_max)
    }

    pub(crate) fn observe(&mut self, what: Observation) {
        self.output.observations.push(Observed { term: self.hard.term, what });
    }

    /// Sends a message that may leave before this node's latest entries are on disk, but not before its term and vote
    /// are.
    pub(crate) fn send_now(&mut self, to: NodeId, body: Body) {
        let (hard, write) = self.written;
        if self.hard == hard && self.persisted >= write {
            let envelope = self.envelope(to, self.hard.term, body);
            self.output.send_now.push(envelope);
        } else {
            self.send_durable(to, body);
        }
    }

    /// Sends an append of a leader, whose term is on disk. The driver adds the entries up to `last`.
    pub(crate) fn send_archived(&mut self, to: NodeId, append: Body, last: Index) {
        let envelope = self.envelope(to, self.hard.term, append);
        self.output.send_archived.push((envelope, last));
    }

    /// Whether the same message is about to leave.
    pub(crate) fn is_in_output(&self, to: NodeId, body: &Body) -> bool {
        self.output.send_now.iter().any(|sent| (sent.to, sent.term, &sent.body) == (to, self.hard.term, body))
    }

    /// Sends a message that leaves when everything this node has decided so far is on disk.
    pub(crate) fn send_durable(&mut self, to: NodeId, body: Body) {
        let envelope = self.envelope(to, self.hard.term, body);
        self.output.send_durable.push(envelope);
    }

    /// Sends a question about a term that this node has not entered: it says nothing about this node's disk.
    pub(crate) fn ask_about_term(&mut self, to: NodeId, term: Term, body: Body) {
        let envelope = self.envelope(to, term, body);
        self.output.send_now.push(envelope);
    }

    pub(crate) fn envelope(&mut self, to: NodeId, term: Term, body: Body) -> Envelope {
        self.messages_sent += 1;
        let (from, storage) = (self.config.id, self.config.storage);
        Envelope { id: self.messages_sent, from, storage, to, origin: self.origin, term, body }
    }

    /// Adds to the output what is not part of any write yet. Returns the number of the new write, if there is one.
    pub(crate) fn write(&mut self) -> Option<WriteSeq> {
        let hard_changed = self.hard != self.written.0;
        if !hard_changed && !self.log.has_unwritten() {
            return None;
        }
        let seq = WriteSeq(self.last_write.0 + 1);
        self.last_write = seq;
        if hard_changed {
            self.written = (self.hard, seq);
        }
        let (start, from, entries) = self.log.take_unwritten(seq);
        let archived = self.log.archive().count();
        self.output.write = Some(Write { seq, hard: self.hard, start, from, entries, archived });
        Some(seq)
    }

    /// Write `seq` is on disk, and so is every earlier one.
    pub(crate) fn persisted(&mut self, seq: WriteSeq) {
        assert!(seq <= self.last_write, "write {} was never requested", seq.0);
        self.persisted = self.persisted.max(seq);
        self.log.persisted(seq);
    }

    /// The output so far, with the entries that were committed since the last one.
    pub(crate) fn take_output(&mut self) -> Output {
        if self.commit > self.delivered {
            self.output.committed = self.log.range(self.delivered.next(), self.commit).to_vec();
            self.delivered = self.commit;
        }
        self.output.after = self.last_write;
        std::mem::take(&mut self.output)
    }
}

#[cfg(test)]
impl Node {
    /// For the model: the same node as if it had just started, with all times and counters reset. Returns how many
    /// writes were completed.
    pub(crate) fn forget_age(&mut self, is_following: bool) -> u64 {
        assert_eq!(self.output, Output::default(), "an output was not taken");
        let completed = self.persisted.0;
        self.persisted = WriteSeq(0);
        self.last_write.0 -= completed;
        self.written.1.0 = self.written.1.0.saturating_sub(completed);
        self.log.forget_age(completed);
        self.messages_sent = 0;
        (self.now, self.leader_seen_at) = (0, 0);
        self.election_timer.forget_age(self.config.seed);
        self.last_leader_contact_at = self.last_leader_contact_at.filter(|_| is_following).map(|_| 0);
        if let Some(transfer) = &mut self.transfer {
            transfer.since = 0;
        }
        completed
    }
}
