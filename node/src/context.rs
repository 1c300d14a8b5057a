//! State shared by the services. There is one [`NodeContext`] per node, and one [`GroupContext`] per group.

use std::{
    ops::Deref,
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, AtomicU64},
    },
    time::{Duration, Instant},
};

use raftdeck_platform::{
    address_book::AddressBook,
    faults::Faults,
    resources::free_space::FreeSpace,
    telemetry::{latency::Latencies, observer::Observer, problems::Problems},
};
use raftdeck_raft::{GroupId, NodeId};
use raftdeck_replica::{group::bootstrap::BootstrapState, scheduler::Budget, status::BusiestQueues};
use raftdeck_shared::{
    client::{ClientError, Forwarded},
    cluster::{ClusterFile, JobSettings},
    wire::{self, answer::Outcome},
};
use tokio::time::timeout;

use crate::{
    access::audit_log::Audit,
    handle::{Handle, SharedConfig, SharedTable},
    journal::Journal,
    last_backup::LastBackup,
    net::transport::{Door, Links, Timeouts},
    reload::Reloader,
};

/// Timeout for fetching another node's status.
const STATUS_TIMEOUT: Duration = Duration::from_secs(1);

/// The components shared by all of a node's groups.
#[derive(Debug)]
pub struct NodeContext {
    /// The cluster file as loaded at startup.
    pub cluster: Arc<ClusterFile>,
    /// The most recently loaded cluster file. Replaced on every reload.
    pub current_file: tokio::sync::watch::Sender<Arc<ClusterFile>>,
    pub node: NodeId,
    /// The unique ID of the data directory.
    pub storage_id: String,
    pub started: Instant,
    pub budget: Budget,
    /// The settings and handlers in effect. Do not hold a borrow across an await.
    pub config: SharedConfig,
    pub observer: Arc<Observer>,
    pub journal: Arc<Journal>,
    /// The names and addresses of the nodes.
    pub book: Arc<AddressBook>,
    pub links: Arc<Links>,
    pub faults: Arc<Faults>,
    pub free_space: Arc<FreeSpace>,
    pub latencies: Arc<Latencies>,
    pub last_backup: Arc<LastBackup>,
    pub audit: Arc<Audit>,
    pub problems: Arc<Problems>,
    /// The busiest queues of the groups that this node leads, if there are several groups.
    pub led_queues: Arc<Mutex<Vec<wire::QueueStatus>>>,
    /// The only way to call another node.
    pub door: Door,
    /// The number of jobs that this node's executor is currently running.
    pub executing: Arc<AtomicU64>,
    pub unavailable_handlers: tokio::sync::watch::Sender<raftdeck_executor::Unavailable>,
    pub reloader: Arc<Reloader>,
    /// True once the leader has confirmed that this node is no longer a member.
    pub is_removed: tokio::sync::watch::Sender<bool>,
    pub is_stopping: Arc<AtomicBool>,
    /// True while the node is shutting down and its executor has not finished yet.
    pub is_draining_jobs: Arc<AtomicBool>,
    /// The placement table, published by group 1's driver.
    pub table: SharedTable,
    /// What group 1 knows about bootstraps and recoveries. Published along with `table`.
    pub bootstrap_state: tokio::sync::watch::Sender<BootstrapState>,
    /// A handle to each group's replica.
    pub handles: Arc<[Handle]>,
}

impl NodeContext {
    /// Returns whether our link to `peer` is down or cut. A peer may only be removed together with its replicas if it
    /// is disconnected, because a peer that merely hangs may still be using them.
    pub(crate) fn is_disconnected_from(&self, peer: NodeId) -> bool {
        peer != self.node && self.links.state(peer) != wire::LinkState::Up
    }

    /// Scales a timeout to the cluster's timing settings. `default` is the timeout under the default timing.
    pub(crate) fn scaled(&self, default: Duration) -> Duration {
        self.cluster.timing.stretch(default)
    }

    /// Returns this node's cluster file, with the settings stored in the Raft log overriding the file's own.
    pub(crate) fn effective_file(&self) -> Arc<ClusterFile> {
        self.config.borrow().effective()
    }

    /// Fetches another node's status. Returns `None` if there is no response, or if the wrong node responds.
    pub(crate) async fn status_of(&self, node: NodeId) -> Option<wire::NodeStatus> {
        let (mut admin, limit) = self.door.admin(node, self.scaled(STATUS_TIMEOUT)).await?;
        let status = timeout(limit, admin.status(wire::StatusRequest::default())).await.ok()?.ok()?.into_inner();
        (status.node == node.0 && status.cluster_id == self.cluster.cluster_id).then_some(status)
    }
}

/// The context of one group's replica on this node. Dereferences to the [`NodeContext`].
#[derive(Debug)]
pub struct GroupContext {
    pub shared: Arc<NodeContext>,
    pub group: GroupId,
    pub handle: Handle,
    pub busiest: Arc<Mutex<BusiestQueues>>,
}

impl Deref for GroupContext {
    type Target = NodeContext;

    fn deref(&self) -> &NodeContext {
        &self.shared
    }
}

impl GroupContext {
    /// Returns the retention rules for this group's finished jobs.
    pub(crate) fn retention(&self) -> JobSettings {
        self.config.borrow().retention()
    }

    /// Forwards a request to this group's leader.
    pub(crate) async fn forward(&self, forwarded: Forwarded<'_>, timeouts: Timeouts) -> Result<Outcome, ClientError> {
        let leader = self.handle.replica_state().borrow().leader;
        self.door.forward(self.group, self.redirect(leader), forwarded, timeouts).await
    }

    /// Returns the node to redirect a client to. `leader` is the leader according to the local replica.
    pub(crate) fn redirect(&self, leader: Option<NodeId>) -> Option<NodeId> {
        let table = self.table.borrow();
        let row = table.as_ref().and_then(|table| table.groups().get(&self.group));
        if let Some(row) = row
            && !row.replicas.contains(&self.node)
            && !self.handle.replica_state().borrow().in_touch
        {
            // We have no replica of this group, so pick a reachable node that does. It will know the leader.
            let mut candidates = std::iter::once(&row.leader).chain(&row.replicas).copied();
            return candidates.find(|node| self.links.state(*node) == wire::LinkState::Up);
        }
        leader
    }
}
