use crate::{
    Body, Envelope, Index, NodeId, Origin, Raft, ReadRound, RoleKind, StorageId, Term, test_leader::TestLeader,
};

fn leader(generation: u32, bootstrapped_ms: u64) -> Raft {
    let mut raft = TestLeader::new().raft;
    raft.set_origin(Origin::new(generation, bootstrapped_ms, NodeId(1)));
    raft
}

/// Delivers a heartbeat from node 2 in a later term. Returns whether `raft` now follows node 2.
fn follow_leader(raft: &mut Raft, origin: Origin) -> bool {
    receive(
        raft,
        origin,
        Body::Heartbeat { commit: Index(0), read: ReadRound(0), state: None, testimony: crate::Testimony::default() },
    );
    raft.leader() == Some(NodeId(2))
}

fn receive(raft: &mut Raft, origin: Origin, body: Body) {
    raft.receive(Envelope {
        id: 1,
        from: NodeId(2),
        storage: StorageId(2),
        to: raft.id(),
        origin,
        term: Term(9),
        witnessed: None,
        body,
    });
}

/// Delivers all of `from`'s messages to `to`. Both have the id 1, so the sender is relabelled as node 2.
fn deliver(from: &mut Raft, to: &mut Raft) {
    let output = from.take_output();
    for sent in output.send_now.into_iter().chain(output.send_durable) {
        to.receive(Envelope { from: NodeId(2), to: to.id(), ..sent });
    }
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
    assert!(!follow_leader(&mut raft, Origin::new(0, 200, NodeId(2))));
    assert_eq!((raft.role(), raft.term(), raft.is_second_copy()), (RoleKind::Leader, Term(1), false));
}

#[test]
fn the_younger_of_two_logs_halts_with_its_entries() {
    let mut raft = leader(0, 200);
    let (own, last) = (raft.origin(), raft.log().last());
    assert!(!follow_leader(&mut raft, Origin::new(0, 100, NodeId(2))));
    assert!(raft.is_second_copy() && !campaigns(&mut raft) && !follow_leader(&mut raft, own));
    assert_eq!(raft.log().last(), last);
}

#[test]
fn a_leader_that_has_not_applied_the_origin_yet_is_followed() {
    let mut raft = leader(0, 100);
    assert!(follow_leader(&mut raft, Origin::default()));
    assert_eq!(raft.leader(), Some(NodeId(2)));
}

#[test]
fn only_the_newest_generation_is_followed() {
    let mut raft = leader(0, 100);
    let own = raft.origin();
    raft.learn_generation(1);
    assert!(raft.is_superseded() && !campaigns(&mut raft) && !follow_leader(&mut raft, own));
    assert!(follow_leader(&mut raft, Origin::new(1, 300, NodeId(2))));

    let mut raft = leader(1, 300);
    assert!(!follow_leader(&mut raft, own) && !follow_leader(&mut raft, Origin::default()));
    assert_eq!(raft.role(), RoleKind::Leader);
}

#[test]
fn a_request_from_before_a_recovery_gets_an_answer_that_halts_its_sender() {
    let vote = Body::RequestVote { pre: true, transfer: false, last: (Index(1), Term(1)) };
    let heartbeat =
        Body::Heartbeat { commit: Index(0), read: ReadRound(0), state: None, testimony: crate::Testimony::default() };
    for request in [vote, heartbeat] {
        let recovered = leader(1, 300);
        let mut informed = leader(0, 100);
        informed.learn_generation(1);
        for mut receiver in [recovered, informed] {
            let mut lost = leader(0, 100);
            let _ = receiver.take_output();
            receive(&mut receiver, lost.origin(), request.clone());
            deliver(&mut receiver, &mut lost);
            assert!(lost.is_superseded() && !campaigns(&mut lost), "{request:?}");
        }
    }
}

#[test]
fn of_two_recoveries_the_later_one_stands() {
    for (other_ms, halts) in [(100, false), (300, true)] {
        let mut raft = leader(1, 200);
        assert!(!follow_leader(&mut raft, Origin::new(1, other_ms, NodeId(2))));
        assert_eq!(raft.is_second_copy(), halts);
    }
}
