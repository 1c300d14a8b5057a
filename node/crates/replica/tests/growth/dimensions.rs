//! The dimensions in which a user can grow the state, and the tables that grow with each.

use raftdeck_jobs::{limits::STEP_MOVES_MAX, *};
use raftdeck_keys::{Action, LeaseId, Op as KeyOp, Put};
use raftdeck_replica::group::{self};
use raftdeck_state_machine::SessionOwner;
use raftdeck_types::{Millis, WallTime};
use raftdeck_users::{
    Certificate, CertificateKind, Grant, Role,
    audit::{Note, Trail},
};

use crate::log::{HOUR_MS, Log, claim, job, long_name, name};

pub(crate) struct Dimension {
    pub(crate) name: &'static str,
    pub(crate) tables: &'static [&'static str],
    pub(crate) usual: usize,
    pub(crate) grow: fn(&mut Log, usize),
}

/// Work that is done in steps must fill a whole step even at the usual size.
const STEP: usize = STEP_MOVES_MAX as usize;

/// Tables that only ever have a few rows, whatever users do.
pub(crate) const BOUNDED_TABLES: &[&str] = &[
    "audit_ends",
    "cluster_config",
    "agreed_settings",
    "recorded_files",
    "epoch",
    "finished_numbers",
    "hold",
    "jumps",
    "key_lease_pauses",
    "key_numbers",
    "key_pieces",
    "key_replies",
    "key_restrictions",
    "log_format",
    "origins",
    "placement",
    "rewinds",
    "skipped_time",
];

pub(crate) const DIMENSIONS: &[Dimension] = &[
    Dimension { name: "waiting jobs", tables: &[], usual: 1000, grow: waiting_jobs },
    Dimension { name: "jobs that come due together", tables: &[], usual: STEP, grow: jobs_that_come_due_together },
    Dimension { name: "running jobs", tables: &[], usual: 200, grow: running_jobs },
    Dimension { name: "failed jobs", tables: &[], usual: 200, grow: failed_jobs },
    Dimension { name: "steps of jobs", tables: &[], usual: 100, grow: steps_of_jobs },
    Dimension { name: "queues", tables: &["queues"], usual: 200, grow: queues },
    Dimension { name: "queues with delayed jobs", tables: &[], usual: 200, grow: queues_with_delayed_jobs },
    Dimension { name: "idle queues", tables: &["idle_queues", "recent"], usual: 200, grow: idle_queues },
    Dimension { name: "paused queues", tables: &["paused"], usual: 90, grow: paused_queues },
    Dimension { name: "queues at their limits", tables: &["queue_limits"], usual: 100, grow: queues_at_their_limits },
    Dimension { name: "queues with weights", tables: &["turns"], usual: 100, grow: queues_with_weights },
    Dimension { name: "handlers", tables: &[], usual: 200, grow: handlers },
    Dimension { name: "labels", tables: &[], usual: 200, grow: labels },
    Dimension { name: "ordering keys", tables: &[], usual: 200, grow: ordering_keys },
    Dimension {
        name: "keys that get a rate",
        tables: &["limit_sweeps", "starts"],
        usual: 2 * STEP,
        grow: keys_that_get_a_rate,
    },
    Dimension { name: "idempotency keys", tables: &["keys"], usual: 200, grow: idempotency_keys },
    Dimension { name: "unfinished imports", tables: &["imports"], usual: 50, grow: unfinished_imports },
    Dimension { name: "unique jobs", tables: &[], usual: 200, grow: unique_jobs },
    Dimension { name: "unique periods", tables: &["unique_periods", "charges"], usual: 200, grow: unique_periods },
    Dimension { name: "batches", tables: &["batches"], usual: 200, grow: batches },
    Dimension { name: "events", tables: &[], usual: 200, grow: events },
    Dimension {
        name: "jobs that an event releases",
        tables: &["signals"],
        usual: 2 * STEP + 300,
        grow: jobs_that_an_event_releases,
    },
    Dimension { name: "results of parents", tables: &["parent_results"], usual: 200, grow: results_of_parents },
    Dimension {
        name: "messages between groups",
        tables: &["outbox", "watched_jobs", "late_events"],
        usual: 200,
        grow: messages_between_groups,
    },
    Dimension { name: "locks of submits", tables: &["lock_readings"], usual: 100, grow: locks_of_submits },
    Dimension {
        name: "workers",
        tables: &["workers", "handlers", "rotations", "tasks", "task_queues"],
        usual: 100,
        grow: workers,
    },
    Dimension {
        name: "schedules",
        tables: &["schedules", "schedule_states", "schedule_fires", "schedule_runs"],
        usual: 50,
        grow: schedules,
    },
    Dimension {
        name: "users",
        tables: &[
            "audit_administration",
            "audit_applications",
            "audit_routine",
            "audit_access",
            "audit_teams",
            "removed_users",
            "user_certificates",
            "user_grants",
            "users",
            "shares",
        ],
        usual: 100,
        grow: users,
    },
    Dimension { name: "sessions", tables: &["sessions"], usual: 200, grow: sessions },
    Dimension { name: "keys", tables: &["key_changes", "key_values"], usual: 200, grow: keys },
    Dimension { name: "leases of keys", tables: &["key_leases"], usual: 200, grow: leases_of_keys },
];

fn waiting_jobs(log: &mut Log, size: usize) {
    log.submit_plain(size, |_| job());
}

fn jobs_that_come_due_together(log: &mut Log, size: usize) {
    log.submit_plain(size, |_| NewJob { delay_ms: Millis(1), ..job() });
    log.passed_ms += 1;
}

fn running_jobs(log: &mut Log, size: usize) {
    log.submit_plain(size, |_| job());
    log.claim(claim(size));
}

fn failed_jobs(log: &mut Log, size: usize) {
    log.submit_plain(size, |_| job());
    let failure = |job: &ClaimedJob| Failure {
        job: job.id,
        token: job.token,
        error: "e".repeat(3000),
        retry_after_ms: Some(Millis(HOUR_MS)),
        non_retryable: false,
    };
    let failures = log.claim(claim(size)).iter().map(failure).collect();
    log.apply(Op::Fail(Failures { failures }));
}

fn steps_of_jobs(log: &mut Log, size: usize) {
    log.submit_plain(size, |_| job());
    for job in log.claim(claim(size)) {
        let progress = Box::new(Progress { steps: [(name(0), vec![7; 500].into())].into(), ..Progress::default() });
        log.apply(Op::Report(Report { lease: Lease { job: job.id, token: job.token }, progress }));
    }
}

fn queues(log: &mut Log, size: usize) {
    log.submit_plain(size, |n| NewJob { queue: name(n), ..job() });
}

fn queues_with_delayed_jobs(log: &mut Log, size: usize) {
    log.submit_plain(size, |n| NewJob { queue: long_name(n), delay_ms: Millis(HOUR_MS), ..job() });
}

fn idle_queues(log: &mut Log, size: usize) {
    queues(log, size);
    log.finish(size);
}

fn paused_queues(log: &mut Log, size: usize) {
    queues(log, size);
    for number in 0..size {
        log.apply(Op::PauseQueue(PauseQueue { queue: name(number), paused: true }));
    }
}

fn queues_at_their_limits(log: &mut Log, size: usize) {
    (0..size).for_each(|n| log.limit(&name(n), QueueLimits { running: Some(1), ..QueueLimits::default() }));
    queues(log, size);
    queues(log, size);
    log.claim(claim(size));
}

fn queues_with_weights(log: &mut Log, size: usize) {
    let options = vec![JobOption::Key(name(0)), JobOption::Weight { weight: 2, turn: 0 }];
    log.submit(size, |n| (NewJob { queue: name(n), ..job() }, options.clone()));
    log.claim(claim(size));
}

fn handlers(log: &mut Log, size: usize) {
    log.submit_plain(size, |n| NewJob { handler: name(n), ..job() });
}

fn labels(log: &mut Log, size: usize) {
    log.submit_with(size, |n| JobOption::Needs(name(n)));
}

fn ordering_keys(log: &mut Log, size: usize) {
    log.submit_with(size, |n| JobOption::Key(long_name(n)));
}

fn keys_that_get_a_rate(log: &mut Log, size: usize) {
    ordering_keys(log, size);
    log.limit(
        "default",
        QueueLimits { rate_per_key: Some(Rate { jobs: 5, period_ms: Millis(HOUR_MS) }), ..QueueLimits::default() },
    );
    log.claim(claim(size / 10));
}

fn idempotency_keys(log: &mut Log, size: usize) {
    log.submit_plain(size, |n| NewJob { idempotency_key: Some(format!("shop\t{}", long_name(n))), ..job() });
    log.finish(size);
}

fn unique_jobs(log: &mut Log, size: usize) {
    log.submit_with(size, |n| {
        JobOption::Unique(Unique { key: name(n), until: Until::Finished, if_exists: IfExists::Return })
    });
}

fn unique_periods(log: &mut Log, size: usize) {
    let until = Until::Time { period_ms: Millis(HOUR_MS) };
    log.submit_with(size, |n| JobOption::Unique(Unique { key: long_name(n), until, if_exists: IfExists::Return }));
    log.finish(size);
}

fn batches(log: &mut Log, size: usize) {
    log.submit_with(size, |n| JobOption::Batch(name(n)));
    log.finish(size / 2);
}

fn events(log: &mut Log, size: usize) {
    log.submit_with(size, |n| JobOption::Event(long_name(n)));
}

fn jobs_that_an_event_releases(log: &mut Log, size: usize) {
    log.submit_with(size, |_| JobOption::Event(name(0)));
    log.apply(Op::SendEvent(SendEvent { event: name(0) }));
}

fn results_of_parents(log: &mut Log, size: usize) {
    waiting_jobs(log, size);
    log.submit_with(size, |n| JobOption::After { job: JobId(1 + n as u64), if_failed: IfFailed::Run });
    for _ in 0..10 {
        log.finish(size / 10);
    }
}

fn messages_between_groups(log: &mut Log, size: usize) {
    waiting_jobs(log, size);
    for number in 0..size {
        let watch = Message {
            kind: MessageKind::Watch,
            parent: JobId(1 + number as u64),
            child: JobId(3 * JobId::PER_GROUP),
            state: None,
        };
        log.apply(Op::Deliver(Deliver(vec![watch])));
        log.apply(Op::Relay(Relay::Keep { event: name(number), groups: vec![3] }));
    }
    log.finish(size / 2);
}

fn unfinished_imports(log: &mut Log, size: usize) {
    for id in 0..size as u64 {
        let change = ImportChange::Advance { from_lines: 0, to: ImportProgress::default() };
        let import = Some(Box::new(ImportStep { user: Name::default(), id, change }));
        log.apply(Op::Submit(Submit { import, ..Submit::of(vec![job()]) }));
    }
}

fn locks_of_submits(log: &mut Log, size: usize) {
    for number in 0..size {
        let submit = Submit::with_options(vec![(job(), vec![JobOption::Fence { lock: long_name(number), token: 1 }])]);
        log.apply(Op::Submit(Submit {
            read: Some(Readings { lock: Some(LockReading { oldest: 1, index: 0 }), ..Readings::default() }),
            ..submit
        }));
    }
}

fn workers(log: &mut Log, size: usize) {
    waiting_jobs(log, size);
    for number in 0..size {
        let handlers = vec!["h".into(), long_name(number)];
        let labels = [(name(number), 1)].into();
        let tasks = vec![raftdeck_jobs::Task {
            handler: long_name(number),
            queue: name(number),
            options: vec![0; 40].into(),
            ..Default::default()
        }];
        log.apply(Op::Register(Register { worker: name(number), handlers, labels, stopping: false, tasks }));
        log.claim(Claim { worker: name(number), round_robin: true, ..claim(1) });
    }
}

fn schedules(log: &mut Log, size: usize) {
    for number in 0..size {
        let schedule = Schedule {
            expression: "0 * * * *".into(),
            cron: Cron::parse("0 * * * *").unwrap(),
            zone: Zone::default(),
            clock_change: ClockChange::default(),
            job: job(),
            overlap: Overlap::default(),
            catch_up: CatchUp::default(),
            catch_up_ms: Millis(HOUR_MS),
            jitter_ms: Millis::ZERO,
            start_ms: None,
            end_ms: None,
            extras: Extras::default(),
        };
        log.apply(Op::SetSchedule(SetSchedule { name: name(number), schedule: Box::new(schedule), replace: false }));
    }
    for _ in 0..3 {
        log.passed_ms += HOUR_MS;
        log.apply(Op::Tick);
    }
}

fn users(log: &mut Log, size: usize) {
    for user in (0..size).map(name) {
        log.apply(Op::SetShare(SetShare {
            user: user.clone(),
            share: Share { memory_bytes: Some(1 << 20), jobs: Some(5) },
        }));
        log.call(group::Call::of(Op::Submit(Submit::of(vec![job()]))).by(&user));
        let kind = CertificateKind::Client { role: Role::Worker, issuer: 1 };
        let change = raftdeck_users::Change::RecordCertificate(Certificate { kind, expires_ms: WallTime::MAX });
        log.call(group::Call::of(group::GroupOp::Users(Box::new(raftdeck_users::Op { user: user.clone(), change }))));
        for change in [raftdeck_users::Change::Disable, raftdeck_users::Change::Retire] {
            let op = raftdeck_users::Op { user: format!("{user}.removed").into(), change };
            log.call(group::Call::of(group::GroupOp::Users(Box::new(op))));
        }
        let grant =
            Grant { queues: [user.clone()].into(), key_prefixes: [user.to_string()].into(), ..Grant::of(Role::Worker) };
        let op =
            group::GroupOp::Users(Box::new(raftdeck_users::Op { user, change: raftdeck_users::Change::Grant(grant) }));
        for trail in Trail::ALL {
            let note = Note { trail, request: vec![7; 200], records_refusal: true };
            log.call(group::Call { audit: Some(note.into()), ..group::Call::of(op.clone()) });
        }
    }
}

fn sessions(log: &mut Log, size: usize) {
    for _ in 0..size {
        log.apply(Op::OpenSession(SessionOwner::named("shop")));
    }
}

fn keys(log: &mut Log, size: usize) {
    for number in 0..size {
        let value = vec![7; if number % 10 == 0 { 1000 } else { 30 }].into();
        log.apply(KeyOp::Do(Action::Put(Put {
            key: name(number).as_bytes().to_vec().into(),
            value,
            ..Put::default()
        })));
    }
}

fn leases_of_keys(log: &mut Log, size: usize) {
    for number in 1..=size {
        log.apply(KeyOp::Grant { lease: LeaseId(number as i64), ttl_s: 600 });
        let key = name(number).as_bytes().to_vec().into();
        log.apply(KeyOp::Do(Action::Put(Put { key, lease: LeaseId(number as i64), ..Put::default() })));
    }
}
