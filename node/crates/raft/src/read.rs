//! Linearizable reads without a log entry: ReadIndex (thesis 6.4).
//!
//! For each read, the leader records its commit index and then confirms that it still leads with a round of heartbeats.
//! The read can be served once the state machine has applied that index. One round confirms all reads that arrived
//! before it began. Correctness does not depend on clocks.
//!
//! Invariants:
//! - The leader assigns read ids and round numbers, and both only increase within its term. A response to an earlier
//!   round confirms nothing (etcd served a stale read in 2025 because an id was reused).
//! - A read waits until the leader has committed an entry in its own term. Until then, its commit index may be stale.
//! - A read fails if the leader steps down, or does not confirm it within the maximum election timeout.

use std::collections::VecDeque;

use crate::{
    NodeId, Raft, ReadError, ReadId, ReadRound,
    node::Node,
    progress::Progress,
    role::{Leader, Reads, Role, WaitingRead},
};

impl Raft {
    /// Returns the nodes that have confirmed the newest read that waits, including this one. Empty if none waits.
    #[must_use]
    pub fn read_confirmed_by(&self) -> Vec<NodeId> {
        let Role::Leader(leader) = &self.role else { return Vec::new() };
        let Some(read) = leader.reads.waiting.back() else { return Vec::new() };
        let has_confirmed = |progress: &Progress| read.round.is_some_and(|(round, _)| progress.read_round() >= round);
        let followers = leader.followers.iter().filter(|(_, progress)| has_confirmed(progress));
        followers.map(|(node, _)| *node).chain([self.id()]).collect()
    }

    /// Starts a linearizable read. The result appears in [`Output::reads`](crate::Output::reads) under the returned id.
    ///
    /// # Errors
    /// If this node does not lead, or too many reads are waiting.
    pub fn read(&mut self) -> Result<ReadId, ReadError> {
        let known = self.leader();
        let Raft { node, role: Role::Leader(leader) } = self else {
            return Err(ReadError::NotLeader { leader: known });
        };
        let limit = node.config.reads_max;
        if leader.reads.waiting.len() >= limit {
            return Err(ReadError::TooMany { limit });
        }
        node.last_read = ReadId(node.last_read.0 + 1);
        let read = WaitingRead { token: node.last_read, asked_at: node.now, round: None };
        leader.reads.waiting.push_back(read);
        Ok(read.token)
    }

    /// Starts a round of heartbeats if this node leads, and returns the round. A follower whose
    /// [`read_round`](crate::PeerView::read_round) reaches it in this term is known to have been alive after this call.
    pub fn begin_roll_call(&mut self) -> Option<ReadRound> {
        let Raft { node, role: Role::Leader(leader) } = self else { return None };
        leader.reads.round = ReadRound(leader.reads.round.0 + 1);
        leader.send_heartbeats(node);
        Some(leader.reads.round)
    }
}

impl Leader {
    /// Starts a round for the reads that have none yet. Returns whether the caller must send heartbeats for it.
    pub(crate) fn begin_read_round(&mut self, node: &mut Node) -> bool {
        let Reads { waiting, round } = &mut self.reads;
        let has_new = waiting.back().is_some_and(|read| read.round.is_none());
        if !has_new || !node.own_term_committed() {
            return false;
        }
        *round = ReadRound(round.0 + 1);
        for read in waiting.iter_mut().filter(|read| read.round.is_none()) {
            read.round = Some((*round, node.commit));
        }
        // One of these reads may have been requested by a follower, which must apply this index before it can answer.
        // So we announce the commit index promptly, even if it was marked with `commit_can_wait`.
        self.deferred_commits.after = node.commit;
        // A leader that is the only voter confirms the round by itself.
        self.confirm_reads(node);
        true
    }

    /// Completes the reads whose round a majority has confirmed.
    pub(crate) fn confirm_reads(&mut self, node: &mut Node) {
        let Some(WaitingRead { round: Some((oldest, _)), .. }) = self.reads.waiting.front() else { return };
        let confirmed = self.reached_by_majority(node, Progress::read_round, self.reads.round);
        if confirmed < *oldest {
            return;
        }
        let is_confirmed = |read: &mut WaitingRead| read.round.is_some_and(|(round, _)| round <= confirmed);
        while let Some(read) = self.reads.waiting.pop_front_if(is_confirmed) {
            let (_, index) = read.round.expect("a confirmed read belongs to a round");
            node.output.reads.push((read.token, Ok(index)));
        }
    }

    /// Fails the reads that have timed out.
    pub(crate) fn expire_reads(&mut self, node: &mut Node) {
        let now = node.now;
        let limit = u64::from(node.config.election_ticks_max);
        while let Some(read) = self.reads.waiting.pop_front_if(|read| now - read.asked_at > limit) {
            node.output.reads.push((read.token, Err(ReadError::TimedOut)));
        }
    }
}

impl Node {
    /// Fails all waiting reads when the leader steps down.
    pub(crate) fn fail_reads(&mut self, waiting: VecDeque<WaitingRead>, leader: Option<NodeId>) {
        let error = ReadError::NotLeader { leader };
        self.output.reads.extend(waiting.into_iter().map(|read| (read.token, Err(error))));
    }
}
