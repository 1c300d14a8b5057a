//! Checks of leases: a worker can change a job only with the token of the job's present lease.
//!
//! [`Jobs::check`] decides for heartbeat, ack and fail: the live token is accepted, an exact repeat of the accepted ack
//! or fail gets the first answer again, and every other token is refused with the current state of the job.

use std::fmt;

use raftdeck_types::{JobId, JobState, LeaseToken};
use serde::{Deserialize, Serialize};

use super::Jobs;
use crate::job::{
    end::{Outcome, Settlement},
    event::JobSpan,
};

/// A job under the token of a claim.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Lease {
    pub job: JobId,
    /// The token of the claim that leased the job.
    pub token: LeaseToken,
}

/// An attempt that has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Settled {
    /// The state that followed.
    pub state: JobState,
    /// The same ack or fail had been accepted before; nothing changed.
    pub repeated: bool,
}

/// Why a heartbeat, ack or fail was not accepted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum LeaseRefusal {
    /// The token is not the one that holds the job.
    #[error("stale lease: job {job} {standing}{}", .standing.not(*.token))]
    StaleLease { job: JobId, token: LeaseToken, standing: Standing },
    #[error("there is no job {job}")]
    UnknownJob { job: JobId },
}

/// The state of a job, for the holder of a stale lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Standing {
    Leased(LeaseToken),
    NotLeased(JobState),
    /// This very lease was settled by another ack or fail, and the job got this state.
    SettledOtherwise(JobState),
    /// So long ago that only the state database has the state.
    FinishedLongAgo,
}

impl Standing {
    fn not(self, shown: LeaseToken) -> String {
        match self {
            Self::Leased(_) => format!(", not {shown}"),
            Self::NotLeased(_) | Self::SettledOtherwise(_) | Self::FinishedLongAgo => String::new(),
        }
    }
}

impl fmt::Display for Standing {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Leased(token) => write!(f, "is leased under token {token}"),
            Self::NotLeased(state) => write!(f, "is {state}"),
            Self::SettledOtherwise(state) => write!(f, "became {state} by another answer under the same token"),
            Self::FinishedLongAgo => write!(f, "finished long ago"),
        }
    }
}

/// The result of checking a token.
pub(crate) enum Check {
    /// The job is leased under this token.
    Live,
    /// The last ack or fail that was accepted for the job had this token.
    Settled(Settlement),
}

impl Jobs {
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

    /// The refusal of a lease that does not hold its job.
    pub(crate) fn stale(&self, Lease { job, token }: Lease) -> LeaseRefusal {
        let standing = match (self.live.get(&job), self.recents.get(job)) {
            (Some(held), _) => match &held.lease {
                Some(live) => Standing::Leased(live.token),
                None => Standing::NotLeased(held.state),
            },
            (None, Some(recent)) => Standing::NotLeased(recent.state),
            (None, None) if self.was_made(job) => Standing::FinishedLongAgo,
            (None, None) => return LeaseRefusal::UnknownJob { job },
        };
        LeaseRefusal::StaleLease { job, token, standing }
    }
}

impl Settlement {
    /// The answer to a further ack or fail under a settled lease: the first answer, if it says the same.
    pub(crate) fn repeat(self, lease: Lease, outcome: Outcome, digest: u64) -> Result<Settled, LeaseRefusal> {
        if (self.outcome, self.digest) == (outcome, digest) {
            return Ok(Settled { state: self.state, repeated: true });
        }
        let Lease { job, token } = lease;
        Err(LeaseRefusal::StaleLease { job, token, standing: Standing::SettledOtherwise(self.state) })
    }
}

/// The jobs that a batch of acks or failures settled, without repeats and refusals.
pub(crate) fn settled_span(
    jobs: impl Iterator<Item = JobId>,
    settled: &[Result<Settled, LeaseRefusal>],
) -> Option<JobSpan> {
    let new = jobs.zip(settled).filter(|(_, settled)| settled.is_ok_and(|settled| !settled.repeated));
    JobSpan::of(new.map(|(job, _)| job))
}
