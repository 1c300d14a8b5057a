//! Fake nodes with a fixed rate of events.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use futures_util::{StreamExt as _, stream::BoxStream};
use raftdeck_shared::wire::{self, observe_event::Event};
use raftdeck_test_support::{
    fake::{Answers, FakeNode},
    ports::Ports,
};
use tokio::{
    sync::mpsc,
    time::{Instant, interval},
};
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;

use crate::busy::{BusyNode, STATUSES_PER_S};

/// A node sends the events of this time together.
const BATCH_MS: u64 = 20;

/// Messages that wait for a slow reader, as in a real node.
const WAITING_MAX: usize = 64;

/// Running fake nodes, which stop when this value is dropped.
pub(crate) struct Nodes {
    /// Their API addresses.
    pub(crate) apis: Vec<String>,
    _nodes: Vec<FakeNode<Script>>,
    _ports: Vec<Ports>,
}

impl Nodes {
    /// Starts this many nodes, each with this many events a second.
    pub(crate) fn start(nodes: u64, events_per_s: u64) -> Nodes {
        let ports: Vec<Ports> = (0..nodes.div_ceil(10)).map(|_| Ports::reserve()).collect();
        let addresses = ports.iter().flat_map(|block| (1..=10).map(|id| block.api(id))).take(nodes as usize);
        let apis: Vec<String> = addresses.clone().map(|address| address.to_string()).collect();
        let scripts = BusyNode::all(apis.clone()).into_iter().map(|node| Script { node, events_per_s });
        let nodes = addresses.zip(scripts).map(|(address, script)| FakeNode::start_at(address, script)).collect();
        Nodes { apis, _nodes: nodes, _ports: ports }
    }
}

struct Script {
    node: BusyNode,
    events_per_s: u64,
}

fn unix_ms() -> u64 {
    let unix = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    u64::try_from(unix.as_millis()).unwrap_or(u64::MAX)
}

/// Sends events until the reader closes the stream.
async fn send_events(mut node: BusyNode, events_per_s: u64, out: mpsc::Sender<Event>) {
    let send = async |event: Event| out.send(event).await.is_ok();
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
        if !list.is_empty() && !send(Event::Observations(wire::Observations { list, sent: Vec::new() })).await {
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

#[tonic::async_trait]
impl Answers for Script {
    fn observe(&self, _: wire::ObserveRequest) -> Result<BoxStream<'static, Event>, Status> {
        let (out, events) = mpsc::channel(WAITING_MAX);
        tokio::spawn(send_events(self.node.clone(), self.events_per_s, out));
        Ok(ReceiverStream::new(events).boxed())
    }
}
