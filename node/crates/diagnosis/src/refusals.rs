//! Reports requests that the node has recently refused.

use std::collections::BTreeMap;

use raftdeck_shared::wire::Problem;
use raftdeck_types::{Millis, WallTime};

use crate::{Identity, Kind};

/// A series of refusals ends after this long without another one.
const QUIET_MS: Millis = Millis(15_000);

/// A burst causes some backpressure, and a failover causes some unknown outcomes and failed forwards. We only report
/// these if they continue for this long.
const PERSISTENT_MS: Millis = Millis(20_000);

#[derive(Debug)]
struct Series {
    problem: Problem,
    last_ms: WallTime,
}

#[derive(Debug, Default)]
pub struct Refusals(BTreeMap<Identity, Series>);

impl Refusals {
    /// Records a refusal. A problem that names no node refers to the local node.
    pub fn add(&mut self, problem: Problem, now: WallTime) {
        let identity = Identity::of(&problem);
        let ongoing = self.0.get(&identity).filter(|series| now.abs_diff(series.last_ms) < QUIET_MS);
        let since_ms = ongoing.map_or(now, |series| WallTime(series.problem.since_ms));
        self.0.insert(identity, Series { problem: Problem { since_ms: since_ms.0, ..problem }, last_ms: now });
    }

    /// Forgets the refusals that have ended, and returns the others.
    pub fn problems(&mut self, now: WallTime) -> Vec<Problem> {
        self.0.retain(|_, series| now.abs_diff(series.last_ms) < QUIET_MS);
        let mut problems = Vec::new();
        for series in self.0.values() {
            let is_often_transient =
                matches!(Kind::of(&series.problem), Kind::Overloaded | Kind::UnknownOutcomes | Kind::ForwardsFail);
            if !is_often_transient || series.last_ms - WallTime(series.problem.since_ms) >= PERSISTENT_MS {
                problems.push(Problem { last_ms: series.last_ms.0, ..series.problem.clone() });
            }
        }
        problems
    }
}
