//! Evaluates a query in one group, for pages, counts and bulk actions.
//!
//! A search sees every operation that was confirmed before it began. Its steps run on the thread of the state database, and each
//! request gets a slice of time, after which its caller continues. So a caller cancels a search by not asking again.

use std::{ops::ControlFlow, sync::Arc, time::Duration};

use raftdeck_jobs::{Job, JobId, ReadAt};
use raftdeck_replica::storage::jobs::search::{self, Searched};
use raftdeck_shared::query::{Query, QueryError};

use crate::{LocalGroup, PeerError};

/// The time after which a request ends although there may be more jobs.
pub const SLICE: Duration = Duration::from_millis(300);

/// Gathers the jobs that one step finds.
pub trait Collector: Clone + Send + 'static {
    /// Breaks when it wants no further job.
    fn add(&mut self, job: &Job) -> ControlFlow<()>;
}

/// The outcome of one step.
#[derive(Debug)]
pub struct Step<C> {
    pub found: C,
    pub searched: Searched,
    /// Each job is as of this state or a later one.
    pub read: ReadAt,
}

#[derive(Debug)]
pub struct Search<'a, G> {
    pub group: &'a G,
    pub query: Arc<Query>,
    /// The time from which ages count.
    pub now_ms: u64,
}

impl<G: LocalGroup> Search<'_, G> {
    /// Looks at the next jobs with an id below `before`.
    pub async fn step<C: Collector>(&self, before: JobId, empty: C) -> Result<Step<C>, PeerError> {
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

pub fn parse(text: &str) -> Result<Query, PeerError> {
    text.parse().map_err(|error: QueryError| PeerError::invalid(error.to_string()))
}
