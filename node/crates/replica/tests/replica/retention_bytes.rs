//! The bounds on the disk space and the age of finished jobs, from the scheduler through the log to the state database.

use std::sync::Arc;

use raftdeck_jobs::{Ack, Acks, Cancel, Claim, Failure, Failures, JobId, JobState, NewJob, Op, Submit};
use raftdeck_replica::{
    config::ConfigSources,
    group::{self, Command, LogCompaction, Machine},
    scheduler::Proposal,
    storage::StateStore,
};
use raftdeck_shared::cluster::{ClusterFile, QueueSettings, RetentionScope};
use raftdeck_state_machine::{Feature, LogFormat};
use raftdeck_types::{LogTime, Millis, Stamp};

use crate::{Host, home::Home, host::DISK, host_in};

/// The bound of 1 MB holds 49 jobs.
const JOB_BYTES: usize = 20_000;

#[derive(Clone, Copy, PartialEq)]
enum End {
    Completed,
    Cancelled,
    Failed,
    Waiting,
}

fn bounded_host(home: &Home) -> Host {
    let mut host = host_in(home, 8 << 20, LogCompaction::default());
    configure(&mut host, Some(1));
    host
}

/// The default bound is also 1 MB. The queue `audit` has its own retention.
fn configure(host: &mut Host, keep_finished_mb: Option<u64>) {
    let mut file = ClusterFile::default();
    file.jobs.keep_finished_mb = keep_finished_mb;
    file.jobs.queues.insert("audit".into(), QueueSettings::default());
    let mut config = ConfigSources::new(Arc::new(file), RetentionScope::Cluster);
    config.set_finished_bytes_max(1_000_000);
    config.set_stored(&host.scheduler.replica().machine().service().placement);
    host.scheduler.set_config(config.clone());
    // The first entry brings the format and the settings into the log.
    host.ask(Proposal::of(raftdeck_placement::Op::Hold(false)).into());
    assert_eq!(host.scheduler.replica().machine().format(), LogFormat::NEWEST);
    config.set_stored(&host.scheduler.replica().machine().service().placement);
    host.scheduler.set_config(config);
}

fn claim(queue: &str) -> Proposal {
    Proposal::of(Op::Claim(Claim {
        worker: "w".into(),
        queues: vec![queue.into()],
        handlers: vec!["echo".into()],
        max_jobs: 1,
        lease_ms: Millis(60_000),
        round_robin: false,
        terms: Default::default(),
    }))
}

fn run_jobs(host: &mut Host, count: usize, queue: &str, end: End) -> Vec<JobId> {
    let payload = Vec::from_iter((0..JOB_BYTES / 8).flat_map(|at| raftdeck_state_machine::digest(&at).to_le_bytes()));
    let new = NewJob { queue: queue.into(), handler: "echo".into(), payload: payload.into(), ..NewJob::default() };
    let mut ids = Vec::new();
    for _ in 0..count {
        host.ask(Proposal::of(Op::Submit(Submit::of(vec![new.clone()]))).into());
        let job = host.scheduler.replica().machine().service().jobs.live().last().unwrap().id;
        if end == End::Cancelled {
            host.ask(Proposal::of(Op::Cancel(Cancel { job })).into());
        } else if end != End::Waiting {
            host.ask(claim(queue).into());
            let token = host.scheduler.replica().machine().service().jobs.token_at(host.last_entry());
            let op = if end == End::Completed {
                Op::Ack(Acks { acks: vec![Ack::new(job, token, "".into())] })
            } else {
                let failure = Failure { job, token, error: "no".into(), retry_after_ms: None, non_retryable: true };
                Op::Fail(Failures { failures: vec![failure] })
            };
            host.ask(Proposal::of(op).into());
        }
        ids.push(job);
        pass(host, 250, 2);
    }
    ids
}

/// Lets `step_ms` pass, `steps` times.
fn pass(host: &mut Host, step_ms: u64, steps: usize) {
    for _ in 0..steps {
        host.now_ms += step_ms;
        host.scheduler.tick(1, false, LogTime(host.now_ms), DISK);
        host.run();
        host.end_state_tasks();
    }
}

/// How many of these jobs are stored. They must be the newest ones.
fn kept(host: &Host, jobs: &[JobId]) -> usize {
    let stored =
        Vec::from_iter(host.opened.state_store.jobs(&host.opened.state, jobs).unwrap().iter().map(|job| job.id));
    assert!(jobs.ends_with(&stored), "{stored:?}");
    stored.len()
}

#[test]
fn an_explicit_bound_deletes_queues_with_their_own_retention_last_and_failed_jobs_never() {
    let home = Home::in_memory();
    let host = &mut bounded_host(&home);
    let waiting = run_jobs(host, 60, "backlog", End::Waiting);
    let failed = run_jobs(host, 55, "mail", End::Failed);
    let cancelled = run_jobs(host, 10, "mail", End::Cancelled);
    let audited = run_jobs(host, 10, "audit", End::Completed);
    let completed = run_jobs(host, 50, "mail", End::Completed);
    assert_eq!([&waiting, &failed, &cancelled, &audited].map(|jobs| kept(host, jobs)), [60, 55, 0, 10]);
    assert!((36..=39).contains(&kept(host, &completed)), "{}", kept(host, &completed));
    assert_eq!(host.scheduler.health().jobs_deleted_early, 0);

    let flood = run_jobs(host, 55, "audit", End::Completed);
    let newest = run_jobs(host, 12, "mail", End::Completed);
    assert_eq!([&waiting, &failed, &audited, &completed].map(|jobs| kept(host, jobs)), [60, 55, 0, 0]);
    assert!(kept(host, &newest) >= 5, "results can still be read");
    assert!((46..=49).contains(&(kept(host, &flood) + kept(host, &newest))));
    let deleted_early = audited.len() + flood.len() - kept(host, &flood);
    assert_eq!(host.scheduler.health().jobs_deleted_early, deleted_early as u64);
    StateStore::check_all(&host.opened.state).unwrap();
}

#[test]
fn the_default_bound_spares_failed_jobs_and_queues_with_their_own_retention() {
    let home = Home::in_memory();
    let host = &mut host_in(&home, 8 << 20, LogCompaction::default());
    configure(host, None);
    let completed = run_jobs(host, 40, "mail", End::Completed);
    let failed = run_jobs(host, 55, "mail", End::Failed);
    let audited = run_jobs(host, 15, "audit", End::Completed);
    assert_eq!([&completed, &failed, &audited].map(|jobs| kept(host, jobs)), [40, 55, 15]);

    let newer = run_jobs(host, 20, "mail", End::Completed);
    assert_eq!([&failed, &audited, &newer].map(|jobs| kept(host, jobs)), [55, 15, 20]);
    assert!((26..=29).contains(&kept(host, &completed)), "{}", kept(host, &completed));
    assert_eq!(host.scheduler.health().jobs_deleted_early, 0);

    // Unlike the default, an explicit bound of the same size covers all queues, so the jobs are counted again.
    configure(host, Some(1));
    run_jobs(host, 2, "backlog", End::Waiting);
    let left: usize = [&completed, &audited, &newer].map(|jobs| kept(host, jobs)).iter().sum();
    assert!((46..=49).contains(&left), "{left}");
    assert_eq!(kept(host, &failed), 55);
}

#[test]
fn an_idle_group_deletes_old_jobs_and_otherwise_writes_nothing() {
    const HOUR_MS: u64 = 3_600_000;
    let home = Home::in_memory();
    let host = &mut bounded_host(&home);
    let failed = run_jobs(host, 1, "mail", End::Failed);
    let completed = run_jobs(host, 2, "mail", End::Completed);
    let last_entry = host.last_entry();
    pass(host, HOUR_MS, 7 * 24 - 1);
    assert_eq!((kept(host, &completed), host.last_entry()), (2, last_entry));

    pass(host, HOUR_MS, 5);
    assert_eq!([&failed, &completed].map(|jobs| kept(host, jobs)), [1, 0]);
    let last_entry = host.last_entry();
    pass(host, HOUR_MS, 8 * 24);
    assert_eq!((kept(host, &failed), host.last_entry()), (1, last_entry));
}

#[test]
fn a_held_group_claims_schedules_and_deletes_nothing() {
    let home = Home::in_memory();
    let host = &mut bounded_host(&home);
    let state_of = |host: &Host, job| host.scheduler.replica().machine().service().jobs.job(JobId(job)).unwrap().state;
    host.ask(Proposal::of(raftdeck_placement::Op::Hold(true)).into());
    let jobs = [0, 1].map(|delay_ms| NewJob {
        handler: "echo".into(),
        queue: "due".into(),
        delay_ms: Millis(delay_ms),
        ..NewJob::default()
    });
    host.ask(Proposal::of(Op::Submit(Submit::of(jobs.into()))).into());
    host.ask(claim("due").into());
    host.ask(Proposal::of(Op::Tick).into());
    let cancelled = run_jobs(host, 60, "mail", End::Cancelled);
    assert_eq!(
        (state_of(host, 1), state_of(host, 2), kept(host, &cancelled)),
        (JobState::Available, JobState::Scheduled, 60)
    );

    host.ask(Proposal::of(raftdeck_placement::Op::Hold(false)).into());
    run_jobs(host, 2, "mail", End::Cancelled);
    host.ask(claim("due").into());
    assert_eq!((state_of(host, 1), state_of(host, 2)), (JobState::Running, JobState::Available));
    assert!(kept(host, &cancelled) < 50);
}

#[test]
fn only_a_new_log_has_a_bound_by_default() {
    let upgrade = |format| group::GroupOp::Upgrade(LogFormat(format));
    let submit = || Op::Submit(Submit::of(vec![NewJob::default()])).into();
    let cancel = Op::Cancel(Cancel { job: JobId(1) }).into();
    for (before, is_new) in [(vec![submit()], true), (vec![upgrade(6)], false), (vec![submit(), cancel], false)] {
        let mut machine = Machine::new();
        for op in before.into_iter().chain([upgrade(7)]) {
            machine.apply(machine.applied() + 1, &Command::of(Stamp(1), op, None));
        }
        assert_eq!(machine.began_with(Feature::RetentionBytes), is_new);
    }
}
