//! One node of a Raft group: its main entry points, and its transitions between terms and roles.
//!
//! Every message goes through [`Raft::receive`], which first compares the message's term with our own (paper 5.1) and
//! then dispatches to the module that handles that kind of message. Logic that needs followers or pending reads is
//! implemented on [`Leader`]. State common to all roles lives in [`Node`].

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
    /// This node is not the leader.
    NotLeader {
        /// The leader, if this node knows it.
        leader: Option<NodeId>,
    },
    /// The uncommitted entries exceed their size limit.
    TooManyUncommitted { limit_bytes: usize },
    /// The leader is transferring leadership to another node.
    Transferring { target: NodeId },
}

impl Raft {
    /// Creates a node from the state found on its disk. The node starts as a follower without a leader.
    ///
    /// # Panics
    /// If the configuration is invalid, or the state found on disk breaks an invariant of the log.
    #[must_use]
    pub fn new(config: Config, found: Restart) -> Raft {
        Raft { node: Node::new(config, found), role: Role::Follower { leader: None } }
    }

    /// Advances time by one tick.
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
                self.ask_late_voters();
                if self.node.election_timer.is_expired(self.node.now) {
                    self.start_election();
                }
            }
        }
    }

    /// Returns the number of ticks until the next tick that must be delivered on time (at least 1). The driver may
    /// deliver earlier ticks late, as long as it delivers them before any other input. Any input can change the result.
    #[must_use]
    pub fn ticks_until_due(&self) -> u64 {
        if self.node.transfer.is_some() {
            return 1;
        }
        match (&self.role, self.node.last_leader_contact_at) {
            (Role::Leader(leader), _) => leader.ticks_until_due(&self.node),
            // A follower is normally woken by the next heartbeat. Once that is overdue, it needs every tick on time.
            // Otherwise a process that was starved of CPU would mistake the whole gap for silence from its leader.
            (Role::Follower { leader: Some(_) }, Some(heard_at)) => {
                let overdue_at = heard_at + 2 * u64::from(self.node.config.heartbeat_ticks);
                // Wake up one tick before the election timer expires at the latest.
                let until_last_tick = self.node.election_timer.remaining(self.node.now).saturating_sub(1);
                overdue_at.saturating_sub(self.node.now).min(until_last_tick).max(1)
            }
            (Role::Follower { .. } | Role::PreCandidate { .. } | Role::Candidate { .. }, _) => 1,
        }
    }

    /// Processes a message from a peer.
    pub fn receive(&mut self, envelope: Envelope) {
        assert_eq!(envelope.to, self.node.id(), "a message for another node was delivered here");
        // Drop messages from another process that uses our id, and from logs with a different origin.
        if envelope.from == envelope.to || !self.check_origin(&envelope) {
            return;
        }
        if let Some(flushed) = envelope.witnessed {
            self.check_witness(flushed, envelope.id);
        }
        let refusal = self.message_refusal(&envelope);
        let Envelope { id: message, from, storage, term, body, .. } = envelope;
        if let Some(why) = refusal {
            return self.refuse(from, message, why);
        }
        // A higher term makes us a follower. We do not require the sender to be a member, since it may have joined in
        // entries that we lack. Membership is checked when votes and acknowledgements are counted.
        if term > self.node.term() && self.raises_term(from, &body) {
            self.node.enter_term(term, None, Cause::HigherTerm { from, message });
            self.become_follower(None, Cause::HigherTerm { from, message });
        }
        let is_outdated = term < self.node.term();
        // We handle a follower's response only if we lead its term and it comes from the expected data directory.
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

            // Reply to an outdated leader so that it learns of our higher term. Either it has been deposed, or we
            // reached that term alone, in which case it steps down and can be elected again.
            (Body::Append(_) | Body::Heartbeat { .. } | Body::SnapshotOffer(_) | Body::SnapshotChunk(_), _)
                if is_outdated =>
            {
                self.node.reply_to_heartbeat(from, ReadRound(0));
            }
            (Body::Append(append), _) => self.follow_leader(from, message).handle_append(from, message, append),
            (Body::Heartbeat { commit, read, testimony, .. }, _) => {
                let node = self.follow_leader(from, message);
                node.handle_testimony(testimony);
                node.handle_heartbeat(from, commit, read);
            }
            (Body::SnapshotOffer(meta), _) => self.follow_leader(from, message).handle_snapshot_offer(from, *meta),
            (Body::SnapshotChunk(chunk), _) => self.follow_leader(from, message).handle_snapshot_chunk(chunk),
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
            (Body::SnapshotWanted { id, offset, chunks_ahead }, Some(leader)) => {
                leader.handle_snapshot_wanted(&mut self.node, from, id, offset, chunks_ahead);
            }
            // Ignore responses meant for an earlier term's leader, or sent from the wrong data directory.
            (
                Body::Appended { .. } | Body::Rejected(_) | Body::HeartbeatReply { .. } | Body::SnapshotWanted { .. },
                None,
            ) => {}
        }
    }

    /// Returns the size of the uncommitted entries on a leader, and 0 on other nodes.
    #[must_use]
    pub fn uncommitted_bytes(&self) -> usize {
        if let Role::Leader(leader) = &self.role { leader.uncommitted_bytes } else { 0 }
    }

    /// Appends commands to the leader's log, and returns the term and the index of the first one. A command has been
    /// committed when its index appears in [`Output::committed`] with this term. If the index appears with another
    /// term, the command was lost.
    ///
    /// # Errors
    /// If this node does not lead, is transferring leadership, or has too many uncommitted bytes. Nothing is appended.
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

    /// Tells the node that write `seq` and all earlier writes are on disk.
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

    /// Removes the entries up to `index` from the log. Call this once the state machine has persisted them. Does
    /// nothing if they are already compacted, not yet on disk, or not yet applied.
    pub fn compact(&mut self, index: Index) {
        let Node { log, delivered, .. } = &mut self.node;
        if index > log.start().index && index <= log.durable() && index <= *delivered {
            log.compact(index);
            self.node.observe(Observation::Compacted { index });
        }
    }

    /// Keeps compacted entries after `index` in the [`Archive`](crate::Archive), and evicts earlier ones.
    pub fn archive_after(&mut self, index: Index) {
        self.node.log.archive_after(index);
    }

    /// Tells the node that its link to `peer` broke, so any messages in flight are lost.
    pub fn link_lost(&mut self, peer: NodeId) {
        if let Role::Leader(leader) = &mut self.role {
            leader.resend(&mut self.node, peer);
            // The peer may have been rolled back again.
            if let Some(progress) = leader.followers.get_mut(&peer) {
                progress.resync = None;
            }
        }
    }

    /// Tells the node that a peer's host reset the connection, which means that the peer's process has exited.
    ///
    /// If the peer was our leader, we shorten our election timeout and start granting pre-votes to others. This is only
    /// a hint: if the leader is alive after all, the nodes that still hear from it will refuse our pre-vote.
    pub fn peer_gone(&mut self, peer: NodeId) {
        self.link_lost(peer);
        let led = matches!(&self.role, Role::Follower { leader: Some(leader) } if *leader == peer);
        if led && !self.node.config.always_wait {
            self.node.last_leader_contact_at = None;
            self.node.leader_seen_at = self.node.now;
            // Wait longer than one heartbeat interval, so that a leader that is alive after all can reset the timer.
            let min = self.node.config.heartbeat_ticks + 1;
            let max = min.max(self.node.config.election_ticks_min / 2);
            self.node.election_timer.shorten(self.node.now, (min, max));
        }
    }

    /// Tells the node that its process was suspended for longer than an election timeout. Messages received before then
    /// no longer show that a peer is alive.
    pub fn resumed_after_pause(&mut self) {
        self.node.last_leader_contact_at = None;
        if let Role::Leader(leader) = &mut self.role {
            leader.followers.values_mut().for_each(Progress::forget_contact);
            leader.grace_until = self.node.now + u64::from(self.node.config.election_ticks_max);
        }
    }

    /// Marks a committed entry as one that no follower is waiting to apply. The leader then skips the extra message
    /// that would announce the commit, and followers learn of it from the next append or heartbeat.
    pub fn commit_can_wait(&mut self, index: Index) {
        let Role::Leader(Leader { deferred_commits, .. }) = &mut self.role else { return };
        // Extend the current run of such entries if this one follows it directly. Otherwise start a new run.
        if deferred_commits.last.next() != index {
            deferred_commits.after = index.prev();
        }
        deferred_commits.last = index;
    }

    /// Sets the state machine hash to include in heartbeats and their replies.
    pub fn set_state_hash(&mut self, state: Option<StateHash>) {
        self.node.state = state;
    }

    /// Reports that a follower's state machine differs from this leader's as of an entry.
    pub fn report_difference(&mut self, peer: NodeId, index: Index) {
        self.node.observe(Observation::StateDiffers { peer, index });
    }

    /// Takes the work that has accumulated since the last call. The driver must carry out all of it.
    pub fn take_output(&mut self) -> Output {
        if let Role::Leader(leader) = &mut self.role {
            leader.send_pending(&mut self.node);
        }
        let write = self.node.write();
        // A new candidate's vote for itself is in this write, and counts once the write is durable.
        if let Role::Candidate { own_vote: own_vote @ None, .. } = &mut self.role {
            *own_vote = write;
        }
        self.node.take_output()
    }

    /// Returns whether a message with a higher term moves us into that term. A pre-vote request does not, since its
    /// sender has not entered the term either. Nor does a vote request while we have a live leader (thesis 4.2.3).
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

    /// Follows `leader` after a message that only this term's leader can send. Returns the node to handle the message.
    fn follow_leader(&mut self, leader: NodeId, message: u64) -> &mut Node {
        if self.leader() != Some(leader) {
            assert_eq!(self.leader(), None, "two leaders in {}: {leader} is the second", self.term());
            self.become_follower(Some(leader), Cause::OtherLeads { leader, message });
            self.node.observe(Observation::LeaderFound { leader, message });
            self.node.end_transfer_to(leader);
            self.node.note_peer_with_log(leader);
        }
        self.node.last_leader_contact_at = Some(self.node.now);
        self.node.leader_seen_at = self.node.now;
        self.node.restart_election_timer();
        &mut self.node
    }

    /// Becomes a follower in the current term. We keep our vote, because a node may vote only once per term.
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
    /// Resets all times and counters, so that the model checker can merge nodes that differ only in age.
    pub(crate) fn reset_times(&mut self) {
        let is_following = matches!(self.role, Role::Follower { leader: Some(_) });
        let completed = self.node.reset_times(is_following);
        match &mut self.role {
            Role::Follower { .. } | Role::PreCandidate { .. } => {}
            Role::Candidate { own_vote, .. } => {
                *own_vote = own_vote.map(|own| WriteSeq(own.0.saturating_sub(completed)));
            }
            Role::Leader(leader) => leader.reset_times(&self.node),
        }
    }
}
