//! Forwards requests from a node to a group's leader (`Groups.Forward` and `ForwardCalls`). Only nodes are allowed to
//! forward.

use std::time::Duration;

use prost::Message as _;
use tonic::{Code, Request, Status};

use super::{
    API_MESSAGE_BYTES_MAX, ClientError, ClusterCredentials, SESSION_HEADER,
    call_stream::Content,
    requester::{Deadline, Repeat, Requester},
    routes::{Purpose, Route, Routes},
};
use crate::{
    calls,
    ids::GroupId,
    wire::{self, ForwardRequest, Origin, answer::Outcome, call, forward_request::Method, groups_client::GroupsClient},
};

/// Maximum size of a forwarded message: a client's message plus the caller's identity.
pub const FORWARD_BYTES_MAX: usize = API_MESSAGE_BYTES_MAX + (1 << 20);

/// A request for a group's leader. The outcome of a read is always `Outcome::Keys`, which holds the encoded reply.
#[derive(Clone, Copy, Debug)]
pub enum Forwarded<'a> {
    /// An operation of the given caller. It is not sent again if its outcome is unknown.
    Operation(&'a call::Request, &'a Origin),
    /// A read of keys, which needs no session.
    KeysRead(&'a wire::KeysRequest),
    /// A read or an idempotent request whose reply is small enough for a stream.
    SmallRead(&'a ForwardRequest),
    /// A read or an idempotent request whose reply may be large.
    LargeRead(&'a ForwardRequest),
}

/// How a forwarded request travels.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Carrier {
    SharedStream,
    OwnRpc,
}

/// One connection to each node, for forwarded requests. Each is opened on first use.
#[derive(Debug)]
pub struct Forwarding(Routes);

impl Forwarding {
    /// # Errors
    /// The list of addresses is empty.
    pub fn new(credentials: ClusterCredentials, addresses: Vec<String>) -> Result<Forwarding, ClientError> {
        Ok(Forwarding(Routes::new(addresses, credentials, Purpose::Forwarding)?))
    }

    /// Sends a request to a group's leader, and tries the address `leader` first. Looks for the leader for up to
    /// `timeout`, and gives an attempt in flight an extra `grace` to finish.
    pub async fn send(
        &self,
        (group, leader): (GroupId, Option<&str>),
        forwarded: Forwarded<'_>,
        carrier: Carrier,
        (timeout, grace): (Duration, Duration),
    ) -> Result<Outcome, ClientError> {
        let routes = self.0.in_group(group);
        if let Some(leader) = leader {
            routes.record_leader(leader);
        }
        let is_operation = matches!(forwarded, Forwarded::Operation(..));
        let attempt = |route: Route, limit| async move {
            let outcome = match carrier {
                Carrier::SharedStream => route.forwarded.send(group, forwarded.content()).await?,
                Carrier::OwnRpc => Box::pin(call_alone(route, group, forwarded.content(), limit)).await?,
            };
            let Outcome::Failure(failure) = &outcome else { return Ok(outcome) };
            let status = calls::status(failure.clone());
            let is_not_leader =
                status.code() == Code::FailedPrecondition && !status.metadata().contains_key(SESSION_HEADER);
            // Any other failure of an operation is the leader's answer, which the caller must get unchanged.
            if is_operation && !is_not_leader { Ok(outcome) } else { Err(status) }
        };
        let repeat = if is_operation { Repeat::Forbidden } else { Repeat::Allowed };
        let deadline = Deadline::after(timeout).with_grace(grace);
        Ok(Requester::new(routes).attempt(deadline, timeout + grace, repeat, attempt).await?)
    }
}

impl Forwarded<'_> {
    fn content(self) -> Content {
        match self {
            Forwarded::Operation(request, origin) => Content::Forwarded(request.clone(), Box::new(origin.clone())),
            Forwarded::KeysRead(request) => Content::Forwarded(call::Request::Keys(request.clone()), Box::default()),
            Forwarded::SmallRead(request) | Forwarded::LargeRead(request) => Content::Read(request.clone()),
        }
    }
}

/// Sends a request in an RPC of its own. Returns the outcome that a stream would deliver.
async fn call_alone(route: Route, group: GroupId, content: Content, limit: Duration) -> Result<Outcome, Status> {
    let message = match content {
        Content::Read(read) => read,
        Content::Forwarded(request, origin) => ForwardRequest {
            group: group.0,
            origin: Some(*origin),
            method: Method::Call.into(),
            message: wire::Call { number: 0, group: group.0, request: Some(request) }.encode_to_vec().into(),
            ..ForwardRequest::default()
        },
        Content::Own(_) => unreachable!("a node forwards no call of its own"),
    };
    let is_operation = message.method() == Method::Call && !message.predict;
    let mut request = Request::new(message);
    request.set_timeout(limit);
    let mut client = GroupsClient::new(route.channel).max_decoding_message_size(FORWARD_BYTES_MAX);
    let reply = client.forward(request).await?.into_inner().message;
    if !is_operation {
        return Ok(Outcome::Keys(wire::KeysReply { reply, applied: 0 }));
    }
    let answer = wire::Answer::decode(reply).ok().and_then(|answer| answer.outcome);
    answer.ok_or_else(|| Status::unknown("an answer without an outcome"))
}
