//! Routes that take a query: list jobs, count them, or act on all matching jobs.

use raftdeck_shared::{
    client::BulkAction,
    query::{Query, States},
    wire,
};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{
    call::{self, HttpCall},
    error::Error,
    jobs::Listed,
    route::{Output, Route},
    values::{State, non_empty},
};

pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::new("GET /v1/jobs", "List", "List jobs, the newest first", list),
        Route::new("GET /v1/jobs/summary", "List", "Count jobs by state, handler and error", summary),
        Route::new("POST /v1/jobs/cancel", "Cancel", "Cancel all jobs that match a query", cancel),
        Route::new("POST /v1/jobs/retry", "Retry", "Retry all jobs that match a query", retry),
        Route::new("POST /v1/jobs/purge", "Purge", "Delete all finished jobs that match a query", purge),
    ]
}

fn parse(query: &str) -> Result<Query, Error> {
    query.parse().map_err(|why| Error::in_field("query", why))
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct Filter {
    /// Conditions such as `state:failed age>1h !queue:mail`.
    query: Option<String>,
    /// A comma-separated list of job states.
    state: Option<String>,
    queue: Option<String>,
    handler: Option<String>,
    batch: Option<String>,
    /// Text that the error must contain, ignoring case.
    error: Option<String>,
    /// Text that the payload must contain, ignoring case.
    payload: Option<String>,
    /// The maximum number of jobs per page. Defaults to 50.
    #[schemars(range(min = 1, max = 1000))]
    limit: Option<u32>,
    /// The `next_before` of the previous page.
    before: Option<u64>,
}

#[derive(Serialize, JsonSchema)]
struct Page {
    jobs: Vec<Listed>,
    /// The cursor for the next page, or null on the last. A short or empty page does not mean the end.
    next_before: Option<u64>,
}

impl Output for Page {}

async fn list(call: HttpCall, filter: Filter) -> Result<Page, Error> {
    if let Some(limit) = filter.limit.filter(|limit| !(1..=1000).contains(limit)) {
        return Err(Error::in_field("limit", format!("it is {limit}, the limits are 1 to 1000")));
    }
    if filter.error.as_deref() == Some("") {
        return Err(Error::in_field("error", "it is empty, which would select all jobs; expected a text"));
    }
    let states = filter.state.iter().flat_map(|states| states.split(',')).map(str::parse::<States>);
    let states = states.collect::<Result<States, _>>().map_err(|why| Error::in_field("state", why))?;
    let query = parse(&filter.query.unwrap_or_default())?.with_payload(&filter.payload.unwrap_or_default());
    let request = wire::ListRequest {
        query: query.among(states).to_string(),
        queue: filter.queue.unwrap_or_default(),
        handler: filter.handler.unwrap_or_default(),
        batch: filter.batch.unwrap_or_default(),
        error: filter.error.unwrap_or_default(),
        limit: filter.limit.unwrap_or(0),
        before_id: filter.before.unwrap_or(0),
        ..Default::default()
    };
    let page = call::read(|| call.node.list(&request)).await?;
    Ok(Page {
        next_before: page.more.then_some(page.next_before),
        jobs: page.jobs.into_iter().map(Into::into).collect(),
    })
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct Counted {
    /// The query that selects the jobs to count. Defaults to all jobs.
    query: Option<String>,
}

#[derive(Serialize, JsonSchema)]
struct Summary {
    jobs: u64,
    /// Counts by state, handler and error: up to 1000 groups, the largest first.
    groups: Vec<Group>,
    /// The number of jobs in further groups.
    other_jobs: u64,
    /// Pass this to a cancel, retry or purge with the same query to affect only the counted jobs.
    as_of: String,
}

#[derive(Serialize, JsonSchema)]
struct Group {
    jobs: u64,
    state: State,
    handler: String,
    /// The error that the jobs share, with `*` for the parts that vary.
    pattern: Option<String>,
    /// The id of a recent job in this group. `error` is that job's error.
    newest: u64,
    error: Option<String>,
}

impl Output for Summary {}

async fn summary(call: HttpCall, Counted { query }: Counted) -> Result<Summary, Error> {
    let query = parse(&query.unwrap_or_default())?.to_string();
    let mut request = wire::ListRequest { query, summary: true, before_ms: Some(0), ..Default::default() };
    let mut summary = wire::JobSummary::default();
    // Add up the counts page by page. `as_of` pins the later pages to the same jobs as the first.
    loop {
        let page = call::read(|| call.node.list(&request)).await?;
        summary.append(page.summary.unwrap_or_default());
        if !page.more {
            break;
        }
        request.before_id = page.next_before;
        request.as_of.clone_from(&summary.as_of);
    }
    summary.sort();
    let group = |wire::JobGroup { state, handler, error, jobs, newest, pattern }| Group {
        jobs,
        state: state.into(),
        handler,
        pattern: non_empty(pattern),
        newest,
        error: non_empty(error),
    };
    let other_jobs = summary.jobs_beyond(usize::MAX);
    Ok(Summary {
        jobs: summary.jobs,
        groups: summary.groups.into_iter().map(group).collect(),
        other_jobs,
        as_of: summary.as_of,
    })
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct Matching {
    #[schemars(example = &"queue:mail age>1h")]
    query: String,
    /// The `as_of` of a summary with the same query. Limits the action to the jobs that were counted.
    as_of: Option<String>,
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct RetryMatching {
    /// The query that selects the jobs. Without a state, it selects discarded jobs.
    #[schemars(example = &"queue:mail error:timeout")]
    query: String,
    /// The `as_of` of a summary with the same query. Limits the action to the jobs that were counted.
    as_of: Option<String>,
    /// The maximum number of jobs to retry per second. Defaults to 100.
    rate: Option<std::num::NonZeroU32>,
    /// Also retry dependent jobs that were cancelled by the failures.
    dependents: Option<bool>,
    /// Run the jobs now, ignoring their dependencies, missing results, unique keys and expiry.
    force: Option<bool>,
}

#[derive(Serialize, JsonSchema)]
struct Acted {
    /// The number of jobs that were cancelled or asked to stop, retried, or deleted.
    done: u64,
    /// The number of matching jobs that were left alone: they were refused, had changed, or are newer than `as_of`.
    skipped: u64,
    /// How many of the skipped jobs a retry left alone because they had expired.
    expired: u64,
    /// The ids of dependent jobs that were also retried.
    dependents: Vec<u64>,
    /// Why jobs were not retried.
    refused: Vec<String>,
}

impl Output for Acted {}

/// Builds the request for a bulk action. Fails if the query is not valid for that action.
fn request(action: BulkAction, Matching { query, as_of }: Matching) -> Result<wire::BulkRequest, Error> {
    let query = parse(&query)?;
    action.selection(query.clone()).map_err(|why| Error::in_field("query", why))?;
    if as_of.as_deref() == Some("") {
        return Err(Error::in_field("as_of", "it is empty, expected that of a summary"));
    }
    Ok(wire::BulkRequest { as_of: as_of.unwrap_or_default(), ..action.on(&query) })
}

async fn act(call: HttpCall, request: wire::BulkRequest) -> Result<Acted, Error> {
    let wire::BulkReply { done, skipped, expired, dependents, refusals, .. } = call.node.act(request).await?;
    Ok(Acted { done, skipped, expired, dependents, refused: refusals.into_values().collect() })
}

async fn cancel(call: HttpCall, matching: Matching) -> Result<Acted, Error> {
    act(call, request(BulkAction::Cancel, matching)?).await
}

async fn purge(call: HttpCall, matching: Matching) -> Result<Acted, Error> {
    act(call, request(BulkAction::Purge, matching)?).await
}

async fn retry(
    call: HttpCall,
    RetryMatching { query, as_of, rate, dependents, force }: RetryMatching,
) -> Result<Acted, Error> {
    let request = wire::BulkRequest {
        rate: rate.map_or(0, Into::into),
        dependents: dependents.unwrap_or_default(),
        force: force.unwrap_or_default(),
        ..request(BulkAction::Retry, Matching { query, as_of })?
    };
    act(call, request).await
}
