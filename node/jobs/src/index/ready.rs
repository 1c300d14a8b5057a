//! The claim order: which available job is next.
//!
//! Within a queue, the order is priority (0 first), then turn (`fairness.rs`), then the time since which a job may run, then
//! its id. The first jobs of different queues are compared in the same way, without their turns.
//!
//! Jobs wait in lanes, one for each handler, set of labels and queue. A claim looks at the heads of its lanes only: its cost
//! depends on the lanes it names and the jobs it gets, not on the jobs that wait. The lanes of a queue that is paused or has
//! reached a limit are kept up to date, but claims skip them.

use std::collections::BTreeMap;

use raftdeck_types::{JobId, Name};

use super::sorted::Sorted;
use crate::job::Job;

/// A job's place in the order. Packed, because it is a good part of the memory of a waiting job.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[repr(C, packed)]
pub(crate) struct Place {
    pub(crate) priority: u8,
    pub(crate) turn: u64,
    pub(crate) run_at_ms: u64,
    pub(crate) id: JobId,
}

pub(crate) type Lane = Sorted<Place>;

/// The available jobs, in claim order.
#[derive(Clone, Debug, Default)]
pub(crate) struct Ready {
    /// The lanes by [`route`], then by queue, because a claim always names handlers, but need not name queues. No lane is
    /// empty.
    pub(crate) lanes: BTreeMap<Name, BTreeMap<Name, Lane>>,
}

impl Ready {
    pub(crate) fn insert(&mut self, job: &Job) {
        let queues = self.lanes.entry(route(job)).or_default();
        queues.entry(job.queue.clone()).or_default().insert(place(job));
    }

    /// Adds one or more jobs without options.
    pub(crate) fn insert_all(
        &mut self,
        [handler, queue]: [&Name; 2],
        priority: u8,
        jobs: impl Iterator<Item = (u64, JobId)>,
    ) {
        let lane = self.lanes.entry(handler.clone()).or_default().entry(queue.clone()).or_default();
        jobs.for_each(|(run_at_ms, id)| lane.insert(Place { priority, turn: 0, run_at_ms, id }));
    }

    pub(crate) fn remove(&mut self, job: &Job) {
        let route = route(job);
        let Some(queues) = self.lanes.get_mut(&route) else { return };
        let Some(lane) = queues.get_mut(&job.queue) else { return };
        lane.remove(place(job));
        if lane.is_empty() {
            queues.remove(&job.queue);
        }
        if queues.is_empty() {
            self.lanes.remove(&route);
        }
    }

    /// Each [`route`] with its lanes, by queue.
    pub(crate) fn routes(&self) -> impl Iterator<Item = (&str, &BTreeMap<Name, Lane>)> {
        self.lanes.iter().map(|(route, lanes)| (route.as_str(), lanes))
    }

    /// The handler of each lane of a queue, with the time since which its oldest job could run.
    pub(crate) fn oldest(&self, queue: &str) -> impl Iterator<Item = (&str, u64)> {
        self.lanes
            .iter()
            .filter_map(move |(route, queues)| Some((route.split(' ').next()?, oldest_ms(queues.get(queue)?)?)))
    }
}

/// Looks at the first job of each priority.
pub(crate) fn oldest_ms(lane: &Lane) -> Option<u64> {
    let firsts = std::iter::successors(lane.first(), |first| lane.after(Place { turn: u64::MAX, ..*first }));
    firsts.map(|first| first.run_at_ms).min()
}

/// What a worker must have to run a job: its handler and its labels, separated by spaces.
pub(crate) fn route(job: &Job) -> Name {
    job.options.needs().fold(job.handler.clone(), |route, label| route + " " + label)
}

pub(crate) fn place(job: &Job) -> Place {
    Place { priority: job.priority, turn: job.turn(), run_at_ms: job.run_at_ms, id: job.id }
}
