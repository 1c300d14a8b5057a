//! Merges the lanes of available jobs that a claim may take into one order.

use std::{
    collections::{BTreeMap, BTreeSet},
    iter::Peekable,
};

use raftdeck_types::{JobId, Name};

use super::claim::Claim;
use crate::{
    index::{
        ready::{Lane, Place},
        sorted,
    },
    state::Jobs,
};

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
        let routes = routes.chain(claim.takes_any_handler().then_some(&self.ready.lanes).into_iter().flatten());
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
    lanes: Vec<Peekable<sorted::Iter<'a, Place>>>,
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
