//! Replication and commitment: paper 5.3 and 5.4.2.
//!
//! The leader sends each follower the entries after the place where their logs agree. The follower stores them if it
//! has the entry before them, and otherwise answers where the logs may still agree, going back a whole term at a time.
//! An entry of the leader's own term that a majority has on disk is committed, and so is everything before it.
//!
//! Invariants:
//! - a follower truncates its log only at a real conflict (same index, other term), so that an append that arrives late
//!   or twice removes nothing;
//! - a follower's commit index never passes the entries that an append or an entry of this term has shown to equal
//!   the leader's log;
//! - an acknowledgement leaves when the entries are on the follower's disk.

use crate::{
    Append, Body, Cause, Entry, EntryKind, Index, NodeId, Observation, ReadRound, Rejection, Sending,
    node::Node,
    progress::Progress,
    role::{Leader, Unhurried},
};

/// The leader's side.
impl Leader {
    /// Appends entries of this leader's term. The next output sends them.
    pub(crate) fn append(&mut self, node: &mut Node, kinds: impl IntoIterator<Item = EntryKind>) {
        let (first, term, bytes_before) = (node.log.last().0.next(), node.term(), node.log.bytes());
        let entries = (first.0..).zip(kinds).map(|(index, kind)| Entry { index: Index(index), term, kind });
        node.append(entries, None);
        self.uncommitted_bytes += node.log.bytes() - bytes_before;
    }

    /// Sends new entries to every follower that is not a spare.
    pub(crate) fn send_entries(&mut self, node: &mut Node) {
        let spares = self.spares(node);
        for (peer, progress) in self.followers.iter_mut().filter(|(peer, _)| !spares.contains(peer)) {
            node.send_entries(*peer, progress);
        }
    }

    pub(crate) fn send_heartbeats(&mut self, node: &mut Node) {
        self.heartbeat_at = node.now;
        for (peer, progress) in &mut self.followers {
            node.send_heartbeat(*peer, progress, self.reads.round);
        }
    }

    /// Sends the commit index to the followers that have not learned it with an append. This happens once a tick and
    /// not at each commit, because the next append of a busy leader comes sooner, and a message of its own would cost
    /// as much as one with entries.
    pub(crate) fn send_commit_index(&mut self, node: &mut Node) {
        let awaited = self.awaited_commit(node);
        for (peer, progress) in &mut self.followers {
            if progress.lacks_commit(awaited) {
                node.send_heartbeat(*peer, progress, self.reads.round);
            }
        }
    }

    /// Whether the next tick sends the commit index to a follower.
    pub(crate) fn owes_commit_index(&self, node: &Node) -> bool {
        let awaited = self.awaited_commit(node);
        self.followers.values().any(|progress| progress.lacks_commit(awaited))
    }

    /// The last committed entry that a follower may be waiting for.
    fn awaited_commit(&self, node: &Node) -> Index {
        let Unhurried { after, last } = self.unhurried;
        if last == node.commit { after } else { node.commit }
    }

    /// A follower has the log up to `index` on its disk.
    pub(crate) fn handle_appended(&mut self, node: &mut Node, peer: NodeId, message: u64, index: Index, damaged: bool) {
        if index > node.log.last().0 {
            return; // No node acknowledges what was never sent. A faulty peer must not make this node panic.
        }
        let progress = self.progress_of(peer);
        progress.set_damaged(damaged);
        if progress.acknowledged(index) {
            node.observe(Observation::Sending { peer, how: Sending::Replicating, cause: Cause::Answer { message } });
        }
        self.advance_commit(node);
    }

    /// A follower does not have the entry before an append.
    pub(crate) fn handle_rejected(&mut self, node: &mut Node, peer: NodeId, message: u64, rejection: Rejection) {
        let (hint, hint_term) = rejection.hint;
        let (at, _) = node.log.agreement_possible_at(hint, hint_term);
        let progress = self.progress_of(peer);
        let before = progress.sending();
        if let Some(at_least) = rejection.wants_snapshot {
            return progress.wants_snapshot(at_least);
        }
        progress.set_damaged(rejection.damaged);
        if progress.rejected(rejection.prev, at) && before != Sending::Probing {
            node.observe(Observation::Sending { peer, how: Sending::Probing, cause: Cause::Answer { message } });
        }
    }

    /// A follower has heard this leader.
    pub(crate) fn handle_heartbeat_reply(&mut self, node: &mut Node, peer: NodeId, read: ReadRound, damaged: bool) {
        let progress = self.progress_of(peer);
        let has_lost_entries = damaged && !progress.is_damaged();
        progress.set_damaged(damaged);
        progress.confirm_read_round(read);
        // A transfer has one election timeout, so its target must get a lost append sooner than that.
        let timeout = u64::from(node.config.election_ticks_min);
        let is_target = node.transfer.is_some_and(|transfer| transfer.target == peer);
        let limit = if is_target { timeout.div_ceil(2) } else { timeout };
        // The follower is alive: if it owes the answer to an append, that append or its answer was lost.
        if has_lost_entries || progress.is_overdue(node.now, limit) {
            self.resend(node, peer);
        }
        self.confirm_reads(node);
    }

    /// Takes everything unanswered for lost, and probes the follower again.
    pub(crate) fn resend(&mut self, node: &mut Node, peer: NodeId) {
        let Some(progress) = self.followers.get_mut(&peer) else { return };
        let before = progress.sending();
        progress.probe_again();
        if before == Sending::Replicating {
            node.observe(Observation::Sending { peer, how: Sending::Probing, cause: Cause::SilentInFlight });
        }
    }

    /// Commits what a majority has on disk, this leader's own disk included.
    pub(crate) fn advance_commit(&mut self, node: &mut Node) {
        let reached = self.reached_by_majority(node, Progress::matched, node.log.durable());
        // An entry of an earlier term is committed only together with a later one of this term (paper, figure 8).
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
    /// Sends a follower all entries that its window has room for, or offers it a snapshot if it needs compacted ones.
    fn send_entries(&mut self, peer: NodeId, progress: &mut Progress) {
        while progress.may_send(self.log.last().0, self.config.window()) {
            if self.needs_snapshot(progress) {
                return self.offer_snapshot(peer, progress);
            }
            let prev = progress.next().prev();
            let Some(prev_term) = self.log.term_at(prev) else {
                self.send_from_archive(peer, progress);
                continue;
            };
            // These would overtake the entries that the driver is still reading.
            if progress.in_flight() > 0 && progress.matched() < progress.last_archived {
                return;
            }
            // The first membership entry binds the founders to their directories. A new disk that had only the entries before it
            // would take itself for a founder.
            let binding = self.log.first_membership_index().filter(|_| prev == Index(0));
            let entries_max = self.config.batch_entries_max.max(binding.map_or(0, |index| index.0 as usize));
            let entries = self.log.batch(progress.next(), entries_max, self.config.batch_bytes_max);
            let last = entries.last().map_or(prev, |entry| entry.index);
            progress.sent_commit(self.commit.min(last));
            progress.sent(last, entries.iter().map(Entry::weight_bytes).sum(), self.now);
            self.send_now(peer, Body::Append(Append { prev: (prev, prev_term), entries, commit: self.commit }));
        }
    }

    pub(crate) fn needs_snapshot(&self, progress: &Progress) -> bool {
        progress.next() <= self.log.archive().after() || progress.wanted_snapshot().is_some()
    }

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

    /// Sends a heartbeat to a follower.
    pub(crate) fn send_heartbeat(&mut self, peer: NodeId, progress: &mut Progress, read: ReadRound) {
        let commit = progress.known_commit(self.commit);
        progress.sent_commit(commit);
        // The follower may have dropped its state to make room for a snapshot, and must not rebuild it from its log.
        let commit = if self.needs_snapshot(progress) { Index(0) } else { commit };
        let heartbeat = Body::Heartbeat { commit, read, state: self.state };
        // An idle group gets many ticks at once.
        if !self.is_in_output(peer, &heartbeat) {
            self.send_now(peer, heartbeat);
        }
    }

    /// Whether an entry of this node's term is committed. Only then does a new leader know how far the log is
    /// committed.
    pub(crate) fn own_term_committed(&self) -> bool {
        self.log.term_at(self.commit) == Some(self.term())
    }
}

/// The follower's side.
impl Node {
    /// The leader sends entries.
    pub(crate) fn handle_append(&mut self, leader: NodeId, message: u64, append: Append) {
        if self.is_installing() {
            return; // The snapshot may replace the whole log. The leader sends the entries again.
        }
        let Append { prev: (prev, prev_term), entries, commit } = append;
        if self.lacks_state {
            return self.ask_for_snapshot(leader, prev, self.commit);
        }
        let damaged = self.damage().is_some();
        if prev < self.log.start().index {
            // A leader that does not know what this node has. It has every committed entry, so the logs agree up to
            // there.
            self.send_durable(leader, Body::Appended { index: self.commit, damaged });
            return;
        }
        if self.log.term_at(prev) != Some(prev_term) {
            let hint = self.log.agreement_possible_at(prev, prev_term);
            self.send_now(leader, Body::Rejected(Rejection { prev, hint, damaged, wants_snapshot: None }));
            return;
        }
        let last = Index(prev.0 + entries.len() as u64);
        self.store_entries(entries, message);
        self.agreed = self.agreed.max(last);
        self.commit_up_to(commit.min(last));
        self.check_damage();
        let damaged = self.damage().is_some();
        self.send_durable(leader, Body::Appended { index: last, damaged });
    }

    /// Adds the entries that the log lacks, after removing those that conflict.
    fn store_entries(&mut self, mut entries: Vec<Entry>, message: u64) {
        let is_new = |entry: &Entry| self.log.term_at(entry.index) != Some(entry.term);
        let Some(position) = entries.iter().position(is_new) else {
            return; // The append arrived twice, or late.
        };
        let first = entries[position].index;
        if first <= self.log.last().0 {
            assert!(first > self.commit, "entry {first} is committed (up to {}) and would be truncated", self.commit);
            let before = self.log.membership_index();
            self.log.truncate(first);
            self.observe(Observation::Truncated { from: first, message });
            self.observe_membership_change(before);
        }
        self.append(entries.drain(position..), Some(message));
    }

    /// The leader shows that it is alive. The commit index that it sends may be above what this node has: an
    /// acknowledgement may stem from a disk that this node has lost since. So only entries that are known to equal
    /// the leader's are committed.
    pub(crate) fn handle_heartbeat(&mut self, leader: NodeId, commit: Index, read: ReadRound) {
        if !self.is_installing() {
            // Only this leader has made entries of its term, so the logs agree up to one (log matching). A node that has
            // restarted in an idle group may get no append that shows it.
            if !self.lacks_state && self.log.term_at(commit) == Some(self.term()) {
                self.agreed = self.agreed.max(commit);
            }
            self.commit_up_to(commit.min(self.agreed));
            self.check_damage();
            if self.lacks_state {
                self.ask_for_snapshot(leader, self.commit, self.commit);
            }
        }
        self.reply_to_heartbeat(leader, read);
    }

    pub(crate) fn reply_to_heartbeat(&mut self, leader: NodeId, read: ReadRound) {
        let damaged = self.damage().is_some();
        self.send_now(leader, Body::HeartbeatReply { read, damaged, state: self.state });
    }
}

/// Both sides.
impl Node {
    /// Adds entries to the log; `message` brought them. A membership among them is in force at once.
    fn append(&mut self, entries: impl Iterator<Item = Entry>, message: Option<u64>) {
        let (end, membership_before) = (self.log.last().0, self.log.membership_index());
        self.log.append(entries);
        let last = self.log.last().0;
        if last > end {
            self.observe(Observation::Appended { first: end.next(), last, message });
            self.observe_membership_change(membership_before);
        }
    }

    fn observe_membership_change(&mut self, index_before: Index) {
        let (index, joint) = (self.log.membership_index(), self.log.membership().is_joint());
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

    /// Commits an entry for each element, which says whether its commit can wait.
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
