//! Serves the HTTP job API, routing its requests through the same code as gRPC calls.

use std::sync::Arc;

use raftdeck_http::{Answer, Node, QueueDepth, WantedQueues, browser};
use raftdeck_raft::GroupId;
use raftdeck_shared::wire::{self, answer::Outcome, call::Request};
use tokio::{net::TcpListener, sync::watch};
use tonic::Status;

use super::{across::forward::Forwarder, bulk};
use crate::{
    access::{Caller, Gate, Wait},
    api::call::peer_error::to_status,
    net::listener::{self, Services},
};

/// The HTTP API's view of this node, acting on behalf of one caller.
struct ForCaller {
    forwarder: Forwarder,
    caller: Caller,
}

impl Node for ForCaller {
    fn check(&self, path: &str) -> Result<(), Status> {
        self.caller.check(path)
    }

    fn execute(&self, mut request: Request) -> Answer<'_, Outcome> {
        // A claim that waits counts against the limit on waiting calls.
        let wait = match &mut request {
            Request::Claim(claim) => self.caller.begin_wait(&mut claim.wait_ms),
            _ => Wait::Uncounted,
        };
        let outcome: Answer<'_, Outcome> = match self.forwarder.router.count() {
            1 => self.forwarder.send(GroupId::FIRST, request, &self.caller),
            _ => self.forwarder.execute(request, &self.caller),
        };
        Box::pin(async move { wait.end_with(outcome.await?) })
    }

    fn get(&self, request: wire::GetRequest) -> Answer<'_, wire::GetReply> {
        Box::pin(self.forwarder.get(request, &self.caller))
    }

    fn list<'a>(&'a self, request: &'a wire::ListRequest) -> Answer<'a, wire::ListReply> {
        Box::pin(self.forwarder.list(request, &self.caller))
    }

    fn schedules<'a>(&'a self, name: &'a str) -> Answer<'a, wire::SchedulesReply> {
        Box::pin(self.forwarder.schedules(name, &self.caller))
    }

    fn act(&self, request: wire::BulkRequest) -> Answer<'_, wire::BulkReply> {
        Box::pin(
            async move { bulk::prepare(&self.forwarder, &self.caller, &request).await?.run().await.map_err(to_status) },
        )
    }

    fn retry_dependents(&self, request: wire::RetryDependentsRequest) -> Answer<'_, wire::BulkReply> {
        Box::pin(bulk::retry_dependents(&self.forwarder, &self.caller, request))
    }

    fn queues<'a>(&'a self, wanted: &'a WantedQueues) -> Answer<'a, Vec<QueueDepth>> {
        Box::pin(self.forwarder.queue_depths(wanted, &self.caller))
    }

    fn readiness(&self) -> Result<(), String> {
        crate::status::health::readiness(&self.forwarder.router.first().context)
    }
}

/// Serves the HTTP port. Shuts down the same way as the API listener.
pub(crate) async fn serve(listener: TcpListener, forwarder: Forwarder, gate: Gate, stop: watch::Receiver<bool>) {
    let hosts = (!gate.has_tls()).then(|| forwarder.router.first().context.cluster.hosts());
    let router = raftdeck_http::router(move |request| {
        let caller = request.extensions().get().cloned().unwrap_or_else(Caller::nobody);
        Arc::new(ForCaller { forwarder: forwarder.clone(), caller })
    });
    let routes = vec![browser::keep_out(router, hosts).into()];
    let services =
        Services { server: listener::for_clients(), routes, reserved_for: "/v1/workers/", gate, accepts_http1: true };
    listener::serve(listener, services, stop).await;
}
