//! Tests nodes that are restored from snapshots of their machines.

use raftdeck_jobs::{NewJob, Op, Submit};
use raftdeck_raft::{Flushed, Index, NodeId, Raft, StorageId, Term, Witnessed};
use raftdeck_replica::storage::{WITNESSED, witnessed};
use raftdeck_sim::{Cluster, Options, SwarmOptions, disk::vfs::Drive, run_seed};

const SECOND_US: u64 = 1_000_000;

/// Returns a cluster of three, with its leader and its two followers.
fn start() -> (Cluster, [NodeId; 3]) {
    let mut cluster = Cluster::new(Options::fault_free(3, 5)).unwrap();
    cluster.run_for(SECOND_US).unwrap();
    let leader = cluster.leader().unwrap();
    let followers = Vec::from_iter(cluster.ids().into_iter().filter(|id| *id != leader));
    (cluster, [leader, followers[0], followers[1]])
}

/// Submits a job, and gives the nodes time to store what they have witnessed.
fn submit(cluster: &mut Cluster) {
    let job = NewJob { handler: "echo".into(), ..NewJob::default() };
    cluster.request(cluster.leader().unwrap(), Op::Submit(Submit::of(vec![job]))).unwrap();
    cluster.run_for(2 * SECOND_US).unwrap();
}

fn raft(cluster: &Cluster, id: NodeId) -> &Raft {
    cluster.replica(id).unwrap().raft()
}

fn assert_resynced(cluster: &Cluster, id: NodeId) {
    assert!(raft(cluster, id).is_intact());
    let jobs = &cluster.replica(id).unwrap().machine().service().jobs;
    assert!(cluster.acknowledged().iter().all(|job| jobs.job(*job).is_some()));
}

#[test]
fn a_restored_follower_catches_up_beside_its_leader() {
    let (mut cluster, [leader, restored, _]) = start();
    let term = raft(&cluster, leader).term();
    cluster.take_machine_snapshot(restored);
    submit(&mut cluster);
    cluster.restore_machine_snapshot(restored);
    cluster.start(restored).unwrap();
    cluster.run_for(2 * SECOND_US).unwrap();
    assert_resynced(&cluster, restored);
    assert_eq!(raft(&cluster, leader).term(), term);
}

#[test]
fn a_witness_that_has_restarted_waits_for_the_node_with_all_entries() {
    let (mut cluster, [leader, restored, witness]) = start();
    cluster.take_machine_snapshot(restored);
    submit(&mut cluster);
    cluster.crash(witness);
    submit(&mut cluster);
    assert_eq!(cluster.acknowledged().len(), 2);
    cluster.crash(leader);
    cluster.restore_machine_snapshot(restored);
    cluster.start(restored).unwrap();
    cluster.start(witness).unwrap();
    cluster.run_for(5 * SECOND_US).unwrap();
    assert_eq!(cluster.leader(), None);

    // The node remembers its rollback without the witness.
    cluster.crash(witness);
    cluster.crash(restored);
    cluster.start(restored).unwrap();
    assert!(raft(&cluster, restored).is_rolled_back());

    cluster.start(witness).unwrap();
    cluster.start(leader).unwrap();
    cluster.run_for(5 * SECOND_US).unwrap();
    assert_resynced(&cluster, restored);
}

#[test]
fn nodes_that_are_all_restored_from_different_moments_keep_their_data() {
    let (mut cluster, ids) = start();
    let mut before = Vec::new();
    for id in ids {
        submit(&mut cluster);
        cluster.take_machine_snapshot(id);
        before.push((raft(&cluster, id).storage(), raft(&cluster, id).log().last()));
    }
    for id in ids {
        cluster.restore_machine_snapshot(id);
    }
    for id in ids {
        cluster.start(id).unwrap();
    }
    cluster.run_for(10 * SECOND_US).unwrap();
    assert_eq!(cluster.leader(), None);
    assert_eq!(ids.map(|id| raft(&cluster, id).is_rolled_back()), [true, true, false]);
    assert_eq!(before, ids.map(|id| (raft(&cluster, id).storage(), raft(&cluster, id).log().last())));
}

#[test]
fn a_corrupt_file_only_costs_a_witness_its_record() {
    let (drive, own) = (Drive::new(1), StorageId(1));
    let flushed = Flushed { storage: StorageId((2 << 100) + 3), term: Term(4), index: Index(5) };
    let groups = [Witnessed::from([(NodeId(2), flushed)]), Witnessed::from([(NodeId(3), flushed)])];
    assert_eq!(witnessed::read(&drive, own, 2), [Witnessed::new(), Witnessed::new()]);
    witnessed::write(&drive, own, &groups).unwrap();
    assert_eq!(witnessed::read(&drive, own, 2), groups);
    assert_eq!(witnessed::read(&drive, StorageId(9), 2), [Witnessed::new(), Witnessed::new()]);
    for byte in 0..drive.file_bytes(WITNESSED).unwrap() / 2 {
        drive.flip(WITNESSED, byte, 0);
        assert_eq!(witnessed::read(&drive, own, 2), [Witnessed::new(), groups[1].clone()], "byte {byte}");
        drive.flip(WITNESSED, byte, 0);
    }
    let fewer = [groups[0].clone(), Witnessed::new()];
    witnessed::write(&drive, own, &fewer).unwrap();
    assert_eq!(witnessed::read(&drive, own, 2), fewer);
}

#[test]
#[ignore = "dozens of seeds"]
fn seeds_roll_nodes_back() {
    let options = SwarmOptions { seconds: 20, nodes: None, groups: 1, only: None, transcript: false };
    for seed in (7..=700).step_by(7) {
        let outcome = run_seed(seed, &options);
        assert_eq!(outcome.violation, None, "raftdeck sim --seed {seed} --seconds 20");
        if outcome.counts.faults.contains_key("roll-back") {
            return;
        }
    }
    panic!("no seed rolls a node back");
}
