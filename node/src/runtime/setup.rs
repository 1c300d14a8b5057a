//! Derives the scheduler settings for this node from the cluster file.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use raftdeck_placement::Placement;
use raftdeck_platform::{clock::wall_ms, resources::memory::MemoryByGroup};
use raftdeck_raft::{Config, GroupId, Membership, StorageId, Witnessed};
use raftdeck_replica::{
    codec::membership,
    group::LogCompaction,
    scheduler::{Pacing, RollbackAlarm, Settings, SnapshotGate},
    storage::segments::Segments,
};
use raftdeck_shared::cluster::ClusterFile;
use raftdeck_types::Millis;
use tokio::sync::watch;

use crate::context::NodeContext;

/// What all of a node's drivers share.
#[derive(Debug)]
pub(crate) struct Setup {
    pub(crate) context: Arc<NodeContext>,
    pub(crate) storage: StorageId,
    pub(crate) memory_by_group: MemoryByGroup,
    /// What each group knows about the disks of its peers.
    pub(crate) witnessed: watch::Sender<Vec<Witnessed>>,
    snapshot_gate: SnapshotGate,
    rollback_alarm: RollbackAlarm,
}

impl Setup {
    pub(crate) fn new(context: Arc<NodeContext>) -> Setup {
        let storage = membership::storage_id(&context.storage_id).expect("the storage makes its own ids");
        Setup {
            storage,
            memory_by_group: MemoryByGroup::new(context.handles.len()),
            witnessed: watch::Sender::default(),
            snapshot_gate: SnapshotGate::default(),
            rollback_alarm: RollbackAlarm::default(),
            context,
        }
    }

    /// Returns a group's scheduler settings. `bootstrap` is the membership to start with if the log is empty.
    pub(crate) fn settings(&self, group: GroupId, bootstrap: Membership, segments: Segments) -> Settings {
        let ClusterFile { timing, log, nodes, .. } = &*self.context.cluster;
        let budget = &self.context.budget;
        // The seed must differ between replicas and between restarts, or elections could tie forever.
        let seed = wall_ms().0 ^ (group.0 << 56) ^ (self.context.node.0 << 48) ^ (u64::from(std::process::id()) << 32);
        let mut config = Config {
            heartbeat_ticks: self.ticks(timing.heartbeat_ms),
            election_ticks_min: self.ticks(timing.election_min_ms),
            election_ticks_max: self.ticks(timing.election_max_ms),
            always_wait: timing.always_wait,
            is_slow_motion: timing.is_slow_motion(),
            bootstrap_peers: nodes
                .iter()
                .filter(|node| node.joins && group == GroupId::FIRST)
                .map(|node| node.id)
                .collect::<BTreeSet<_>>(),
            ..Config::new(self.context.node, self.storage, bootstrap, seed)
        };
        config.uncommitted_bytes_max = config.uncommitted_bytes_max.min(budget.uncommitted_bytes());
        let pacing = Pacing {
            leader_wait_ms: Millis::from(timing.stretch(Duration::from(Pacing::DEFAULT.leader_wait_ms))),
            scrub_bytes_per_s: self.context.cluster.disk.scrub_bytes_per_s() / budget.replicas,
            // Disable batching in slow motion, so that each job gets its own entry even while the clock is paused.
            batches: !timing.is_slow_motion(),
            write_every_ms: Pacing::write_every_ms(budget.replicas),
        };
        Settings {
            group,
            has_other_groups: self.context.cluster.groups.count > 1,
            raft: config,
            tick_ms: Millis(timing.tick_ms),
            compaction: LogCompaction::new(log.keep_entries, budget.log_bytes()),
            guard: self.context.config.borrow().guard(),
            config: Some(self.context.config.borrow().clone()),
            budget: *budget,
            snapshot_gate: self.snapshot_gate.clone(),
            rollback_alarm: self.rollback_alarm.clone(),
            segments,
            pacing,
        }
    }

    /// Publishes the settings and addresses stored in the log to the rest of the node.
    pub(crate) fn publish_config(&self, stored: &Placement) {
        self.context.book.follow_moves(&stored.config().addresses);
        self.context.config.send_modify(|config| config.set_stored(stored));
    }

    /// Converts milliseconds to ticks, rounding up.
    fn ticks(&self, ms: u64) -> u32 {
        u32::try_from(ms.div_ceil(self.context.cluster.timing.tick_ms)).unwrap_or(u32::MAX)
    }
}
