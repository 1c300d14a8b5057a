//! The part of a group's replicated state that concerns placement.

use std::{collections::BTreeMap, fmt};

use raftdeck_raft::{GroupId, Membership, NodeId, Origin, StorageId};
use raftdeck_state_machine::{Persisted, Tracked};
use serde::{Deserialize, Serialize};

use crate::{
    AgreedSettings, ConfigChange, Group, Lineage, Order, RecordedFiles, Recovery, Refusal, State, StoredConfig, Table,
    Zone,
};

/// A placement operation. Add new variants at the end, because the log stores a variant by its position.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Op {
    /// Copies a group's row of the table into the group's own log, so that no later leader acts on an older row. The
    /// operations below that change the table are for group 1 only.
    Follow(Group),
    /// Creates the table, unless it exists.
    Create(Table),
    Order(Order),
    AddNode(NodeId, Zone),
    RemoveNode(NodeId),
    Drain(NodeId),
    Undrain(NodeId),
    /// Marks a node as leaving. This must be committed before the node is removed from group 1.
    Leave(NodeId),
    MoveReplica {
        group: GroupId,
        from: NodeId,
        to: NodeId,
    },
    MoveLeader {
        group: GroupId,
        to: NodeId,
    },
    /// Clears the table and the followed row, in any group, because a restored cluster has other nodes.
    Clear,
    /// Records a group's origin in its own log, unless it already has one for that generation or a later one.
    Found(Origin),
    /// Like `Create`, but also records the data directories that may bootstrap the other groups.
    CreateFor(Table, BTreeMap<NodeId, StorageId>),
    Recover(Recovery),
    /// Records the groups' generations from a backup.
    Resume(BTreeMap<GroupId, u32>),
    /// Changes settings or addresses. This works without a table.
    Configure(ConfigChange),
    /// Records [`AgreedSettings`], as TOML.
    Agree(String),
    RecordFiles(RecordedFiles),
    /// Starts or ends a [hold](Placement::is_held), in any group.
    Hold(bool),
}

/// A group's placement state. Every group stores its origin and the row that it follows. Group 1 also stores the
/// placement table, the lineage and the configuration.
#[derive(Clone, Debug, Default)]
pub struct Placement {
    stored: Tracked<Stored>,
    origins: Tracked<Origins>,
    config: Tracked<StoredConfig>,
    agreed: Tracked<AgreedSettings>,
    files: Tracked<RecordedFiles>,
    hold: Tracked<HoldTable>,
}

/// Has a row while the group is held.
#[derive(Clone, Debug)]
struct HoldTable;

impl raftdeck_state_machine::Table for HoldTable {
    const NAME: &'static str = "hold";
    type Key = u64;
    type Value = ();
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
struct Origins {
    own: Origin,
    lineage: Lineage,
}

impl raftdeck_state_machine::Table for Origins {
    const NAME: &'static str = "origins";
    type Key = u64;
    type Value = Origins;
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
struct Stored {
    table: Option<Table>,
    followed: Option<Group>,
}

impl raftdeck_state_machine::Table for Stored {
    const NAME: &'static str = "placement";
    type Key = u64;
    type Value = Stored;
}

/// Each state machine table in this file has at most one record, which is stored under this key.
const KEY: u64 = 1;

impl Placement {
    pub fn table(&self) -> Option<&Table> {
        self.stored.get(&KEY)?.table.as_ref()
    }

    /// Returns the placement table row that this group is acting on, as last recorded by [`Op::Follow`].
    pub fn followed(&self) -> Option<&Group> {
        self.stored.get(&KEY)?.followed.as_ref()
    }

    pub fn origin(&self) -> Origin {
        self.origins.get(&KEY).map(|origins| origins.own).unwrap_or_default()
    }

    /// Returns whether the group is held for inspection after a restore. While it is, no job is claimed, scheduled or
    /// deleted by retention, and no lease expires.
    pub fn is_held(&self) -> bool {
        !self.hold.is_empty()
    }

    pub fn config(&self) -> &StoredConfig {
        static NONE: StoredConfig = StoredConfig { version: 0, settings: String::new(), addresses: BTreeMap::new() };
        self.config.get(&KEY).unwrap_or(&NONE)
    }

    pub fn agreed(&self) -> &AgreedSettings {
        static NONE: AgreedSettings = AgreedSettings { version: 0, settings: String::new() };
        self.agreed.get(&KEY).unwrap_or(&NONE)
    }

    pub fn recorded_files(&self) -> Option<&RecordedFiles> {
        self.files.get(&KEY)
    }

    pub fn lineage(&self) -> &Lineage {
        static NONE: Lineage = Lineage { original_storages: BTreeMap::new(), generations: BTreeMap::new() };
        self.origins.get(&KEY).map_or(&NONE, |origins| &origins.lineage)
    }

    /// Returns the operation that creates the first table, once group 1 knows the data directories of its nodes.
    pub fn creation(&self, mut table: Table, members: &Membership) -> Option<Op> {
        let group = GroupId::FIRST;
        let generation = self.origin().generation;
        let silent = table.groups[&group].replicas.clone();
        // If group 1 was recovered before it had a table, the new table may not list the surviving voter as a replica.
        // In that case we apply the recovery to the table too, treating the listed replicas as unreachable.
        if generation > 0
            && members.voters.is_disjoint(&silent)
            && let Some(&node) = members.voters.first()
        {
            // This fails if the node is not in the cluster file. We ignore that, because the node is added later.
            let _ = table.recover(&Recovery { group, node, generation, silent });
        }
        if self.has_had_table() {
            return Some(Op::Create(table));
        }
        // For a new cluster, record each member's original data directory. Return `None` while any is still unknown.
        let storage = |node| members.storages.get(node).copied().or_else(|| members.learners.get(node)?.storage);
        let founders = table.nodes.keys().filter(|node| members.contains(**node));
        let original_storages = founders.map(|node| Some((*node, storage(node)?))).collect::<Option<_>>()?;
        Some(Op::CreateFor(table, original_storages))
    }

    /// Returns whether the groups have been placed before. This includes a restored or recovered cluster.
    fn has_had_table(&self) -> bool {
        !self.stored.is_empty() || self.origin().generation > 0
    }

    pub fn apply(&mut self, op: &Op) -> Result<(), Refusal> {
        // Work on a copy, so that a refused operation changes nothing. Operations that do not use `stored` return
        // early.
        let mut stored = self.stored.get(&KEY).cloned().unwrap_or_default();
        let table = stored.table.as_mut().ok_or(Refusal::NoTable);
        match op.clone() {
            Op::Follow(row) => stored.followed = stored.followed.filter(|old| old.epoch > row.epoch).or(Some(row)),
            Op::Create(new) => stored.table = stored.table.or(Some(new)),
            Op::Order(order) => table?.apply(order)?,
            Op::AddNode(node, zone) => table?.add(node, zone)?,
            Op::RemoveNode(node) => table?.remove(node)?,
            Op::Leave(node) => table?.set_state(node, State::Leaving)?,
            Op::Drain(node) => table?.drain(node)?,
            Op::Undrain(node) => table?.set_state(node, State::Active)?,
            Op::MoveReplica { group, from, to } => table?.move_manually(group, Some(from), to)?,
            Op::MoveLeader { group, to } => table?.move_manually(group, None, to)?,
            Op::Clear => {
                stored = Stored::default();
                if let Some(origins) = self.origins.get_mut(&KEY) {
                    origins.lineage.original_storages.clear();
                }
            }
            Op::Found(origin) => {
                if !self.origin().is_recorded() || self.origin().generation < origin.generation {
                    self.origins_mut().own = origin;
                }
                return Ok(());
            }
            Op::Agree(settings) => {
                if self.agreed().settings != settings {
                    self.agreed.insert(KEY, AgreedSettings { version: self.agreed().version + 1, settings });
                }
                return Ok(());
            }
            Op::Hold(is_held) => {
                if is_held {
                    self.hold.insert(KEY, ());
                } else {
                    self.hold.remove(&KEY);
                }
                return Ok(());
            }
            Op::RecordFiles(files) => {
                self.files.insert(KEY, files);
                return Ok(());
            }
            Op::Configure(change) => {
                if change == ConfigChange::ForgetAll {
                    self.agreed.remove(&KEY);
                    self.files.remove(&KEY);
                }
                let mut config = self.config().clone();
                config.apply(change);
                self.config.insert(KEY, config);
                return Ok(());
            }
            Op::CreateFor(new, original_storages) => {
                if !self.has_had_table() {
                    self.origins_mut().lineage.original_storages = original_storages;
                }
                stored.table = stored.table.or(Some(new));
            }
            Op::Resume(generations) => self.origins_mut().lineage.generations = generations,
            Op::Recover(recovery) => {
                recovery.check_after(self.lineage().generation(recovery.group))?;
                table?.recover(&recovery)?;
                self.origins_mut().lineage.generations.insert(recovery.group, recovery.generation);
            }
        }
        self.stored.insert(KEY, stored);
        Ok(())
    }

    fn origins_mut(&mut self) -> &mut Origins {
        if self.origins.is_empty() {
            self.origins.insert(KEY, Origins::default());
        }
        self.origins.get_mut(&KEY).expect("it exists now")
    }

    pub fn persisted(&mut self) -> [&mut dyn Persisted; 6] {
        [&mut self.stored, &mut self.origins, &mut self.config, &mut self.agreed, &mut self.files, &mut self.hold]
    }

    /// Returns this state's contribution to the state hash, or 0 if the state is empty. Origins are left out, because
    /// Raft already compares them on every message.
    pub fn digest(&self) -> u64 {
        self.stored
            .digest()
            .wrapping_add(self.config.digest())
            .wrapping_add(self.agreed.digest())
            .wrapping_add(self.files.digest())
            .wrapping_add(self.hold.digest())
    }
}

/// Formats the operation for the log viewer.
impl fmt::Display for Op {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Op::Follow(row) => write!(f, "follow the placement of epoch {}", row.epoch.0),
            Op::Create(table) | Op::CreateFor(table, _) => {
                write!(f, "place {} groups on {} nodes", table.groups.len(), table.nodes.len())
            }
            Op::Order(order) => write!(f, "change the placement of {} groups", order.groups.len()),
            Op::AddNode(node, _) => write!(f, "add {node} to the placement table"),
            Op::RemoveNode(node) => write!(f, "remove {node} from the placement table"),
            Op::Leave(node) => write!(f, "let {node} leave"),
            Op::Drain(node) => write!(f, "drain {node}"),
            Op::Undrain(node) => write!(f, "use {node} again"),
            Op::MoveReplica { group, from, to } => write!(f, "move group {} from {from} to {to}", group.0),
            Op::MoveLeader { group, to } => write!(f, "let {to} lead group {}", group.0),
            Op::Configure(change) => write!(f, "{change}"),
            Op::Agree(_) => f.write_str("take the settings of the files"),
            Op::RecordFiles(_) => f.write_str("record the files of the members"),
            Op::Hold(true) => f.write_str("hold the group"),
            Op::Hold(false) => f.write_str("end the hold"),
            Op::Clear => f.write_str("clear the placement"),
            Op::Resume(_) => f.write_str("record the generations"),
            Op::Found(_) => f.write_str("record the origin"),
            Op::Recover(recovery) => write!(f, "recover group {} on {}", recovery.group.0, recovery.node),
        }
    }
}
