//! The decisions of one scheduler.

use std::time::Duration;

use raftdeck_jobs::{Cancel, Claim, JobId, NewJob, Op, Reply, Submit};
use raftdeck_raft::{Body, Envelope, GroupId, Index, Membership, NodeId, Origin, ReadRound, Restart, StorageId, Term};
use raftdeck_replica::{
    group::{self, Applied, Input, LogCompaction, Refused, Ticket},
    scheduler::{Answer, Proposal, Request, Scheduler},
    storage::{
        new_machine,
        tasks::{Done, FileDone, FileTask, StateTask},
    },
};
use raftdeck_shared::wire::DiskSpace;
use raftdeck_types::{LogTime, Millis, Uptime};

use crate::{
    Host,
    home::Home,
    host::{DISK, settings},
    host_in,
};

/// Starts a leader whose state database is behind after any submit.
fn cold_host(home: &Home, uncommitted_bytes_max: usize) -> Host {
    host_in(home, uncommitted_bytes_max, LogCompaction::default().cold())
}

fn wal_bytes(home: &Home) -> u64 {
    home.data().join("state.db-wal").metadata().unwrap().len()
}

#[test]
fn an_unfit_follower_says_so_without_showing_a_term_that_is_not_on_its_disk() {
    let settings = settings(Membership::from_voters([1, 2, 3].map(NodeId)), LogCompaction::default());
    let full = DiskSpace { free_bytes: 0, limit_bytes: 1 << 20 };
    let mut scheduler = Scheduler::new(settings, Restart::default(), new_machine(GroupId::FIRST), full);
    scheduler.input(Input::Message(Envelope {
        id: 1,
        from: NodeId(2),
        storage: StorageId(2),
        to: NodeId(1),
        origin: Origin::default(),
        term: Term(3),
        witnessed: None,
        body: Body::Heartbeat {
            commit: Index(0),
            read: ReadRound(0),
            state: None,
            testimony: raftdeck_raft::Testimony::default(),
        },
    }));
    let sent = scheduler.run(Uptime::ZERO, |_| false).send;
    assert!(matches!(sent[..], [Envelope { term: Term(0), body: Body::Repair(_), .. }]), "{sent:?}");
}

#[test]
fn backpressure_holds_only_new_data_and_drops_callers_that_leave() {
    let home = Home::in_memory();
    let mut host = cold_host(&home, 5_000);
    // The first is being written, and the second puts the state database behind.
    (0..2).for_each(|_| _ = host.submit(1_000));
    let before = host.last_entry();
    let held = [(); 3].map(|()| host.submit(1_000));
    assert_eq!(host.last_entry(), before);
    host.ask(Proposal::of(Op::OPEN_SESSION).into());
    host.submit(1_000);
    assert_eq!(host.last_entry(), before + 1);
    assert_eq!(host.scheduler.replica().machine().applied(), before, "the next write has reached its bound");
    host.gone = Some(held[1]);
    host.end_state_tasks();
    assert_eq!(held.map(|ticket| host.responses.get(&ticket).map(Result::is_ok)), [Some(true), None, Some(true)]);
    assert_eq!(host.scheduler.replica().machine().service().jobs.live_count(), 5);
}

#[test]
fn submits_wait_for_a_slow_log_until_they_take_too_much_memory() {
    let home = Home::in_memory();
    let mut host = host_in(&home, 8 << 20, LogCompaction::default());
    let job = NewJob { handler: "echo".into(), payload: vec![0; 1 << 20].into(), ..NewJob::default() };
    let first_refused = (1..=99).find(|number| {
        let submit = Proposal::of(Op::Submit(Submit::of(vec![job.clone()])));
        host.scheduler.request(Ticket(*number), submit.into()).unwrap();
        host.scheduler.tick(1, false, LogTime(1), DISK);
        !host.scheduler.run(Uptime::ZERO, |_| false).responses.is_empty()
    });
    assert_eq!(first_refused, Some(4 + 64 + 1));
    let before = host.last_entry();
    host.scheduler.tick(1, false, LogTime(1), DISK);
    host.ask(Proposal::of(Op::OPEN_SESSION).into());
    assert!(host.last_entry() > before, "the log has room for what adds no data");
}

#[test]
fn held_submits_enter_the_log_only_as_fast_as_it_has_room() {
    let home = Home::in_memory();
    let mut host = cold_host(&home, 5_000);
    let tickets = [(); 30].map(|()| host.submit(1_000));
    host.end_state_tasks();
    assert!(tickets.iter().all(|ticket| host.responses[ticket].is_ok()));
}

#[test]
fn when_the_caller_of_a_backup_has_left_the_database_is_thawed_without_holding_up_submits() {
    let home = Home::in_memory();
    let mut host = cold_host(&home, 1 << 20);
    let (ticket, sealed) = host.begin_backup();
    host.finished(sealed);
    host.run();
    assert!(host.state_task.is_none());
    assert!(matches!(host.responses.remove(&ticket), Some(Ok(Answer::Backup(_)))));
    host.run();
    assert!(matches!(host.file_task.take(), Some(FileTask::Checkpoint)));

    host.now_ms += 60_000;
    host.run();
    assert!(!host.scheduler.replica().raft().may_lead(NodeId(1)), "its checkpoint hangs");

    host.ask(Request::Backup);
    for _ in 0..3 {
        let ticket = host.submit(1_000);
        host.end_state_tasks();
        assert!(host.responses[&ticket].is_ok());
    }
    host.finished(Done::File(FileDone::Checkpointed));
    assert!(matches!(host.state_task, Some(StateTask::Thaw)));
    assert!(host.file_task.is_none(), "the next backup waits for the thaw");
    host.end_state_tasks();
    assert!(matches!(host.file_task, Some(FileTask::Seal)));
}

#[test]
fn writes_wait_before_they_take_the_space_that_a_checkpoint_needs() {
    let home = Home::in_memory();
    let mut host = cold_host(&home, 8 << 20);
    let (backup, sealed) = host.begin_backup();
    host.finished(sealed);
    host.responses.remove(&backup);
    host.run();
    let tickets = [(); 4].map(|()| {
        let ticket = host.submit(400_000);
        host.end_state_tasks();
        ticket
    });
    assert!(wal_bytes(&home) < 600_000);
    host.scheduler.tick(2_000, false, LogTime(1), DISK);
    host.run();
    assert!(!host.scheduler.replica().raft().may_lead(NodeId(1)), "a checkpoint that holds writes for 20 s hangs");
    host.finished(Done::File(FileDone::Checkpointed));
    host.end_state_tasks();
    assert!(tickets.iter().all(|ticket| host.responses[ticket].is_ok()));
}

#[test]
fn a_backup_is_refused_if_the_disk_hangs_after_it_has_begun() {
    let home = Home::in_memory();
    let mut host = cold_host(&home, 1 << 20);
    let (ticket, sealed) = host.begin_backup();
    host.now_ms += 30_000;
    host.run();
    assert!(matches!(host.responses.remove(&ticket), Some(Err(Refused::AskAgain(_)))));
    host.finished(sealed);
    assert!(!host.responses.contains_key(&ticket));
}

#[test]
fn a_backup_is_given_up_before_the_writes_beside_it_fill_the_disk() {
    let home = Home::in_memory();
    let mut host = cold_host(&home, 8 << 20);
    let (backup, sealed) = host.begin_backup();
    for _ in 0..5 {
        let ticket = host.submit(900_000);
        host.end_state_tasks();
        assert!(host.responses[&ticket].is_ok());
    }
    assert_eq!(wal_bytes(&home), 0);
    host.finished(sealed);
    assert!(matches!(host.responses[&backup], Err(Refused::Full(_))));
}

/// Submits jobs of 1 KB, and cancels each after `in_flight` further ones. Returns the number of jobs in each write.
fn jobs_of_writes(jobs: u64, in_flight: u64) -> Vec<usize> {
    let home = Home::in_memory();
    let mut host = host_in(&home, 8 << 20, LogCompaction::default());
    let mut writes = Vec::new();
    for id in 1..=jobs {
        host.submit(1_000);
        if id > in_flight {
            host.ask(Proposal::of(Op::Cancel(Cancel { job: JobId(id - in_flight) })).into());
        }
        host.scheduler.tick(1, false, LogTime(1), DISK);
        host.run();
        if let Some(StateTask::Write { changes: Some(changes), .. }) = &host.state_task {
            writes.push(changes.0.records.jobs.len());
        }
        host.end_state_tasks();
    }
    writes
}

#[test]
fn a_growing_backlog_is_written_in_small_transactions() {
    let writes = jobs_of_writes(1_500, u64::MAX);
    assert!(writes.len() >= 5 && writes.iter().all(|jobs| *jobs <= 262), "{writes:?}");
}

#[test]
fn jobs_in_flight_are_not_all_written_twice() {
    let writes = jobs_of_writes(4_000, 300);
    assert!((3_000..7_000).contains(&writes.iter().sum::<usize>()), "{writes:?}");
}

/// Counts the state writes in 5 s, at a load so low that only the timer triggers them.
fn writes_at_low_load(in_flight: u64) -> usize {
    let home = Home::in_memory();
    let mut host = host_in(&home, 8 << 20, LogCompaction::default());
    let mut writes = 0;
    for id in 1..=500 {
        host.submit(10);
        if id > in_flight {
            host.ask(Proposal::of(Op::Cancel(Cancel { job: JobId(id - in_flight) })).into());
        }
        host.now_ms += 10;
        host.scheduler.tick(1, false, LogTime(host.now_ms), DISK);
        host.run();
        writes += usize::from(matches!(host.state_task, Some(StateTask::Write { changes: Some(_), .. })));
        host.end_state_tasks();
    }
    writes
}

#[test]
fn many_jobs_in_flight_lengthen_the_interval_between_writes() {
    let few = writes_at_low_load(2);
    let many = writes_at_low_load(30);
    assert!(few >= 18 && (5..=8).contains(&many), "{few} writes with few jobs in flight, {many} with many");
}

/// Submits the given number of jobs to each queue, and returns how many each claim gets. All claims arrive in one
/// round, ask for 8 jobs, and wait only 1 ms.
fn shares(jobs: &[(&str, usize)], claimed_queues: [&str; 4]) -> [usize; 4] {
    let home = Home::in_memory();
    let mut host = host_in(&home, 8 << 20, LogCompaction::default());
    for (queue, count) in jobs {
        let job = NewJob { handler: "echo".into(), queue: (*queue).into(), ..NewJob::default() };
        host.ask(Proposal::of(Op::Submit(Submit::of(vec![job; *count]))).into());
    }
    let tickets = [101, 102, 103, 104].map(Ticket);
    for (ticket, queue) in tickets.into_iter().zip(claimed_queues) {
        let claim = Claim {
            worker: "w".into(),
            queues: vec![queue.into()],
            handlers: vec!["echo".into()],
            max_jobs: 8,
            lease_ms: Millis(10_000),
            round_robin: false,
            terms: Default::default(),
        };
        let proposal = Proposal { wait: Some(Duration::from_millis(1)), ..Proposal::of(Op::Claim(claim)) };
        host.scheduler.request(ticket, proposal.into()).unwrap();
    }
    host.scheduler.tick(2, false, LogTime(1), DISK);
    host.run();
    tickets.map(|ticket| match &host.responses[&ticket] {
        Ok(Answer::Applied(Applied { reply: group::Reply::Jobs(Reply::Claimed(jobs)), .. })) => jobs.len(),
        other => panic!("{other:?}"),
    })
}

#[test]
fn equal_claims_that_arrive_together_share_the_jobs() {
    assert_eq!(shares(&[("a", 9)], ["a"; 4]), [3, 2, 2, 2]);
    assert_eq!(shares(&[("a", 100)], ["a"; 4]), [8; 4]);
}

#[test]
fn claims_for_other_queues_shrink_no_share() {
    assert_eq!(shares(&[("a", 8), ("b", 1), ("c", 1), ("d", 1)], ["a", "b", "c", "d"]), [8, 1, 1, 1]);
}

#[test]
fn a_backup_does_not_wait_for_the_next_regular_write() {
    let home = Home::in_memory();
    let mut host = host_in(&home, 1 << 20, LogCompaction::default());
    let written_after_tick = |host: &mut Host| {
        host.scheduler.tick(1, false, LogTime(1), DISK);
        host.run();
        host.end_state_tasks();
        host.scheduler.persisted()
    };
    host.submit(100);
    let last = Index(host.last_entry());
    assert!(written_after_tick(&mut host) < last);
    host.ask(Request::WriteThrough(last));
    assert!(written_after_tick(&mut host) >= last);
}
