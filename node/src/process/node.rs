//! Assembles a node from its components and runs it.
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

mod groups;
mod parts;
mod services;
mod storage;

use std::{
    path::{Path, PathBuf},
    sync::Arc,
    time::{Duration, Instant},
};

use futures_util::future::{BoxFuture, join_all};
use raftdeck_platform::resources::memory;
use raftdeck_raft::Index;
use raftdeck_replica::storage::StorageError;
use raftdeck_shared::{
    client::ClientError,
    cluster::{ClusterFile, NodeEntry},
    cluster_time,
    wire::{HealFaultsRequest, NodeStopping, observation::What},
};
use thiserror::Error;
use tokio::sync::watch;
use tracing::info;

use self::{groups::Drivers, parts::Node, services::Services};
use super::planned_stop;
use crate::{
    access::Tls,
    net::ports::{BindError, Ports},
    reload::FileSource,
};

/// How long shutdown waits for the last responses to go out, and for busy clients to learn that they must stop sending.
/// We need a timeout because observer streams never end on their own.
const LAST_RESPONSES_TIMEOUT: Duration = Duration::from_millis(250);

#[derive(Clone, Debug)]
pub struct Options {
    /// The cluster file. Its certificate directory has been resolved relative to the working directory.
    pub cluster: ClusterFile,
    /// This node's entry in the cluster file.
    pub node: NodeEntry,
    pub data: PathBuf,
    /// Where to read the settings from on a reload.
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
    /// A client for calls to the cluster, such as the executor's, could not be created.
    #[error(transparent)]
    Client(#[from] ClientError),
}

impl NodeError {
    fn storage(data: &Path, source: StorageError) -> NodeError {
        NodeError::Storage { data: data.to_owned(), source }
    }
}

/// Runs a node until `stop` is set to true. Setting it a second time skips the grace period for running jobs.
///
/// # Errors
/// See [`NodeError`]. The caller must exit the process after an error.
pub fn run(options: Options, stop: watch::Receiver<bool>) -> BoxFuture<'static, Result<(), NodeError>> {
    // Boxing the future compiles the node once, in this crate, instead of in every program that calls this function.
    Box::pin(start_and_run(options, stop))
}

async fn start_and_run(options: Options, mut stop: watch::Receiver<bool>) -> Result<(), NodeError> {
    let started = Instant::now();
    check_handlers(&options.cluster)?;
    if options.cluster.timing.is_slow_motion() {
        super::tab::hide_log();
        if options.cluster.enable_faults {
            cluster_time::allow_control();
        }
    }

    // Bind the ports first, so that we leave the disk untouched if a port is in use.
    let ports = Ports::open(&options.cluster, &options.node).await?;
    let tls = load_tls(&options)?;
    let budget = memory::budget(&options.cluster);
    let storage = storage::open(&options, &budget).await?;
    // Start the replicas, then the services that depend on them.
    let (node, inboxes) = Node::new(options, &ports, tls, &storage, budget, started)?;
    let client = node.context.door.client();
    let (mut drivers, groups) = groups::start(&node, storage, inboxes, &client)?;
    let mut services = services::start(&node, groups, ports, client, &stop);

    // Run until we are asked to stop or a service ends. Storage failures skip the graceful shutdown.
    tokio::select! {
        ended = drivers.ended() => return ended,
        source = storage::files_replaced(&node.directory) => return Err(NodeError::storage(&node.data, source)),
        () = services.any_ended() => {}
        _ = stop.wait_for(|stop| *stop) => {}
    }
    shut_down(&node, drivers, services, stop).await
}

fn check_handlers(cluster: &ClusterFile) -> Result<(), NodeError> {
    if let Some(handler) = raftdeck_executor::unenforceable(&cluster.handlers, raftdeck_shared::system::HAS_PRLIMIT) {
        return Err(NodeError::HandlerLimits(handler.to_owned()));
    }
    Ok(())
}

fn load_tls(Options { cluster, node, .. }: &Options) -> Result<Option<Arc<Tls>>, NodeError> {
    let tls = cluster.tls.as_ref().map(|tls| Tls::load(tls, &cluster.cluster_id, node.id, &node.name));
    tls.transpose().map_err(NodeError::Certificate)
}

/// Shuts down the executor, then the API, then the drivers. Each needs the later ones to finish its work.
async fn shut_down(
    node: &Node,
    mut drivers: Drivers,
    services: Services,
    stop: watch::Receiver<bool>,
) -> Result<(), NodeError> {
    let context = &node.context;
    context.observer.record(What::NodeStopping(NodeStopping {}));
    info!("{} stops", node.entry.name);
    // Clear injected faults so that they cannot delay the shutdown.
    context.faults.heal(&HealFaultsRequest::default());
    let executor_stopped = async {
        if !services.executor.is_finished() {
            let _ = services.executor.await; // We are shutting down regardless of the result.
        }
    };
    tokio::select! {
        () = planned_stop::finish_jobs(context, executor_stopped, stop) => {}
        ended = drivers.ended() => return ended,
    }
    join_all(context.handles.iter().map(|handle| planned_stop::transfer_leadership(context, handle))).await;
    services.stop_api.send_replace(true);
    if !services.api.is_finished() {
        let _ = tokio::time::timeout(LAST_RESPONSES_TIMEOUT, services.api).await;
    }
    drivers.stop.send_replace(true);
    drivers.ended().await
}

/// Unwraps a task's result. If the task panicked, we propagate the panic, since the node cannot run without the task.
fn unwrap_joined<T>(ended: Result<T, tokio::task::JoinError>) -> T {
    ended.unwrap_or_else(|panic| std::panic::resume_unwind(panic.into_panic()))
}
