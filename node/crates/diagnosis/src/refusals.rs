//! The rule about requests that a node has refused lately.

use std::collections::BTreeMap;

use raftdeck_shared::wire::Problem;

use crate::{Identity, Kind};

/// Refusals have ended if there was none for so long.
const QUIET_MS: u64 = 15_000;

/// A burst meets backpressure and a failover loses some outcomes and forwards. These are problems only if they go on for so long.
const PERSISTENT_MS: u64 = 20_000;

#[derive(Debug)]
struct Series {
    problem: Problem,
    last_ms: u64,
}

/// The recent refusals.
#[derive(Debug, Default)]
pub struct Refusals(BTreeMap<Identity, Series>);

impl Refusals {
    /// Records a refusal. A problem without a node concerns this one.
    pub fn add(&mut self, problem: Problem, now_ms: u64) {
        let identity = Identity::of(&problem);
        let ongoing = self.0.get(&identity).filter(|series| now_ms.abs_diff(series.last_ms) < QUIET_MS);
        let since_ms = ongoing.map_or(now_ms, |series| series.problem.since_ms);
        self.0.insert(identity, Series { problem: Problem { since_ms, ..problem }, last_ms: now_ms });
    }

    /// Forgets the refusals that have ended, and returns the others.
    pub fn problems(&mut self, now_ms: u64) -> Vec<Problem> {
        self.0.retain(|_, series| now_ms.abs_diff(series.last_ms) < QUIET_MS);
        let mut problems = Vec::new();
        for series in self.0.values() {
            let may_pass =
                matches!(Kind::of(&series.problem), Kind::Overloaded | Kind::UnknownOutcomes | Kind::ForwardsFail);
            if !may_pass || series.last_ms.saturating_sub(series.problem.since_ms) >= PERSISTENT_MS {
                problems.push(Problem { last_ms: series.last_ms, ..series.problem.clone() });
            }
        }
        problems
    }
}
