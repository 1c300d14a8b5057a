//! Merges the lanes that a claim may take jobs from into a single order. The merge is lazy: we only look at a queue
//! once it may have the next job.
//!
//! A *route* is a handler plus the labels that a job needs. A *lane* holds the available jobs of one route and queue,
//! and its first job is its *head*. See `index/ready.rs`.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    iter::Peekable,
    ops::Bound::{Excluded, Unbounded},
};

use raftdeck_types::{JobId, Name};

use super::claim::Claim;
use crate::{
    index::{
        ready::{ClaimRank, Lane, Route, handler_of},
        sorted,
    },
    state::Jobs,
};

impl Jobs {
    /// Returns whether there is at least one job that the claim could take.
    pub fn claimable(&self, claim: &Claim) -> bool {
        let candidates = self.candidates(claim);
        if claim.queues.is_empty() {
            candidates.routes.iter().any(|route| route.open.iter().any(|queue| self.is_open(queue)))
                || candidates.single_lanes.iter().any(|(queue, _)| self.is_open(queue))
        } else {
            claim.queues.iter().any(|queue| self.is_open(queue) && candidates.lanes(queue).next().is_some())
        }
    }

    /// Collects the routes that a claim may take jobs from.
    pub(super) fn candidates<'a>(&'a self, claim: &'a Claim) -> Candidates<'a> {
        let named_routes = if !claim.takes_any_handler() {
            self.routes_of_handlers(claim)
        } else {
            // A wildcard claim takes every route of its queues, provided that the worker has the route's labels.
            let names =
                claim.queues.iter().flat_map(|queue| self.ready.routes_of_queue(queue)).collect::<BTreeSet<_>>();
            let runnable =
                names.into_iter().filter(|name| self.workers.can_run(&claim.worker, name.split(' ').skip(1)));
            runnable.filter_map(|name| self.ready.routes.get_key_value(name)).collect()
        };
        let mut candidates =
            Candidates { jobs: self, queues: &claim.queues, routes: Vec::new(), single_lanes: Vec::new() };
        for (name, route) in named_routes {
            match self.workers.only_queue(claim, handler_of(name)) {
                Some(queue) => candidates.single_lanes.extend(route.lanes.get_key_value(queue)),
                None => candidates.routes.push(route),
            }
        }
        candidates
    }

    /// Returns the routes that the claim's worker can serve. We build them by extending each handler with the worker's
    /// free labels, so we never visit routes that need other labels.
    pub(crate) fn routes_of_handlers(&self, claim: &Claim) -> Vec<(&Name, &Route)> {
        if !self.workers.can_run(&claim.worker, std::iter::empty()) {
            return Vec::new();
        }
        let labels = self.workers.table.get(&claim.worker).into_iter().flat_map(|worker| worker.labels.keys());
        let labels = Vec::from_iter(labels.filter(|label| self.workers.free(&claim.worker, label) > 0));
        let is_used = |start: &Name| self.ready.routes_from(start).next().is_some();
        let mut prefixes = Vec::from_iter(distinct(&claim.handlers).filter(|handler| is_used(handler)).cloned());
        // Search depth first. We only extend a name by a label if some route starts with the result.
        let mut routes = Vec::new();
        while let Some(start) = prefixes.pop() {
            routes.extend(self.ready.routes.get_key_value(&start));
            prefixes.extend(labels.iter().map(|label| start.clone() + " " + label).filter(is_used));
        }
        routes
    }
}

/// The jobs that a claim may take, capped for each queue by the queue's limits.
pub(super) struct Candidates<'a> {
    jobs: &'a Jobs,
    /// The queues that the claim names. Empty means all queues.
    queues: &'a [Name],
    routes: Vec<&'a Route>,
    /// The lanes of tasks that the claim takes from one queue only, each with that queue.
    single_lanes: Vec<(&'a Name, &'a Lane)>,
}

impl<'a> Candidates<'a> {
    /// Returns the jobs in claim order: by priority, run-at time and id.
    pub(super) fn in_claim_order(&self) -> impl Iterator<Item = JobId> {
        // `opened` has a cursor for each queue that we are reading, keyed by the queue's next job.
        let mut seen = BTreeSet::from_iter(self.queues_of_single_lanes());
        let mut opened: BTreeMap<ClaimRank, Cursor<'a>> =
            distinct(self.queues).chain(seen.iter().copied()).filter_map(|queue| self.open(queue)).collect();
        let mut unopened = self.heads().peekable();
        std::iter::from_fn(move || {
            // Open each queue that may beat the best job so far. A queue's first job is the head of one of its lanes,
            // so it cannot be more urgent than the best of those heads.
            while let Some((_, queue)) =
                unopened.next_if(|(head, _)| opened.first_key_value().is_none_or(|(best, _)| head < best))
            {
                if seen.insert(queue) {
                    opened.extend(self.open(queue));
                }
            }
            let (rank, cursor) = opened.pop_first()?;
            opened.extend(cursor.advance());
            Some(rank.id)
        })
    }

    /// Returns one job from each queue in turn. Queues are visited in name order, starting after `last`.
    pub(super) fn round_robin(&self, last: &'a Name) -> impl Iterator<Item = JobId> {
        let from =
            move |start: &Name| std::iter::successors(self.queue_after(start), move |queue| self.queue_after(queue));
        // Visit the queues after `last`, then wrap around. Queues with more jobs line up for later rounds.
        let queues = from(last).chain(from(&Name::default()).take_while(move |queue| *queue <= last));
        let mut first_round = queues.filter_map(|queue| self.open(queue)).fuse();
        let mut later_rounds = VecDeque::new();
        std::iter::from_fn(move || {
            let (rank, cursor) = first_round.next().or_else(|| later_rounds.pop_front())?;
            later_rounds.extend(cursor.advance());
            Some(rank.id)
        })
    }

    /// Returns the next of the claim's queues in name order.
    fn queue_after(&self, name: &Name) -> Option<&'a Name> {
        if self.queues.is_empty() {
            let of_routes = self.routes.iter().filter_map(|route| route.open.range((Excluded(name), Unbounded)).next());
            of_routes.chain(self.queues_of_single_lanes().filter(|queue| *queue > name)).min()
        } else {
            self.queues.iter().filter(|queue| *queue > name).min()
        }
    }

    /// Returns nothing if the claim names its queues.
    fn queues_of_single_lanes(&self) -> impl Iterator<Item = &'a Name> {
        let lanes = if self.queues.is_empty() { &self.single_lanes[..] } else { &[] };
        lanes.iter().map(|(queue, _)| *queue)
    }

    /// Returns the heads of the routes' lanes in order, each with its queue. Returns nothing if the claim names its queues.
    fn heads(&self) -> impl Iterator<Item = (ClaimRank, &'a Name)> {
        let routes = if self.queues.is_empty() { &self.routes[..] } else { &[] };
        let mut routes = Vec::from_iter(routes.iter().map(|route| route.heads.iter().peekable()));
        std::iter::from_fn(move || {
            let firsts = routes.iter_mut().filter_map(|heads| Some((*heads.peek()?.0, heads)));
            let (rank, heads) = firsts.min_by_key(|(rank, _)| *rank)?;
            Some((rank, heads.next()?.1))
        })
    }

    fn lanes(&self, queue: &Name) -> impl Iterator<Item = &'a Lane> {
        let single = self.single_lanes.iter().filter(move |(own, _)| *own == queue).map(|(_, lane)| *lane);
        self.routes.iter().filter_map(move |route| route.lanes.get(queue)).chain(single)
    }

    /// Returns a queue's first job, and a cursor for the rest.
    fn open(&self, queue: &Name) -> Option<(ClaimRank, Cursor<'a>)> {
        if !self.jobs.is_open(queue) {
            return None;
        }
        let lanes = self.lanes(queue).map(|lane| lane.iter().peekable()).collect();
        Cursor { lanes, capacity: self.jobs.limited.capacity(queue).unwrap_or(u64::MAX) }.advance()
    }
}

/// A cursor over the jobs that a claim may still take from one queue.
struct Cursor<'a> {
    lanes: Vec<Peekable<sorted::Iter<'a, ClaimRank>>>,
    /// How many more jobs the queue's limits allow.
    capacity: u64,
}

impl Cursor<'_> {
    /// Takes the queue's next job, and returns its position for comparison with other queues.
    fn advance(mut self) -> Option<(ClaimRank, Self)> {
        self.capacity = self.capacity.checked_sub(1)?;
        let heads = self.lanes.iter_mut().filter_map(|lane| Some((**lane.peek()?, lane)));
        let (rank, lane) = heads.min_by_key(|(rank, _)| *rank)?;
        lane.next();
        Some((rank.across_queues(), self))
    }
}

/// Returns the names without duplicates, in their original order.
fn distinct(names: &[Name]) -> impl Iterator<Item = &Name> {
    let mut seen = BTreeSet::new();
    names.iter().filter(move |name| names.len() == 1 || seen.insert(*name))
}
