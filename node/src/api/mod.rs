//! The API listener, which serves clients, workers and the console.
//!
//! Each service has its own module: `jobs`, `etcd` (the key-value store), `admin`, `config`, `journal`, `groups` and
//! `users`. The `call` module is the request pipeline that they share.
//!
//! The services leave decisions to the replica. They validate requests, hand them over, and convert the replies.

mod admin;
mod call;
mod certificates;
mod config;
pub(crate) mod etcd;
mod groups;
mod jobs;
mod journal;
mod state_db;
mod tails;
mod users;

use std::sync::Arc;

use raftdeck_shared::{
    client::{API_MESSAGE_BYTES_MAX, Client, FORWARD_BYTES_MAX},
    task,
    wire::{
        DESCRIPTORS, access_server::AccessServer, admin_server::AdminServer, bulk_actions_server::BulkActionsServer,
        configuration_server::ConfigurationServer, groups_server::GroupsServer, jobs_server::JobsServer,
        journal_server::JournalServer, shares_server::SharesServer,
    },
};
use tokio::{net::TcpListener, sync::watch};

pub(crate) use self::jobs::PublishedTasks;
use self::jobs::{BulkService, JobsService};
use crate::{
    access::{Gate, Tls},
    context::GroupContext,
    net::listener::{self, Services},
};

pub use self::state_db::StateDb;

/// The parts of a group that the API needs.
#[derive(Debug)]
pub(crate) struct GroupParts {
    pub(crate) context: Arc<GroupContext>,
    pub(crate) state_db: StateDb,
    pub(crate) keys: etcd::Store,
}

/// Serves the API listener and the HTTP listener, if any. Once `stop` is true, stops accepting calls and returns after
/// the last one completes.
pub(crate) async fn serve(
    listener: TcpListener,
    http: Option<TcpListener>,
    groups: Arc<[GroupParts]>,
    client: Client,
    gate: Gate,
    tls: Option<Arc<Tls>>,
    stop: watch::Receiver<bool>,
) {
    let reflection = tonic_reflection::server::Builder::configure().register_encoded_file_descriptor_set(&DESCRIPTORS);
    let reflection = reflection.build_v1().expect("the descriptors of proto/ are valid");
    let (health_reporter, health) = tonic_health::server::health_reporter();
    task::spawn(report_health(health_reporter, Arc::clone(&groups[0].context)));
    let first = &groups[0].context;
    let forwarder = jobs::start(&groups, &stop);
    if let Some(tls) = &tls {
        task::spawn(certificates::report_presented(Arc::clone(first), Arc::clone(tls), client.in_group(first.group)));
    }
    if let Some(http) = http {
        task::spawn(jobs::http::serve(http, forwarder.clone(), gate.closed_while(&first.is_removed), stop.clone()));
    }
    let bulk = BulkActionsServer::new(BulkService { forwarder: forwarder.clone(), stop: stop.clone() });
    // Each group gets its own set of routes. Cluster-wide services always use group 1.
    let stores: Arc<[etcd::Store]> = groups.iter().map(|group| group.keys.clone()).collect();
    let routes = groups.iter().map(|GroupParts { context, state_db, keys }| {
        let jobs = JobsServer::new(JobsService::new(&forwarder))
            .max_decoding_message_size(API_MESSAGE_BYTES_MAX)
            .max_encoding_message_size(API_MESSAGE_BYTES_MAX);
        let admin =
            AdminServer::new(admin::AdminService::new(Arc::clone(context), state_db.clone(), Arc::clone(&stores)))
                .max_decoding_message_size(API_MESSAGE_BYTES_MAX)
                .max_encoding_message_size(API_MESSAGE_BYTES_MAX);
        let placement =
            groups::GroupsService { context: Arc::clone(first), forwarder: forwarder.clone(), stop: stop.clone() };
        etcd::services(keys)
            .add_service(health.clone())
            .add_service(reflection.clone())
            .add_service(jobs)
            .add_service(bulk.clone())
            .add_service(ConfigurationServer::new(config::ConfigService(Arc::clone(first))))
            .add_service(SharesServer::new(jobs::SharesService(forwarder.clone())))
            .add_service(admin)
            .add_service(JournalServer::new(journal::JournalService(Arc::clone(first))))
            .add_service(AccessServer::new(users::AccessService { context: Arc::clone(first), tls: tls.clone() }))
            .add_service(GroupsServer::new(placement).max_decoding_message_size(FORWARD_BYTES_MAX))
            .prepare()
    });
    let services = Services {
        server: listener::for_clients(),
        routes: routes.collect(),
        reserved_for: "/raftdeck.v1.Admin/",
        gate,
        accepts_http1: false,
    };
    listener::serve(listener, services, stop).await;
}

/// Reports the job service as healthy whenever this node knows a leader.
async fn report_health(reporter: tonic_health::server::HealthReporter, context: Arc<GroupContext>) {
    let mut leadership = context.handle.leadership();
    loop {
        let has_leader = leadership.borrow_and_update().leader.is_some();
        if has_leader {
            reporter.set_serving::<JobsServer<JobsService>>().await;
        } else {
            reporter.set_not_serving::<JobsServer<JobsService>>().await;
        }
        if leadership.wait_for(|p| p.leader.is_some() != has_leader).await.is_err() {
            return;
        }
    }
}
