//! Snapshots that become corrupt while they are sent: the leader takes another one, and the follower gets it.

use raftdeck_jobs::{NewJob, Op, Submit};
use raftdeck_raft::NodeId;
use raftdeck_replica::storage::STATE;
use raftdeck_scenario::messages::Traffic;
use raftdeck_sim::{Cluster, Control, Options};

const FOLLOWER: NodeId = NodeId(3);

/// A cluster in which a follower was down for so long that it needs a snapshot of several chunks.
fn with_lagging_follower(corrupt_snapshots: f64, seed: u64) -> (Cluster, NodeId) {
    let mut cluster = Cluster::new(Options { corrupt_snapshots, ..Options::fault_free(3, seed) }).unwrap();
    cluster.time_out(NodeId(1)).unwrap();
    cluster.run_for(50_000).unwrap();
    let leader = cluster.leader().unwrap();
    cluster.crash(FOLLOWER);
    for _ in 0..40 {
        let jobs = (0..8).map(|_| NewJob { handler: "h".into(), payload: vec![7; 200].into(), ..NewJob::default() });
        cluster.request(leader, Op::Submit(Submit::of(jobs.collect()))).unwrap();
    }
    cluster.run_for(500_000).unwrap();
    cluster.control(leader, Control::Compact).unwrap();
    cluster.run_for(10_000).unwrap();
    cluster.start(FOLLOWER).unwrap();
    (cluster, leader)
}

/// The bytes of a snapshot that the follower has stored, as far as the leader knows.
fn stored(cluster: &Cluster, leader: NodeId) -> Option<u64> {
    let mut followers = cluster.replica(leader).unwrap().raft().followers();
    followers.find(|(node, _)| *node == FOLLOWER).and_then(|(_, view)| view.snapshot_offset)
}

/// Runs until the follower equals its leader.
fn settle(cluster: &mut Cluster, leader: NodeId) {
    let state_of = |cluster: &Cluster, node| {
        let machine = cluster.replica(node).unwrap().machine();
        (machine.applied(), machine.state_hash())
    };
    let until = cluster.now_us() + 5_000_000;
    while state_of(cluster, FOLLOWER) != state_of(cluster, leader) {
        assert!(cluster.now_us() < until, "{:?} is not {:?}", state_of(cluster, FOLLOWER), state_of(cluster, leader));
        cluster.run_for(1_000).unwrap();
    }
}

#[test]
fn a_snapshot_that_becomes_corrupt_is_repaired_and_taken_again() {
    let (mut cluster, leader) = with_lagging_follower(0.0, 5);
    let term = cluster.replica(leader).unwrap().raft().term();
    while stored(&cluster, leader).is_none_or(|bytes| bytes == 0) {
        cluster.step().unwrap();
    }
    let meta = cluster.replica(leader).unwrap().raft().snapshot().unwrap().clone();
    let drive = cluster.drive(leader).unwrap();
    let in_last_payload = drive.save()[STATE].windows(200).rposition(|bytes| bytes == [7; 200]).unwrap();
    assert!(drive.flip(STATE, in_last_payload, 3));
    settle(&mut cluster, leader);
    assert_eq!(cluster.snapshots_lost(), 1);
    let raft = cluster.replica(leader).unwrap().raft();
    assert_eq!((raft.term(), cluster.leader()), (term, Some(leader)));
    assert!(cluster.replica(FOLLOWER).unwrap().raft().log().start().index >= meta.start.index);
}

#[test]
fn a_leader_soon_learns_of_an_installed_snapshot_although_the_reply_was_lost() {
    let (mut cluster, leader) = with_lagging_follower(0.0, 5);
    while cluster.replica(FOLLOWER).unwrap().raft().log().start().index.0 == 0 {
        cluster.step().unwrap();
    }
    cluster.cut_one_way(FOLLOWER, leader, Traffic::All);
    cluster.run_for(6_000_000).unwrap();
    assert!(stored(&cluster, leader).is_some(), "the reply was not lost");
    cluster.heal();
    cluster.run_for(300_000).unwrap();
    assert_eq!(stored(&cluster, leader), None);
}

/// Corruption is only found in chunks that are still to be sent, and the follower keeps those that it has.
#[test]
fn a_follower_catches_up_although_most_snapshots_are_misread() {
    let lost = (1..=8).map(|seed| {
        let (mut cluster, leader) = with_lagging_follower(0.8, seed);
        settle(&mut cluster, leader);
        cluster.snapshots_lost()
    });
    let lost: Vec<u64> = lost.collect();
    assert!(lost.iter().any(|lost| *lost > 1), "expected more than one lost snapshot in a run, got {lost:?}");
}

#[test]
fn a_follower_without_room_for_two_states_gives_up_the_old_one() {
    let (mut cluster, leader) = with_lagging_follower(0.0, 1);
    // The state must be much larger than an empty database.
    for _ in 0..40 {
        let job = NewJob { handler: "h".into(), payload: vec![7; 50_000].into(), ..NewJob::default() };
        cluster.request(leader, Op::Submit(Submit::of(vec![job]))).unwrap();
    }
    cluster.run_for(3_000_000).unwrap();
    settle(&mut cluster, leader);
    // While the log has the same payloads, the state takes no space of its own.
    cluster.control(FOLLOWER, Control::Compact).unwrap();
    cluster.run_for(100_000).unwrap();
    cluster.crash(FOLLOWER);
    cluster.request(leader, Op::OPEN_SESSION).unwrap();
    cluster.run_for(500_000).unwrap();
    cluster.control(leader, Control::Compact).unwrap();
    cluster.start(FOLLOWER).unwrap();
    let drive = cluster.drive(FOLLOWER).unwrap();
    drive.limit(Some(drive.used_bytes() + 1_000_000));
    // A start measures the free space before the snapshot is offered.
    cluster.crash(FOLLOWER);
    cluster.start(FOLLOWER).unwrap();
    settle(&mut cluster, leader);
    assert!(!cluster.replica(FOLLOWER).unwrap().raft().is_damaged());
    assert_eq!(cluster.leader(), Some(leader));
}

#[test]
fn a_follower_whose_disk_hangs_is_reported_and_catches_up_afterwards() {
    let (mut cluster, leader) = with_lagging_follower(0.0, 1);
    let stuck = |cluster: &Cluster| cluster.scheduler(leader).unwrap().health().stuck_follower;
    cluster.hang_disk(FOLLOWER);
    cluster.run_for(20_000_000).unwrap();
    assert_eq!(stuck(&cluster), Some(FOLLOWER));
    cluster.release_disk(FOLLOWER);
    settle(&mut cluster, leader);
    cluster.run_for(10_000).unwrap();
    assert_eq!(stuck(&cluster), None);
}

#[test]
fn a_corrupt_follower_keeps_its_state_while_it_has_the_only_good_copy_of_a_job() {
    // The leader's scrubbing would only find its own corruption in the next pass, ten seconds later.
    let mut cluster = Cluster::new(Options::fault_free(3, 1)).unwrap();
    cluster.time_out(NodeId(1)).unwrap();
    cluster.run_for(50_000).unwrap();
    let job = NewJob { handler: "h".into(), payload: vec![7; 600].into(), ..NewJob::default() };
    cluster.request(NodeId(1), Op::Submit(Submit::of(vec![job]))).unwrap();
    cluster.run_for(2_000_000).unwrap();
    cluster.control(FOLLOWER, Control::Compact).unwrap();
    cluster.run_for(100_000).unwrap();
    let job = *cluster.acknowledged().first().unwrap();
    assert!(cluster.flip_job(NodeId(1), job) && cluster.flip_job(NodeId(2), job));
    cluster.break_finished_jobs(FOLLOWER);
    cluster.start(FOLLOWER).unwrap();
    cluster.run_for(25_000_000).unwrap();
    assert!(cluster.scheduler(NodeId(1)).unwrap().health().repaired_records > 0);
    settle(&mut cluster, NodeId(1));
}
