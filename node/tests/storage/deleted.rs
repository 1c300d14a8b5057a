//! Deletion of finished jobs.

use std::{fs, sync::Arc};

use raftdeck_jobs::{Cancel, Delete, FinishedJobs, JobId, JobState, NewJob, Op, Submit};
use raftdeck_replica::{
    group::Command,
    storage::{Opened, StateStore, jobs::search},
};
use raftdeck_shared::cluster::{JobSettings, QueueSettings};
use raftdeck_state_machine::Call;

use super::home::{Home, append, entries, finish, finish_jobs, start, write};

#[test]
fn a_missing_job_that_was_not_deleted_is_reported_as_corruption() {
    let home = Home::new();
    let mut node = home.open();
    append(&mut node, &[write(3, entries(1..=4, 3), 1)]);
    finish_jobs(&mut node, 5);
    let left = |node: &Opened| listed(node).len();
    let jobs_in = |state, before_ms| FinishedJobs { queue: Some("default".into()), state: Some(state), before_ms };
    assert!(listed_without(&node, vec![jobs_in(JobState::Cancelled, 2)]).is_empty(), "deleted jobs are not listed");
    let no_match = [jobs_in(JobState::Completed, 9), jobs_in(JobState::Cancelled, 1)];
    for (index, deleted, expected) in [(2, no_match.to_vec(), 5), (3, vec![jobs_in(JobState::Cancelled, 2)], 0)] {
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
        let _ = node.machine.apply(index, &Command { stamp_ms: 1, elapsed_ms: None, calls });
        let changes = node.machine.take_changes();
        node.state_store.write(&mut node.state, &changes, &start(index, 3)).unwrap();
    }
    let hash = node.machine.state_hash();
    drop(node);
    assert_eq!(home.open().machine.state_hash(), hash);
}

/// The ids of the finished jobs that can be read.
fn listed(node: &Opened) -> Vec<u64> {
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
    search::step(&node.state, &nothing_in_memory, &Default::default(), 0, &mut found).unwrap();
    ids
}

/// The number of finished jobs in the file.
fn stored(node: &Opened) -> u64 {
    node.state.query_row("select count(*) from finished", [], |row| row.get::<_, i64>(0)).unwrap().cast_unsigned()
}

const DAY_MS: u64 = 24 * 60 * 60 * 1000;

/// Builds settings that keep `keep_finished` jobs for a day, with other numbers of jobs and days for some queues.
fn keep(keep_finished: u64, queues: &[(&str, u64, u32)]) -> Arc<JobSettings> {
    let own = |&(name, jobs, days): &(&str, _, _)| {
        (name.to_owned(), QueueSettings { keep_finished: Some(jobs), keep_finished_days: Some(days) })
    };
    Arc::new(JobSettings {
        keep_finished,
        keep_finished_days: 1,
        queues: queues.iter().map(own).collect(),
        ..JobSettings::default()
    })
}

#[test]
fn a_queue_with_its_own_rule_is_kept_apart() {
    let home = Home::new();
    let mut node = home.open();
    let mut index = 0;
    let mut finish_at = |node: &mut Opened, stamp_ms, first: u64, queues: &[&str]| {
        let calls = (first..).zip(queues).flat_map(|(id, queue)| {
            let jobs = vec![NewJob { queue: (*queue).into(), ..NewJob::default() }];
            [Op::Submit(Submit::of(jobs)), Op::Cancel(Cancel { job: JobId(id) })]
        });
        index += 1;
        node.machine.apply(index, &Command { stamp_ms, elapsed_ms: None, calls: calls.map(Call::of).collect() });
        node.state_store.write(&mut node.state, &node.machine.take_changes(), &start(index, 3)).unwrap();
        listed(node)
    };
    node.state_store.retention = keep(2, &[("audit", 9, 30), ("noisy", 1, 1)]);
    assert_eq!(finish_at(&mut node, 1, 1, &["audit", "a", "noisy", "noisy", "noisy"]), [5, 2, 1]);
    assert_eq!(finish_at(&mut node, 1, 6, &["b", "a", "noisy"]), [8, 7, 6, 1]);
    assert_eq!(finish_at(&mut node, 2 * DAY_MS, 9, &["noisy"]), [9, 1]);
    node.state_store.retention = keep(2, &[("noisy", 1, 1)]);
    assert_eq!(finish_at(&mut node, 2 * DAY_MS, 10, &[]), [9], "the general rule covers the queue audit now");
    StateStore::check_all(&node.state).unwrap();
}

#[test]
fn deletion_keeps_up_with_any_rate() {
    let home = Home::new();
    let mut node = home.open();
    node.state_store.retention = keep(3, &[]);
    finish_jobs(&mut node, 5_000);
    assert_eq!(stored(&node), 3);
}

#[test]
fn old_finished_jobs_are_deleted_by_number_and_age() {
    let home = Home::new();
    let mut node = home.open();
    append(&mut node, &[write(3, entries(1..=4, 3), 1)]);
    node.state_store.retention = keep(3, &[]);
    finish_jobs(&mut node, 5);
    assert_eq!(listed(&node), [5, 4, 3]);
    assert!(node.state_store.job(&node.state, JobId(2)).unwrap().is_none());
    for (index, now_ms, left) in [(2, DAY_MS + 1, 3), (3, DAY_MS + 2, 0)] {
        node.machine.apply(index, &Command { stamp_ms: now_ms, elapsed_ms: None, calls: Vec::new() });
        node.state_store.write(&mut node.state, &node.machine.take_changes(), &start(index, 3)).unwrap();
        assert_eq!(listed(&node).len(), left, "at {now_ms} ms");
    }
    StateStore::check_all(&node.state).unwrap();
    let hash = node.machine.state_hash();
    drop(node);
    assert_eq!(home.open().machine.state_hash(), hash, "the state hash includes deleted jobs");
}

#[test]
fn many_jobs_are_deleted_in_steps_and_hidden_at_once() {
    let home = Home::new();
    let mut node = home.open();
    append(&mut node, &[write(3, entries(1..=4, 3), 1)]);
    finish_jobs(&mut node, 5_000);
    node.machine.apply_nothing(2);
    let mut changes = node.machine.take_changes();
    changes.records.deleted = vec![FinishedJobs { queue: None, state: None, before_ms: 2 }];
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
    node.state_store.retention = keep(1, &[]);
    for _ in 0..20 {
        node.state_store.delete_finished(&mut node.state).unwrap();
        let free_pages: i64 = node.state.query_row("pragma freelist_count", [], |row| row.get(0)).unwrap();
        assert!(free_pages < 7_000, "each page that is returned costs a search through {free_pages} free ones");
    }
    assert!(size(&node) < 12, "{} MiB", size(&node));
}
