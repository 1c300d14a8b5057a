use super::*;
use crate::{Config, Envelope, Index, Membership, ReadRound, Restart};

const LEADER: NodeId = NodeId(1);

/// A follower in a group of three that has just heard its leader.
fn follower(seed: u64) -> Raft {
    let members = Membership::from_voters([1, 2, 3].map(NodeId));
    let mut raft = Raft::new(Config::new(NodeId(2), StorageId(2), members, seed), Restart::default());
    let body =
        Body::Heartbeat { commit: Index(0), read: ReadRound(0), state: None, testimony: crate::Testimony::default() };
    raft.receive(Envelope {
        id: 1,
        origin: crate::Origin::default(),
        from: LEADER,
        storage: StorageId(1),
        to: NodeId(2),
        term: Term(1),
        witnessed: None,
        body,
    });
    raft
}

fn ticks_to_pre_vote(raft: &mut Raft, limit: u64, mut each: impl FnMut(&mut Raft, u64)) -> Option<u64> {
    (1..=limit).find(|tick| {
        each(raft, *tick);
        raft.tick();
        raft.role() != RoleKind::Follower
    })
}

/// A host accepts connections and resets them at once, and each reset reports again that the leader's process is gone.
#[test]
fn repeated_resets_do_not_delay_the_election() {
    for seed in 0..20 {
        let max = u64::from(follower(seed).node.config.election_ticks_max);
        let once = ticks_to_pre_vote(&mut follower(seed), max, |raft, tick| {
            if tick == 1 {
                raft.peer_gone(LEADER);
            }
        });
        for every in [1, 3, 5] {
            let took = ticks_to_pre_vote(&mut follower(seed), 10 * max, |raft, tick| {
                if tick % every == 1 % every {
                    raft.peer_gone(LEADER);
                }
            });
            assert!(took.is_some() && took <= once, "seed {seed}, every {every} ticks: {took:?}, after one {once:?}");
        }
    }
}

/// The leader has already been silent for a while when the connection is reset.
#[test]
fn a_reset_never_extends_the_election_timeout() {
    for seed in 0..20 {
        let mut raft = follower(seed);
        let (left, _) = raft.election_clock().expect("a follower has an election timer");
        for _ in 1..left {
            raft.tick();
        }
        raft.peer_gone(LEADER);
        raft.tick();
        assert_eq!(raft.role(), RoleKind::PreCandidate, "seed {seed}");
    }
}

/// This option exists for demonstrations, where an immediate election would be too quick to watch.
#[test]
fn a_node_that_always_waits_ignores_a_reset() {
    let mut raft = follower(1);
    raft.node.config.always_wait = true;
    raft.peer_gone(LEADER);
    let min = u64::from(raft.node.config.election_ticks_min);
    assert_eq!(ticks_to_pre_vote(&mut raft, min - 1, |_, _| {}), None);
}

/// The leader does not know yet that this follower has lost its disk.
#[test]
fn an_empty_node_does_not_take_over() {
    let mut raft = follower(1);
    let (origin, storage) = (crate::Origin::default(), StorageId(1));
    raft.receive(Envelope {
        id: 2,
        origin,
        from: LEADER,
        storage,
        to: NodeId(2),
        term: Term(1),
        witnessed: None,
        body: Body::TimeoutNow,
    });
    assert_eq!((raft.role(), raft.term()), (RoleKind::Follower, Term(1)));
}
