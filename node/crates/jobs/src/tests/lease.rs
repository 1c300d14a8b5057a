//! Leases: tokens, the end of an attempt, and repeated requests.

use super::*;
use crate::LeaseStatus;

#[test]
fn a_wrong_token_is_stale_and_changes_nothing() {
    let mut log = TestLog::new();
    let lease = log.running(job());
    let hash = log.machine.state_hash();
    let wrong = Lease { token: LeaseToken(41), ..lease };
    let message = "stale lease: job 1 is leased under token 2, not 41";
    assert_eq!(log.ack(wrong, "").unwrap_err().to_string(), message);
    assert_eq!(log.fail(wrong).unwrap_err().to_string(), message);
    assert_eq!(log.heartbeat(wrong).unwrap_err().to_string(), message);
    assert_eq!(log.machine.state_hash(), hash);
    let unknown = Lease { job: JobId(7), ..lease };
    assert_eq!(log.ack(unknown, ""), Err(LeaseRefusal::UnknownJob { job: JobId(7) }));
}

#[test]
fn a_heartbeat_for_a_finished_job_is_refused_with_its_state() {
    let mut log = TestLog::new();
    let lease = log.running(job());
    log.ack(lease, "").unwrap();
    assert_eq!(log.heartbeat(lease).unwrap_err().to_string(), "stale lease: job 1 is completed");
}

#[test]
fn the_worker_that_lost_its_lease_cannot_ack_the_next_attempt() {
    let mut log = TestLog::new();
    let old = log.running(job());
    log.wait(30_000).tick();
    assert_eq!(log.ack(old, "").unwrap_err().to_string(), "stale lease: job 1 is retryable");
    log.wait(5000).tick();
    let new = log.claim();
    assert!(new.token > old.token);
    let status = LeaseStatus::Leased(new.token);
    let refusal = Err(LeaseRefusal::StaleLease { job: old.job, token: old.token, status });
    assert_eq!(log.ack(old, ""), refusal);
    assert_eq!(log.ack(new, ""), settled(JobState::Completed, false));
}

#[test]
fn a_different_ack_or_fail_under_a_settled_lease_is_refused() {
    let mut log = TestLog::new();
    let lease = log.running(job());
    log.ack(lease, "out").unwrap();
    let message = "stale lease: job 1 became completed by another answer under the same token";
    assert_eq!(log.ack(lease, "else").unwrap_err().to_string(), message);
    assert_eq!(log.fail(lease).unwrap_err().to_string(), message);
}
