//! Tests of the leader's side of snapshots. The tests play the followers.

use bytes::Bytes;

use super::*;
use crate::{Config, Envelope, Index, Learner, LogStart, Membership, Output, ReadRound, Restart, StorageId, Term};

const LEADER: NodeId = NodeId(1);
const FOLLOWERS: [NodeId; 2] = [NodeId(2), NodeId(3)];

/// The leader and only voter, with a log that begins after index 3, and two learners with empty logs.
fn leader() -> Raft {
    let mut membership = Membership::from_voters([LEADER]);
    membership.learners = FOLLOWERS.map(|n| (n, Learner { promote: false, storage: None })).into();
    let mut raft = Raft::new(Config::new(LEADER, StorageId(1), membership, 1), Restart::default());
    while raft.leader() != Some(LEADER) {
        raft.tick();
        for follower in FOLLOWERS {
            receive(&mut raft, follower, Body::Vote { pre: true, asked: Term(1), refused: None });
        }
        let _ = execute(&mut raft);
    }
    raft.propose(vec![Bytes::from_static(b"a"), Bytes::from_static(b"b")]).unwrap();
    let _ = (execute(&mut raft), execute(&mut raft));
    assert_eq!(raft.commit(), Index(3));
    raft.compact(Index(3));
    raft
}

/// Completes the writes of an output at once.
fn execute(raft: &mut Raft) -> Output {
    let output = raft.take_output();
    if let Some(write) = &output.write {
        raft.persisted(write.seq);
    }
    output
}

fn receive(raft: &mut Raft, from: NodeId, body: Body) {
    let term = raft.term();
    raft.receive(Envelope {
        id: 1,
        origin: crate::Origin::default(),
        from,
        storage: StorageId(from.0.into()),
        to: LEADER,
        term,
        witnessed: None,
        body,
    });
}

fn meta(raft: &Raft, checksum: u128) -> SnapshotMeta {
    let start = LogStart { index: Index(3), term: Term(1), membership: raft.membership().clone() };
    SnapshotMeta { start, bytes: 100, checksum }
}

/// The work on snapshots that the leader requests.
fn tasks(raft: &mut Raft) -> Vec<SnapshotTask> {
    execute(raft).snapshots
}

/// The followers that are offered a snapshot, each with its checksum.
fn offers(raft: &mut Raft) -> Vec<(NodeId, u128)> {
    let offered = |e: Envelope| match e.body {
        Body::SnapshotOffer(meta) => Some((e.to, meta.checksum)),
        _ => None,
    };
    execute(raft).send_now.into_iter().filter_map(offered).collect()
}

/// A leader that has offered a snapshot with this checksum to both followers, because they need compacted entries.
fn offering(checksum: u128) -> Raft {
    let mut raft = leader();
    for follower in FOLLOWERS {
        receive(&mut raft, follower, Body::HeartbeatReply { read: ReadRound(0), damaged: false, state: None });
        raft.link_lost(follower);
    }
    assert_eq!(tasks(&mut raft), [SnapshotTask::Take { at_least: Index(3) }], "one snapshot for both");
    raft.snapshot_taken(meta(&raft, checksum));
    assert_eq!(offers(&mut raft), FOLLOWERS.map(|n| (n, checksum)));
    raft
}

#[test]
fn a_lost_snapshot_is_taken_again_for_all_followers_that_need_it() {
    let mut raft = offering(7);
    let id = meta(&raft, 7).id();
    for (follower, offset) in FOLLOWERS.into_iter().zip([60, 0]) {
        receive(&mut raft, follower, Body::SnapshotWanted { id, offset, chunks_ahead: 0 });
    }
    assert_eq!(tasks(&mut raft).len(), 2, "a chunk for each follower");
    raft.snapshot_lost(id);
    assert_eq!(raft.snapshot(), None);
    assert_eq!(tasks(&mut raft), [SnapshotTask::Take { at_least: Index(3) }], "at once, and one for both followers");
    // A follower that asks in the meantime waits, and no further snapshot is taken.
    receive(&mut raft, FOLLOWERS[0], Body::SnapshotWanted { id, offset: 60, chunks_ahead: 0 });
    assert_eq!(tasks(&mut raft), []);
    // The new snapshot may be equal to the lost one: then the chunks that the followers have are still valid.
    raft.snapshot_taken(meta(&raft, 7));
    assert_eq!(offers(&mut raft), FOLLOWERS.map(|n| (n, 7)));
    receive(&mut raft, FOLLOWERS[0], Body::SnapshotWanted { id, offset: 60, chunks_ahead: 0 });
    assert_eq!(tasks(&mut raft), [SnapshotTask::Read { to: FOLLOWERS[0], id, offset: 60 }]);
}

#[test]
fn losing_an_old_snapshot_keeps_the_newer_one() {
    let mut raft = offering(7);
    let old = meta(&raft, 7).id();
    raft.snapshot_taken(meta(&raft, 8));
    raft.snapshot_lost(old);
    assert_eq!(raft.snapshot().map(SnapshotMeta::id), Some(meta(&raft, 8).id()));
    assert_eq!(tasks(&mut raft), []);
}
