//! Batches, fairness, expiry and snoozing.

use raftdeck_types::{LogTime, Millis};

use super::*;

fn after_batch(log: &mut TestLog, if_failed: IfFailed) -> Result<JobId, SubmitRefusal> {
    let job = NewJob { handler: "then".into(), ..job() };
    log.submit_with(job, vec![JobOption::AfterBatch { batch: "b".into(), if_failed }]).map(|job| job.id)
}

fn running_in_batch(log: &mut TestLog) -> Lease {
    log.submit_with(job(), vec![JobOption::Batch("b".into())]).unwrap();
    log.claim()
}

#[test]
fn a_record_that_ends_inside_its_options_is_not_a_job_without_options() {
    let mut log = TestLog::new();
    let id = log.submit_with(job(), vec![JobOption::Batch("b".into())]).unwrap().id;
    let record = log.job(id).encode();
    assert_eq!(&Job::decode(&record).unwrap(), log.job(id));
    Job::decode(&record[..record.len() - 1]).unwrap_err();
}

#[test]
fn a_job_runs_after_all_jobs_of_its_batch() {
    let mut log = TestLog::new();
    assert!(matches!(after_batch(&mut log, IfFailed::Cancel), Err(SubmitRefusal::UnknownBatch { .. })));
    let first = running_in_batch(&mut log);
    let then = after_batch(&mut log, IfFailed::Cancel).unwrap();
    let added_later = running_in_batch(&mut log);
    log.ack(first, "").unwrap();
    assert_eq!(log.state(then), JobState::Blocked);
    log.ack(added_later, "").unwrap();
    assert_eq!(log.state(then), JobState::Available);
}

#[test]
fn a_batch_remembers_that_it_has_failed() {
    let mut log = TestLog::new();
    let lease = running_in_batch(&mut log);
    log.fail_with(lease, None, true).unwrap();
    let jobs = [IfFailed::Cancel, IfFailed::Run, IfFailed::Only].map(|policy| after_batch(&mut log, policy).unwrap());
    assert_eq!(jobs.map(|job| log.state(job)), [JobState::Cancelled, JobState::Available, JobState::Available]);
}

#[test]
fn keys_take_turns_by_their_weights() {
    let mut log = TestLog::new();
    let mut order = String::new();
    for (key, weight) in [("a", 1), ("b", 3)] {
        let options = vec![JobOption::Key(key.into()), JobOption::Weight { weight, turn: 0 }];
        log.apply(Op::Submit(Submit::with_options(vec![(job(), options); 100])));
        for _ in 0..8 {
            let lease = log.claim();
            order += log.job(lease.job).options.key().unwrap();
            log.ack(lease, "").unwrap();
        }
    }
    assert_eq!(order, "aaaaaaaabbabbbab");
}

#[test]
fn a_job_that_does_not_start_in_time_is_discarded() {
    let mut log = TestLog::new();
    let jobs = [10, 10, 20]
        .map(|after_ms| log.submit_with(job(), vec![JobOption::Expires { after_ms: Millis(after_ms) }]).unwrap().id);
    log.claim();
    assert_eq!(log.wait(10).tick(), 1);
    assert_eq!(log.wait(10).claim_from(&[], &["h"], 1), [], "a claim does not wait for the tick");
    assert_eq!(jobs.map(|job| log.state(job)), [JobState::Running, JobState::Discarded, JobState::Discarded]);
}

#[test]
fn a_snoozed_job_keeps_its_attempts_and_its_place_in_its_key() {
    let mut log = TestLog::new();
    let jobs = [(); 2].map(|()| log.submit_with(job(), vec![JobOption::Key("k".into())]).unwrap().id);
    let leases = vec![log.claim()];
    log.apply(Op::Release(Release { leases, delay_ms: Millis(100), misfit: None }));
    assert_eq!(log.claim_from(&[], &["h"], 1), []);
    log.wait(100).tick();
    assert_eq!((log.claim().job, log.job(jobs[0]).attempt), (jobs[0], 1));
}

#[test]
fn urgent_jobs_do_not_push_a_new_key_behind_a_backlog() {
    let mut log = TestLog::new();
    let mut last = 0;
    for (key, priority, runs) in [("backlog", 5, 0), ("urgent", 0, 10), ("new", 5, 2)] {
        let options = vec![JobOption::Key(key.into()), JobOption::Weight { weight: 1, turn: 0 }];
        log.apply(Op::Submit(Submit::with_options(vec![(NewJob { priority, ..job() }, options); 10])));
        for _ in 0..runs {
            let lease = log.claim();
            log.ack(lease, "").unwrap();
            last = lease.job.0;
        }
    }
    assert_eq!(last, 21);
}

#[test]
fn replaced_work_has_its_own_labels_and_expiry() {
    let mut log = TestLog::new();
    let unique = JobOption::Unique(Unique { key: "u".into(), until: Until::Finished, if_exists: IfExists::Replace });
    let mut options = vec![unique, JobOption::Expires { after_ms: Millis(10) }];
    let id = log.submit_with(job(), options.clone()).unwrap().id;
    options.push(JobOption::Needs("gpu".into()));
    log.wait(8).submit_with(job(), options).unwrap();
    assert_eq!(
        (log.job(id).expires_at_ms(), log.job(id).options.needs().count()),
        (Some(LogTime(log.stamp_ms + 10)), 1)
    );
}

#[test]
fn a_conflict_in_a_bulk_names_the_unique_job_that_the_key_led_to() {
    let mut log = TestLog::new();
    let unique =
        vec![JobOption::Unique(Unique { key: "u".into(), until: Until::Finished, if_exists: IfExists::Return })];
    let job = log.submit_with(job(), unique.clone()).unwrap().id;
    let reply = log.apply(Op::Submit(Submit::with_options(vec![(keyed("k"), unique), (keyed("k"), Vec::new())])));
    assert_eq!(reply, Reply::Submitted(Err(SubmitRefusal::KeyConflict { key: "k".into(), job })));
}
