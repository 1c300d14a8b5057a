//! Chooses which recorded events (*facts*) to drop when the console's history is full. Routine traffic is dropped
//! first. Facts close to the time that the user is viewing are dropped last.
//!
//! A status report holds its node's whole state, so one report per node every few seconds is enough to replay a period.

use std::collections::BTreeMap;

use raftdeck_shared::wire::observation::What;

use super::significance::Significance;
use crate::world::fact::{Fact, NodeMsg, Slot};

/// Facts this close to a turning point (a fault, an operator's command or an election) are kept longer.
const NEAR_TURNING_POINT_MS: u64 = 2_000;

/// Facts this close to the time that the user is viewing are kept longer.
pub(super) const AROUND_SHOWN_MS: u64 = 15_000;

/// Each node's first status report in an interval of this length is kept longer than its other reports.
const STATUS_SAMPLE_MS: u64 = 5_000;

/// Facts are dropped in this order. *Traffic* means appends, commits and job changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Priority {
    Routine,
    TrafficNearTurningPoint,
    TrafficNearShown,
    SampledStatus,
    NearTurningPoint,
    Event,
    NearShown,
}

/// A fact that may be dropped, with its time, significance and estimated size.
#[derive(Clone, Copy, Debug)]
pub(super) struct Candidate<'a> {
    pub(super) at_ms: u64,
    pub(super) fact: &'a Fact,
    pub(super) significance: Significance,
    pub(super) bytes: usize,
}

/// Chooses facts to drop in order to free `excess_bytes`, and returns a flag for each fact. Faults, elections, members
/// and connection changes are never dropped.
pub(super) fn choose(facts: &[Candidate<'_>], shown_ms: Option<u64>, mut excess_bytes: usize) -> Vec<bool> {
    let mut ranking = Ranking {
        turning_points_ms: facts
            .iter()
            .filter(|fact| fact.significance >= Significance::TurningPoint)
            .map(|fact| fact.at_ms)
            .collect(),
        shown_ms,
        last_periods: BTreeMap::new(),
    };
    let mut ranked =
        Vec::from_iter(facts.iter().enumerate().filter_map(|(index, fact)| Some((ranking.priority(fact)?, index))));
    ranked.sort_unstable();
    let mut is_dropped = vec![false; facts.len()];
    for (_, index) in ranked {
        if excess_bytes == 0 {
            break;
        }
        is_dropped[index] = true;
        excess_bytes = excess_bytes.saturating_sub(facts[index].bytes);
    }
    is_dropped
}

struct Ranking {
    turning_points_ms: Vec<u64>,
    shown_ms: Option<u64>,
    /// The number of the [`STATUS_SAMPLE_MS`] interval in which each node last reported. `None` after a disconnect.
    last_periods: BTreeMap<Slot, Option<u64>>,
}

impl Ranking {
    /// Ranks a fact, or returns `None` if it must be kept. Must be called on the facts in order.
    fn priority(&mut self, candidate: &Candidate<'_>) -> Option<Priority> {
        let Candidate { at_ms, fact, significance, .. } = *candidate;
        let period = Some(at_ms / STATUS_SAMPLE_MS);
        // First rank the fact by its kind. A disconnect is always kept, but the failed retries after it are routine.
        let by_kind = match fact {
            _ if significance >= Significance::TurningPoint => return None,
            Fact::Member { .. } | Fact::Moved { .. } | Fact::Group(_) | Fact::Follow(_) => return None,
            Fact::Node(_, NodeMsg::Silent { .. } | NodeMsg::Heard) => return None,
            Fact::Node(slot, NodeMsg::Snapshot(_)) => {
                self.last_periods.insert(*slot, period);
                return None;
            }
            Fact::Node(slot, NodeMsg::Retrying { .. }) => {
                let was_disconnected = self.last_periods.insert(*slot, None) == Some(None);
                if !was_disconnected {
                    return None;
                }
                Priority::Routine
            }
            Fact::Node(slot, NodeMsg::Status(_)) => {
                let previous = self.last_periods.insert(*slot, period);
                if previous == Some(period) { Priority::Routine } else { Priority::SampledStatus }
            }
            Fact::Journal(_) => Priority::SampledStatus,
            Fact::Submit(..) | Fact::Call(..) | Fact::Job(_) => Priority::Event,
            _ if significance == Significance::Event => Priority::Event,
            _ => Priority::Routine,
        };
        // Then raise its rank if it is close to a turning point or to the time being viewed.
        let next_point =
            self.turning_points_ms.partition_point(|point_ms| point_ms.saturating_add(NEAR_TURNING_POINT_MS) < at_ms);
        let is_near_turning_point = self
            .turning_points_ms
            .get(next_point)
            .is_some_and(|point_ms| point_ms.abs_diff(at_ms) <= NEAR_TURNING_POINT_MS);
        let is_near_shown = self.shown_ms.is_some_and(|shown_ms| shown_ms.abs_diff(at_ms) <= AROUND_SHOWN_MS);
        let by_time = match (is_traffic(fact), is_near_shown, is_near_turning_point) {
            (true, true, _) => Priority::TrafficNearShown,
            (true, false, true) => Priority::TrafficNearTurningPoint,
            (false, true, _) => Priority::NearShown,
            (false, false, true) => Priority::NearTurningPoint,
            (_, false, false) => Priority::Routine,
        };
        Some(by_kind.max(by_time))
    }
}

/// Returns true for appends, commits and job changes, of which a busy cluster has thousands per second.
fn is_traffic(fact: &Fact) -> bool {
    matches!(fact, Fact::Node(_, NodeMsg::Observed(o)) if matches!(o.what, Some(What::Appended(_) | What::Committed(_) | What::Job(_))))
}
