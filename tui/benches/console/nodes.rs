//! Fake nodes: the Admin service on loopback ports, with a fixed rate of events.

use std::{
    pin::Pin,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use futures_util::Stream;
use raftdeck_shared::wire::{
    self, ObserveEvent,
    admin_server::{Admin, AdminServer},
    observe_event::Event,
};
use tokio::{
    net::TcpListener,
    runtime::{Builder, Runtime},
    sync::mpsc,
    time::{Instant, interval},
};
use tokio_stream::wrappers::{ReceiverStream, TcpListenerStream};
use tonic::{Request, Response, Status, transport::Server};

use crate::fake_node::{FakeNode, STATUSES_PER_S};

/// A node sends the events of this time together.
const BATCH_MS: u64 = 20;

/// Messages that wait for a slow reader, as in a real node.
const WAITING_MAX: usize = 64;

/// Running fake nodes, which stop when this value is dropped.
pub(crate) struct Nodes {
    /// Their API addresses.
    pub(crate) apis: Vec<String>,
    _runtime: Runtime,
}

impl Nodes {
    /// Starts this many nodes, each with this many events a second.
    pub(crate) fn start(nodes: u64, events_per_s: u64) -> Nodes {
        let runtime = Builder::new_multi_thread().worker_threads(1).enable_all().build().expect("a runtime");
        let listeners: Vec<TcpListener> =
            (0..nodes).map(|_| runtime.block_on(TcpListener::bind("127.0.0.1:0")).expect("a loopback port")).collect();
        let apis = listeners.iter().map(|listener| listener.local_addr().expect("the listener is bound").to_string());
        let apis: Vec<String> = apis.collect();
        for (listener, node) in listeners.into_iter().zip(FakeNode::all(apis.clone())) {
            let service = AdminServer::new(Service { node, events_per_s });
            let incoming = TcpListenerStream::new(listener);
            runtime.spawn(Server::builder().tcp_nodelay(true).add_service(service).serve_with_incoming(incoming));
        }
        Nodes { apis, _runtime: runtime }
    }
}

struct Service {
    node: FakeNode,
    events_per_s: u64,
}

fn unix_ms() -> u64 {
    let unix = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    u64::try_from(unix.as_millis()).unwrap_or(u64::MAX)
}

/// Sends events until the reader closes the stream.
async fn send_events(mut node: FakeNode, events_per_s: u64, out: mpsc::Sender<Result<ObserveEvent, Status>>) {
    let send = async |event: Event| out.send(Ok(ObserveEvent { event: Some(event) })).await.is_ok();
    if !send(node.snapshot(unix_ms())).await {
        return;
    }
    let start = Instant::now();
    let (mut sent, mut statuses) = (0, 0);
    let mut clock = interval(Duration::from_millis(BATCH_MS));
    loop {
        clock.tick().await;
        let elapsed_ms = start.elapsed().as_millis() as u64;
        let due = elapsed_ms * events_per_s / 1_000;
        let list: Vec<_> = (sent..due).map(|_| node.next_observation(unix_ms())).collect();
        sent = due;
        if !list.is_empty() && !send(Event::Observations(wire::Observations { list })).await {
            return;
        }
        if statuses < elapsed_ms * STATUSES_PER_S / 1_000 {
            statuses = elapsed_ms * STATUSES_PER_S / 1_000;
            if !send(node.status_event(unix_ms())).await {
                return;
            }
        }
    }
}

fn not_measured<T>() -> Result<Response<T>, Status> {
    Err(Status::unimplemented("not measured"))
}

#[tonic::async_trait]
impl Admin for Service {
    type ObserveStream = Pin<Box<dyn Stream<Item = Result<ObserveEvent, Status>> + Send>>;

    async fn observe(&self, _: Request<wire::ObserveRequest>) -> Result<Response<Self::ObserveStream>, Status> {
        let (out, events) = mpsc::channel(WAITING_MAX);
        tokio::spawn(send_events(self.node.clone(), self.events_per_s, out));
        Ok(Response::new(Box::pin(ReceiverStream::new(events))))
    }

    async fn status(&self, _: Request<wire::StatusRequest>) -> Result<Response<wire::NodeStatus>, Status> {
        not_measured()
    }

    async fn log_range(&self, _: Request<wire::LogRangeRequest>) -> Result<Response<wire::LogRangeReply>, Status> {
        not_measured()
    }

    async fn inject_fault(&self, _: Request<wire::InjectFaultRequest>) -> Result<Response<wire::Fault>, Status> {
        not_measured()
    }

    async fn heal_faults(
        &self,
        _: Request<wire::HealFaultsRequest>,
    ) -> Result<Response<wire::HealFaultsReply>, Status> {
        not_measured()
    }

    type BackupStream = ReceiverStream<Result<wire::BackupPart, Status>>;

    async fn backup(&self, _: Request<wire::BackupRequest>) -> Result<Response<Self::BackupStream>, Status> {
        not_measured()
    }

    async fn members(&self, _: Request<wire::MembersRequest>) -> Result<Response<wire::MembersReply>, Status> {
        not_measured()
    }

    async fn add_member(&self, _: Request<wire::AddMemberRequest>) -> Result<Response<wire::ChangeReply>, Status> {
        not_measured()
    }

    async fn remove_member(
        &self,
        _: Request<wire::RemoveMemberRequest>,
    ) -> Result<Response<wire::ChangeReply>, Status> {
        not_measured()
    }

    async fn transfer_leadership(
        &self,
        _: Request<wire::TransferLeadershipRequest>,
    ) -> Result<Response<wire::TransferLeadershipReply>, Status> {
        not_measured()
    }

    async fn summarize_keys(
        &self,
        _: Request<wire::SummarizeKeysRequest>,
    ) -> Result<Response<wire::KeysSummary>, Status> {
        not_measured()
    }

    async fn audit(&self, _: Request<wire::AuditRequest>) -> Result<Response<wire::AuditReply>, Status> {
        not_measured()
    }

    async fn snapshot(&self, _: Request<wire::SnapshotRequest>) -> Result<Response<wire::SnapshotReply>, Status> {
        not_measured()
    }
}
