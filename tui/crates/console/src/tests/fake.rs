//! The script of the fake node that the console watches.

use futures_util::{
    StreamExt as _,
    stream::{self, BoxStream},
};
use raftdeck_shared::wire::{self, observe_event::Event};
use raftdeck_test_support::fake::Answers;
use tokio::sync::{Mutex, broadcast, mpsc};
use tokio_stream::wrappers::BroadcastStream;
use tonic::Status;

/// A request of the console to the node.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum Received {
    Observe { from_seq: Option<u64>, boot_id: String },
    Inject(wire::InjectFaultRequest),
}

/// A node with a fixed status, whose events come from the test.
pub(super) struct Script {
    snapshot: wire::NodeStatus,
    events: broadcast::Sender<Event>,
    report: mpsc::UnboundedSender<Received>,
    pub(super) received: Mutex<mpsc::UnboundedReceiver<Received>>,
}

impl Script {
    pub(super) fn new(snapshot: wire::NodeStatus) -> Script {
        let (report, received) = mpsc::unbounded_channel();
        Script { snapshot, events: broadcast::Sender::new(1024), report, received: Mutex::new(received) }
    }

    /// Sends an event to all observers.
    pub(super) fn send(&self, event: Event) {
        let _ = self.events.send(event);
    }
}

#[tonic::async_trait]
impl Answers for Script {
    async fn status(&self, _: wire::StatusRequest) -> Result<wire::NodeStatus, Status> {
        Ok(self.snapshot.clone())
    }

    fn observe(&self, request: wire::ObserveRequest) -> Result<BoxStream<'static, Event>, Status> {
        let updates = BroadcastStream::new(self.events.subscribe()).filter_map(async |event| event.ok());
        let _ = self.report.send(Received::Observe { from_seq: request.from_seq, boot_id: request.boot_id });
        Ok(stream::iter([Event::Snapshot(self.snapshot.clone())]).chain(updates).boxed())
    }

    async fn inject_fault(&self, request: wire::InjectFaultRequest) -> Result<wire::Fault, Status> {
        let label = request.label.clone();
        let fault = wire::Fault { id: 1, spec: request.spec, left_ms: request.ttl_ms, label, ..Default::default() };
        let _ = self.report.send(Received::Inject(request));
        Ok(fault)
    }

    async fn summarize_keys(&self, _: wire::SummarizeKeysRequest) -> Result<wire::KeysSummary, Status> {
        Ok(wire::KeysSummary::default())
    }
}
