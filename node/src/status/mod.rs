//! Builds the node's status, a single message that describes its state to the console and the command line.

mod capacities;
mod file_differences;
pub mod health;
pub mod metrics;
pub mod problems;

use std::sync::{Arc, atomic::Ordering};

use futures_util::future::try_join_all;
use raftdeck_platform::clock::wall_ms;
use raftdeck_raft::NodeId;
use raftdeck_replica::{
    group::{MemoryUse, Replica},
    status::{add_statistics, add_table, group_status, replica_status},
};
use raftdeck_shared::{cluster_time, system, wire};
use raftdeck_types::{Millis, WallTime, duration::millis};

use crate::{context::GroupContext, handle::RequestError};

impl GroupContext {
    /// Returns the node's current status.
    ///
    /// # Errors
    /// The node is stopping.
    pub async fn status(&self) -> Result<wire::NodeStatus, RequestError> {
        let tick_ms = self.cluster.timing.tick_ms;
        let budget_bytes = self.budget.bytes;
        let observed = self.observer.newest();
        let busiest = Arc::clone(&self.busiest);
        // Read the observation sequence number inside the query, so that clients know which observations are included.
        let query = move |replica: &Replica, persisted| {
            let mut status =
                replica_status(replica, persisted, Millis(tick_ms), &mut busiest.lock().expect("no holder panics"));
            add_statistics(&mut status.queues, replica, cluster_time::unix_ms());
            let MemoryUse { bytes: used_bytes, limit: limit_bytes, .. } = replica.memory_use();
            let memory = Some(wire::Memory { budget_bytes, used_bytes, limit_bytes });
            wire::NodeStatus { observation_seq: *observed.borrow(), memory, ..status }
        };
        let mut status = self.handle.query(query).await?;
        // Add the details that belong to the node rather than the replica.
        status.node = self.node.0;
        status.name = self.book.name_of(self.node);
        status.cluster_id.clone_from(&self.cluster.cluster_id);
        status.boot_id = self.observer.boot_id().to_owned();
        status.storage_id.clone_from(&self.storage_id);
        status.pid = std::process::id();
        status.version = env!("CARGO_PKG_VERSION").to_owned();
        status.unoptimized = cfg!(debug_assertions);
        status.at_ms = wall_ms().0;
        status.uptime_ms = millis(self.started.elapsed());
        status.last_backup_ms = self.last_backup.at_ms().unwrap_or(WallTime::ZERO).0;
        status.disk_space = Some(self.free_space.last_measurement());
        status.commit_latency =
            if status.role() == wire::Role::Leader { self.latencies.commit.statistics() } else { None };
        status.fsync_latency = self.latencies.fsync.statistics();
        status.repaired_records = self.handle.replica_state().borrow().health.repaired_records;
        status.message_delay_ms = self.cluster.timing.message_delay_ms;
        status.clock = cluster_time::setting();
        status.throwaway = system::is_throwaway_node();
        status.faults_enabled = self.faults.enabled();
        status.faults = self.faults.active();
        status.ended_faults = self.faults.ended();
        status.executing = self.executing.load(Ordering::Relaxed);
        status.finishing_jobs = self.is_draining_jobs.load(Ordering::Relaxed);
        self.reloader.describe_certificates(&mut status);
        status.needs_restart = self.reloader.needs_restart();
        status.known = self.book.known();
        // With several groups, add a summary of each group's replica, and the placement table.
        if self.handles.len() > 1 {
            // `bootstrap_state` is what group 1 knows about bootstraps and recoveries.
            let bootstrap_state =
                self.table.borrow().is_some().then(|| Arc::new(self.bootstrap_state.borrow().clone()));
            let queries = self.handles.iter().map(|handle| {
                let bootstrap_state = bootstrap_state.clone();
                handle.query(move |replica, _| wire::GroupStatus {
                    emptied: bootstrap_state.as_ref().is_some_and(|state| {
                        replica.condition().must_be_filled(state.may_bootstrap_group(replica.group()))
                    }),
                    wanted_generation: bootstrap_state
                        .map_or(0, |bootstrap_state| bootstrap_state.lineage.generation(replica.group())),
                    ..group_status(replica)
                })
            });
            status.groups = try_join_all(queries).await?;
            status.led_queues.clone_from(&self.led_queues.lock().expect("no holder panics"));
            status.zone = self.cluster.by_id(self.node).map(|node| node.zone.clone()).unwrap_or_default();
            if let Some(table) = &*self.table.borrow() {
                add_table(&mut status, table);
            }
            // Links are per node, not per group, so list all cluster members as peers in every group's status.
            for &node in status.groups[0].voters.iter().chain(&status.groups[0].learners) {
                if node != self.node.0 && status.peers.iter().all(|peer| peer.node != node) {
                    status.peers.push(wire::PeerStatus { node, ..Default::default() });
                }
            }
        }
        let link_problems = status.peers.iter().filter_map(|peer| self.links.problem(NodeId(peer.node)));
        let link_problems = link_problems.filter(|problem| !problems::is_expected(self, problem)).collect();
        status.problems = self.problems.all(link_problems);
        for peer in &mut status.peers {
            peer.link = self.links.state(NodeId(peer.node)).into();
            peer.heard_ms = self.links.since_last_contact(NodeId(peer.node)).map(millis);
        }
        Ok(status)
    }
}
