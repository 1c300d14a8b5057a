//! Starts the replica of each group.

use std::{path::PathBuf, sync::Arc};

use raftdeck_placement::{Placement, Table};
use raftdeck_raft::{GroupId, Index, Membership, Restart};
use raftdeck_replica::{
    first_table::first_table,
    group::bootstrap::Start,
    scheduler::Scheduler,
    storage::{Files, GroupFiles, LoadedLog, OpenedGroup, OpenedNode, StorageError, witnessed},
};
use raftdeck_shared::{client::Client, cluster::ClusterFile, task};
use tokio::{sync::watch, task::JoinHandle};
use tracing::{Instrument as _, Span, info, info_span};

use super::{
    NodeError,
    parts::Node,
    storage::{Storage, store_witnessed},
    unwrap_joined,
};
use crate::{
    api::{GroupParts, StateDb, etcd},
    context::{GroupContext, NodeContext},
    handle::Inbox,
    net::transport::Outbox,
    runtime::{disk::Disk, driver::Driver, log_writer::LogWriter, publisher::Publisher, setup::Setup},
    state_thread::StateThread,
};

pub(super) struct Drivers {
    pub(super) stop: watch::Sender<bool>,
    task: JoinHandle<Result<(), StorageError>>,
    data: PathBuf,
}

impl Drivers {
    /// Waits until all drivers have stopped, or until any driver fails.
    pub(super) async fn ended(&mut self) -> Result<(), NodeError> {
        unwrap_joined((&mut self.task).await).map_err(|source| NodeError::storage(&self.data, source))
    }
}

/// Starts a driver for each group. Also returns the parts of each group that the services need.
pub(super) fn start(
    node: &Node,
    storage: Storage,
    inboxes: Vec<Inbox>,
    client: &Client,
) -> Result<(Drivers, Vec<GroupParts>), NodeError> {
    let NodeContext { cluster, book, links, handles, faults, latencies, observer, .. } = &*node.context;
    let OpenedNode { log, log_store, groups } = storage.opened;
    let count = groups.len();
    let log = Arc::new(LogWriter::new(log.into(), log_store, count, Arc::clone(faults), Arc::clone(latencies)));
    let files: Arc<dyn Files> = Arc::new(storage.directory);
    // Only the drivers hold the outbox, so the peer streams close when the drivers stop.
    let outbox = Outbox::new(node.me.clone(), Arc::clone(book), Arc::clone(links), Arc::clone(handles));
    let setup = Arc::new(Setup::new(Arc::clone(&node.context)));
    setup.witnessed.send_replace(witnessed::read(&*files, setup.storage, count));
    task::spawn(store_witnessed(Arc::clone(&files), setup.storage, setup.witnessed.subscribe()));
    let stored = groups[0].machine.service().placement.clone();
    setup.publish_config(&stored);
    // With several groups, an initial member of the cluster takes each group's members from the placement table.
    let joins = node.entry.joins || groups[0].found.joins;
    let first_table = if joins || count == 1 { None } else { bootstrap_table(cluster, &stored, &groups[0].found)? };
    let startup =
        Start { node: node.entry.id, storage: setup.storage, first_table: first_table.as_ref(), stored: &stored };

    let mut drivers = Vec::new();
    let mut parts = Vec::new();
    for (group, (opened, inbox)) in GroupId::all(count).zip(groups.into_iter().zip(inboxes)) {
        let bootstrap = match count {
            1 if !joins => Membership::from_voters(cluster.founders().map(|node| node.id)),
            _ => startup.first_members(group, last_index(&opened.found) == 0),
        };
        let (scheduler, disk) = load(&setup, group, opened, bootstrap, &log, &files);
        parts.push(start_group_parts(&node.context, &disk, client));
        let publisher = Publisher::new(Arc::clone(&setup), Arc::clone(observer), Arc::clone(latencies));
        let driver =
            Driver::new(scheduler, inbox, disk, outbox.clone(), publisher, Arc::clone(faults), Arc::clone(&setup));
        drivers.push(driver);
    }
    let (stop, stops) = watch::channel(false);
    let task = task::spawn(run_drivers(drivers, log, stops));
    Ok((Drivers { stop, task, data: node.data.clone() }, parts))
}

/// Returns the placement table that an initial member bootstraps its groups from. `first` is group 1's log.
fn bootstrap_table(cluster: &ClusterFile, stored: &Placement, first: &LoadedLog) -> Result<Option<Table>, NodeError> {
    Ok(match stored.table() {
        Some(table) => Some(table.clone()), // The cluster file may no longer have enough nodes to build one.
        None if first.hard.term.0 > 0 => first_table(cluster).ok(),
        None => Some(first_table(cluster)?),
    })
}

fn last_index(found: &LoadedLog) -> u64 {
    found.start.index.0 + found.entries.len() as u64
}

/// Restores a replica from its stored log and state.
fn load(
    setup: &Setup,
    group: GroupId,
    opened: OpenedGroup,
    bootstrap: Membership,
    log: &Arc<LogWriter>,
    files: &Arc<dyn Files>,
) -> (Scheduler, Disk) {
    let context = &setup.context;
    let end = last_index(&opened.found);
    let OpenedGroup { state, mut state_store, found: LoadedLog { hard, start, entries, .. }, machine } = opened;
    let applied = Index(machine.applied());
    span(group, context.handles.len()).in_scope(|| {
        info!(
            "log loaded: term {}, snapshot index {}, last index {end}, applied index {}",
            hard.term.0, start.index, applied.0
        );
    });
    let found = Restart { hard, start, entries, applied };
    let settings = setup.settings(group, bootstrap, state_store.segments.clone());
    let mut scheduler = Scheduler::new(settings, found, machine, context.free_space.last_measurement());
    scheduler.set_witnessed(setup.witnessed.borrow()[group.position()].clone());
    state_store.cache_bytes = context.budget.cache_bytes();
    let disk = Disk {
        group,
        log: Arc::clone(log),
        directory: Arc::clone(files),
        state: StateThread::new(group, state),
        state_store,
        free_space: Arc::clone(&context.free_space),
        latencies: Arc::clone(&context.latencies),
    };
    (scheduler, disk)
}

/// Creates a group's context and starts its key-value store's background tasks.
fn start_group_parts(node: &Arc<NodeContext>, disk: &Disk, client: &Client) -> GroupParts {
    let group = disk.group;
    let state_db = StateDb {
        thread: disk.state.clone(),
        store: disk.state_store.clone(),
        files: Arc::new(GroupFiles { files: Arc::clone(&disk.directory), group }),
    };
    let handle = node.handles[group.position()].clone();
    let context = Arc::new(GroupContext { shared: Arc::clone(node), group, handle, busiest: Arc::default() });
    GroupParts { keys: etcd::start(Arc::clone(&context), client.in_group(group)), context, state_db }
}

/// Runs the drivers until all have stopped or one fails. The durable watermark is synced until after the last write.
async fn run_drivers(
    drivers: Vec<Driver>,
    log: Arc<LogWriter>,
    stop: watch::Receiver<bool>,
) -> Result<(), StorageError> {
    let count = drivers.len();
    let mut tasks = tokio::task::JoinSet::new();
    for (group, driver) in GroupId::all(count).zip(drivers) {
        tasks.spawn(driver.run(stop.clone()).instrument(span(group, count)));
    }
    let (stopped, has_stopped) = watch::channel(false);
    let drivers = async {
        while let Some(ended) = tasks.join_next().await {
            unwrap_joined(ended)?;
        }
        stopped.send_replace(true);
        Ok(())
    };
    tokio::try_join!(drivers, log.sync_watermark(has_stopped)).map(drop)
}

/// Returns a span that adds the group ID to log messages, if the node has several groups.
fn span(group: GroupId, count: usize) -> Span {
    if count > 1 { info_span!("group", id = group.0) } else { Span::none() }
}
