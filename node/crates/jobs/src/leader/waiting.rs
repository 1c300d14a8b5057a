//! Claims that wait at the leader, and which of them get the jobs that are there.
//!
//! As many waiting claims are proposed as there are jobs for them. If each of them were sent again by itself, every job would
//! wake every idle worker. The jobs are shared among them: a worker that runs eight at a time must not take all eight
//! while seven others have none. Jobs that are just being submitted count as well: their claims follow them in the same log
//! entry, so a worker has its job one round through the log earlier.
//!
//! The choice goes from the lanes of jobs to their claims, so a claim for other queues or handlers is never looked at.

use std::{
    collections::{BTreeMap, BTreeSet, btree_map::Entry},
    ops::Bound,
};

use raftdeck_state_machine::digest;
use raftdeck_types::Name;

use crate::{
    index::ready::{Lane, Route},
    job::new_job::NewJob,
    ops::{Claim, Op},
    state::Jobs,
};

/// Most claims that are chosen at a time.
const CHOSEN_MAX: usize = 1024;

/// The numbers of claims, by something that they name. No set is empty.
type Index<K> = BTreeMap<K, BTreeSet<u64>>;

/// The claims that wait.
#[derive(Clone, Debug, Default)]
pub struct WaitingClaims {
    /// Each with whether it is the call of a session.
    claims: BTreeMap<u64, (Claim, bool)>,
    /// Those that name no queue.
    by_handler: Index<Name>,
    /// The others, then by the digest of their handlers.
    by_queue: BTreeMap<Name, Index<u64>>,
    by_worker: Index<Name>,
}

impl WaitingClaims {
    pub fn insert(&mut self, number: u64, op: &Op, has_session: bool) {
        let Some(claim) = op.as_claim() else { return };
        for handler in claim.handlers.iter().filter(|_| claim.queues.is_empty()) {
            self.by_handler.entry(handler.clone()).or_default().insert(number);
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
        for handler in handlers.iter().filter(|_| queues.is_empty()) {
            remove(&mut self.by_handler, handler, number);
        }
        let handlers = digest(&handlers);
        for queue in queues {
            if let Entry::Occupied(mut of_queue) = self.by_queue.entry(queue) {
                remove(of_queue.get_mut(), &handlers, number);
                if of_queue.get().is_empty() {
                    of_queue.remove();
                }
            }
        }
        remove(&mut self.by_worker, &worker, number);
    }
}

fn remove<K: Ord>(index: &mut Index<K>, key: &K, number: u64) {
    if index.get_mut(key).is_some_and(|numbers| numbers.remove(&number) && numbers.is_empty()) {
        index.remove(key);
    }
}

impl WaitingClaims {
    /// The routes that may have jobs for these claims. They are found from the side that has fewer names.
    fn routes<'a>(&self, jobs: &'a Jobs) -> Vec<&'a str> {
        if jobs.ready.routes.len() <= self.by_handler.len() + self.by_queue.len() {
            return jobs.ready.routes.iter().map(|(route, _)| route.as_str()).collect();
        }
        let of_handlers = self.by_handler.keys().flat_map(|handler| jobs.ready.routes_from(handler));
        let maximum = self.by_handler.len() + self.claims.len();
        let mut of_handlers = Vec::from_iter(of_handlers.take(maximum + 1));
        if of_handlers.len() > maximum {
            // There are more sets of labels than claims.
            let claims = self.claims.values().filter(|(claim, _)| claim.queues.is_empty());
            of_handlers =
                claims.flat_map(|(claim, _)| jobs.routes_of_handlers(claim)).map(|(route, _)| route).collect();
        }
        let of_queues = self.by_queue.keys().flat_map(|queue| jobs.ready.routes_of_queue(queue));
        of_queues.chain(of_handlers).collect::<BTreeSet<_>>().into_iter().map(Name::as_str).collect()
    }

    /// The claims for a handler in a queue, the oldest first.
    fn of(&self, handler: &str, queue: &str) -> impl Iterator<Item = u64> + use<'_> {
        let fits = |numbers: &&BTreeSet<u64>| numbers.first().is_some_and(|n| names(&self.claims[n].0, handler, queue));
        let named = self.by_queue.get(queue).into_iter().flat_map(BTreeMap::values).filter(fits);
        let mut sets: Vec<_> = named.chain(self.by_handler.get(handler)).map(|set| set.iter().peekable()).collect();
        std::iter::from_fn(move || {
            let heads = sets.iter_mut().filter_map(|set| Some((**set.peek()?, set)));
            heads.min_by_key(|(number, _)| *number)?.1.next().copied()
        })
    }
}

fn names(claim: &Claim, handler: &str, queue: &str) -> bool {
    let has = |names: &[Name], wanted| names.iter().any(|name| name == wanted);
    (has(&claim.handlers, handler) || claim.takes_any_handler())
        && (claim.queues.is_empty() || has(&claim.queues, queue))
}

/// Claimable jobs that the claims in flight leave.
pub(crate) fn unclaimed<'a>(jobs: &Jobs, in_flight: impl Iterator<Item = &'a Claim>) -> u64 {
    let taken = in_flight.map(|claim| u64::from(claim.max_jobs)).sum();
    jobs.claimable_count().saturating_sub(taken)
}

/// Chooses as many waiting claims as there are jobs for them, and returns their numbers, each with the claim for its
/// share of the jobs. Jobs that a claim in flight may take do not count; jobs that are just being submitted do.
///
/// The claim of a session is not changed, because its client may send it again.
pub(crate) fn choose<'a>(
    jobs: &Jobs,
    waiting: &WaitingClaims,
    submitted: impl Iterator<Item = &'a NewJob>,
    in_flight: impl Iterator<Item = &'a Claim>,
) -> Vec<(u64, Claim)> {
    let mut new: BTreeMap<(&str, &str), u64> = BTreeMap::new();
    for job in submitted.filter(|job| job.is_due()).filter(|job| jobs.is_open(&job.queue)) {
        *new.entry((&job.handler, &job.queue)).or_default() += 1;
    }
    let in_flight: Vec<_> = in_flight.map(|claim| (claim, u64::from(claim.max_jobs))).collect();
    let left = unclaimed(jobs, in_flight.iter().map(|(claim, _)| *claim)) + new.values().sum::<u64>();
    let mut choice = Choice { jobs, waiting, in_flight, left, chosen: BTreeSet::new() };
    for route in waiting.routes(jobs) {
        let Some(Route { lanes, open, .. }) = jobs.ready.routes.get(route) else { continue };
        if choice.is_complete() {
            break;
        }
        let mut offer = |queue, count: usize| {
            let room = if jobs.is_open(queue) { jobs.limited.room(queue).unwrap_or(u64::MAX) } else { 0 };
            let count = count as u64 + new.remove(&(route, queue)).unwrap_or(0);
            choice.offer(route, queue, count.min(room))
        };
        // Claims for any queue take from lane after lane, until none of them is left.
        let mut rest = Bound::Unbounded;
        if waiting.by_handler.contains_key(handler_of(route)) {
            let Some(last) = open.iter().find(|queue| !offer(queue, lanes.get(*queue).map_or(0, Lane::len))) else {
                continue;
            };
            rest = Bound::Excluded(last);
        }
        // The other lanes matter only if a claim names their queue.
        let rest = (rest, Bound::Unbounded);
        let named: Vec<_> = if lanes.len() < waiting.by_queue.len() {
            lanes.range::<Name, _>(rest).filter(|(queue, _)| waiting.by_queue.contains_key(*queue)).collect()
        } else {
            waiting.by_queue.range::<Name, _>(rest).filter_map(|(queue, _)| lanes.get_key_value(queue)).collect()
        };
        for (queue, lane) in named {
            offer(queue, lane.len());
        }
    }
    for ((handler, queue), count) in new {
        choice.offer(handler, queue, count);
    }
    choice.shares()
}

fn handler_of(route: &str) -> &str {
    route.split_once(' ').map_or(route, |(handler, _)| handler)
}

/// The claims that were chosen so far.
struct Choice<'a> {
    jobs: &'a Jobs,
    waiting: &'a WaitingClaims,
    /// Each with the number of jobs that it may still take.
    in_flight: Vec<(&'a Claim, u64)>,
    /// The jobs of all lanes for which there is no claim yet.
    left: u64,
    chosen: BTreeSet<u64>,
}

impl Choice<'_> {
    fn is_complete(&self) -> bool {
        self.left == 0 || self.chosen.len() >= CHOSEN_MAX.min(self.waiting.claims.len())
    }

    /// Chooses claims for so many jobs of a lane. Returns whether there were enough.
    fn offer(&mut self, route: &str, queue: &str, mut count: u64) -> bool {
        let (Self { jobs, waiting, .. }, handler) = (&*self, handler_of(route));
        let (workers, waiting) = (&jobs.workers, *waiting);
        let can_run = |worker: &str| workers.can_run(worker, route.split(' ').skip(1));
        let fits = |claim: &Claim| names(claim, handler, queue) && can_run(&claim.worker);
        let mut candidates = waiting.of(handler, queue).peekable();
        if count == 0 || candidates.peek().is_none() || self.is_complete() {
            return count == 0;
        }
        for (_, takes) in self.in_flight.iter_mut().filter(|(claim, takes)| *takes > 0 && fits(claim)) {
            let taken = count.min(*takes);
            (count, *takes) = (count - taken, *takes - taken);
        }
        // Only registered workers have labels, and they may be far fewer than the claims.
        let by_workers = (route != handler && workers.table.len() < waiting.claims.len()).then(|| {
            let able = workers.table.iter().filter(|(name, worker)| !worker.labels.is_empty() && can_run(name));
            able.filter_map(|(name, _)| waiting.by_worker.get(name)).flatten().copied().collect::<BTreeSet<_>>()
        });
        let candidates = by_workers.is_none().then_some(candidates).into_iter().flatten();
        for number in candidates.chain(by_workers.into_iter().flatten()) {
            if count == 0 || self.is_complete() {
                break;
            }
            let (claim, has_session) = &waiting.claims[&number];
            if fits(claim) && self.chosen.insert(number) {
                let takes = if *has_session { u64::from(claim.max_jobs).clamp(1, count) } else { 1 };
                (count, self.left) = (count - takes, self.left.saturating_sub(takes));
            }
        }
        count == 0
    }

    /// Each claim has one job, and gets its part of the others.
    fn shares(mut self) -> Vec<(u64, Claim)> {
        let claims = &self.waiting.claims;
        let mut chosen: Vec<_> = self.chosen.iter().map(|number| (*number, claims[number].0.clone())).collect();
        let mut sharing: Vec<_> = chosen.iter_mut().filter(|(number, _)| !claims[number].1).collect();
        // Those that want the fewest are first, so that none is left over.
        sharing.sort_by_key(|(_, claim)| claim.max_jobs);
        for (others, (_, claim)) in (1..=sharing.len() as u64).rev().zip(sharing) {
            let part = self.left.div_ceil(others).min(u64::from(claim.max_jobs).saturating_sub(1));
            self.left -= part;
            claim.max_jobs = u32::try_from(part).unwrap_or(u32::MAX).saturating_add(1);
        }
        chosen
    }
}

#[cfg(test)]
mod tests {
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
            lease_ms: 30_000,
            round_robin: false,
        }
    }

    /// The numbers of the chosen claims, and their shares.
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
        log.apply(Op::Register(Register { worker: "able".into(), handlers, labels, stopping: false }));
        log.apply(Op::Submit(Submit::with_options(vec![(job(), vec![JobOption::Needs("gpu".into())])])));
        let claims = ["w", "able", "able"].map(|worker| (claim(worker, &[], "h", 1), false));
        assert_eq!(shares(&log, &claims, &[]), [(1, 1)]);
        assert_eq!(shares(&log, &claims[..1], &[]), []);
    }
}
