//! Counts the jobs that depend on the selected ones, directly or through others.

use std::{collections::BTreeMap, time::Duration};

use raftdeck_jobs::JobState;
use raftdeck_shared::{
    client::{BulkAction, Client},
    query::Query,
    wire::{Job, ListRequest},
};
use raftdeck_types::ordered::Collect as _;

use super::selection::{self, Found, Selection};
use crate::{
    cluster::{CALL_TIMEOUT, Target},
    commands::execute::Outcome,
    failure::Failure,
    text,
};

/// The count delays a command by at most this long, which also bounds the jobs that it reads.
const COUNT_TIMEOUT: Duration = Duration::from_secs(2);
const PAGE_JOBS: u32 = 1000;

#[derive(Clone, Copy, Debug)]
pub(super) enum Dependents {
    Counted(usize),
    /// There are too many jobs to read, or a group does not answer.
    Unknown,
}

impl Dependents {
    pub(super) fn if_cancelled(self) -> String {
        let effect = "cancelled too, unless submitted with --if-failed run or only";
        match self {
            Dependents::Counted(0) => "No other job depends on them.".to_owned(),
            Dependents::Counted(jobs) => format!("{}: {effect}.", text::count(jobs, "dependent job")),
            Dependents::Unknown => format!("Dependent jobs could not be counted: they are {effect}."),
        }
    }

    pub(super) fn if_retried(self) -> String {
        match self {
            Dependents::Counted(jobs) => format!("Up to {}: retried too.", text::count(jobs, "dependent job")),
            Dependents::Unknown => "Dependent jobs could not be counted: they are retried too.".to_owned(),
        }
    }

    /// Names them in the reply to a cancellation, if there are any.
    pub(super) fn add_to(self, mut outcome: Outcome) -> Outcome {
        if matches!(self, Dependents::Counted(1..)) && !outcome.text.is_empty() {
            outcome.text += &format!("\n{}", self.if_cancelled());
        }
        outcome
    }
}

pub(super) async fn count(selection: &Selection, action: BulkAction, target: &Target) -> Dependents {
    match tokio::time::timeout(COUNT_TIMEOUT, read_and_count(selection, action, target)).await {
        Ok(Ok(jobs)) => Dependents::Counted(jobs),
        Ok(Err(_)) | Err(_) => Dependents::Unknown,
    }
}

async fn read_and_count(selection: &Selection, action: BulkAction, target: &Target) -> Result<usize, Failure> {
    let client = target.client()?.interactive(|_| {});
    let is_retry = action == BulkAction::Retry;
    let mut parents = Vec::new();
    for found in selection::look_up(&client, &selection.ids).await? {
        if let Found::Job(job) = found
            && (is_retry || job.finished_at_ms.is_none())
        {
            parents.push(*job);
        }
    }
    if selection.is_by_id() && !is_retry && parents.iter().all(|job| job.dependents.is_empty()) {
        return Ok(0);
    }
    let state = if is_retry { JobState::Cancelled } else { JobState::Blocked };
    let mut candidates = list(&client, &Query::default().in_states(&[state])).await?;
    candidates.retain(|job| !is_retry || !job.cancelled_by.is_empty());
    if !selection.is_by_id() && !candidates.is_empty() {
        parents = list(&client, &selection.query(action)?).await?;
    }
    Ok(descendants(&parents, &candidates))
}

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

fn descendants(parents: &[Job], candidates: &[Job]) -> usize {
    let mut children: BTreeMap<&str, Vec<&Job>> = BTreeMap::new();
    for job in candidates {
        for name in &job.waits_for {
            children.entry(name).or_default().push(job);
        }
    }
    let mut seen = parents.iter().map(|job| job.id).collect_set();
    let selected = seen.len();
    let mut open = Vec::from_iter(parents);
    while let Some(job) = open.pop() {
        for name in job.awaited_as() {
            open.extend(children.remove(&*name).into_iter().flatten().filter(|child| seen.insert(child.id)));
        }
    }
    seen.len() - selected
}
