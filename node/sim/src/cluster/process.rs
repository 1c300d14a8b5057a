//! Starts and crashes of nodes.

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
};

use raftdeck_placement::Steward;
use raftdeck_raft::{Config, GroupId, Membership, NodeId, StorageId};
use raftdeck_replica::{
    group::{Input, Replica},
    storage::{StorageError, new_machine},
};
use rand::RngExt as _;
use tokio_rusqlite::rusqlite::ErrorCode;

use super::{Cluster, Options, Scheduled, Up, event::ClusterEvent};
use crate::{disk::Started, violation::Violation};

impl Cluster {
    /// Starts a node that is no member of the group, so that it can be added.
    ///
    /// # Errors
    /// If it does not start.
    pub fn join(&mut self, id: NodeId) -> Result<(), Violation> {
        self.add_node(id);
        self.start(id)
    }

    /// Ends a node's process, with everything that its disk had not finished.
    pub fn crash(&mut self, id: NodeId) {
        let Some(node) = self.nodes.get_mut(&id) else { return };
        let Some(up) = node.up.take() else { return };
        // A stalled disk has not begun the write.
        node.disk.crash(if node.disk_held { &[] } else { &up.in_flight });
        let lost = up.tickets.into_iter().map(|ticket| ClusterEvent::Answered(ticket, None));
        let lost = lost.chain(up.steering.into_iter().map(|ticket| ClusterEvent::Steered(ticket, None)));
        self.events.extend(lost.map(|what| (self.now_us, what)));
        for at in self.ids() {
            self.schedule(1_000, at, Scheduled::LinkLost { at, peer: id });
        }
    }

    /// Starts a node on its disk. Does nothing if it is up.
    ///
    /// # Errors
    /// If its storage reports an error that the simulated faults do not explain.
    pub fn start(&mut self, id: NodeId) -> Result<(), Violation> {
        if self.is_up(id) || self.nodes[&id].is_off {
            return Ok(());
        }
        let seed = self.rng.random();
        let node = self.nodes.get_mut(&id).expect("the node exists");
        let started = match node.disk.start() {
            Ok(started) => started,
            // The node stays down until the disk has room.
            Err(error) if node.disk.drive().is_limited() && says_full(&error) => {
                self.happened(ClusterEvent::DiskFailed(id, error.to_string()));
                return Ok(());
            }
            Err(error) => return Err(Violation::Storage { node: id, error: error.to_string() }),
        };
        node.joins = started.joins;
        let is_founder = node.founded.is_some() && !started.joins;
        let bootstrap = match self.first_table {
            Some(_) => self.bootstrap_by_table(id, &started),
            None if is_founder => self.bootstrap(started.storage),
            None => Membership::default(),
        };
        self.start_replica(id, started, bootstrap, seed)
    }

    pub(super) fn start_replica(
        &mut self,
        id: NodeId,
        started: Started,
        bootstrap: Membership,
        seed: u64,
    ) -> Result<(), Violation> {
        self.inherit_log_time(started.machine.now_ms());
        self.note_generation(&started);
        let Options { batch_entries_max, retention, timing, .. } = self.options;
        let witnesses = self.later_nodes().filter(|_| self.group == GroupId::FIRST).collect();
        let node = self.nodes.get_mut(&id).expect("the node exists");
        node.tasks.clear();
        node.is_installing = false;
        let ticks = |ms: u64| u32::try_from(ms * 1000 / self.tick_us).unwrap_or(u32::MAX);
        let config = Config {
            heartbeat_ticks: ticks(timing.heartbeat_ms),
            election_ticks_min: ticks(timing.election_min_ms),
            election_ticks_max: ticks(timing.election_max_ms),
            always_wait: timing.always_wait,
            batch_entries_max,
            witnesses,
            ..Config::new(id, started.storage, bootstrap, seed)
        };
        let persisted = started.restart.applied;
        node.run += 1;
        let steward = Steward::new(self.group, config.election_ticks_min.into());
        let machine = if started.machine.applied() == 0 { new_machine(self.group) } else { started.machine };
        let replica = Replica::new(self.group, config, started.restart, machine, retention);
        self.checks.started(id, &replica)?;
        node.up = Some(Up {
            replica,
            steward,
            started_us: self.now_us,
            gathered: Vec::new(),
            in_flight: Vec::new(),
            stuck: false,
            unreadable: Vec::new(),
            persisted,
            persisted_at: self.now_us,
            tickets: BTreeSet::new(),
            steering: BTreeSet::new(),
            asked: Vec::new(),
            paused: None,
            paused_at: 0,
        });
        self.tell_formats(id);
        self.handle(id, vec![Input::StatePersisted(persisted)])?;
        // Its peers connect to it again.
        for at in self.ids().into_iter().filter(|at| *at != id) {
            self.schedule(1_000, at, Scheduled::LinkLost { at, peer: id });
        }
        // Real nodes do not tick at the same instant.
        self.schedule(self.tick_us + id.0 * 100, id, Scheduled::Tick(id));
        Ok(())
    }

    /// The nodes that have `joins` in the cluster file.
    pub(crate) fn later_nodes(&self) -> impl Iterator<Item = NodeId> {
        self.nodes.keys().copied().filter(|id| id.0 > self.options.nodes)
    }

    /// The members when the group was founded. A node that lost its disk starts with them too, but is not bound to the
    /// data directory that the others know.
    fn bootstrap(&self, storage: StorageId) -> Membership {
        let founders = self.nodes.iter().filter_map(|(id, n)| Some((*id, n.founded?)));
        let storages: BTreeMap<NodeId, StorageId> = founders.collect();
        let unbound = Membership::of(storages.keys().copied());
        let is_first = storages.values().any(|first| *first == storage);
        if self.options.bound && is_first { Membership { storages, ..unbound } } else { unbound }
    }
}

/// Whether the error means that the disk is full.
fn says_full(error: &StorageError) -> bool {
    match error {
        StorageError::Sqlite { source, .. } => source.sqlite_error_code() == Some(ErrorCode::DiskFull),
        StorageError::Io { source, .. } => source.kind() == io::ErrorKind::StorageFull,
        StorageError::Damaged(_)
        | StorageError::Replaced(_)
        | StorageError::OtherNode { .. }
        | StorageError::Format { .. }
        | StorageError::Groups { .. }
        | StorageError::Diverged(_)
        | StorageError::InUse(_) => false,
    }
}
