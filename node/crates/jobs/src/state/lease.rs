//! Lease checks: a worker can only change a job with the token of the job's current lease.
//!
//! Heartbeat, ack and fail all use [`Jobs::check`]. The current token is accepted. An exact repeat of an accepted ack
//! or fail gets the original reply. Any other token is refused, and the refusal reports the job's current state.

use std::fmt;

use raftdeck_types::{JobId, JobState, LeaseToken};
use serde::{Deserialize, Serialize};

use super::Jobs;
use crate::job::{
    end::{Outcome, Settlement},
    event::JobSpan,
};

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Lease {
    pub job: JobId,
    /// The token of the claim that leased the job.
    pub token: LeaseToken,
}

/// The outcome of ending an attempt.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Settled {
    /// The job's resulting state.
    pub state: JobState,
    /// True if the same ack or fail had already been accepted, so nothing changed.
    pub repeated: bool,
}

/// Why a heartbeat, ack or fail was not accepted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum LeaseRefusal {
    /// The token is not the job's current token.
    #[error("stale lease: job {job} {status}{}", .status.not(*.token))]
    StaleLease { job: JobId, token: LeaseToken, status: LeaseStatus },
    #[error("there is no job {job}")]
    UnknownJob { job: JobId },
}

/// The state of a job, as reported to the holder of a stale lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum LeaseStatus {
    Leased(LeaseToken),
    NotLeased(JobState),
    /// A different ack or fail with the same token has already ended the lease, and left the job in this state.
    SettledOtherwise(JobState),
    /// The job finished so long ago that only the state database knows its state.
    FinishedLongAgo,
}

impl LeaseStatus {
    /// Returns the end of the error message. It names the stale token if the job is leased under another one.
    fn not(self, shown: LeaseToken) -> String {
        match self {
            Self::Leased(_) => format!(", not {shown}"),
            Self::NotLeased(_) | Self::SettledOtherwise(_) | Self::FinishedLongAgo => String::new(),
        }
    }
}

impl fmt::Display for LeaseStatus {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Leased(token) => write!(f, "is leased under token {token}"),
            Self::NotLeased(state) => write!(f, "is {state}"),
            Self::SettledOtherwise(state) => write!(f, "became {state} by another answer under the same token"),
            Self::FinishedLongAgo => write!(f, "finished long ago"),
        }
    }
}

/// The result of checking a token that the job recognises.
pub(crate) enum Check {
    /// The job is leased under this token.
    Live,
    /// The last ack or fail that was accepted for the job had this token.
    Settled(Settlement),
}

impl Jobs {
    /// Checks a token against the job's current lease, and against its last accepted ack or fail.
    pub(crate) fn check(&self, lease: Lease) -> Result<Check, LeaseRefusal> {
        let (held_under, settled) = match self.live.get(&lease.job) {
            Some(held) => (held.lease.as_ref().map(|live| live.token), held.end.settled),
            None => (None, self.recents.get(lease.job).and_then(|recent| recent.settled)),
        };
        if held_under == Some(lease.token) {
            return Ok(Check::Live);
        }
        match settled {
            Some(settled) if settled.token == lease.token => Ok(Check::Settled(settled)),
            Some(_) | None => Err(self.stale(lease)),
        }
    }

    /// Builds the refusal for a lease that is not the job's current lease.
    pub(crate) fn stale(&self, Lease { job, token }: Lease) -> LeaseRefusal {
        let status = match (self.live.get(&job), self.recents.get(job)) {
            (Some(held), _) => match &held.lease {
                Some(live) => LeaseStatus::Leased(live.token),
                None => LeaseStatus::NotLeased(held.state),
            },
            (None, Some(recent)) => LeaseStatus::NotLeased(recent.state),
            (None, None) if self.was_submitted(job) => LeaseStatus::FinishedLongAgo,
            (None, None) => return LeaseRefusal::UnknownJob { job },
        };
        LeaseRefusal::StaleLease { job, token, status }
    }
}

impl Settlement {
    /// Answers another ack or fail for a settled lease. An exact repeat gets the original reply. Others are refused.
    pub(crate) fn repeat(self, lease: Lease, outcome: Outcome, digest: u64) -> Result<Settled, LeaseRefusal> {
        let first = if self.outcome == Outcome::AckAfterCancel { Outcome::Ack } else { self.outcome };
        if (first, self.digest) == (outcome, digest) {
            return Ok(Settled { state: self.state, repeated: true });
        }
        let Lease { job, token } = lease;
        Err(LeaseRefusal::StaleLease { job, token, status: LeaseStatus::SettledOtherwise(self.state) })
    }
}

/// Returns the jobs that a batch of acks or failures has settled, ignoring repeats and refusals.
pub(crate) fn settled_span(
    jobs: impl Iterator<Item = JobId>,
    settled: &[Result<Settled, LeaseRefusal>],
) -> Option<JobSpan> {
    let new = jobs.zip(settled).filter(|(_, settled)| settled.is_ok_and(|settled| !settled.repeated));
    JobSpan::of(new.map(|(job, _)| job))
}
