//! What a node has set aside stays whole, whatever its next starts find.

use std::{
    fs,
    sync::{Arc, atomic::AtomicUsize},
};

use raftdeck_jobs::{Cancel, Claim, JobId, NewJob, Op, Submit};
use raftdeck_raft::{Entry, EntryKind, GroupId, Write};
use raftdeck_replica::{
    group::Command,
    storage::{Directory, GroupFiles, StateStore, backup, open_groups, set_aside},
};

use super::{
    crash::Failing,
    home::{Home, append, entries, entry, identity, persist, start, with_entries, write},
};

/// The last entry of what a group has set aside, and the number of jobs in a backup of it.
fn kept(home: &Home, group: u64) -> Option<(u64, u64)> {
    let copy = Home::new();
    let [from, to] = [home, &copy].map(|home| Directory::open(&home.data()).unwrap());
    let last = set_aside::export(&from, GroupId(group), &to).unwrap()?.end.index.0;
    Some((last, backup::seal(&to).unwrap().1.jobs))
}

/// A node of three groups that has just ended because of the state of the last one. That state has 5 jobs as of entry 6, and the
/// compacted log has 4 more.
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
    StateStore::lacks_value(&mut own.state, &GroupFiles { files: &directory, group }, None).unwrap_err();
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
    let before_the_mark = ended();
    let files =
        Failing { files: Directory::open(&before_the_mark.data()).unwrap(), left: Arc::new(AtomicUsize::new(0)) };
    open_groups(&files, 3, &identity(1)).unwrap_err();
    drop(files);

    let before_the_entries = ended();
    let log = before_the_entries.data().join("log.db");
    fs::rename(&log, log.with_extension("db.damaged")).unwrap();
    fs::write(log, []).unwrap();

    for home in [before_the_mark, before_the_entries] {
        restart(&home);
        assert_eq!(kept(&home, 3), Some((10, 9)));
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

/// Job 1 waits, job 2 runs, job 3 has finished, and job 4 is cancelled by an entry that only the log has.
#[test]
fn jobs_with_corrupt_payloads_do_not_keep_the_others_from_being_saved() {
    let cancel = |job| Op::Cancel(Cancel { job: JobId(job) });
    let job = NewJob { handler: "echo".into(), payload: raftdeck_test_support::noise(600).into(), ..NewJob::default() };
    let claim =
        Claim { worker: "w".into(), queues: vec![], handlers: vec!["other".into()], max_jobs: 1, lease_ms: 60_000 };
    let mut jobs = vec![job; 10];
    jobs[1].handler = "other".into();
    let commands = [Op::Submit(Submit { jobs }), Op::Claim(claim), cancel(3), cancel(4)]
        .map(|op| Command { elapsed_ms: Some(1), ..Command::of(1, op, None) });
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
    assert_eq!(opened.state.execute("update payloads set bytes = x'00ff' where id <= 4", []), Ok(3));
    assert_eq!(opened.state.execute("update finished set crc = crc + 1", []), Ok(1));
    drop(opened);
    home.remove("mark");
    home.open();
    assert_eq!(kept(&home, 1), Some((4, 6)));
    let copy = Home::new();
    let [from, to] = [&home, &copy].map(|home| Directory::open(&home.data()).unwrap());
    let exported = set_aside::export(&from, GroupId::FIRST, &to).unwrap().unwrap();
    assert_eq!(exported.corrupt_jobs, [1, 2, 3, 4].map(JobId));
    assert_eq!(exported.machine.service().jobs.live_count(), 6);
}
