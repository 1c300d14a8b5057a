//! The claim order: which available job is next.
//!
//! Within a queue, the order is priority (0 first), then turn (`fairness.rs`), then the time since which a job may run, then
//! its id. The first jobs of different queues are compared in the same way, without their turns.
//!
//! Jobs wait in lanes, one for each handler, set of labels and queue. A claim looks at the heads of its lanes only: its cost
//! depends on the lanes it names and the jobs it gets, not on the jobs that wait. The lanes of a queue that is paused or has
//! reached a limit are kept up to date, but claims skip them.

use std::{
    collections::{BTreeMap, BTreeSet, btree_set},
    iter::Peekable,
    ops::Bound,
};

use crate::{Claim, Job, JobId, Jobs, Name};

/// A job's place in the order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Place {
    priority: u8,
    turn: u64,
    run_at_ms: u64,
    id: JobId,
}

type Lane = BTreeSet<Place>;

/// The available jobs, in claim order.
#[derive(Clone, Debug, Default)]
pub(crate) struct Ready {
    /// The lanes by [`route`], then by queue, because a claim always names handlers, but need not name queues. No lane is
    /// empty.
    lanes: BTreeMap<Name, BTreeMap<Name, Lane>>,
}

impl Ready {
    pub(crate) fn insert(&mut self, job: &Job) {
        let queues = self.lanes.entry(route(job)).or_default();
        queues.entry(job.queue.clone()).or_default().insert(place(job));
    }

    pub(crate) fn remove(&mut self, job: &Job) {
        let route = route(job);
        let Some(queues) = self.lanes.get_mut(&route) else { return };
        let Some(lane) = queues.get_mut(&job.queue) else { return };
        lane.remove(&place(job));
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

impl Jobs {
    /// Whether a claim would get a job.
    pub fn claimable(&self, claim: &Claim) -> bool {
        self.lanes_of(claim).next().is_some()
    }

    /// The jobs that a claim may take, the most urgent first, and no more of each queue than its limits allow.
    pub(crate) fn in_claim_order<'a>(&'a self, claim: &'a Claim) -> impl Iterator<Item = JobId> {
        let mut by_queue: BTreeMap<&Name, Cursor<'a>> = BTreeMap::new();
        for (queue, lane) in self.lanes_of(claim) {
            let room = self.limited.room(queue).unwrap_or(u64::MAX);
            by_queue.entry(queue).or_insert(Cursor { lanes: Vec::new(), room }).lanes.push(lane.iter().peekable());
        }
        let mut heads: BTreeMap<Place, Cursor<'a>> = by_queue.into_values().filter_map(Cursor::advance).collect();
        std::iter::from_fn(move || {
            let (place, queue) = heads.pop_first()?;
            heads.extend(queue.advance());
            Some(place.id)
        })
    }

    /// The lanes that a claim may take from, each with its queue. Both what it gets and whether it would get anything follow
    /// from them.
    fn lanes_of<'a>(&'a self, claim: &'a Claim) -> impl Iterator<Item = (&'a Name, &'a Lane)> {
        let has_labels = self.workers.table.get(&claim.worker).is_some_and(|worker| !worker.labels.is_empty());
        let routes = distinct(&claim.handlers).flat_map(move |handler| {
            // A space sorts before every character of a name, so the routes of a handler follow each other. The one
            // without labels is the first.
            let routes = self.ready.lanes.range::<Name, _>(handler..).take(if has_labels { usize::MAX } else { 1 });
            routes.take_while(move |(route, _)| route.split(' ').next() == Some(handler))
        });
        let routes = routes.filter(|(route, _)| self.workers.can_run(&claim.worker, route.split(' ').skip(1)));
        let lanes = routes.flat_map(|(_, by_queue)| {
            let all = claim.queues.is_empty().then_some(by_queue).into_iter().flatten();
            all.chain(distinct(&claim.queues).filter_map(|queue| by_queue.get_key_value(queue)))
        });
        lanes.filter(|(queue, _)| self.is_open(queue))
    }
}

/// The jobs that one queue has left for a claim.
struct Cursor<'a> {
    lanes: Vec<Peekable<btree_set::Iter<'a, Place>>>,
    /// How many more its limits allow.
    room: u64,
}

impl Cursor<'_> {
    /// Takes the next job of the queue, and returns its place among those of other queues.
    fn advance(mut self) -> Option<(Place, Self)> {
        self.room = self.room.checked_sub(1)?;
        let heads = self.lanes.iter_mut().filter_map(|lane| Some((**lane.peek()?, lane)));
        let (place, lane) = heads.min_by_key(|(place, _)| *place)?;
        lane.next();
        Some((Place { turn: 0, ..place }, self))
    }
}

/// Leaves out repeated names.
fn distinct(names: &[Name]) -> impl Iterator<Item = &Name> {
    let mut seen = BTreeSet::new();
    names.iter().filter(move |name| names.len() == 1 || seen.insert(*name))
}

/// Looks at the first job of each priority.
fn oldest_ms(lane: &Lane) -> Option<u64> {
    let firsts = std::iter::successors(lane.first(), |first| {
        let last = Place { priority: first.priority, turn: u64::MAX, ..**first };
        lane.range((Bound::Excluded(last), Bound::Unbounded)).next()
    });
    firsts.map(|first| first.run_at_ms).min()
}

/// What a worker must have to run a job: its handler and its labels, separated by spaces.
fn route(job: &Job) -> Name {
    job.options.needs().fold(job.handler.clone(), |route, label| route + " " + label)
}

fn place(job: &Job) -> Place {
    Place { priority: job.priority, turn: job.turn(), run_at_ms: job.run_at_ms, id: job.id }
}
