//! Tests that files which a node has set aside as damaged stay intact across later starts.

use std::{collections::BTreeSet, fs, os::unix::fs::MetadataExt as _, sync::atomic::Ordering};

use raftdeck_jobs::{Cancel, Claim, JobId, NewJob, Op, Submit};
use raftdeck_placement::Recovery;
use raftdeck_raft::{Config, Entry, EntryKind, GroupId, Index, Membership, NodeId, Raft, Restart, StorageId, Write};
use raftdeck_replica::{
    group::{
        Command,
        recovery::{RecoveryRequest, Source},
    },
    storage::{
        Directory, Files, GroupFiles, Opened, STATE, StateStore, StorageError, open, open_groups,
        rescue::{
            recovery::{self, OldReplica, Recovered},
            salvage::Scope,
        },
        snapshot::{self, backup, sealed},
    },
};
use raftdeck_types::{Millis, Stamp, WallTime};
use tokio_rusqlite::rusqlite::Connection;

use super::crash::Failing;
use crate::home::{Home, append, entries, entry, hard, identity, persist, start, with_entries, write};

/// Returns the last index in the data that a group has set aside, and the number of jobs in a backup of that data.
fn kept(home: &Home, group: u64) -> Option<(u64, u64)> {
    let copy = Home::new();
    let [from, to] = [home, &copy].map(|home| Directory::open(&home.data()).unwrap());
    let last = backup::export(&[&from], Scope::SetAside, GroupId(group), &to).unwrap()?.end.index.0;
    Some((last, backup::seal(&to).unwrap().1.jobs))
}

/// Builds a node with three groups that has just exited and set aside the state of group 3. That state has 5 jobs as of
/// entry 6, and the compacted log has 4 more.
fn ended() -> Home {
    let home = Home::new();
    let directory = Directory::open(&home.data()).unwrap();
    let (mut node, group) = (open_groups(&directory, 3, &identity(1)).unwrap(), GroupId(3));
    let own = &mut node.groups[2];
    for entry in entries(1..=6, 3) {
        match &entry.kind {
            EntryKind::Command(bytes) => drop(own.machine.apply(entry.index.0, &Command::decode(bytes).unwrap())),
            _ => own.machine.apply_nothing(entry.index.0),
        }
    }
    own.state_store.write(&mut own.state, &own.machine.take_changes(), &start(6, 3)).unwrap();
    for write in [write(3, entries(1..=10, 3), 1), Write { start: Some(start(4, 3)), ..write(3, vec![], 11) }] {
        let whole = Write { start: None, ..write.clone() };
        node.log_store.append_groups(&mut node.log, &[(GroupId::FIRST, [whole]), (group, [write])]).unwrap();
    }
    StateStore::move_aside(&mut own.state, &GroupFiles { files: &directory, group }).unwrap();
    home
}

fn restart(home: &Home) {
    open_groups(&Directory::open(&home.data()).unwrap(), 3, &identity(1)).unwrap();
}

#[test]
fn a_state_found_corrupt_while_the_node_runs_is_kept_by_the_next_starts() {
    let home = ended();
    assert_eq!(kept(&home, 3), Some((6, 5)));
    for _ in 0..2 {
        restart(&home);
        assert_eq!(kept(&home, 3), Some((10, 9)));
    }
}

#[test]
fn an_interrupted_start_keeps_the_log_that_it_has_set_aside() {
    for steps in 0.. {
        let home = ended();
        let is_done = open_groups(&Failing::after(&home, steps), 3, &identity(1)).is_ok();
        restart(&home);
        assert_eq!(kept(&home, 3), Some((10, 9)), "after {steps} steps");
        if is_done {
            break;
        }
    }

    let before_the_entries = ended();
    let log = before_the_entries.data().join("log.db");
    fs::rename(&log, log.with_extension("db.damaged")).unwrap();
    fs::write(log, []).unwrap();
    restart(&before_the_entries);
    assert_eq!(kept(&before_the_entries, 3), Some((10, 9)));
}

#[test]
fn the_log_of_other_groups_is_not_removed_for_a_group_without_its_state() {
    let interrupted = |steps| {
        let home = ended();
        open_groups(&Failing::after(&home, steps), 3, &identity(1)).unwrap_err();
        home
    };
    // Interrupt the start after it has created a new log, but before it has updated the mark.
    let has_new_log = |home: &Home| ["log.db", "log.db.damaged"].iter().all(|name| home.data().join(name).exists());
    let home = (0..).map(interrupted).find(has_new_log).unwrap();
    fs::hard_link(home.data().join("log.db"), home.data().join("link")).unwrap();
    let node = open_groups(&Directory::open(&home.data()).unwrap(), 3, &identity(1)).unwrap();
    assert_eq!((node.groups[0].found.entries.len(), node.groups[0].found.hard.damage), (10, None));
    assert_eq!((node.groups[2].found.entries.len(), node.groups[2].machine.applied()), (6, 0));
    assert_eq!(fs::metadata(home.data().join("log.db")).unwrap().nlink(), 2, "it is the same file");
}

#[test]
fn a_state_without_its_first_row_is_not_taken_for_empty() {
    let (home, mut opened) = with_entries(10);
    persist(&mut opened, 6, 3);
    opened.state.execute("delete from meta", []).unwrap();
    drop(opened);
    fs::write(home.data().join("state.db.damaged"), "older").unwrap();
    home.remove("mark");
    home.open();
    let kept = Connection::open(home.data().join("state.db.damaged")).unwrap();
    assert_eq!(kept.query_row("select count(*) from live", [], |row| row.get(0)), Ok(5));
}

/// Continues from what was set aside, on a node whose log has these entries.
fn recover(files: &dyn Files, opened: &mut Opened, entries: Vec<Entry>) -> Result<Option<Recovered>, StorageError> {
    let (group, node) = (GroupId::FIRST, NodeId(1));
    let found = Restart { hard: hard(4), entries, ..Restart::default() };
    let raft = Raft::new(Config::new(node, StorageId(1), Membership::default(), 1), found);
    let recovery = Recovery { group, node, generation: 1, silent: BTreeSet::new() };
    let recovery_request = RecoveryRequest {
        recovery,
        source: Source::SetAside,
        unix_ms: WallTime(1),
        is_dry_run: false,
        unchecked_user: None,
        file_settings: None,
        row: None,
        other_log: None,
    };
    let files = GroupFiles { files, group };
    recovery::install(&mut opened.state, &files, &opened.state_store, &recovery_request, &OldReplica::of(&raft))
        .map(Result::ok)
}

#[test]
fn an_interrupted_recovery_loses_neither_its_source_nor_the_replica_that_it_replaces() {
    for steps in 0.. {
        let (home, mut opened) = with_entries(10);
        persist(&mut opened, 6, 3);
        drop(opened);
        home.remove("mark");
        let files = Failing::after(&home, usize::MAX);
        let mut opened = open(&files, &identity(1)).unwrap();
        append(&mut opened, &[write(4, entries(1..=4, 4), 1)]);
        files.left.store(steps, Ordering::Relaxed);
        let is_done = matches!(recover(&files, &mut opened, entries(1..=4, 4)), Ok(Some(_)));
        drop((opened, files));
        let opened = home.open();
        let found = (opened.machine.service().jobs.live_count(), opened.found.entries.len(), kept(&home, 1));
        let (before, after) = ((0, 4, Some((10, 9))), (9, 0, Some((4, 3))));
        assert!(found == after || (found == before && !is_done), "after {steps} steps: {found:?}");
        if is_done {
            break;
        }
    }
}

#[test]
fn a_new_member_does_not_replace_its_data_by_empty_files() {
    let (home, mut opened) = with_entries(10);
    persist(&mut opened, 6, 3);
    append(&mut opened, &[Write { start: Some(start(4, 3)), ..write(3, vec![], 11) }]);
    drop(opened);
    for _ in 0..2 {
        home.corrupt("mark");
        assert!(home.open().found.joins);
        assert_eq!(kept(&home, 1), Some((10, 9)));
    }
}

#[test]
fn newer_data_replaces_the_older_with_its_write_ahead_log() {
    let (running, mut opened) = with_entries(10);
    persist(&mut opened, 6, 3);
    let home = running.copy();
    home.remove("mark");
    let mut opened = home.open();
    assert!(home.data().join("state.db.damaged-wal").exists());
    assert_eq!(kept(&home, 1), Some((10, 9)));

    append(&mut opened, &[write(4, entries(1..=14, 4), 1)]);
    persist(&mut opened, 13, 4);
    drop(opened);
    home.remove("mark");
    home.open();
    assert_eq!(kept(&home, 1), Some((14, 13)));
}

/// A node that has set aside 10 jobs, 4 of them corrupt. Job 1 waits, job 2 runs, job 3 has finished, and job 4 is cancelled by an
/// entry that only the log has.
fn with_corrupt_jobs(is_compacted: bool) -> Home {
    let cancel = |job| Op::Cancel(Cancel { job: JobId(job) });
    let job = NewJob { handler: "echo".into(), payload: raftdeck_test_support::noise(600).into(), ..NewJob::default() };
    let claim = Claim {
        worker: "w".into(),
        queues: vec![],
        handlers: vec!["other".into()],
        max_jobs: 1,
        lease_ms: Millis(60_000),
        round_robin: false,
        terms: Default::default(),
    };
    let mut jobs = vec![job; 10];
    jobs[1].handler = "other".into();
    let commands = [Op::Submit(Submit::of(jobs)), Op::Claim(claim), cancel(3), cancel(4)]
        .map(|op| Command { elapsed_ms: Some(Millis(1)), ..Command::of(Stamp(1), op, None) });
    let home = Home::new();
    let mut opened = home.open();
    for (index, command) in (1..).zip(&commands) {
        let entry = Entry { kind: EntryKind::Command(command.encode()), ..entry(index, 3) };
        append(&mut opened, &[write(3, vec![entry], index)]);
        if index < 4 {
            let _ = opened.machine.apply(index, command);
        }
    }
    assert!(opened.machine.service().jobs.job(JobId(2)).unwrap().lease.is_some());
    opened.state_store.write(&mut opened.state, &opened.machine.take_changes(), &start(3, 3)).unwrap();
    if is_compacted {
        append(&mut opened, &[Write { start: Some(start(2, 3)), ..write(3, vec![], 5) }]);
    }
    assert_eq!(opened.state.execute("update payloads set bytes = x'00ff' where id <= 4", []), Ok(3));
    assert_eq!(opened.state.execute("update finished set crc = crc + 1", []), Ok(1));
    drop(opened);
    home.remove("mark");
    home.open();
    home
}

#[test]
fn a_whole_log_replaces_corrupt_jobs() {
    assert_eq!(kept(&with_corrupt_jobs(false), 1), Some((4, 10)));
}

#[test]
fn a_whole_log_replaces_a_corrupt_page() {
    let (home, mut opened) = with_entries(10);
    persist(&mut opened, 6, 3);
    let sql = "select (rootpage - 1) * page_size from sqlite_schema, pragma_page_size where name = 'finished_badly'";
    let at: i64 = opened.state.query_row(sql, [], |row| row.get(0)).unwrap();
    drop(opened);
    home.remove("mark");
    home.open();
    let files = Directory::open(&home.data()).unwrap();
    files.write_at("state.db.damaged", at.cast_unsigned(), &[0xa5; 100]).unwrap();
    assert_eq!(kept(&home, 1), Some((10, 9)));
}

#[test]
fn a_group_continues_without_its_corrupt_jobs() {
    let home = with_corrupt_jobs(true);
    let (files, mut opened) = (Directory::open(&home.data()).unwrap(), home.open());
    let recovered = recover(&files, &mut opened, vec![]).unwrap().unwrap();
    assert_eq!((recovered.kept.last, recovered.machine.service().jobs.live_count()), (Index(4), 6));
    sealed::freeze(&opened.state, &files).unwrap();
    sealed::seal(&files, STATE, snapshot::CHUNK_BYTES).expect("other nodes can get the group");
}

#[test]
fn jobs_with_corrupt_payloads_do_not_keep_the_others_from_being_saved() {
    let home = with_corrupt_jobs(true);
    assert_eq!(kept(&home, 1), Some((4, 6)));
    let copy = Home::new();
    let [from, to] = [&home, &copy].map(|home| Directory::open(&home.data()).unwrap());
    let exported = backup::export(&[&from], Scope::SetAside, GroupId::FIRST, &to).unwrap().unwrap();
    assert_eq!(exported.losses.jobs, [1, 2, 3, 4].map(JobId).into());
    assert_eq!(exported.machine.service().jobs.live_count(), 6);
}

/// The periodic check of the files must not end the process before it can start over.
#[test]
fn a_node_that_gives_up_its_data_does_not_take_its_files_for_replaced() {
    let home = Home::new();
    let directory = Directory::open(&home.data()).unwrap();
    let _opened = open_groups(&directory, 1, &identity(1)).unwrap();
    directory.record_open_files().unwrap();
    let reason = raftdeck_replica::storage::give_up(&directory, Index(7));
    assert!(matches!(reason, StorageError::Diverged(Index(7))), "{reason}");
    directory.check().unwrap();
}

#[test]
fn the_deletion_of_any_open_file_is_noticed() {
    let wals = ["log.db-wal", "state.db-wal", "g2.state.db-wal"];
    let wals = if cfg!(target_os = "linux") { &wals[..] } else { &[] };
    for name in ["log.db", "mark", "state.db", "g2.state.db"].iter().chain(wals) {
        let home = Home::new();
        let directory = Directory::open(&home.data()).unwrap();
        let _opened = open_groups(&directory, 2, &identity(1)).unwrap();
        directory.record_open_files().unwrap();
        directory.check().unwrap();
        std::fs::remove_file(home.data().join(name)).unwrap();
        assert!(directory.check().unwrap_err().to_string().contains(name), "{name}");
    }
}

#[test]
fn closed_databases_do_not_count_as_deleted() {
    let home = Home::new();
    let directory = Directory::open(&home.data()).unwrap();
    let opened = open_groups(&directory, 2, &identity(1)).unwrap();
    directory.record_open_files().unwrap();
    drop(opened);
    directory.check().unwrap();
}
