//! Counts the jobs that depend on the selected jobs, directly or transitively.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use raftdeck_jobs::JobState;
use raftdeck_shared::{
    client::{BulkAction, Client},
    query::Query,
    wire::{Job, ListRequest},
};

use super::{
    by_id::{self, JobLookup},
    selection::Selection,
};
use crate::{
    command::execute::Outcome,
    connect::{CALL_TIMEOUT, Target},
    failure::Failure,
};

/// Timeout for the count. It also bounds the number of jobs that we read.
const COUNT_TIMEOUT: Duration = Duration::from_secs(2);
const PAGE_JOBS: u32 = 1000;

/// Maximum time by which we assume our clock may lag behind the nodes' clocks.
const CLOCK_SKEW_MAX: Duration = Duration::from_secs(600);

#[derive(Clone, Copy, Debug)]
pub(crate) enum Dependents {
    Counted {
        jobs: usize,
        /// How many of these jobs have expired.
        expired: usize,
    },
    /// There are too many jobs to read, or a group does not answer.
    Unknown,
}

impl Dependents {
    const NONE: Dependents = Dependents::Counted { jobs: 0, expired: 0 };

    /// Returns a sentence about what happens to the dependents if the selected jobs are cancelled.
    pub(crate) fn describe_cancellation(self) -> String {
        let effect = "cancelled too, unless submitted with --if-failed run or only";
        match self {
            Dependents::Counted { jobs: 0, .. } => "No other job depends on them.".to_owned(),
            Dependents::Counted { jobs, .. } => format!("{}: {effect}.", raftdeck_text::count(jobs, "dependent job")),
            Dependents::Unknown => format!("Dependent jobs could not be counted: they are {effect}."),
        }
    }

    /// Appends the number of dependents, if any, to the outcome of a cancellation.
    pub(crate) fn add_to(self, mut outcome: Outcome) -> Outcome {
        if matches!(self, Dependents::Counted { jobs: 1.., .. }) && !outcome.text.is_empty() {
            outcome.text += &format!("\n{}", self.describe_cancellation());
        }
        outcome
    }
}

/// Counts the dependents that the action affects: blocked jobs for a cancel or terminate, and cancelled jobs for a
/// retry.
pub(crate) async fn count(selection: &Selection, action: BulkAction, target: &Target) -> Dependents {
    if !matches!(action, BulkAction::Cancel | BulkAction::Terminate | BulkAction::Retry) {
        return Dependents::NONE;
    }
    match tokio::time::timeout(COUNT_TIMEOUT, read_and_count(selection, action, target)).await {
        Ok(Ok(dependents)) => dependents,
        Ok(Err(_)) | Err(_) => Dependents::Unknown,
    }
}

/// Reads the selected jobs (`parents`) and all jobs that might depend on them (`candidates`), and counts the candidates
/// that really do.
async fn read_and_count(selection: &Selection, action: BulkAction, target: &Target) -> Result<Dependents, Failure> {
    let client = target.client()?.interactive(|_| {});
    let is_retry = action == BulkAction::Retry;
    // Start with the jobs that were selected by id. Cancelling a job that has already finished affects no dependents.
    let mut parents = Vec::new();
    for found in by_id::look_up(&client, &selection.ids).await? {
        if let JobLookup::Job(job) = found
            && (is_retry || job.finished_at_ms.is_none())
        {
            parents.push(*job);
        }
    }
    if selection.is_by_id() && !is_retry && parents.iter().all(|job| job.dependents.is_empty()) {
        return Ok(Dependents::NONE);
    }
    // A retry can revive jobs that a failed parent cancelled. A cancellation affects jobs that are still blocked.
    let state = if is_retry { JobState::Cancelled } else { JobState::Blocked };
    let mut query = Query::default().in_states(&[state]);
    let now_ms = raftdeck_text::now_ms();
    if is_retry && selection.is_by_id() {
        // A parent cannot have cancelled a job before it was submitted itself, so we can skip most of a long history.
        let Some(oldest_ms) = parents.iter().map(|job| job.submitted_at_ms).min() else { return Ok(Dependents::NONE) };
        query = query.newer_than(Duration::from_millis(now_ms.saturating_sub(oldest_ms)) + CLOCK_SKEW_MAX);
    }
    let mut candidates = list(&client, &query).await?;
    candidates.retain(|job| !is_retry || !job.cancelled_by.is_empty());
    // Listing the jobs that match a filter can be slow, so only do it if there are any candidates.
    if !selection.is_by_id() && !candidates.is_empty() {
        parents = list(&client, &selection.query(action)?).await?;
    }
    let found = descendants(&parents, &candidates);
    let expired = found.iter().filter(|job| job.expires_at_ms.is_some_and(|at_ms| at_ms <= now_ms)).count();
    Ok(Dependents::Counted { jobs: found.len(), expired })
}

/// Reads all pages of the jobs that match `query`.
async fn list(client: &Client, query: &Query) -> Result<Vec<Job>, Failure> {
    let mut request = ListRequest {
        query: query.to_string(),
        limit: PAGE_JOBS,
        allow_empty: true,
        before_ms: Some(0),
        ..ListRequest::default()
    };
    let mut jobs = Vec::new();
    loop {
        let page = client.list(request.clone(), CALL_TIMEOUT).await?;
        jobs.extend(page.jobs);
        if !page.more {
            return Ok(jobs);
        }
        request.before_id = page.next_before;
        request.before_ms = page.next_before_ms;
    }
}

/// Returns the candidates that wait for any of `parents`, directly or transitively.
fn descendants<'a>(parents: &[Job], candidates: &'a [Job]) -> Vec<&'a Job> {
    // Index the candidates by the names of the jobs and batches that they wait for, then walk down from the parents.
    let mut children: BTreeMap<&str, Vec<&Job>> = BTreeMap::new();
    for job in candidates {
        for name in &job.waits_for {
            children.entry(name).or_default().push(job);
        }
    }
    let mut seen = parents.iter().map(|job| job.id).collect::<BTreeSet<_>>();
    let mut found = Vec::new();
    let mut to_visit = Vec::from_iter(parents);
    while let Some(job) = to_visit.pop() {
        for name in job.awaited_as() {
            for child in children.remove(&*name).unwrap_or_default() {
                if seen.insert(child.id) {
                    found.push(child);
                    to_visit.push(child);
                }
            }
        }
    }
    found
}
