//! The jobs that a command is for: some by id, or all that match a filter. A node works the latter off as one bulk action.

use std::{collections::BTreeMap, time::Instant};

use clap::Args;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use raftdeck_shared::{
    client::{BulkAction, Client, ClientError},
    ids::JobId,
    query::Query,
    wire::{BulkReply, BulkRequest, Job, ListRequest},
};
use serde_json::json;
use tonic::Code;

use super::filter::{self, JobFilter};
use crate::{
    caller::Caller,
    cluster::CALL_TIMEOUT,
    commands::{
        execute::{Context, Outcome},
        preview::Preview,
        verb::DRY_RUN,
    },
    failure::Failure,
    progress::ProgressLine,
    text::{count, count_jobs, job_state, ms, span_ms},
};

/// The maximum number of jobs that are read at a time.
const PARALLEL_MAX: usize = 16;

const FILTERS: [&str; 9] =
    ["query", "states", "queue", "handler", "batch", "error", "payload", "older_than", "newer_than"];

/// Some jobs by id, or all that match.
#[derive(Clone, Debug, Default, PartialEq, Args)]
pub struct Selection {
    /// Ids of the jobs
    #[arg(value_name = "ID", required_unless_present_any = FILTERS, conflicts_with_all = FILTERS)]
    pub ids: Vec<u64>,
    #[command(flatten)]
    pub filter: JobFilter,
    /// Affect only the jobs counted by a dry run with the same filter; take `as_of` from its --json output
    #[arg(long, value_name = "TOKEN", conflicts_with_all = ["ids", DRY_RUN])]
    #[arg(value_parser = clap::builder::NonEmptyStringValueParser::new())]
    pub as_of: Option<String>,
    /// The number of jobs that the question has shown.
    #[arg(skip)]
    counted: Option<u64>,
}

impl Selection {
    pub(super) fn is_by_id(&self) -> bool {
        !self.ids.is_empty()
    }

    /// The query for an action. Refuses a filter for jobs to which the action does not apply.
    pub(super) fn query(&self, action: BulkAction) -> Result<Query, Failure> {
        let mut query = self.filter.request().conditions().map_err(|error| Failure::Usage(error.to_string()))?;
        // Options such as `--older-than 0s` exclude no job.
        if query.is_empty() {
            query = "queue:*".parse().expect("it is a query");
        }
        action.selection(query).map_err(|error| Failure::Usage(error.to_string()))
    }

    /// Whether a filter excludes no job. Every job is older than zero, and scripts say so to select all of them.
    pub(super) fn has_idle_filter(&self) -> bool {
        self.filter.older_than.is_some_and(|age| ms(age) == 0)
    }

    /// Reads or counts the jobs. Returns the preview, and the selection of exactly these jobs.
    pub(super) async fn bind(
        &self,
        action: BulkAction,
        after: &str,
        context: &Context,
    ) -> Result<(Preview, Selection), Failure> {
        let target = context.target()?;
        let client = target.client_of_caller()?;
        if self.is_by_id() {
            let jobs = if self.ids.len() == 1 { "job" } else { "jobs" };
            let ids = Vec::from_iter(self.ids.iter().map(u64::to_string)).join(", ");
            let now = states(&look_up(&client, &self.ids).await?);
            return Ok((Preview::new(format!("{} {jobs} {ids}?", verb(action)), now, after), self.clone()));
        }
        let query = self.query(action)?;
        let request = ListRequest { query: query.to_string(), summary: true, ..Default::default() };
        let reply = filter::search(&client, request, &target.caller).await?;
        let left_out = filter::describe_unavailable(&reply).map(|groups| format!("; {groups}")).unwrap_or_default();
        let summary = reply.summary.unwrap_or_default();
        let now = match summary.groups.first() {
            None => "no job matches".to_owned(),
            Some(maximum) => match summary.jobs_beyond(1) {
                0 => format!("{} {}", maximum.jobs, filter::describe_group(maximum)),
                others => format!("{} {}, and {others} more", maximum.jobs, filter::describe_group(maximum)),
            },
        };
        let question = format!("{} {} with {query}?", verb(action), count_jobs(summary.jobs));
        let binding = if self.as_of.is_none() { vec!["--as-of".to_owned(), summary.as_of.clone()] } else { Vec::new() };
        let bound = Selection {
            as_of: self.as_of.clone().or(Some(summary.as_of.clone())),
            counted: Some(summary.jobs),
            ..self.clone()
        };
        let warnings =
            Vec::from_iter(self.has_idle_filter().then(|| "--older-than is zero, so it excludes no job".to_owned()));
        Ok((
            Preview { binding, warnings, summary: Some(summary), ..Preview::new(question, now + &left_out, after) },
            bound,
        ))
    }

    pub(super) fn request(&self, action: BulkAction) -> Result<BulkRequest, Failure> {
        Ok(BulkRequest { as_of: self.as_of.clone().unwrap_or_default(), ..action.on(&self.query(action)?) })
    }

    /// Sends the request, and shows how far the node is. Returns the reply, and a sentence with its counts.
    pub(super) async fn send(
        &self,
        action: BulkAction,
        request: BulkRequest,
        client: &Client,
        caller: &Caller,
    ) -> Result<(BulkReply, String), ClientError> {
        let started = Instant::now();
        let progress = ProgressLine::new(caller);
        let show =
            |so_far: &BulkReply| progress.count(&format!("jobs {}", action.participle()), so_far.done, self.counted);
        let reply = client.bulk(request, CALL_TIMEOUT, show).await?;
        let mut text =
            format!("{} {} in {}", action.participle(), count_jobs(reply.done), span_ms(ms(started.elapsed())));
        if let changed @ 1.. = reply.skipped.saturating_sub(reply.refused) {
            text += &match self.as_of {
                Some(_) => format!("; left {changed} that came or changed after the count"),
                None => format!("; {changed} had changed meanwhile"),
            };
        }
        Ok((reply, text))
    }

    /// Runs an action that has no options of its own on all jobs that match.
    pub(super) async fn run(&self, action: BulkAction, client: &Client, caller: &Caller) -> Result<Outcome, Failure> {
        let (reply, text) = self.send(action, self.request(action)?, client, caller).await?;
        Ok(Outcome::new(&json!({ action.participle(): reply.done, "skipped": reply.skipped }), text))
    }
}

/// The first word of a question.
fn verb(action: BulkAction) -> String {
    let word = if action == BulkAction::Purge { "delete".to_owned() } else { action.to_string() };
    word[..1].to_uppercase() + &word[1..]
}

/// Does something to each of these jobs, one after the other.
pub(super) async fn each(ids: &[u64], act: impl AsyncFn(u64) -> Result<Outcome, String>) -> Outcome {
    let mut outcomes = Vec::new();
    for id in ids {
        outcomes.push(act(*id).await);
    }
    Outcome::of_each(outcomes)
}

/// Names one job by its id, and counts several.
pub(super) fn name(ids: &[u64]) -> String {
    match ids {
        [one] => format!("job {one}"),
        many => count(many.len(), "job"),
    }
}

pub(super) enum Found {
    /// The job is without its payload and its result.
    Job(Box<Job>),
    Absent,
    /// Its record is corrupt, for example. An action on it may still work.
    Unreadable,
}

pub(super) async fn look_up(client: &Client, ids: &[u64]) -> Result<Vec<Found>, ClientError> {
    let get = async |id: &u64| match client.get(JobId(*id), 0, CALL_TIMEOUT).await.map(|reply| reply.job) {
        Ok(Some(job)) => {
            Ok(Found::Job(Box::new(Job { payload: Default::default(), result: Default::default(), ..job })))
        }
        Ok(None) | Err(ClientError::Refused { code: Code::NotFound, .. }) => Ok(Found::Absent),
        Err(ClientError::Refused { .. }) => Ok(Found::Unreadable),
        Err(error) => Err(error),
    };
    stream::iter(ids).map(get).buffered(PARALLEL_MAX).try_collect().await
}

/// Counts jobs by their state and queue.
fn states(jobs: &[Found]) -> String {
    let mut counts: BTreeMap<String, usize> = BTreeMap::new();
    for found in jobs {
        let kind = match found {
            Found::Job(job) => format!("{} in {}", job_state(job.state), job.queue),
            Found::Absent => "not found".to_owned(),
            Found::Unreadable => "not readable".to_owned(),
        };
        *counts.entry(kind).or_default() += 1;
    }
    Vec::from_iter(counts.iter().map(|(kind, jobs)| format!("{jobs} {kind}"))).join(", ")
}

#[cfg(test)]
mod tests;
