//! The etcd-compatible services. They keep no durable state of their own, only the group's key-value store.
//!
//! Any node can serve them. Writes are forwarded to the leader in a way that makes them take effect only once. Every
//! handler that accesses keys starts with `Store::enter`, which identifies the sender.

mod audit;
mod auth;
mod bulky;
mod cluster;
mod compaction;
mod convert;
mod counted;
mod election;
mod errors;
mod feed;
mod forwarded;
mod gateway;
mod kv;
mod leader;
mod lease;
mod lock;
mod lock_queue;
mod login;
mod pages;
mod passwords;
mod reader;
mod shares;
mod snapshot;
mod store;
mod streams;
mod summary;
mod values;
mod watch;

use std::{sync::Arc, time::Duration};

use raftdeck_shared::{
    client::Client,
    etcd::{
        etcdserverpb::{
            auth_server::AuthServer, cluster_server::ClusterServer, kv_server::KvServer, lease_server::LeaseServer,
            maintenance_server::MaintenanceServer, watch_server::WatchServer,
        },
        v3electionpb::election_server::ElectionServer,
        v3lockpb::lock_server::LockServer,
    },
    task,
};
use tokio::{net::TcpListener, sync::watch as signal};
use tonic::service::Routes;

use crate::{
    access::Gate,
    context::GroupContext,
    net::listener::{self, Services},
    status::metrics::Source,
};

pub(crate) use self::{forwarded::serve_forwarded, store::Store};

/// The etcd version that we emulate. Kubernetes checks it before using certain features.
const VERSION: &str = "3.5.21";

/// Creates the store and starts its background tasks, which run until the node stops.
pub(crate) fn start(context: Arc<GroupContext>, client: Client) -> Store {
    let store = Store::new(context, client);
    task::spawn(feed::run(Arc::clone(&store.feed), store.handle().clone()));
    task::spawn(compaction::run(store.clone()));
    task::spawn(compaction::enable_pieces(store.clone()));
    store
}

pub(crate) fn services(store: &Store) -> Routes {
    // Leave some slack, so that a slightly oversized request gets etcd's error rather than gRPC's, as in etcd.
    let request_bytes_max = store.context.cluster.keys.request_bytes_max + (512 << 10);
    let routes = Routes::default()
        .add_service(KvServer::new(store.clone()).max_decoding_message_size(request_bytes_max))
        .add_service(WatchServer::new(store.clone()).max_decoding_message_size(request_bytes_max))
        .add_service(LeaseServer::new(store.clone()))
        .add_service(ClusterServer::new(store.clone()))
        .add_service(MaintenanceServer::new(store.clone()))
        .add_service(AuthServer::new(store.clone()).max_decoding_message_size(512 << 10))
        .add_service(LockServer::new(store.clone()))
        .add_service(ElectionServer::new(store.clone()));
    counted::layer(routes, Arc::clone(&store.context))
}

/// Serves the etcd client port, with both gRPC and JSON over HTTP. Shuts down the same way as the API listener.
pub(crate) async fn serve(
    listener: TcpListener,
    store: Store,
    metrics: Source,
    gate: Gate,
    stop: signal::Receiver<bool>,
) {
    let cluster = Arc::clone(&store.context.cluster);
    let router = gateway::add_routes(services(&store), store, metrics);
    // Without TLS, refuse requests from web pages. All calls are POSTs, so a page cannot hide its origin. We only check
    // the host name in a local cluster, since remote clients may use any name.
    let hosts = if cluster.is_remote_allowed() { None } else { Some(cluster.hosts()) };
    let router = if gate.has_tls() { router } else { raftdeck_http::browser::keep_out(router, hosts) };
    let seconds = |seconds: u32| Some(Duration::from_secs(seconds.into()));
    let services = Services {
        server: listener::for_clients()
            .http2_keepalive_interval(seconds(cluster.keys.ping_every_s))
            .http2_keepalive_timeout(seconds(cluster.keys.ping_within_s))
            .max_concurrent_streams(cluster.keys.streams_max),
        routes: vec![Routes::from(router).prepare()],
        reserved_for: "/etcdserverpb.Maintenance/",
        gate,
        accepts_http1: true,
    };
    listener::serve_up_to(cluster.keys.connections_max, listener, services, stop).await;
}
