//! A state database that is slower than the log.

use raftdeck_jobs::{NewJob, Op, Submit};
use raftdeck_raft::NodeId;
use raftdeck_replica::group::LogCompaction;
use raftdeck_sim::{Cluster, Options};

const STEP_US: u64 = 25_000;

/// A leader answers no request until it has applied the entries before it.
#[test]
fn a_follower_gets_no_leadership_until_it_has_applied_its_backlog() {
    let mut compaction = LogCompaction::default();
    compaction.behind_bytes = 8 << 10;
    let mut cluster =
        Cluster::new(Options { compaction, is_state_instant: false, ..Options::fault_free(3, 1) }).unwrap();
    cluster.run_for(1_000_000).unwrap();
    let leader = cluster.leader().unwrap();
    let [slow, fast] = [0, 1].map(|after| NodeId((leader.0 + after) % 3 + 1));
    let may_lead = |cluster: &Cluster, node| cluster.replica(leader).unwrap().raft().may_lead(node);
    let applied = |cluster: &Cluster, node| cluster.replica(node).unwrap().machine().applied();

    cluster.slow_disk(slow, 500_000);
    for _ in 0..40 {
        let job = NewJob { handler: "echo".into(), payload: vec![7; 6_000].into(), ..NewJob::default() };
        cluster.request(leader, Op::Submit(Submit::of(vec![job]))).unwrap();
        cluster.run_for(STEP_US).unwrap();
        assert!(may_lead(&cluster, fast));
    }
    for _ in 0..80 {
        assert!(applied(&cluster, slow) + 10 < applied(&cluster, leader));
        assert!(!may_lead(&cluster, slow));
        cluster.run_for(STEP_US).unwrap();
    }

    cluster.run_for(20_000_000).unwrap();
    assert_eq!(applied(&cluster, slow), applied(&cluster, leader));
    assert!(may_lead(&cluster, slow));
}
