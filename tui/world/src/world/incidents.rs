//! All incidents: those that the console has measured itself (`outage`), and those that follow from the journals (`disruption`).

use std::{cmp::Reverse, collections::BTreeMap};

use raftdeck_shared::ids::GroupId;

use super::{
    World,
    disruption::{DETECTION_MS, Disruption, Kind},
    node::Node,
    outage::{Cause, Incident},
};

/// A shorter time without a leader and without any other cause is a transfer of leadership.
const TRANSFER_MAX_MS: u64 = 250;

impl World {
    /// Returns the incidents of all groups, newest first.
    pub fn incidents(&self) -> Vec<Incident> {
        let mut measured = Vec::from_iter(self.outages.newest().cloned());
        let mut others = Vec::new();
        for derived in self.related_disruptions().iter().filter_map(|related| self.incident_of(related)) {
            let distance_ms = |incident: &Incident| incident.at_ms.abs_diff(derived.at_ms);
            match measured.iter_mut().min_by_key(|incident| distance_ms(incident)) {
                Some(same) if distance_ms(same) <= DETECTION_MS => {
                    // The console measures exactly only what has ended, and only in the selected group.
                    if same.leaderless_ms == 0 || self.has_groups() {
                        same.leaderless_ms = same.leaderless_ms.max(derived.leaderless_ms);
                        same.stall_ms = same.stall_ms.max(derived.stall_ms);
                        same.recovered_ms = same.recovered_ms.map(|ms| ms.max(same.leaderless_ms));
                    }
                }
                _ => others.push(derived),
            }
        }
        measured.extend(others);
        measured.sort_by_key(|incident| Reverse(incident.at_ms));
        measured
    }

    /// Groups the disruptions that began together.
    fn related_disruptions(&self) -> Vec<Vec<&Disruption>> {
        let mut all: Vec<Vec<&Disruption>> = Vec::new();
        for next in &self.journal.disruptions {
            if let (Kind::NoLeader(group), None) = (&next.kind, next.until_ms)
                && self.has_leader(*group)
            {
                continue;
            }
            let lasts = |earlier: &&Disruption| earlier.until_ms.is_none_or(|until_ms| until_ms >= next.since_ms);
            match all.last_mut() {
                Some(last) if next.since_ms - last[0].since_ms <= DETECTION_MS && last.iter().any(lasts) => {
                    last.push(next);
                }
                _ => all.push(vec![next]),
            }
        }
        all
    }

    fn incident_of(&self, related: &[&Disruption]) -> Option<Incident> {
        let mut incident = Incident::at(related.first()?.since_ms);
        let mut leaderless_ms: BTreeMap<GroupId, u64> = BTreeMap::new();
        for disruption in related {
            match &disruption.kind {
                Kind::Down(node) => incident.caused_by(Cause::Lost(self.name(*node))),
                Kind::Fault(node, fault) => incident.caused_by(self.cause_of(*node, fault)),
                Kind::Link { node, peer } if self.by_id(*peer).is_some_and(Node::live) => {
                    incident.caused_by(Cause::Cut(self.name(*node), self.name(*peer)));
                }
                Kind::Link { peer, .. } => incident.caused_by(Cause::Lost(self.name(*peer))),
                Kind::NoLeader(group) => {
                    let until_ms = disruption.until_ms.unwrap_or(self.now.unix_ms);
                    let sum_ms = leaderless_ms.entry(*group).or_default();
                    *sum_ms = sum_ms.saturating_add(until_ms.saturating_sub(disruption.since_ms));
                }
            }
        }
        // No commit is possible without a leader. The journals know of no other stalls.
        incident.stall_ms = leaderless_ms.values().copied().max();
        incident.leaderless_ms = incident.stall_ms.unwrap_or(0);
        let is_unexplained = related.iter().all(|disruption| matches!(disruption.kind, Kind::NoLeader(_)));
        if is_unexplained && incident.leaderless_ms < TRANSFER_MAX_MS {
            return None;
        }
        if self.has_groups() && !leaderless_ms.is_empty() {
            let groups = Vec::from_iter(leaderless_ms.keys().map(GroupId::to_string));
            incident.caused_by(Cause::Other(format!("no leader in {}", groups.join(" "))));
        } else if is_unexplained {
            incident.caused_by(Cause::Other("leader timed out".into()));
        }
        let end_ms = related.iter().try_fold(0, |end_ms, disruption| Some(disruption.until_ms?.max(end_ms)));
        incident.over_ms = end_ms.map(|end_ms| end_ms.saturating_sub(incident.at_ms));
        Some(incident)
    }
}
