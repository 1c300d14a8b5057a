//! A crash between any two steps of a write leaves the state before or after the write.

use std::{
    fs, io,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
};

use raftdeck_raft::{GroupId, HardState, LogStart, Write};
use raftdeck_replica::storage::{Directory, Files, MarkFile, StorageError, open, open_groups};
use tokio_rusqlite::rusqlite::Connection;

use super::snapshots::{install, install_in, taken};
use crate::home::{Home, damage, entries, entry, hard, identity, persist, start, with_entries, write};

/// A drive that fails after some steps: writes and syncs of the mark, writes beside the directory, and renames and removals
/// of files. Earlier steps are kept.
#[derive(Debug)]
pub(super) struct Failing {
    files: Directory,
    /// The number of steps that succeed.
    pub(super) left: Arc<AtomicUsize>,
}

impl Failing {
    pub(super) fn after(home: &Home, steps: usize) -> Failing {
        Failing { files: Directory::open(&home.data()).unwrap(), left: Arc::new(AtomicUsize::new(steps)) }
    }
}

fn step(left: &AtomicUsize) -> io::Result<()> {
    let left = left.fetch_update(Ordering::Relaxed, Ordering::Relaxed, |left| left.checked_sub(1));
    left.map(drop).map_err(|_| io::Error::other("the drive fails"))
}

#[derive(Debug)]
struct FailingMark(Box<dyn MarkFile>, Arc<AtomicUsize>);

impl MarkFile for FailingMark {
    fn read(&self) -> io::Result<Vec<u8>> {
        self.0.read()
    }

    fn write(&self, offset: usize, bytes: &[u8]) -> io::Result<()> {
        step(&self.1)?;
        self.0.write(offset, bytes)
    }

    fn sync(&self) -> io::Result<()> {
        step(&self.1)?;
        self.0.sync()
    }
}

impl Files for Failing {
    fn directory(&self) -> Arc<dyn Files> {
        self.files.directory()
    }

    fn connect_frozen(&self, name: &str) -> Result<Connection, StorageError> {
        self.files.connect_frozen(name)
    }

    fn connect(&self, name: &str) -> Result<Connection, StorageError> {
        self.files.connect(name)
    }

    fn checkpoint_in_background(&self, name: &str) -> Result<(), StorageError> {
        self.files.checkpoint_in_background(name)
    }

    fn mark(&self) -> Result<Box<dyn MarkFile>, StorageError> {
        Ok(Box::new(FailingMark(self.files.mark()?, Arc::clone(&self.left))))
    }

    fn size(&self, name: &str) -> io::Result<Option<u64>> {
        self.files.size(name)
    }

    fn read_at(&self, name: &str, offset: u64, bytes_max: usize) -> io::Result<Vec<u8>> {
        self.files.read_at(name, offset, bytes_max)
    }

    fn write_at(&self, name: &str, offset: u64, bytes: &[u8]) -> io::Result<()> {
        self.files.write_at(name, offset, bytes)
    }

    fn sync(&self, name: &str) -> io::Result<()> {
        self.files.sync(name)
    }

    fn create(&self, name: &str) -> io::Result<()> {
        self.files.create(name)
    }

    fn write_durably(&self, name: &str, offset: u64, parts: &[&[u8]]) -> io::Result<()> {
        self.files.write_durably(name, offset, parts)
    }

    fn truncate(&self, name: &str, bytes: u64) -> io::Result<()> {
        self.files.truncate(name, bytes)
    }

    fn list(&self, directory: &str) -> io::Result<Vec<String>> {
        self.files.list(directory)
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        step(&self.left)?;
        self.files.rename(from, to)
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        if self.files.size(name)?.is_some() {
            step(&self.left)?;
        }
        self.files.remove(name)
    }

    fn storage_id(&self) -> io::Result<Option<String>> {
        self.files.storage_id()
    }

    fn set_storage_id(&self, storage_id: &str) -> io::Result<()> {
        step(&self.left)?;
        self.files.set_storage_id(storage_id)
    }

    fn last_generation(&self) -> io::Result<Vec<u8>> {
        self.files.last_generation()
    }

    fn set_last_generation(&self, record: &[u8]) -> io::Result<()> {
        step(&self.left)?;
        self.files.set_last_generation(record)
    }
}

/// Each kind of write is interrupted at each of its steps.
#[test]
fn an_interrupted_write_is_not_reported_as_damage() {
    let replaced = |at| [entries(1..=at - 1, 3), entries(at..=at + 1, 4)].concat();
    let after = |at| Write { start: Some(start(at, 9)), ..write(9, vec![entry(at + 1, 9)], at + 1) };
    let cut = Write { start: Some(start(6, 3)), ..write(4, vec![], 11) };
    let none = LogStart::default;
    let kinds = [
        ("an append", write(4, entries(11..=12, 4), 11), vec![(none(), entries(1..=10, 3)), (none(), replaced(11))]),
        ("a truncation", write(4, entries(8..=9, 4), 8), vec![(none(), entries(1..=10, 3)), (none(), replaced(8))]),
        ("a compaction", cut, vec![(none(), entries(1..=10, 3)), (start(6, 3), entries(7..=10, 3))]),
        // The state database is already installed, so the log starts after it in any case.
        ("a snapshot beyond the log", after(20), vec![(start(20, 9), vec![]), (start(20, 9), vec![entry(21, 9)])]),
        ("a snapshot within the log", after(8), vec![(start(8, 9), vec![]), (start(8, 9), vec![entry(9, 9)])]),
    ];
    for (what, write, outcomes) in kinds {
        for fails_at in 0.. {
            let (home, opened) = with_entries(10);
            drop(opened);
            let files = Failing::after(&home, usize::MAX);
            let mut opened = open(&files, &identity(1)).unwrap();
            match &write.start {
                Some(start) if start.term.0 == 9 => {
                    let (_leader, _open, source, meta) = taken(start.index.0);
                    install(&source, &meta, &files, &mut opened);
                }
                Some(_) | None => persist(&mut opened, 6, 3),
            }
            files.left.store(fails_at, Ordering::Relaxed);
            let written = opened.log_store.append(&mut opened.log, std::slice::from_ref(&write));
            drop((opened, files));
            let found = home.open().found;
            assert_eq!(found.hard.damage, None, "{what}, after {fails_at} steps");
            let found = (found.start, found.entries);
            if written.is_ok() {
                assert_eq!(found, outcomes[1], "{what}");
                break;
            }
            assert!(outcomes.contains(&found), "{what}, after {fails_at} steps: {found:?}");
        }
    }
}

/// The last write of group 2 is recorded only in the mark. Group 1 has installed a snapshot, so startup has to lower
/// the mark, which all groups share.
#[test]
fn an_interrupted_start_keeps_what_only_the_mark_knows() {
    let (_leader, _open, source, meta) = taken(8);
    for (entries_lost, damaged) in [(vec![], None), (entries(1..=3, 5), damage(3, 5))] {
        let home = Home::new();
        let files = Directory::open(&home.data()).unwrap();
        let mut node = open_groups(&files, 2, &identity(1)).unwrap();
        node.log_store.append(&mut node.log, &[write(3, entries(1..=10, 3), 1)]).unwrap();
        let first = &mut node.groups[0];
        install_in(&source, &meta, &files, (&mut first.state, &first.state_store));
        let before = home.copy();
        node.log_store.append_groups(&mut node.log, &[(GroupId(2), [write(5, entries_lost, 1)])]).unwrap();
        fs::copy(home.data().join("mark"), before.data().join("mark")).unwrap();
        fs::write(before.data().join("log.db.damaged"), "older").unwrap();

        for steps in 0.. {
            let home = before.copy();
            let is_done = open_groups(&Failing::after(&home, steps), 2, &identity(1)).is_ok();
            let node = open_groups(&Directory::open(&home.data()).unwrap(), 2, &identity(1)).unwrap();
            assert_eq!(node.groups[0].found.start, start(8, 9), "after {steps} steps");
            assert_eq!(node.groups[1].found.hard, HardState { damage: damaged, ..hard(5) }, "after {steps} steps");
            if is_done {
                break;
            }
        }
    }
}
