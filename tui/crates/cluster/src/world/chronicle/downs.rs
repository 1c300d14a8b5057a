//! Finds the periods in which a node's process was not running.
//!
//! Several sources tell of one such period. They agree on when the node came back, so that time identifies it.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use raftdeck_shared::{
    ids::NodeId,
    wire::{Observation, fault_spec::Fault, observation::What},
};

use super::Period;
use crate::{
    diagnosis::incidents::{Incident, RESTART_MS_MAX},
    faults,
    world::World,
};

/// A node that has crashed may have run this long after the last record in its journal.
const UNRECORDED_MS: u64 = 6_000;

/// How a process ended. A later variant is the better evidence.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Ending {
    Unknown,
    /// It has crashed some time after its last record, and no peer saw when.
    CrashedUnseen,
    Crashed,
    Stopped,
    Killed,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Down {
    pub(super) node: NodeId,
    pub(super) period: Period,
    pub(super) ending: Ending,
}

impl Down {
    /// Returns true if the node was stopped and came back at once.
    pub(super) fn is_restart(&self) -> bool {
        self.ending == Ending::Stopped && self.period.end_ms() < self.period.since_ms.saturating_add(RESTART_MS_MAX)
    }
}

/// Returns the periods, oldest first.
pub(super) fn find(world: &World, observations: &[&Arc<Observation>], incidents: &[Incident]) -> Vec<Down> {
    let mut ends = Vec::new();
    let mut starts = BTreeSet::new();
    let mut missed_by_peers = BTreeSet::new();
    for o in observations {
        let node = NodeId(o.node);
        match &o.what {
            Some(What::NodeStarted(_)) => _ = starts.insert((node, o.at_ms)),
            Some(What::NodeStopping(_)) => ends.push((node, o.at_ms, Ending::Stopped)),
            Some(What::FaultStarted(fault)) if matches!(faults::kind(fault), Some(Fault::Kill(_))) => {
                ends.push((node, o.at_ms, Ending::Killed));
            }
            Some(What::PeerDisconnected(link)) => _ = missed_by_peers.insert((NodeId(link.peer), o.at_ms)),
            _ => {}
        }
    }
    for (node, downtime) in world.journal.history.downtimes() {
        let latest_ms = downtime.since_ms.saturating_add(UNRECORDED_MS).min(downtime.until_ms);
        let missed = missed_by_peers.range((node, downtime.since_ms)..).next();
        let seen_ms = match missed {
            Some(&(peer, at_ms)) if peer == node && at_ms < latest_ms => Some(at_ms),
            _ => None,
        };
        let ending = match (downtime.crashed, seen_ms) {
            (false, _) => Ending::Stopped,
            (true, Some(_)) => Ending::Crashed,
            (true, None) => Ending::CrashedUnseen,
        };
        ends.push((node, seen_ms.unwrap_or(downtime.since_ms), ending));
        starts.insert((node, downtime.until_ms));
    }
    // The journal of a node that is still down cannot be read.
    for incident in incidents.iter().filter(|incident| incident.is_downtime() && incident.until_ms().is_none()) {
        let node = world.slot_by_name(incident.finding.object.name()).and_then(|slot| world.node(slot)?.id);
        ends.extend(node.map(|node| (node, incident.since_ms(), Ending::Unknown)));
    }
    for (node, loss) in &world.witnessed.losses {
        if loss.until_ms.is_none() || !world.journal.is_loaded() {
            ends.push((*node, loss.since_ms, Ending::Unknown));
            starts.extend(loss.until_ms.map(|until_ms| (*node, until_ms)));
        }
    }

    // Of equally good evidence, the earliest wins.
    ends.sort_by_key(|(_, since_ms, _)| *since_ms);
    let mut by_return: BTreeMap<(NodeId, Option<u64>), Down> = BTreeMap::new();
    for (node, since_ms, ending) in ends {
        let until_ms = starts.range((node, since_ms)..=(node, u64::MAX)).next().map(|(_, at_ms)| *at_ms);
        let down = Down { node, period: Period { since_ms, until_ms }, ending };
        let known = by_return.entry((node, until_ms)).or_insert(down);
        if ending > known.ending {
            *known = down;
        }
    }
    let mut all = Vec::from_iter(by_return.into_values());
    all.sort_by_key(|down| down.period.since_ms);
    all
}
