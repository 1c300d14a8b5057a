//! Runs many seeds on all cores.

use std::{
    iter,
    ops::{ControlFlow, RangeInclusive},
    sync::atomic::{AtomicU64, Ordering},
    thread,
};

use super::swarm::run_seed;
use crate::outcome::{Outcome, SwarmOptions};

/// Runs seeds, and returns their outcomes in seed order. `done` is called with each outcome as it arrives. If `done`
/// returns `Break`, no later seeds are started, but all earlier ones still finish.
pub fn run_seeds(
    seeds: RangeInclusive<u64>,
    options: &SwarmOptions,
    done: impl Fn(&Outcome) -> ControlFlow<()> + Sync,
) -> Vec<Outcome> {
    let next = AtomicU64::new(*seeds.start());
    let last = AtomicU64::new(*seeds.end());
    let work = || {
        let seeds = iter::repeat_with(|| next.fetch_add(1, Ordering::Relaxed));
        let run = |seed| {
            let outcome = run_seed(seed, options);
            if done(&outcome).is_break() {
                last.fetch_min(seed, Ordering::Relaxed);
            }
            outcome
        };
        seeds.take_while(|seed| *seed <= last.load(Ordering::Relaxed)).map(run).collect::<Vec<Outcome>>()
    };
    let cores = thread::available_parallelism().map_or(1, usize::from);
    let mut outcomes: Vec<Outcome> = thread::scope(|scope| {
        let workers: Vec<_> = (0..cores).map(|_| scope.spawn(work)).collect();
        workers.into_iter().flat_map(|worker| worker.join().expect("a seed's panic is caught")).collect()
    });
    outcomes.sort_by_key(|outcome| outcome.seed);
    outcomes
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn seeds_before_a_break_are_finished() {
        let options = SwarmOptions { seconds: 1, nodes: Some(1), groups: 1, only: Some([].into()), transcript: false };
        let stop =
            |outcome: &Outcome| if outcome.seed == 2 { ControlFlow::Break(()) } else { ControlFlow::Continue(()) };
        let seeds: Vec<u64> = run_seeds(1..=1_000_000, &options, stop).iter().map(|outcome| outcome.seed).collect();
        assert_eq!(seeds[..2], [1, 2]);
        assert!(seeds.len() < 1000);
    }
}
