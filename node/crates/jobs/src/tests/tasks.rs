//! Declared tasks, timeouts that the worker reports, and jobs whose arguments do not fit.

use raftdeck_state_machine::Operation as _;
use raftdeck_types::Millis;

use super::*;
use crate::{Task, WaitingClaims, leader::waiting::choose, limits::MISFIT_MS_MAX};

fn registration(worker: &str, queue: &str, options: &'static str) -> Register {
    let task = Task { handler: "h".into(), queue: queue.into(), options: options.into(), ..Task::default() };
    Register { worker: worker.into(), handlers: vec!["h".into()], tasks: vec![task], ..Register::default() }
}

fn declare(log: &mut TestLog, worker: &str, queue: &str, options: &'static str) {
    assert_eq!(log.apply(Op::Register(registration(worker, queue, options))).refusal(), None);
}

fn claim_of(worker: &str, terms: ClaimTerms) -> Claim {
    let handlers = vec!["h".into()];
    Claim {
        worker: worker.into(),
        queues: Vec::new(),
        handlers,
        max_jobs: 9,
        lease_ms: Millis(5_000),
        round_robin: false,
        terms,
    }
}

fn claimed(log: &mut TestLog, claim: Claim) -> Vec<Lease> {
    let Reply::Claimed(jobs) = log.apply(Op::Claim(claim)) else { panic!("expected jobs") };
    jobs.iter().map(|job| Lease { job: job.id, token: job.token }).collect()
}

#[test]
fn the_worker_that_started_last_decides_for_as_long_as_it_runs() {
    let mut log = TestLog::new();
    let options = |log: &TestLog| Vec::from_iter(log.jobs().tasks_named("h").map(|task| task.options.clone()));
    declare(&mut log, "old", "q", "old");
    declare(&mut log, "new", "q", "new");
    declare(&mut log, "old", "q", "old");
    assert_eq!(options(&log), ["new"]);

    // The deploy is rolled back.
    log.apply(Op::Register(Register { stopping: true, ..registration("new", "q", "new") }));
    declare(&mut log, "old", "q", "old");
    log.wait(400 * 86_400_000).tick();
    assert_eq!((log.jobs().workers().count(), options(&log)), (0, vec!["old".into()]));

    for changed in [true, false] {
        let forget = ForgetTask { handler: "h".into(), queue: "q".into() };
        assert_eq!(log.apply(Op::ForgetTask(forget)), Reply::TaskForgotten { changed });
    }
}

#[test]
fn a_waiting_worker_is_woken_only_for_its_own_queue() {
    let mut log = TestLog::new();
    let mut waiting = WaitingClaims::default();
    for (number, worker) in [(1, "shop"), (2, "billing")] {
        declare(&mut log, worker, worker, "");
        waiting.insert(number, &Op::Claim(claim_of(worker, ClaimTerms::default())), true);
    }
    // Nobody takes the first of these queues.
    log.submit(NewJob { queue: "abandoned".into(), ..job() });
    let own = log.submit(NewJob { queue: "billing".into(), ..job() });
    let chosen = choose(log.jobs(), &waiting, std::iter::empty(), std::iter::empty());
    assert_eq!(Vec::from_iter(chosen.iter().map(|(number, _)| *number)), [2]);
    assert_eq!(claimed(&mut log, claim_of("shop", ClaimTerms::default())), []);
    let leases = claimed(&mut log, claim_of("billing", ClaimTerms::default()));
    assert_eq!(Vec::from_iter(leases.iter().map(|lease| lease.job)), [own.id]);
}

#[test]
fn a_submit_notices_a_task_that_was_declared_after_its_options_were_filled_in() {
    let mut log = TestLog::new();
    let filled_at = |log: &TestLog| Submit { declared_through: Some(log.machine.applied()), ..Submit::of(vec![job()]) };
    let before = filled_at(&log);
    declare(&mut log, "first", "q", "");
    let after = filled_at(&log);
    declare(&mut log, "second", "q", "changed");
    assert_eq!([&before, &after].map(|submit| log.jobs().has_missed_declaration(submit)), [true, false]);
}

#[test]
fn a_repeated_submit_is_recognized_after_its_declaration_has_changed() {
    let mut log = TestLog::new();
    let sent = NewJob { idempotency_key: Some("k".into()), ..job() };
    let filled = |max_attempts| {
        let job = NewJob { max_attempts, ..sent.clone() };
        Op::Submit(Submit::with_options(vec![(job, vec![JobOption::Requested(sent.digest(&[]))])]))
    };
    log.submit(sent.clone());
    for max_attempts in [1, 2] {
        assert_eq!(log.apply(filled(max_attempts)).refusal(), None);
    }
    assert_eq!(log.jobs().live_count(), 1);
    assert_eq!(filled(1).request_digest(), filled(2).request_digest());
}

#[test]
fn a_job_keeps_its_key_until_its_worker_reports_the_timeout() {
    let mut log = TestLog::new();
    for _ in 0..2 {
        let job = NewJob { timeout_ms: Some(Millis(1_000)), max_attempts: 1, ..job() };
        log.submit_with(job, vec![JobOption::Key("k".into())]).unwrap();
    }
    let claim = claim_of("w", ClaimTerms { reports_timeouts: true, ..ClaimTerms::default() });
    let [Lease { job, token }] = claimed(&mut log, claim.clone())[..] else { panic!("expected one job") };
    log.wait(3_000).tick();
    assert_eq!(claimed(&mut log, claim.clone()), []);

    let failure = Failure { job, token, error: "timed out".into(), retry_after_ms: None, non_retryable: false };
    log.apply(Op::Fail(Failures { failures: vec![failure] }));
    assert!(log.jobs().job(job).unwrap().history.iter().any(|event| event.what == HistoryKind::TimedOut));
    assert_eq!(claimed(&mut log, claim).len(), 1);
}

#[test]
fn a_job_that_does_not_fit_keeps_its_attempts_and_is_discarded_after_an_hour_of_delays() {
    let mut log = TestLog::new();
    let id = log.submit(NewJob { max_attempts: 1, ..job() }).id;
    let mut waited_ms = Millis::ZERO;
    let job = loop {
        let leases = claimed(&mut log, claim_of("w", ClaimTerms::default()));
        assert_eq!(leases.len(), 1);
        log.apply(Op::Release(Release { leases, delay_ms: Millis(1), misfit: Some("no argument x".into()) }));
        let job = log.jobs().job(id).unwrap();
        if job.state.is_final() {
            break job;
        }
        waited_ms += job.run_at_ms - log.machine.now();
        // A long pause of the queue does not count.
        log.wait(86_400_000).tick();
    };
    assert!((MISFIT_MS_MAX..MISFIT_MS_MAX + Millis(30_000)).contains(&waited_ms), "{waited_ms}");
    assert_eq!((job.state, job.attempt), (JobState::Discarded, 0));
    assert_eq!(job.end.error.as_deref(), Some("not started: no argument x"));
}
