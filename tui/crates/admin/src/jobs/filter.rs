//! The options that select jobs, and the search that they start on the nodes.
//!
//! A summary counts jobs in groups ([`JobGroup`]) that have the same state, handler and error pattern. These are
//! unrelated to the Raft groups that a reply may list as unavailable.

use std::{ops::ControlFlow, time::Duration};

use clap::Args;
use raftdeck_shared::{
    client::Client,
    plain::plain,
    query::{Query, QueryError, States},
    wire::{JobGroup, JobSummary, ListReply, ListRequest},
};
use raftdeck_text::{ms, values};
use serde::Serialize;

use super::{
    names,
    text::{count_jobs, job_state},
};
use crate::{
    caller::Caller,
    command::execute::{Context, Outcome},
    connect::CALL_TIMEOUT,
    failure::Failure,
    progress::ProgressLine,
};

/// Maximum number of groups that a summary prints. `--json` includes all of them.
const GROUPS_SHOWN: usize = 100;

/// Conditions on jobs: a job matches if it meets all of them.
#[derive(Clone, Debug, Default, PartialEq, Args)]
pub struct JobFilter {
    /// Only jobs that match, such as 'state:failed age>1h !queue:mail'
    #[arg(long, value_parser = query)]
    pub query: Option<Query>,
    /// Only jobs in this state, also waiting, failed, unfinished or finished; may be repeated
    #[arg(long = "state", value_name = "STATE")]
    pub states: Vec<States>,
    /// Only jobs of this queue
    #[arg(long, value_parser = not_empty)]
    pub queue: Option<String>,
    /// Only jobs of this handler
    #[arg(long, value_parser = not_empty)]
    pub handler: Option<String>,
    /// Only jobs of this batch
    #[arg(long, value_name = "NAME", value_parser = not_empty)]
    pub batch: Option<String>,
    /// Only jobs whose error contains this text, ignoring case
    #[arg(long, value_name = "TEXT", value_parser = not_empty)]
    pub error: Option<String>,
    /// Only jobs whose payload contains this text, ignoring case
    #[arg(long, value_name = "TEXT", value_parser = not_empty)]
    pub payload: Option<String>,
    /// Only jobs older than this, counted from when they finished or, if unfinished, were submitted
    #[arg(long, value_name = "DURATION", value_parser = values::duration)]
    pub older_than: Option<Duration>,
    /// Only jobs newer than this, counted from when they finished or, if unfinished, were submitted
    #[arg(long, value_name = "DURATION", value_parser = values::duration)]
    pub newer_than: Option<Duration>,
}

/// Rejects an empty value, which may come from an unset variable in a script.
fn not_empty(text: &str) -> Result<String, &'static str> {
    if text.is_empty() { Err("it is empty, which would select all jobs; expected a text") } else { Ok(text.to_owned()) }
}

fn query(text: &str) -> Result<Query, String> {
    let query: Query = text.parse().map_err(|error: QueryError| error.to_string())?;
    if query.is_empty() { Err("expected at least one condition".into()) } else { Ok(query) }
}

impl JobFilter {
    /// Warns about likely mistakes in the filter, such as a misspelt queue name.
    pub async fn warn_of_mistakes(&self, jobs_found: u64, context: &Context) {
        // Looking up names takes extra requests, so only do it if no job was found.
        if jobs_found == 0
            && let Ok(query) = self.request().conditions()
        {
            for warning in names::unknown_in(&query, context).await {
                context.out.warn(&warning);
            }
        }
    }

    /// Builds the list request. Where possible, it uses the request's plain fields instead of a query, because the
    /// client routes by the queue, and a plain purge takes no query.
    pub fn request(&self) -> ListRequest {
        let mut query =
            self.query.clone().unwrap_or_default().with_payload(self.payload.as_deref().unwrap_or_default());
        // A zero `newer_than_ms` means "any age", so express this case as a query.
        if self.newer_than.is_some_and(|age| ms(age) == 0) {
            query = query.and("since<0s".parse().expect("it is a query"));
        }
        let states = States::from_iter(self.states.iter().cloned());
        let plain_states = Vec::from_iter(states.plain().unwrap_or_default().iter().map(|state| state.number().into()));
        if plain_states.is_empty() {
            query = query.among(states);
        }
        ListRequest {
            states: plain_states,
            queue: self.queue.clone().unwrap_or_default(),
            handler: self.handler.clone().unwrap_or_default(),
            batch: self.batch.clone().unwrap_or_default(),
            error: self.error.clone().unwrap_or_default(),
            older_than_ms: self.older_than.map_or(0, ms),
            newer_than_ms: self.newer_than.map_or(0, ms),
            query: query.to_string(),
            ..ListRequest::default()
        }
    }
}

/// Runs a search or count to completion, showing progress. The reply lists any groups that were unavailable.
pub async fn search(client: &Client, request: ListRequest, caller: &Caller) -> Result<ListReply, Failure> {
    let progress = ProgressLine::new(caller);
    let show = |so_far: &ListReply| {
        progress.show(|| describe_search(so_far));
        ControlFlow::Continue(())
    };
    let reply = client.search(ListRequest { skip_unavailable: true, ..request.clone() }, CALL_TIMEOUT, show).await?;
    if reply.unavailable_groups.is_empty() || !caller.is_command_line() {
        return Ok(reply);
    }
    // A missing group may just be electing a leader. On the command line, retry and wait for it.
    Ok(client.search(request, CALL_TIMEOUT, show).await.unwrap_or(reply))
}

/// Formats a progress line, such as `searching: 3 found in 400000 jobs`.
pub fn describe_search(so_far: &ListReply) -> String {
    let found = so_far.summary.as_ref().map_or(so_far.jobs.len() as u64, |summary| summary.jobs);
    format!("searching: {found} found in {}", count_jobs(so_far.scanned))
}

/// Returns a message about the groups that are missing from a reply, if any.
pub fn describe_unavailable(reply: &ListReply) -> Option<String> {
    match &Vec::from_iter(reply.unavailable_groups.iter().map(|group| format!("g{group}")))[..] {
        [] => None,
        [one] => Some(format!("group {one} does not answer: its jobs are left out")),
        many => Some(format!("groups {} do not answer: their jobs are left out", many.join(", "))),
    }
}

/// Counts the matching jobs, grouped by state, handler and error.
pub async fn summarize(client: &Client, filter: &JobFilter, context: &Context) -> Result<Outcome, Failure> {
    let reply = search(client, ListRequest { summary: true, ..filter.request() }, &context.out.caller).await?;
    let failed = describe_unavailable(&reply);
    let summary = reply.summary.unwrap_or_default();
    filter.warn_of_mistakes(summary.jobs, context).await;
    Ok(Outcome { failed, ..Outcome::new(&Summary::of(&summary), describe_summary(&summary)) })
}

#[derive(Debug, Serialize)]
pub struct Summary {
    jobs: u64,
    groups: Vec<SummaryGroup>,
    incomplete: bool,
    other_jobs: u64,
    as_of: String,
}

#[derive(Debug, Serialize)]
struct SummaryGroup {
    jobs: u64,
    state: &'static str,
    handler: String,
    error: String,
    newest: u64,
    pattern: String,
}

impl Summary {
    pub fn of(summary: &JobSummary) -> Summary {
        let group = |JobGroup { state, handler, error, jobs, newest, pattern }| SummaryGroup {
            jobs,
            state: job_state(state),
            handler,
            error,
            newest,
            pattern,
        };
        Summary {
            jobs: summary.jobs,
            groups: summary.groups.iter().cloned().map(group).collect(),
            incomplete: summary.incomplete,
            other_jobs: summary.jobs_beyond(usize::MAX),
            as_of: summary.as_of.clone(),
        }
    }
}

pub fn describe_summary(summary: &JobSummary) -> String {
    let mut text = count_jobs(summary.jobs);
    for group in summary.groups.iter().take(GROUPS_SHOWN) {
        text += &format!("\n{:>8}  {}  (such as job {})", group.jobs, describe_group(group), group.newest);
    }
    let others = summary.jobs_beyond(GROUPS_SHOWN);
    if others > 0 {
        text += &format!("\n{others:>8}  in smaller groups");
    }
    text
}

/// Formats a group, such as `discarded mail: no route to *`. A group of one job shows the exact error instead of the
/// pattern.
pub fn describe_group(group: &JobGroup) -> String {
    let error = if group.jobs == 1 || group.pattern.is_empty() { &group.error } else { &group.pattern };
    let error = if error.is_empty() { String::new() } else { format!(": {}", plain(error)) };
    format!("{} {}{error}", job_state(group.state), plain(&group.handler))
}
