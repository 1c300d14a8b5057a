//! Keeps apart the jobs that may have killed a worker, so that the guilty one uses up only its own attempts.
//!
//! A job is a suspect if its last attempt ended with a lost lease. Mostly a machine has failed, so suspects still run side by side.
//! One that has lost two workers in a row, or has no further attempt, runs without any other suspect. After two losses, it also runs
//! without jobs in their last attempt, which a crash would discard. The Python package has the same rule in `leases.py`.

use std::{sync::Arc, time::Duration};

use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::JobError;
use crate::wire::ClaimedJob;

/// How long a suspect waits in the cluster if it cannot run here now.
const SNOOZE: Duration = Duration::from_secs(1);

/// More than a worker has jobs. A suspect takes one of these places, or all.
const PLACES: u32 = 1 << 24;

pub(super) struct Suspects {
    among_suspects: Arc<Semaphore>,
    among_last_attempts: Arc<Semaphore>,
}

impl Suspects {
    pub(super) fn new() -> Suspects {
        let places = || Arc::new(Semaphore::new(PLACES as usize));
        Suspects { among_suspects: places(), among_last_attempts: places() }
    }

    /// Returns what the job holds until it is settled, or the outcome with which it is given back.
    pub(super) fn admit(&self, job: &ClaimedJob) -> Result<Vec<OwnedSemaphorePermit>, JobError> {
        let take = |semaphore: &Arc<Semaphore>, places| {
            Arc::clone(semaphore).try_acquire_many_owned(places).map_err(|_| JobError::Snooze(SNOOZE))
        };
        let is_last_attempt = job.attempt >= job.max_attempts;
        Ok(match job.lost_attempts {
            0 if is_last_attempt => vec![take(&self.among_last_attempts, 1)?],
            0 => Vec::new(),
            1 if is_last_attempt => vec![take(&self.among_suspects, PLACES)?],
            1 => vec![take(&self.among_suspects, 1)?],
            _ => vec![take(&self.among_suspects, PLACES)?, take(&self.among_last_attempts, PLACES)?],
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_suspect_runs_without_others_after_two_losses_or_in_its_last_attempt() {
        let job = |lost_attempts, attempt| ClaimedJob { lost_attempts, attempt, max_attempts: 5, ..Default::default() };
        let suspects = Suspects::new();
        for (running, next, may_join) in [
            (job(1, 2), job(1, 2), true),
            (job(2, 3), job(0, 4), true),
            (job(2, 3), job(0, 5), false),
            (job(0, 5), job(2, 3), false),
            (job(0, 5), job(0, 5), true),
            (job(1, 2), job(0, 5), true),
            (job(2, 3), job(1, 2), false),
            (job(1, 2), job(2, 3), false),
            (job(1, 2), job(1, 5), false),
        ] {
            let held = suspects.admit(&running);
            assert!(held.is_ok());
            assert_eq!(suspects.admit(&next).is_ok(), may_join, "{running:?} and {next:?}");
        }
    }
}
