//! The options that select jobs, and the search that they start on the nodes.

use std::{ops::ControlFlow, time::Duration};

use clap::Args;
use raftdeck_jobs::JobState;
use raftdeck_shared::{
    client::Client,
    plain::plain,
    query::{Query, QueryError, states_named},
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

/// A summary prints so many groups. `--json` has all.
const GROUPS_SHOWN: usize = 100;

pub(crate) const EMPTY_VALUE: &str = "it is empty, which would select all jobs; expected a text";

/// The states that one word stands for.
type States = Vec<JobState>;

/// Conditions on jobs: a job matches if it meets all of them.
#[derive(Clone, Debug, Default, PartialEq, Args)]
pub struct JobFilter {
    /// Only jobs that match, such as 'state:failed age>1h !queue:mail'
    #[arg(long, value_parser = query)]
    pub query: Option<Query>,
    /// Only jobs in this state, also waiting, failed, unfinished or finished; may be repeated
    #[arg(long = "state", value_name = "STATE", value_parser = states_named)]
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
    #[arg(long, value_name = "TEXT")]
    pub error: Option<String>,
    /// Only jobs whose payload contains this text, ignoring case
    #[arg(long, value_name = "TEXT", value_parser = not_empty)]
    pub payload: Option<String>,
    /// Only jobs that finished (unfinished jobs: were submitted) longer ago than this
    #[arg(long, value_name = "DURATION", value_parser = values::duration)]
    pub older_than: Option<Duration>,
    /// Only jobs that finished (unfinished jobs: were submitted) within this time
    #[arg(long, value_name = "DURATION", value_parser = values::duration)]
    pub newer_than: Option<Duration>,
}

/// An empty filter is refused: it may be a variable of a script that was never set.
fn not_empty(text: &str) -> Result<String, &'static str> {
    if text.is_empty() { Err(EMPTY_VALUE) } else { Ok(text.to_owned()) }
}

fn query(text: &str) -> Result<Query, String> {
    let query: Query = text.parse().map_err(|error: QueryError| error.to_string())?;
    if query.is_empty() { Err("expected at least one condition".into()) } else { Ok(query) }
}

impl JobFilter {
    /// Released scripts list jobs with an empty `--error`, so only a change refuses it.
    pub(crate) fn has_empty_error(&self) -> bool {
        self.error.as_deref() == Some("")
    }

    /// Warns the reader of a list of what in this filter may be a mistake.
    pub async fn warn_of_mistakes(&self, jobs_found: u64, context: &Context) {
        if self.has_empty_error() {
            context.out.warn("--error is empty, so it excludes no job");
        }
        // Looking up names takes further requests, which a list with rows does not wait for.
        if jobs_found == 0
            && let Ok(query) = self.request().conditions()
        {
            for warning in names::unknown_in(&query, context).await {
                context.out.warn(&warning);
            }
        }
    }

    /// The request for a list. It has a query only for what nodes of earlier releases cannot do.
    pub fn request(&self) -> ListRequest {
        let mut query =
            self.query.clone().unwrap_or_default().with_payload(self.payload.as_deref().unwrap_or_default());
        // In the field of the request, zero would mean any age.
        if self.newer_than.is_some_and(|age| ms(age) == 0) {
            query = query.and("since<0s".parse().expect("it is a query"));
        }
        ListRequest {
            states: self.states.iter().flatten().map(|state| state.number().into()).collect(),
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

/// Searches or counts to the end, and shows how far that is. The reply names the groups that it had to leave out.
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
    // A group may only be electing its leader, for which the command line waits.
    Ok(client.search(request, CALL_TIMEOUT, show).await.unwrap_or(reply))
}

/// `searching: 3 found in 400000 jobs`
pub fn describe_search(so_far: &ListReply) -> String {
    let found = so_far.summary.as_ref().map_or(so_far.jobs.len() as u64, |summary| summary.jobs);
    format!("searching: {found} found in {}", count_jobs(so_far.scanned))
}

/// Names the groups that a reply has left out, if there are any.
pub fn describe_unavailable(reply: &ListReply) -> Option<String> {
    match &Vec::from_iter(reply.unavailable_groups.iter().map(|group| format!("g{group}")))[..] {
        [] => None,
        [one] => Some(format!("group {one} does not answer: its jobs are left out")),
        many => Some(format!("groups {} do not answer: their jobs are left out", many.join(", "))),
    }
}

/// Counts the jobs that match, and shows which errors they have.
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
    if let others @ 1.. = summary.jobs_beyond(GROUPS_SHOWN) {
        text += &format!("\n{others:>8}  in smaller groups");
    }
    text
}

/// `discarded mail: no route to *`. A single job has its own error.
pub fn describe_group(group: &JobGroup) -> String {
    let error = if group.jobs == 1 || group.pattern.is_empty() { &group.error } else { &group.pattern };
    let error = if error.is_empty() { String::new() } else { format!(": {}", plain(error)) };
    format!("{} {}{error}", job_state(group.state), plain(&group.handler))
}
