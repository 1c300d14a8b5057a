//! The health of a cluster: who leads each group, whether the group can commit, and what a disruption would change.
//!
//! Health is a pure function of the nodes' [`Reports`]. `status`, the console, the diagnosis, previews and restarts all
//! use it, so they always agree. A cluster with one group is not a special case: it just has a list of one group.

pub mod groups;
mod leader;
pub mod quorum;
pub mod reports;

use raftdeck_diagnosis::links::active_faults;
use raftdeck_shared::{
    faults::WHOLE_PPM,
    ids::{GroupId, NodeId},
    wire::fault_spec::Fault,
};

use self::{groups::Group, quorum::Network, reports::Reports};

/// The election timeout to assume if no node reports its own.
const ELECTION_TIMEOUT_MS: u64 = 1_000;

#[derive(Clone, Debug, PartialEq)]
pub struct Health {
    /// Sorted by id, and never empty.
    groups: Vec<Group>,
    /// The active injected faults. Some may not have had any effect yet.
    faults: Vec<(NodeId, Fault)>,
    /// The longest election timeout of any node.
    election_timeout_ms: Option<u64>,
}

/// Something that an operator is about to do to the cluster.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Disruption {
    /// The process of a node ends.
    Stop(NodeId),
    Fault(NodeId, Fault),
    /// A running node becomes a voter of the first group.
    AddVoter(NodeId),
    /// A node leaves all groups, and nothing replaces it.
    RemoveVoter(NodeId),
}

impl Default for Health {
    /// Returns the health of a cluster that we know nothing about. It has no quorum.
    fn default() -> Health {
        Health::of(&Reports::default())
    }
}

impl Health {
    pub fn of(reports: &Reports<'_>) -> Health {
        let links = Network::of(reports.statuses());
        let groups = GroupId::all(reports.group_count()).map(|id| Group::of(id, reports, links.clone()));
        let mut faults = Vec::new();
        for status in reports.statuses() {
            faults.extend(active_faults(status).map(|fault| (NodeId(status.node), *fault)));
        }
        // Leaders report no timeout, and the leader may be the only node that answers. So use outdated reports too.
        let timeouts = reports.current.iter().chain(&reports.outdated).map(|report| report.status.election_timeout_ms);
        Health { groups: groups.collect(), faults, election_timeout_ms: timeouts.filter(|ms| *ms > 0).max() }
    }

    /// Returns all groups, sorted by id. There is at least one.
    pub fn groups(&self) -> &[Group] {
        &self.groups
    }

    /// Returns the first group, which stores the members, the users and the placement table.
    pub fn first(&self) -> &Group {
        &self.groups[0]
    }

    pub fn group(&self, id: GroupId) -> Option<&Group> {
        self.groups.iter().find(|group| group.id == id)
    }

    /// Looks up a group that an operator has named. The error says which groups exist.
    pub fn find_group(&self, id: GroupId) -> Result<&Group, String> {
        self.group(id).ok_or_else(|| match self.groups.len() {
            1 => format!("no group {}: the cluster has one group", id.0),
            count => format!("no group {}: the cluster has groups 1 to {count}", id.0),
        })
    }

    /// Returns true if there are several groups. This only affects whether messages name groups, not the health itself.
    pub fn has_several_groups(&self) -> bool {
        self.groups.len() > 1
    }

    pub fn has_quorum(&self) -> bool {
        self.groups.iter().all(Group::has_quorum)
    }

    pub fn can_commit(&self) -> bool {
        self.groups.iter().all(|group| group.state.can_commit())
    }

    /// Returns true if a node is running, even if only its peers can reach it.
    pub fn is_up(&self, node: NodeId) -> bool {
        self.first().network.up.contains(&node)
    }

    pub fn has_faults(&self) -> bool {
        !self.faults.is_empty()
    }

    /// Returns the longest election timeout. Followers give up on a leader if a fault lasts longer than this.
    pub fn election_timeout_ms(&self) -> u64 {
        self.election_timeout_ms.unwrap_or(ELECTION_TIMEOUT_MS)
    }

    /// Predicts the worst-case health after `disruptions` and the active faults take effect, before any new election.
    pub fn after(&self, disruptions: &[Disruption]) -> Health {
        let timeout_ms = self.election_timeout_ms();
        let mut after = self.clone();
        for group in &mut after.groups {
            let network = &mut group.network;
            for (node, fault) in &self.faults {
                assume_worst(network, *node, fault, timeout_ms);
            }
            for disruption in disruptions {
                match *disruption {
                    Disruption::Stop(node) => *network = network.without(node),
                    Disruption::Fault(node, fault) => assume_worst(network, node, &fault, timeout_ms),
                    Disruption::AddVoter(node) if group.id == GroupId::FIRST => *network = network.with_member(node),
                    Disruption::AddVoter(_) => {}
                    Disruption::RemoveVoter(node) => *network = network.without_member(node),
                }
            }
            group.update_from_network();
        }
        after
    }

    /// Whether submits succeed now, and would still succeed without this node, in every group.
    pub fn is_safe_to_stop(&self, node: NodeId) -> bool {
        self.can_commit() && self.after(&[Disruption::Stop(node)]).takes_submits()
    }

    /// Whether every group has enough voters to commit a submit, if need be after an election.
    pub fn takes_submits(&self) -> bool {
        self.groups.iter().all(|group| group.network.takes_submits())
    }

    /// Whether stopping a node would make one of its groups worse off: without its quorum, or without submits.
    pub fn needs(&self, node: NodeId) -> bool {
        let after = self.after(&[Disruption::Stop(node)]);
        let mut own = self.groups.iter().filter(|group| group.network.voters.contains(node));
        self.is_up(node) && own.any(|group| group.loses_quorum(&after) || group.loses_submits(&after))
    }
}

impl Group {
    /// Whether this group has a quorum now, and none after a disruption.
    pub fn loses_quorum(&self, after: &Health) -> bool {
        self.has_quorum() && !after.group(self.id).is_some_and(Group::has_quorum)
    }

    /// Whether this group takes submits now, and none after a disruption.
    pub fn loses_submits(&self, after: &Health) -> bool {
        self.network.takes_submits() && !after.group(self.id).is_some_and(|group| group.network.takes_submits())
    }

    /// Whether this group has a leader now, and none after a disruption.
    pub fn loses_leader(&self, after: &Health) -> bool {
        self.leader.is_some() && after.group(self.id).is_none_or(|group| group.leader.is_none())
    }
}

/// Applies a fault's worst possible effect to a network.
fn assume_worst(network: &mut Network, at: NodeId, fault: &Fault, timeout_ms: u64) {
    match fault {
        Fault::Kill(_) | Fault::Pause(_) | Fault::DiskFull(_) | Fault::FailedFsync(_) => *network = network.without(at),
        Fault::DiskStall(stall) if u64::from(stall.write_ms) >= timeout_ms => *network = network.without(at),
        Fault::Cut(cut) => network.cut(at, NodeId(cut.peer)),
        // A leader needs replies, so a link that works in only one direction is as good as cut.
        Fault::OneWayCut(cut) => network.cut(at, NodeId(cut.peer)),
        Fault::Link(link) if link.loss_ppm >= WHOLE_PPM || link.flap_ms > 0 => network.cut(at, NodeId(link.peer)),
        // The round trip is too slow for a vote to arrive in time.
        Fault::Link(link) if 2 * u64::from(link.delay_ms) + u64::from(link.jitter_ms) >= timeout_ms => {
            network.cut(at, NodeId(link.peer));
        }
        Fault::Link(_) | Fault::DiskStall(_) | Fault::LowDisk(_) | Fault::Clock(_) | Fault::ElectionTimeout(_) => {}
    }
}

#[cfg(test)]
mod safe_to_stop;
#[cfg(test)]
mod simulated;
#[cfg(test)]
mod tests;
