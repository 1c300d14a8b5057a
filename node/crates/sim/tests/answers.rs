//! Every transfer and every read gets an answer, whatever else happens in the same round and however many there are.

use raftdeck_jobs::{NewJob, Op, Submit};
use raftdeck_raft::{Config, GroupId, Index, Membership, NodeId, Restart, RoleKind, StorageId};
use raftdeck_replica::{
    group::{Effects, Input, LogCompaction, Machine, Refused, Replica, Ticket},
    status::{BusiestQueues, replica_status},
};
use raftdeck_scenario::messages::Traffic;
use raftdeck_sim::{Cluster, ClusterEvent, Control, Options};
use raftdeck_types::{Millis, ReplicaTime};

const READS_MAX: usize = 3;

fn replica(id: u64) -> Replica {
    let usual = Config::new(NodeId(id), StorageId(id.into()), Membership::from_voters([NodeId(1), NodeId(2)]), id);
    let config = Config { reads_max: READS_MAX, ..usual };
    Replica::new(GroupId::FIRST, config, Restart::default(), Machine::new(), LogCompaction::default())
}

/// Executes the effects of one of two replicas, and everything that follows from them.
fn settle(replicas: &mut [Replica; 2], from: usize, effects: Effects) {
    let written = effects.write.map(|write| Input::Persisted(write.seq));
    for envelope in effects.send {
        let to = usize::try_from(envelope.to.0 - 1).unwrap();
        let effects = replicas[to].handle(ReplicaTime::ZERO, [Input::Message(envelope)]);
        settle(replicas, to, effects);
    }
    if let Some(written) = written {
        let effects = replicas[from].handle(ReplicaTime::ZERO, [written]);
        settle(replicas, from, effects);
    }
}

/// Returns two replicas, of which the first is the leader.
fn with_leader() -> [Replica; 2] {
    let mut replicas = [replica(1), replica(2)];
    while replicas[0].raft().role() != RoleKind::Leader {
        let effects = replicas[0].handle(ReplicaTime::ZERO, [Input::Tick]);
        settle(&mut replicas, 0, effects);
    }
    replicas
}

/// The second transfer is requested in the same round as the first times out, before the first outcome is collected.
#[test]
fn a_transfer_that_ends_in_the_round_of_the_next_one_is_answered() {
    let mut replicas = with_leader();
    // From here on, the other replica gets and sends nothing.
    let election_ticks_min = 30;
    let leader = &mut replicas[0];
    let mut answers = leader.handle(ReplicaTime::ZERO, [Input::Transfer(Ticket(1), NodeId(2))]).answers;
    for _ in 1..election_ticks_min {
        answers.extend(leader.handle(ReplicaTime::ZERO, [Input::Tick]).answers);
    }
    assert_eq!(answers, [], "the transfer has not timed out yet");
    let answers = leader.handle(ReplicaTime::ZERO, [Input::Tick, Input::Transfer(Ticket(2), NodeId(2))]).answers;
    let answer_to = |ticket| answers.iter().find(|(t, _)| *t == Ticket(ticket)).map(|(_, answer)| answer);
    assert!(matches!(answer_to(1), Some(Err(Refused::NotNow(_)))), "the first: {answers:?}");
    assert!(matches!(answer_to(2), Some(Err(Refused::AskAgain(_)))), "the second: {answers:?}");
    assert_eq!(leader.unanswered(), 0);
}

/// A read above the limit is refused at once, with the limit. The waiting reads are answered, and make room for new
/// ones.
#[test]
fn a_read_above_the_limit_is_refused() {
    let mut replicas = with_leader();
    let mut ask = |tickets: std::ops::RangeInclusive<u64>| {
        let reads: Vec<Input> = tickets.map(|ticket| Input::Read(Ticket(ticket))).collect();
        replicas[0].handle(ReplicaTime::ZERO, reads)
    };
    let first = ask(1..=4);
    assert_eq!(first.answers, [(Ticket(4), Err(Refused::AskAgain(format!("more than {READS_MAX} reads wait"))))]);
    let above_limit = ask(5..=5);
    assert!(matches!(above_limit.answers[..], [(Ticket(5), Err(Refused::AskAgain(_)))]), "{:?}", above_limit.answers);
    let mut answered = Vec::new();
    for envelope in first.send {
        let effects = replicas[1].handle(ReplicaTime::ZERO, [Input::Message(envelope)]);
        let replies = effects.send.into_iter().map(Input::Message);
        answered.extend(replicas[0].handle(ReplicaTime::ZERO, replies.collect::<Vec<_>>()).answers);
    }
    assert_eq!(answered.iter().map(|(ticket, _)| ticket.0).collect::<Vec<_>>(), [1, 2, 3]);
    assert!(answered.iter().all(|(_, answer)| answer.is_ok()), "{answered:?}");
    assert_eq!(
        replicas[0].handle(ReplicaTime::ZERO, [Input::Read(Ticket(6))]).answers,
        [],
        "there is room for another read"
    );
}

/// The console uses this value to show how long there has been no leader.
#[test]
fn a_follower_reports_the_time_since_the_last_sign_of_its_leader() {
    let [_, mut follower] = with_leader();
    let mut ticks = |inputs: &[Input]| {
        let inputs = inputs.iter().cloned().chain([Input::Tick, Input::Tick]);
        let _ = follower.handle(ReplicaTime::ZERO, inputs);
        replica_status(&follower, Index(0), Millis(10), &mut BusiestQueues::default()).heard_ms
    };
    let (first, second) = (ticks(&[]), ticks(&[]));
    assert_eq!(second - first, 20, "the follower hears nothing");
    assert_eq!(ticks(&[Input::PeerGone(NodeId(1))]), 20, "the leader's process was reported as gone just before");
}

/// Replaces a leader just after it has accepted a submit. Returns the answer, and how many milliseconds it took.
fn answer_of_replaced_leader(replace: impl FnOnce(&mut Cluster, NodeId)) -> (Result<(), Refused>, u64) {
    let mut cluster = Cluster::new(Options::fault_free(3, 5)).unwrap();
    cluster.run_for(1_000_000).unwrap();
    let leader = cluster.leader().unwrap();
    replace(&mut cluster, leader);
    while cluster.leaders().contains(&leader) {
        cluster.step().unwrap();
    }
    let replaced_us = cluster.now_us();
    cluster.run_for(3_000_000).unwrap();
    let answer = cluster.take_events().into_iter().find_map(|(at_us, event)| match event {
        ClusterEvent::Answered(_, Some(answer)) => Some((answer.map(drop), at_us.saturating_sub(replaced_us) / 1000)),
        _ => None,
    });
    answer.unwrap()
}

fn submit(cluster: &mut Cluster, node: NodeId) {
    let jobs = vec![NewJob { handler: "echo".into(), ..NewJob::default() }];
    cluster.request(node, Op::Submit(Submit::of(jobs))).unwrap();
}

#[test]
fn a_leader_that_is_not_heard_releases_its_callers_when_it_is_deposed() {
    let (answer, after_ms) = answer_of_replaced_leader(|cluster, leader| {
        cluster.ids().into_iter().for_each(|other| cluster.cut_one_way(leader, other, Traffic::All));
        submit(cluster, leader);
        cluster.time_out(NodeId(leader.0 % 3 + 1)).unwrap();
    });
    assert!(answer == Err(Refused::Unknown) && after_ms <= 50, "{answer:?} after {after_ms} ms");
}

#[test]
fn a_leader_that_hands_over_waits_for_a_slow_successor() {
    let (answer, after_ms) = answer_of_replaced_leader(|cluster, leader| {
        // Only the successor gets the entry, and for a while it is not on any second disk.
        let [successor, other] = [0, 1].map(|after| NodeId((leader.0 + after) % 3 + 1));
        cluster.cut_one_way(leader, other, Traffic::Entries);
        cluster.slow_disk(leader, 150_000);
        cluster.slow_disk(other, 100_000);
        submit(cluster, leader);
        cluster.control(leader, Control::Transfer(successor)).unwrap();
    });
    assert!(answer == Ok(()) && after_ms > 100, "{answer:?} after {after_ms} ms");
}
