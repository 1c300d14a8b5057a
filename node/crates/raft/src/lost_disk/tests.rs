use bytes::Bytes;

use crate::{Config, Membership, NodeId, StorageId, test_leader::TestLeader};

/// Two processes use the id n3, each with its own data directory. The leader has heard nothing from the real n3 only
/// because the leader itself was suspended, so it must not conclude that n3 lost its disk.
#[test]
fn a_leader_that_was_suspended_waits_for_its_members_before_it_replaces_them() {
    const NEW_DIRECTORY: u128 = 33;
    let mut leader = TestLeader::new();
    let timeout = Config::new(NodeId(1), StorageId(1), Membership::default(), 0).election_ticks_max;
    for _ in 0..=timeout {
        leader.answer(2, 2, 0);
        leader.answer(3, 3, 0);
        leader.tick();
    }
    leader.answer(3, NEW_DIRECTORY, 0);
    leader.tick();
    let asked = 1;
    leader.answer(3, NEW_DIRECTORY, asked);
    leader.raft.resumed_after_pause();
    leader.tick();
    assert_eq!(leader.voters(), 3, "n3 had no time to send a message yet");
    for _ in 0..=2 * timeout {
        leader.answer(2, 2, 0);
        leader.answer(3, NEW_DIRECTORY, asked);
        leader.tick();
    }
    assert_eq!(leader.voters(), 2, "n3 had time to send a message and sent none");
    assert!(leader.raft.propose(vec![Bytes::new()]).is_ok());
}
