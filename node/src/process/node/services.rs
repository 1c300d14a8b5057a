//! Starts everything that runs alongside the replicas: background tasks, listeners and the executor.

use std::sync::Arc;

use raftdeck_executor::Executor;
use raftdeck_shared::{
    client::Client,
    cluster::STAGE_QUEUE,
    task,
    wire::{MB, NodeStarted, observation::What},
    worker::StopListener,
};
use tokio::{net::TcpListener, sync::watch, task::JoinHandle};
use tracing::{info, warn};

use super::{parts::Node, storage, unwrap_joined};
use crate::{
    access::{Gate, own_user},
    api::{self, GroupParts, StateDb, etcd},
    context::{GroupContext, NodeContext},
    handle::Handle,
    net::{
        ports::Ports,
        transport::{self, Receiver, UnknownStreams},
    },
    process::{reload_socket, removal, service_manager, stage, tab},
    runtime::{config, controller, peer_backups, sampler},
    status::{
        metrics::{self, Source},
        problems,
    },
};

/// The tasks that the node cannot run without.
pub(super) struct Services {
    peers: JoinHandle<()>,
    pub(super) api: JoinHandle<()>,
    pub(super) stop_api: watch::Sender<bool>,
    pub(super) executor: JoinHandle<()>,
}

impl Services {
    /// Waits for any service to end, which only happens on request or after a panic.
    pub(super) async fn any_ended(&mut self) {
        tokio::select! {
            ended = &mut self.peers => unwrap_joined(ended),
            ended = &mut self.api => unwrap_joined(ended),
            ended = &mut self.executor => unwrap_joined(ended),
        }
    }
}

pub(super) fn start(
    node: &Node,
    groups: Vec<GroupParts>,
    ports: Ports,
    client: Client,
    stop: &watch::Receiver<bool>,
) -> Services {
    let first = Arc::clone(&groups[0].context);
    let bound = ports.to_string();
    let loopback_name = ports.loopback_name(&node.entry);
    let source =
        Source { groups: groups.iter().map(|group| Arc::clone(&group.context)).collect(), tls: node.tls.clone() };
    start_background_tasks(node, &source, groups.iter().map(|group| group.state_db.clone()).collect());

    let peers = serve_peers(node, ports.peer);
    if let Some(listener) = ports.metrics {
        task::spawn(metrics::serve(listener, source.clone()));
    }
    let (stop_api, api_stops) = watch::channel(false);
    let gate = gate_for_clients(node);
    if let Some(listener) = ports.etcd {
        let gate = gate.for_etcd().closed_while(&first.is_removed);
        task::spawn(etcd::serve(listener, groups[0].keys.clone(), source, gate, api_stops.clone()));
    }
    let api = task::spawn(api::serve(ports.api, ports.http, groups.into(), client, gate, node.tls.clone(), api_stops));
    let executor = start_executor(node, &first, stop.clone());

    announce(node, &bound);
    if let Some(name) = loopback_name {
        task::spawn(problems::check_loopback_name(Arc::clone(&node.context), name));
    }
    task::spawn(service_manager::report(first.handle.leadership(), Arc::clone(&first.book)));
    tab::follow(&first);
    if let Some(etcd) = &node.entry.etcd {
        info!("clients of etcd are served at {etcd}");
    }
    Services { peers, api, stop_api, executor }
}

/// Spawns tasks that run until the node exits. Nothing waits for them.
fn start_background_tasks(node: &Node, source: &Source, state_dbs: Vec<StateDb>) {
    let (context, groups) = (&node.context, &source.groups);
    let states = context.handles.iter().map(Handle::replica_state).collect();
    task::spawn(storage::advance_generations(node.directory.clone(), context.storage_id.clone(), states));
    task::spawn(Arc::clone(&context.free_space).watch());
    if groups.len() > 1 {
        task::spawn(controller::run(Arc::clone(&groups[0])));
    }
    task::spawn(config::follow(Arc::clone(&groups[0])));
    task::spawn(peer_backups::follow(Arc::clone(context)));
    task::spawn(sampler::run(groups.to_vec()));
    task::spawn(problems::watch(source.clone(), state_dbs, node.data.clone()));
    if let Some(tls) = node.tls.clone() {
        task::spawn(tls.watch());
    }
    task::spawn(Arc::clone(&context.reloader).follow_signals());
    reload_socket::listen(Arc::clone(&context.reloader));
    task::spawn(service_manager::feed_watchdog(Arc::clone(&context.handles)));
}

fn serve_peers(node: &Node, listener: TcpListener) -> JoinHandle<()> {
    let receiver = Receiver {
        me: node.me.clone(),
        boot_id: node.context.observer.boot_id().to_owned(),
        book: Arc::clone(&node.context.book),
        links: Arc::clone(&node.context.links),
        handles: Arc::clone(&node.context.handles),
        unknown: UnknownStreams::default(),
    };
    let gate = Gate::for_nodes(node.tls.clone(), &receiver.handles, Arc::clone(&receiver.book))
        .for_own_user(own_user::is_checked(&node.context.cluster));
    task::spawn(transport::serve(listener, gate, receiver))
}

fn gate_for_clients(node: &Node) -> Gate {
    let NodeContext { cluster, handles, book, is_removed, observer, faults, .. } = &*node.context;
    let refusals = Arc::clone(&observer.counts.refusals);
    Gate::for_clients(node.tls.clone(), handles, Arc::clone(book), is_removed.clone(), refusals)
        .for_cluster(&cluster.cluster_id)
        .for_own_user(own_user::is_checked(cluster))
        .with_faults(faults)
}

/// Starts the built-in worker. It only claims jobs while `removal` considers this node a member.
fn start_executor(node: &Node, first: &Arc<GroupContext>, mut stop: watch::Receiver<bool>) -> JoinHandle<()> {
    let (allow_claims, may_claim) = watch::channel(false);
    task::spawn(removal::follow(Arc::clone(first), allow_claims));
    let is_on_stage = stage::is_on_stage(&node.context.cluster);
    let may_claim = if is_on_stage { stage::gate_claims(first, may_claim) } else { may_claim };
    let mut settings = node.context.cluster.executor;
    if is_on_stage {
        settings.concurrency = 1;
    }
    let executor = Executor {
        name: node.entry.name.clone(),
        queues: if is_on_stage { vec![STAGE_QUEUE.into()] } else { Vec::new() },
        labels: node.entry.labels.clone(),
        // Only register if we have labels to announce. Otherwise, an idle cluster need not write to its log at all.
        registers: !node.entry.labels.is_empty(),
        client: Arc::new(node.context.door.client()),
        settings,
        file: node.context.current_file.subscribe(),
        may_claim,
        scratch: std::path::absolute(&node.data).unwrap_or_else(|_| node.data.clone()).join("work"),
        running: Arc::clone(&node.context.executing),
        unavailable: node.context.unavailable_handlers.clone(),
        on_stop: Some(observe_stops(&node.context)),
    };
    task::spawn(async move {
        if let Err(error) = executor.run(stop.clone()).await {
            warn!("this node runs no jobs: {error}");
            let _ = stop.wait_for(|stop| *stop).await; // Keep this task alive, or the node would shut down.
        }
    })
}

/// Returns a listener that tells observers of stopped attempts. A frozen node does so only once it runs again.
fn observe_stops(context: &Arc<NodeContext>) -> StopListener {
    let context = Arc::clone(context);
    Arc::new(move |stopped| {
        let context = Arc::clone(&context);
        task::spawn(async move {
            let mut changed = context.faults.changed();
            while context.faults.is_replica_paused() && changed.changed().await.is_ok() {}
            context.observer.record(What::AttemptStopped(stopped));
        });
    })
}

fn announce(Node { context, entry, .. }: &Node, bound: &str) {
    let budget = context.budget;
    context.observer.record(What::NodeStarted(NodeStarted {}));
    info!("{} is up: api {}, peer {}, pid {}", entry.name, entry.api, entry.peer, std::process::id());
    info!("it listens on {bound}");
    info!("its memory budget is {} MB, with {} MB for jobs and keys", budget.bytes / MB, budget.state_bytes / MB);
}
