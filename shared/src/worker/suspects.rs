//! Implements [`Options::isolate`](super::Options::isolate). Jobs that may have crashed a worker are started one at a
//! time, so that the culprit uses up only its own attempts.
//!
//! A job is a suspect if its previous attempt lost its lease. The usual cause is a machine failure, so suspects
//! normally still run concurrently. But a suspect does not run with other suspects if it has lost two workers in a row
//! or is on its last attempt. After two losses, it also does not run with any job on its last attempt, which a crash
//! would discard. The Python package implements the same rule in `isolation.py`.

use std::{
    sync::{Arc, Mutex, Weak},
    time::{Duration, Instant},
};

use super::{Job, JobError};
use crate::wire::ClaimedJob;

/// A job stops excluding other jobs once it has run this long.
const ALONE_FOR: Duration = Duration::from_secs(10);

const SNOOZE_MIN: Duration = Duration::from_secs(1);

/// The step that records the last attempt in which the job had to wait.
const WAITED_STEP: &str = "raftdeck-isolated";

/// What we remember about an admitted job.
pub(super) struct Record {
    /// The number of attempts in a row that lost their lease.
    losses: u32,
    is_last_attempt: bool,
    admitted_at: Instant,
}

impl Record {
    /// Returns true if the two jobs must not run at the same time, by the rules in the module header.
    fn excludes(&self, other: &Record) -> bool {
        let (lesser, suspect) = if self.losses < other.losses { (self, other) } else { (other, self) };
        match lesser.losses {
            0 => suspect.losses > 1 && lesser.is_last_attempt,
            _ => suspect.losses > 1 || suspect.is_last_attempt || lesser.is_last_attempt,
        }
    }
}

#[derive(Default)]
pub(super) struct Suspects {
    running: Mutex<Vec<Weak<Record>>>,
}

impl Suspects {
    /// Admits a job and returns a guard to hold until it is settled. If the job must wait, returns a snooze instead.
    pub(super) fn admit(&self, job: &ClaimedJob, now: Instant) -> Result<Arc<Record>, JobError> {
        let record =
            Record { losses: job.lost_attempts, is_last_attempt: job.attempt >= job.max_attempts, admitted_at: now };
        let mut running = self.running.lock().expect("no holder panics");
        running.retain(|other| other.upgrade().is_some_and(|other| now - other.admitted_at < ALONE_FOR));
        if let Some(other) = running.iter().filter_map(Weak::upgrade).find(|other| record.excludes(other)) {
            // Each snooze adds an event to the job's short history, so make them progressively longer.
            let age = now - other.admitted_at;
            return Err(JobError::Snooze(age.min(ALONE_FOR.saturating_sub(age)).max(SNOOZE_MIN)));
        }
        let record = Arc::new(record);
        running.push(Arc::downgrade(&record));
        Ok(record)
    }
}

/// Writes to the job's log why it is waiting, once per attempt.
pub(super) fn explain(job: &Job) {
    let attempt = job.attempt.to_string();
    if !job.steps.iter().any(|step| step.name == WAITED_STEP && step.value == attempt) {
        job.finish_step(WAITED_STEP, attempt.into());
        job.log("isolation: it waits, because this job or a running one may have crashed a worker");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_suspect_starts_without_others_after_two_losses_or_in_its_last_attempt() {
        let job = |lost_attempts, attempt| ClaimedJob { lost_attempts, attempt, max_attempts: 5, ..Default::default() };
        let suspects = Suspects::default();
        let now = Instant::now();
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
            let held = suspects.admit(&running, now);
            assert!(held.is_ok());
            assert_eq!(suspects.admit(&next, now).is_ok(), may_join, "{running:?} and {next:?}");
            assert!(suspects.admit(&next, now + ALONE_FOR).is_ok());
        }
    }
}
