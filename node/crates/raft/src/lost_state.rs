//! Handles a node that has an intact log but has lost its state machine, and with it the compacted entries.
//!
//! Such a node still votes, because voting depends only on the end of the log. It cannot apply anything, so it neither
//! campaigns nor accepts entries until a snapshot has restored its state. It asks each leader for a snapshot.
//!
//! The state machine is a node's only copy of the compacted entries. A node may therefore discard it on purpose only if
//! a majority is known to have those entries without this node: see [`Raft::may_drop_state`]. The model checker has a
//! counterexample that shows why.

use crate::{Body, Index, NodeId, Raft, Rejection, Restart, Term, node::Node};

impl Raft {
    #[must_use]
    pub fn lacks_state(&self) -> bool {
        self.node.lacks_state
    }

    /// Returns whether this node has lost neither log entries nor its state machine.
    #[must_use]
    pub fn is_intact(&self) -> bool {
        !self.is_damaged() && !self.lacks_state()
    }

    /// Returns whether this node may discard its state machine. It may if it is being offered a snapshot whose last
    /// entry is not in our log, since a majority must have committed that entry without this node.
    #[must_use]
    pub fn may_drop_state(&self) -> bool {
        let Some(receiving) = &self.node.receiving else { return false };
        let offered = &receiving.meta.start;
        offered.index > self.node.commit && self.node.log.term_at(offered.index) != Some(offered.term)
    }

    /// Returns the state to restart this node with after dropping its state machine. All writes must be durable.
    #[must_use]
    pub fn without_state(&self) -> Restart {
        let log = &self.node.log;
        let entries = log.range(Index(0), log.last().0).to_vec();
        Restart { hard: self.node.hard(), start: log.start().clone(), entries, applied: Index(0) }
    }

    /// Asks the leader to send a snapshot instead of the entries that this node lacks.
    pub fn prefer_snapshot(&mut self) {
        if let Some(leader) = self.leader().filter(|leader| *leader != self.id()) {
            let last = self.node.log.last().0;
            self.node.ask_for_snapshot(leader, last, last.next());
        }
    }
}

impl Node {
    /// Asks the leader for a snapshot at index `at_least` or later. The request takes the form of a rejected append,
    /// and `prev` is that append's `prev` index.
    pub(crate) fn ask_for_snapshot(&mut self, leader: NodeId, prev: Index, at_least: Index) {
        let damaged = self.damage().is_some();
        let rejection = Rejection { prev, hint: (Index(0), Term(0)), damaged, wants_snapshot: Some(at_least) };
        self.send_now(leader, Body::Rejected(rejection));
    }

    /// Returns whether installing a snapshot at `index` would advance this node or restore its lost state.
    pub(crate) fn can_use_snapshot(&self, index: Index) -> bool {
        index > self.commit || (self.lacks_state && index == self.commit)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        Config, Entry, EntryKind, Envelope, HardState, LogStart, Membership, Origin, ReadRound, RoleKind, StorageId,
    };

    #[test]
    fn a_node_without_its_state_votes_and_never_campaigns() {
        let start =
            LogStart { index: Index(5), term: Term(1), membership: Membership::from_voters([1, 2, 3].map(NodeId)) };
        let found = Restart { hard: HardState { term: Term(1), ..HardState::default() }, start, ..Restart::default() };
        let mut raft = Raft::new(Config::new(NodeId(1), StorageId(1), Membership::default(), 1), found);
        (0..1_000).for_each(|_| raft.tick());
        assert_eq!(raft.role(), RoleKind::Follower);

        for (last, vote) in [(4, None), (5, Some(NodeId(2)))] {
            let body = Body::RequestVote { pre: false, transfer: false, last: (Index(last), Term(1)) };
            raft.receive(Envelope {
                id: 1,
                from: NodeId(2),
                storage: StorageId(2),
                to: NodeId(1),
                origin: Origin::default(),
                term: Term(2),
                witnessed: None,
                body,
            });
            assert_eq!(raft.voted_for(), vote);
        }
    }

    #[test]
    fn after_a_restart_a_heartbeat_alone_commits_entries_of_its_term() {
        let entries =
            Vec::from_iter((1..=3).map(|index| Entry { index: Index(index), term: Term(2), kind: EntryKind::Noop }));
        for (leader_term, said, committed) in [(2, 3, 3), (2, 2, 2), (2, 4, 0), (3, 3, 0)] {
            let hard = HardState { term: Term(2), ..HardState::default() };
            let found = Restart { hard, entries: entries.clone(), ..Restart::default() };
            let mut raft = Raft::new(
                Config::new(NodeId(1), StorageId(1), Membership::from_voters([1, 2, 3].map(NodeId)), 1),
                found,
            );
            raft.receive(Envelope {
                id: 1,
                from: NodeId(2),
                storage: StorageId(2),
                to: NodeId(1),
                origin: Origin::default(),
                term: Term(leader_term),
                witnessed: None,
                body: Body::Heartbeat {
                    commit: Index(said),
                    read: ReadRound(0),
                    state: None,
                    testimony: crate::Testimony::default(),
                },
            });
            assert_eq!(raft.commit(), Index(committed), "term {leader_term}, commit {said}");
        }
    }
}
