//! Requests to a specific node, each with a timeout.
//!
//! The client in `raftdeck_shared` follows the leader, but a command about one node must reach exactly that node and
//! fail quickly. Each request uses its own connection, so that a hung node doesn't delay other requests.

use std::time::Duration;

use raftdeck_cluster::snapshot;
use raftdeck_shared::{
    client::{self, Channel, ClusterCredentials, Dial, NotConnected},
    cluster_time,
    groups::GROUP_HEADER,
    ids::GroupId,
    wire::{self, admin_client::AdminClient},
};
use raftdeck_text::ms;
use tonic::{Code, Request, Response, Status};

pub use raftdeck_shared::client::describe as describe_status;

/// Timeout for a status probe. It is short, because the command carries on without the nodes that don't respond.
pub const STATUS_TIMEOUT: Duration = Duration::from_secs(1);

/// Timeout for a read that the command depends on. It is long enough for a busy node.
pub const READ_TIMEOUT: Duration = Duration::from_secs(10);

const FAULT_TIMEOUT: Duration = Duration::from_secs(2);

/// Timeout for compacting a log, slightly longer than the node's own timeout.
const SNAPSHOT_TIMEOUT: Duration = Duration::from_secs(6);

/// Returns a client for the admin service of the node at `api` (`HOST:PORT`). It connects on first use.
pub fn admin(credentials: &ClusterCredentials, api: &str) -> Result<AdminClient<Channel>, Status> {
    credentials.channel(api).map(client::admin).map_err(|error| Status::unauthenticated(error.to_string()))
}

pub async fn status(
    credentials: &ClusterCredentials,
    api: &str,
    timeout: Duration,
) -> Result<snapshot::Status, Status> {
    group_status(credentials, api, None, timeout).await
}

pub async fn group_status(
    credentials: &ClusterCredentials,
    api: &str,
    group: Option<GroupId>,
    timeout: Duration,
) -> Result<snapshot::Status, Status> {
    let request = for_group(Request::new(wire::StatusRequest::default()), group);
    let status =
        call_admin(credentials, api, timeout, request, |mut admin, request| async move { admin.status(request).await })
            .await?;
    Ok(status.into())
}

pub async fn record_backup(credentials: &ClusterCredentials, api: &str) -> Result<wire::RecordBackupReply, Status> {
    let request = Request::new(wire::RecordBackupRequest {});
    call_admin(credentials, api, cluster_time::real_limit(READ_TIMEOUT), request, |mut admin, request| async move {
        admin.record_backup(request).await
    })
    .await
}

pub async fn inject(
    credentials: &ClusterCredentials,
    api: &str,
    fault: wire::fault_spec::Fault,
    ttl: Duration,
    label: &str,
) -> Result<wire::Fault, Status> {
    let spec = Some(wire::FaultSpec { fault: Some(fault) });
    let request = wire::InjectFaultRequest { spec, ttl_ms: ms(ttl), label: label.to_owned() };
    let request = Request::new(request);
    call_admin(credentials, api, FAULT_TIMEOUT, request, |mut admin, request| async move {
        admin.inject_fault(request).await
    })
    .await
}

pub async fn set_clock(
    credentials: &ClusterCredentials,
    api: &str,
    setting: wire::ClusterClock,
) -> Result<wire::SetClockReply, Status> {
    let request = Request::new(setting);
    call_admin(
        credentials,
        api,
        FAULT_TIMEOUT,
        request,
        |mut admin, request| async move { admin.set_clock(request).await },
    )
    .await
}

/// Heals the given faults on a node, or all its faults if `ids` is empty.
pub async fn heal(credentials: &ClusterCredentials, api: &str, ids: Vec<u64>) -> Result<wire::HealFaultsReply, Status> {
    let request = Request::new(wire::HealFaultsRequest { ids, peers: Vec::new() });
    call_admin(credentials, api, FAULT_TIMEOUT, request, |mut admin, request| async move {
        admin.heal_faults(request).await
    })
    .await
}

/// Makes a node read its cluster file and its certificates again.
pub async fn reload(credentials: &ClusterCredentials, api: &str) -> Result<wire::ReloadReply, Status> {
    let request = Request::new(wire::ReloadRequest {});
    call_admin(credentials, api, cluster_time::real_limit(READ_TIMEOUT), request, |mut admin, request| async move {
        admin.reload(request).await
    })
    .await
}

/// Compacts the log of a node as far as possible.
pub async fn snapshot(
    credentials: &ClusterCredentials,
    api: &str,
    group: Option<GroupId>,
) -> Result<wire::SnapshotReply, Status> {
    let request = for_group(Request::new(wire::SnapshotRequest {}), group);
    call_admin(credentials, api, cluster_time::real_limit(SNAPSHOT_TIMEOUT), request, |mut admin, request| async move {
        admin.snapshot(request).await
    })
    .await
}

/// Returns true if the node received the request and rejected it, so that its error message is the final answer.
pub fn refused(status: &Status) -> bool {
    matches!(
        status.code(),
        Code::PermissionDenied
            | Code::InvalidArgument
            | Code::FailedPrecondition
            | Code::Unimplemented
            | Code::NotFound
            | Code::Aborted
            | Code::Unauthenticated
    )
}

/// Addresses a request to the given group, if any.
pub fn for_group<T>(mut request: Request<T>, group: Option<GroupId>) -> Request<T> {
    if let Some(group) = group {
        request.metadata_mut().insert(GROUP_HEADER, group.0.into());
    }
    request
}

/// Connects and makes one call. `timeout` applies to each step separately, and grows with the round-trip time.
async fn call_admin<M, T, F: Future<Output = Result<Response<T>, Status>>>(
    credentials: &ClusterCredentials,
    api: &str,
    timeout: Duration,
    mut request: Request<M>,
    call: impl FnOnce(AdminClient<Channel>, Request<M>) -> F,
) -> Result<T, Status> {
    let dial = Dial::within(timeout);
    let (channel, round_trip) = credentials.connect(api, dial).await?;
    let limit = dial.limit(round_trip.unwrap_or_default());
    request.set_timeout(limit);
    match tokio::time::timeout(limit, call(client::admin(channel), request)).await {
        Ok(reply) => reply.map(Response::into_inner),
        Err(_) => Err(Status::deadline_exceeded(NotConnected::silent(limit).detail)),
    }
}
