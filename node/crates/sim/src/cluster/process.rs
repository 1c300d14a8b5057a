//! Starts and crashes simulated nodes.

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
};

use raftdeck_raft::{Config, GroupId, Membership, NodeId, StorageId};
use raftdeck_replica::{
    group::Guard,
    scheduler::{Budget, Pacing, Scheduler, Settings},
    storage::{StorageError, new_machine},
};
use raftdeck_shared::cluster::{ClusterFile, GroupSettings, KeySettings};
use raftdeck_types::Millis;
use rand::RngExt as _;
use tokio_rusqlite::rusqlite::ErrorCode;

use super::{Cluster, Options, RunningNode, Scheduled, ask::UNDECLARED, event::ClusterEvent};
use crate::{disk::Started, violation::Violation};

/// With several groups, the state is written as rarely as on a server with this many replicas.
const REPLICAS_OF_SERVER: u64 = 16;

impl Cluster {
    /// Starts a node that is not yet a member, so that it can be added to the group.
    ///
    /// # Errors
    /// If it does not start.
    pub fn join(&mut self, id: NodeId) -> Result<(), Violation> {
        self.add_node(id);
        self.start(id)
    }

    /// Crashes a node. Disk writes that have not completed may be lost.
    pub fn crash(&mut self, id: NodeId) {
        self.drop_callers(id);
        let Some(node) = self.nodes.get_mut(&id) else { return };
        let Some(up) = node.up.take() else { return };
        // A stalled disk has not begun the write.
        node.disk.crash(if node.disk_held || node.disk_hangs { &[] } else { up.writes_in_flight() });
        for at in self.ids() {
            self.schedule(1_000, at, Scheduled::LinkLost { at, peer: id });
        }
    }

    /// Tells all callers waiting on a node that they will get no answer.
    pub(super) fn drop_callers(&mut self, id: NodeId) {
        let Some(up) = self.up_mut(id) else { return };
        let lost = std::mem::take(&mut up.tickets).into_iter().map(|ticket| ClusterEvent::Answered(ticket, None));
        let lost = lost.chain(
            std::mem::take(&mut up.control_tickets)
                .into_iter()
                .map(|ticket| ClusterEvent::ControlAnswered(ticket, None)),
        );
        self.events.extend(lost.map(|what| (self.now_us, what)));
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
            Err(error) if node.disk.drive().is_limited() && is_disk_full(&error) => {
                self.record_event(ClusterEvent::DiskFailed(id, error.to_string()));
                return Ok(());
            }
            Err(error) => return Err(Violation::Storage { node: id, error: error.to_string() }),
        };
        node.joins = started.joins;
        let is_founder = node.bootstrapped.is_some() && !started.joins;
        let bootstrap = match self.first_table {
            Some(_) => self.bootstrap_by_table(id, &started),
            None if is_founder => self.bootstrap(started.storage),
            None => Membership::default(),
        };
        self.start_replica(id, started, bootstrap, seed)
    }

    /// Creates a node's scheduler from the state found on its disk, and schedules its first tick.
    fn start_replica(
        &mut self,
        id: NodeId,
        started: Started,
        bootstrap: Membership,
        seed: u64,
    ) -> Result<(), Violation> {
        let Options { batch_entries_max, compaction, timing, mut pacing, .. } = self.options;
        let has_other_groups = self.first_table.is_some();
        if has_other_groups {
            pacing.write_every_ms = Pacing::write_every_ms(REPLICAS_OF_SERVER);
        }
        let budget = self.budget();
        let disk = self.disk_space(id);
        let bootstrap_peers = self.later_nodes().filter(|_| self.group == GroupId::FIRST).collect::<BTreeSet<_>>();
        let node = self.nodes.get_mut(&id).expect("the node exists");
        let ticks = |ms: u64| u32::try_from(ms * 1000 / self.tick_us).unwrap_or(u32::MAX);
        let config = Config {
            heartbeat_ticks: ticks(timing.heartbeat_ms),
            election_ticks_min: ticks(timing.election_min_ms),
            election_ticks_max: ticks(timing.election_max_ms),
            always_wait: timing.always_wait,
            is_slow_motion: timing.is_slow_motion(),
            batch_entries_max,
            bootstrap_peers,
            ..Config::new(id, started.storage, bootstrap, seed)
        };
        let mut guard = Guard::new([], &KeySettings::default());
        guard.is_unlisted = |handler| !handler.starts_with(UNDECLARED);
        let tick_ms = self.tick_us / 1000;
        let settings = Settings {
            group: self.group,
            has_other_groups,
            raft: config,
            tick_ms: Millis(tick_ms),
            compaction,
            guard,
            config: None,
            budget,
            snapshot_gate: node.snapshot_gate.clone(),
            rollback_alarm: node.rollback.alarm.clone(),
            segments: started.segments,
            pacing,
        };
        let machine = if started.machine.applied() == 0 { new_machine(self.group) } else { started.machine };
        node.run += 1;
        node.up = Some(RunningNode {
            scheduler: Scheduler::new(settings, started.restart, machine, disk),
            started_us: self.now_us,
            tasks: BTreeMap::new(),
            stuck: Vec::new(),
            is_recovering: false,
            has_requested_change: false,
            tickets: BTreeSet::new(),
            held_claims: Default::default(),
            departures: Default::default(),
            control_tickets: BTreeSet::new(),
            paused: None,
            paused_at: 0,
            last_tick: 0,
            slept_ticks: 0,
            mark_due_us: None,
        });
        self.load_witnessed(id);
        self.note_start(id)?;
        self.exchange_formats(id);
        self.handle(id, Vec::new())?;
        // Its peers connect to it again.
        for at in self.ids().into_iter().filter(|at| *at != id) {
            self.schedule(1_000, at, Scheduled::LinkLost { at, peer: id });
        }
        // Real nodes do not tick at the same instant.
        self.schedule(self.tick_us + id.0 * 100, id, Scheduled::Tick(id));
        Ok(())
    }

    /// Updates and checks the invariants when a node has started or replaced its replica.
    pub(super) fn note_start(&mut self, id: NodeId) -> Result<(), Violation> {
        let replica = self.replica(id).expect("the node is up");
        let log_ms = replica.machine().now();
        let start = replica.raft().log().start().clone();
        let state = replica.machine().service();
        self.note_generation(state.placement.origin().generation, &start, state.jobs.total_counts().total());
        self.inherit_log_time(log_ms.0);
        self.checks.check_start(id, self.nodes[&id].up.as_ref().expect("the node is up").scheduler.replica())
    }

    /// Returns the memory budget of a node, for the number of groups in this cluster.
    pub(crate) fn budget(&self) -> Budget {
        let count = self.first_table.as_ref().map_or(1, |table| table.groups().len());
        let file =
            ClusterFile { groups: GroupSettings { count, ..GroupSettings::default() }, ..ClusterFile::default() };
        Budget::new(self.options.budget_bytes, &file)
    }

    /// Returns the nodes added after bootstrap. In a real cluster file, they would have `joins` set.
    pub(crate) fn later_nodes(&self) -> impl Iterator<Item = NodeId> {
        self.nodes.keys().copied().filter(|id| id.0 > self.options.nodes)
    }

    /// Returns the group's initial membership. A node that has lost its disk starts with this too, but without the
    /// bindings to data directories, since its own directory is no longer the one that its peers know.
    fn bootstrap(&self, storage: StorageId) -> Membership {
        let founders = self.nodes.iter().filter_map(|(id, n)| Some((*id, n.bootstrapped?)));
        let storages: BTreeMap<NodeId, StorageId> = founders.collect();
        let unbound = Membership::from_voters(storages.keys().copied());
        // `storage` only matches a founder's original data directory if the node has not lost its disk.
        let is_first = storages.values().any(|first| *first == storage);
        if self.options.bound && is_first { Membership { storages, ..unbound } } else { unbound }
    }
}

/// Whether the error means that the disk is full.
fn is_disk_full(error: &StorageError) -> bool {
    match error {
        StorageError::Sqlite { source, .. } => source.sqlite_error_code() == Some(ErrorCode::DiskFull),
        StorageError::Io { source, .. } => source.kind() == io::ErrorKind::StorageFull,
        StorageError::Corrupt(_)
        | StorageError::CorruptRecord(..)
        | StorageError::Replaced(_)
        | StorageError::OtherNode { .. }
        | StorageError::Format { .. }
        | StorageError::Groups { .. }
        | StorageError::NeedsNewEpoch(_)
        | StorageError::Diverged(_)
        | StorageError::InUse(_) => false,
    }
}
