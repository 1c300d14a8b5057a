//! Turns what the rules find in each sample into problems that have lasted, with their start times.

use std::collections::BTreeMap;

use raftdeck_shared::wire::Problem;

use crate::Kind;

/// What makes two problems the same, whatever their texts say.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Identity {
    kind: Kind,
    node: u64,
    group: u64,
    queue: String,
    handler: String,
    schedule: String,
}

impl Identity {
    pub fn of(problem: &Problem) -> Identity {
        Identity {
            kind: Kind::of(problem),
            node: problem.node,
            group: problem.group,
            queue: problem.queue.clone(),
            handler: problem.handler.clone(),
            schedule: problem.schedule.clone(),
        }
    }
}

#[derive(Debug)]
struct Tracked {
    problem: Problem,
    first_seen_ms: u64,
    is_reported: bool,
}

#[derive(Debug, Default)]
pub struct Tracker(BTreeMap<Identity, Tracked>);

impl Tracker {
    /// Takes all that the rules find now; everything else has ended. Returns the problems that are reported for the first time.
    pub fn update(&mut self, found: Vec<Problem>, now_ms: u64) -> Vec<Problem> {
        let mut before = std::mem::take(&mut self.0);
        let mut begun = Vec::new();
        for mut problem in found {
            let kind = Kind::of(&problem);
            let identity = Identity::of(&problem);
            if self.0.contains_key(&identity) {
                continue;
            }
            let mut first_seen_ms = now_ms;
            let mut is_reported = false;
            if let Some(known) = before.remove(&identity) {
                // The clock may have been set back.
                first_seen_ms = known.first_seen_ms.min(now_ms);
                is_reported = known.is_reported;
                problem.since_ms = known.problem.since_ms;
            } else if problem.since_ms == 0 {
                problem.since_ms = now_ms;
            }
            if !is_reported && now_ms - first_seen_ms >= kind.delay_ms() {
                is_reported = true;
                begun.push(problem.clone());
            }
            self.0.insert(identity, Tracked { problem, first_seen_ms, is_reported });
        }
        begun
    }

    pub fn problems(&self) -> Vec<Problem> {
        self.0.values().filter(|tracked| tracked.is_reported).map(|tracked| tracked.problem.clone()).collect()
    }
}
