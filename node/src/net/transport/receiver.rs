//! The peer listener, which receives Raft messages from other nodes.

use std::{
    collections::VecDeque,
    convert::Infallible,
    pin::Pin,
    sync::{Arc, Mutex},
};

use futures_util::{Stream, StreamExt as _, stream};
use raftdeck_platform::{
    address_book::AddressBook,
    faults::{Direction, Party},
    telemetry::observer::Moment,
};
use raftdeck_raft::{NodeId, StorageId};
use raftdeck_replica::{
    codec::{membership, message::decode},
    storage::RestoredFrom,
};
use raftdeck_shared::{
    cluster::{check_address, check_name},
    cluster_time, task,
    wire::{
        self,
        peer_frame::Frame,
        peer_server::{Peer, PeerServer},
    },
};
use raftdeck_state_machine::LogFormat;
use raftdeck_types::{LogTime, WallTime};
use tokio::{
    net::TcpListener,
    sync::{oneshot, watch},
    time::sleep,
};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status, Streaming, service::Routes, transport::Server};
use tracing::{debug, warn};

use super::{FRAME_BYTES_MAX, Me, PROTOCOL, links::Links};
use crate::{
    access::{Caller, Gate, Principal},
    handle::{Handle, SharedConfig},
    net::listener::{self, Services},
};

/// Maximum number of streams that have not sent a hello yet. A new stream evicts the oldest, so silent streams cannot
/// crowd out real members, which send their hello immediately.
const UNKNOWN_STREAMS_MAX: usize = 64;

/// The gRPC service that accepts streams from other nodes.
#[derive(Debug)]
pub struct Receiver {
    pub me: Me,
    /// Identifies this run of the process.
    pub boot_id: String,
    /// Updated with the addresses of the nodes that connect.
    pub book: Arc<AddressBook>,
    pub links: Arc<Links>,
    /// A handle to each group's replica.
    pub handles: Arc<[Handle]>,
    pub unknown: UnknownStreams,
}

/// The streams that have not sent a hello yet, oldest first.
#[derive(Debug, Default)]
pub struct UnknownStreams(Mutex<VecDeque<oneshot::Sender<Infallible>>>);

impl UnknownStreams {
    /// Registers a stream until the returned receiver is dropped. The receiver completes if the stream is evicted.
    fn add(&self) -> oneshot::Receiver<Infallible> {
        let (sender, evicted) = oneshot::channel();
        let mut streams = self.0.lock().expect("no holder panics");
        streams.retain(|stream| !stream.is_closed());
        if streams.len() >= UNKNOWN_STREAMS_MAX {
            streams.pop_front();
        }
        streams.push_back(sender);
        evicted
    }
}

/// Raised from the default of 16 KiB, because each HTTP/2 frame costs the sender a system call.
const HTTP2_FRAME_BYTES_MAX: u32 = 256 << 10;

/// Serves the peer listener until the process ends.
pub(crate) async fn serve(listener: TcpListener, gate: Gate, receiver: Receiver) {
    let keepalive = receiver.me.answer_timeout;
    let service =
        PeerServer::new(receiver).max_decoding_message_size(FRAME_BYTES_MAX).max_encoding_message_size(FRAME_BYTES_MAX);
    let server = Server::builder()
        .http2_keepalive_interval(Some(keepalive))
        .http2_keepalive_timeout(Some(keepalive))
        // A stream must take all the snapshot chunks that a leader may have in flight.
        .initial_stream_window_size(16 << 20)
        .initial_connection_window_size(32 << 20)
        .max_frame_size(HTTP2_FRAME_BYTES_MAX)
        .max_concurrent_streams(16);
    let (_never, stop) = watch::channel(false);
    let routes = vec![Routes::new(service).prepare()];
    let services = Services { server, routes, reserved_for: "/raftdeck.v1.Peer/", gate, accepts_http1: false };
    listener::serve(listener, services, stop).await;
}

#[tonic::async_trait]
impl Peer for Receiver {
    type ExchangeStream = Pin<Box<dyn Stream<Item = Result<wire::HelloReply, Status>> + Send>>;

    async fn exchange(
        &self,
        request: Request<Streaming<wire::PeerFrame>>,
    ) -> Result<Response<Self::ExchangeStream>, Status> {
        let caller = Caller::from_request(&request);
        let mut frames = request.into_inner();
        // The peer must identify itself with a hello before we accept any messages.
        let first = tokio::select! {
            biased;
            first = frames.message() => first?,
            _ = self.unknown.add() => return Err(Status::resource_exhausted("too many streams without a hello")),
            () = sleep(self.me.answer_timeout) => return Err(Status::deadline_exceeded("timed out waiting for a hello")),
        };
        let Some(wire::PeerFrame { frame: Some(Frame::Hello(hello)) }) = first else {
            return Err(Status::invalid_argument("expected a hello in the first frame"));
        };
        self.links.faults.until_open(Direction::In, Party::Node(NodeId(hello.from))).await;
        let from = self.check(&hello, &caller)?;
        self.links.accept(from);
        cluster_time::follow_peer(hello.clock);
        let config = self.me.config.clone();
        config.send_modify(|config| config.record_report(from, hello.config.clone()));
        for handle in &*self.handles {
            handle.peer_hello(from, hello.log_format, hello.state_bytes_max).await;
        }
        let storage = membership::storage_id(&hello.storage_id).map_err(Status::invalid_argument)?;
        let reply = wire::HelloReply {
            node: self.me.node.0,
            storage_id: self.me.storage_id.clone(),
            boot_id: self.boot_id.clone(),
            clock: cluster_time::setting(),
        };
        // Keep the response stream open for as long as we are reading. When it ends, the peer knows that we are gone.
        let (alive, gone) = tokio::sync::mpsc::channel(1);
        let (links, handles, me) = (Arc::clone(&self.links), Arc::clone(&self.handles), self.me.node);
        task::spawn(async move {
            if let Err(why) = read(frames, (from, storage, me), &links, &handles, &config).await {
                debug!("stream of {from} ended: {why}");
            }
            drop(alive);
        });
        let answers = stream::once(async { Ok(reply) }).chain(ReceiverStream::new(gone));
        Ok(Response::new(Box::pin(answers)))
    }
}

impl Receiver {
    /// Checks that a hello comes from another node of this cluster and is meant for us. Returns the sender's ID.
    fn check(&self, hello: &wire::Hello, caller: &Caller) -> Result<NodeId, Status> {
        let from = NodeId(hello.from);
        let error = if hello.protocol != PROTOCOL {
            format!("expected protocol {PROTOCOL}, got {}", hello.protocol)
        } else if hello.cluster_id != self.me.cluster_id {
            format!("this is cluster {}, not {}", self.me.cluster_id, hello.cluster_id)
        } else if NodeId(hello.to) != self.me.node {
            format!("this is {}, not {}", self.me.node, NodeId(hello.to))
        } else if from == NodeId(0) || from == self.me.node {
            format!("{from} is not another node")
        } else if let Principal::Node(node) = caller.principal
            && node != from
        {
            format!("{node} says that it is {from}")
        } else if LogFormat(hello.log_format) < LogFormat::FLOOR {
            return Err(self.refuse_as_too_old(from, hello.log_format));
        } else if hello.groups != self.me.groups {
            format!("this cluster has {} groups, not {}", self.me.groups, hello.groups)
        } else if self.me.restored_from.conflicts_with(RestoredFrom(hello.restored_from)) {
            "the nodes were restored from different backups, or only one with --hold; restore the wrong one again"
                .to_owned()
        } else {
            match self.book.record_hello(from, hello.sender.as_ref().filter(|advertised| is_valid_address(advertised)))
            {
                Ok(()) => return Ok(from),
                Err(error) => error.to_string(),
            }
        };
        let address = caller.address.map_or_else(String::new, |address| format!(" of {address}"));
        warn!("refused a stream{address}: {error}");
        Err(Status::failed_precondition(error))
    }

    /// Reports a peer that only reads log formats below the floor. Returns the refusal, which the peer logs too.
    fn refuse_as_too_old(&self, peer: NodeId, format: u32) -> Status {
        let why = format!(
            "{} reads log formats up to {format}, but {} needs {}; upgrade all older nodes to 0.8.0 first, or stop all \
             nodes and start them with the new release",
            self.book.name_of(peer),
            self.book.name_of(self.me.node),
            LogFormat::FLOOR.0
        );
        self.links.refuse_as_too_old(peer, &why);
        // The peer would take `FailedPrecondition` to mean that we belong to another cluster.
        Status::unavailable(why)
    }
}

/// Returns whether a node's advertised address is valid. We still accept its messages if not.
fn is_valid_address(advertised: &wire::MemberAddress) -> bool {
    check_name("node name", &advertised.name).is_ok()
        && advertised.ports().all(|(_, address)| check_address(address).is_ok())
}

/// Delivers a peer's messages to the replicas. A slow replica applies backpressure to the stream and the peer's queue.
async fn read(
    mut frames: Streaming<wire::PeerFrame>,
    (from, storage, me): (NodeId, StorageId, NodeId),
    links: &Links,
    handles: &[Handle],
    config: &SharedConfig,
) -> Result<(), Status> {
    // Always pass on the first report. The peer's other stream may have reported something else.
    let mut reported = None;
    while let Some(frame) = frames.message().await? {
        let batch = match frame.frame {
            Some(Frame::Batch(batch)) => batch,
            Some(Frame::Hello(wire::Hello { config: Some(report), .. })) => {
                links.faults.until_open(Direction::In, Party::Node(from)).await;
                config.send_modify(|config| config.record_report(from, Some(report)));
                continue;
            }
            _ => return Err(Status::invalid_argument("expected a batch of messages")),
        };
        if links.faults.drops(Direction::In, from, batch.messages.len()) {
            continue;
        }
        links.record_contact(from, &batch.messages);
        links.observer.merge(Moment { at_ms: WallTime(batch.at_ms), logical: batch.logical });
        let report = (batch.low_disk, batch.has_expired_certificate);
        if reported.replace(report) != Some(report) {
            for handle in handles {
                handle.peer_disk_space(from, batch.low_disk).await;
                handle.set_certificate_expired(from, batch.has_expired_certificate).await;
            }
        }
        for message in batch.messages {
            match decode(message, storage) {
                Ok((group, envelope))
                    if (envelope.from, envelope.to) == (from, me) && group.position() < handles.len() =>
                {
                    handles[group.position()].deliver(envelope, LogTime(batch.clock_ms)).await;
                }
                Ok(_) => links.refused(from, "it is for another group or node, or from another node"),
                Err(why) => links.refused(from, why),
            }
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;

    use super::*;

    #[test]
    fn the_oldest_stream_without_a_hello_makes_room() {
        let streams = UnknownStreams::default();
        let mut waiting: VecDeque<_> = (0..UNKNOWN_STREAMS_MAX).map(|_| streams.add()).collect();
        assert_eq!(waiting.iter_mut().filter_map(|stream| stream.now_or_never()).count(), 0);
        drop(waiting.pop_back()); // This stream has sent its hello.
        waiting.push_back(streams.add());
        assert!((&mut waiting[0]).now_or_never().is_none());
        waiting.push_back(streams.add());
        assert!((&mut waiting[0]).now_or_never().is_some());
        assert_eq!(waiting.iter_mut().skip(1).filter_map(|stream| stream.now_or_never()).count(), 0);
    }
}
