//! Keeps a stream open to one peer and sends its queued messages.
//!
//! Injected link faults are applied here. A cut drops whole frames. Other faults delay, drop or duplicate individual
//! messages before they are put in a frame ([`DelayLine`]). Slow motion is separate from faults: it delays every frame
//! afterwards, in a queue called a *cable*.

use std::{iter::repeat, sync::Arc, sync::atomic::Ordering, time::Duration};

use futures_util::{StreamExt as _, stream};
use raftdeck_platform::{
    address_book::AddressBook,
    faults::{Delivery, Direction, Faults, Party},
};
use raftdeck_raft::NodeId;
use raftdeck_replica::config::ConfigSources;
use raftdeck_shared::{
    client::{Credentials, Dial, NotConnected},
    cluster_time,
    wire::{self, ProblemCause, peer_client::PeerClient, peer_frame::Frame, raft_message::Body},
};
use raftdeck_state_machine::LogFormat;
use tokio::{
    sync::{mpsc, watch},
    time::{Instant, sleep_until, timeout},
};
use tonic::Streaming;
use tracing::debug;

use super::{FRAME_BYTES_MAX, Me, PROTOCOL, delay_line::DelayLine, links::Links};
use crate::handle::Handle;

const RETRY_MIN: Duration = Duration::from_millis(25);
/// Kept short, because a restarted node must hear from its leader before its election timeout expires.
const RETRY_MAX: Duration = Duration::from_millis(150);

const FRAME_MESSAGES_MAX: usize = 256;

/// A frame is considered full once its payload reaches this size.
const FRAME_FULL_BYTES: usize = 2 << 20;

/// Maximum number of frames buffered for the connection. Kept small, because buffered frames can no longer be dropped.
const BUFFERED_FRAMES_MAX: usize = 4;

type Messages = mpsc::Receiver<wire::RaftMessage>;

/// Sends queued messages to a peer until the queue is closed, reconnecting whenever the link breaks. Each attempt looks
/// up the peer's address again.
pub(super) async fn run(
    me: Me,
    (peer, book): (NodeId, Arc<AddressBook>),
    links: Arc<Links>,
    handles: Arc<[Handle]>,
    mut queued: Messages,
) {
    let mut retry = RETRY_MIN;
    loop {
        // A hello reports our settings, so it must not pass a cut either.
        while links.is_too_old(peer) || links.faults.holds(Direction::Out, Party::Node(peer)) {
            if !discard_for(&links, &mut queued, RETRY_MAX).await {
                return;
            }
        }
        let why = match connect(&me, peer, &book, &links).await {
            Ok((frames, responses, round_trip)) => {
                retry = RETRY_MIN;
                links.connected(peer, round_trip);
                // Anything sent while we were disconnected was lost, and the peer may have restarted.
                for handle in &*handles {
                    handle.link_lost(peer).await;
                }
                let why = send_until_broken(peer, &links, None, &mut queued, frames, responses).await;
                for handle in &*handles {
                    handle.peer_gone(peer).await;
                }
                why
            }
            Err(why) => {
                links.failed(peer, &book, &why);
                why.detail
            }
        };
        debug!("no link to {peer}: {why}");
        links.disconnected(peer, why);
        if !discard_for(&links, &mut queued, retry).await {
            return;
        }
        retry = (retry * 2).min(RETRY_MAX);
    }
}

/// Like [`run`], for snapshot chunks. Only connects once there is a chunk to send. Failures are not reported as a lost
/// link, because the peer requests a lost chunk again.
pub(super) async fn run_chunks(
    me: Me,
    (peer, book): (NodeId, Arc<AddressBook>),
    links: Arc<Links>,
    mut queued: Messages,
) {
    let mut first = queued.recv().await;
    while let Some(chunk) = first.take() {
        let why = match connect(&me, peer, &book, &links).await {
            Ok((frames, responses, _)) => {
                send_until_broken(peer, &links, Some(chunk), &mut queued, frames, responses).await
            }
            Err(why) => why.detail,
        };
        debug!("no snapshot connection to {peer}: {why}");
        if !discard_for(&links, &mut queued, RETRY_MAX).await {
            return;
        }
        first = queued.recv().await;
    }
}

/// An open stream: the frame sender, the peer's responses, and the round-trip time (`None` on loopback). The peer only
/// responds to the hello. After that, the response stream only serves to tell us when the peer is gone.
type OpenStream = (mpsc::Sender<wire::PeerFrame>, Streaming<wire::HelloReply>, Option<Duration>);

/// Tries each of the peer's addresses in turn. If all fail, returns the error for the preferred address.
async fn connect(me: &Me, peer: NodeId, book: &AddressBook, links: &Links) -> Result<OpenStream, NotConnected> {
    let mut failure = None;
    for address in book.peer_addresses(peer) {
        match connect_to(me, peer, &address, book, links).await {
            Ok(open) => return Ok(open),
            Err(why) => failure = failure.or(Some(why)),
        }
    }
    Err(failure.unwrap_or_else(|| NotConnected::new(ProblemCause::Unspecified, "its address is unknown")))
}

/// Produces a stream's frames: the queued ones, plus a new hello whenever our reported configuration changes.
struct Outgoing {
    queue: mpsc::Receiver<wire::PeerFrame>,
    config: watch::Receiver<ConfigSources>,
    reported: wire::NodeConfig,
    faults: Arc<Faults>,
    peer: NodeId,
}

impl Outgoing {
    async fn next_frame(mut self) -> Option<(wire::PeerFrame, Outgoing)> {
        loop {
            // Prefer the queue, since it holds the initial hello.
            tokio::select! {
                biased;
                queued = self.queue.recv() => return Some((queued?, self)),
                Ok(()) = self.config.changed() => {}
            }
            self.faults.until_open(Direction::Out, Party::Node(self.peer)).await;
            let report = self.config.borrow_and_update().report();
            if report != self.reported {
                self.reported.clone_from(&report);
                let hello = wire::Hello { config: Some(report), ..Default::default() };
                return Some((frame(Frame::Hello(hello)), self));
            }
        }
    }
}

/// Opens a stream to `address`, and verifies that the expected peer responds.
async fn connect_to(
    me: &Me,
    peer: NodeId,
    address: &str,
    book: &AddressBook,
    links: &Links,
) -> Result<OpenStream, NotConnected> {
    let dial = Dial::within(me.answer_timeout).to(peer, book.is_remote_allowed());
    let (channel, round_trip) = me.credentials.connect(address, dial).await?;
    let mut client =
        PeerClient::new(channel).max_decoding_message_size(FRAME_BYTES_MAX).max_encoding_message_size(FRAME_BYTES_MAX);
    let (frames, queue) = mpsc::channel(BUFFERED_FRAMES_MAX);
    let config = me.config.subscribe();
    let reported = config.borrow().report();
    let hello = wire::Hello {
        config: Some(reported.clone()),
        log_format: LogFormat::NEWEST.0,
        groups: me.groups,
        state_bytes_max: me.state_bytes_max,
        cluster_id: me.cluster_id.clone(),
        from: me.node.0,
        to: peer.0,
        storage_id: me.storage_id.clone(),
        restored_from: me.restored_from.0,
        protocol: PROTOCOL,
        clock: cluster_time::setting(),
        sender: Some(me.address.clone()),
    };
    frames.try_send(frame(Frame::Hello(hello))).expect("the queue is new");
    let outgoing = Outgoing { queue, config, reported, faults: Arc::clone(&links.faults), peer };
    let outgoing = stream::unfold(outgoing, Outgoing::next_frame).fuse();
    let limit = dial.limit(round_trip.unwrap_or_default());
    let started = Instant::now();
    let opening = async {
        let mut responses = client.exchange(outgoing).await?.into_inner();
        Ok((responses.message().await?, responses))
    };
    let has_tls = !matches!(me.credentials, Credentials::None);
    let opened = timeout(limit, opening).await.map_err(|_| NotConnected::silent(limit))?;
    match opened.map_err(|status| NotConnected::of_first_call(&status, has_tls))? {
        // A busy thread can only inflate a round-trip measurement, so use the smaller of the two.
        (Some(reply), responses) if reply.node == peer.0 => {
            cluster_time::follow_peer(reply.clock);
            Ok((frames, responses, round_trip.min(Some(started.elapsed()))))
        }
        (Some(reply), _) => {
            Err(NotConnected::new(ProblemCause::OtherCluster, format!("{} answers", NodeId(reply.node))))
        }
        (None, _) => Err(NotConnected::new(ProblemCause::Unspecified, "the peer closed the stream at once")),
    }
}

/// Sends messages until the link breaks. Returns the error, or an empty string if we closed the link ourselves.
async fn send_until_broken(
    peer: NodeId,
    links: &Links,
    mut first: Option<wire::RaftMessage>,
    queued: &mut Messages,
    frames: mpsc::Sender<wire::PeerFrame>,
    mut responses: Streaming<wire::HelloReply>,
) -> String {
    let faults = &links.faults;
    let mut changed = faults.changed();
    let mut line = DelayLine::new();
    let cable = links.open_cable();
    // Returns the messages to send now. In slow motion they go onto the cable instead, where a cut can drop them both
    // on departure and on arrival.
    let depart = |messages: Vec<wire::RaftMessage>| {
        let Some(cable) = &cable else { return messages };
        if !messages.is_empty() && !faults.drops(Direction::Out, peer, messages.len()) {
            cable.push(messages);
        }
        Vec::new()
    };
    let why = loop {
        // Messages pass from the queue through the delay line (with a link fault) and the cable (in slow motion).
        let messages = tokio::select! {
            first = next(&mut first, queued) => match first {
                Some(first) => {
                    let mut messages = batch(first, queued);
                    links.stamp(peer, &mut messages);
                    depart(apply_link_fault(peer, links, messages, &mut line))
                }
                None => break String::new(),
            },
            () = line.due() => {
                let due = line.take_due(cluster_time::now(), FRAME_MESSAGES_MAX, FRAME_FULL_BYTES);
                for (fault, delay) in due.delays {
                    faults.count(fault, |done| {
                        done.delayed += 1;
                        done.delayed_us += u64::try_from(delay.as_micros()).unwrap_or(u64::MAX);
                    });
                }
                depart(due.messages)
            }
            Some(arrived) = async { cable.as_ref()?.arrival().await } => arrived,
            _ = changed.changed() => {
                if !faults.has_link_fault(peer) {
                    line.release_all(cluster_time::now());
                }
                continue;
            }
            end = responses.message() => break describe_end(&end),
        };
        if messages.is_empty() {
            continue;
        }
        if links.is_too_old(peer) {
            break "its release is too old".to_owned();
        }
        tokio::select! {
            sent = send(peer, links, messages, &frames) => if let Err(why) = sent { break why },
            end = responses.message() => break describe_end(&end),
        }
    };
    line.drop_all().for_each(|fault| faults.count(fault, |done| done.dropped += 1));
    why
}

/// Returns `first` if it is set, otherwise the next queued message.
async fn next(first: &mut Option<wire::RaftMessage>, queued: &mut Messages) -> Option<wire::RaftMessage> {
    match first.take() {
        Some(message) => Some(message),
        None => queued.recv().await,
    }
}

/// Returns the messages to send now: all of them, unless the link has a fault or older messages are still delayed.
fn apply_link_fault(
    peer: NodeId,
    links: &Links,
    messages: Vec<wire::RaftMessage>,
    line: &mut DelayLine<wire::RaftMessage>,
) -> Vec<wire::RaftMessage> {
    let now = cluster_time::now();
    let (fault, deliveries) = match links.faults.deliveries(peer, messages.len()) {
        Some(deliveries) => deliveries,
        None if line.is_empty() => {
            links.report(&messages, repeat(Delivery::UNHARMED));
            return messages;
        }
        None => {
            line.release_all(now);
            (0, vec![Delivery::UNHARMED; messages.len()])
        }
    };
    links.report(&messages, deliveries.iter().copied());
    for (message, delivery) in messages.into_iter().zip(deliveries) {
        let bytes = payload_bytes(&message);
        if !line.push(now, (message, bytes), fault, delivery) {
            links.faults.count(fault, |done| done.dropped += 1);
        }
    }
    Vec::new()
}

/// Sends messages as one frame, or drops them if the link is cut.
async fn send(
    peer: NodeId,
    links: &Links,
    messages: Vec<wire::RaftMessage>,
    frames: &mpsc::Sender<wire::PeerFrame>,
) -> Result<(), String> {
    if links.faults.drops(Direction::Out, peer, messages.len()) {
        return Ok(());
    }
    let now = links.observer.now();
    let clock_ms = links.faults.clock(cluster_time::unix_ms());
    let batch = wire::MessageBatch {
        messages,
        at_ms: now.at_ms.0,
        logical: now.logical,
        clock_ms: clock_ms.0,
        low_disk: links.free_space.low(),
        has_expired_certificate: links.has_expired_certificate.load(Ordering::Relaxed),
    };
    frames.send(frame(Frame::Batch(batch))).await.map_err(|_| "the stream ended".into())
}

/// Batches `first` with as many queued messages as fit in a frame.
fn batch(first: wire::RaftMessage, queued: &mut Messages) -> Vec<wire::RaftMessage> {
    let mut bytes = payload_bytes(&first);
    let mut messages = vec![first];
    while messages.len() < FRAME_MESSAGES_MAX && bytes < FRAME_FULL_BYTES {
        let Ok(next) = queued.try_recv() else { break };
        bytes += payload_bytes(&next);
        messages.push(next);
    }
    messages
}

fn payload_bytes(message: &wire::RaftMessage) -> usize {
    match &message.body {
        Some(Body::AppendRequest(r)) => r.entries.iter().map(|e| e.payload.len()).sum(),
        Some(Body::SnapshotChunk(r)) => r.data.len(),
        Some(_) | None => 0,
    }
}

fn frame(frame: Frame) -> wire::PeerFrame {
    wire::PeerFrame { frame: Some(frame) }
}

/// Describes why the peer's response stream ended.
fn describe_end(end: &Result<Option<wire::HelloReply>, tonic::Status>) -> String {
    match end {
        Ok(_) => "the peer closed the stream".into(),
        Err(_) => "the connection broke".into(),
    }
}

/// Discards queued messages for `time`, as they would be stale once we reconnect. Returns false if the queue is closed.
async fn discard_for(links: &Links, queued: &mut Messages, time: Duration) -> bool {
    let until = Instant::now() + time;
    loop {
        tokio::select! {
            message = queued.recv() => match message {
                Some(message) => links.report(&[message], [Delivery::Lost]),
                None => return false,
            },
            () = sleep_until(until) => return true,
        }
    }
}
