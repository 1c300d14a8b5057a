//! Reads a job's attempts from its history.

use raftdeck_shared::wire::{Job, JobEvent, JobState};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    Completed,
    LeaseExpired,
    Failed,
    /// The job was cancelled or given back.
    Withdrawn,
}

#[derive(Clone, Copy, Debug)]
pub struct End<'a> {
    pub at_ms: u64,
    pub outcome: Outcome,
    /// `None` if we know the job only from a list, which has no histories.
    pub event: Option<&'a JobEvent>,
    /// Whether the job was discarded after this attempt.
    pub was_last: bool,
}

#[derive(Clone, Copy, Debug)]
pub struct Attempt<'a> {
    pub number: u32,
    pub worker: &'a str,
    /// The log index of the claim.
    pub index: u64,
    pub token: u64,
    pub start_ms: u64,
    /// `None` while it runs.
    pub end: Option<End<'a>>,
}

/// Returns the attempts that the job's history still has, oldest first.
pub fn of_history(job: &Job) -> Vec<Attempt<'_>> {
    let claims = Vec::from_iter(job.history.iter().enumerate().filter(|(_, event)| event.what == "claimed"));
    // A token is the index of its claim. After a restore, it continues above the tokens of the old cluster.
    let last_token = job.token.or(job.completed_token);
    let offset = last_token.zip(claims.last()).map_or(0, |(token, (_, claim))| token.saturating_sub(claim.index));
    let mut all = Vec::new();
    for (position, claim) in claims {
        let mut later = job.history[position + 1..].iter().filter(|event| event.what != "cancel_requested");
        let event = later.next();
        let was_last = later.next().is_some_and(|event| event.what == "discarded");
        let end = event.map(|event| End { at_ms: event.at_ms, outcome: outcome(event), event: Some(event), was_last });
        let JobEvent { attempt: number, index, at_ms: start_ms, .. } = *claim;
        all.push(Attempt { number, worker: &claim.note, index, token: index + offset, start_ms, end });
    }
    all
}

/// Returns the last attempt of a job from a list, if the list names its token.
pub(super) fn of_row(job: &Job) -> Option<Attempt<'_>> {
    let token = job.token.or(job.completed_token)?;
    let outcome = if job.state() == JobState::Completed { Outcome::Completed } else { Outcome::Failed };
    let end = job.ended_at_ms.map(|at_ms| End { at_ms, outcome, event: None, was_last: false });
    Some(Attempt { number: job.attempt, worker: &job.worker, index: token, token, start_ms: job.started_at_ms?, end })
}

fn outcome(event: &JobEvent) -> Outcome {
    match &*event.what {
        "completed" => Outcome::Completed,
        "lease_expired" => Outcome::LeaseExpired,
        "failed" | "timed_out" => Outcome::Failed,
        _ => Outcome::Withdrawn,
    }
}
