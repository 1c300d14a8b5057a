//! The name of a batch is used again after a failure.

use raftdeck_types::Stamp;

use super::*;

impl TestLog {
    /// Runs a job of the batch, which succeeds or fails.
    fn run_in_batch(&mut self, succeeds: bool) -> JobId {
        self.submit_with(job(), vec![JobOption::Batch("nightly".into())]).unwrap();
        self.finish_next(succeeds)
    }

    fn finish_next(&mut self, succeeds: bool) -> JobId {
        let lease = self.claim();
        if succeeds { self.ack(lease, "") } else { self.fail_with(lease, None, true) }.unwrap();
        self.tick();
        lease.job
    }

    /// Submits a job that waits for the batch, and that no claim takes.
    fn report(&mut self) -> JobId {
        let after = JobOption::AfterBatch { batch: "nightly".into(), if_failed: IfFailed::Cancel };
        let report = self.submit_with(NewJob { handler: "report".into(), ..job() }, vec![after]).unwrap().id;
        self.tick();
        report
    }
}

#[test]
fn a_failure_counts_until_a_job_has_learnt_of_it_and_the_next_run_begins() {
    let mut log = TestLog::new();
    log.run_in_batch(false);
    log.wait(86_400_000).run_in_batch(true);
    let monday = [log.report(), log.report()];
    assert_eq!(monday.map(|report| log.state(report)), [JobState::Cancelled; 2]);

    let member = log.run_in_batch(true);
    let tuesday = log.report();
    assert_eq!(log.state(tuesday), JobState::Available);
    assert_eq!(log.job(member).options.batch(), Some("nightly"));
}

#[test]
fn a_retried_job_stays_with_its_run() {
    let mut log = TestLog::new();
    let mondays_job = log.run_in_batch(false);
    let mondays_report = log.report();
    log.run_in_batch(true);
    assert_eq!(log.resume(mondays_report, false), Err(RetryRefusal::BatchFailed { job: mondays_report }));

    log.run_in_batch(false);
    log.resume(mondays_job, false).unwrap();
    assert_eq!(log.resume(mondays_report, false), Ok(RetryOutcome::Blocked));
    log.finish_next(true);
    let tuesdays_report = log.report();
    assert_eq!([mondays_report, tuesdays_report].map(|id| log.state(id)), [JobState::Available, JobState::Cancelled]);
    assert_eq!(log.job(tuesdays_report).cancelled_by().unwrap().to_string(), "batch nightly of queue default");
}

#[test]
fn a_job_that_has_seen_its_batch_complete_can_be_retried_after_a_later_failure() {
    let mut log = TestLog::new();
    log.run_in_batch(true);
    let report = log.report();
    log.cancel(report).unwrap();
    log.run_in_batch(false);
    assert_eq!(log.resume(report, false), Ok(RetryOutcome::Available));
}

#[test]
fn deleting_the_failed_jobs_ends_a_run_unless_it_has_changed_since_the_leader_looked() {
    for (has_changed, expected) in [(false, JobState::Available), (true, JobState::Cancelled)] {
        let mut log = TestLog::new();
        log.run_in_batch(false);
        let purged_runs = Vec::from_iter(log.jobs().failed_run("default", "nightly"));
        if has_changed {
            log.run_in_batch(false);
        }
        let jobs = vec![(job(), vec![JobOption::Batch("nightly".into())])];
        let op = Op::Submit(Submit {
            read: Some(Readings { purged_runs, ..Readings::default() }),
            ..Submit::with_options(jobs)
        });
        let logged = Command::decode(&Command::of(Stamp::ZERO, op, None).encode()).unwrap();
        log.apply(logged.calls[0].clone());
        log.finish_next(true);
        let report = log.report();
        assert_eq!(log.state(report), expected);
    }
}
