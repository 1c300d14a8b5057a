//! Counts the jobs that depend on the selected jobs, directly or transitively.

use std::time::Duration;

use raftdeck_shared::{
    client::{BulkAction, Client},
    cluster_time,
    query::Query,
    wire::{CountDependentsRequest, ListRequest},
};

use super::selection::Selection;
use crate::{
    command::execute::Outcome,
    connect::{CALL_TIMEOUT, Target},
    failure::Failure,
};

/// Timeout for the count. It also bounds the number of jobs that we read.
const COUNT_TIMEOUT: Duration = Duration::from_secs(2);
const PAGE_JOBS: usize = 1000;

#[derive(Clone, Copy, Debug)]
pub(crate) enum Dependents {
    Counted(usize),
    /// There are too many jobs to read, or a group does not answer.
    Unknown,
}

impl Dependents {
    /// Returns a sentence about what happens to the dependents if the selected jobs are cancelled.
    pub(crate) fn describe_cancellation(self) -> String {
        let effect = "cancelled too, unless submitted with --if-failed run or only";
        match self {
            Dependents::Counted(0) => "No other job depends on them.".to_owned(),
            Dependents::Counted(jobs) => format!("{}: {effect}.", raftdeck_text::count(jobs, "dependent job")),
            Dependents::Unknown => format!("Dependent jobs could not be counted: they are {effect}."),
        }
    }

    /// Appends the number of dependents, if any, to the outcome of a cancellation.
    pub(crate) fn add_to(self, mut outcome: Outcome) -> Outcome {
        if matches!(self, Dependents::Counted(1..)) && !outcome.text.is_empty() {
            outcome.text += &format!("\n{}", self.describe_cancellation());
        }
        outcome
    }
}

/// Counts the dependents that the action affects: blocked jobs for a cancel or terminate, and cancelled jobs for a
/// retry.
pub(crate) async fn count(selection: &Selection, action: BulkAction, target: &Target) -> Dependents {
    if !matches!(action, BulkAction::Cancel | BulkAction::Terminate | BulkAction::Retry) {
        return Dependents::Counted(0);
    }
    match cluster_time::timeout(COUNT_TIMEOUT, Box::pin(read_and_count(selection, action, target))).await {
        Some(Ok(dependents)) => dependents,
        Some(Err(_)) | None => Dependents::Unknown,
    }
}

/// Asks the nodes for the dependents of the selected jobs.
async fn read_and_count(selection: &Selection, action: BulkAction, target: &Target) -> Result<Dependents, Failure> {
    let client = target.client()?.interactive(|_| {});
    let blocked = action != BulkAction::Retry;
    let mut parents = selection.ids.clone();
    if !selection.is_by_id() {
        // Listing the jobs that match a filter can be slow, so only do it if any job could be a dependent.
        let candidates = if blocked { "state:blocked" } else { "state:cancelled state:failed" };
        if list(&client, &candidates.parse()?, 1).await?.is_empty() {
            return Ok(Dependents::Counted(0));
        }
        parents = list(&client, &selection.query(action)?, usize::MAX).await?;
    }
    let jobs = client.count_dependents(CountDependentsRequest { parents, blocked }, CALL_TIMEOUT).await?;
    Ok(Dependents::Counted(jobs as usize))
}

/// Reads the ids of the jobs that match `query`, and stops once it has `enough`.
async fn list(client: &Client, query: &Query, enough: usize) -> Result<Vec<u64>, Failure> {
    let mut request = ListRequest {
        query: query.to_string(),
        limit: enough.min(PAGE_JOBS) as u32,
        allow_empty: true,
        before_ms: Some(0),
        ..ListRequest::default()
    };
    let mut ids = Vec::new();
    loop {
        let page = client.list(request.clone(), CALL_TIMEOUT).await?;
        ids.extend(page.jobs.iter().map(|job| job.id));
        if !page.more || ids.len() >= enough {
            return Ok(ids);
        }
        request.before_id = page.next_before;
        request.before_ms = page.next_before_ms;
    }
}
