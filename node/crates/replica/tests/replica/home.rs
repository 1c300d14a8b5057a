//! Data directories for tests, and entries to write.

use std::fs;

use raftdeck_jobs::{Cancel, JobId, NewJob, Op, Submit};
use raftdeck_raft::{Damage, Entry, EntryKind, HardState, Index, LogStart, Membership, NodeId, Term, Write, WriteSeq};
use raftdeck_replica::{
    group::Command,
    storage::{Directory, Identity, Opened, StorageError},
};
use raftdeck_state_machine::Call;
use raftdeck_test_support::directory::TestDirectory;
use raftdeck_types::Stamp;

pub(crate) fn identity(node: u64) -> Identity {
    Identity { cluster_id: "test".into(), node: NodeId(node) }
}

/// A folder with the data directory and the id file of node n1.
pub(crate) struct Home(pub(crate) TestDirectory);

impl Home {
    pub(crate) fn new() -> Home {
        Home(TestDirectory::on_disk())
    }

    /// Creates the folder in memory if possible, for tests that open thousands of them.
    pub(crate) fn in_memory() -> Home {
        Home(TestDirectory::in_memory())
    }

    pub(crate) fn data(&self) -> std::path::PathBuf {
        self.0.path().join("n1")
    }

    pub(crate) fn open_as(&self, node: u64) -> Result<Opened, StorageError> {
        raftdeck_replica::storage::open(&Directory::open(&self.data())?, &identity(node))
    }

    pub(crate) fn open(&self) -> Opened {
        self.open_as(1).unwrap()
    }

    /// Copies the files as a crash would leave them. (Closing the last connection would merge the write-ahead logs.)
    pub(crate) fn copy(&self) -> Home {
        self.copy_to(Home::new())
    }

    pub(crate) fn copy_to(&self, copy: Home) -> Home {
        fs::create_dir(copy.data()).unwrap();
        for file in fs::read_dir(self.data()).unwrap().map(|f| f.unwrap().path()).filter(|path| path.is_file()) {
            fs::copy(&file, copy.data().join(file.file_name().unwrap())).unwrap();
        }
        fs::copy(self.0.path().join("n1.id"), copy.0.path().join("n1.id")).unwrap();
        copy
    }

    pub(crate) fn remove(&self, file: &str) {
        fs::remove_file(self.data().join(file)).unwrap();
    }

    pub(crate) fn corrupt(&self, file: &str) {
        let path = self.data().join(file);
        let length = fs::metadata(&path).unwrap().len();
        fs::write(path, vec![0xa5; usize::try_from(length).unwrap()]).unwrap();
    }
}

pub(crate) fn command(text: &str) -> EntryKind {
    let job = NewJob { handler: "echo".into(), payload: text.to_owned().into(), ..NewJob::default() };
    EntryKind::Command(Command::of(Stamp(1), Op::Submit(Submit::of(vec![job])), None).encode())
}

pub(crate) fn entry(index: u64, term: u64) -> Entry {
    let kind = match index % 16 {
        0 => EntryKind::Noop,
        1 => EntryKind::Membership(Box::new(Membership::from_voters([1, 2, index].map(NodeId)))),
        _ => command(&format!("payload of {index} in {term}")),
    };
    Entry { index: Index(index), term: Term(term), kind }
}

pub(crate) fn entries(indexes: std::ops::RangeInclusive<u64>, term: u64) -> Vec<Entry> {
    indexes.map(|index| entry(index, term)).collect()
}

pub(crate) fn hard(term: u64) -> HardState {
    HardState { term: Term(term), voted_for: Some(NodeId(2)), damage: None }
}

pub(crate) fn write(term: u64, entries: Vec<Entry>, from: u64) -> Write {
    Write { seq: WriteSeq(from), hard: hard(term), start: None, from: Index(from), entries, archived: 0 }
}

pub(crate) fn start(index: u64, term: u64) -> LogStart {
    LogStart { index: Index(index), term: Term(term), membership: Membership::from_voters([1, 2, 3].map(NodeId)) }
}

pub(crate) fn append(opened: &mut Opened, writes: &[Write]) {
    opened.log_store.append(&mut opened.log, writes).unwrap();
}

/// Applies entries and writes the state database.
pub(crate) fn persist(opened: &mut Opened, until: u64, term: u64) {
    for entry in entries(opened.machine.applied() + 1..=until, term) {
        match &entry.kind {
            EntryKind::Noop | EntryKind::Membership(_) => opened.machine.apply_nothing(entry.index.0),
            EntryKind::Command(bytes) => {
                let _ = opened.machine.apply(entry.index.0, &Command::decode(bytes).unwrap());
            }
        }
    }
    let changes = opened.machine.take_changes();
    opened.state_store.write(&mut opened.state, &changes, &start(until, term)).unwrap();
    opened.machine.persisted(&changes);
}

/// Submits and cancels jobs in the first entry, and writes them to the state database.
pub(crate) fn finish_jobs(opened: &mut Opened, count: u64) {
    finish(opened, vec![NewJob { handler: "echo".into(), ..NewJob::default() }; usize::try_from(count).unwrap()]);
}

/// Like [`finish_jobs`], for these jobs.
pub(crate) fn finish(opened: &mut Opened, jobs: Vec<NewJob>) {
    let count = jobs.len() as u64;
    let mut command = Command::of(Stamp(1), Op::Submit(Submit::of(jobs)), None);
    command.calls.extend((1..=count).map(|job| Call::of(Op::Cancel(Cancel { job: JobId(job) }))));
    let _ = opened.machine.apply(1, &command);
    let changes = opened.machine.take_changes();
    opened.state_store.write(&mut opened.state, &changes, &start(1, 3)).unwrap();
    opened.machine.persisted(&changes);
}

/// Opens a directory and writes entries of term 3, one by one.
pub(crate) fn with_entries(count: u64) -> (Home, Opened) {
    let home = Home::new();
    let mut opened = home.open();
    for i in 1..=count {
        append(&mut opened, &[write(3, vec![entry(i, 3)], i)]);
    }
    (home, opened)
}

pub(crate) fn damage(until: u64, term: u64) -> Option<Damage> {
    Some(Damage { until: Index(until), term: Term(term) })
}
