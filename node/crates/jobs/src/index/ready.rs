//! The claim order: which available job is next.
//!
//! Within a queue, jobs are ordered by priority (0 first), turn, run-at time and id. The *turn* is a virtual time that
//! lets weighted keys share a queue fairly (`state/fairness.rs`). The first jobs of different queues are compared in
//! the same way, but ignoring turns.
//!
//! A *route* is a handler plus a set of labels, and a *lane* holds the available jobs of one route and queue. A lane's
//! first job is its *head*. Each route keeps the heads of its lanes sorted, so the cost of a claim depends only on the
//! names that it lists and the jobs that it gets.
//!
//! A queue is *closed* while it is paused or at a limit. We keep its lanes up to date, but remove their heads from the
//! routes. That would be expensive for a queue with many routes, since a queue at its limit closes and reopens with
//! every job. A few such queues may therefore *linger*: their heads stay in place, and claims skip them.

use std::iter::successors;

use raftdeck_state_machine::{Map, Set, footprint};
use raftdeck_types::{JobId, LogTime, Name};

use super::sorted::Sorted;
use crate::job::Job;

/// A queue with more routes than this lingers when it closes.
const FEW_ROUTES: usize = 8;
/// The maximum number of closed queues that a claim has to skip.
const LINGERING_MAX: usize = 32;

/// Maximum number of released jobs to visit when searching for the job that has waited longest.
const RELEASED_VISITED_MAX: usize = 100;

/// A job's position in the claim order. Packed, because it is a significant part of a waiting job's memory.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[repr(C, packed)]
pub(crate) struct ClaimRank {
    pub(crate) priority: u8,
    pub(crate) turn: u64,
    pub(crate) run_at_ms: LogTime,
    pub(crate) id: JobId,
}

pub(crate) type Lane = Sorted<ClaimRank>;

footprint!(flat: ClaimRank);

impl ClaimRank {
    /// Returns the position to use when comparing with other queues, which ignores the turn.
    pub(crate) fn across_queues(self) -> ClaimRank {
        ClaimRank { turn: 0, ..self }
    }
}

/// The lanes of one [`route`].
#[derive(Clone, Debug, Default)]
pub(crate) struct Route {
    /// The lanes by queue. No lane is empty.
    pub(crate) lanes: Map<Name, Lane>,
    /// The open and lingering queues, sorted by name (`open`) and by their first job (`heads`).
    pub(crate) open: Set<Name>,
    pub(crate) heads: Map<ClaimRank, Name>,
}

footprint!(Route { lanes, open, heads });

impl Route {
    /// Updates `open` and `heads` after a queue's first job has changed.
    fn move_head(&mut self, queue: &Name, old: Option<ClaimRank>, new: Option<ClaimRank>) {
        if old == new {
            return;
        }
        match old {
            Some(old) => _ = self.heads.remove(&old.across_queues()),
            None => _ = self.open.insert(queue.clone()),
        }
        match new {
            Some(new) => _ = self.heads.insert(new.across_queues(), queue.clone()),
            None => _ = self.open.remove(queue),
        }
    }
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Ready {
    /// Indexed by [`route`] first, because a claim always names handlers but need not name queues. No route is empty.
    pub(crate) routes: Map<Name, Route>,
    /// The queue and the route of each lane.
    by_queue: Set<(Name, Name)>,
    /// The closed queues whose heads have been removed from their routes.
    closed: Set<Name>,
    /// The closed queues whose heads are still in their routes. This set may differ between replicas.
    lingering: Set<Name>,
    /// When each released job was given back by its worker. Only [`Ready::oldest_ms`] reads this.
    released: Map<JobId, LogTime>,
}

footprint!(Ready { routes, by_queue, closed, lingering, released });

impl Ready {
    pub(crate) fn insert(&mut self, job: &Job) {
        self.edit(&route(job), &job.queue, |lane| lane.insert(rank(job)));
        if let Some(at_ms) = job.released_at_ms() {
            self.released.insert(job.id, at_ms);
        }
    }

    /// Adds one or more jobs to the same lane, given as run-at time and id. The jobs must have no options.
    pub(crate) fn insert_all(
        &mut self,
        [handler, queue]: [&Name; 2],
        priority: u8,
        jobs: impl Iterator<Item = (LogTime, JobId)>,
    ) {
        self.edit(handler, queue, |lane| {
            jobs.for_each(|(run_at_ms, id)| lane.insert(ClaimRank { priority, turn: 0, run_at_ms, id }));
        });
    }

    pub(crate) fn remove(&mut self, job: &Job) {
        self.edit(&route(job), &job.queue, |lane| lane.remove(rank(job)));
        self.released.remove(&job.id);
    }

    /// Changes the lane of route `name` and `queue`. Keeps the indexes up to date, and removes empty lanes and routes.
    fn edit(&mut self, name: &Name, queue: &Name, edit: impl FnOnce(&mut Lane)) {
        let mut route = self.routes.or_default(name.clone());
        let mut lane = route.lanes.or_default(queue.clone());
        let old_head = lane.first();
        edit(&mut lane);
        let new_head = lane.first();
        drop(lane);

        if !self.closed.contains(queue) {
            route.move_head(queue, old_head, new_head);
        }
        if new_head.is_none() {
            route.lanes.remove(queue);
            self.by_queue.remove(&(queue.clone(), name.clone()));
        } else if old_head.is_none() {
            self.by_queue.insert((queue.clone(), name.clone()));
        }
        if route.lanes.is_empty() {
            drop(route);
            self.routes.remove(name);
        }
    }

    /// Opens or closes a queue for claims.
    pub(crate) fn set_open(&mut self, queue: &Name, is_open: bool) {
        if is_open {
            self.lingering.remove(queue);
            self.move_heads(queue, true);
        } else if !self.closed.contains(queue) && !self.lingering.contains(queue) {
            self.close(queue);
        }
    }

    /// Closes a queue. If the queue has few routes we remove its heads, and otherwise we let it linger.
    fn close(&mut self, queue: &Name) {
        if self.routes_of_queue(queue).nth(FEW_ROUTES).is_none() {
            self.move_heads(queue, false);
            return;
        }
        // Claims must skip every lingering queue, so at the limit we make room by closing another one fully.
        if self.lingering.len() >= LINGERING_MAX
            && let Some(other) = self.lingering.pop_first()
        {
            self.move_heads(&other, false);
        }
        self.lingering.insert(queue.clone());
    }

    /// Adds the heads of a queue's lanes to their routes, or removes them.
    fn move_heads(&mut self, queue: &Name, is_open: bool) {
        let has_changed = if is_open { self.closed.remove(queue) } else { self.closed.insert(queue.clone()) };
        if !has_changed {
            return;
        }
        for name in Vec::from_iter(self.routes_of_queue(queue).cloned()) {
            let mut route = self.routes.get_mut(&name).expect("each lane is in its route");
            let head = route.lanes.get(queue).and_then(Lane::first);
            if is_open {
                route.move_head(queue, None, head);
            } else {
                route.move_head(queue, head, None);
            }
        }
    }

    pub(crate) fn lane(&self, route: &str, queue: &str) -> Option<&Lane> {
        self.routes.get(route)?.lanes.get(queue)
    }

    pub(crate) fn routes_of_queue(&self, queue: &str) -> impl Iterator<Item = &Name> {
        self.routes_of_queue_from(queue, "")
    }

    pub(crate) fn routes_of_queue_from(&self, queue: &str, first: &str) -> impl Iterator<Item = &Name> {
        let lanes = self.by_queue.range((Name::from(queue), Name::from(first))..);
        lanes.take_while(move |(lane_queue, _)| lane_queue == queue).map(|(_, route)| route)
    }

    /// Returns the route `start` and all routes that extend it with more labels. They are adjacent in the map, because
    /// a space sorts before any character of a name.
    pub(crate) fn routes_from(&self, start: &Name) -> impl Iterator<Item = &Name> {
        let continues = |rest: &str| rest.is_empty() || rest.starts_with(' ');
        let names = self.routes.range::<Name, _>(start..).map(|(name, _)| name);
        names.take_while(move |name| name.strip_prefix(start.as_str()).is_some_and(continues))
    }

    /// Returns the handler of each of a queue's lanes, with the time since which the lane's oldest job has waited.
    pub(crate) fn oldest(&self, queue: &str) -> impl Iterator<Item = (&str, LogTime)> {
        self.routes_of_queue(queue)
            .filter_map(move |route| Some((route.split(' ').next()?, self.oldest_ms(self.lane(route, queue)?)?)))
    }

    /// Returns the time since which a lane's oldest job has waited. We check the first job of each priority. A released
    /// job only counts as waiting since its release, so we also check the jobs behind it.
    pub(crate) fn oldest_ms(&self, lane: &Lane) -> Option<LogTime> {
        // Seeking past the highest possible turn skips to the first job of the next priority.
        let firsts = successors(lane.first(), |first| lane.after(ClaimRank { turn: u64::MAX, ..*first }));
        // Continue to the next job only while the current job is a released one.
        let next = |rank: &ClaimRank| self.released.get(&{ rank.id }).and_then(|_| lane.after(*rank));
        let ranks = firsts.flat_map(|first| successors(Some(first), next).take(RELEASED_VISITED_MAX));
        ranks.map(|rank| self.released.get(&{ rank.id }).copied().unwrap_or(rank.run_at_ms)).min()
    }
}

/// Returns the handler with which the name of a route begins.
pub(crate) fn handler_of(route: &str) -> &str {
    route.split_once(' ').map_or(route, |(handler, _)| handler)
}

/// Returns a job's route: the handler and labels that a worker needs to run it, separated by spaces.
pub(crate) fn route(job: &Job) -> Name {
    job.options.needs().fold(job.handler.clone(), |route, label| route + " " + label)
}

pub(crate) fn rank(job: &Job) -> ClaimRank {
    ClaimRank { priority: job.priority, turn: job.turn(), run_at_ms: job.run_at_ms, id: job.id }
}
