//! A test host for one scheduler, whose state database tasks only complete when the test says so.

use std::collections::BTreeMap;

use raftdeck_jobs::{NewJob, Op, Submit};
use raftdeck_raft::{Config, GroupId, Membership, NodeId, Restart, RoleKind, StorageId};
use raftdeck_replica::{
    group::{Guard, LogCompaction, Ticket},
    scheduler::{Budget, Pacing, Proposal, Request, Response, Scheduler, Settings},
    storage::{
        self, Files, GroupFiles, Identity, Opened, new_machine,
        tasks::{Done, FileTask, GroupDisk, LogDone, LogTask, StateTask, Task},
    },
};
use raftdeck_shared::{cluster::ClusterFile, wire::DiskSpace};
use raftdeck_types::{LogTime, Millis, Uptime};

pub(crate) const DISK: DiskSpace = DiskSpace { free_bytes: 1 << 20, limit_bytes: 0 };

pub(crate) fn settings(members: Membership, compaction: LogCompaction) -> Settings {
    Settings {
        snapshot_gate: Default::default(),
        rollback_alarm: Default::default(),
        segments: Default::default(),
        group: GroupId::FIRST,
        has_other_groups: false,
        raft: Config::new(NodeId(1), StorageId(1), members, 1),
        tick_ms: Millis(10),
        compaction,
        config: None,
        guard: Guard::new([], &Default::default()),
        budget: Budget::new(1 << 30, &ClusterFile::default()),
        pacing: Pacing::DEFAULT,
    }
}

pub(crate) struct Host<F> {
    pub(crate) scheduler: Scheduler,
    pub(crate) files: F,
    pub(crate) opened: Opened,
    pub(crate) state_task: Option<StateTask>,
    pub(crate) file_task: Option<FileTask>,
    pub(crate) now_ms: u64,
    pub(crate) last_ticket: u64,
    pub(crate) gone: Option<Ticket>,
    pub(crate) responses: BTreeMap<Ticket, Response>,
}

impl<F: Files> Host<F> {
    /// Starts the leader of a group with one node.
    pub(crate) fn on(files: F, uncommitted_bytes_max: usize, compaction: LogCompaction) -> Host<F> {
        let (node, group) = (NodeId(1), GroupId::FIRST);
        let mut settings = settings(Membership::from_voters([node]), compaction);
        settings.raft.uncommitted_bytes_max = uncommitted_bytes_max;
        let opened = storage::open(&files, &Identity { cluster_id: "x".into(), node }).unwrap();
        let scheduler = Scheduler::new(settings, Restart::default(), new_machine(group), DISK);
        let mut host = Host {
            scheduler,
            files,
            opened,
            state_task: None,
            file_task: None,
            now_ms: 0,
            last_ticket: 0,
            gone: None,
            responses: BTreeMap::new(),
        };
        while host.scheduler.replica().raft().role() != RoleKind::Leader {
            host.scheduler.tick(1, false, LogTime(1), DISK);
            host.run();
        }
        host.end_state_tasks();
        host
    }

    pub(crate) fn run(&mut self) {
        let output = self.scheduler.run(Uptime(self.now_ms), |ticket| Some(ticket) == self.gone);
        self.responses.extend(output.responses);
        for task in output.tasks {
            match task {
                Task::Log(LogTask::Append(writes)) => {
                    let last = self.opened.log_store.append(&mut self.opened.log, &writes).unwrap();
                    self.scheduler.finished(Uptime(self.now_ms), Done::Log(LogDone::Appended(last)));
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

    pub(crate) fn perform(&mut self, task: Task) -> Done {
        let files = GroupFiles { files: &self.files as &dyn Files, group: GroupId::FIRST };
        let disk = GroupDisk { group: GroupId::FIRST, files, store: &self.opened.state_store, chunk_bytes: 1 << 20 };
        match task {
            Task::State(task) => Done::State(disk.run_state(&mut self.opened.state, task).unwrap()),
            Task::File(task) => Done::File(disk.run_file(task).unwrap()),
            Task::Log(_) => unreachable!(),
        }
    }

    pub(crate) fn finished(&mut self, done: Done) {
        self.scheduler.finished(Uptime(self.now_ms), done);
        self.run();
    }

    pub(crate) fn end_state_tasks(&mut self) {
        while let Some(task) = self.state_task.take() {
            let done = self.perform(Task::State(task));
            self.finished(done);
        }
    }

    pub(crate) fn ask(&mut self, request: Request) -> Ticket {
        self.last_ticket += 1;
        self.scheduler.request(Ticket(self.last_ticket), request).unwrap();
        self.run();
        Ticket(self.last_ticket)
    }

    pub(crate) fn submit(&mut self, bytes: usize) -> Ticket {
        let payload =
            Vec::from_iter((0..bytes / 8).flat_map(|at| raftdeck_state_machine::digest(&at).to_le_bytes())).into();
        let jobs = vec![NewJob { handler: "echo".into(), payload, ..NewJob::default() }];
        self.ask(Proposal::of(Op::Submit(Submit::of(jobs))).into())
    }

    pub(crate) fn last_entry(&self) -> u64 {
        self.scheduler.replica().raft().log().last().0.0
    }

    /// Requests a backup. Returns the result of sealing it, which has not been passed to the scheduler yet.
    pub(crate) fn begin_backup(&mut self) -> (Ticket, Done) {
        let ticket = self.ask(Request::Backup);
        self.end_state_tasks();
        let seal = self.file_task.take().unwrap();
        (ticket, self.perform(Task::File(seal)))
    }
}
