//! A node sleeps between its deadlines, and misses none of them.

use raftdeck_jobs::{Claim, JobId, JobState, NewJob, Op, Submit};
use raftdeck_keys::LeaseId;
use raftdeck_raft::NodeId;
use raftdeck_replica::scheduler::Pacing;
use raftdeck_shared::cluster::Timing;
use raftdeck_sim::{Cluster, ClusterEvent, Options};
use raftdeck_types::Millis;

const TICK_MS: u64 = 10;

/// Makes heartbeats so rare that a deadline would be visibly late if it waited for the next one.
fn rare_heartbeats() -> Timing {
    Timing { heartbeat_ms: 500, election_min_ms: 2_000, election_max_ms: 3_000, ..Timing::default() }
}

fn cluster(timing: Timing) -> (Cluster, NodeId) {
    let mut cluster = Cluster::new(Options { timing, ..Options::fault_free(3, 7) }).unwrap();
    cluster.run_for(10_000_000).unwrap();
    cluster.take_events();
    let leader = cluster.leader().unwrap();
    (cluster, leader)
}

/// Returns the virtual milliseconds that pass until a condition holds.
fn ms_until(cluster: &mut Cluster, mut condition: impl FnMut(&mut Cluster) -> bool) -> u64 {
    for ms in 0..10_000 {
        if condition(cluster) {
            return ms;
        }
        cluster.run_for(1_000).unwrap();
    }
    panic!("the condition never held");
}

#[track_caller]
fn assert_on_time(took_ms: u64, due_ms: u64) {
    // A message or a write of the log takes less than a millisecond.
    assert!(took_ms.abs_diff(due_ms) <= TICK_MS + 2, "expected {due_ms} ms, took {took_ms} ms");
}

fn claim(lease_ms: u64) -> Op {
    let handlers = vec!["echo".into()];
    Op::Claim(Claim {
        worker: "w".into(),
        queues: Vec::new(),
        handlers,
        max_jobs: 1,
        lease_ms: Millis(lease_ms),
        round_robin: false,
        terms: Default::default(),
    })
}

fn is_first_job(cluster: &Cluster, node: NodeId, state: JobState) -> bool {
    cluster.replica(node).unwrap().machine().service().jobs.job(JobId(1)).is_some_and(|job| job.state == state)
}

#[test]
fn a_delay_and_a_lease_end_on_time() {
    let (mut cluster, leader) = cluster(rare_heartbeats());
    let job = NewJob { handler: "echo".into(), delay_ms: Millis(730), ..NewJob::default() };
    cluster.request(leader, Op::Submit(Submit::of(vec![job]))).unwrap();
    assert_on_time(ms_until(&mut cluster, |cluster| is_first_job(cluster, leader, JobState::Available)), 730);

    cluster.request(leader, claim(1_130)).unwrap();
    let claim_ms = ms_until(&mut cluster, |cluster| is_first_job(cluster, leader, JobState::Running));
    let lease_ms = ms_until(&mut cluster, |cluster| !is_first_job(cluster, leader, JobState::Running));
    assert_on_time(claim_ms + lease_ms, 1_130);
}

#[test]
fn a_long_poll_waits_for_its_whole_time_wherever_in_a_sleep_it_arrives() {
    let (mut cluster, leader) = cluster(rare_heartbeats());
    for pause_us in [0, 35_000, 121_000, 449_000] {
        cluster.run_for(pause_us).unwrap();
        let ticket = cluster.wait(leader, claim(1_000), None, 17).unwrap();
        let is_answer = |event: &ClusterEvent| matches!(event, ClusterEvent::Answered(of, _) if *of == ticket);
        let took_ms = ms_until(&mut cluster, |cluster| cluster.take_events().iter().any(|(_, event)| is_answer(event)));
        assert!((16 * TICK_MS..=17 * TICK_MS).contains(&took_ms), "it took {took_ms} ms");
    }
}

#[test]
fn elections_begin_and_leaders_step_down_on_time() {
    let timing = Timing { election_max_ms: 2_730, ..rare_heartbeats() };
    for watches_leader in [false, true] {
        let (mut cluster, leader) = cluster(timing);
        let followers = Vec::from_iter(cluster.ids().into_iter().filter(|node| *node != leader));
        // Cuts the leader off just after the replies to a heartbeat.
        let replies = cluster.work(leader).heartbeats;
        ms_until(&mut cluster, |cluster| cluster.work(leader).heartbeats > replies);
        cluster.run_for(1_000).unwrap();
        cluster.cut(followers[0], followers[1]);
        followers.iter().for_each(|follower| cluster.cut(leader, *follower));

        let node = if watches_leader { leader } else { followers[0] };
        let raft = cluster.replica(node).unwrap().raft();
        let role = raft.role();
        let due_ms = raft.election_clock().map_or(timing.election_max_ms, |(left, _)| left * TICK_MS);
        assert_on_time(ms_until(&mut cluster, |cluster| cluster.replica(node).unwrap().raft().role() != role), due_ms);
    }
}

#[test]
fn a_demonstration_gets_every_tick_so_that_its_timers_run_down() {
    let (mut cluster, _) = cluster(Timing::slow());
    let before = Vec::from_iter(cluster.ids().into_iter().map(|node| (node, cluster.work(node).wakeups)));
    cluster.run_for(1_000_000).unwrap();
    for (node, wakeups) in before {
        assert!(cluster.work(node).wakeups - wakeups >= 1_000 / TICK_MS);
    }
}

#[test]
fn followers_learn_of_keys_at_the_next_tick_and_of_jobs_at_the_next_heartbeat() {
    let options = Options { timing: rare_heartbeats(), pacing: Pacing::DEFAULT, ..Options::fault_free(3, 7) };
    let mut cluster = Cluster::new(options).unwrap();
    cluster.run_for(10_000_000).unwrap();
    let leader = cluster.leader().unwrap();
    let ms_until_all_have_applied = |cluster: &mut Cluster| {
        let last = cluster.replica(leader).unwrap().raft().log().last().0;
        let has_applied = |cluster: &Cluster, node| cluster.replica(node).unwrap().machine().applied() >= last.0;
        ms_until(cluster, |cluster| cluster.ids().into_iter().all(|node| has_applied(cluster, node)))
    };
    let submit = || Op::Submit(Submit::of(vec![NewJob { handler: "echo".into(), ..NewJob::default() }]));
    // The first entry also records the format of the log.
    cluster.request(leader, submit()).unwrap();
    cluster.run_for(1_000_000).unwrap();

    let replies = cluster.work(leader).heartbeats;
    ms_until(&mut cluster, |cluster| cluster.work(leader).heartbeats > replies);
    cluster.request(leader, submit()).unwrap();
    assert_on_time(ms_until_all_have_applied(&mut cluster), rare_heartbeats().heartbeat_ms);

    cluster.request_keys(leader, raftdeck_keys::Op::Grant { lease: LeaseId(7), ttl_s: 10 }).unwrap();
    assert_on_time(ms_until_all_have_applied(&mut cluster), 0);
}
