//! Deletion of finished jobs.

use std::fs;

use raftdeck_jobs::{Cancel, Delete, FinishedJobs, JobId, JobState, NewJob, Op, Submit};
use raftdeck_replica::{
    group::Command,
    storage::{Opened, StateStore, jobs::search},
};
use raftdeck_state_machine::Call;
use raftdeck_types::{LogTime, Stamp};

use crate::home::{Home, append, entries, finish, finish_jobs, start, write};

#[test]
fn a_missing_job_that_was_not_deleted_is_reported_as_corruption() {
    let home = Home::new();
    let mut node = home.open();
    append(&mut node, &[write(3, entries(1..=4, 3), 1)]);
    finish_jobs(&mut node, 5);
    let left = |node: &Opened| listed(node).len();
    let jobs_in = |state, before_ms| FinishedJobs {
        queue: Some("default".into()),
        state: Some(state),
        ..FinishedJobs::before(before_ms)
    };
    assert!(
        listed_without(&node, vec![jobs_in(JobState::Cancelled, LogTime(2))]).is_empty(),
        "deleted jobs are not listed"
    );
    let no_match = [jobs_in(JobState::Completed, LogTime(9)), jobs_in(JobState::Cancelled, LogTime(1))];
    for (index, deleted, expected) in
        [(2, no_match.to_vec(), 5), (3, vec![jobs_in(JobState::Cancelled, LogTime(2))], 0)]
    {
        node.machine.apply_nothing(index);
        let mut changes = node.machine.take_changes();
        changes.records.deleted = deleted;
        node.state_store.write(&mut node.state, &changes, &start(index, 3)).unwrap();
        assert_eq!(left(&node), expected);
    }
    StateStore::check_all(&node.state).unwrap();
    let hash = node.machine.state_hash();
    drop(node);
    let node = home.open();
    assert_eq!(node.machine.state_hash(), hash);
    node.state.execute("update deleted set jobs = jobs - 1", []).unwrap();
    let error = StateStore::check_all(&node.state).unwrap_err().to_string();
    assert_eq!(error, "damaged: state.db: its 4 finished jobs are not the 5 that were written");
}

#[test]
fn a_job_that_finished_and_was_deleted_between_two_writes_is_gone() {
    let home = Home::new();
    let mut node = home.open();
    append(&mut node, &[write(3, entries(1..=2, 3), 1)]);
    let job = NewJob { handler: "echo".into(), ..NewJob::default() };
    let ops = [
        vec![Op::Submit(Submit::of(vec![job]))],
        vec![Op::Cancel(Cancel { job: JobId(1) }), Op::Delete(Delete { jobs: vec![JobId(1)] })],
    ];
    for (index, ops) in (1..).zip(ops) {
        let calls = ops.into_iter().map(Call::of).collect();
        let _ = node.machine.apply(index, &Command { stamp_ms: Stamp(1), elapsed_ms: None, calls });
        let changes = node.machine.take_changes();
        node.state_store.write(&mut node.state, &changes, &start(index, 3)).unwrap();
    }
    let hash = node.machine.state_hash();
    drop(node);
    assert_eq!(home.open().machine.state_hash(), hash);
}

/// The ids of the finished jobs that can be read.
pub(crate) fn listed(node: &Opened) -> Vec<u64> {
    listed_without(node, Vec::new())
}

/// As [`listed`], while the machine knows of deletions that are not written yet.
fn listed_without(node: &Opened, deleted: Vec<FinishedJobs>) -> Vec<u64> {
    let mut nothing_in_memory = node.machine.service().jobs.excerpt(JobId(u64::MAX), &[]);
    nothing_in_memory.deleted = deleted;
    let mut ids = Vec::new();
    let mut found = |job: &raftdeck_jobs::Job| {
        ids.push(job.id.0);
        std::ops::ControlFlow::Continue(())
    };
    search::step(&node.state, &nothing_in_memory, &Default::default(), LogTime::ZERO, &mut found).unwrap();
    ids
}

/// The number of finished jobs in the file.
pub(crate) fn stored(node: &Opened) -> u64 {
    node.state.query_row("select count(*) from finished", [], |row| row.get::<_, i64>(0)).unwrap().cast_unsigned()
}

#[test]
fn many_jobs_are_deleted_in_steps_and_hidden_at_once() {
    let home = Home::new();
    let mut node = home.open();
    append(&mut node, &[write(3, entries(1..=4, 3), 1)]);
    finish_jobs(&mut node, 5_000);
    node.machine.apply_nothing(2);
    let mut changes = node.machine.take_changes();
    changes.records.deleted = vec![FinishedJobs::before(LogTime(2))];
    node.state_store.write(&mut node.state, &changes, &start(2, 3)).unwrap();
    assert!(stored(&node) > 0, "one transaction must not delete all jobs");
    assert!(listed(&node).is_empty());
    assert!(node.state_store.job(&node.state, JobId(5_000)).unwrap().is_none());
    drop(node);

    let mut node = home.open();
    while stored(&node) > 0 {
        let before = stored(&node);
        node.state_store.delete_finished(&mut node.state).unwrap();
        assert!(stored(&node) < before, "the deletion must continue after a restart");
    }
    StateStore::check_all(&node.state).unwrap();
}

#[test]
fn the_file_shrinks_when_many_jobs_were_deleted() {
    let home = Home::new();
    let mut node = home.open();
    append(&mut node, &[write(3, entries(1..=4, 3), 1)]);
    finish(&mut node, vec![NewJob { payload: raftdeck_test_support::noise(1 << 20).into(), ..NewJob::default() }; 40]);
    let size = |node: &Opened| {
        let _: i64 = node.state.query_row("pragma wal_checkpoint(truncate)", [], |row| row.get(0)).unwrap();
        fs::metadata(home.data().join("state.db")).unwrap().len() >> 20
    };
    assert!(size(&node) >= 40);
    node.machine.apply_nothing(2);
    let mut changes = node.machine.take_changes();
    changes.records.deleted = vec![FinishedJobs::before(LogTime(2))];
    node.state_store.write(&mut node.state, &changes, &start(2, 3)).unwrap();
    for _ in 0..20 {
        node.state_store.delete_finished(&mut node.state).unwrap();
        let free_pages: i64 = node.state.query_row("pragma freelist_count", [], |row| row.get(0)).unwrap();
        assert!(free_pages < 7_000, "each page that is returned costs a search through {free_pages} free ones");
    }
    assert!(size(&node) < 12, "{} MiB", size(&node));
}
