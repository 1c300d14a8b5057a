//! Snapshots: the state database is sent to another directory.

use std::fs;

use raftdeck_raft::{Chunk, SnapshotMeta, Write};
use raftdeck_replica::storage::{
    Directory, Files, Opened, STATE, StateStore,
    snapshot::{
        self,
        sealed::{self, Sealed},
    },
};
use tokio_rusqlite::rusqlite::Connection;

use crate::home::{Home, append, entries, entry, finish_jobs, persist, start, with_entries, write};

/// A snapshot from which chunks are read.
pub(crate) struct Source {
    files: Directory,
    sealed: Sealed,
}

impl Source {
    fn read(&self, offset: u64) -> Option<Chunk> {
        self.sealed.read_chunk(&self.files, offset).unwrap()
    }
}

/// Takes a snapshot of a leader's state at an index, in term 9.
pub(crate) fn taken(until: u64) -> (Home, Opened, Source, SnapshotMeta) {
    let (home, mut opened) = with_entries(0);
    persist(&mut opened, until, 9);
    // Make the file several chunks long.
    opened.state.execute("create table ballast (bytes blob)", []).unwrap();
    opened.state.execute("insert into ballast values (randomblob(3000000))", []).unwrap();
    let files = Directory::open(&home.data()).unwrap();
    sealed::freeze(&opened.state, &files).unwrap();
    persist(&mut opened, until + 5, 9);
    let sealed = sealed::seal(&files, STATE, snapshot::CHUNK_BYTES).unwrap();
    assert_eq!(sealed.id.index.0, until, "the snapshot has the index at which the database was frozen");
    let meta = SnapshotMeta { start: start(until, 9), bytes: sealed.bytes, checksum: sealed.id.checksum };
    (home, opened, Source { files, sealed }, meta)
}

fn send(from: &Source, to: &dyn Files, chunks: std::ops::Range<u64>) {
    for i in chunks {
        let offset = i * snapshot::CHUNK_BYTES as u64;
        let chunk = from.read(offset).unwrap();
        assert_eq!(snapshot::store(to, &chunk).unwrap(), offset + chunk.bytes.len() as u64);
    }
}

/// Replaces the state database of another directory with the snapshot.
pub(crate) fn install(source: &Source, meta: &SnapshotMeta, files: &dyn Files, opened: &mut Opened) {
    install_in(source, meta, files, (&mut opened.state, &opened.state_store));
}

pub(crate) fn install_in(
    source: &Source,
    meta: &SnapshotMeta,
    files: &dyn Files,
    (state, store): (&mut Connection, &StateStore),
) {
    snapshot::begin(files, meta, snapshot::CHUNK_BYTES).unwrap();
    send(source, files, 0..chunks_of(meta));
    let machine = snapshot::make_ready(files, store, meta).unwrap().unwrap();
    assert_eq!(machine.applied(), meta.start.index.0);
    snapshot::put_in_place(state, files).unwrap();
}

fn chunks_of(meta: &SnapshotMeta) -> u64 {
    meta.bytes.div_ceil(snapshot::CHUNK_BYTES as u64)
}

#[test]
fn an_interrupted_snapshot_transfer_continues_where_it_stopped() {
    let (_leader, _open, source, meta) = taken(40);
    assert!(chunks_of(&meta) >= 3);
    let (home, opened) = with_entries(3);
    let files = Directory::open(&home.data()).unwrap();
    assert_eq!(snapshot::begin(&files, &meta, snapshot::CHUNK_BYTES).unwrap(), 0);
    send(&source, &files, 0..2);
    assert_eq!(snapshot::begin(&files, &meta, snapshot::CHUNK_BYTES).unwrap(), 2 << 20);
    drop((opened, files));
    let opened = home.open();
    let files = Directory::open(&home.data()).unwrap();
    assert_eq!(
        snapshot::begin(&files, &meta, snapshot::CHUNK_BYTES).unwrap(),
        2 << 20,
        "the received chunks survive a restart"
    );
    // An incomplete chunk does not count.
    let path = home.data().join("incoming.db");
    fs::OpenOptions::new().write(true).open(&path).unwrap().set_len((1 << 20) + 7).unwrap();
    assert_eq!(snapshot::begin(&files, &meta, snapshot::CHUNK_BYTES).unwrap(), 1 << 20);
    // A chunk that was corrupted in transit is not stored.
    let chunk = source.read(1 << 20).unwrap();
    assert_eq!(snapshot::store(&files, &Chunk { checksum: !chunk.checksum, ..chunk }).unwrap(), 1 << 20);
    assert_eq!(fs::metadata(&path).unwrap().len(), (1 << 20) + 7);
    // Another snapshot starts from its first byte.
    let other = SnapshotMeta { checksum: !meta.checksum, ..meta.clone() };
    assert_eq!(snapshot::begin(&files, &other, snapshot::CHUNK_BYTES).unwrap(), 0);
    // A file with a wrong checksum is discarded.
    send(&source, &files, 0..chunks_of(&meta));
    assert!(snapshot::make_ready(&files, &opened.state_store, &other).unwrap().is_none());
    assert_eq!(snapshot::begin(&files, &other, snapshot::CHUNK_BYTES).unwrap(), 0);
}

/// The log ends before the snapshot, has another entry at its index, or contains it. The node crashes before or after the last
/// step.
#[test]
fn a_snapshot_replaces_the_state_database_atomically() {
    let (_leader, _open, source, meta) = taken(40);
    let hash = {
        let (_home, mut opened) = with_entries(0);
        persist(&mut opened, 40, 9);
        opened.machine.state_hash()
    };
    for (ends, term) in [(10, 3), (45, 3), (45, 9)] {
        let (home, mut opened) = with_entries(0);
        append(&mut opened, &[write(term, entries(1..=ends, term), 1)]);
        persist(&mut opened, 5, term);
        let files = Directory::open(&home.data()).unwrap();
        snapshot::begin(&files, &meta, snapshot::CHUNK_BYTES).unwrap();
        send(&source, &files, 0..chunks_of(&meta));
        let machine = snapshot::make_ready(&files, &opened.state_store, &meta).unwrap().unwrap();
        assert_eq!((machine.applied(), machine.state_hash()), (40, hash));

        let before = home.copy().open();
        assert_eq!((before.machine.applied(), before.found.entries.len() as u64), (5, ends));
        assert_eq!(before.found.hard.damage, None);

        snapshot::put_in_place(&mut opened.state, &files).unwrap();
        let after = home.copy();
        drop((opened, files));
        for home in [after, home] {
            let mut opened = home.open();
            assert_eq!((opened.machine.applied(), opened.machine.state_hash()), (40, hash));
            assert_eq!(opened.found.hard.damage, None, "log up to {ends} in {term}");
            if term == 9 {
                assert_eq!(opened.found.entries, entries(1..=45, 9), "the log contains the snapshot, so it is kept");
            } else {
                assert_eq!((&opened.found.start, opened.found.entries.len()), (&start(40, 9), 0));
            }
            // The next write records the new start of the log.
            let next = opened.found.start.index.0.max(opened.found.entries.len() as u64) + 1;
            append(&mut opened, &[Write { start: Some(start(40, 9)), ..write(9, vec![entry(next, 9)], next) }]);
            persist(&mut opened, 41, 9);
            drop(opened);
            let opened = home.open();
            assert_eq!((&opened.found.start, opened.found.hard.damage), (&start(40, 9), None));
            assert_eq!(opened.machine.applied(), 41);
        }
    }
}

#[test]
fn a_copy_with_a_corrupt_record_is_not_sent() {
    let (home, mut opened) = with_entries(0);
    persist(&mut opened, 40, 9);
    // A finished job, which the state machine does not keep in memory.
    opened.state.execute("insert into finished values (1000, 5, 'default', 'echo', x'00', 1)", []).unwrap();
    let files = Directory::open(&home.data()).unwrap();
    sealed::freeze(&opened.state, &files).unwrap();
    assert!(sealed::seal(&files, STATE, snapshot::CHUNK_BYTES).is_err());
}

/// After a lost write, all pages are valid. Only the digest of all jobs shows that one is missing.
#[test]
fn a_copy_that_lacks_a_finished_job_is_not_sent() {
    let lost = [
        "delete from finished where id = 2",
        "update finished set (record, crc) = (select record, crc from finished where id = 1) where id = 2",
    ];
    for lost in lost {
        let (home, mut opened) = with_entries(0);
        finish_jobs(&mut opened, 3);
        let files = Directory::open(&home.data()).unwrap();
        sealed::freeze(&opened.state, &files).unwrap();
        sealed::seal(&files, STATE, snapshot::CHUNK_BYTES).unwrap();
        assert_eq!(opened.state.execute(lost, []).unwrap(), 1);
        sealed::freeze(&opened.state, &files).unwrap();
        assert!(sealed::seal(&files, STATE, snapshot::CHUNK_BYTES).is_err(), "{lost}");
    }
}

/// A chunk with a flipped bit or a missing byte is not sent. The others are, from any offset.
#[test]
fn a_corrupt_chunk_is_not_sent() {
    let (home, _open, source, meta) = taken(40);
    let path = home.data().join(STATE);
    let good = fs::read(&path).unwrap();
    let mut corrupt = good.clone();
    corrupt[(1 << 20) + 5] ^= 1;
    fs::write(&path, &corrupt).unwrap();
    assert_eq!(source.read(1 << 20), None);
    assert_eq!(source.read((1 << 20) + 6), None, "the rest of the file is right, but its checksum cannot be checked");
    assert_eq!(source.read(77).unwrap().bytes, good[77..1 << 20]);
    fs::write(&path, &good[..good.len() - 1]).unwrap();
    assert_eq!(source.read((chunks_of(&meta) - 1) << 20), None);
    assert_eq!(source.read(meta.bytes + (1 << 20)), None, "there is no such chunk");
    fs::write(&path, &good).unwrap();
    assert!((0..chunks_of(&meta)).all(|i| source.read(i << 20).is_some()));
}

/// A snapshot of an older release has no table of paused queues.
#[test]
fn a_snapshot_without_paused_queues_is_installed() {
    let (home, mut opened) = with_entries(0);
    persist(&mut opened, 40, 9);
    opened.state.execute("drop table paused", []).unwrap();
    let files = Directory::open(&home.data()).unwrap();
    sealed::freeze(&opened.state, &files).unwrap();
    let sealed = sealed::seal(&files, STATE, snapshot::CHUNK_BYTES).unwrap();
    let meta = SnapshotMeta { start: start(40, 9), bytes: sealed.bytes, checksum: sealed.id.checksum };
    let source = Source { files, sealed };
    let (other, mut receiver) = with_entries(0);
    install(&source, &meta, &Directory::open(&other.data()).unwrap(), &mut receiver);
    drop(receiver);
    let taken = other.open();
    assert_eq!(taken.machine.state_hash(), opened.machine.state_hash());
    let paused: i64 = taken.state.query_row("select count(*) from paused", [], |r| r.get(0)).unwrap();
    assert_eq!(paused, 0, "the missing table was created");
}

#[test]
fn a_frozen_database_stays_as_it_is_under_large_writes_and_has_no_deleted_data() {
    let (home, mut opened) = with_entries(0);
    persist(&mut opened, 40, 9);
    let secrets =
        "create table t (v); insert into t values ('secret'), ('kept'), (replace(hex(zeroblob(9000)), '0', 'secret'));
                   delete from t where v like 'secret%'";
    opened.state.execute_batch(secrets).unwrap();
    let files = Directory::open(&home.data()).unwrap();
    sealed::freeze(&opened.state, &files).unwrap();
    let sealed = sealed::seal(&files, STATE, snapshot::CHUNK_BYTES).unwrap();
    opened.state.execute_batch("insert into t values (randomblob(20000000)); delete from t").unwrap();
    persist(&mut opened, 45, 9);
    let sent = sealed.read_chunk(&files, 0).unwrap().unwrap().bytes;
    let has = |word: &[u8]| sent.windows(word.len()).any(|bytes| bytes == word);
    assert_eq!((sent.len() as u64, has(b"kept"), has(b"secret")), (sealed.bytes, true, false));
    sealed::thaw(&opened.state).unwrap();
    assert_eq!(sealed.read_chunk(&files, 0).unwrap(), None);
}

#[test]
fn a_checkpoint_in_the_background_waits_for_no_write_and_keeps_the_file_locked() {
    let (home, opened) = with_entries(0);
    let files = Directory::open(&home.data()).unwrap();
    let frozen_bytes = sealed::freeze(&opened.state, &files).unwrap();
    let writes = "create table t (v); insert into t values (randomblob(5000000)); begin; insert into t values ('open')";
    opened.state.execute_batch(writes).unwrap();

    files.checkpoint_in_background(STATE).unwrap();
    assert!(files.size(STATE).unwrap().unwrap() > frozen_bytes + 4_900_000);
    assert_eq!(files.size("state.db-shm").unwrap(), None);
    if cfg!(target_os = "linux") {
        let inode = std::os::unix::fs::MetadataExt::ino(&std::fs::metadata(home.data().join(STATE)).unwrap());
        let descriptors = std::fs::read_dir("/proc/self/fdinfo").unwrap().flatten();
        let locks: String = descriptors.filter_map(|file| std::fs::read_to_string(file.path()).ok()).collect();
        assert!(locks.lines().any(|lock| lock.contains("WRITE") && lock.contains(&format!(":{inode} "))), "{locks}");
    }

    opened.state.execute_batch("commit").unwrap();
    sealed::thaw(&opened.state).unwrap();
    let file_alone = files.connect_frozen(STATE).unwrap();
    assert_eq!(file_alone.query_row("select sum(length(v)) from t", [], |row| row.get(0)), Ok(5_000_004));
}

#[test]
fn a_checkpoint_that_cannot_open_its_database_leaves_the_work_to_the_thaw() {
    let (home, opened) = with_entries(0);
    let files = Directory::open(&home.data()).unwrap();
    sealed::freeze(&opened.state, &files).unwrap();
    files.write_at(STATE, 0, &[0xff; 100]).unwrap();
    assert!(files.checkpoint_in_background(STATE).is_ok());
}
