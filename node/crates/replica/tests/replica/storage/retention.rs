//! Which finished jobs retention deletes.

use std::sync::Arc;

use raftdeck_jobs::{
    Ack, Acks, Cancel, Claim, Delete, IfFailed, JobId, JobOption, NewJob, Op, Purge, Reply, Submit, Trim,
};
use raftdeck_replica::{
    group::{self, Changes, Command, GroupOp},
    storage::{Opened, StateStore},
};
use raftdeck_shared::cluster::{JobSettings, QueueSettings};
use raftdeck_state_machine::{Call, Feature, LogFormat, Skipped};
use raftdeck_types::{LogTime, Millis, Stamp};

use super::deleted::{listed, stored};
use crate::home::{Home, append, entries, start, write};

pub(super) const DAY_MS: u64 = 24 * 60 * 60 * 1000;

/// The log format of the last release that deleted failed jobs like all others.
const OLD_FORMAT: LogFormat = LogFormat(Feature::FailedRetention.since().0 - 1);

/// The leader of a group of one node.
pub(super) struct Leader {
    pub(super) node: Opened,
    home: Home,
    now_ms: u64,
}

/// Builds settings that keep `keep_finished` jobs for a day.
pub(super) fn keep(keep_finished: u64) -> JobSettings {
    JobSettings { keep_finished, keep_finished_days: 1, ..JobSettings::default() }
}

pub(super) fn job_in(queue: &str) -> NewJob {
    NewJob { queue: queue.into(), handler: "echo".into(), ..NewJob::default() }
}

impl Leader {
    pub(super) fn new(format: LogFormat, settings: JobSettings) -> Leader {
        let home = Home::in_memory();
        let mut node = home.open();
        append(&mut node, &[write(3, entries(1..=200, 3), 1)]);
        node.state_store.retention = Arc::new(settings);
        let mut leader = Leader { node, home, now_ms: DAY_MS };
        leader.apply([GroupOp::Upgrade(format)]);
        leader
    }

    /// Applies one entry, and returns the reply to its first operation.
    pub(super) fn apply(&mut self, ops: impl IntoIterator<Item = impl Into<GroupOp>>) -> group::Reply {
        let calls = ops.into_iter().map(|op| Call::of(op.into())).collect();
        let machine = &mut self.node.machine;
        let command = Command { stamp_ms: Stamp(self.now_ms), elapsed_ms: None, calls };
        machine.apply(machine.applied() + 1, &command).answers.remove(0).reply
    }

    pub(super) fn submit(&mut self, jobs: Vec<(NewJob, Vec<JobOption>)>) -> Vec<u64> {
        match self.apply([Op::Submit(Submit::with_options(jobs))]) {
            group::Reply::Jobs(Reply::Submitted(Ok(jobs))) => jobs.iter().map(|job| job.id.0).collect(),
            other => panic!("{other:?}"),
        }
    }

    fn cancel(&mut self, queue: &str, count: usize) -> Vec<u64> {
        let jobs = self.submit(vec![(job_in(queue), Vec::new()); count]);
        self.apply(jobs.iter().map(|job| Op::Cancel(Cancel { job: JobId(*job) })));
        jobs
    }

    fn complete(&mut self, queue: &str) -> u64 {
        let job = self.submit(vec![(job_in(queue), Vec::new())])[0];
        self.run(queue, job);
        job
    }

    fn run(&mut self, queue: &str, job: u64) {
        self.apply([Op::Claim(Claim {
            worker: "w".into(),
            queues: vec![queue.into()],
            handlers: vec!["echo".into()],
            max_jobs: 1,
            lease_ms: Millis(60_000),
            round_robin: false,
            terms: Default::default(),
        })]);
        let token = self.node.machine.service().jobs.token_at(self.node.machine.applied());
        self.apply([Op::Ack(Acks { acks: vec![Ack::new(JobId(job), token, "".into())] })]);
    }

    /// Submits jobs that expire in the next millisecond.
    fn submit_expiring(&mut self, queue: &str, count: usize) -> Vec<u64> {
        self.submit(vec![(job_in(queue), vec![JobOption::Expires { after_ms: Millis(1) }]); count])
    }

    fn fail(&mut self, queue: &str, count: usize) -> Vec<u64> {
        let jobs = self.submit_expiring(queue, count);
        self.wait(1);
        jobs
    }

    fn submit_after(&mut self, parent: u64, if_failed: IfFailed) -> u64 {
        self.submit(vec![(job_in("children"), vec![JobOption::After { job: JobId(parent), if_failed }])])[0]
    }

    /// Lets time pass, and does all work that is due.
    pub(super) fn wait(&mut self, ms: u64) {
        self.now_ms += ms;
        while self.apply([Op::Tick]) != group::Reply::Jobs(Reply::Ticked { moved: 0 }) {}
    }

    /// Writes the changes. Returns whether there is more to delete.
    fn write(&mut self, changes: &Changes) -> bool {
        let node = &mut self.node;
        let has_more = node.state_store.write(&mut node.state, changes, &start(changes.applied, 3)).unwrap();
        node.machine.persisted(changes);
        has_more
    }

    /// Writes the state and deletes all that has expired. Returns the remaining jobs, in the order of their ids.
    pub(super) fn settle(&mut self) -> Vec<u64> {
        loop {
            let changes = self.node.machine.take_changes();
            let mut has_more = self.write(&changes);
            while has_more {
                has_more = self.node.state_store.delete_finished(&mut self.node.state).unwrap();
            }
            let expiries = self.node.state_store.expired(&self.node.state, 0).unwrap().expiries;
            if expiries.is_empty() {
                return listed(&self.node).into_iter().rev().collect();
            }
            self.apply([Op::Trim(Trim { before_ms: LogTime::ZERO, expiries })]);
        }
    }

    pub(super) fn restart(self) -> Leader {
        let Leader { node, home, now_ms } = self;
        StateStore::check_all(&node.state).unwrap();
        let hash = node.machine.state_hash();
        let retention = Arc::clone(&node.state_store.retention);
        drop(node);
        let mut node = home.open();
        assert_eq!(node.machine.state_hash(), hash, "the state hash includes deleted jobs");
        node.state_store.retention = retention;
        Leader { node, home, now_ms }
    }
}

#[test]
fn count_and_age_delete_all_but_failed_jobs_and_what_their_failure_cancelled() {
    let mut leader = Leader::new(LogFormat::NEWEST, keep(2));
    let failed = leader.submit_expiring("mail", 1)[0];
    let child = leader.submit_after(failed, IfFailed::Cancel);
    let grandchild = leader.submit_after(child, IfFailed::Cancel);
    let parent = leader.submit(vec![(job_in("parents"), Vec::new())])[0];
    let error_handler = leader.submit_after(parent, IfFailed::Only);
    let blocked = leader.submit_after(parent, IfFailed::Cancel);
    leader.apply([Op::Cancel(Cancel { job: JobId(blocked) })]);
    leader.run("parents", parent);
    leader.wait(1);
    assert_eq!(leader.settle(), [failed, child, grandchild, parent, error_handler]);

    let newest = leader.cancel("mail", 2);
    assert_eq!(leader.settle(), [&[failed, child, grandchild], &newest[..]].concat());
    leader.wait(DAY_MS);
    assert_eq!(leader.settle().len(), 5);
    leader.wait(1);
    assert_eq!(leader.settle(), [failed, child, grandchild]);
    leader.restart();
}

#[test]
fn a_queue_with_its_own_rule_is_kept_apart() {
    let own = |jobs, days| QueueSettings {
        keep_finished: Some(jobs),
        keep_finished_days: Some(days),
        keep_failed_days: None,
    };
    let queues = [("audit".to_owned(), own(9, 30)), ("noisy".to_owned(), own(1, 1))];
    let mut leader = Leader::new(LogFormat::NEWEST, JobSettings { queues: queues.clone().into(), ..keep(2) });
    let audited = leader.cancel("audit", 1)[0];
    let others = leader.cancel("a", 3);
    let noisy = leader.cancel("noisy", 3);
    let failed = leader.fail("noisy", 1)[0];
    assert_eq!(leader.settle(), [audited, others[1], others[2], noisy[2], failed]);
    leader.wait(2 * DAY_MS);
    assert_eq!(leader.settle(), [audited, failed]);
    leader.node.state_store.retention = Arc::new(JobSettings { queues: [queues[1].clone()].into(), ..keep(2) });
    assert_eq!(leader.settle(), [failed], "the general rule covers the queue audit now");
}

#[test]
fn only_keep_failed_days_deletes_failed_jobs() {
    let private = QueueSettings { keep_failed_days: Some(2), ..QueueSettings::default() };
    let settings = JobSettings { keep_failed_days: Some(5), queues: [("private".into(), private)].into(), ..keep(9) };
    let mut leader = Leader::new(LogFormat::NEWEST, JobSettings { keep_finished_days: 9, ..settings });
    let completed = leader.complete("mail");
    let failed = leader.submit_expiring("mail", 1)[0];
    let child = leader.submit_after(failed, IfFailed::Cancel);
    leader.fail("private", 1);
    leader.settle();
    leader.wait(3 * DAY_MS);
    assert_eq!(leader.settle(), [completed, failed, child]);
    leader.wait(3 * DAY_MS);
    assert_eq!(leader.settle(), [completed]);
}

#[test]
fn a_deleted_failure_does_not_change_how_many_other_jobs_are_kept() {
    let mut leader = Leader::new(LogFormat::NEWEST, keep(2));
    let failed = leader.fail("mail", 3);
    leader.settle();
    leader.apply([Op::Delete(Delete { jobs: vec![JobId(failed[0])] })]);
    leader.wait(1);
    leader.apply([Op::Purge(Purge { queue: Some("mail".into()), state: None, older_than_ms: Millis::ZERO })]);
    let others = leader.cancel("other", 5);
    assert_eq!(leader.settle(), others[3..]);
}

#[test]
fn deletion_passes_many_failed_jobs_only_once_and_keeps_up_with_any_rate() {
    let mut leader = Leader::new(LogFormat::NEWEST, keep(3));
    leader.fail("mail", 5_000);
    leader.cancel("mail", 3);
    leader.settle();

    // A step examines 2,000 jobs and those that it writes, which would not be enough to pass the failed jobs again.
    leader.cancel("mail", 3_000);
    let changes = leader.node.machine.take_changes();
    leader.write(&changes);
    let expiries = leader.node.state_store.expired(&leader.node.state, 0).unwrap().expiries;
    leader.apply([Op::Trim(Trim { before_ms: LogTime::ZERO, expiries })]);
    leader.cancel("mail", 1_500);
    let changes = leader.node.machine.take_changes();
    leader.write(&changes);
    assert_eq!(stored(&leader.node), 5_000 + 3 + 1_500);
}

#[test]
fn an_old_log_deletes_nothing_until_its_upgrade_and_then_keeps_its_failed_jobs() {
    let mut leader = Leader::new(OLD_FORMAT, keep(2));
    let mut failed = leader.submit_expiring("mail", 2_500);
    failed.push(leader.submit_after(failed[0], IfFailed::Cancel));
    leader.wait(1);
    let cancelled = leader.cancel("mail", 2_500);
    let completed = [(); 3].map(|()| leader.complete("mail"));
    leader.settle();
    assert_eq!(stored(&leader.node), 2_501 + 2_500 + 3);

    // Release 0.8.0 stored a draft of the index for such a log. This one has missed every job.
    let draft = "create table failed_draft (unused integer) strict;
                 create table failed_jobs (id integer primary key, queue text not null) strict;
                 create table failed_counts (queue text primary key, jobs integer not null) strict, without rowid;";
    leader.node.state.execute_batch(draft).unwrap();
    let mut leader = leader.restart();
    leader.wait(1);
    leader.settle();
    let find = |leader: &Leader, jobs: &[u64]| {
        let jobs = Vec::from_iter(jobs.iter().copied().map(JobId));
        leader.node.state_store.jobs(&leader.node.state, &jobs).unwrap().len()
    };
    assert_eq!([&failed[..], &cancelled, &completed].map(|jobs| find(&leader, jobs)), [2_501, 2_500, 3]);

    leader.apply([GroupOp::Upgrade(LogFormat::NEWEST)]);
    leader.settle();
    assert_eq!([&failed[..], &cancelled, &completed].map(|jobs| find(&leader, jobs)), [2_501, 0, 2]);
}

/// Takes the changes as they would be if log time had stepped back to `now_ms`, and no skipped time were left.
fn stepped_back(leader: &mut Leader, now_ms: u64) -> Changes {
    leader.apply([Op::Tick]);
    let mut changes = leader.node.machine.take_changes();
    changes.meta.now = LogTime(now_ms);
    changes.records.skipped = Skipped::default();
    changes
}

#[test]
fn a_job_from_a_false_future_is_as_old_as_the_time_that_has_passed() {
    let mut leader = Leader::new(LogFormat::NEWEST, keep(9));
    leader.settle();
    leader.now_ms += 365 * DAY_MS;
    let step = Command { elapsed_ms: Some(Millis::ZERO), ..Command::of(Stamp(leader.now_ms), Op::Tick, None) };
    leader.node.machine.apply(leader.node.machine.applied() + 1, &step);
    leader.settle();
    leader.cancel("mail", 1);
    leader.settle();
    for (now_ms, is_expired) in [(DAY_MS, false), (2 * DAY_MS, false), (2 * DAY_MS + 1, true)] {
        let changes = stepped_back(&mut leader, now_ms);
        leader.write(&changes);
        let expired = leader.node.state_store.expired(&leader.node.state, 0).unwrap();
        assert_eq!(!expired.expiries.is_empty(), is_expired, "at {now_ms} ms");
    }
}

#[test]
fn a_step_forwards_deletes_jobs_only_once_it_has_lasted() {
    let mut leader = Leader::new(LogFormat::NEWEST, keep(9));
    let jobs = leader.cancel("mail", 1);
    leader.settle();
    leader.now_ms += 365 * DAY_MS;
    let step = Command { elapsed_ms: Some(Millis::ZERO), ..Command::of(Stamp(leader.now_ms), Op::Tick, None) };
    leader.node.machine.apply(leader.node.machine.applied() + 1, &step);
    assert_eq!(leader.settle(), jobs);
    leader.wait(59_999);
    assert_eq!(leader.settle(), jobs);
    leader.wait(1);
    assert_eq!(leader.settle(), [0; 0]);
}

#[test]
fn a_purge_covers_no_later_job_and_is_not_held_up_by_one_from_a_false_future() {
    let mut leader = Leader::new(LogFormat::NEWEST, keep(9));
    let from_future = leader.fail("mail", 1)[0];
    leader.fail("mail", 1);
    leader.wait(1);
    leader.apply([Op::Purge(Purge { queue: None, state: None, older_than_ms: Millis::ZERO })]);
    let later = leader.fail("mail", 1)[0];
    let mut changes = leader.node.machine.take_changes();
    for (job, at_ms) in changes.records.jobs.iter_mut().zip([365 * DAY_MS, DAY_MS, 1]) {
        Arc::make_mut(job).end.finished_at_ms = Some(LogTime(at_ms));
    }
    leader.write(&changes);
    assert_eq!((listed(&leader.node), stored(&leader.node)), (vec![later, from_future], 2));
}
