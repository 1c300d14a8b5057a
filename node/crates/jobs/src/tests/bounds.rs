//! Limits: jobs that are no longer in memory, and extreme values in entries.

use raftdeck_types::{LogTime, Millis};

use super::*;
use crate::{LeaseStatus, Name};

#[test]
fn jobs_that_finished_long_ago_are_reported_as_such() {
    let mut log = TestLog::with_bounds(|bounds| bounds.recent_max = 2);
    let leases: Vec<_> = (0..3).map(|_| log.running(job())).collect();
    for &lease in &leases {
        log.ack(lease, "").unwrap();
    }
    assert!(log.jobs().job(leases[0].job).is_some(), "the job is still in memory, but replies must not depend on that");
    let Lease { job, token } = leases[0];
    let status = LeaseStatus::FinishedLongAgo;
    assert_eq!(log.ack(leases[0], ""), Err(LeaseRefusal::StaleLease { job, token, status }));
    assert_eq!(log.cancel(job), Ok(CancelOutcome::AlreadyFinished { state: None }));
    assert!(log.ack(leases[1], "").unwrap().repeated);
}

#[test]
fn extreme_numbers_do_not_overflow() {
    let mut log = TestLog::new();
    log.stamp_ms = u64::MAX - 1;
    let extreme = NewJob {
        priority: u8::MAX,
        delay_ms: Millis::MAX,
        run_at_ms: Some(LogTime::MAX),
        max_attempts: u32::MAX,
        timeout_ms: Some(Millis::MAX),
        ..job()
    };
    log.submit(extreme.clone());
    log.submit(NewJob { max_attempts: 0, delay_ms: Millis::ZERO, run_at_ms: None, ..extreme });
    let op = Op::Claim(Claim {
        worker: Name::default(),
        queues: vec![Name::default(); 3],
        handlers: vec!["h".into(), Name::default()],
        max_jobs: u32::MAX,
        lease_ms: Millis::MAX,
        round_robin: false,
        terms: Default::default(),
    });
    assert_eq!(log.apply(op), Reply::Claimed(vec![]));
    let lease = log.claim();
    assert_eq!(log.fail_with(lease, Some(u64::MAX), false).unwrap().state, JobState::Discarded);
    log.stamp_ms = u64::MAX;
    assert_eq!(log.tick(), 1);
    assert_eq!(log.claim().job, JobId(1));
    assert_eq!(log.tick(), 2, "the lease and the backoff after it have ended");
}
