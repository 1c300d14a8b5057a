//! One scheduler whose tasks on the state database end only when the test says so.

use std::collections::BTreeMap;

use raftdeck_jobs::{Cancel, JobId, NewJob, Op, Submit};
use raftdeck_raft::{Config, GroupId, Membership, NodeId, Restart, RoleKind, StorageId};
use raftdeck_replica::{
    group::{Guard, Refused, Retention, Ticket},
    scheduler::{Answer, Budget, Pacing, Proposal, Request, Response, Scheduler, Settings},
    storage::{
        self, Files, GroupFiles, Identity, Opened, new_machine,
        tasks::{Done, FileTask, GroupDisk, LogDone, LogTask, StateTask, Task},
    },
};
use raftdeck_shared::{cluster::ClusterFile, wire::DiskSpace};
use raftdeck_sim::disk::vfs::Drive;

const DISK: DiskSpace = DiskSpace { free_bytes: 1 << 20, limit_bytes: 0 };

struct Host {
    scheduler: Scheduler,
    drive: Drive,
    opened: Opened,
    state_task: Option<StateTask>,
    file_task: Option<FileTask>,
    now_ms: u64,
    last_ticket: u64,
    gone: Option<Ticket>,
    responses: BTreeMap<Ticket, Response>,
}

impl Host {
    /// The leader of a group with one node, whose state database is behind after any submit.
    fn new(uncommitted_bytes_max: usize) -> Host {
        Host::with_retention(uncommitted_bytes_max, Retention::default().cold())
    }

    fn with_retention(uncommitted_bytes_max: usize, retention: Retention) -> Host {
        let (node, group, drive) = (NodeId(1), GroupId::FIRST, Drive::new(1));
        let settings = Settings {
            snapshot_gate: Default::default(),
            group,
            has_other_groups: false,
            raft: Config { uncommitted_bytes_max, ..Config::new(node, StorageId(1), Membership::of([node]), 1) },
            tick_ms: 10,
            retention,
            config: None,
            guard: Guard::new([], &Default::default()),
            budget: Budget::new(1 << 30, &ClusterFile::default()),
            pacing: Pacing::DEFAULT,
        };
        let opened = storage::open(&drive, &Identity { cluster_id: "x".into(), node }).unwrap();
        let scheduler = Scheduler::new(settings, Restart::default(), new_machine(group), DISK);
        let mut host = Host {
            scheduler,
            drive,
            opened,
            state_task: None,
            file_task: None,
            now_ms: 0,
            last_ticket: 0,
            gone: None,
            responses: BTreeMap::new(),
        };
        while host.scheduler.replica().raft().role() != RoleKind::Leader {
            host.scheduler.tick(1, false, 1, DISK);
            host.run();
        }
        host.end_state_tasks();
        host
    }

    fn run(&mut self) {
        let output = self.scheduler.run(self.now_ms, |ticket| Some(ticket) == self.gone);
        self.responses.extend(output.responses);
        for task in output.tasks {
            match task {
                Task::Log(LogTask::Append(writes)) => {
                    self.scheduler.finished(self.now_ms, Done::Log(LogDone::Appended(writes.last().unwrap().seq)));
                }
                Task::Log(other) => panic!("a single node does not {other:?}"),
                Task::State(task) => self.state_task = Some(task),
                Task::File(task) => self.file_task = Some(task),
            }
        }
        if self.scheduler.has_work() {
            self.run();
        }
    }

    fn perform(&mut self, task: Task) -> Done {
        let files = GroupFiles { files: &self.drive as &dyn Files, group: GroupId::FIRST };
        let disk = GroupDisk { group: GroupId::FIRST, files, store: &self.opened.state_store, chunk_bytes: 1 << 20 };
        match task {
            Task::State(task) => Done::State(disk.run_state(&mut self.opened.state, task).unwrap()),
            Task::File(task) => Done::File(disk.run_file(task).unwrap()),
            Task::Log(_) => unreachable!(),
        }
    }

    fn finished(&mut self, done: Done) {
        self.scheduler.finished(self.now_ms, done);
        self.run();
    }

    fn end_state_tasks(&mut self) {
        while let Some(task) = self.state_task.take() {
            let done = self.perform(Task::State(task));
            self.finished(done);
        }
    }

    fn ask(&mut self, request: Request) -> Ticket {
        self.last_ticket += 1;
        self.scheduler.request(Ticket(self.last_ticket), request).unwrap();
        self.run();
        Ticket(self.last_ticket)
    }

    fn submit(&mut self, bytes: usize) -> Ticket {
        let payload = Vec::from_iter((0..bytes / 8).flat_map(|at| raftdeck_machine::digest(&at).to_le_bytes())).into();
        let jobs = vec![NewJob { handler: "echo".into(), payload, ..NewJob::default() }];
        self.ask(Proposal::of(Op::Submit(Submit::of(jobs))).into())
    }

    fn last_entry(&self) -> u64 {
        self.scheduler.replica().raft().log().last().0.0
    }

    /// Asks for a backup, and returns the result of its seal, which the scheduler does not know yet.
    fn begin_backup(&mut self) -> (Ticket, Done) {
        let ticket = self.ask(Request::Backup);
        self.end_state_tasks();
        let seal = self.file_task.take().unwrap();
        (ticket, self.perform(Task::File(seal)))
    }
}

#[test]
fn backpressure_holds_only_new_data_up_to_half_of_the_room_in_the_log_and_drops_callers_that_leave() {
    let mut host = Host::new(5_000);
    // The first is being written, and the second puts the state database behind.
    (0..2).for_each(|_| _ = host.submit(1_000));
    let before = host.last_entry();
    let held = [(); 3].map(|()| host.submit(1_000));
    assert_eq!(host.last_entry(), before);
    host.ask(Proposal::of(Op::OPEN_SESSION).into());
    host.submit(1_000);
    assert_eq!(host.last_entry(), before + 2);
    assert_eq!(host.scheduler.replica().machine().applied(), before, "the next write has reached its bound");
    host.gone = Some(held[1]);
    host.end_state_tasks();
    assert_eq!(held.map(|ticket| host.responses.get(&ticket).map(Result::is_ok)), [Some(true), None, Some(true)]);
    assert_eq!(host.scheduler.replica().machine().service().jobs.live_count(), 5);
}

#[test]
fn the_database_is_thawed_when_the_caller_of_a_backup_has_left() {
    let mut host = Host::new(1 << 20);
    let (ticket, sealed) = host.begin_backup();
    host.finished(sealed);
    host.run();
    assert!(host.state_task.is_none());
    assert!(matches!(host.responses.remove(&ticket), Some(Ok(Answer::Backup(_)))));
    host.run();
    assert!(matches!(host.state_task, Some(StateTask::Thaw)));
}

#[test]
fn a_backup_is_refused_if_the_disk_hangs_after_it_has_begun() {
    let mut host = Host::new(1 << 20);
    let (ticket, sealed) = host.begin_backup();
    host.now_ms += 30_000;
    host.run();
    assert!(matches!(host.responses.remove(&ticket), Some(Err(Refused::AskAgain(_)))));
    host.finished(sealed);
    assert!(!host.responses.contains_key(&ticket));
}

#[test]
fn a_backup_is_given_up_before_the_writes_beside_it_fill_the_disk() {
    let mut host = Host::new(8 << 20);
    let (backup, sealed) = host.begin_backup();
    for _ in 0..5 {
        let ticket = host.submit(1_000_000);
        host.end_state_tasks();
        assert!(host.responses[&ticket].is_ok());
    }
    assert_eq!(host.drive.file_bytes("state.db-wal"), Some(0));
    host.finished(sealed);
    assert!(matches!(host.responses[&backup], Err(Refused::Full(_))));
}

/// Submits jobs of 1 KB, and cancels each after `in_flight` further ones. Returns the number of jobs in each write.
fn jobs_of_writes(jobs: u64, in_flight: u64) -> Vec<usize> {
    let mut host = Host::with_retention(8 << 20, Retention::default());
    let mut writes = Vec::new();
    for id in 1..=jobs {
        host.submit(1_000);
        if id > in_flight {
            host.ask(Proposal::of(Op::Cancel(Cancel { job: JobId(id - in_flight) })).into());
        }
        host.scheduler.tick(1, false, 1, DISK);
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

/// Counts the writes of the state in 5 s, at a load so low that only the interval makes them due.
fn writes_at_low_load(in_flight: u64) -> usize {
    let mut host = Host::with_retention(8 << 20, Retention::default());
    let mut writes = 0;
    for id in 1..=500 {
        host.submit(10);
        if id > in_flight {
            host.ask(Proposal::of(Op::Cancel(Cancel { job: JobId(id - in_flight) })).into());
        }
        host.now_ms += 10;
        host.scheduler.tick(1, false, host.now_ms, DISK);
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
