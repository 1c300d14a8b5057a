//! One node of a Raft group: its inputs, its output, and how it changes between roles.
//!
//! Every message passes [`Raft::receive`]. First its term is compared with this node's term, by one rule for all
//! messages (paper 5.1); then it goes to the file that handles its kind. A [`Leader`] has methods of its own, because
//! only a leader has followers and waiting reads; what a node has in every role is in [`Node`].

use bytes::Bytes;

use crate::{
    Body, Cause, Config, EntryKind, Envelope, Index, NodeId, Observation, Output, ReadRound, Restart, RoleKind,
    StateHash, Term, WriteSeq,
    message::VoteRequest,
    node::{Node, Transfer},
    progress::Progress,
    role::{Leader, Role},
};

/// One node of one Raft group.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Raft {
    pub(crate) node: Node,
    pub(crate) role: Role,
}

/// Why a proposal was refused. Nothing was appended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum ProposeError {
    /// This node does not lead.
    NotLeader {
        /// The leader, if this node knows it.
        leader: Option<NodeId>,
    },
    /// Too many bytes wait to be committed.
    TooManyUncommitted { limit_bytes: usize },
    /// This leader is handing over to another node.
    Transferring {
        /// The node that is to lead.
        target: NodeId,
    },
}

impl Raft {
    /// A node that has just started: a follower that knows no leader.
    ///
    /// # Panics
    /// If the configuration is invalid, or the state found on disk breaks an invariant of the log.
    #[must_use]
    pub fn new(config: Config, found: Restart) -> Raft {
        Raft { node: Node::new(config, found), role: Role::Follower { leader: None } }
    }

    /// One tick has passed.
    pub fn tick(&mut self) {
        self.node.now += 1;
        self.node.expire_transfer();
        if matches!(self.role, Role::Leader(_)) {
            self.node.leader_seen_at = self.node.now;
        }
        match &mut self.role {
            Role::Leader(leader) if leader.has_lost_majority(&self.node) => {
                self.become_follower(None, Cause::MajoritySilent);
            }
            Role::Leader(leader) => leader.tick(&mut self.node),
            Role::Follower { .. } | Role::PreCandidate { .. } | Role::Candidate { .. } => {
                if self.node.election_timer.is_expired(self.node.now) {
                    self.start_election();
                }
            }
        }
    }

    /// How many ticks from now the next tick is needed on time; at least 1. The driver may deliver the ticks before it late, but
    /// must deliver them before any other input. Any input can change the answer.
    #[must_use]
    pub fn ticks_until_due(&self) -> u64 {
        if self.node.transfer.is_some() {
            return 1;
        }
        match (&self.role, self.node.last_leader_contact_at) {
            (Role::Leader(leader), _) => leader.ticks_until_due(&self.node),
            // The next heartbeat normally wakes a follower. Once a heartbeat is overdue, the follower takes its ticks one by one.
            // Otherwise a process that got no CPU time would count that whole time as silence of its leader.
            (Role::Follower { leader: Some(_) }, Some(heard_at)) => {
                let overdue_at = heard_at + 2 * u64::from(self.node.config.heartbeat_ticks);
                let until_last_tick = self.node.election_timer.remaining(self.node.now).saturating_sub(1);
                overdue_at.saturating_sub(self.node.now).min(until_last_tick).max(1)
            }
            (Role::Follower { .. } | Role::PreCandidate { .. } | Role::Candidate { .. }, _) => 1,
        }
    }

    /// A message arrived.
    pub fn receive(&mut self, envelope: Envelope) {
        assert_eq!(envelope.to, self.node.id(), "a message for another node was delivered here");
        // If the sender is this node, another process uses its id.
        if envelope.from == envelope.to || !self.screen(&envelope) {
            return;
        }
        let refusal = self.message_refusal(&envelope);
        let Envelope { id: message, from, storage, term, body, .. } = envelope;
        if let Some(why) = refusal {
            return self.refuse(from, message, why);
        }
        // The sender need not be a member as far as this node knows: it may have joined in entries that are not here
        // yet. Membership is checked where votes and acknowledgements are counted.
        if term > self.node.term() && self.raises_term(from, &body) {
            self.node.enter_term(term, None, Cause::HigherTerm { from, message });
            self.become_follower(None, Cause::HigherTerm { from, message });
        }
        let is_outdated = term < self.node.term();
        let leader = match &mut self.role {
            Role::Leader(leader) if term == self.node.term() => {
                leader.record_contact(&self.node, from, storage, &body);
                leader.has_follower(from, storage).then_some(leader)
            }
            Role::Leader(_) | Role::Follower { .. } | Role::PreCandidate { .. } | Role::Candidate { .. } => None,
        };
        match (body, leader) {
            (Body::RequestVote { pre, transfer, last }, _) => {
                self.handle_request_vote(VoteRequest { candidate: from, term, pre, transfer, last }, message);
            }
            (Body::Vote { pre, asked, refused }, _) => self.handle_vote((from, storage), message, pre, asked, refused),

            // A deposed leader learns from the answer that there is a higher term. So does a leader whose follower has
            // reached a higher term alone: it enters that term and is elected again.
            (Body::Append(_) | Body::Heartbeat { .. } | Body::SnapshotOffer(_) | Body::SnapshotChunk(_), _)
                if is_outdated =>
            {
                self.node.reply_to_heartbeat(from, ReadRound(0));
            }
            (Body::Append(append), _) => self.hear_leader(from, message).handle_append(from, message, append),
            (Body::Heartbeat { commit, read, .. }, _) => {
                self.hear_leader(from, message).handle_heartbeat(from, commit, read);
            }
            (Body::SnapshotOffer(meta), _) => self.hear_leader(from, message).handle_snapshot_offer(from, *meta),
            (Body::SnapshotChunk(chunk), _) => self.hear_leader(from, message).handle_snapshot_chunk(chunk),
            (Body::Repair(_), _) => {}
            (Body::TimeoutNow, _) if is_outdated => {}
            (Body::TimeoutNow, _) => self.handle_timeout_now(from, message),

            (Body::Appended { index, damaged }, Some(leader)) => {
                leader.handle_appended(&mut self.node, from, message, index, damaged);
                self.step_down_if_removed();
            }
            (Body::Rejected(rejection), Some(leader)) => {
                leader.handle_rejected(&mut self.node, from, message, rejection);
            }
            (Body::HeartbeatReply { read, damaged, .. }, Some(leader)) => {
                leader.handle_heartbeat_reply(&mut self.node, from, read, damaged);
            }
            (Body::SnapshotWanted { id, offset }, Some(leader)) => {
                leader.handle_snapshot_wanted(&mut self.node, from, id, offset);
            }
            // An answer to a leader of an earlier term, or from a data directory that the member is not bound to.
            (
                Body::Appended { .. } | Body::Rejected(_) | Body::HeartbeatReply { .. } | Body::SnapshotWanted { .. },
                None,
            ) => {}
        }
    }

    /// The bytes of the entries that this node has appended as leader, and that are not committed yet.
    #[must_use]
    pub fn uncommitted_bytes(&self) -> usize {
        if let Role::Leader(leader) = &self.role { leader.uncommitted_bytes } else { 0 }
    }

    /// Appends commands if this node leads, and returns the term and the index of the first one. They are committed
    /// when they appear in [`Output::committed`] with this term; if an entry of another term appears there instead,
    /// they are lost.
    ///
    /// # Errors
    /// If nothing was appended.
    pub fn propose(&mut self, commands: Vec<Bytes>) -> Result<(Term, Index), ProposeError> {
        let known = self.leader();
        let Role::Leader(leader) = &mut self.role else { return Err(ProposeError::NotLeader { leader: known }) };
        let limit_bytes = self.node.config.uncommitted_bytes_max;
        if leader.uncommitted_bytes > limit_bytes {
            return Err(ProposeError::TooManyUncommitted { limit_bytes });
        }
        if let Some(Transfer { target, .. }) = self.node.transfer {
            return Err(ProposeError::Transferring { target });
        }
        let first = self.node.log.last().0.next();
        leader.append(&mut self.node, commands.into_iter().map(EntryKind::Command));
        Ok((self.node.term(), first))
    }

    /// Write `seq` is on disk, and so is every earlier one.
    pub fn persisted(&mut self, seq: WriteSeq) {
        self.node.persisted(seq);
        match &mut self.role {
            Role::Leader(leader) => {
                leader.advance_commit(&mut self.node);
                self.step_down_if_removed();
            }
            Role::Candidate { own_vote: Some(own), .. } if *own <= seq => self.count_own_vote(),
            Role::Candidate { .. } | Role::PreCandidate { .. } | Role::Follower { .. } => {}
        }
    }

    /// The state machine has everything up to `index` on disk: removes these entries from the log. Does nothing if they
    /// are removed already, or are not on disk or not applied yet.
    pub fn compact(&mut self, index: Index) {
        let Node { log, delivered, .. } = &mut self.node;
        if index > log.start().index && index <= log.durable() && index <= *delivered {
            log.compact(index);
            self.node.observe(Observation::Compacted { index });
        }
    }

    /// From now on, the compacted entries after this one stay in the [`Archive`](crate::Archive). Earlier ones leave it.
    pub fn archive_after(&mut self, index: Index) {
        self.node.log.archive_after(index);
    }

    /// The link to a peer broke: messages on their way are lost.
    pub fn link_lost(&mut self, peer: NodeId) {
        if let Role::Leader(leader) = &mut self.role {
            leader.resend(&mut self.node, peer);
        }
    }

    /// A peer's host reset the connection, which means that the peer's process is gone. If the peer led, this node need
    /// not wait for its election timeout: it asks for pre-votes soon, unless it hears the leader after all, and grants
    /// them to others. This is only a hint. If it is wrong, the nodes that still hear the leader refuse.
    pub fn peer_gone(&mut self, peer: NodeId) {
        self.link_lost(peer);
        let led = matches!(&self.role, Role::Follower { leader: Some(leader) } if *leader == peer);
        if led && !self.node.config.always_wait {
            (self.node.last_leader_contact_at, self.node.leader_seen_at) = (None, self.node.now);
            let min = self.node.config.heartbeat_ticks + 1;
            let max = min.max(self.node.config.election_ticks_min / 2);
            self.node.election_timer.shorten(self.node.now, (min, max));
        }
    }

    /// This process did not run, and did not tick, for longer than an election timeout. What it heard before does
    /// not show that any other node is alive.
    pub fn slept(&mut self) {
        self.node.last_leader_contact_at = None;
        if let Role::Leader(leader) = &mut self.role {
            leader.followers.values_mut().for_each(Progress::forget_contact);
            leader.grace_until = self.node.now + u64::from(self.node.config.election_ticks_max);
        }
    }

    /// No follower is waiting to apply this committed entry. A leader then sends no message just to report its commit, and the
    /// followers learn of it with the next append or heartbeat.
    pub fn commit_can_wait(&mut self, index: Index) {
        let Role::Leader(Leader { unhurried, .. }) = &mut self.role else { return };
        if unhurried.last.next() != index {
            unhurried.after = index.prev();
        }
        unhurried.last = index;
    }

    /// From now on, heartbeats and their replies say this about the state machine.
    pub fn say_state(&mut self, state: Option<StateHash>) {
        self.node.state = state;
    }

    /// Reports that a follower's state machine differs from this leader's as of an entry.
    pub fn report_difference(&mut self, peer: NodeId, index: Index) {
        self.node.observe(Observation::StateDiffers { peer, index });
    }

    /// Everything to do since the last call.
    pub fn take_output(&mut self) -> Output {
        if let Role::Leader(leader) = &mut self.role {
            leader.send_pending(&mut self.node);
        }
        let write = self.node.write();
        if let Role::Candidate { own_vote: own_vote @ None, .. } = &mut self.role {
            *own_vote = write;
        }
        self.node.take_output()
    }

    /// Whether a message with a higher term moves this node into that term. A request for a pre-vote does not: its
    /// sender has not entered that term either. Nor does a candidate while this node hears a leader (thesis 4.2.3).
    fn raises_term(&self, from: NodeId, body: &Body) -> bool {
        match body {
            Body::RequestVote { pre: true, .. } => false,
            Body::RequestVote { transfer: true, .. } => true,
            Body::RequestVote { .. } => self.live_leader(from).is_none(),
            Body::Vote { .. }
            | Body::Append(_)
            | Body::Appended { .. }
            | Body::Rejected(_)
            | Body::Heartbeat { .. }
            | Body::HeartbeatReply { .. }
            | Body::TimeoutNow
            | Body::Repair(_)
            | Body::SnapshotOffer(_)
            | Body::SnapshotWanted { .. }
            | Body::SnapshotChunk(_) => true,
        }
    }

    /// Follows the sender of a message that only the leader of this term can send. Returns the state that handles it.
    fn hear_leader(&mut self, leader: NodeId, message: u64) -> &mut Node {
        if self.leader() != Some(leader) {
            assert_eq!(self.leader(), None, "two leaders in {}: {leader} is the second", self.term());
            self.become_follower(Some(leader), Cause::OtherLeads { leader, message });
            self.node.observe(Observation::LeaderFound { leader, message });
            self.node.end_transfer_to(leader);
            self.node.note_peer_with_log(leader);
        }
        (self.node.last_leader_contact_at, self.node.leader_seen_at) = (Some(self.node.now), self.node.now);
        self.node.restart_election_timer();
        &mut self.node
    }

    /// Follows in the present term. The vote in this term stays as it is, because a node votes only once a term.
    pub(crate) fn become_follower(&mut self, leader: Option<NodeId>, cause: Cause) {
        match std::mem::replace(&mut self.role, Role::Follower { leader }) {
            Role::Follower { .. } => return,
            Role::PreCandidate { .. } | Role::Candidate { .. } => {}
            Role::Leader(Leader { reads, .. }) => self.node.fail_reads(reads.waiting, leader),
        }
        self.node.restart_election_timer();
        self.node.observe(Observation::Became { role: RoleKind::Follower, cause });
    }
}

#[cfg(test)]
impl Raft {
    /// For the model: the same node as if it had just started, with all times and counters reset. Nodes that are then
    /// equal behave alike.
    pub(crate) fn forget_age(&mut self) {
        let is_following = matches!(self.role, Role::Follower { leader: Some(_) });
        let completed = self.node.forget_age(is_following);
        match &mut self.role {
            Role::Follower { .. } | Role::PreCandidate { .. } => {}
            Role::Candidate { own_vote, .. } => {
                *own_vote = own_vote.map(|own| WriteSeq(own.0.saturating_sub(completed)));
            }
            Role::Leader(leader) => leader.forget_age(&self.node),
        }
    }
}
