//! Lets the diagnosis, which looks for stuck jobs, read the waiting and running jobs incrementally.
//!
//! A *flow* is the jobs with the same queue and handler. A *lane* is the available jobs of a flow that need the same
//! labels, and its *route* is the handler and those labels, separated by spaces. A *line* is the jobs with the same
//! ordering key. A *setback* is a failed or snoozed attempt.

use std::ops::Bound::{Excluded, Included, Unbounded};

use raftdeck_types::{JobId, JobState, LogTime, Name};

use super::Jobs;
use crate::{
    index::{
        ordering::Line,
        ready::{Lane, Ready, Route},
        setbacks::{FlowId, FlowSetbacks},
    },
    job::Job,
};

/// Identifies a lane of the claim order. The default value sorts before all lanes.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct LaneId {
    route: Name,
    queue: Name,
}

/// A summary of one lane: the available jobs with the same queue, handler and labels.
#[derive(Clone, Copy, Debug)]
pub struct Backlog<'a> {
    route: &'a str,
    pub queue: &'a str,
    pub jobs: u64,
    /// The time since which the oldest job has waited.
    pub oldest_ms: LogTime,
    /// The priority of the job that starts next.
    pub priority: u8,
}

impl<'a> Backlog<'a> {
    fn of(ready: &Ready, route: &'a str, queue: &'a str, lane: &Lane) -> Option<Backlog<'a>> {
        Some(Backlog {
            route,
            queue,
            jobs: lane.len() as u64,
            oldest_ms: ready.oldest_ms(lane)?,
            priority: lane.first()?.priority,
        })
    }

    pub fn lane(&self) -> LaneId {
        LaneId { route: self.route.into(), queue: self.queue.into() }
    }

    pub fn flow(&self) -> FlowId {
        FlowId { queue: self.queue.into(), handler: self.handler().into() }
    }

    pub fn handler(&self) -> &'a str {
        self.route.split(' ').next().unwrap_or_default()
    }

    pub fn labels(&self) -> Vec<&'a str> {
        self.route.split(' ').skip(1).collect()
    }
}

impl Jobs {
    /// Returns the backlogs of a flow, one for each set of labels.
    pub fn backlogs_of<'a>(&'a self, flow: &'a FlowId) -> impl Iterator<Item = Backlog<'a>> {
        let routes = self.ready.routes_of_queue_from(&flow.queue, &flow.handler);
        let backlogs = routes
            .filter_map(|route| Backlog::of(&self.ready, route, &flow.queue, self.ready.lane(route, &flow.queue)?));
        backlogs.take_while(|backlog| backlog.handler() == flow.handler)
    }

    pub fn setbacks_of(&self, flow: &FlowId) -> Option<&FlowSetbacks> {
        self.setbacks.of(flow)
    }

    pub fn flows_with_setbacks_after(&self, after: &FlowId) -> impl Iterator<Item = &FlowId> {
        self.setbacks.flows_after(after)
    }

    /// Returns the backlogs of the lanes after the given one. There may be millions.
    pub fn backlogs_after<'a>(&'a self, after: &'a LaneId) -> impl Iterator<Item = Backlog<'a>> {
        self.ready.routes.range::<Name, _>((Included(&after.route), Unbounded)).flat_map(
            move |(route, Route { lanes, .. })| {
                // Resume after the given queue within its route. Later routes start from their first queue.
                let start = if *route == after.route { Excluded(&after.queue) } else { Unbounded };
                lanes
                    .range::<Name, _>((start, Unbounded))
                    .filter_map(move |(queue, lane)| Backlog::of(&self.ready, route, queue, lane))
            },
        )
    }

    /// Returns the running and retryable jobs with an id greater than `id`.
    pub fn begun_after(&self, id: JobId) -> impl Iterator<Item = JobId> {
        self.begun.range((Excluded(id), Unbounded)).copied()
    }

    pub fn running(&self, id: JobId) -> Option<&Job> {
        self.live.unpacked(id).filter(|job| job.state == JobState::Running)
    }

    /// Returns whether a queue's limits currently prevent any job from starting.
    pub fn is_at_limit(&self, queue: &str) -> bool {
        self.limited.is_full(queue)
    }

    /// Returns the number of available jobs that are held back by their ordering key, by queue.
    pub fn held_by_keys(&self) -> impl Iterator<Item = (&Name, u64)> {
        self.lines.hidden_by_queue()
    }

    /// Returns the number of a queue's available jobs that are held back by their ordering key.
    pub fn held_in(&self, queue: &str) -> u64 {
        self.lines.hidden(queue)
    }

    pub fn lines_of<'a>(&'a self, queue: &'a str) -> impl Iterator<Item = &'a Line> {
        self.lines.of_queue(queue)
    }

    /// Returns the line of jobs that share this job's key.
    pub fn line_of(&self, job: &Job) -> Option<&Line> {
        self.lines.get(&job.line()?)
    }
}
