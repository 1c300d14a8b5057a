//! The records in group 1 that ensure that each group is bootstrapped only once, unless an operator recovers it.
//!
//! A *recovery* restarts a group that has lost its majority from one surviving replica. Each recovery begins a new
//! *generation* of the group.

use std::collections::{BTreeMap, BTreeSet};

use raftdeck_raft::{GroupId, NodeId, StorageId};
use serde::{Deserialize, Serialize};

use crate::{Epoch, Refusal, State, Table};

/// The number of log indexes and job ids reserved for each generation of a group.
pub const PER_GENERATION: u64 = 1_000_000_000_000;

/// Maximum number of recoveries. A group's range of job ids has no room for more generations.
pub const GENERATIONS_MAX: u32 = 99;

/// The number of epochs reserved for each generation of group 1. A recovered table skips ahead, because groups may be
/// following rows that it has lost.
const EPOCHS_PER_GENERATION: u64 = 1_000_000_000;

impl Epoch {
    /// Returns whether both epochs are in the same generation, so that this table has lost nothing since `earlier`.
    pub fn continues(self, earlier: Epoch) -> bool {
        self.0 / EPOCHS_PER_GENERATION == earlier.0 / EPOCHS_PER_GENERATION
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Lineage {
    /// The cluster's original data directories. Only these may bootstrap a group, since a newer directory may have
    /// replaced one that already had the group's log.
    pub(crate) original_storages: BTreeMap<NodeId, StorageId>,
    /// The number of recoveries of each group that has been recovered.
    pub(crate) generations: BTreeMap<GroupId, u32>,
}

impl Lineage {
    /// Returns whether this is one of the cluster's original data directories, which may bootstrap a group.
    pub fn may_bootstrap(&self, node: NodeId, storage: StorageId) -> bool {
        self.original_storages.get(&node) == Some(&storage)
    }

    /// Returns whether a data directory is known to have been created after the cluster.
    pub fn is_newer(&self, node: NodeId, storage: StorageId) -> bool {
        !self.original_storages.is_empty() && !self.may_bootstrap(node, storage)
    }

    pub fn generation(&self, group: GroupId) -> u32 {
        self.generations.get(&group).copied().unwrap_or(0)
    }
}

/// The decision to recover a group from the replica on one node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Recovery {
    pub group: GroupId,
    pub node: NodeId,
    pub generation: u32,
    /// The unreachable nodes. Their replicas are reassigned to other nodes where possible.
    pub silent: BTreeSet<NodeId>,
}

impl Recovery {
    /// Checks that this recovery's generation may follow the generation `before`.
    pub fn check_after(&self, before: u32) -> Result<(), Refusal> {
        match self.generation {
            generation if generation <= before => Err(Refusal::Recovered { group: self.group, generation: before }),
            generation if generation > GENERATIONS_MAX => Err(Refusal::OutOfRange {
                what: "recoveries of a group",
                value: generation as usize,
                limit: GENERATIONS_MAX as usize,
            }),
            _ => Ok(()),
        }
    }
}

impl Table {
    /// Updates the group's row for a recovery: the surviving node becomes the leader, and unreachable replicas are
    /// replaced where possible. The reconciler later adds the other replicas to the group.
    pub(crate) fn recover(&mut self, recovery: &Recovery) -> Result<(), Refusal> {
        let Recovery { group, node, silent, .. } = recovery;
        let row = self.groups.get(group).ok_or(Refusal::NoGroup(*group))?;
        let state = self.nodes.get(node).ok_or(Refusal::NoNode(*node))?.state;
        if state == State::Leaving {
            return Err(Refusal::Leaving(*node));
        }
        let mut replicas = BTreeSet::from([*node]);
        // Prefer reachable nodes, then existing replicas, then the least used zone, then the least loaded node.
        while replicas.len() < row.replicas.len() {
            let rank = |id: &NodeId| {
                let in_zone = replicas.iter().filter(|other| self.nodes[other].zone == self.nodes[id].zone).count();
                let load = self.groups.values().filter(|other| other.uses(*id)).count();
                (silent.contains(id), !row.replicas.contains(id), in_zone, load)
            };
            let may_hold = |id: &NodeId| row.replicas.contains(id) || self.nodes[id].state == State::Active;
            let candidates = self.nodes.keys().copied().filter(|id| !replicas.contains(id) && may_hold(id));
            let next = candidates.min_by_key(rank).expect("the old replicas are enough");
            replicas.insert(next);
        }
        // If group 1 itself is recovered, the table may have lost recent changes. We then skip to the new generation's
        // range of epochs and stamp every row with it, so that all groups accept these rows as the newest.
        let first_epoch =
            if *group == GroupId::FIRST { u64::from(recovery.generation) * EPOCHS_PER_GENERATION } else { 0 };
        self.epoch.0 = self.epoch.0.max(first_epoch) + 1;
        for (id, row) in &mut self.groups {
            if id == group {
                row.replicas = replicas.clone();
                row.leader = *node;
                row.moving = None;
            }
            if id == group || *group == GroupId::FIRST {
                row.epoch = self.epoch;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Op, Placement, Zone};

    const GROUP: GroupId = GroupId(2);

    fn placed(nodes: u64) -> Placement {
        let table = Table::new(&(1..=nodes).map(|id| (NodeId(id), Zone(0))).collect(), 2, 3).unwrap();
        let mut placement = Placement::default();
        placement.apply(&Op::CreateFor(table, [(NodeId(1), StorageId(1))].into())).unwrap();
        placement
    }

    fn replicas(placement: &Placement) -> Vec<NodeId> {
        placement.table().unwrap().groups()[&GROUP].replicas.iter().copied().collect()
    }

    #[test]
    fn only_the_first_original_storages_count_and_a_restored_cluster_has_none() {
        let mut placement = placed(3);
        let again = Op::CreateFor(placement.table().unwrap().clone(), [(NodeId(1), StorageId(2))].into());
        placement.apply(&again).unwrap();
        assert_eq!([1, 2].map(|disk| placement.lineage().may_bootstrap(NodeId(1), StorageId(disk))), [true, false]);
        placement.apply(&Op::Clear).unwrap();
        placement.apply(&again).unwrap();
        assert!(placement.table().is_some() && placement.lineage().original_storages.is_empty());
    }

    #[test]
    fn the_first_table_of_a_recovered_cluster_gives_its_only_voter_a_vote() {
        let table = placed(6).table().unwrap().clone();
        let lost = table.groups()[&GroupId::FIRST].replicas.clone();
        let survivor = *table.nodes().keys().find(|node| !lost.contains(node)).unwrap();
        let mut placement = Placement::default();
        placement.apply(&Op::Found(raftdeck_raft::Origin::new(1, 0, survivor))).unwrap();
        let Some(Op::Create(table)) = placement.creation(table, &raftdeck_raft::Membership::from_voters([survivor]))
        else {
            panic!()
        };
        let row = &table.groups()[&GroupId::FIRST];
        assert!(row.leader == survivor && row.replicas.is_disjoint(&lost), "{row:?}");
    }

    #[test]
    fn a_recovery_replaces_silent_replicas_as_far_as_there_are_nodes() {
        for (nodes, still_silent) in [(3, 2), (4, 1), (5, 0)] {
            let mut placement = placed(nodes);
            let old = replicas(&placement);
            let recovery = Recovery { group: GROUP, node: old[2], generation: 1, silent: [old[0], old[1]].into() };
            placement.apply(&Op::Recover(recovery.clone())).unwrap();
            let new = replicas(&placement);
            assert!(new.len() == 3 && new.contains(&old[2]), "{new:?}");
            assert_eq!(new.iter().filter(|node| recovery.silent.contains(node)).count(), still_silent);
            let again = placement.apply(&Op::Recover(recovery));
            assert_eq!(again, Err(Refusal::Recovered { group: GROUP, generation: 1 }));
        }
    }
}
