use crate::{
    Body, Envelope, Index, NodeId, Origin, Raft, ReadRound, RoleKind, StorageId, Term, test_leader::TestLeader,
};

fn leader(generation: u32, bootstrapped_ms: u64) -> Raft {
    let mut raft = TestLeader::new().raft;
    raft.set_origin(Origin::new(generation, bootstrapped_ms, NodeId(1)));
    raft
}

/// Node 2 leads a later term. Returns whether it gets an answer.
fn hear_leader(raft: &mut Raft, origin: Origin) -> bool {
    let body = Body::Heartbeat { commit: Index(0), read: ReadRound(0), state: None };
    raft.receive(Envelope {
        id: 1,
        from: NodeId(2),
        storage: StorageId(2),
        to: raft.id(),
        origin,
        term: Term(9),
        body,
    });
    let output = raft.take_output();
    output.send_now.iter().chain(&output.send_durable).any(|sent| matches!(sent.body, Body::HeartbeatReply { .. }))
}

fn campaigns(raft: &mut Raft) -> bool {
    (0..200).any(|_| {
        raft.tick();
        raft.role() != RoleKind::Follower
    })
}

#[test]
fn a_leader_of_a_younger_log_is_ignored() {
    let mut raft = leader(0, 100);
    assert!(!hear_leader(&mut raft, Origin::new(0, 200, NodeId(2))));
    assert_eq!((raft.role(), raft.term(), raft.is_second_copy()), (RoleKind::Leader, Term(1), false));
}

#[test]
fn the_younger_of_two_logs_halts_with_its_entries() {
    let mut raft = leader(0, 200);
    let (own, last) = (raft.origin(), raft.log().last());
    assert!(!hear_leader(&mut raft, Origin::new(0, 100, NodeId(2))));
    assert!(raft.is_second_copy() && !campaigns(&mut raft) && !hear_leader(&mut raft, own));
    assert_eq!(raft.log().last(), last);
}

#[test]
fn a_leader_that_has_not_applied_the_origin_yet_is_followed() {
    let mut raft = leader(0, 100);
    assert!(hear_leader(&mut raft, Origin::default()));
    assert_eq!(raft.leader(), Some(NodeId(2)));
}

#[test]
fn only_the_newest_generation_is_followed() {
    let mut raft = leader(0, 100);
    let own = raft.origin();
    raft.learn_generation(1);
    assert!(raft.is_superseded() && !campaigns(&mut raft) && !hear_leader(&mut raft, own));
    assert!(hear_leader(&mut raft, Origin::new(1, 300, NodeId(2))));

    let mut raft = leader(1, 300);
    assert!(!hear_leader(&mut raft, own) && !hear_leader(&mut raft, Origin::default()));
    assert_eq!(raft.role(), RoleKind::Leader);
}

#[test]
fn of_two_recoveries_the_later_one_stands() {
    for (other_ms, halts) in [(100, false), (300, true)] {
        let mut raft = leader(1, 200);
        assert!(!hear_leader(&mut raft, Origin::new(1, other_ms, NodeId(2))));
        assert_eq!(raft.is_second_copy(), halts);
    }
}
