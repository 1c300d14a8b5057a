//! Benchmarks writes to the log and the state database, on in-memory files. The times include SQLite's checkpoints.

use std::time::Duration;

use raftdeck_raft::{Entry, EntryKind, HardState, Index, LogStart, Membership, NodeId, Term, Write, WriteSeq};
use raftdeck_replica::{
    group::Machine,
    storage::{self, Directory, Identity, Opened},
};
use tempfile::TempDir;

use crate::{
    jobs::{ack, apply, claim, submit},
    turns::{Work, timed},
};

/// The files of a node, which are deleted when this value is dropped.
struct Disk {
    opened: Opened,
    _dir: TempDir,
}

impl Disk {
    fn new() -> Disk {
        let memory = std::path::Path::new("/dev/shm");
        let dir = if memory.is_dir() { tempfile::tempdir_in(memory) } else { tempfile::tempdir() };
        let dir = dir.expect("a temporary folder can be created");
        let files = Directory::open(&dir.path().join("n1")).expect("an empty folder can be opened");
        let identity = Identity { cluster_id: "bench".into(), node: NodeId(1) };
        let opened = storage::open(&files, &identity).expect("an empty directory can be opened");
        Disk { opened, _dir: dir }
    }
}

/// Appends batches of 200-byte entries, as the log's writer thread does.
pub(crate) struct Append {
    disk: Disk,
    entries: u64,
    last: u64,
}

impl Append {
    pub(crate) fn of(entries: u64) -> Append {
        Append { disk: Disk::new(), entries, last: 0 }
    }

    fn next(&mut self) -> Write {
        let from = self.last + 1;
        self.last += self.entries;
        let entry = |index| {
            let kind = EntryKind::Command(vec![7; 200].into());
            Entry { index: Index(index), term: Term(1), kind }
        };
        let hard = HardState { term: Term(1), ..HardState::default() };
        let entries = (from..=self.last).map(entry).collect();
        Write { seq: WriteSeq(from), hard, start: None, from: Index(from), entries, archived: 0 }
    }
}

impl Work for Append {
    fn run(&mut self) -> (u32, Duration) {
        let writes: Vec<Write> = (0..8).map(|_| self.next()).collect();
        let Opened { log_store, log, .. } = &mut self.disk.opened;
        timed(8, || {
            for write in &writes {
                log_store.append(log, std::slice::from_ref(write)).expect("the log can be written");
            }
        })
    }
}

/// Writes 1,000 newly submitted and completed jobs to the state database.
pub(crate) struct State {
    disk: Disk,
    machine: Machine,
}

impl State {
    pub(crate) fn new() -> State {
        State { disk: Disk::new(), machine: Machine::new() }
    }
}

impl Work for State {
    fn run(&mut self) -> (u32, Duration) {
        apply(&mut self.machine, submit(1_000));
        let claimed = apply(&mut self.machine, claim(1_000));
        apply(&mut self.machine, ack(&claimed));
        let changes = self.machine.take_changes();
        assert_eq!(changes.records.jobs.len(), 1_000);
        let index = Index(self.machine.applied());
        let start = LogStart { index, term: Term(1), membership: Membership::from_voters([NodeId(1)]) };
        let Opened { state_store, state, .. } = &mut self.disk.opened;
        let took =
            timed(1, || _ = state_store.write(state, &changes, &start).expect("the state database can be written"));
        self.machine.persisted(&changes);
        took
    }
}
