//! Long polling: tracks the claims that wait at the leader, and decides which of them get the available jobs.
//!
//! We only propose as many waiting claims as there are jobs for. If each claim retried on its own, every job would wake
//! every idle worker. The jobs are shared among the claims, so that a worker with eight slots does not take all eight
//! jobs while seven other workers get none. Jobs that are being submitted count too: their claims follow them in the
//! same log entry, which saves the worker one round of replication.
//!
//! We search from the lanes of available jobs to the matching claims, so we never visit unrelated claims. A *route* is
//! a handler plus the labels that a job needs, and a *lane* holds the jobs of one route and queue (`index/ready.rs`).

use std::{
    collections::{BTreeMap, BTreeSet, btree_map::Entry},
    ops::{Bound, RangeBounds},
};

use raftdeck_state_machine::digest;
use raftdeck_types::Name;

use crate::{
    index::ready::{Lane, Route, handler_of},
    job::new_job::NewJob,
    ops::{Claim, Op},
    state::Jobs,
};

/// Maximum number of claims to choose at a time.
const CHOSEN_MAX: usize = 1024;

/// Maps a key, such as a handler, to the numbers of the claims that name it. No set is empty.
type Index<K> = BTreeMap<K, BTreeSet<u64>>;

/// The claims that are waiting for a job, identified by number.
#[derive(Clone, Debug, Default)]
pub struct WaitingClaims {
    /// Each claim, and whether it belongs to a session.
    claims: BTreeMap<u64, (Claim, bool)>,
    /// The claims that accept any queue.
    by_handler: Index<Name>,
    /// The claims that name their queues, by queue and then by the digest of their handlers.
    by_queue: BTreeMap<Name, Index<u64>>,
    by_worker: Index<Name>,
}

impl WaitingClaims {
    pub fn insert(&mut self, number: u64, op: &Op, has_session: bool) {
        let Some(claim) = op.as_claim() else { return };
        if claim.queues.is_empty() {
            for handler in &claim.handlers {
                self.by_handler.entry(handler.clone()).or_default().insert(number);
            }
        }
        let handlers = digest(&claim.handlers);
        for queue in &claim.queues {
            self.by_queue.entry(queue.clone()).or_default().entry(handlers).or_default().insert(number);
        }
        self.by_worker.entry(claim.worker.clone()).or_default().insert(number);
        self.claims.insert(number, (claim.clone(), has_session));
    }

    pub fn remove(&mut self, number: u64) {
        let Some((Claim { worker, queues, handlers, .. }, _)) = self.claims.remove(&number) else { return };
        if queues.is_empty() {
            for handler in &handlers {
                remove(&mut self.by_handler, handler, number);
            }
        }
        let handlers = digest(&handlers);
        for queue in queues {
            if let Entry::Occupied(mut by_digest) = self.by_queue.entry(queue) {
                remove(by_digest.get_mut(), &handlers, number);
                if by_digest.get().is_empty() {
                    by_digest.remove();
                }
            }
        }
        remove(&mut self.by_worker, &worker, number);
    }
}

/// Removes a claim's number from an index, and removes the key once it has no claims left.
fn remove<K: Ord>(index: &mut Index<K>, key: &K, number: u64) {
    let Some(numbers) = index.get_mut(key) else { return };
    numbers.remove(&number);
    if numbers.is_empty() {
        index.remove(key);
    }
}

impl WaitingClaims {
    /// Returns the routes that may have jobs for the waiting claims. We scan routes or claims, whichever are fewer.
    fn routes<'a>(&self, jobs: &'a Jobs) -> Vec<&'a str> {
        if jobs.ready.routes.len() <= self.by_handler.len() + self.by_queue.len() {
            return jobs.ready.routes.iter().map(|(route, _)| route.as_str()).collect();
        }
        let handler_routes = self.by_handler.keys().flat_map(|handler| jobs.ready.routes_from(handler));
        let maximum = self.by_handler.len() + self.claims.len();
        let mut handler_routes = Vec::from_iter(handler_routes.take(maximum + 1));
        if handler_routes.len() > maximum {
            // There are more label sets than claims, so it is cheaper to start from the claims.
            let claims = self.claims.values().filter(|(claim, _)| claim.queues.is_empty());
            handler_routes =
                claims.flat_map(|(claim, _)| jobs.routes_of_handlers(claim)).map(|(route, _)| route).collect();
        }
        let queue_routes = self.by_queue.keys().flat_map(|queue| jobs.ready.routes_of_queue(queue));
        queue_routes.chain(handler_routes).collect::<BTreeSet<_>>().into_iter().map(Name::as_str).collect()
    }

    /// Returns the claims that accept this handler and queue, oldest first.
    fn accepting(&self, handler: &str, queue: &str) -> impl Iterator<Item = u64> + use<'_> {
        // All claims in a set have the same handlers, so we only need to check the first claim.
        let fits =
            |numbers: &&BTreeSet<u64>| numbers.first().is_some_and(|n| accepts(&self.claims[n].0, handler, queue));
        let named = self.by_queue.get(queue).into_iter().flat_map(BTreeMap::values).filter(fits);
        let mut sets: Vec<_> = named.chain(self.by_handler.get(handler)).map(|set| set.iter().peekable()).collect();
        // Merge the sorted sets, by always taking the lowest number at the front of any set.
        std::iter::from_fn(move || {
            let heads = sets.iter_mut().filter_map(|set| Some((**set.peek()?, set)));
            heads.min_by_key(|(number, _)| *number)?.1.next().copied()
        })
    }
}

/// Returns whether a claim accepts jobs with this handler and queue.
fn accepts(claim: &Claim, handler: &str, queue: &str) -> bool {
    let has = |names: &[Name], wanted| names.iter().any(|name| name == wanted);
    (has(&claim.handlers, handler) || claim.takes_any_handler())
        && (claim.queues.is_empty() || has(&claim.queues, queue))
}

/// Returns the number of claimable jobs that will be left if all claims in flight take their maximum.
pub(crate) fn unclaimed<'a>(jobs: &Jobs, in_flight: impl Iterator<Item = &'a Claim>) -> u64 {
    let taken = in_flight.map(|claim| u64::from(claim.max_jobs)).sum();
    jobs.claimable_count().saturating_sub(taken)
}

/// Chooses as many waiting claims as there are jobs for. Returns each claim with its number, and with `max_jobs`
/// reduced to its share of the jobs. Jobs that are being submitted count, but jobs that a claim in flight may take do
/// not.
///
/// A claim that belongs to a session is never modified, because its client may send the same call again.
pub(crate) fn choose<'a>(
    jobs: &Jobs,
    waiting: &WaitingClaims,
    submitted: impl Iterator<Item = &'a NewJob>,
    in_flight: impl Iterator<Item = &'a Claim>,
) -> Vec<(u64, Claim)> {
    // Count the jobs that are being submitted and could start right away, by handler and queue.
    let mut new: BTreeMap<(&str, &str), u64> = BTreeMap::new();
    for job in submitted.filter(|job| job.is_due()).filter(|job| jobs.is_open(&job.queue)) {
        *new.entry((&job.handler, &job.queue)).or_default() += 1;
    }
    let in_flight: Vec<_> = in_flight.map(|claim| (claim, u64::from(claim.max_jobs))).collect();
    let unassigned = unclaimed(jobs, in_flight.iter().map(|(claim, _)| *claim)) + new.values().sum::<u64>();
    let mut choice = Choice { jobs, waiting, in_flight, unassigned, chosen: BTreeSet::new() };
    for route in waiting.routes(jobs) {
        let Some(Route { lanes, open, .. }) = jobs.ready.routes.get(route) else { continue };
        if choice.is_complete() {
            break;
        }
        // Offers a lane's existing and new jobs to the claims, up to the number that the queue's limits allow.
        let mut offer = |queue, count: usize| {
            let capacity = if jobs.is_open(queue) { jobs.limited.capacity(queue).unwrap_or(u64::MAX) } else { 0 };
            let count = count as u64 + new.remove(&(route, queue)).unwrap_or(0);
            choice.offer(route, queue, count.min(capacity))
        };
        // If some claims accept any queue, offer them one lane after another until we run out of claims.
        let mut rest = Bound::Unbounded;
        if waiting.by_handler.contains_key(handler_of(route)) {
            let Some(last) = open.iter().find(|queue| !offer(queue, lanes.get(*queue).map_or(0, Lane::len))) else {
                continue;
            };
            rest = Bound::Excluded(last);
        }
        // The remaining lanes only matter if a claim names their queue, or takes a task from there alone.
        let rest: (Bound<&Name>, Bound<&Name>) = (rest, Bound::Unbounded);
        let mut named: BTreeMap<_, _> = if lanes.len() < waiting.by_queue.len() {
            lanes.range::<Name, _>(rest).filter(|(queue, _)| waiting.by_queue.contains_key(*queue)).collect()
        } else {
            waiting.by_queue.range::<Name, _>(rest).filter_map(|(queue, _)| lanes.get_key_value(queue)).collect()
        };
        let declared = jobs.tasks_named(handler_of(route)).map(|task| &task.queue);
        named.extend(
            declared
                .filter(|queue| RangeBounds::<Name>::contains(&rest, *queue))
                .filter_map(|queue| lanes.get_key_value(queue)),
        );
        for (queue, lane) in named {
            offer(queue, lane.len());
        }
    }
    // Finally, offer the new jobs whose lanes we have not visited.
    for ((handler, queue), count) in new {
        choice.offer(handler, queue, count);
    }
    choice.divide_jobs()
}

/// The state of `choose` while it matches claims to jobs.
struct Choice<'a> {
    jobs: &'a Jobs,
    waiting: &'a WaitingClaims,
    /// The claims in flight, each with the number of jobs that it may still take.
    in_flight: Vec<(&'a Claim, u64)>,
    /// The number of jobs, across all lanes, that no claim has been chosen for yet.
    unassigned: u64,
    chosen: BTreeSet<u64>,
}

impl Choice<'_> {
    fn is_complete(&self) -> bool {
        self.unassigned == 0 || self.chosen.len() >= CHOSEN_MAX.min(self.waiting.claims.len())
    }

    /// Chooses claims for `count` jobs of a lane. Returns whether there were enough claims for all of them.
    fn offer(&mut self, route: &str, queue: &str, mut count: u64) -> bool {
        let handler = handler_of(route);
        let workers = &self.jobs.workers;
        let waiting = self.waiting;
        let can_run = |worker: &str| workers.can_run(worker, route.split(' ').skip(1));
        let fits = |claim: &Claim| {
            let is_its_queue = workers.only_queue(claim, handler).is_none_or(|only| only == queue);
            accepts(claim, handler, queue) && is_its_queue && can_run(&claim.worker)
        };
        let mut candidates = waiting.accepting(handler, queue).peekable();
        if count == 0 || candidates.peek().is_none() || self.is_complete() {
            return count == 0;
        }
        // Claims in flight are ahead of ours in the log, so they take their jobs first.
        for (_, takes) in self.in_flight.iter_mut().filter(|(claim, takes)| *takes > 0 && fits(claim)) {
            let taken = count.min(*takes);
            count -= taken;
            *takes -= taken;
        }
        // If the jobs need labels, only registered workers qualify. Start from those if they are fewer than the claims.
        let by_workers = (route != handler && workers.table.len() < waiting.claims.len()).then(|| {
            let qualified = workers.table.iter().filter(|(name, worker)| !worker.labels.is_empty() && can_run(name));
            qualified.filter_map(|(name, _)| waiting.by_worker.get(name)).flatten().copied().collect::<BTreeSet<_>>()
        });
        let candidates = by_workers.is_none().then_some(candidates).into_iter().flatten();
        for number in candidates.chain(by_workers.into_iter().flatten()) {
            if count == 0 || self.is_complete() {
                break;
            }
            let (claim, has_session) = &waiting.claims[&number];
            if fits(claim) && self.chosen.insert(number) {
                // A claim with a session cannot be reduced, so it takes all it can. Others reserve one job for now.
                let takes = if *has_session { u64::from(claim.max_jobs).clamp(1, count) } else { 1 };
                count -= takes;
                self.unassigned = self.unassigned.saturating_sub(takes);
            }
        }
        count == 0
    }

    /// Divides the remaining jobs evenly among the chosen claims without a session, which already have one job each.
    fn divide_jobs(mut self) -> Vec<(u64, Claim)> {
        let claims = &self.waiting.claims;
        let mut chosen: Vec<_> = self.chosen.iter().map(|number| (*number, claims[number].0.clone())).collect();
        let mut sharing: Vec<_> = chosen.iter_mut().filter(|(number, _)| !claims[number].1).collect();
        // Serve the smallest claims first, so that the larger ones can take whatever those leave.
        sharing.sort_by_key(|(_, claim)| claim.max_jobs);
        for (unserved, (_, claim)) in (1..=sharing.len() as u64).rev().zip(sharing) {
            let extra_jobs = self.unassigned.div_ceil(unserved).min(u64::from(claim.max_jobs).saturating_sub(1));
            self.unassigned -= extra_jobs;
            claim.max_jobs = u32::try_from(extra_jobs).unwrap_or(u32::MAX).saturating_add(1);
        }
        chosen
    }
}

#[cfg(test)]
mod tests {
    use raftdeck_types::Millis;

    use super::*;
    use crate::{
        job::options::JobOption,
        ops::{Register, Submit},
        tests::*,
    };

    fn claim(worker: &str, queues: &[&str], handler: &str, max_jobs: u32) -> Claim {
        let queues = queues.iter().map(|queue| Name::from(*queue)).collect();
        Claim {
            worker: worker.into(),
            queues,
            handlers: vec![handler.into()],
            max_jobs,
            lease_ms: Millis(30_000),
            round_robin: false,
            terms: Default::default(),
        }
    }

    /// Returns the number and the share of each chosen claim.
    fn shares(log: &TestLog, claims: &[(Claim, bool)], in_flight: &[Claim]) -> Vec<(u64, u32)> {
        let mut waiting = WaitingClaims::default();
        for (number, (claim, has_session)) in (0..).zip(claims) {
            waiting.insert(number, &Op::Claim(claim.clone()), *has_session);
        }
        let chosen = choose(log.machine.service(), &waiting, std::iter::empty(), in_flight.iter());
        (0..claims.len() as u64).for_each(|number| waiting.remove(number));
        assert!(waiting.by_handler.is_empty() && waiting.by_queue.is_empty() && waiting.by_worker.is_empty());
        chosen.into_iter().map(|(number, claim)| (number, claim.max_jobs)).collect()
    }

    #[test]
    fn waiting_claims_share_the_jobs() {
        let mut log = TestLog::new();
        for _ in 0..10 {
            log.submit(job());
        }
        let plain = |max_jobs| (claim("w", &[], "h", max_jobs), false);
        assert_eq!(shares(&log, &[plain(8), plain(8), plain(2), plain(8)], &[]), [(0, 3), (1, 3), (2, 2), (3, 2)]);
        assert_eq!(shares(&log, &[plain(100)], &[]), [(0, 10)]);
        assert_eq!(shares(&log, &vec![plain(8); 12], &[]), (0..10).map(|number| (number, 1)).collect::<Vec<_>>());
        assert_eq!(shares(&log, &[(plain(8).0, true), plain(8), plain(8)], &[]), [(0, 8), (1, 1), (2, 1)]);
    }

    #[test]
    fn a_job_wakes_only_the_oldest_claim_that_can_take_it() {
        let mut log = TestLog::new();
        for (queue, handler) in [("a", "h"), ("b", "h"), ("c", "h"), ("d", "g"), ("d", "g"), ("d", "g")] {
            log.submit(NewJob { queue: queue.into(), handler: handler.into(), ..job() });
        }
        let of = |queues: &[&str], handler| (claim("w", queues, handler, 1), false);
        let claims = [of(&["a"], "f"), of(&["e"], "h"), of(&["c"], "h"), of(&[], "h"), of(&["a", "c"], "h")];
        assert_eq!(shares(&log, &claims, &[]), [(2, 1), (3, 1)]);
        assert_eq!(shares(&log, &claims, &[claim("w", &["c"], "h", 1)]), [(3, 1)]);
    }

    #[test]
    fn a_job_that_needs_a_label_wakes_a_worker_that_has_it() {
        let mut log = TestLog::new();
        let (handlers, labels) = (vec!["h".into()], [("gpu".into(), 0)].into());
        log.apply(Op::Register(Register {
            worker: "able".into(),
            handlers,
            labels,
            stopping: false,
            tasks: Vec::new(),
        }));
        log.apply(Op::Submit(Submit::with_options(vec![(job(), vec![JobOption::Needs("gpu".into())])])));
        let claims = ["w", "able", "able"].map(|worker| (claim(worker, &[], "h", 1), false));
        assert_eq!(shares(&log, &claims, &[]), [(1, 1)]);
        assert_eq!(shares(&log, &claims[..1], &[]), []);
    }
}
