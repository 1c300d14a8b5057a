//! A leader fixture for unit tests. The tests play its followers.

use crate::{Body, Config, Envelope, Membership, NodeId, Raft, ReadRound, Restart, RoleKind, StorageId, Term};

const MEMBERS: [u64; 3] = [1, 2, 3];

/// Node n1, the leader of three members. Each member's data directory has the same number as its node.
pub(crate) struct TestLeader {
    pub(crate) raft: Raft,
}

impl TestLeader {
    pub(crate) fn new() -> TestLeader {
        let voters = Membership::from_voters(MEMBERS.map(NodeId));
        let storages = MEMBERS.map(|id| (NodeId(id), StorageId(id.into()))).into();
        let config = Config::new(NodeId(1), StorageId(1), Membership { storages, ..voters }, 7);
        let mut leader = TestLeader { raft: Raft::new(config, Restart::default()) };
        while leader.raft.role() != RoleKind::Leader {
            leader.raft.tick();
            leader.settle();
        }
        leader.commit();
        leader
    }

    /// Completes the writes of n1, and lets the others grant every vote.
    pub(crate) fn settle(&mut self) {
        let output = self.raft.take_output();
        self.raft.persisted(output.after);
        for Envelope { to, term, body, .. } in output.send_now.into_iter().chain(output.send_durable) {
            if let Body::RequestVote { pre, .. } = body {
                let voter_term = if pre { self.raft.term() } else { term };
                self.receive(to.0, to.0.into(), voter_term, Body::Vote { pre, asked: term, refused: None });
            }
        }
    }

    pub(crate) fn receive(&mut self, from: u64, storage: u128, term: Term, body: Body) {
        let (from, storage) = (NodeId(from), StorageId(storage));
        self.raft.receive(Envelope {
            id: 1,
            origin: crate::Origin::default(),
            from,
            storage,
            to: NodeId(1),
            term,
            witnessed: None,
            body,
        });
    }

    /// Lets n2 acknowledge the whole log.
    pub(crate) fn commit(&mut self) {
        self.settle();
        let (index, term) = (self.raft.log().last().0, self.raft.term());
        self.receive(2, 2, term, Body::Appended { index, damaged: false });
        self.settle();
        assert_eq!(self.raft.commit(), index);
    }

    /// Delivers a heartbeat reply from this node and data directory.
    pub(crate) fn answer(&mut self, from: u64, storage: u128, read: u64) {
        let term = self.raft.term();
        self.receive(from, storage, term, Body::HeartbeatReply { read: ReadRound(read), damaged: false, state: None });
    }

    pub(crate) fn tick(&mut self) {
        self.raft.tick();
        self.settle();
    }

    pub(crate) fn voters(&self) -> usize {
        self.raft.membership().voters.len()
    }
}
