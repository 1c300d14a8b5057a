//! Claims that wait for a job at the leader.

use raftdeck_jobs::{
    Claim, JobEvent, Name, NewJob, Op, PauseQueue, Reply, Retry, SessionCall, Submit,
    limits::{NAME_BYTES_MAX, NAMES_MAX},
};
use raftdeck_raft::{Entry, EntryKind, Index, NodeId};
use raftdeck_replica::group::{Command, Event, Refused, Ticket};
use raftdeck_sim::{Cluster, ClusterEvent, Options};
use raftdeck_types::Millis;

/// The longest wait of a claim, in ticks of 10 ms.
const LONG: u64 = 500;

fn cluster() -> (Cluster, NodeId) {
    let mut cluster = Cluster::new(Options::fault_free(3, 21)).unwrap();
    cluster.run_for(2_000_000).unwrap();
    let leader = cluster.leader().unwrap();
    cluster.take_events();
    (cluster, leader)
}

fn claim(max_jobs: u32) -> Op {
    let handlers = vec!["echo".into()];
    Op::Claim(Claim {
        worker: "w".into(),
        queues: Vec::new(),
        handlers,
        max_jobs,
        lease_ms: Millis(10_000),
        round_robin: false,
        terms: Default::default(),
    })
}

fn submit(cluster: &mut Cluster, leader: NodeId, jobs: usize) {
    let job = NewJob { handler: "echo".into(), ..NewJob::default() };
    cluster.request(leader, Op::Submit(Submit::of(vec![job; jobs]))).unwrap();
}

/// The claims that were answered since the last call, each with its number of jobs.
fn claimed(cluster: &mut Cluster) -> Vec<(Ticket, Result<usize, Refused>)> {
    let answered = cluster.take_events().into_iter().filter_map(|(_, event)| match event {
        ClusterEvent::Answered(ticket, Some(Ok(applied))) => match applied.reply {
            Reply::Claimed(jobs) => Some((ticket, Ok(jobs.len()))),
            _ => None,
        },
        ClusterEvent::Answered(ticket, Some(Err(refused))) => Some((ticket, Err(refused))),
        _ => None,
    });
    answered.collect()
}

#[test]
fn each_job_goes_to_the_claim_that_has_waited_longest() {
    let (mut cluster, leader) = cluster();
    let first = cluster.wait(leader, claim(1), None, LONG).unwrap();
    let second = cluster.wait(leader, claim(1), None, LONG).unwrap();
    let third = cluster.wait(leader, claim(5), None, LONG).unwrap();
    cluster.run_for(100_000).unwrap();
    assert_eq!(claimed(&mut cluster), [], "there is no job yet");
    let before = cluster.replica(leader).unwrap().raft().log().last().0.0;
    submit(&mut cluster, leader, 1);
    cluster.run_for(100_000).unwrap();
    assert_eq!(claimed(&mut cluster), [(first, Ok(1))]);
    let entries = cluster.replica(leader).unwrap().raft().log().last().0.0 - before;
    assert_eq!(entries, 1, "one entry has the submit and one claim");
    submit(&mut cluster, leader, 4);
    cluster.run_for(100_000).unwrap();
    assert_eq!(claimed(&mut cluster), [(second, Ok(1)), (third, Ok(3))]);
}

#[test]
fn a_waiting_claim_ends_when_its_time_is_over() {
    let (mut cluster, leader) = cluster();
    let ticket = cluster.wait(leader, claim(1), None, 50).unwrap();
    cluster.run_for(480_000).unwrap();
    assert_eq!(claimed(&mut cluster), []);
    cluster.run_for(40_000).unwrap();
    assert_eq!(claimed(&mut cluster), [(ticket, Ok(0))]);
}

#[test]
fn a_waiting_claim_ends_when_the_leader_loses_its_majority() {
    let (mut cluster, leader) = cluster();
    let ticket = cluster.wait(leader, claim(1), None, LONG).unwrap();
    for id in cluster.ids().into_iter().filter(|id| *id != leader) {
        cluster.cut(leader, id);
    }
    cluster.run_for(1_500_000).unwrap();
    let answers = claimed(&mut cluster);
    assert!(
        matches!(answers[..], [(t, Err(Refused::NoMajority | Refused::NotLeader { .. }))] if t == ticket),
        "{answers:?}"
    );
}

/// Claims are proposed for jobs that are gone when they are applied. They get no job, and keep their places.
#[test]
fn a_claim_that_got_no_job_keeps_its_place() {
    let (mut cluster, leader) = cluster();
    let keyed = |key: &str| NewJob { idempotency_key: Some(key.into()), handler: "echo".into(), ..NewJob::default() };
    let jobs: Vec<NewJob> = ["a", "b", "c"].map(keyed).into();
    cluster.request(leader, Op::Submit(Submit::of(jobs.clone()))).unwrap();
    cluster.wait(leader, claim(3), None, LONG).unwrap();
    cluster.run_for(100_000).unwrap();
    let waiting = [(); 3].map(|()| cluster.wait(leader, claim(1), None, LONG).unwrap());
    cluster.run_for(100_000).unwrap();
    cluster.take_events();
    let before = cluster.replica(leader).unwrap().raft().log().bytes();
    cluster.request(leader, Op::Submit(Submit::of(jobs))).unwrap();
    cluster.run_for(100_000).unwrap();
    assert!(cluster.replica(leader).unwrap().raft().log().bytes() > before, "the claims followed the submit");
    assert_eq!(claimed(&mut cluster), []);
    for ticket in waiting {
        submit(&mut cluster, leader, 1);
        cluster.run_for(100_000).unwrap();
        assert_eq!(claimed(&mut cluster), [(ticket, Ok(1))]);
    }
}

/// An entry is sent as a whole, and messages between nodes have a size limit, to which the names in claims count too.
#[test]
fn claims_with_many_long_names_are_split_into_several_entries() {
    let (mut cluster, leader) = cluster();
    let name = |kind: &str, n: usize| format!("{kind}{n:0>width$}", width = NAME_BYTES_MAX - kind.len()).into();
    let mut handlers: Vec<Name> = (1..NAMES_MAX).map(|n| name("h", n)).collect();
    handlers.push("echo".into());
    let mut queues: Vec<Name> = (1..NAMES_MAX).map(|n| name("q", n)).collect();
    queues.push("default".into());
    let claim = Op::Claim(Claim {
        worker: name("w", 0),
        queues,
        handlers,
        max_jobs: 1,
        lease_ms: Millis(10_000),
        round_robin: false,
        terms: Default::default(),
    });
    claim.validate().unwrap();
    for _ in 0..300 {
        cluster.wait(leader, claim.clone(), None, LONG).unwrap();
    }
    submit(&mut cluster, leader, 300);
    cluster.run_for(1_000_000).unwrap();
    assert_eq!(claimed(&mut cluster).iter().filter(|(_, got)| *got == Ok(1)).count(), 300);
    let log = cluster.replica(leader).unwrap().raft().log();
    let largest = log.range(Index(1), log.last().0).iter().map(Entry::weight_bytes).max();
    assert!(largest < Some(256 << 10), "an entry of {largest:?} bytes");
}

/// The answer to the first claim was lost. The job goes to the retry, and the first claim stops waiting.
#[test]
fn a_repeated_claim_replaces_the_first() {
    check_that_call_1_is_replaced_by(1);
}

#[test]
fn the_next_claim_of_a_session_replaces_one_that_its_client_has_given_up() {
    check_that_call_1_is_replaced_by(2);
}

fn check_that_call_1_is_replaced_by(seq: u64) {
    let (mut cluster, leader) = cluster();
    cluster.request(leader, Op::OPEN_SESSION).unwrap();
    cluster.run_for(100_000).unwrap();
    let session = cluster.take_events().into_iter().find_map(|(_, event)| match event {
        ClusterEvent::Answered(_, Some(Ok(applied))) => match applied.reply {
            Reply::SessionOpened { session } => Some(session),
            _ => None,
        },
        _ => None,
    });
    let call = Some(SessionCall { session: session.unwrap(), seq: 1 });
    let first = cluster.wait(leader, claim(1), call, LONG).unwrap();
    cluster.run_for(50_000).unwrap();
    let again = cluster.wait(leader, claim(1), call.map(|call| SessionCall { seq, ..call }), LONG).unwrap();
    submit(&mut cluster, leader, 1);
    cluster.run_for(100_000).unwrap();
    assert_eq!(claimed(&mut cluster), [(first, Err(Refused::Unknown)), (again, Ok(1))]);
    cluster.all_answered().unwrap();
}

/// The number of entries that were added to the leader's log.
fn entries_since(cluster: &Cluster, leader: NodeId, before: u64) -> u64 {
    cluster.replica(leader).unwrap().raft().log().last().0.0 - before
}

#[test]
fn a_waiting_claim_gets_the_jobs_of_a_paused_queue_when_it_is_resumed() {
    let (mut cluster, leader) = cluster();
    let pause = |paused| Op::PauseQueue(PauseQueue { queue: "default".into(), paused });
    cluster.request(leader, pause(true)).unwrap();
    cluster.run_for(100_000).unwrap();
    let first = cluster.wait(leader, claim(1), None, LONG).unwrap();
    let second = cluster.wait(leader, claim(1), None, LONG).unwrap();
    cluster.run_for(100_000).unwrap();
    let is_pause = |event: &ClusterEvent| {
        matches!(event, ClusterEvent::Observed(_, Event::Applied { what: JobEvent::QueuePaused { .. }, .. }))
    };
    assert!(cluster.take_events().iter().any(|(_, event)| is_pause(event)));

    let before = cluster.replica(leader).unwrap().raft().log().last().0.0;
    submit(&mut cluster, leader, 2);
    cluster.run_for(1_000_000).unwrap();
    assert_eq!(claimed(&mut cluster), [], "no worker gets a job");
    assert_eq!(entries_since(&cluster, leader, before), 1, "only the submit was appended");
    let replica = cluster.replica(leader).unwrap();
    let entry = replica.raft().log().get(Index(before + 1)).unwrap();
    let EntryKind::Command(bytes) = &entry.kind else { panic!("{entry:?}") };
    assert_eq!(Command::decode(bytes).unwrap().calls.len(), 1, "the entry holds no claim");
    assert!(!replica.can_wake(), "the driver would start a round at every event");

    let before = before + 1;
    cluster.request(leader, pause(false)).unwrap();
    cluster.run_for(100_000).unwrap();
    assert_eq!(claimed(&mut cluster), [(first, Ok(1)), (second, Ok(1))]);
    assert_eq!(entries_since(&cluster, leader, before), 2, "the resume and one entry of claims were appended");
}

/// When the job arrives, the pause is in the log and not applied yet. The claim after the job gets nothing, and keeps
/// waiting.
#[test]
fn a_claim_overtaken_by_a_pause_keeps_waiting() {
    let (mut cluster, leader) = cluster();
    let ticket = cluster.wait(leader, claim(1), None, LONG).unwrap();
    cluster.run_for(100_000).unwrap();
    let before = cluster.replica(leader).unwrap().raft().log().last().0.0;
    cluster.request(leader, Op::PauseQueue(PauseQueue { queue: "default".into(), paused: true })).unwrap();
    submit(&mut cluster, leader, 1);
    cluster.run_for(1_000_000).unwrap();
    assert_eq!(claimed(&mut cluster), []);
    let entries = entries_since(&cluster, leader, before);
    assert!(entries <= 2, "the claim must not be proposed repeatedly: {entries} entries");
    cluster.request(leader, Op::PauseQueue(PauseQueue { queue: "default".into(), paused: false })).unwrap();
    cluster.run_for(100_000).unwrap();
    assert_eq!(claimed(&mut cluster), [(ticket, Ok(1))]);
}

#[test]
fn a_waiting_claim_gets_a_retried_job() {
    let (mut cluster, leader) = cluster();
    let job = NewJob { handler: "echo".into(), delay_ms: Millis(3_600_000), ..NewJob::default() };
    let made = cluster.request(leader, Op::Submit(Submit::of(vec![job]))).unwrap();
    let ticket = cluster.wait(leader, claim(1), None, LONG).unwrap();
    cluster.run_for(100_000).unwrap();
    let id = cluster.take_events().into_iter().find_map(|(_, event)| match event {
        ClusterEvent::Answered(of, Some(Ok(applied))) if of == made => match applied.reply {
            Reply::Submitted(Ok(jobs)) => Some(jobs[0].id),
            _ => None,
        },
        _ => None,
    });
    cluster.request(leader, Op::Retry(Retry::of(id.unwrap()))).unwrap();
    cluster.run_for(100_000).unwrap();
    assert_eq!(claimed(&mut cluster), [(ticket, Ok(1))]);
}

/// Jobs that no worker wants must not make many claims race for the one job that they can take.
#[test]
fn a_job_wakes_one_claim_however_many_other_jobs_there_are() {
    let (mut cluster, leader) = cluster();
    let other = NewJob { handler: "other".into(), ..NewJob::default() };
    cluster.request(leader, Op::Submit(Submit::of(vec![other; 100]))).unwrap();
    for _ in 0..100 {
        cluster.wait(leader, claim(1), None, LONG).unwrap();
    }
    cluster.run_for(100_000).unwrap();
    assert!(!cluster.replica(leader).unwrap().can_wake(), "the driver would start a round at every event");
    submit(&mut cluster, leader, 1);
    assert_eq!(cluster.replica(leader).unwrap().calls_in_log(), 2);
}
