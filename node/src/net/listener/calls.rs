//! Authorises and counts the calls on a connection, and refuses calls when there is no free slot.

use std::{
    convert::Infallible,
    sync::Arc,
    task::{Context, Poll},
};

use futures_util::future::BoxFuture;
use raftdeck_platform::faults::{Direction, FarEnd};
use raftdeck_shared::{groups::GROUP_HEADER, ids::GroupId};
use tonic::{
    Code, Status,
    body::Body,
    codegen::{
        Body as _, Service,
        http::{
            HeaderValue, Request, Response, Version,
            header::{CONNECTION, CONTENT_TYPE},
        },
    },
    service::Routes,
};

use super::{
    body::{ReplyBody, RequestBody, truncate_status},
    party::party_of,
    slots::Slot,
};
use crate::access::{Caller, Gate};

/// If a user's permissions change during a call, we normally withhold the response. This call is exempt, since it may
/// have made that change itself.
const CHANGE_USER: &str = "/raftdeck.v1.Access/ChangeUser";

/// The calls that wait for a job. If the token expires during such a call, we know that the call had no effect and can
/// refuse it outright. For any other call, the outcome is unknown.
const CLAIMS: [&str; 3] = ["/raftdeck.v1.Jobs/Claim", "/raftdeck.v1.Jobs/AwaitJobs", "/v1/claims"];

/// Wraps the services for a single connection.
#[derive(Clone, Debug)]
pub(super) struct ConnectionService {
    pub(super) routes: Vec<Routes>,
    pub(super) slot: Arc<Slot>,
    pub(super) caller: Caller,
    /// See [`super::Services::reserved_for`].
    pub(super) reserved_for: &'static str,
    pub(super) gate: Arc<Gate>,
    /// `None` if no faults apply to this listener.
    pub(super) far_end: Option<FarEnd>,
}

impl Service<Request<Body>> for ConnectionService {
    type Response = Response<ReplyBody>;
    type Error = Infallible;
    type Future = BoxFuture<'static, Result<Self::Response, Infallible>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(())) // Routes are always ready.
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        // We had to read this call to learn who makes it. If a fault should have held the call, it waits here.
        if let Some(far_end) = &self.far_end {
            let party = party_of(&request);
            far_end.identify(party);
            if far_end.faults().holds(Direction::In, party) {
                let faults = Arc::clone(far_end.faults());
                let mut service = self.clone();
                return Box::pin(async move {
                    faults.until_open(Direction::In, party).await;
                    service.call(request).await
                });
            }
        }
        let is_grpc =
            request.headers().get(CONTENT_TYPE).is_some_and(|kind| kind.as_bytes().starts_with(b"application/grpc"));
        let has_http1_body = request.version() < Version::HTTP_2 && !request.body().is_end_stream();
        let reply = self.begin(request);
        if is_grpc {
            return reply;
        }
        Box::pin(async move {
            let mut reply = without_grpc(reply.await?);
            // Refusing without reading the body closes the connection, so tell the client not to reuse it.
            if has_http1_body && !reply.status().is_success() {
                reply.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
            }
            Ok(reply)
        })
    }
}

/// Converts a gRPC error to an HTTP error. gRPC errors have status 200, which other clients would take for success.
fn without_grpc(reply: Response<ReplyBody>) -> Response<ReplyBody> {
    let Some(status) = Status::from_header_map(reply.headers()) else { return reply };
    let status = if status.code() == Code::Unimplemented { Status::not_found("there is no such path") } else { status };
    raftdeck_http::refusal(status).map(|body| ReplyBody::new(Body::new(body), None))
}

impl ConnectionService {
    /// Authenticates, routes and counts a call, then passes it to its service.
    fn begin(&mut self, mut request: Request<Body>) -> <Self as Service<Request<Body>>>::Future {
        // Check the cluster first. Another cluster's token would fail authentication, and its client would then give up
        // instead of trying other nodes.
        if let Err(status) = self.gate.check_cluster(request.headers()) {
            return refuse(status);
        }
        let admitted = match self.caller.enter(&mut request) {
            Ok(admitted) => admitted,
            Err(status) => {
                if status.code() == Code::ResourceExhausted {
                    // Do not name the user, because any other user can read the node's status.
                    self.gate.refusals.limit_reached("a user has reached a quota");
                }
                return refuse(status);
            }
        };
        // Route the call to the group named in its header, or to group 1 by default.
        let groups = self.routes.len();
        let header = request.headers().get(GROUP_HEADER);
        let group = header.map_or("1", |header| header.to_str().unwrap_or_default());
        let Some(routes) = group.parse().ok().and_then(|id| self.routes.get_mut(GroupId(id).position())) else {
            return refuse(no_group(group, groups));
        };
        let path = request.uri().path();
        let call = match self.slot.begin_call(path.starts_with(self.reserved_for)) {
            Ok(call) => call,
            Err(busy) => {
                self.gate.refusals.limit_reached("the limit of connections is reached");
                return refuse(Status::resource_exhausted(format!("{busy} connections have calls, the limit")));
            }
        };
        let checks_reply = path != CHANGE_USER;
        let is_claim = CLAIMS.contains(&path);
        // Check the user's permissions again while the request body arrives.
        if admitted.caller.principal.certified_name().is_some() {
            request = request.map(|body| Body::new(RequestBody { body, caller: admitted.caller.clone() }));
        }
        #[cfg(feature = "otel")]
        let span = raftdeck_platform::telemetry::traces::begin(&request);
        let reply = routes.call(request);
        Box::pin(async move {
            let mut reply = tokio::select! {
                biased;
                reply = reply => reply?,
                // Abort if the user's permissions change, so that a waiting claim cannot get a job afterwards.
                status = admitted.caller.changed(), if checks_reply => {
                    let is_refused = is_claim && admitted.caller.has_expired();
                    if is_refused { Status::unauthenticated(status.message()) } else { status }.into_http()
                }
            };
            truncate_status(reply.headers_mut());
            #[cfg(feature = "otel")]
            raftdeck_platform::telemetry::traces::end(span, &reply);
            Ok(reply.map(|body| ReplyBody::new(body, checks_reply.then_some((call, admitted)))))
        })
    }
}

fn refuse(status: Status) -> <ConnectionService as Service<Request<Body>>>::Future {
    let mut response = status.into_http::<Body>().map(|body| ReplyBody::new(body, None));
    truncate_status(response.headers_mut());
    Box::pin(async { Ok(response) })
}

pub(crate) fn no_group(group: impl std::fmt::Display, groups: usize) -> Status {
    Status::not_found(format!("there is no group {group:.20}; expected 1 to {groups}"))
}
