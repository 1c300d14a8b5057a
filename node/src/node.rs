//! Puts a node together and runs it.
//!
//! ```text
//!            clients, workers, console                other nodes
//!                     │ api                               │ peer
//!   executor ──> api::{jobs, admin} ──> driver ──> transport::{receiver, sender}
//!                                        │  ▲
//!                                   Replica (core + machine)
//!                                        │
//!                              storage: log.db, mark, state.db
//! ```

use std::{
    net::SocketAddr,
    path::PathBuf,
    sync::{Arc, Mutex, atomic::AtomicU64},
    time::{Duration, Instant},
};

use futures_util::future::BoxFuture;
use raftdeck_jobs::{Jobs, limits::LIVE_BYTES_MAX};
use raftdeck_raft::{Config, GroupId, Index, Membership, NodeId, Restart, StorageId};
use raftdeck_shared::{
    client::{Client, ClientError, Credentials},
    cluster::{Address, ClusterFile, NodeEntry},
    wire::{HealFaultsRequest, NodeStarted, NodeStopping, observation::What},
};
use thiserror::Error;
use tokio::{net::TcpListener, sync::watch};
use tracing::{debug, info};

use crate::{
    access::{Gate, Tls, audit::Audit},
    address_book::{AddressBook, look_up},
    api::{self, StateDb},
    codec::membership,
    etcd, executor,
    faults::Faults,
    free_space::{self, FreeSpace},
    group::{Replica, Retention, State},
    latency::Latencies,
    memory,
    metrics::{self, Source},
    observe::{Observer, wall_ms},
    planned_stop,
    runtime::{disk::Disk, driver::Driver, handle},
    service_manager,
    status::NodeView,
    storage::{self, Directory, Found, Identity, Opened, StorageError},
    transport::{self, Links, Me, Outbox, Receiver, UnknownStreams},
};

/// Time for a stopping node to return its jobs. The others return when their leases end.
const GIVE_BACK_MAX: Duration = Duration::from_secs(5);

/// Time for the last answers to leave, and for a busy client to learn that it must send no more. Streams of observers never
/// end by themselves.
const LAST_ANSWERS_MAX: Duration = Duration::from_millis(250);

/// Interval at which a node checks that its files still exist.
const FILES_CHECKED_EVERY: Duration = Duration::from_secs(1);

/// Shortest interval between two generations of the data directory.
const GENERATION_EVERY: Duration = Duration::from_secs(1);

/// The share of the memory that live jobs may take. The rest is for the log, messages, caches and the programs of jobs.
const LIVE_PERCENT: u64 = 40;

/// The options of a node.
#[derive(Clone, Debug)]
pub struct Options {
    /// The folder of certificates in it is relative to the folder of this process.
    pub cluster: ClusterFile,
    /// This node's entry in the cluster file.
    pub node: NodeEntry,
    /// The data directory.
    pub data: PathBuf,
}

/// Why a node cannot start or continue.
#[derive(Debug, Error)]
pub enum NodeError {
    #[error("{}: {source}", data.display())]
    Storage { data: PathBuf, source: StorageError },
    /// A listener cannot be opened, most often because its address is in use.
    #[error("{what} address {address}: {source}")]
    Bind { what: &'static str, address: String, source: std::io::Error },
    #[error("{}: entry {index} of the log was written by a newer release; run that release again", data.display())]
    NewerEntry { data: PathBuf, index: Index },
    #[error("{0}")]
    Certificate(String),
    /// The executor's client.
    #[error(transparent)]
    Client(#[from] ClientError),
}

/// Runs a node until `stop` is true.
///
/// # Errors
/// See [`NodeError`]. The caller must end the process.
pub fn run(options: Options, stop: watch::Receiver<bool>) -> BoxFuture<'static, Result<(), NodeError>> {
    // Boxed, so that everything it calls is compiled with this crate and not again with each program that runs a node.
    Box::pin(run_here(options, stop))
}

async fn run_here(options: Options, stop: watch::Receiver<bool>) -> Result<(), NodeError> {
    let started = Instant::now();
    let Options { cluster, node, data } = options;
    let cluster = Arc::new(cluster);
    // The ports come first: if one is in use, the disk is not touched.
    let api_listener = bind("api", &node.api, node.listen_api, cluster.is_remote_allowed()).await?;
    let peer_listener = bind("peer", &node.peer, node.listen_peer, cluster.is_remote_allowed()).await?;
    let metrics_listener = match node.metrics {
        Some(address) => Some(bind("metrics", &address.into(), None, cluster.is_remote_allowed()).await?),
        None => None,
    };
    let etcd_listener = match &node.etcd {
        Some(address) => Some(bind("etcd", address, node.listen_etcd, cluster.is_remote_allowed()).await?),
        None => None,
    };
    let tls = cluster.tls.as_ref().map(|tls| Tls::load(&tls.certificates, &cluster.cluster_id, node.id, &node.name));
    let tls = tls.transpose().map_err(NodeError::Certificate)?;
    let credentials = tls.as_ref().map(|tls| tls.credentials()).unwrap_or_default();
    let own_api = api_listener.local_addr().map_or_else(|_| node.api.to_string(), |address| address.to_string());
    let group = GroupId::FIRST;
    let identity = Identity { cluster_id: cluster.cluster_id.clone(), node: node.id };
    let opened = open_disk(&data, group, identity).await;
    let (directory, Opened { log, log_store, state, mut state_store, found, mut machine }) =
        opened.map_err(|source| NodeError::Storage { data: data.clone(), source })?;
    let Found { storage_id, hard, start, entries, joins } = found;
    if let Some(entry) = entries.iter().find(|entry| !Replica::can_read(entry)) {
        return Err(NodeError::NewerEntry { data, index: entry.index });
    }
    let end = start.index.0 + entries.len() as u64;
    info!("log begins after {}, ends at {end}, {}, state as of {}", start.index, hard.term, machine.applied());
    state_store.retention = Arc::new(cluster.jobs.clone());
    let live_bytes_max = memory::limit_bytes().map_or(LIVE_BYTES_MAX, |bytes| bytes / 100 * LIVE_PERCENT);
    machine.take_settings(&State { jobs: Jobs::with_live_bytes_max(live_bytes_max), ..State::default() });
    let audit = Audit::open(&data).map_err(|source| {
        let source = StorageError::Io { file: "audit log", source };
        NodeError::Storage { data: data.clone(), source }
    })?;
    let observer = Arc::new(Observer::new(node.id));
    let book = Arc::new(AddressBook::of(&cluster));
    let faults = Arc::new(Faults::new(cluster.enable_faults, node.id, Arc::clone(&book), Arc::clone(&observer)));
    let free_space = Arc::new(FreeSpace::new(&data, cluster.disk, Arc::clone(&faults), Arc::clone(&observer)));
    let latencies = Arc::new(Latencies::default());
    let disk = Disk {
        log: log.into(),
        mark: log_store.mark(),
        log_store: Arc::new(Mutex::new(log_store)),
        state: state.into(),
        state_store,
        files: Arc::new(directory.clone()),
        free_space: Arc::clone(&free_space),
        latencies: Arc::clone(&latencies),
    };
    let links = Arc::new(Links::new(Arc::clone(&faults), Arc::clone(&observer), Arc::clone(&free_space)));
    tokio::spawn(Arc::clone(&free_space).watch());
    let (handle, inbox) = handle::channel();
    tokio::spawn(advance_generations(directory.clone(), storage_id.clone(), handle.pulse()));
    let me = Me {
        cluster_id: cluster.cluster_id.clone(),
        node: node.id,
        storage_id: storage_id.clone(),
        address: book.find(node.id).expect("it is in the cluster file"),
        credentials: credentials.clone(),
    };
    let outbox = Outbox::new(group, me.clone(), Arc::clone(&book), Arc::clone(&links), handle.clone());
    let persisted = Index(machine.applied());
    let found = Restart { hard, start, entries, applied: persisted };
    let storage = membership::storage_id(&storage_id).expect("the storage makes its own ids");
    // A new member has no membership until the leader sends it one in the log.
    let joins = joins || node.joins;
    let bootstrap = if joins { Membership::default() } else { Membership::of(cluster.founders().map(|n| n.id)) };
    let retention = Retention::new(cluster.log.keep_entries, cluster.log.keep_bytes);
    let config = core_config(&cluster, node.id, storage, bootstrap);
    let replica = Replica::new(group, config, found, machine, retention);
    let state_db =
        StateDb { thread: disk.state.clone(), store: disk.state_store.clone(), files: Arc::clone(&disk.files) };
    let (stop_driver, driver_stops) = watch::channel(false);
    let watched = (Arc::clone(&observer), Arc::clone(&faults));
    let driver = Driver::new(replica, inbox, disk, outbox, watched, Arc::clone(&cluster), persisted);
    let mut driver = tokio::spawn(driver.run(driver_stops));

    let executing = Arc::new(AtomicU64::new(0));
    let view = Arc::new(NodeView {
        cluster: Arc::clone(&cluster),
        node: node.id,
        storage_id,
        started,
        observer: Arc::clone(&observer),
        book: Arc::clone(&book),
        links: Arc::clone(&links),
        faults: Arc::clone(&faults),
        free_space,
        latencies,
        audit,
        executing: Arc::clone(&executing),
        handle: handle.clone(),
        busiest: Arc::default(),
    });
    let boot_id = observer.boot_id().to_owned();
    let unknown = UnknownStreams::default();
    let report = service_manager::report(handle.pulse(), Arc::clone(&book));
    let receiver = Receiver { me, group, boot_id, book, links, handle: handle.clone(), unknown };
    let mut peer_service = tokio::spawn(transport::serve(peer_listener, tls.clone(), receiver));
    if let Some(tls) = tls.clone() {
        tokio::spawn(tls.watch());
    }
    let metrics = Source { view: Arc::clone(&view), tls: tls.clone() };
    if let Some(listener) = metrics_listener {
        tokio::spawn(metrics::serve(listener, metrics.clone()));
    }
    let (stop_api, api_stops) = watch::channel(false);
    let gate = Gate::for_clients(tls.clone(), handle.clone());
    let keys = etcd::start(Arc::clone(&view), own_client(&cluster, node.id, own_api.clone(), credentials.clone())?);
    if let Some(listener) = etcd_listener {
        tokio::spawn(etcd::serve(listener, keys.clone(), metrics, gate.clone(), api_stops.clone()));
    }
    let mut api_service = tokio::spawn(api::serve(api_listener, view, state_db, keys, gate, api_stops));
    let mut executor = tokio::spawn(executor::run(
        node.clone(),
        Arc::new(own_client(&cluster, node.id, own_api, credentials)?),
        cluster.handlers.clone(),
        cluster.executor,
        std::path::absolute(&data).unwrap_or_else(|_| data.clone()).join("work"),
        executing,
        stop.clone(),
    ));
    observer.record(What::NodeStarted(NodeStarted {}));
    info!("{} is up: api {}, peer {}, pid {}", node.name, node.api, node.peer, std::process::id());
    tokio::spawn(report);
    if let Some(etcd) = &node.etcd {
        info!("clients of etcd are served at {etcd}");
    }

    let mut stop = stop;
    tokio::select! {
        ended = &mut driver => {
            let source = match joined(ended) {
                Ok(()) => return Ok(()),
                Err(error) => error,
            };
            return Err(NodeError::Storage { data, source });
        }
        source = files_replaced(directory) => return Err(NodeError::Storage { data, source }),
        // These end only on request or by a panic.
        ended = &mut peer_service => joined(ended),
        ended = &mut api_service => joined(ended),
        ended = &mut executor => joined(ended),
        _ = stop.wait_for(|stop| *stop) => {}
    }
    observer.record(What::NodeStopping(NodeStopping {}));
    service_manager::notify("STOPPING=1");
    info!("{} stops", node.name);
    // Nothing that a fault holds up may hold up the end.
    faults.heal(&HealFaultsRequest::default());
    if !executor.is_finished() {
        let _ = tokio::time::timeout(GIVE_BACK_MAX, &mut executor).await; // The others return when their leases end.
    }
    planned_stop::hand_over(&handle).await;
    stop_api.send_replace(true);
    if !api_service.is_finished() {
        let _ = tokio::time::timeout(LAST_ANSWERS_MAX, &mut api_service).await;
    }
    stop_driver.send_replace(true);
    joined(driver.await).map_err(|source| NodeError::Storage { data, source })
}

/// The result of a task. If the task panicked, the node panics too, because it cannot work without that task.
fn joined<T>(ended: Result<T, tokio::task::JoinError>) -> T {
    ended.unwrap_or_else(|panic| std::panic::resume_unwind(panic.into_panic()))
}

/// Listens on an address, or on the one by which the node is reached.
async fn bind(
    what: &'static str,
    address: &Address,
    listen: Option<SocketAddr>,
    allow_remote: bool,
) -> Result<TcpListener, NodeError> {
    let address = listen.map_or_else(|| address.to_string(), |listen| listen.to_string());
    let listener = async { TcpListener::bind(&look_up(&address, allow_remote).await?[..]).await };
    listener.await.map_err(|source| NodeError::Bind { what, address, source })
}

fn core_config(cluster: &ClusterFile, node: NodeId, storage: StorageId, bootstrap: Membership) -> Config {
    let timing = cluster.timing;
    let ticks = |ms: u64| u32::try_from(ms.div_ceil(timing.tick_ms)).unwrap_or(u32::MAX);
    // The seeds must differ between nodes and between runs of a node, or elections would tie for ever.
    let seed = wall_ms() ^ (node.0 << 48) ^ (u64::from(std::process::id()) << 32);
    Config {
        heartbeat_ticks: ticks(timing.heartbeat_ms),
        election_ticks_min: ticks(timing.election_min_ms),
        election_ticks_max: ticks(timing.election_max_ms),
        always_wait: timing.always_wait,
        ..Config::new(node, storage, bootstrap, seed)
    }
}

/// The executor's client asks this node first: it knows the leader.
fn own_client(
    cluster: &ClusterFile,
    node: NodeId,
    api: String,
    credentials: Credentials,
) -> Result<Client, ClientError> {
    let others = cluster.nodes.iter().filter(|n| n.id != node).map(|n| n.api.to_string());
    Client::with_credentials(credentials, std::iter::once(api).chain(others))
}

async fn open_disk(
    data: &std::path::Path,
    group: GroupId,
    identity: Identity,
) -> Result<(Directory, Opened), StorageError> {
    let (directory, data) = (Directory::open(data)?, data.to_owned());
    let opening = tokio::task::spawn_blocking(move || {
        free_space::release_reserve(&data);
        let opened = storage::open(&directory, group, &identity)?;
        directory.know().map_err(|source| StorageError::Io { file: "data directory", source })?;
        Ok((directory, opened))
    });
    joined(opening.await)
}

/// Waits until an open file was removed or replaced, see [`Directory::check`].
async fn files_replaced(directory: Directory) -> StorageError {
    let mut clock = tokio::time::interval(FILES_CHECKED_EVERY);
    loop {
        clock.tick().await;
        if let Err(error) = directory.check() {
            return error;
        }
    }
}

/// Advances the generation of the data directory after its log or term has changed. Ends with the node.
async fn advance_generations(directory: Directory, storage_id: String, mut pulse: watch::Receiver<handle::Pulse>) {
    while pulse.changed().await.is_ok() {
        let (directory, storage_id) = (directory.clone(), storage_id.clone());
        let advancing = tokio::task::spawn_blocking(move || storage::advance_generation(&directory, &storage_id));
        if let Ok(Err(error)) = advancing.await {
            debug!("cannot advance the generation of the data directory: {error}");
        }
        tokio::time::sleep(GENERATION_EVERY).await;
    }
}
