use bytes::Bytes;

use crate::{Body, NodeId, test_leader::TestLeader};

/// Takes the leader's output, and returns how many entries it sends to n2 and n3. Only nodes in `storing` persist them.
fn exchange(leader: &mut TestLeader, storing: &[u64]) -> [usize; 2] {
    let (output, mut sent) = (leader.raft.take_output(), [0; 2]);
    if storing.contains(&1) {
        leader.raft.persisted(output.after);
    }
    for message in output.send_now {
        let (Body::Append(append), NodeId(to)) = (message.body, message.to) else { continue };
        sent[to as usize - 2] += append.entries.len();
        if let Some(last) = append.entries.last().filter(|_| storing.contains(&to)) {
            leader.receive(to, to.into(), message.term, Body::Appended { index: last.index, damaged: false });
        }
    }
    sent
}

fn propose(leader: &mut TestLeader, storing: &[u64]) -> [usize; 2] {
    leader.raft.propose(vec![Bytes::new()]).unwrap();
    exchange(leader, storing)
}

fn tick(leader: &mut TestLeader, storing: &[u64]) -> [usize; 2] {
    leader.raft.tick();
    exchange(leader, storing)
}

const ALL: &[u64] = &[1, 2, 3];

/// Returns a busy leader whose spare n3 lacks two committed entries.
fn busy_leader() -> TestLeader {
    let mut leader = TestLeader::new();
    leader.receive(3, 3, leader.raft.term(), Body::Appended { index: leader.raft.commit(), damaged: false });
    assert_eq!([propose(&mut leader, ALL), propose(&mut leader, ALL)], [[1, 1]; 2]);
    tick(&mut leader, ALL);
    assert_eq!([propose(&mut leader, ALL), propose(&mut leader, ALL)], [[1, 0]; 2]);
    leader
}

#[test]
fn a_spare_gets_its_entries_with_the_next_tick() {
    let leader = &mut busy_leader();
    assert_eq!(tick(leader, ALL), [0, 2]);
    tick(leader, ALL);
    assert_eq!(propose(leader, ALL), [1, 1], "after a quiet tick, there is no spare");
}

#[test]
fn a_spare_replaces_a_voter_that_stalls() {
    for (storing, sent) in [([1, 3], [0, 1]), ([2, 3], [1, 1])] {
        let leader = &mut busy_leader();
        propose(leader, &storing);
        tick(leader, &storing);
        assert_eq!(leader.raft.commit(), leader.raft.log().last().0);
        assert_eq!(propose(leader, &storing), sent);
        assert_eq!(leader.raft.commit(), leader.raft.log().last().0);
    }
}

#[test]
fn the_target_of_a_transfer_does_not_wait_for_a_tick() {
    let leader = &mut busy_leader();
    leader.raft.transfer(NodeId(3)).unwrap();
    assert_eq!(exchange(leader, ALL), [0, 2]);
}
