//! Routes that report queue depths, for dashboards and autoscalers.

use raftdeck_types::check_queue_name;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{
    call::{self, HttpCall},
    error::Error,
    route::{Output, Route},
    values::Nothing,
};

/// Maximum number of queues in one page.
const PAGE_QUEUES: usize = 1000;

pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::new("GET /v1/queues", "List", "List queues with their depths, by name", list),
        Route::new(
            "GET /v1/queues/{name}",
            "List",
            "Read the depth of a queue; it is 0 for one that has had no job",
            get,
        ),
    ]
}

/// Which queues to report: a single queue, or the page of queues that follows a name.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum WantedQueues {
    Named(String),
    Page { after: String, limit: usize },
}

/// The unfinished jobs of a queue, by state.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct QueueDepth {
    pub name: String,
    pub paused: bool,
    /// The number of due jobs, including those held back by a pause, a limit or an ordering key.
    pub available: u64,
    pub running: u64,
    pub scheduled: u64,
    pub retryable: u64,
    pub blocked: u64,
    pub suspended: u64,
}

impl Output for QueueDepth {}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct Position {
    /// The `next_after` of the previous page.
    after: Option<String>,
}

#[derive(Serialize, JsonSchema)]
struct Queues {
    /// One page of up to 1000 queues.
    queues: Vec<QueueDepth>,
    /// The cursor for the next page, or null on the last.
    next_after: Option<String>,
}

impl Output for Queues {}

async fn list(call: HttpCall, Position { after }: Position) -> Result<Queues, Error> {
    let wanted = WantedQueues::Page { after: after.unwrap_or_default(), limit: PAGE_QUEUES };
    let mut queues = call::read(|| call.node.queues(&wanted)).await?;
    queues.truncate(PAGE_QUEUES);
    // If the page is full, more queues may follow, so return its last name as the cursor.
    Ok(Queues { next_after: queues.get(PAGE_QUEUES - 1).map(|last| last.name.clone()), queues })
}

async fn get(call: HttpCall, _: Nothing) -> Result<QueueDepth, Error> {
    check_queue_name(&call.path_parameter).map_err(|why| Error::in_field("name", why))?;
    let wanted = WantedQueues::Named(call.path_parameter.clone());
    Ok(call::read(|| call.node.queues(&wanted)).await?.pop().unwrap_or_default())
}
