//! What the services use: [`NodeContext`] exists once per node, and [`GroupContext`] once per group.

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
use raftdeck_replica::{group::bootstrap::Standing, scheduler::Budget, status::BusiestQueues};
use raftdeck_shared::{
    client::{ClusterCredentials, Dial, admin},
    cluster::{ClusterFile, JobSettings},
    wire,
};
use tokio::time::timeout;

use crate::{
    access::audit_log::Audit,
    handle::{Handle, SharedTable},
    journal::Journal,
    net::transport::Links,
    reload::Reloader,
    runtime::config::SharedConfig,
    status::last_backup::LastBackup,
};

/// Time for another node to send its status.
const STATUS_TIMEOUT: Duration = Duration::from_secs(1);

/// The parts of a node that all its groups share.
#[derive(Debug)]
pub struct NodeContext {
    /// The cluster file as it was at the start.
    pub cluster: Arc<ClusterFile>,
    /// The cluster file as it was read last. A reload replaces it.
    pub current_file: tokio::sync::watch::Sender<Arc<ClusterFile>>,
    pub node: NodeId,
    /// Of the data directory.
    pub storage_id: String,
    pub started: Instant,
    pub budget: Budget,
    /// The settings and handlers in effect. Do not hold them across an await.
    pub config: SharedConfig,
    pub observer: Arc<Observer>,
    pub journal: Arc<Journal>,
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
    /// For connections to other nodes.
    pub credentials: ClusterCredentials,
    /// The number of jobs that this node's executor runs.
    pub executing: Arc<AtomicU64>,
    pub unavailable_handlers: tokio::sync::watch::Sender<raftdeck_executor::Unavailable>,
    pub reloader: Arc<Reloader>,
    /// The leader has confirmed that this node is no longer a member.
    pub is_removed: tokio::sync::watch::Sender<bool>,
    pub is_stopping: Arc<AtomicBool>,
    /// It stops, and its executor has not ended yet.
    pub finishes_jobs: Arc<AtomicBool>,
    /// The driver of group 1 publishes these two.
    pub table: SharedTable,
    pub standing: tokio::sync::watch::Sender<Standing>,
    /// One for each group.
    pub handles: Arc<[Handle]>,
}

impl NodeContext {
    /// Whether the link to a peer is down. Only such a peer may leave with its replicas: one that hangs may still use them.
    pub(crate) fn is_disconnected_from(&self, peer: NodeId) -> bool {
        peer != self.node && self.links.view(peer).0 == wire::LinkState::Down
    }

    /// A time limit that follows the timing of the cluster. `default` is that for the default timing.
    pub(crate) fn limit(&self, default: Duration) -> Duration {
        self.cluster.timing.stretch(default)
    }

    /// This node's file, with the settings of the log in place of its own.
    pub(crate) fn effective_file(&self) -> Arc<ClusterFile> {
        self.config.borrow().effective()
    }

    /// Asks another node for its status.
    pub(crate) async fn status_of(&self, node: NodeId) -> Option<wire::NodeStatus> {
        let dial = Dial::within(self.limit(STATUS_TIMEOUT)).to(node, self.book.is_remote_allowed());
        let (channel, round_trip) = self.credentials.connect(&self.book.find(node)?.api, dial).await.ok()?;
        let limit = dial.limit(round_trip.unwrap_or_default());
        let status =
            timeout(limit, admin(channel).status(wire::StatusRequest::default())).await.ok()?.ok()?.into_inner();
        (status.node == node.0 && status.cluster_id == self.cluster.cluster_id).then_some(status)
    }
}

/// This node's replica of one group. It dereferences to the context of the node.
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
    /// The rules for the finished jobs of this group.
    pub(crate) fn retention(&self) -> JobSettings {
        let format = self.handle.replica_state().borrow().format;
        self.config.borrow().retention(format)
    }

    /// Returns the node that a client should ask instead of this one, which believes that `leader` leads.
    pub(crate) fn redirect(&self, leader: Option<NodeId>) -> Option<NodeId> {
        let table = self.table.borrow();
        let row = table.as_ref().and_then(|table| table.groups().get(&self.group));
        match row.filter(|row| !row.replicas.contains(&self.node) && !self.handle.replica_state().borrow().in_touch) {
            // This node has no replica of the group. Any node that has one knows the leader.
            Some(row) => [&row.leader]
                .into_iter()
                .chain(&row.replicas)
                .copied()
                .find(|node| self.links.view(*node).0 == wire::LinkState::Up),
            None => leader,
        }
    }
}
