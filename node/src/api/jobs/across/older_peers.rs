//! Compatibility with nodes that run older releases, for rolling upgrades.

use std::time::Duration;

use prost::Message as _;
use raftdeck_cross_group::{
    Host as _, Kind, PeerError,
    requests::{Receive, misaddressed},
    serve,
};
use raftdeck_jobs::{JobId, OutboxBatch};
use raftdeck_raft::GroupId;
use raftdeck_shared::{
    client::{ClientError, Revived},
    wire::{self, forward_request::Method},
};
use raftdeck_state_machine::{Feature, LogFormat, decode};
use tonic::{Code, Status};

use super::{
    encoding::pack,
    forward::{Forwarder, not_done},
};
use crate::{
    access::Caller,
    api::call::{
        WRITE_TIMEOUT,
        peer_error::{from_status, to_status},
    },
};

/// The log format of the first release with peer requests. Older releases do not have the RPC at all.
const PEER_REQUESTS_SINCE: LogFormat = LogFormat(4);

/// Returns the log format that every node supports. That is group 1's format, since all nodes are members of it.
fn cluster_format(forwarder: &Forwarder) -> LogFormat {
    forwarder.router.first().handle().replica_state().borrow().format
}

/// Recognises errors that mean the leader is too old for a request introduced in format `since`. Releases 0.3.0 and
/// 0.4.0 report an unknown request kind as an invalid argument.
pub(super) fn classify(forwarder: &Forwarder, group: GroupId, since: LogFormat, status: Status) -> PeerError {
    // The leader can only be too old if the request is newer than the format that all nodes support.
    let may_be_unknown = since > cluster_format(forwarder).max(PEER_REQUESTS_SINCE);
    match status.code() {
        Code::InvalidArgument | Code::Unimplemented if may_be_unknown => from_status(older_leader(group)),
        _ => from_status(status),
    }
}

pub(crate) fn older_leader(group: GroupId) -> Status {
    Status::unimplemented(format!("the leader of group {} runs a release without queries; upgrade it first", group.0))
}

/// Builds a prediction request. Older releases would ignore `predict` and execute the call, so they get a wrapped form.
pub(super) fn prediction(
    forwarder: &Forwarder,
    group: GroupId,
    caller: &Caller,
    call: &wire::Call,
) -> wire::ForwardRequest {
    if cluster_format(forwarder).has(Feature::Predictions) {
        return wire::ForwardRequest { predict: true, ..forwarder.request(group, Some(caller), Method::Call, call) };
    }
    forwarder.request(group, Some(caller), Method::Inquiry, &pack(&(Kind::WrappedPrediction, call.encode_to_vec())))
}

/// Sends a batch in the 0.2.0 format, which has no support for results or events.
pub(super) async fn deliver(
    forwarder: &Forwarder,
    to: GroupId,
    batch: &OutboxBatch,
    refusal: PeerError,
    timeout: Duration,
) -> Result<(), PeerError> {
    let (OutboxBatch::Commands(messages) | OutboxBatch::Reminders(messages) | OutboxBatch::Results(messages, _)) =
        batch
    else {
        return Err(refusal);
    };
    let request = wire::DeliverRequest { messages: pack(messages).into() };
    forwarder
        .client_of(to, None)
        .deliver(request, forwarder.scaled(timeout))
        .await
        .map_err(not_done)
        .map_err(from_status)
}

/// Receives a batch sent by [`deliver`].
pub(crate) async fn receive(forwarder: &Forwarder, request: &wire::DeliverRequest) -> Result<(), Status> {
    let messages = decode(&request.messages).map_err(|error| Status::invalid_argument(error.to_string()))?;
    let batch = OutboxBatch::Commands(messages);
    let to = batch.to(forwarder.router.count() as u64).ok_or_else(|| to_status(misaddressed()))?;
    serve(forwarder, GroupId(to), None, Receive(batch)).await.map_err(to_status)
}

/// Retries dependents the way that older clients do, without the dependents index.
pub(super) async fn retry_dependents(
    forwarder: &Forwarder,
    caller: &Caller,
    parents: &[JobId],
) -> Result<Revived, Status> {
    let retry = |request| async move {
        let reply = forwarder.retry(request, caller).await;
        reply.map_err(|status| ClientError::Refused { code: status.code(), message: status.message().to_owned() })
    };
    forwarder
        .client_for(caller)
        .retry_dependents_with(parents, forwarder.scaled(WRITE_TIMEOUT), retry)
        .await
        .map_err(not_done)
}
