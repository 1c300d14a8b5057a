//! Evaluates a query in one group, for lists, counts and bulk actions.
//!
//! A search sees every operation that was acknowledged before it started. Its steps run on the state database thread.
//! Each request only searches for one time slice, and the caller then asks to continue. To cancel, it just stops
//! asking.

use std::{ops::ControlFlow, sync::Arc, time::Duration};

use raftdeck_jobs::{Job, JobId, ReadAt};
use raftdeck_replica::storage::jobs::search::{self, Searched};
use raftdeck_shared::query::{Query, QueryError};
use raftdeck_state_machine::Skipped;
use raftdeck_types::LogTime;

use crate::{LocalGroup, PeerError};

/// How long one request may search before returning, even if there may be more jobs.
pub const SLICE: Duration = Duration::from_millis(300);

/// Collects the jobs found in one step.
pub trait Collector: Clone + Send + 'static {
    /// Adds a job. `skipped` converts the times of its lease. Returns `Break` if no more jobs are wanted.
    fn add(&mut self, job: &Job, skipped: Skipped) -> ControlFlow<()>;

    /// Whether the jobs must have their payloads, which may have to be read from disk.
    fn needs_payloads(&self) -> bool {
        false
    }
}

/// The outcome of one step.
#[derive(Debug)]
pub struct Step<C> {
    pub found: C,
    pub searched: Searched,
    /// The state that the step read. Each job is at least this recent.
    pub read: ReadAt,
}

/// A query that is being evaluated in one group.
#[derive(Debug)]
pub struct Search<'a, G> {
    pub group: &'a G,
    pub query: Arc<Query>,
    /// The reference time for job ages.
    pub now: LogTime,
}

impl<G: LocalGroup> Search<'_, G> {
    /// Searches the next batch of jobs with an ID below `before`, and adds the matches to a copy of the collector
    /// `empty`.
    pub async fn step<C: Collector>(&self, before: JobId, empty: C) -> Result<Step<C>, PeerError> {
        let states = self.query.states();
        let in_memory =
            self.group.read_jobs(move |jobs, applied| (jobs.excerpt(before, &states), jobs.read_at(applied)));
        let (excerpt, read) = in_memory.await?;
        let query = Arc::clone(&self.query);
        let now = self.now;
        let step = self.group.read_state_db(move |conn, _| {
            let mut found = empty.clone();
            let mut failure = None;
            let mut add = |job: &Job| {
                if !found.needs_payloads() {
                    return found.add(job, excerpt.skipped);
                }
                match search::with_payload(conn, job) {
                    Ok(Some(job)) => found.add(&job, excerpt.skipped),
                    Ok(None) => ControlFlow::Continue(()),
                    Err(error) => {
                        failure = Some(error);
                        ControlFlow::Break(())
                    }
                }
            };
            let searched = search::step(conn, &excerpt, &query, now, &mut add)?;
            failure.map_or(Ok(Step { found, searched, read }), Err)
        });
        step.await
    }
}

pub fn parse(text: &str) -> Result<Query, PeerError> {
    text.parse().map_err(|error: QueryError| PeerError::invalid(error.to_string()))
}
