//! Nodes that host several groups. Each group is a separate [`Cluster`], and all of them advance in lockstep.
//!
//! A node counts as up while its replica of group 1 is up. If any of its replicas crashes, the others follow within one
//! step. An empty replica only starts when it is first sent a message, because it has nothing to do before that.

use std::collections::BTreeMap;

use raftdeck_placement::{Table, Zone};
use raftdeck_raft::{GroupId, Membership, NodeId};
use raftdeck_replica::group::bootstrap::founders;
use rand::{RngExt as _, rngs::StdRng};

use crate::{
    cluster::{Cluster, Options},
    disk::vfs::Drive,
    faults::plan::Plan,
    violation::Violation,
};

/// The length of a step and of a tick. Most events are ticks, so we make them longer than usual to save time.
pub(super) const STEP_MS: u64 = 25;

/// Each replica checks the placement table once in this many steps.
const FOLLOW_EVERY: u64 = 4;

pub(super) struct Nodes {
    pub(super) groups: Vec<Cluster>,
    pub(super) first_table: Table,
    zones: u64,
    /// The number of replicas that were deleted.
    pub(super) deleted: u64,
}

impl Nodes {
    /// Creates nodes with a random number of zones and replicas, without starting them.
    pub(super) fn draw(count: u64, groups: usize, plan: &Plan, rng: &mut StdRng) -> Nodes {
        let zones = rng.random_range(1..=4);
        let replicas = [1, 2, 3, 3, 3, 3, 3, 3, 3, 5][rng.random_range(0..10)].min(count as usize);
        Nodes::new(count, groups, (replicas, zones), || plan.options(count, rng.random()))
    }

    pub(super) fn new(
        count: u64,
        groups: usize,
        (replicas, zones): (usize, u64),
        mut options: impl FnMut() -> Options,
    ) -> Nodes {
        let founders = (1..=count).map(|id| (NodeId(id), Zone(id % zones))).collect::<BTreeMap<_, _>>();
        let first_table = Table::new(&founders, groups, replicas).expect("there are at most 64 groups");
        let create_group = |group| {
            let table = if groups > 1 { Some(&first_table) } else { None };
            Cluster::placed(options(), STEP_MS * 1000, group, table)
        };
        Nodes { groups: GroupId::all(groups).map(create_group).collect(), first_table, zones, deleted: 0 }
    }

    /// Backs up `old` and restores it onto these new nodes. Returns false if some group could not be backed up.
    pub(super) fn restore(&mut self, old: &Nodes) -> Result<bool, Violation> {
        let Some(backups) = old.groups.iter().map(Cluster::back_up).collect::<Option<Vec<_>>>() else {
            return Ok(false);
        };
        let indexes = Vec::from_iter(backups.iter().map(|backup| backup.index));
        let table = &self.first_table;
        for (group, backup) in self.groups.iter_mut().zip(old.groups.iter().zip(&backups)) {
            let id = group.group();
            group.restore(backup, &indexes, |node| match indexes.len() {
                1 => Membership::from_voters(table.nodes().keys().copied()),
                _ => founders(table, id, node),
            })?;
        }
        Ok(true)
    }

    /// Replaces a node's disk with an empty one, in all groups.
    pub(super) fn new_disk(&mut self, node: NodeId) {
        self.groups.iter_mut().filter_map(|group| group.damage(node, false)).for_each(Drive::lose);
    }

    /// Whether some founding member outside `without` has the log of group 1. If none does, the founders could
    /// bootstrap a second cluster, unless a node that joined later answers them in time.
    pub(super) fn has_founder_outside(&self, without: &[NodeId]) -> bool {
        let first = self.first();
        let has_log = |id: NodeId| first.replica(id).is_some_and(|replica| replica.raft().commit() > first.base());
        first
            .members()
            .into_iter()
            .any(|id| self.first_table.nodes().contains_key(&id) && !without.contains(&id) && has_log(id))
    }

    pub(super) fn drives(&self, node: NodeId) -> impl Iterator<Item = &Drive> {
        self.groups.iter().filter_map(move |group| group.drive(node))
    }

    /// Makes a node's groups share one disk of this size. For the next step, each of them sees that disk's free space.
    pub(super) fn share_disk(&self, node: NodeId, bytes: usize) {
        let free_bytes = bytes.saturating_sub(self.drives(node).map(Drive::used_bytes).sum());
        self.drives(node).for_each(|drive| drive.limit(Some(drive.used_bytes() + free_bytes)));
    }

    /// Returns group 1, which stores the placement table.
    pub(super) fn first(&self) -> &Cluster {
        &self.groups[0]
    }

    pub(super) fn now_ms(&self) -> u64 {
        self.first().now_us() / 1000
    }

    pub(super) fn zone(&self, node: NodeId) -> Zone {
        Zone(node.0 % self.zones)
    }

    /// Starts a node for the first time.
    pub(super) fn add(&mut self, node: NodeId) -> Result<(), Violation> {
        self.kill_permanently(node);
        self.groups[0].switch_on(node, None)
    }

    pub(super) fn kill_permanently(&mut self, node: NodeId) {
        self.groups.iter_mut().for_each(|group| group.switch_off(node));
    }

    /// Whether all groups could recover from losing this node or its disk.
    pub(super) fn may_lose(&self, node: NodeId) -> bool {
        self.groups.iter().all(|group| !group.is_needed(node) || group.may_lose(node)) && self.first().is_needed(node)
    }

    /// Starts and stops replicas to match their nodes, lets them follow the placement table, and advances time by one
    /// step.
    pub(super) fn step(&mut self) -> Result<(), Violation> {
        let step = self.now_ms() / STEP_MS;
        let (first, others) = self.groups.split_first_mut().expect("there are groups");
        for node in first.ids() {
            // A node's replicas share one process, so they crash together.
            if !first.is_up(node) || others.iter().any(|group| !group.is_off(node) && !group.is_up(node)) {
                first.crash(node);
                others.iter_mut().for_each(|group| group.switch_off(node));
            } else if first.is_running(node) {
                for group in others.iter_mut().filter(|group| group.is_off(node) && group.is_needed(node)) {
                    group.switch_on(node, Some(first))?;
                }
            }
            if (step + node.0).is_multiple_of(FOLLOW_EVERY) {
                first.follow_table(node, None, &[])?;
                // Tell each replica how much memory the node's other job groups use.
                let memory_use = |group: &Cluster| {
                    (group.group(), group.replica(node).map_or(0, |replica| replica.memory_use().bytes))
                };
                let memory_use = Vec::from_iter(others.iter().map(memory_use));
                for group in &mut *others {
                    let other_groups =
                        Vec::from_iter(memory_use.iter().copied().filter(|(other, _)| *other != group.group()));
                    self.deleted += u64::from(group.follow_table(node, Some(first), &other_groups)?);
                }
            }
        }
        self.groups.iter_mut().try_for_each(|group| group.run_for(STEP_MS * 1000))
    }
}
