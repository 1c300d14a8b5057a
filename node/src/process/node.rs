//! Puts a node together and runs it.
//!
//! ```text
//!            clients, workers, console                other nodes
//!                     │ api                               │ peer
//!   executor ──> api::{jobs, admin} ──> driver ──> transport::{receiver, sender}
//!                                        │  ▲
//!                                Scheduler (with the replica)
//!                                        │
//!                              storage: log.db, mark, state.db
//! ```

use std::{
    path::PathBuf,
    sync::{Arc, atomic::AtomicU64},
    time::{Duration, Instant},
};

use futures_util::future::{BoxFuture, join_all, select_all};
use raftdeck_executor::Executor;
use raftdeck_platform::{
    address_book::AddressBook,
    clock::wall_ms,
    cluster_time,
    faults::Faults,
    resources::{
        free_space::{self, FreeSpace},
        memory::{self, Taken},
    },
    telemetry::observer::Observer,
};
use raftdeck_raft::{GroupId, Index, Membership, NodeId, Restart};
use raftdeck_replica::{
    codec::membership,
    config::ConfigSources,
    first_table,
    group::{Replica, bootstrap::Start},
    scheduler::Scheduler,
    storage::{self, Directory, Files, Found, GroupFiles, Identity, OpenedGroup, OpenedNode, StorageError},
};
use raftdeck_shared::{
    client::{Client, ClientError, ClusterCredentials},
    cluster::{ClusterFile, NodeEntry},
    task,
    wire::{HealFaultsRequest, MB, NodeStarted, NodeStopping, observation::What},
};
use thiserror::Error;
use tokio::sync::watch;
use tracing::{Instrument as _, Span, debug, info, info_span, warn};

use super::{planned_stop, reload_socket, removal, retention_scope, service_manager, tab};
use crate::{
    access::{Gate, Tls, audit_log::Audit},
    api::{self, GroupParts, StateDb, etcd},
    context::NodeContext,
    handle::{self, Handle, Inbox, SharedTable},
    journal::{Journal, gaps::Gaps, listener::EventListener},
    net::{
        ports::{BindError, Ports},
        transport::{self, Links, Me, Outbox, Receiver, UnknownStreams},
    },
    reload::{FileSource, Reloader},
    runtime::{
        controller, disk::Disk, driver::Driver, log_writer::LogWriter, publisher::Publisher, sampler, setup::Setup,
        state_thread::StateThread,
    },
    status::{
        last_backup::{self, LastBackup},
        metrics::{self, Source},
        problems,
    },
};

/// Time for the last answers to leave, and for a busy client to learn that it must send no more. Streams of observers never
/// end by themselves.
const LAST_ANSWERS_MAX: Duration = Duration::from_millis(250);

/// Interval at which a node checks that its files still exist.
const FILES_CHECKED_EVERY: Duration = Duration::from_secs(1);

/// Shortest interval between two generations of the data directory.
const GENERATION_EVERY: Duration = Duration::from_secs(1);

/// The options of a node.
#[derive(Clone, Debug)]
pub struct Options {
    /// The folder of certificates in it is relative to the folder of this process.
    pub cluster: ClusterFile,
    /// This node's entry in the cluster file.
    pub node: NodeEntry,
    /// The data directory.
    pub data: PathBuf,
    /// What a reload reads.
    pub source: FileSource,
}

/// Why a node cannot start or continue.
#[derive(Debug, Error)]
pub enum NodeError {
    #[error("{}: {source}", data.display())]
    Storage { data: PathBuf, source: StorageError },
    #[error(transparent)]
    Bind(#[from] BindError),
    #[error("{}: entry {index} of the log was written by a newer release; run that release again", data.display())]
    NewerEntry { data: PathBuf, index: Index },
    #[error("{0}")]
    Certificate(String),
    #[error("handler {0}: limits need prlimit, which only Linux has; remove them, or set them in its command")]
    HandlerLimits(String),
    #[error("groups: {0}")]
    Placement(#[from] raftdeck_placement::Refusal),
    /// The executor's client.
    #[error(transparent)]
    Client(#[from] ClientError),
}

/// Runs a node until `stop` is true. If it is set once more, running jobs get no time to finish.
///
/// # Errors
/// See [`NodeError`]. The caller must end the process.
pub fn run(options: Options, stop: watch::Receiver<bool>) -> BoxFuture<'static, Result<(), NodeError>> {
    // Boxed, so that everything it calls is compiled with this crate and not again with each program that runs a node.
    Box::pin(run_here(options, stop))
}

async fn run_here(options: Options, stop: watch::Receiver<bool>) -> Result<(), NodeError> {
    let started = Instant::now();
    let Options { cluster, node, data, source } = options;
    if let Some(handler) = raftdeck_executor::unenforceable(&cluster.handlers, raftdeck_shared::system::HAS_PRLIMIT) {
        return Err(NodeError::HandlerLimits(handler.to_owned()));
    }
    for (name, handler) in &cluster.handlers {
        if let Some(url_warning) = raftdeck_executor::url_warning(handler) {
            warn!("handler {name}: {url_warning}");
        }
    }
    if cluster.enable_faults && cluster.timing.is_slow_motion() {
        cluster_time::allow_control();
    }
    let cluster = Arc::new(cluster);
    // The ports come first: if one is in use, the disk is not touched.
    let ports = Ports::open(&cluster, &node).await?;
    let (bound, loopback_name) = (ports.to_string(), ports.loopback_name(&node));
    let Ports { api: api_listener, peer: peer_listener, metrics: metrics_listener, etcd: etcd_listener, http } = ports;
    let tls = cluster.tls.as_ref().map(|tls| Tls::load(tls, &cluster.cluster_id, node.id, &node.name));
    let tls = tls.transpose().map_err(NodeError::Certificate)?;
    let credentials = tls.as_ref().map(|tls| tls.credentials().forwarded_by("")).unwrap_or_default();
    let own_api = api_listener.local_addr().map_or_else(|_| node.api.to_string(), |address| address.to_string());
    let identity = Identity { cluster_id: cluster.cluster_id.clone(), node: node.id };
    let budget = memory::budget(&cluster);
    let opened = open_disk(&data, cluster.groups.count, identity, budget.log_bytes_max()).await;
    let (directory, opened) = opened.map_err(|source| NodeError::Storage { data: data.clone(), source })?;
    if let Some(entry) =
        opened.groups.iter().flat_map(|group| &group.found.entries).find(|entry| !Replica::can_read(entry))
    {
        return Err(NodeError::NewerEntry { data, index: entry.index });
    }
    let storage_id = opened.groups[0].found.storage_id.clone();
    let audit = Audit::open(&data).map_err(|source| {
        let source = StorageError::Io { file: "audit log", source };
        NodeError::Storage { data: data.clone(), source }
    })?;
    let book = Arc::new(AddressBook::of(&cluster));
    let journal = Journal::open(data.clone(), wall_ms());
    let listener = EventListener { journal: Arc::clone(&journal), book: Arc::clone(&book) };
    let observer = Arc::new(Observer::new(node.id).with_listener(listener));
    let faults = Arc::new(Faults::new(cluster.enable_faults, node.id, Arc::clone(&book), Arc::clone(&observer)));
    let free_space = Arc::new(FreeSpace::new(&data, cluster.disk, Arc::clone(&faults), Arc::clone(&observer)));
    let links =
        Arc::new(Links::new(Arc::clone(&faults), Arc::clone(&observer), Arc::clone(&free_space), cluster.timing));
    task::spawn(Arc::clone(&free_space).watch());
    let (handles, inboxes): (Vec<Handle>, Vec<Inbox>) = opened.groups.iter().map(|_| handle::channel()).unzip();
    let (handle, handles) = (handles[0].clone(), Arc::<[Handle]>::from(handles));
    task::spawn(advance_generations(
        directory.clone(),
        storage_id.clone(),
        handles.iter().map(Handle::replica_state).collect(),
    ));
    let scope = retention_scope::of_data(&cluster.jobs, &directory, &opened.groups);
    let mut config = ConfigSources::new(Arc::clone(&cluster), scope);
    if let Some(usable_bytes) = free_space::usable_bytes(&data, &cluster.disk) {
        let log_bytes = budget.all_logs_bytes_max();
        config.set_finished_bytes_max(ConfigSources::finished_bytes_of_disk(&cluster, &node, usable_bytes, log_bytes));
    }
    let config = watch::Sender::new(config);
    let me = Me {
        config: config.clone(),
        state_bytes_max: budget.state_bytes,
        cluster_id: cluster.cluster_id.clone(),
        node: node.id,
        groups: handles.len() as u32,
        storage_id: storage_id.clone(),
        restored_from: storage::RestoredFrom::read(&directory),
        address: book.find(node.id).expect("it is in the cluster file"),
        credentials: credentials.clone(),
        answer_timeout: cluster.timing.stretch(transport::ANSWER_TIMEOUT),
    };
    book.heard(node.id, Some(&me.address)).expect("it is in the cluster file");
    let outbox = Outbox::new(me.clone(), Arc::clone(&book), Arc::clone(&links), Arc::clone(&handles));
    let executing = Arc::new(AtomicU64::new(0));
    let current_file = watch::Sender::new(Arc::clone(&cluster));
    let context = Arc::new(NodeContext {
        cluster: Arc::clone(&cluster),
        current_file: current_file.clone(),
        node: node.id,
        storage_id,
        started,
        budget,
        config: config.clone(),
        observer: Arc::clone(&observer),
        journal,
        book: Arc::clone(&book),
        links: Arc::clone(&links),
        faults: Arc::clone(&faults),
        free_space,
        latencies: Arc::default(),
        last_backup: Arc::new(LastBackup::load(&data)),
        problems: Arc::default(),
        led_queues: Arc::default(),
        unavailable_handlers: watch::Sender::default(),
        reloader: Reloader::new(source, current_file, tls.clone(), Some(config)),
        is_removed: watch::Sender::default(),
        is_stopping: Arc::default(),
        finishes_jobs: Arc::default(),
        credentials: credentials.for_cluster(&cluster.cluster_id),
        audit: Arc::new(audit),
        table: SharedTable::default(),
        standing: watch::Sender::default(),
        handles: Arc::clone(&handles),
        group: GroupId::FIRST,
        executing: Arc::clone(&executing),
        handle: handle.clone(),
        busiest: Arc::default(),
    });
    let client = own_client(&cluster, node.id, own_api.clone(), &context.credentials)?;
    let OpenedNode { log, log_store, groups } = opened;
    let log = Arc::new(LogWriter::new(
        log.into(),
        log_store,
        groups.len(),
        Arc::clone(&faults),
        Arc::clone(&context.latencies),
    ));
    let (drivers, groups) =
        assemble_groups(&context, (&directory, &log, groups), inboxes, &outbox, &client, node.joins)?;
    let (stop_driver, driver_stops) = watch::channel(false);
    let mut driver = task::spawn(run_drivers(drivers, log, driver_stops));
    drop(outbox); // The streams to the peers end with the drivers.
    if groups.len() > 1 {
        task::spawn(controller::run(Arc::clone(&context)));
    }
    task::spawn(crate::runtime::config::follow(Arc::clone(&context)));
    task::spawn(last_backup::follow_peers(Arc::clone(&context)));
    task::spawn(sampler::run(groups.iter().map(|group| Arc::clone(&group.context)).collect()));
    let boot_id = observer.boot_id().to_owned();
    let unknown = UnknownStreams::default();
    let report = service_manager::report(handle.leadership(), Arc::clone(&book));
    let receiver = Receiver { me, boot_id, book, links, handles: Arc::clone(&handles), unknown };
    let mut peer_service = task::spawn(transport::serve(peer_listener, tls.clone(), receiver));
    if let Some(tls) = tls.clone() {
        task::spawn(tls.watch());
    }
    let metrics = Source { groups: groups.iter().map(|group| Arc::clone(&group.context)).collect(), tls: tls.clone() };
    task::spawn(problems::watch(metrics.clone(), data.clone()));
    if let Some(listener) = metrics_listener {
        task::spawn(metrics::serve(listener, metrics.clone()));
    }
    let (stop_api, api_stops) = watch::channel(false);
    let refusals = Arc::clone(&observer.counts.refusals);
    let gate =
        Gate::for_clients(tls.clone(), &handles, Arc::clone(&context.book), context.is_removed.clone(), refusals)
            .of_cluster(&cluster.cluster_id);
    if let Some(listener) = etcd_listener {
        let gate = gate.for_etcd().closed_while(&context.is_removed);
        task::spawn(etcd::serve(listener, groups[0].keys.clone(), metrics, gate, api_stops.clone()));
    }
    let mut api_service = task::spawn(api::serve(api_listener, http, groups.into(), client, gate, tls, api_stops));
    let (allow_claims, may_claim) = watch::channel(false);
    task::spawn(removal::follow(Arc::clone(&context), allow_claims));
    task::spawn(Arc::clone(&context.reloader).follow_signals());
    reload_socket::listen(Arc::clone(&context.reloader));
    task::spawn(service_manager::feed_watchdog(Arc::clone(&handles)));
    let executor = Executor {
        name: node.name.clone(),
        labels: node.labels.clone(),
        // Only labels need a registration. Without one, an idle cluster writes nothing to its log.
        registers: !node.labels.is_empty(),
        client: Arc::new(own_client(&cluster, node.id, own_api, &context.credentials)?),
        settings: cluster.executor,
        file: context.current_file.subscribe(),
        may_claim,
        scratch: std::path::absolute(&data).unwrap_or_else(|_| data.clone()).join("work"),
        running: executing,
        unavailable: context.unavailable_handlers.clone(),
    };
    let mut executor = task::spawn(run_executor(executor, stop.clone()));
    observer.record(What::NodeStarted(NodeStarted {}));
    info!("{} is up: api {}, peer {}, pid {}", node.name, node.api, node.peer, std::process::id());
    info!("it listens on {bound}");
    info!("its memory budget is {} MB, with {} MB for jobs and keys", budget.bytes / MB, budget.state_bytes / MB);
    if let Some(name) = loopback_name {
        task::spawn(problems::check_loopback_name(Arc::clone(&context), name));
    }
    task::spawn(report);
    tab::follow(&context);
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
    info!("{} stops", node.name);
    // Nothing that a fault holds up may hold up the end.
    faults.heal(&HealFaultsRequest::default());
    let executed = async {
        if !executor.is_finished() {
            let _ = executor.await; // The node ends anyway.
        }
    };
    tokio::select! {
        () = planned_stop::finish_jobs(&context, executed, stop) => {}
        ended = &mut driver => return joined(ended).map_err(|source| NodeError::Storage { data, source }),
    }
    join_all(handles.iter().map(|handle| planned_stop::hand_over(&context, handle))).await;
    stop_api.send_replace(true);
    if !api_service.is_finished() {
        let _ = tokio::time::timeout(LAST_ANSWERS_MAX, &mut api_service).await;
    }
    stop_driver.send_replace(true);
    joined(driver.await).map_err(|source| NodeError::Storage { data, source })
}

async fn run_executor(executor: Executor, mut stop: watch::Receiver<bool>) {
    if let Err(error) = executor.run(stop.clone()).await {
        warn!("this node runs no jobs: {error}");
        let _ = stop.wait_for(|stop| *stop).await; // The node ends when its executor does.
    }
}

/// Makes the driver of each group, and what the api needs of it. `joins`: the cluster file says that this node is no founder.
fn assemble_groups(
    context: &NodeContext,
    (directory, log, groups): (&Directory, &Arc<LogWriter>, Vec<OpenedGroup>),
    inboxes: Vec<Inbox>,
    outbox: &Outbox,
    client: &Client,
    joins: bool,
) -> Result<(Vec<Driver>, Vec<GroupParts>), NodeError> {
    let NodeContext { cluster, faults, latencies, .. } = context;
    let (count, joins) = (groups.len(), joins || groups[0].found.joins);
    let storage = membership::storage_id(&context.storage_id).expect("the storage makes its own ids");
    let (node, started, standing) = (context.node, context.started.into(), context.standing.clone());
    let (budget, taken) = (context.budget, Taken::new(count));
    let setup = Arc::new(Setup {
        cluster: Arc::clone(cluster),
        node,
        storage,
        started,
        budget,
        taken,
        snapshot_gate: Default::default(),
        config: context.config.clone(),
        book: Arc::clone(&context.book),
        table: context.table.clone(),
        standing,
    });
    let directory: Arc<dyn Files> = Arc::new(directory.clone());
    let stored = groups[0].machine.service().placement.clone();
    setup.publish_config(&stored);
    let first_table = match stored.table() {
        _ if joins || count == 1 => None,
        Some(table) => Some(table.clone()), // The nodes of the cluster file may no longer suffice for one.
        None if groups[0].found.hard.term.0 > 0 => first_table::first_table(cluster).ok(),
        None => Some(first_table::first_table(cluster)?),
    };
    let beginning = Start { node, storage, first_table: first_table.as_ref(), stored: &stored };
    let assemble = |(group, (opened, inbox)): (GroupId, (OpenedGroup, Inbox))| {
        let OpenedGroup { state, mut state_store, found: Found { hard, start, entries, .. }, machine } = opened;
        let (end, applied) = (start.index.0 + entries.len() as u64, Index(machine.applied()));
        span(group, count).in_scope(|| {
            info!(
                "log loaded: term {}, snapshot index {}, last index {end}, applied index {}",
                hard.term.0, start.index, applied.0
            );
        });
        let bootstrap = match count {
            1 if !joins => Membership::of(cluster.founders().map(|node| node.id)),
            _ => beginning.first_members(group, end == 0),
        };
        let found = Restart { hard, start, entries, applied };
        let scheduler = Scheduler::new(setup.settings(group, bootstrap), found, machine, context.free_space.now());
        state_store.cache_bytes = context.budget.cache_bytes();
        let disk = Disk {
            group,
            log: Arc::clone(log),
            directory: Arc::clone(&directory),
            state: StateThread::new(group, state),
            state_store,
            free_space: Arc::clone(&context.free_space),
            latencies: Arc::clone(latencies),
        };
        let state_db = StateDb {
            thread: disk.state.clone(),
            store: disk.state_store.clone(),
            files: Arc::new(GroupFiles { files: Arc::clone(&directory), group }),
        };
        let gaps = Gaps::new(Arc::clone(&context.journal), cluster.timing);
        let publisher = Publisher::new(Arc::clone(&setup), Arc::clone(&context.observer), Arc::clone(latencies), gaps);
        let driver =
            Driver::new(scheduler, inbox, disk, outbox.clone(), publisher, Arc::clone(faults), Arc::clone(&setup));
        let handle = context.handles[group.position()].clone();
        let context = Arc::new(NodeContext { group, handle, busiest: Arc::default(), ..context.clone() });
        (driver, GroupParts { keys: etcd::start(Arc::clone(&context), client.in_group(group)), context, state_db })
    };
    Ok(GroupId::all(count).zip(groups.into_iter().zip(inboxes)).map(assemble).unzip())
}

/// Runs each driver as a task, until all have stopped or one fails. The mark is synced until after their last write.
async fn run_drivers(
    drivers: Vec<Driver>,
    log: Arc<LogWriter>,
    stop: watch::Receiver<bool>,
) -> Result<(), StorageError> {
    let (count, mut tasks) = (drivers.len(), tokio::task::JoinSet::new());
    for (group, driver) in GroupId::all(count).zip(drivers) {
        tasks.spawn(driver.run(stop.clone()).instrument(span(group, count)));
    }
    let (stopped, has_stopped) = watch::channel(false);
    let drivers = async {
        while let Some(ended) = tasks.join_next().await {
            joined(ended)?;
        }
        stopped.send_replace(true);
        Ok(())
    };
    tokio::try_join!(drivers, log.sync_mark(has_stopped)).map(drop)
}

/// Names the group in the node's own log, if there are several.
fn span(group: GroupId, count: usize) -> Span {
    if count > 1 { info_span!("group", id = group.0) } else { Span::none() }
}

/// The result of a task. If the task panicked, the node panics too, because it cannot work without that task.
fn joined<T>(ended: Result<T, tokio::task::JoinError>) -> T {
    ended.unwrap_or_else(|panic| std::panic::resume_unwind(panic.into_panic()))
}

/// The executor's client asks this node first: it knows the leader.
fn own_client(
    cluster: &ClusterFile,
    node: NodeId,
    api: String,
    credentials: &ClusterCredentials,
) -> Result<Client, ClientError> {
    let others = cluster.nodes.iter().filter(|n| n.id != node).map(|n| n.api.to_string());
    credentials.client(std::iter::once(api).chain(others))
}

async fn open_disk(
    data: &std::path::Path,
    groups: usize,
    identity: Identity,
    log_bytes: usize,
) -> Result<(Directory, OpenedNode), StorageError> {
    let (directory, data) = (Directory::open(data)?, data.to_owned());
    let opening = task::spawn_blocking(move || {
        free_space::release_reserve(&data);
        let opened = storage::open_with_budget(&directory, groups, &identity, log_bytes)?;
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
async fn advance_generations(
    directory: Directory,
    storage_id: String,
    mut pulses: Vec<watch::Receiver<handle::ReplicaState>>,
) {
    while select_all(pulses.iter_mut().map(|replica_state| Box::pin(replica_state.changed()))).await.0.is_ok() {
        pulses.iter_mut().for_each(watch::Receiver::mark_unchanged);
        let (directory, storage_id) = (directory.clone(), storage_id.clone());
        let advancing = task::spawn_blocking(move || storage::advance_generation(&directory, &storage_id));
        if let Ok(Err(error)) = advancing.await {
            debug!("cannot advance the generation of the data directory: {error}");
        }
        tokio::time::sleep(GENERATION_EVERY).await;
    }
}
