//! Storage on real files: restarts, compaction, damage, and directories of older releases.

mod backup;
mod crash;
mod deleted;
mod flips;
mod groups;
mod inputs;
mod old_copy;
mod paused;
mod release;
mod repair;
mod retention;
mod salvage;
mod sessions;
mod set_aside;
mod snapshots;
mod volume;

use std::{fs, os::unix::fs::FileExt as _};

use raftdeck_jobs::{Cancel, CancelOutcome, JobId, Op, Reply};
use raftdeck_raft::{Entry, EntryKind, HardState, Write, WriteSeq};
use raftdeck_replica::{
    group::{self, Command},
    storage::{Directory, StorageError},
};
use raftdeck_types::Stamp;
use tokio_rusqlite::rusqlite::{Connection, params};

use crate::home::{Home, append, damage, entries, entry, hard, persist, start, with_entries, write};

#[test]
fn the_log_survives_a_restart() {
    let (home, opened) = with_entries(20);
    let home = home.copy();
    drop(opened);
    let mut opened = home.open();
    assert_eq!(opened.found.entries, entries(1..=20, 3));
    assert_eq!((opened.found.hard, opened.found.joins), (hard(3), false));
    let id = opened.found.storage_id.clone();
    // A newer leader replaces the end; several writes become one transaction.
    let seq = opened.log_store.append(&mut opened.log, &[write(4, entries(8..=9, 4), 8), write(5, vec![], 10)]);
    assert_eq!(seq.unwrap(), WriteSeq(10));
    drop(opened);
    let found = home.open().found;
    assert_eq!(found.entries[6..], [entry(7, 3), entry(8, 4), entry(9, 4)]);
    assert_eq!((found.hard, found.storage_id), (hard(5), id));
}

#[test]
fn the_log_file_returns_the_space_of_its_archive() {
    const ENTRY_BYTES: u64 = 100_000;
    const LIVE_ENTRIES: u64 = 100;
    const LAST: u64 = 3 * LIVE_ENTRIES;
    let home = Home::in_memory();
    let mut opened = home.open();
    let kind = EntryKind::Command(vec![7; usize::try_from(ENTRY_BYTES).unwrap()].into());
    let large = (1..=LAST).map(|index| Entry { kind: kind.clone(), ..entry(index, 3) });
    append(&mut opened, &[write(3, large.collect(), 1)]);
    for archived in (0..=200).rev().step_by(10) {
        let start = Some(start(LAST - LIVE_ENTRIES, 3));
        append(&mut opened, &[Write { start, archived, ..write(3, vec![], LAST + 1) }]);
    }
    drop(opened);
    let file_bytes = fs::metadata(home.data().join("log.db")).unwrap().len();
    assert!(file_bytes < LIVE_ENTRIES * ENTRY_BYTES * 4 / 3, "{file_bytes}");
}

#[test]
fn a_compacted_log_survives_a_restart() {
    let (home, mut opened) = with_entries(20);
    persist(&mut opened, 12, 3);
    let cut = |index| Write { start: Some(start(index, 3)), ..write(3, vec![], 21) };
    append(&mut opened, &[cut(5), Write { entries: vec![entry(21, 3)], ..cut(12) }]);
    // Truncate back to the start of the log, and move the start in the same transaction as a truncation.
    let copy = home.copy();
    drop(opened);
    for home in [&home, &copy] {
        let mut opened = home.open();
        assert_eq!((opened.found.start.clone(), opened.found.hard), (start(12, 3), hard(3)));
        assert_eq!(opened.found.entries, entries(13..=21, 3));
        assert_eq!(opened.machine.applied(), 12);
        let rows: i64 = opened.log.query_row("select count(*) from entries", [], |r| r.get(0)).unwrap();
        assert_eq!(rows, 9, "compacted entries must be deleted");
        append(&mut opened, &[write(4, entries(13..=14, 4), 13)]);
    }
    let mut opened = home.open();
    assert_eq!(opened.found.entries, entries(13..=14, 4));
    persist(&mut opened, 14, 4);
    append(
        &mut opened,
        &[write(5, entries(14..=16, 5), 14), Write { start: Some(start(14, 5)), ..write(5, vec![], 17) }],
    );
    persist(&mut opened, 15, 5);
    drop(opened);
    let opened = home.open();
    assert_eq!((opened.found.start, opened.found.entries), (start(14, 5), entries(15..=16, 5)));
    assert_eq!(opened.found.hard.damage, None);
}

#[test]
fn a_snapshot_replaces_a_log_that_does_not_contain_it() {
    // Index 50 is beyond the log; at index 7 the log has another term.
    for at in [50, 7] {
        let (home, mut opened) = with_entries(10);
        append(&mut opened, &[Write { start: Some(start(at, 9)), ..write(9, entries(at + 1..=at + 2, 9), at + 1) }]);
        persist(&mut opened, at + 1, 9);
        let copy = home.copy();
        drop(opened);
        for home in [home, copy] {
            let mut opened = home.open();
            assert_eq!((&opened.found.start, opened.found.hard), (&start(at, 9), hard(9)), "at {at}");
            assert_eq!(opened.found.entries, entries(at + 1..=at + 2, 9));
            append(&mut opened, &[write(9, vec![entry(at + 2, 9)], at + 2)]);
        }
    }
}

#[test]
fn a_directory_of_another_node_is_refused_and_not_changed() {
    let (home, opened) = with_entries(3);
    drop(opened);
    let error = home.open_as(2).unwrap_err().to_string();
    assert_eq!(error, "this data directory belongs to node n1 of cluster test, not to node n2 of cluster test");
    let log = Connection::open(home.data().join("log.db")).unwrap();
    log.execute("update identity set format = 9", []).unwrap();
    drop(log);
    // A newer release would write a matching checksum, so this is corruption and is repaired.
    assert_eq!(home.copy().open().found.entries, entries(1..=3, 3));
    let log = Connection::open(home.data().join("log.db")).unwrap();
    let id = fs::read_to_string(home.0.path().join("n1.id")).unwrap();
    let crc = crc32fast::hash(format!("9 test n1 {} false ", id.trim()).as_bytes());
    log.execute("update identity set crc = ?", [crc]).unwrap();
    drop(log);
    let error = home.open_as(1).unwrap_err().to_string();
    assert_eq!(
        error,
        "log.db has format 9, this program reads formats up to 8; a newer release has used it: run that release"
    );
}

#[test]
fn a_directory_in_use_is_refused() {
    let (home, opened) = with_entries(3);
    assert!(matches!(home.open_as(1), Err(StorageError::InUse("the data directory"))));
    drop(opened);
    assert_eq!(home.open().found.entries.len(), 3);
}

/// The row is valid, but not the one that was written there. Only the entries before it are served.
#[test]
fn an_entry_that_breaks_the_hash_chain_is_damage() {
    let (home, opened) = with_entries(10);
    drop(opened);
    let log = Connection::open(home.data().join("log.db")).unwrap();
    let of_5: Vec<u8> = log.query_row("select payload from entries where key & 0xffff = 5", [], |r| r.get(0)).unwrap();
    let place = [1_u64, 6, 3].iter().flat_map(|n| n.to_le_bytes()).collect::<Vec<u8>>();
    let crc = crc32fast::hash(&[&place[..], &[2], &of_5].concat());
    log.execute("update entries set payload = ?, crc = ? where key & 0xffff = 6", params![of_5, crc]).unwrap();
    drop(log);
    let found = home.open().found;
    assert_eq!((found.entries, found.hard.damage), (entries(1..=5, 3), damage(10, 3)));
}

#[test]
fn a_directory_from_an_interrupted_first_start_is_new() {
    let home = Home::new();
    std::fs::create_dir_all(home.data()).unwrap();
    std::fs::write(home.data().join("mark"), b"").unwrap();
    assert!(!home.open().found.joins, "the node is a founder, not a new member");
}

/// Without its mark, a node cannot know how it voted.
#[test]
fn a_node_without_its_mark_is_a_new_member() {
    let without = |home: &Home| home.remove("mark");
    let corrupted = |home: &Home| home.corrupt("mark");
    let emptied = |home: &Home| fs::remove_dir_all(home.data()).unwrap();
    let harms: [fn(&Home); 3] = [without, corrupted, emptied];
    for (number, harm) in harms.into_iter().enumerate() {
        let (home, mut opened) = with_entries(10);
        persist(&mut opened, 5, 3);
        let id = opened.found.storage_id.clone();
        drop(opened);
        harm(&home);
        let opened = home.open();
        assert!(opened.found.joins && opened.found.entries.is_empty(), "harm {number}");
        assert_eq!((opened.found.hard, opened.machine.applied()), (HardState::default(), 0));
        let new_id = opened.found.storage_id.clone();
        assert_ne!(new_id, id);
        assert_eq!(fs::read_to_string(home.0.path().join("n1.id")).unwrap().trim(), new_id);
        let kept = home.data().join("log.db.damaged").exists();
        assert_eq!(kept, number < 2, "the damaged file is kept");
        drop(opened);
        // The node keeps its new storage id, and stays a new member until it has entries.
        let mut opened = home.open();
        assert_eq!((opened.found.joins, &opened.found.storage_id), (true, &new_id));
        append(&mut opened, &[write(4, entries(1..=2, 4), 1)]);
        drop(opened);
        let found = home.open().found;
        assert_eq!((found.entries.len(), found.joins, found.hard), (2, true, hard(4)));
        // The process may have ended before it wrote the id file.
        fs::write(home.0.path().join("n1.id"), &id).unwrap();
        assert_eq!(home.open().found.storage_id, new_id);
    }
}

#[test]
fn a_state_with_an_altered_storage_id_is_rebuilt_and_that_of_another_directory_is_refused() {
    let reopened = |id: &str| {
        let (home, mut opened) = with_entries(3);
        persist(&mut opened, 2, 3);
        assert_eq!(opened.state.execute(&format!("update meta set storage_id = {id}"), []), Ok(1));
        drop(opened);
        home.open_as(1).map(|opened| (opened.machine.applied(), opened.found.entries.len()))
    };
    assert_eq!(reopened("'x' || substr(storage_id, 2)").unwrap(), (0, 3));
    assert!(matches!(reopened("lower(hex(randomblob(16)))"), Err(StorageError::Replaced(_))));
}

#[test]
fn a_replaced_directory_is_refused() {
    let (home, opened) = with_entries(3);
    drop(opened);
    let (other, opened) = with_entries(3);
    drop(opened);
    fs::rename(home.data(), home.0.path().join("kept")).unwrap();
    fs::rename(other.data(), home.data()).unwrap();
    for _ in 0..2 {
        let error = home.open_as(1).unwrap_err();
        assert!(matches!(&error, StorageError::Replaced(why) if why.contains("delete the files *.id")), "{error}");
    }
    fs::remove_dir_all(home.data()).unwrap();
    fs::rename(home.0.path().join("kept"), home.data()).unwrap();
    assert_eq!(home.open().found.entries.len(), 3);
}

type Harm = (&'static str, fn(&Home));

#[test]
fn a_node_that_lost_its_log_is_damaged_until_it_is_resynced() {
    let harms: [Harm; 5] = [
        ("the end of the log is missing", |home| home.remove("log.db-wal")),
        ("the log is missing", |home| {
            home.remove("log.db-wal");
            home.remove("log.db");
        }),
        ("the log is empty", |home| {
            home.remove("log.db-wal");
            fs::write(home.data().join("log.db"), []).unwrap();
        }),
        ("the log is overwritten", |home| {
            home.corrupt("log.db-wal");
            home.corrupt("log.db");
        }),
        ("a row is corrupt", |home| {
            let log = Connection::open(home.data().join("log.db")).unwrap();
            log.execute("update entries set payload = x'00' where key & 0xffff = 8", []).unwrap();
        }),
    ];
    for (what, harm) in harms {
        let (source, opened) = with_entries(10);
        let home = source.copy();
        let id = opened.found.storage_id.clone();
        harm(&home);
        for again in [false, true] {
            let found = home.open().found;
            assert_eq!(found.hard, HardState { damage: damage(10, 3), ..hard(3) }, "{what}, again: {again}");
            assert_eq!(
                found.entries,
                entries(1..=found.entries.len() as u64, 3),
                "{what}: the entries must be the first ones"
            );
            assert_eq!(found.entries.len(), if what == "a row is corrupt" { 7 } else { 0 }, "{what}");
            assert_eq!((&found.storage_id, found.joins), (&id, false));
            // The new log is valid, so the second start sets nothing aside.
            let aside = home.data().join("log.db.damaged");
            assert!(!again || !aside.exists(), "{what}");
            fs::remove_file(aside).unwrap_or_default();
        }
        // The log is resynced in two parts. The damage is over after the second one.
        let mut opened = home.open();
        let (from, damaged) = (opened.found.entries.len() as u64 + 1, HardState { damage: damage(10, 3), ..hard(4) });
        append(&mut opened, &[Write { hard: damaged, ..write(4, entries(from..=9, 4), from) }]);
        drop(opened);
        let mut opened = home.open();
        assert_eq!((opened.found.hard, opened.found.entries.len()), (damaged, 9));
        append(&mut opened, &[write(4, entries(10..=11, 4), 10)]);
        drop(opened);
        let opened = home.open();
        assert_eq!((opened.found.hard, opened.found.entries.len()), (hard(4), 11));
    }
}

#[test]
fn an_intact_state_database_replaces_a_lost_log() {
    let (home, mut opened) = with_entries(10);
    persist(&mut opened, 6, 3);
    let hash = opened.machine.state_hash();
    drop(opened);
    let harmed = home.copy();
    harmed.remove("log.db");
    let opened = harmed.open();
    assert_eq!((opened.found.start, opened.found.entries.len()), (start(6, 3), 0));
    assert_eq!((opened.found.hard.damage, opened.machine.state_hash()), (damage(10, 3), hash));
    drop((opened.log, opened.state));
    // The state database is as recent as the mark, so nothing is lost.
    let mut opened = home.open();
    persist(&mut opened, 10, 3);
    drop(opened);
    home.remove("log.db");
    let opened = home.open();
    assert_eq!((opened.found.start, opened.found.hard), (start(10, 3), hard(3)));
}

#[test]
fn a_state_database_ahead_of_the_log_means_that_entries_were_lost() {
    let (home, mut opened) = with_entries(10);
    persist(&mut opened, 12, 3);
    drop(opened);
    let opened = home.open();
    assert_eq!((opened.found.start, opened.found.entries.len()), (start(12, 3), 0));
    assert_eq!(opened.found.hard.damage, damage(12, 3));
}

#[test]
fn a_corrupt_state_database_is_rebuilt_from_the_log_or_by_a_leader() {
    let (home, mut opened) = with_entries(10);
    persist(&mut opened, 6, 3);
    drop(opened);
    home.corrupt("state.db");
    let mut opened = home.open();
    assert_eq!((opened.found.entries.len(), opened.found.hard), (10, hard(3)));
    assert_eq!(opened.machine.applied(), 0);
    persist(&mut opened, 6, 3);
    append(&mut opened, &[Write { start: Some(start(4, 3)), ..write(3, vec![], 11) }]);
    drop(opened);
    home.corrupt("state.db");
    let opened = home.open();
    assert_eq!((opened.found.start, opened.found.entries.len()), (start(4, 3), 6));
    assert_eq!((opened.found.hard, opened.machine.applied()), (hard(3), 0), "it keeps its vote");
}

/// A start reads the live jobs only, so corrupt pages of finished jobs are found later.
#[test]
fn a_state_database_found_corrupt_while_the_node_runs_is_rebuilt_at_the_next_start() {
    let (home, mut opened) = with_entries(40);
    persist(&mut opened, 6, 3);
    let _: i64 = opened.state.query_row("pragma wal_checkpoint(truncate)", [], |r| r.get(0)).unwrap();
    let sql = "select rootpage, (select page_size from pragma_page_size) from sqlite_master where name = 'finished'";
    let (page, bytes): (u32, u32) = opened.state.query_row(sql, [], |r| Ok((r.get(0)?, r.get(1)?))).unwrap();
    drop(opened);
    let corrupt = || {
        let file = fs::OpenOptions::new().write(true).open(home.data().join("state.db")).unwrap();
        file.write_all_at(&[0xa5; 100], u64::from((page - 1) * bytes)).unwrap();
    };
    corrupt();
    let mut opened = home.open();
    assert_eq!(opened.machine.applied(), 6, "the corruption is not found yet");
    let files = Directory::open(&home.data()).unwrap();
    let cancel = Command::of(Stamp(2), Op::Cancel(Cancel { job: JobId(2) }), None);
    let cancelled = opened.machine.apply(7, &cancel).answers.remove(0).reply;
    assert_eq!(cancelled, group::Reply::Jobs(Reply::Cancelled(Ok(CancelOutcome::Cancelled))));
    let (changes, upto) = (opened.machine.take_changes(), start(opened.machine.applied(), 3));
    let error = opened.state_store.write(&mut opened.state, &changes, &upto).unwrap_err();
    assert_eq!(error.to_string(), "damaged: state.db: database disk image is malformed");
    raftdeck_replica::storage::StateStore::move_aside(&mut opened.state, &files).unwrap();
    assert!(home.data().join("state.db.damaged").exists(), "the damaged file is kept");
    drop(opened);
    let mut opened = home.open();
    assert_eq!((opened.machine.applied(), opened.found.entries.len(), opened.found.hard), (0, 40, hard(3)));
    persist(&mut opened, 40, 3);
}

#[test]
fn a_start_with_little_memory_loads_only_the_entries_that_it_needs() {
    let five_entries = entries(26..=30, 3).iter().map(Entry::weight_bytes).sum();
    for (applied, is_log_corrupt, first) in [(28, false, 26), (20, false, 21), (20, true, 21), (0, false, 1)] {
        let (home, mut opened) = with_entries(30);
        if applied > 0 {
            persist(&mut opened, applied, 3);
        }
        if is_log_corrupt {
            opened.log.execute("update hard set crc = crc + 1", []).unwrap();
        }
        drop(opened);
        let files = Directory::open(&home.data()).unwrap();
        let node =
            raftdeck_replica::storage::open_with_budget(&files, 1, &crate::home::identity(1), five_entries).unwrap();
        let found = node.groups[0].found.clone();
        assert_eq!((&found.entries, found.hard), (&entries(first..=30, 3), hard(3)));
        assert_eq!(found.start.membership.contains(raftdeck_raft::NodeId(17)), first > 17);
        drop(node);
        assert_eq!(home.open().found, found);
    }
}
