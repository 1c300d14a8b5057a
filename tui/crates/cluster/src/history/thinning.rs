//! Chooses which recorded events (*facts*) to drop when the console's history is full. Routine traffic is dropped
//! first. Facts close to the time that the user is viewing are dropped last.
//!
//! A status report holds its node's whole state, so one report per node every few seconds is enough to replay a period.

use std::collections::BTreeMap;

use raftdeck_shared::wire::observation::What;

use super::significance::Significance;
use crate::world::fact::{Fact, NodeMsg, Slot};

/// Facts this close to a *turn* (a fault, an operator's command or an election) are kept longer.
const AROUND_TURN_MS: u64 = 2_000;

/// Facts this close to the time that the user is viewing are kept longer.
pub(super) const AROUND_SHOWN_MS: u64 = 15_000;

/// Each node's first status report in an interval of this length is kept longer than its other reports.
const SPARSE_STATUS_MS: u64 = 5_000;

/// How much a fact is worth keeping. Facts are dropped in this order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Worth {
    Routine,
    WorkAroundTurn,
    WorkAroundShown,
    Sparse,
    AroundTurn,
    Event,
    AroundShown,
}

/// A fact that may be dropped, with its time, significance and estimated size.
#[derive(Clone, Copy, Debug)]
pub(super) struct Candidate<'a> {
    pub(super) at_ms: u64,
    pub(super) fact: &'a Fact,
    pub(super) mark: Significance,
    pub(super) bytes: usize,
}

/// Chooses facts to drop in order to free `excess_bytes`, and returns a flag for each fact. Faults, elections, members
/// and connection changes are never dropped.
pub(super) fn choose(facts: &[Candidate<'_>], shown_ms: Option<u64>, mut excess_bytes: usize) -> Vec<bool> {
    let mut ranking = Ranking {
        turns_ms: facts.iter().filter(|fact| fact.mark >= Significance::Turn).map(|fact| fact.at_ms).collect(),
        shown_ms,
        last_periods: BTreeMap::new(),
    };
    let mut ranked = Vec::from_iter(facts.iter().enumerate().filter_map(|(at, fact)| Some((ranking.worth(fact)?, at))));
    ranked.sort_unstable();
    let mut is_dropped = vec![false; facts.len()];
    for (_, at) in ranked {
        if excess_bytes == 0 {
            break;
        }
        is_dropped[at] = true;
        excess_bytes = excess_bytes.saturating_sub(facts[at].bytes);
    }
    is_dropped
}

struct Ranking {
    turns_ms: Vec<u64>,
    shown_ms: Option<u64>,
    /// The number of the [`SPARSE_STATUS_MS`] interval in which each node last reported. `None` after a disconnect.
    last_periods: BTreeMap<Slot, Option<u64>>,
}

impl Ranking {
    /// Ranks a fact, or returns `None` if it must be kept. Must be called on the facts in order.
    fn worth(&mut self, candidate: &Candidate<'_>) -> Option<Worth> {
        let Candidate { at_ms, fact, mark, .. } = *candidate;
        let period = Some(at_ms / SPARSE_STATUS_MS);
        // First rank the fact by its kind. A disconnect is always kept, but the failed retries after it are routine.
        let own = match fact {
            _ if mark >= Significance::Turn => return None,
            Fact::Member { .. } | Fact::Moved { .. } | Fact::Group(_) => return None,
            Fact::Node(_, NodeMsg::Silent { .. } | NodeMsg::Heard) => return None,
            Fact::Node(slot, NodeMsg::Snapshot(_)) => {
                self.last_periods.insert(*slot, period);
                return None;
            }
            Fact::Node(slot, NodeMsg::Retrying { .. }) if self.last_periods.insert(*slot, None) != Some(None) => {
                return None;
            }
            Fact::Node(slot, NodeMsg::Status(_)) if self.last_periods.insert(*slot, period) != Some(period) => {
                Worth::Sparse
            }
            Fact::Journal(_) => Worth::Sparse,
            Fact::Submit(..) => Worth::Event,
            _ if mark == Significance::Event => Worth::Event,
            _ => Worth::Routine,
        };
        // Then raise its rank if it is close to a turn or to the time being viewed.
        let next_turn = self.turns_ms.partition_point(|turn_ms| turn_ms.saturating_add(AROUND_TURN_MS) < at_ms);
        let is_around_turn =
            self.turns_ms.get(next_turn).is_some_and(|turn_ms| turn_ms.abs_diff(at_ms) <= AROUND_TURN_MS);
        let is_around_shown = self.shown_ms.is_some_and(|shown_ms| shown_ms.abs_diff(at_ms) <= AROUND_SHOWN_MS);
        let by_place = match (is_work(fact), is_around_shown, is_around_turn) {
            (true, true, _) => Worth::WorkAroundShown,
            (true, false, true) => Worth::WorkAroundTurn,
            (false, true, _) => Worth::AroundShown,
            (false, false, true) => Worth::AroundTurn,
            (_, false, false) => Worth::Routine,
        };
        Some(own.max(by_place))
    }
}

/// Returns true for appends, commits and job changes, of which a busy cluster has thousands per second.
fn is_work(fact: &Fact) -> bool {
    matches!(fact, Fact::Node(_, NodeMsg::Observed(o)) if matches!(o.what, Some(What::Appended(_) | What::Committed(_) | What::Job(_))))
}
