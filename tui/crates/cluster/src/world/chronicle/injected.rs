//! Finds the injected faults other than kills. Each node reports its own part of a fault, such as its end of a link.

use std::{
    collections::{BTreeMap, BTreeSet},
    mem::discriminant,
    sync::Arc,
};

use raftdeck_shared::{
    ids::NodeId,
    wire::{self, FaultEnd, Observation, fault_spec::Fault, observation::What},
};

use super::{Period, downs::Down};
use crate::faults;

/// The nodes report their parts of one fault within this time.
const SAME_FAULT_MS: u64 = 500;

#[derive(Clone, Debug)]
pub(super) struct Injected {
    pub(super) period: Period,
    /// The first part that was reported.
    pub(super) fault: wire::Fault,
    /// The nodes that have a part, each with the peers that its parts are about.
    pub(super) parts: BTreeMap<NodeId, BTreeSet<NodeId>>,
    /// How its last part ended. `Unspecified` while it lasts, or if it ended with its process.
    pub(super) end: FaultEnd,
}

impl Injected {
    pub(super) fn is_cut(&self) -> bool {
        faults::cut(&self.fault).is_some()
    }

    pub(super) fn is_timeout(&self) -> bool {
        matches!(faults::kind(&self.fault), Some(Fault::ElectionTimeout(_)))
    }

    /// Returns the nodes that a cut separates from a larger side, if there is one.
    pub(super) fn minority(&self) -> BTreeSet<NodeId> {
        if !self.is_cut() {
            return BTreeSet::new();
        }
        let is_cut_from_most = |(_, peers): &(&NodeId, &BTreeSet<NodeId>)| 2 * peers.len() > self.parts.len();
        self.parts.iter().filter(is_cut_from_most).map(|(node, _)| *node).collect()
    }

    fn add_part(&mut self, node: NodeId, fault: &wire::Fault) {
        self.parts.entry(node).or_default().extend(faults::peer(fault));
        if let Some(peer) = faults::cut(fault) {
            self.parts.entry(peer).or_default().insert(node);
        }
    }
}

/// Returns the faults, oldest first.
pub(super) fn find(observations: &[&Arc<Observation>], downs: &[Down]) -> Vec<Injected> {
    let mut all: Vec<Injected> = Vec::new();
    // For each part that has not ended, by its node and its id: the index of its fault.
    let mut active = BTreeMap::new();
    // The parts of earlier processes, whose ids have been used again.
    let mut unended = Vec::new();
    for o in observations {
        let node = NodeId(o.node);
        match &o.what {
            Some(What::FaultStarted(fault)) if !matches!(faults::kind(fault), Some(Fault::Kill(_))) => {
                let is_same = |last: &Injected| {
                    o.at_ms <= last.period.since_ms.saturating_add(SAME_FAULT_MS)
                        && faults::kind(&last.fault).map(discriminant) == faults::kind(fault).map(discriminant)
                };
                if !all.last().is_some_and(is_same) {
                    let period = Period { since_ms: o.at_ms, until_ms: Some(o.at_ms) };
                    let fault = (**fault).clone();
                    all.push(Injected { period, fault, parts: BTreeMap::new(), end: FaultEnd::Unspecified });
                }
                let index = all.len() - 1;
                all[index].add_part(node, fault);
                if !all[index].is_timeout() {
                    unended.extend(active.insert((node, fault.id), index).map(|index| (node, index)));
                }
            }
            Some(What::FaultEnded(fault)) => {
                if let Some(index) = active.remove(&(node, fault.id)) {
                    all[index].period.until_ms = Some(o.at_ms);
                    all[index].end = fault.end();
                }
            }
            _ => {}
        }
    }
    // A part ends with its process.
    unended.extend(active.into_iter().map(|((node, _), index)| (node, index)));
    for (node, index) in unended {
        let period = &mut all[index].period;
        let down = downs.iter().find(|down| down.node == node && down.period.end_ms() > period.since_ms);
        period.until_ms = period.until_ms.zip(down).map(|(until_ms, down)| until_ms.max(down.period.since_ms));
    }
    all
}
