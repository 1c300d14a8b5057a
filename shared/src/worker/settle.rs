//! Reports to the cluster how a job ended.
//!
//! The report is retried until the cluster replies or the lease expires. This is safe, because a token allows only one
//! settlement and the cluster gives a duplicate the same answer. An invalid report would be refused on
//! every attempt at the job, so we fail the job without a retry and record the refusal as its error.

use std::time::Duration;

use raftdeck_types::{
    Millis,
    limits::{ERROR_BYTES_MAX, RETRY_MS_MAX},
};
use tokio::time::Instant;
use tonic::Code;
use tracing::{debug, info, warn};

use super::{
    backoff::Backoff,
    lease::Stop,
    outcome::{JobError, Outcome},
};
use crate::{
    client::{Client, ClientError, only_outcome},
    cluster_time,
    tasks::MISFIT_DELAY_MS,
    wire,
};

enum Report {
    Ack(wire::Ack),
    Fail(wire::Failure),
    /// The attempt does not count.
    Release {
        delay_ms: u64,
    },
    Misfit(String),
}

/// Acks, fails or releases a job using its lease token. Does nothing if the lease was lost.
pub(super) async fn settle(client: &Client, job: &wire::ClaimedJob, outcome: Outcome, until: Instant) {
    let lease = wire::LeaseRef { job: job.id, token: job.token };
    let failure = |error: String| wire::Failure {
        lease: Some(lease),
        error: error[..error.floor_char_boundary(ERROR_BYTES_MAX)].to_owned(),
        retry_after_ms: None,
        non_retryable: false,
    };
    let ms = |delay: Duration| Millis::from(delay).min(RETRY_MS_MAX).0;
    let mut report = match outcome {
        Ok(result) => Report::Ack(wire::Ack::of(Some(lease), result)),
        Err(JobError::NoResult(why)) => Report::Ack(wire::Ack::without_result(Some(lease), &why)),
        Err(JobError::Retry(error)) => Report::Fail(failure(error)),
        Err(JobError::RetryAfter(error, delay)) => {
            Report::Fail(wire::Failure { retry_after_ms: Some(ms(delay)), ..failure(error) })
        }
        Err(JobError::Discard(error)) => Report::Fail(wire::Failure { non_retryable: true, ..failure(error) }),
        Err(JobError::Snooze(delay)) => Report::Release { delay_ms: ms(delay) },
        Err(JobError::Misfit(why)) => {
            warn!(job = job.id, handler = job.handler, "given back, because its arguments do not fit");
            Report::Misfit(if why.is_empty() { "its arguments do not fit".into() } else { why })
        }
        Err(JobError::TimedOut(limit)) => Report::Fail(failure(format!("timed out after {} ms", limit.as_millis()))),
        // The cluster already knows about the cancellation, and records this failure as a cancelled job.
        Err(JobError::Stopped(Stop::Cancelled)) => {
            Report::Fail(wire::Failure { non_retryable: true, ..failure("cancelled".into()) })
        }
        Err(JobError::Stopped(Stop::Shutdown)) => Report::Release { delay_ms: 0 },
        Err(JobError::Stopped(stop @ (Stop::Lost | Stop::Unrenewed))) => {
            return warn!(
                job = job.id,
                attempt = job.attempt,
                ?stop,
                "stopped because its lease was lost; not settled"
            );
        }
    };
    if let Report::Ack(wire::Ack { result: why, lacks_result: true, .. }) = &report {
        // The further lines are the end of the job's output, which does not belong in a log.
        let why = String::from_utf8_lossy(why);
        warn!(job = job.id, handler = job.handler, "completes with {}", why.lines().next().unwrap_or_default());
    }
    let mut backoff = Backoff::new("settling a job");
    // Whether we have already replaced a refused report with a failure. We only do that once.
    let mut is_replaced = false;
    loop {
        let left = cluster_time::until(until);
        if left.is_zero() {
            return warn!(job = job.id, attempt = job.attempt, "not settled before its lease ended");
        }
        let answer = match &report {
            Report::Ack(ack) => client.ack_all(vec![ack.clone()], left).await.and_then(only_outcome),
            Report::Fail(failure) => client.fail(failure.clone(), left).await,
            Report::Release { delay_ms } => client.release(lease, *delay_ms, left).await,
            Report::Misfit(why) => {
                let request = wire::ReleaseRequest {
                    leases: vec![lease],
                    delay_ms: MISFIT_DELAY_MS,
                    misfit: why.clone(),
                    session: None,
                };
                client.call(request, left).await.and_then(|reply| only_outcome(reply.settled))
            }
        };
        match answer {
            Ok(settled) if settled.refused.is_empty() => {
                return debug!(job = job.id, attempt = job.attempt, state = ?settled.state(), "settled");
            }
            Ok(settled) => {
                return info!(job = job.id, attempt = job.attempt, "settlement refused: {}", settled.refused);
            }
            Err(ClientError::Refused { code: Code::InvalidArgument, message }) => {
                warn!(job = job.id, attempt = job.attempt, "settlement refused: {message}");
                if is_replaced {
                    return;
                }
                is_replaced = true;
                report = Report::Fail(wire::Failure { non_retryable: true, ..failure(message) });
            }
            Err(error) => backoff.failed(&error).await,
        }
    }
}
