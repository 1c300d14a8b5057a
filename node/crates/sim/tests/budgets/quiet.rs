//! Counts what three nodes do together while they are idle, and for each job under light load.
//!
//! A wake-up is a run of a scheduler, caused by a timer, a message, a request or the end of a disk task.

use bytes::Bytes;
use raftdeck_jobs::{Ack, Acks, Claim, JobId, JobState, LeaseToken, NewJob, Op, Submit};
use raftdeck_raft::NodeId;
use raftdeck_replica::scheduler::Pacing;
use raftdeck_sim::{Cluster, Options, Work, disk::vfs::Operation};
use raftdeck_types::Millis;

#[derive(Debug)]
struct Cost {
    /// Each entry counts once, although every node writes it.
    entries: f64,
    messages: f64,
    flushes: f64,
    wakeups: f64,
}

/// The maximum cost of an idle second: the heartbeats, their replies, and the leader's timer that sends them.
const IDLE_SECOND: Cost = Cost { entries: 0.0, messages: 80.0, flushes: 0.0, wakeups: 100.0 };

/// The maximum cost per job at 20 jobs per second, including heartbeats. The submit and the claim share one entry, and
/// the result needs another. Each entry takes two appends, two replies and three flushes. The remaining flushes are for
/// the marks, the state databases, and what each node has witnessed of its peers.
const LIGHT_JOB: Cost = Cost { entries: 2.0, messages: 12.0, flushes: 8.1, wakeups: 23.5 };

/// Starts a cluster with a real server's pacing, and runs one job so that the log's one-off entries are written.
fn cluster() -> (Cluster, NodeId) {
    let options = Options { pacing: Pacing::DEFAULT, is_state_instant: false, ..Options::fault_free(3, 1) };
    let mut cluster = Cluster::new(options).unwrap();
    cluster.run_for(2_000_000).unwrap();
    let leader = cluster.leader().unwrap();
    run_job(&mut cluster, leader, JobId(1));
    cluster.run_for(2_000_000).unwrap();
    (cluster, leader)
}

/// Runs one job in 50 ms. A worker is already waiting when the job is submitted, and works on it for 25 ms.
fn run_job(cluster: &mut Cluster, leader: NodeId, job: JobId) {
    let handlers = vec!["echo".into()];
    let claim = Claim {
        worker: "w".into(),
        queues: Vec::new(),
        handlers,
        max_jobs: 1,
        lease_ms: Millis(30_000),
        round_robin: false,
        terms: Default::default(),
    };
    cluster.wait(leader, Op::Claim(claim), None, 1_000).unwrap();
    let jobs = vec![NewJob { handler: "echo".into(), ..NewJob::default() }];
    cluster.request(leader, Op::Submit(Submit::of(jobs))).unwrap();
    cluster.run_for(25_000).unwrap();
    let ack = Ack::new(job, LeaseToken(cluster.committed().0), Bytes::new());
    cluster.request(leader, Op::Ack(Acks { acks: vec![ack] })).unwrap();
    cluster.run_for(25_000).unwrap();
}

/// Returns the entries, messages and wake-ups since the start, and the flushes since the last call.
fn totals(cluster: &Cluster) -> [u64; 4] {
    let mut totals = [cluster.committed().0, 0, 0, 0];
    for node in cluster.ids() {
        let Work { messages, heartbeats, wakeups, .. } = cluster.work(node);
        let operations = cluster.drive(node).unwrap().watched();
        totals[1] += messages + heartbeats;
        totals[2] += operations.iter().filter(|(operation, _)| *operation == Operation::Sync).count() as u64;
        totals[3] += wakeups;
    }
    totals
}

/// Runs `step` repeatedly, passing its number from 0, and returns the average cost.
fn cost_of(cluster: &mut Cluster, steps: u64, mut step: impl FnMut(&mut Cluster, u64)) -> Cost {
    let before = totals(cluster);
    (0..steps).for_each(|number| step(cluster, number));
    let after = totals(cluster);
    let [entries, messages, flushes, wakeups] = [0, 1, 2, 3].map(|at| (after[at] - before[at]) as f64 / steps as f64);
    Cost { entries, messages, flushes, wakeups }
}

#[track_caller]
fn assert_within(cost: &Cost, budget: &Cost) {
    println!("{cost:.2?}");
    let is_within = cost.entries <= budget.entries
        && cost.messages <= budget.messages
        && cost.flushes <= budget.flushes
        && cost.wakeups <= budget.wakeups;
    assert!(is_within, "expected at most {budget:?}, got {cost:.2?}");
}

#[test]
fn an_idle_cluster_only_exchanges_heartbeats() {
    let (mut cluster, _) = cluster();
    let cost = cost_of(&mut cluster, 10, |cluster, _| cluster.run_for(1_000_000).unwrap());
    assert_within(&cost, &IDLE_SECOND);
}

#[test]
fn a_job_under_light_load_stays_within_its_budget() {
    const JOBS: u64 = 200;
    let (mut cluster, leader) = cluster();
    let cost = cost_of(&mut cluster, JOBS, |cluster, number| run_job(cluster, leader, JobId(number + 2)));
    let counts = cluster.replica(leader).unwrap().machine().service().jobs.total_counts();
    assert_eq!(counts.get(JobState::Completed), JOBS + 1);
    assert_within(&cost, &LIGHT_JOB);
}
