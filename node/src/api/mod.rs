//! The api listener: for clients, workers and the console.
//!
//! | file | content |
//! |---|---|
//! | `operations` | each operation on jobs: its request, its reply |
//! | `service` | what the requests to the job service share |
//! | `jobs` | the job service: operations that come as requests of their own |
//! | `calls` | operations that come as calls on a stream |
//! | `routing` | the group of a call |
//! | `fan_out`, `fan_out_claims`, `fan_out_reads` | serve a caller that names no group |
//! | `forward` | passes a request to the leader of a group, in the name of its caller |
//! | `inquiry` | what a node asks the leader of another group |
//! | `schedule_names` | keeps the names of schedules unique over all groups |
//! | `trim` | holds all groups together to `keep_finished` |
//! | `awaiting` | waits until a claim would get a job |
//! | `outbox` | sends and receives commands between groups |
//! | `reads` | one job, lists of jobs |
//! | `schedules` | operations on schedules, and their list |
//! | `keys` | operations on keys, from any node |
//! | `lookups` | operations for which the leader reads first: retries, submits with parents or a fence |
//! | `options` | submits with options: unique jobs, jobs that wait |
//! | `limits` | limits of queues, and events |
//! | `workers` | registrations and reports of workers, and their list |
//! | `dependencies` | what a job waits for, as a tree |
//! | `users` | users and their tokens |
//! | `scope` | confines a user to its sessions and queues |
//! | `admin` | status, log ranges, faults |
//! | `observe` | streams of statuses and observations |
//! | `observer_places` | shares the places for observers among clients |
//! | `membership` | members, leadership, compaction |
//! | `groups` | changes of the placement table |
//! | `backup` | a copy of the state, as a stream |
//! | `convert` | conversions between the values of the machine and those of the wire |
//! | `refusal` | the errors of all services |
//!
//! Nothing is decided here: requests are checked against the limits and handed to the replica, and its replies are
//! converted.

mod admin;
mod call;
pub(crate) mod etcd;
mod groups;
mod jobs;
mod state_db;
mod users;

use std::sync::Arc;

use raftdeck_raft::GroupId;
use raftdeck_shared::{
    client::{API_MESSAGE_BYTES_MAX, Client, FORWARD_BYTES_MAX},
    wire::{
        DESCRIPTORS, access_server::AccessServer, admin_server::AdminServer, groups_server::GroupsServer,
        jobs_server::JobsServer,
    },
};
use tokio::{net::TcpListener, sync::watch};

use self::jobs::service::JobsService;
use crate::{
    access::Gate,
    context::NodeContext,
    net::listener::{self, Services},
};

pub(crate) use self::jobs::service::Served;
pub use self::state_db::StateDb;

/// Serves the api listener. When `stop` is true, it accepts no more calls, and ends with the last one.
pub(crate) async fn serve(
    listener: TcpListener,
    groups: Arc<[Served]>,
    client: Client,
    gate: Gate,
    stop: watch::Receiver<bool>,
) {
    let reflection = tonic_reflection::server::Builder::configure().register_encoded_file_descriptor_set(&DESCRIPTORS);
    let reflection = reflection.build_v1().expect("the descriptors of proto/ are valid");
    let (health_reporter, health) = tonic_health::server::health_reporter();
    tokio::spawn(report_health(health_reporter, Arc::clone(&groups[0].view)));
    let first = JobsService::new(Arc::clone(&groups), &client);
    let service = |group| first.in_group(group).expect("the group exists");
    for group in GroupId::all(groups.len()).skip(1) {
        tokio::spawn(service(group).send_forever());
    }
    if groups.len() > 2 {
        tokio::spawn(first.clone().trim_forever());
    }
    let routes = groups.iter().map(|Served { view, state_db, keys }| {
        let jobs = JobsServer::new(service(view.group))
            .max_decoding_message_size(API_MESSAGE_BYTES_MAX)
            .max_encoding_message_size(API_MESSAGE_BYTES_MAX);
        let admin = AdminServer::new(admin::AdminService::new(Arc::clone(view), state_db.clone(), keys.clone()))
            .max_decoding_message_size(API_MESSAGE_BYTES_MAX)
            .max_encoding_message_size(API_MESSAGE_BYTES_MAX);
        etcd::services(keys)
            .add_service(health.clone())
            .add_service(reflection.clone())
            .add_service(jobs)
            .add_service(admin)
            .add_service(AccessServer::new(service(GroupId::FIRST)))
            .add_service(GroupsServer::new(service(GroupId::FIRST)).max_decoding_message_size(FORWARD_BYTES_MAX))
            .prepare()
    });
    let services = Services {
        server: listener::for_clients(),
        routes: routes.collect(),
        reserved_for: "/raftdeck.v1.Admin/",
        gate,
        takes_http1: false,
    };
    listener::serve(listener, services, stop).await;
}

/// Reports the job service as healthy while this node knows a leader.
async fn report_health(reporter: tonic_health::server::HealthReporter, view: Arc<NodeContext>) {
    let mut pulse = view.handle.pulse();
    loop {
        let has_leader = pulse.borrow_and_update().leader.is_some();
        if has_leader {
            reporter.set_serving::<JobsServer<JobsService>>().await;
        } else {
            reporter.set_not_serving::<JobsServer<JobsService>>().await;
        }
        if pulse.wait_for(|p| p.leader.is_some() != has_leader).await.is_err() {
            return;
        }
    }
}
