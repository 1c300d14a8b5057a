//! Replication and commitment: paper 5.3 and 5.4.2.
//!
//! The leader sends each follower the entries after the point where their logs match. The follower stores them if it
//! has the preceding entry. Otherwise it rejects them with a hint of where the logs may match, which skips back a whole
//! term at a time. Once a majority has an entry from the leader's own term on disk, that entry and all earlier ones are
//! committed.
//!
//! Invariants:
//! - A follower truncates its log only on a real conflict (same index, different term), so a late or duplicate append
//!   removes nothing.
//! - A follower commits only entries that it knows to match the leader's log, either from an append or because it has
//!   an entry from the leader's term.
//! - A follower acknowledges entries only once they are on its disk.

use crate::{
    Append, Body, Cause, Entry, EntryKind, Index, NodeId, Observation, ReadRound, Rejection, Sending, Testimony,
    node::Node,
    progress::Progress,
    role::{DeferredCommits, Leader},
};

/// The leader's side.
impl Leader {
    /// Appends entries in the current term. They are sent with the next output.
    pub(crate) fn append(&mut self, node: &mut Node, kinds: impl IntoIterator<Item = EntryKind>) {
        let first = node.log.last().0.next();
        let term = node.term();
        let bytes_before = node.log.bytes();
        let entries = (first.0..).zip(kinds).map(|(index, kind)| Entry { index: Index(index), term, kind });
        node.append(entries, None);
        self.uncommitted_bytes += node.log.bytes() - bytes_before;
    }

    /// Sends new entries to all followers except the *spares*, which a busy leader does not need for a majority (see
    /// `thrift`).
    pub(crate) fn send_entries(&mut self, node: &mut Node) {
        let spares = self.spares(node);
        for (peer, progress) in self.followers.iter_mut().filter(|(peer, _)| !spares.contains(peer)) {
            node.send_entries(*peer, progress);
        }
    }

    pub(crate) fn send_heartbeats(&mut self, node: &mut Node) {
        self.heartbeat_at = node.now;
        // Reads may cause many more heartbeats than the timer does.
        if node.now - self.testified_at >= u64::from(node.config.heartbeat_ticks) {
            return self.send_testimonies(node);
        }
        for (peer, progress) in &mut self.followers {
            node.send_heartbeat(*peer, progress, self.reads.round);
        }
    }

    /// Sends the commit index to followers that have not received it with an append. We do this once per tick rather
    /// than on every commit: a busy leader will soon send another append anyway, and a separate message costs as much
    /// as one with entries.
    pub(crate) fn send_commit_index(&mut self, node: &mut Node) {
        let awaited = self.awaited_commit(node);
        for (peer, progress) in &mut self.followers {
            if progress.lacks_commit(awaited) {
                node.send_heartbeat(*peer, progress, self.reads.round);
            }
        }
    }

    /// Returns whether the next tick will send the commit index to a follower.
    pub(crate) fn owes_commit_index(&self, node: &Node) -> bool {
        let awaited = self.awaited_commit(node);
        self.followers.values().any(|progress| progress.lacks_commit(awaited))
    }

    /// Returns the last committed entry that a follower may be waiting to apply. If the committed entries end with a
    /// run that was marked with `commit_can_wait`, this is the entry before that run.
    fn awaited_commit(&self, node: &Node) -> Index {
        let DeferredCommits { after, last } = self.deferred_commits;
        if last == node.commit { after } else { node.commit }
    }

    /// Handles a follower's acknowledgement that it has our log on disk up to `index`.
    pub(crate) fn handle_appended(
        &mut self,
        node: &mut Node,
        peer: NodeId,
        message_id: u64,
        index: Index,
        damaged: bool,
    ) {
        if index > node.log.last().0 {
            return; // We never sent this index, so the peer is faulty. That must not make us panic.
        }
        let progress = self.progress_of(peer);
        progress.set_damaged(damaged);
        if progress.acknowledged(index) {
            node.observe(Observation::Sending {
                peer,
                how: Sending::Replicating,
                cause: Cause::Answer { message: message_id },
            });
        }
        self.advance_commit(node);
    }

    /// Handles a rejected append by probing further back, or by noting that the follower wants a snapshot.
    pub(crate) fn handle_rejected(&mut self, node: &mut Node, peer: NodeId, message_id: u64, rejection: Rejection) {
        let (hint, hint_term) = rejection.hint;
        let (at, _) = node.log.last_possible_match(hint, hint_term);
        let progress = self.progress_of(peer);
        let before = progress.sending();
        if let Some(at_least) = rejection.wants_snapshot {
            return progress.wants_snapshot(at_least);
        }
        progress.set_damaged(rejection.damaged);
        if progress.rejected(rejection.prev, at) && before != Sending::Probing {
            node.observe(Observation::Sending {
                peer,
                how: Sending::Probing,
                cause: Cause::Answer { message: message_id },
            });
        }
    }

    /// Handles a heartbeat reply, which may confirm reads or reveal that an append was lost.
    pub(crate) fn handle_heartbeat_reply(&mut self, node: &mut Node, peer: NodeId, read: ReadRound, damaged: bool) {
        let progress = self.progress_of(peer);
        let has_lost_entries = damaged && !progress.is_damaged();
        progress.set_damaged(damaged);
        progress.confirm_read_round(read);
        // A transfer times out after one election timeout, so retry sooner for its target.
        let timeout = u64::from(node.config.election_ticks_min);
        let is_target = node.transfer.is_some_and(|transfer| transfer.target == peer);
        let limit = if is_target { timeout.div_ceil(2) } else { timeout };
        // The follower is alive, so an overdue append or its response must have been lost.
        if has_lost_entries || progress.is_overdue(node.now, limit) {
            self.resend(node, peer);
        }
        self.confirm_reads(node);
    }

    /// Presumes that everything in flight to the follower is lost, and probes it again.
    pub(crate) fn resend(&mut self, node: &mut Node, peer: NodeId) {
        let Some(progress) = self.followers.get_mut(&peer) else { return };
        let before = progress.sending();
        progress.probe_again();
        if before == Sending::Replicating {
            node.observe(Observation::Sending { peer, how: Sending::Probing, cause: Cause::SilentInFlight });
        }
    }

    /// Commits the entries that a majority has on disk. Our own disk counts like any other.
    pub(crate) fn advance_commit(&mut self, node: &mut Node) {
        let reached = self.reached_by_majority(node, Progress::matched, node.log.durable());
        // Entries from earlier terms may only be committed indirectly, through an entry of our term (paper, figure 8).
        if reached > node.commit && node.log.term_at(reached) == Some(node.term()) {
            let committed = node.log.range(node.commit.next(), reached);
            self.uncommitted_bytes -= committed.iter().map(Entry::weight_bytes).sum::<usize>();
            node.commit_up_to(reached);
            self.leave_joint_membership(node);
        }
    }

    fn progress_of(&mut self, peer: NodeId) -> &mut Progress {
        self.followers.get_mut(&peer).expect("only followers answer a leader")
    }
}

impl Node {
    /// Sends a follower as many entries as its window allows, or offers a snapshot if the entries are gone.
    fn send_entries(&mut self, peer: NodeId, progress: &mut Progress) {
        while progress.may_send(self.log.last().0, self.config.window()) {
            if self.needs_snapshot(progress) {
                return self.offer_snapshot(peer, progress);
            }
            let prev = progress.next().prev();
            // If the preceding entry has been compacted, the entries must come from the archive on disk.
            let Some(prev_term) = self.log.term_at(prev) else {
                self.send_from_archive(peer, progress);
                continue;
            };
            // Wait for archived entries that the driver may still be reading, or newer entries would overtake them.
            if progress.in_flight() > 0 && progress.matched() < progress.last_archived {
                return;
            }
            // The first append must include the first membership entry, which binds each initial member to its data
            // directory. Otherwise a node whose disk was replaced could receive only the earlier entries, and mistake
            // itself for the original member.
            let first_membership = if prev == Index(0) { self.log.first_membership_index() } else { None };
            let entries_max = self.config.batch_entries_max.max(first_membership.map_or(0, |index| index.0 as usize));
            let entries = self.log.batch(progress.next(), entries_max, self.config.batch_bytes_max);
            let last = entries.last().map_or(prev, |entry| entry.index);
            progress.sent_commit(self.commit.min(last));
            progress.sent(last, entries.iter().map(Entry::weight_bytes).sum(), self.now);
            self.send_now(peer, Body::Append(Append { prev: (prev, prev_term), entries, commit: self.commit }));
        }
    }

    /// Returns whether a follower needs a snapshot, because its next entry is not even in the archive or because it
    /// asked for one.
    pub(crate) fn needs_snapshot(&self, progress: &Progress) -> bool {
        progress.next() <= self.log.archive().after() || progress.wanted_snapshot().is_some()
    }

    /// Queues an empty append, which the driver fills with the follower's next archived entries.
    fn send_from_archive(&mut self, peer: NodeId, progress: &mut Progress) {
        let prev = progress.next().prev();
        let batch = self.log.archive().batch(prev, self.config.batch_entries_max, self.config.batch_bytes_max);
        let batch = batch.expect("a leader has each entry of its own log");
        progress.last_archived = batch.last;
        progress.sent_commit(batch.last);
        progress.sent(batch.last, batch.bytes, self.now);
        let append = Append { prev: (prev, batch.prev_term), entries: Vec::new(), commit: self.commit };
        self.send_archived(peer, Body::Append(append), batch.last);
    }

    pub(crate) fn send_heartbeat(&mut self, peer: NodeId, progress: &mut Progress, read: ReadRound) {
        self.send_heartbeat_with(peer, progress, read, Testimony::default());
    }

    pub(crate) fn send_heartbeat_with(
        &mut self,
        peer: NodeId,
        progress: &mut Progress,
        read: ReadRound,
        testimony: Testimony,
    ) {
        let commit = progress.known_commit(self.commit);
        progress.sent_commit(commit);
        // The follower may have dropped its state to make room for a snapshot, and must not rebuild it from its log.
        let commit = if self.needs_snapshot(progress) { Index(0) } else { commit };
        // An idle group gets its ticks in bursts, so avoid queueing the same heartbeat several times.
        match self.queued_testimony(peer, commit, read) {
            Some(queued) if testimony != Testimony::default() => *queued = testimony,
            Some(_) => {}
            None => self.send_now(peer, Body::Heartbeat { commit, read, state: self.state, testimony }),
        }
    }

    /// Returns whether an entry of the current term is committed. Until then, a new leader's commit index may be stale.
    pub(crate) fn own_term_committed(&self) -> bool {
        self.log.term_at(self.commit) == Some(self.term())
    }
}

/// The follower's side.
impl Node {
    /// Handles an append from the leader, and acknowledges or rejects it.
    pub(crate) fn handle_append(&mut self, leader: NodeId, message_id: u64, append: Append) {
        if self.is_installing() {
            return; // The snapshot may replace the whole log. The leader will resend the entries.
        }
        let Append { prev: (prev, prev_term), entries, commit } = append;
        if self.lacks_state {
            return self.ask_for_snapshot(leader, prev, self.commit);
        }
        let damaged = self.damage().is_some();
        if prev < self.log.start().index {
            // We have already compacted `prev`. The leader has every committed entry, so our logs match up to our
            // commit index. Tell it to continue from there.
            self.send_durable(leader, Body::Appended { index: self.commit, damaged });
            return;
        }
        // If we lack the preceding entry, tell the leader where to probe next.
        if self.log.term_at(prev) != Some(prev_term) {
            let hint = self.log.last_possible_match(prev, prev_term);
            self.send_now(leader, Body::Rejected(Rejection { prev, hint, damaged, wants_snapshot: None }));
            return;
        }
        // The logs match up to `last`. Any later entries of ours are unverified, so do not commit them.
        let last = Index(prev.0 + entries.len() as u64);
        self.store_entries(entries, message_id);
        self.matched_index = self.matched_index.max(last);
        self.commit_up_to(commit.min(last));
        self.check_damage();
        let damaged = self.damage().is_some();
        self.send_durable(leader, Body::Appended { index: last, damaged });
    }

    /// Appends the entries that our log lacks, after truncating any conflicting entries.
    fn store_entries(&mut self, mut entries: Vec<Entry>, message_id: u64) {
        let is_new = |entry: &Entry| self.log.term_at(entry.index) != Some(entry.term);
        let Some(position) = entries.iter().position(is_new) else {
            return; // A late or duplicate append: we already have all of its entries.
        };
        let first = entries[position].index;
        if first <= self.log.last().0 {
            self.truncate(first, message_id);
        }
        self.append(entries.drain(position..), Some(message_id));
    }

    /// Removes the entries from `first` on, because of the message `message_id`.
    pub(crate) fn truncate(&mut self, first: Index, message_id: u64) {
        assert!(first > self.commit, "entry {first} is committed (up to {}) and would be truncated", self.commit);
        let before = self.log.membership_index();
        self.log.truncate(first);
        self.observe(Observation::Truncated { from: first, message: message_id });
        self.observe_membership_change(before);
    }

    /// Handles a heartbeat from the leader. Its commit index may be beyond our log, because we may have lost a disk
    /// since we acknowledged those entries. We therefore commit only entries that we know to match the leader's.
    pub(crate) fn handle_heartbeat(&mut self, leader: NodeId, commit: Index, read: ReadRound) {
        if !self.is_installing() {
            // Only this leader creates entries in this term, so if we have one, the logs match up to it (log matching).
            // After a restart in an idle group, no append may arrive to tell us that.
            if !self.lacks_state && self.log.term_at(commit) == Some(self.term()) {
                self.matched_index = self.matched_index.max(commit);
            }
            self.commit_up_to(commit.min(self.matched_index));
            self.check_damage();
            if self.lacks_state {
                self.ask_for_snapshot(leader, self.commit, self.commit);
            } else {
                self.confirm_snapshot_again(leader, commit);
            }
        }
        self.reply_to_heartbeat(leader, read);
    }

    pub(crate) fn reply_to_heartbeat(&mut self, leader: NodeId, read: ReadRound) {
        let damaged = self.damage().is_some();
        self.send_now(leader, Body::HeartbeatReply { read, damaged, state: self.state });
    }
}

/// Shared by leaders and followers.
impl Node {
    /// Appends entries to the log. `message_id` identifies the append that carried them. Memberships take effect
    /// immediately.
    fn append(&mut self, entries: impl Iterator<Item = Entry>, message_id: Option<u64>) {
        let end = self.log.last().0;
        let membership_before = self.log.membership_index();
        self.log.append(entries);
        let last = self.log.last().0;
        if last > end {
            self.observe(Observation::Appended { first: end.next(), last, message: message_id });
            self.observe_membership_change(membership_before);
        }
    }

    fn observe_membership_change(&mut self, index_before: Index) {
        let index = self.log.membership_index();
        let joint = self.log.membership().is_joint();
        if index != index_before {
            self.observe(Observation::MembershipChanged { index, joint });
        }
    }

    fn commit_up_to(&mut self, index: Index) {
        if index > self.commit {
            assert!(
                index <= self.log.last().0,
                "entry {index} is committed, but the log ends at {}",
                self.log.last().0
            );
            self.commit = index;
            self.observe(Observation::Committed { index });
        }
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use crate::{Body, role::Role, test_leader::TestLeader};

    /// Returns a leader that has committed one entry per element, and called `commit_can_wait` for those that are true.
    fn leader_with(can_wait: &[bool]) -> TestLeader {
        let mut leader = TestLeader::new();
        (0..5).for_each(|_| leader.tick());
        for can_wait in can_wait {
            leader.raft.propose(vec![Bytes::new()]).unwrap();
            leader.commit();
            if *can_wait {
                leader.raft.commit_can_wait(leader.raft.commit());
            }
        }
        leader
    }

    fn ticks_until_commit_is_sent(leader: &mut TestLeader) -> u64 {
        let index = leader.raft.commit();
        for ticks in 1..100 {
            leader.raft.tick();
            let sent = leader.raft.take_output().send_now;
            if sent.iter().any(|sent| matches!(sent.body, Body::Heartbeat { commit, .. } if commit == index)) {
                return ticks;
            }
        }
        panic!("the commit index was never sent");
    }

    #[test]
    fn a_commit_that_can_wait_is_sent_with_the_next_heartbeat() {
        let mut leader = leader_with(&[true]);
        let heartbeat_ticks = leader.raft.ticks_until_due();
        assert!(heartbeat_ticks > 1);
        assert_eq!(ticks_until_commit_is_sent(&mut leader), heartbeat_ticks);
        assert_eq!(ticks_until_commit_is_sent(&mut leader_with(&[true, false])), 1);
    }

    #[test]
    fn a_commit_does_not_wait_if_an_earlier_one_is_awaited() {
        let mut leader = leader_with(&[]);
        leader.raft.propose(vec![Bytes::new(), Bytes::new()]).unwrap();
        leader.commit();
        leader.raft.commit_can_wait(leader.raft.commit());
        assert_eq!(ticks_until_commit_is_sent(&mut leader), 1);
    }

    #[test]
    fn a_read_waits_for_the_commits_before_it_but_not_for_later_ones() {
        let mut leader = leader_with(&[true]);
        let read_index = leader.raft.commit();
        leader.raft.read().unwrap();
        let _heartbeats = leader.raft.take_output();
        leader.raft.propose(vec![Bytes::new()]).unwrap();
        leader.commit();
        leader.raft.commit_can_wait(leader.raft.commit());
        let Role::Leader(role) = &leader.raft.role else { panic!("it leads") };
        assert_eq!(role.awaited_commit(&leader.raft.node), read_index);
    }

    #[test]
    fn ticks_that_come_at_once_send_one_heartbeat_to_each_follower() {
        let mut leader = TestLeader::new();
        (0..15).for_each(|_| leader.raft.tick());
        assert_eq!(Vec::from_iter(leader.raft.take_output().send_now.iter().map(|sent| sent.to.0)), [2, 3]);
    }
}
