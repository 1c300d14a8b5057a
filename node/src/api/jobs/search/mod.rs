//! Evaluates a query in one group, for pages, counts and bulk actions.
//!
//! A search sees every operation that was confirmed before it began. Its steps run on the thread of the state database, and each
//! request gets a slice of time, after which its caller continues. So a caller cancels a search by not asking again.

mod as_of;
pub(super) mod page;
pub(super) mod position;

use std::{ops::ControlFlow, sync::Arc, time::Duration};

use raftdeck_jobs::{Job, JobId, ReadAt};
use raftdeck_replica::storage::search::{self, Searched};
use raftdeck_shared::{
    query::{Query, QueryError},
    wire,
};
use tonic::Status;

pub(super) use self::as_of::AsOf;
use super::{convert::known_state, group::Group};
use crate::{access::Principal, api::call::scope};

/// The time after which a request ends although there may be more jobs.
pub(super) const SLICE: Duration = Duration::from_millis(300);

/// Gathers the jobs that one step finds.
pub(super) trait Collector: Clone + Send + 'static {
    /// Breaks when it wants no further job.
    fn add(&mut self, job: &Job) -> ControlFlow<()>;
}

/// The outcome of one step.
pub(super) struct Step<C> {
    pub(super) found: C,
    pub(super) searched: Searched,
    /// Each job is as of this state or a later one.
    pub(super) read: ReadAt,
}

pub(super) struct Search<'a> {
    pub(super) group: &'a Group,
    pub(super) query: Arc<Query>,
    /// The time from which ages count.
    pub(super) now_ms: u64,
}

impl Search<'_> {
    /// Looks at the next jobs with an id below `before`.
    pub(super) async fn step<C: Collector>(&self, before: JobId, empty: C) -> Result<Step<C>, Status> {
        let states = self.query.states();
        let in_memory =
            self.group.read_jobs(move |jobs, applied| (jobs.excerpt(before, &states), jobs.read_at(applied)));
        let (excerpt, read) = in_memory.await?;
        let query = Arc::clone(&self.query);
        let now_ms = self.now_ms;
        let step = self.group.read_state_db(move |conn, _| {
            let mut found = empty.clone();
            let searched = search::step(conn, &excerpt, &query, now_ms, &mut |job| found.add(job))?;
            Ok(Step { found, searched, read })
        });
        step.await
    }
}

pub(super) fn parse(text: &str) -> Result<Query, Status> {
    text.parse().map_err(|error: QueryError| Status::invalid_argument(error.to_string()))
}

/// All conditions of a list, within the queues of its caller.
pub(super) fn query_of(request: &wire::ListRequest, principal: &Principal) -> Result<Query, Status> {
    request.states.iter().try_for_each(|state| known_state(*state).map(drop))?;
    let query = request.conditions().map_err(|error| Status::invalid_argument(error.to_string()))?;
    // A released client would take the jobs of its own queues for all jobs.
    if request.before_ms.is_none() && request.query.is_empty() {
        scope::check_queue(&request.queue, principal)?;
    }
    scope::confine_query(query, principal)
}
