//! A clone of a [`Raft`] is a snapshot of the node with its memory.

use bytes::Bytes;

use crate::{Config, Envelope, Membership, NodeId, Raft, Restart, RoleKind, StorageId};

const LEADER: usize = 0;
const FOLLOWER: usize = 1;
const THIRD: usize = 2;

/// Three nodes whose writes and messages take no time. A node that is down is frozen.
struct Group {
    nodes: Vec<Raft>,
    down: Vec<usize>,
}

impl Group {
    fn new() -> Group {
        let ids = [1, 2, 3].map(NodeId);
        let storages = ids.map(|id| (id, StorageId(id.0.into()))).into();
        let members = Membership { storages, ..Membership::from_voters(ids) };
        let node =
            |id: NodeId| Raft::new(Config::new(id, StorageId(id.0.into()), members.clone(), id.0), Restart::default());
        let mut group = Group { nodes: ids.map(node).into(), down: Vec::new() };
        while group.nodes[LEADER].role() != RoleKind::Leader {
            group.nodes[LEADER].tick();
            group.deliver();
        }
        group.commit(b"first");
        group
    }

    fn deliver(&mut self) {
        loop {
            let mut sent: Vec<Envelope> = Vec::new();
            let mut has_written = false;
            for (_, node) in self.nodes.iter_mut().enumerate().filter(|(place, _)| !self.down.contains(place)) {
                let output = node.take_output();
                node.persisted(output.after);
                has_written |= output.write.is_some();
                sent.extend(output.send_now.into_iter().chain(output.send_durable));
            }
            if sent.is_empty() && !has_written {
                return;
            }
            for envelope in sent {
                let place = envelope.to.0 as usize - 1;
                if !self.down.contains(&place) {
                    self.nodes[place].receive(envelope);
                }
            }
        }
    }

    /// Lets several election timeouts pass.
    fn run(&mut self) {
        for _ in 0..10 * self.nodes[LEADER].node.config.election_ticks_max {
            for (_, node) in self.nodes.iter_mut().enumerate().filter(|(place, _)| !self.down.contains(place)) {
                node.tick();
            }
            self.deliver();
        }
    }

    fn commit(&mut self, command: &'static [u8]) {
        self.nodes[LEADER].propose(vec![Bytes::from_static(command)]).unwrap();
        self.run();
    }

    fn assert_recovered(&self) {
        let log = |raft: &Raft| raft.log().range(raft.log().start().index, raft.commit()).to_vec();
        for node in &self.nodes {
            assert!(node.is_intact());
            assert_eq!(node.commit(), node.log().last().0);
            assert_eq!(log(node), log(&self.nodes[LEADER]));
        }
    }
}

#[test]
fn a_follower_that_resumes_from_a_snapshot_is_resynced_in_the_same_term() {
    let mut group = Group::new();
    let snapshot = group.nodes[FOLLOWER].clone();
    group.commit(b"second");
    let term = group.nodes[LEADER].term();
    group.nodes[FOLLOWER] = snapshot;
    group.run();
    group.assert_recovered();
    assert_eq!(group.nodes[LEADER].term(), term);
}

#[test]
fn a_rolled_back_node_elects_nobody_with_a_witness_that_lags() {
    let mut group = Group::new();
    let snapshot = group.nodes[FOLLOWER].clone();
    group.commit(b"witnessed");
    group.down = vec![THIRD];
    group.commit(b"not witnessed");
    let committed = group.nodes[LEADER].log().last();

    group.nodes[FOLLOWER] = snapshot;
    group.down = vec![LEADER];
    group.run();
    assert!(group.nodes[FOLLOWER].is_rolled_back());
    assert_eq!(group.nodes[THIRD].term(), committed.1, "nobody has campaigned");

    group.down.clear();
    group.run();
    group.assert_recovered();
    assert_eq!(group.nodes[FOLLOWER].log().term_at(committed.0), Some(committed.1));
}

#[test]
fn a_leader_without_a_majority_cannot_end_a_rollback() {
    let mut group = Group::new();
    let snapshot = group.nodes[FOLLOWER].clone();
    group.commit(b"second");
    group.nodes[FOLLOWER] = snapshot;
    group.down = vec![THIRD];
    group.run();
    assert_eq!(group.nodes[FOLLOWER].log().last(), group.nodes[LEADER].log().last());
    assert!(group.nodes[FOLLOWER].is_rolled_back(), "the third node may lead a later term");
}

#[test]
fn a_leader_that_resumes_from_a_snapshot_commits_nothing_although_its_log_grows_again() {
    let mut group = Group::new();
    let snapshot = group.nodes[LEADER].clone();
    let commit = snapshot.commit();
    group.commit(b"acknowledged");
    let acknowledged = group.nodes[LEADER].log().get(commit.next()).cloned();

    group.nodes[LEADER] = snapshot;
    group.nodes[LEADER].propose(vec![Bytes::from_static(b"other")]).unwrap();
    group.deliver();
    assert!(group.nodes[LEADER].is_rolled_back());
    assert_eq!(group.nodes[LEADER].commit(), commit);

    group.run();
    group.assert_recovered();
    assert_eq!(group.nodes[LEADER].log().get(commit.next()).cloned(), acknowledged);
}

#[test]
fn a_snapshot_that_lacks_no_entry_is_no_rollback() {
    let mut group = Group::new();
    let snapshot = group.nodes[FOLLOWER].clone();
    group.down = vec![FOLLOWER];
    group.commit(b"second");
    group.nodes[FOLLOWER] = snapshot;
    group.down.clear();
    for _ in 0..100 {
        group.nodes[LEADER].tick();
        group.deliver();
        assert!(group.nodes[FOLLOWER].is_intact());
    }
    group.assert_recovered();
}
