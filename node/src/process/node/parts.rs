//! Creates the components shared by all of a node's groups and services.

use std::{path::PathBuf, sync::Arc, time::Instant};

use raftdeck_platform::{
    address_book::AddressBook,
    clock::wall_ms,
    faults::Faults,
    resources::free_space::{self, FreeSpace},
    telemetry::observer::Observer,
};
use raftdeck_replica::{
    config::ConfigSources,
    scheduler::Budget,
    storage::{Directory, RestoredFrom, StorageError},
};
use raftdeck_shared::{
    client::Credentials,
    cluster::{ClusterFile, NodeEntry},
    system,
};
use tokio::sync::watch;

use super::{NodeError, Options, storage::Storage};
use crate::{
    access::{Tls, audit_log::Audit},
    context::NodeContext,
    handle::{self, Handle, Inbox, SharedTable},
    journal::{Journal, listener::EventListener},
    last_backup::LastBackup,
    net::{
        ports::Ports,
        transport::{self, Door, Links, Me},
    },
    process::retention_scope,
    reload::Reloader,
};

/// The node's context, plus the values that are only needed for startup and shutdown.
pub(super) struct Node {
    pub(super) context: Arc<NodeContext>,
    /// This node's entry in the cluster file.
    pub(super) entry: NodeEntry,
    pub(super) data: PathBuf,
    pub(super) directory: Directory,
    pub(super) tls: Option<Arc<Tls>>,
    /// How this node introduces itself to its peers.
    pub(super) me: Me,
}

impl Node {
    /// Creates the node, along with an inbox for each group's driver.
    pub(super) fn new(
        options: Options,
        ports: &Ports,
        tls: Option<Arc<Tls>>,
        storage: &Storage,
        budget: Budget,
        started: Instant,
    ) -> Result<(Node, Vec<Inbox>), NodeError> {
        let audit = Audit::open(&options.data)
            .map_err(|source| NodeError::storage(&options.data, StorageError::Io { file: "audit log", source }))?;
        let config = watch::Sender::new(config_sources(&options, storage, &budget));
        let Options { cluster, node: entry, data, source } = options;
        let cluster = Arc::new(cluster);
        let current_file = watch::Sender::new(Arc::clone(&cluster));
        let credentials = tls.as_ref().map(|tls| tls.credentials().forwarded_by("")).unwrap_or_default();
        let book = Arc::new(AddressBook::from_file(&cluster));
        let journal = Journal::open(data.clone(), wall_ms());
        let listener = EventListener { journal: Arc::clone(&journal), book: Arc::clone(&book) };
        let observer = Arc::new(Observer::new(entry.id).with_listener(listener));
        let faults = Faults::new(cluster.enable_faults, entry.id, Arc::clone(&book), Arc::clone(&observer));
        let faults = Arc::new(faults.with_throwaway(system::is_throwaway_node()));
        let free_space = Arc::new(FreeSpace::new(&data, cluster.disk, Arc::clone(&faults), Arc::clone(&observer)));
        let links = Links::new(Arc::clone(&faults), Arc::clone(&observer), Arc::clone(&free_space), cluster.timing);
        let for_cluster = credentials.clone().for_cluster(&cluster.cluster_id);
        let addresses = api_addresses(&cluster, &entry, ports);
        let door = Door::new(entry.id, for_cluster, addresses, Arc::clone(&book), Arc::clone(&faults))?;
        let (handles, inboxes): (Vec<Handle>, _) = storage.opened.groups.iter().map(|_| handle::channel()).unzip();
        let context = Arc::new(NodeContext {
            reloader: Reloader::new(source, current_file.clone(), tls.clone(), Some(config.clone())),
            door,
            cluster,
            current_file,
            node: entry.id,
            storage_id: storage.opened.groups[0].found.storage_id.clone(),
            started,
            budget,
            config,
            observer,
            journal,
            book,
            links: Arc::new(links),
            faults,
            free_space,
            latencies: Arc::default(),
            last_backup: Arc::new(LastBackup::load(&data)),
            problems: Arc::default(),
            led_queues: Arc::default(),
            unavailable_handlers: watch::Sender::default(),
            is_removed: watch::Sender::default(),
            is_stopping: Arc::default(),
            is_draining_jobs: Arc::default(),
            audit: Arc::new(audit),
            table: SharedTable::default(),
            bootstrap_state: watch::Sender::default(),
            handles: handles.into(),
            executing: Arc::default(),
        });
        let me = introduction(&context, &storage.directory, credentials);
        context.book.record_hello(entry.id, Some(&me.address)).expect("it is in the cluster file");
        Ok((Node { context, entry, data, directory: storage.directory.clone(), tls, me }, inboxes))
    }
}

/// Returns the API addresses of all nodes, beginning with the address that this node is bound to.
fn api_addresses(cluster: &ClusterFile, entry: &NodeEntry, ports: &Ports) -> Vec<String> {
    let own = ports.api.local_addr().map_or_else(|_| entry.api.to_string(), |address| address.to_string());
    let others = cluster.nodes.iter().filter(|node| node.id != entry.id);
    std::iter::once(own).chain(others.map(|node| node.api.to_string())).collect()
}

/// Builds the initial settings from the cluster file, with a size limit for finished jobs derived from the disk's size.
fn config_sources(Options { cluster, node, data, .. }: &Options, storage: &Storage, budget: &Budget) -> ConfigSources {
    let scope = retention_scope::determine(&cluster.jobs, &storage.directory, &storage.opened.groups);
    let mut config = ConfigSources::new(Arc::new(cluster.clone()), scope);
    if let Some(usable_bytes) = free_space::usable_bytes(data, &cluster.disk) {
        let log_bytes = budget.all_logs_bytes_max();
        config.set_finished_bytes_max(ConfigSources::finished_bytes_of_disk(cluster, node, usable_bytes, log_bytes));
    }
    config
}

/// Returns the identity that this node presents to its peers.
fn introduction(context: &NodeContext, directory: &Directory, credentials: Credentials) -> Me {
    Me {
        config: context.config.clone(),
        state_bytes_max: context.budget.state_bytes,
        cluster_id: context.cluster.cluster_id.clone(),
        node: context.node,
        groups: context.handles.len() as u32,
        storage_id: context.storage_id.clone(),
        restored_from: RestoredFrom::read(directory),
        address: context.book.find(context.node).expect("it is in the cluster file"),
        credentials,
        answer_timeout: context.scaled(transport::ANSWER_TIMEOUT),
    }
}
