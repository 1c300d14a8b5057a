//! A job never starts without a result that it needs.

use super::{pipelines::after, *};
use crate::{MissingResult, Parents};

impl TestLog {
    /// Submits a child with the options that `options` returns, and lets its parent complete without a result.
    fn child_without_result(&mut self, options: impl FnOnce(JobId) -> Vec<JobOption>) -> (JobId, JobId) {
        let Lease { job: parent, token } = self.running(job());
        let child = self.submit_with(job(), options(parent)).unwrap().id;
        let ack = Ack { lacks_result: true, ..Ack::new(parent, token, "too large".into()) };
        self.apply(Op::Ack(Acks { acks: vec![ack] }));
        self.tick();
        (parent, child)
    }
}

#[test]
fn a_claim_discards_a_job_that_lacks_a_result_and_takes_the_next() {
    let mut log = TestLog::new();
    let (_, child) = log.child_without_result(|parent| vec![after(parent)]);
    let other = log.submit(job()).id;
    assert_eq!(log.claim().job, other);
    assert_eq!((log.state(child), log.job(child).attempt), (JobState::Discarded, 0));
    let error = log.job(child).end.error.clone().unwrap();
    assert!(error.contains("retry 2 --force") && error.contains("--wait-for"), "{error}");
}

#[test]
fn only_a_forced_retry_runs_a_job_without_its_result_and_only_until_it_fails() {
    let mut log = TestLog::new();
    let (parent, child) = log.child_without_result(|parent| vec![after(parent)]);
    assert_eq!(log.claim_from(&[], &["h"], 1), []);
    let refused = Err(RetryRefusal::LacksResult { job: child, missing: MissingResult::Absent(parent) });
    assert_eq!(log.resume(child, false), refused);

    assert_eq!(log.resume(child, true), Ok(RetryOutcome::Overrode));
    let lease = log.claim();
    log.fail(lease).unwrap();
    log.wait(5_000).tick();
    let lease = log.claim();
    assert_eq!((lease.job, log.job(child).attempt), (child, 2), "the consent covers all attempts");
    log.fail_with(lease, None, true).unwrap();
    assert_eq!(log.resume(child, false), refused);
}

#[test]
fn a_job_that_only_waits_or_copes_with_a_failure_starts_without_the_result() {
    let waits: fn(JobId) -> Vec<JobOption> = |parent| vec![after(parent), JobOption::WithoutResult(parent)];
    let copes: fn(JobId) -> Vec<JobOption> = |job| vec![JobOption::After { job, if_failed: IfFailed::Run }];
    for (options, is_told) in [(waits, false), (copes, true)] {
        let mut log = TestLog::new();
        let (_, child) = log.child_without_result(options);
        let claimed = log.claim_from(&[], &["h"], 1).remove(0);
        assert_eq!((claimed.id, claimed.parents[0].is_result_missing), (child, is_told));
    }
}

#[test]
fn a_blocked_job_stops_waiting_for_a_result_only_by_force() {
    let mut log = TestLog::new();
    let parent = log.running(job()).job;
    let reads = log.submit_with(job(), vec![after(parent)]).unwrap().id;
    let waits = log.submit_with(job(), vec![after(parent), JobOption::WithoutResult(parent)]).unwrap().id;
    assert_eq!(log.retry(reads), Err(RetryRefusal::AwaitsResult { job: reads, parent }));
    assert_eq!(log.retry(waits), Ok(RetryOutcome::Overrode));
    assert_eq!(log.resume(reads, true), Ok(RetryOutcome::Overrode));
    assert_eq!(log.claim_from(&[], &["h"], 2).len(), 2);
}

#[test]
fn results_that_a_job_can_do_without_leave_room_for_those_that_it_needs() {
    let mut log = TestLog::new();
    let count = PARENT_RESULTS_BYTES_MAX / RESULT_BYTES_MAX + 1;
    let parents = Vec::from_iter((0..count).map(|_| log.running(job())));
    let (needed, others) = parents.split_last().unwrap();
    let optional = others.iter().map(|lease| JobOption::After { job: lease.job, if_failed: IfFailed::Run });
    log.submit_with(job(), optional.chain([after(needed.job)]).collect()).unwrap();
    let acks = parents.iter().map(|lease| Ack::new(lease.job, lease.token, vec![1; RESULT_BYTES_MAX].into()));
    log.apply(Op::Ack(Acks { acks: acks.collect() }));
    while log.tick() > 0 {}
    let claimed = log.claim_from(&[], &["h"], 1).remove(0);
    let missing = claimed.parents.iter().filter(|parent| parent.is_result_missing).map(|parent| parent.id);
    assert_eq!(Vec::from_iter(missing), [others[others.len() - 1].job]);
}

#[test]
fn a_bulk_is_refused_if_the_results_of_its_finished_parents_do_not_fit() {
    let mut log = TestLog::new();
    let count = PARENT_RESULTS_BYTES_MAX / RESULT_BYTES_MAX + 1;
    let leases = Vec::from_iter((0..count).map(|_| log.running(job())));
    let acks = leases.iter().map(|lease| Ack::new(lease.job, lease.token, vec![1; RESULT_BYTES_MAX].into()));
    log.apply(Op::Ack(Acks { acks: acks.collect() }));
    let mut submit = |leases: &[Lease]| {
        let parents: Parents = log.read(leases.iter().map(|lease| lease.job));
        let jobs = leases.iter().map(|lease| (job(), vec![after(lease.job)])).collect();
        log.apply(Op::Submit(Submit {
            read: Some(Readings { parents, ..Readings::default() }),
            ..Submit::with_options(jobs)
        }))
    };
    let missing = MissingResult::TooLarge(leases[count - 1].job);
    assert_eq!(submit(&leases), Reply::Submitted(Err(SubmitRefusal::ResultsTooLarge(missing))));
    assert!(matches!(submit(&leases[1..]), Reply::Submitted(Ok(_))));
}
