//! Serves the port for jobs over HTTP: gives its routes the path that calls over gRPC take.

use std::sync::Arc;

use futures_util::future::BoxFuture;
use raftdeck_http::{Node, browser};
use raftdeck_raft::GroupId;
use raftdeck_shared::{
    client::Client,
    wire::{answer::Outcome, call::Request},
};
use tokio::{net::TcpListener, sync::watch};
use tonic::Status;

use super::service::JobsService;
use crate::{
    access::{Caller, Gate},
    net::listener::{self, Services},
};

struct ForCaller(JobsService, Caller);

impl Node for ForCaller {
    fn check(&self, path: &str) -> Result<(), Status> {
        self.1.check(path)
    }

    fn execute(&self, request: Request) -> BoxFuture<'_, Result<Outcome, Status>> {
        let ForCaller(service, caller) = self;
        match service.groups.len() {
            1 => Box::pin(service.send(GroupId::FIRST, request, caller)),
            _ => Box::pin(service.fan_out(request, caller)),
        }
    }

    fn reader(&self) -> Client {
        self.0.client_for(&self.1)
    }
}

/// Ends as the api listener does.
pub(crate) async fn serve(listener: TcpListener, service: JobsService, gate: Gate, stop: watch::Receiver<bool>) {
    let hosts = (!gate.has_tls()).then(|| service.context.cluster.hosts());
    let router = raftdeck_http::router(move |request| {
        Arc::new(ForCaller(service.clone(), request.extensions().get().cloned().unwrap_or_else(Caller::nobody)))
    });
    let routes = vec![browser::keep_out(router, hosts).into()];
    let services =
        Services { server: listener::for_clients(), routes, reserved_for: "/v1/workers/", gate, takes_http1: true };
    listener::serve(listener, services, stop).await;
}
