//! Multiplexes all of a client's calls to one node over a single gRPC stream.
//!
//! The first call opens the stream, or reopens it after a failure. Calls that arrive while a frame is being sent are
//! batched into the next frame, so batches grow with the load and no call waits for a batch to fill. If a caller stops
//! waiting, we cancel its call only if it is a forwarded claim or read. Otherwise we ignore the answer.

use std::{collections::HashMap, error::Error as _, sync::Arc, time::Duration};

use prost::Message as _;
use tokio::{
    sync::{Notify, mpsc, oneshot},
    time::{Instant, MissedTickBehavior, interval_at},
};
use tokio_stream::{StreamExt as _, wrappers::ReceiverStream};
use tonic::{Status, Streaming};

use super::token::Channel;
use super::{FORWARD_BYTES_MAX, jobs};
use crate::{
    calls::{self, CALLS_MAX},
    ids::GroupId,
    task,
    wire::{self, Origin, answer::Outcome, call, groups_client::GroupsClient},
};

/// Maximum number of calls in a frame.
const FRAME_CALLS_MAX: usize = 256;

/// A frame is full at this size. Even after adding one more call of the maximum size, it still fits in a message.
const FRAME_FULL_BYTES: usize = 1 << 20;

/// Maximum number of calls in flight. At `CALLS_MAX` the node would stop reading frames, including cancellations.
const PENDING_MAX: usize = CALLS_MAX - 1;

/// Maximum number of frames queued for the connection.
const FRAMES_WAITING_MAX: usize = 2;

/// A forwarding node closes a stream that has been idle this long, because it occupies a connection slot at the peer.
const FORWARDED_IDLE_TIMEOUT: Duration = Duration::from_secs(30);

/// A queued call, with the channel for its outcome.
struct QueuedCall {
    group: GroupId,
    content: Content,
    answer: oneshot::Sender<Result<Outcome, Status>>,
}

pub(super) enum Content {
    Own(call::Request),
    /// An operation that a node forwards on behalf of the given caller.
    Forwarded(call::Request, Box<Origin>),
    /// A read that a node forwards.
    Read(wire::ForwardRequest),
}

impl Content {
    fn is_cancellable(&self) -> bool {
        matches!(self, Content::Forwarded(call::Request::Claim(_), _) | Content::Read(_))
    }

    fn bytes(&self) -> usize {
        match self {
            Content::Own(request) => request.encoded_len(),
            Content::Forwarded(request, origin) => request.encoded_len() + origin.encoded_len(),
            Content::Read(read) => read.encoded_len(),
        }
    }
}

/// Whether a stream carries the client's own calls or forwarded calls.
#[derive(Clone, Copy, Debug)]
pub(super) enum StreamKind {
    Own,
    /// Calls that a node forwards for its callers.
    Forwarded,
}

/// Sends calls to one node. Clones share the stream.
#[derive(Clone, Debug)]
pub(super) struct CallStream {
    queue: mpsc::Sender<QueuedCall>,
    /// Notified when the caller of a cancellable call stops waiting.
    caller_gone: Arc<Notify>,
}

/// A caller's wait for an outcome. Notifies `caller_gone` if dropped before the outcome arrives.
struct AnswerWait<'a> {
    answered: oneshot::Receiver<Result<Outcome, Status>>,
    caller_gone: Option<&'a Notify>,
}

impl Drop for AnswerWait<'_> {
    fn drop(&mut self) {
        if let Some(caller_gone) = self.caller_gone
            && !self.answered.is_terminated()
        {
            self.answered.close();
            caller_gone.notify_one();
        }
    }
}

impl CallStream {
    pub(super) fn new(channel: Channel, kind: StreamKind) -> CallStream {
        let (queue, queued) = mpsc::channel(CALLS_MAX);
        let caller_gone = Arc::default();
        task::spawn(run(channel, kind, queued, Arc::clone(&caller_gone)));
        CallStream { queue, caller_gone }
    }

    /// Sends a call and waits for its outcome.
    pub(super) async fn call(&self, group: GroupId, request: call::Request) -> Result<Outcome, Status> {
        match self.send(group, Content::Own(request)).await? {
            Outcome::Failure(failure) => Err(calls::status(failure)),
            outcome => Ok(outcome),
        }
    }

    /// Like `call`, but fails only if the node did not answer. A failure reported by the node is an `Outcome`.
    pub(super) async fn send(&self, group: GroupId, content: Content) -> Result<Outcome, Status> {
        let (answer, answered) = oneshot::channel();
        let mut wait = AnswerWait { answered, caller_gone: content.is_cancellable().then_some(&self.caller_gone) };
        let ended = || Status::unavailable("the stream of calls ended");
        self.queue.send(QueuedCall { group, content, answer }).await.map_err(|_| ended())?;
        (&mut wait.answered).await.map_err(|_| ended())?
    }
}

/// The callers waiting for an answer, by call number.
#[derive(Default)]
struct Pending {
    /// The number of the most recent call.
    last: u64,
    callers: HashMap<u64, oneshot::Sender<Result<Outcome, Status>>>,
}

impl Pending {
    /// Numbers a call, adds it to the frame, and remembers its caller.
    fn add(&mut self, frame: &mut wire::ForwardFrame, QueuedCall { group, content, answer }: QueuedCall) {
        self.last += 1;
        self.callers.insert(self.last, answer);
        let request = match content {
            Content::Own(request) => Some(request),
            Content::Forwarded(request, origin) => {
                frame.origins.push(*origin);
                Some(request)
            }
            Content::Read(read) => {
                frame.origins.push(Origin::default()); // A placeholder: the read carries its own origin.
                frame.reads.push(wire::ForwardRequest { call: self.last, ..read });
                None
            }
        };
        frame.calls.push(wire::Call { number: self.last, group: group.0, request });
    }

    /// Delivers each answer in the frame to its caller.
    fn deliver(&mut self, frame: wire::AnswerFrame) {
        for wire::Answer { number, outcome } in frame.answers {
            let Some(caller) = self.callers.remove(&number) else { continue };
            let _ = caller.send(outcome.ok_or_else(|| Status::unknown("an answer without an outcome")));
        }
    }

    fn has_room(&self) -> bool {
        self.callers.len() < PENDING_MAX
    }

    /// Builds a frame that cancels the calls whose callers have gone. They stay pending until the node answers.
    fn cancel(&self) -> wire::ForwardFrame {
        let abandoned = self.callers.iter().filter(|(_, caller)| caller.is_closed());
        wire::ForwardFrame { cancelled: abandoned.map(|(number, _)| *number).collect(), ..Default::default() }
    }

    /// Fails all pending calls because the stream broke.
    fn fail_all(&mut self, status: &Status) {
        for (_, caller) in self.callers.drain() {
            let _ = caller.send(Err(status.clone()));
        }
    }
}

/// Opens a stream whenever there are calls to send, until the client is dropped.
async fn run(channel: Channel, kind: StreamKind, mut queued: mpsc::Receiver<QueuedCall>, caller_gone: Arc<Notify>) {
    while let Some(first) = queued.recv().await {
        if first.answer.is_closed() {
            continue;
        }
        let mut pending = Pending::default();
        let (frames, outgoing) = mpsc::channel(FRAMES_WAITING_MAX);
        let frame = batch(first, &mut queued, &mut pending);
        let channel = channel.clone();
        let outgoing = ReceiverStream::new(outgoing);
        let opened = match kind {
            StreamKind::Own => {
                // Queue the frame first, because a node may not accept the stream until it has read a frame.
                let _ = frames.try_send(frame);
                jobs(channel)
                    .calls(outgoing.map(|frame| wire::CallFrame { calls: frame.calls, refused: Vec::new() }))
                    .await
            }
            // Forwarded calls may have no session, so they cannot always be retried, and a stopping node may be closing
            // this connection. Hold them back until the stream is open, so that an earlier failure is known to have
            // done nothing.
            StreamKind::Forwarded => {
                let _ = frames.try_send(wire::ForwardFrame::default());
                match GroupsClient::new(channel)
                    .max_decoding_message_size(FORWARD_BYTES_MAX)
                    .forward_calls(outgoing)
                    .await
                {
                    Ok(answers) => {
                        let _ = frames.try_send(frame);
                        Ok(answers)
                    }
                    Err(status) if status.source().is_some() && !super::never_sent(&status) => {
                        Err(Status::failed_precondition("the connection was lost before the call was sent"))
                    }
                    Err(status) => Err(status),
                }
            }
        };
        let status = match opened {
            Ok(answers) => exchange(kind, &mut pending, &mut queued, &caller_gone, frames, answers.into_inner()).await,
            Err(status) => status,
        };
        pending.fail_all(&status);
    }
}

/// Sends calls and receives answers until the stream ends. Returns the reason.
async fn exchange(
    kind: StreamKind,
    pending: &mut Pending,
    queued: &mut mpsc::Receiver<QueuedCall>,
    caller_gone: &Notify,
    frames: mpsc::Sender<wire::ForwardFrame>,
    mut answers: Streaming<wire::AnswerFrame>,
) -> Status {
    let mut must_cancel = false;
    let mut is_stopping = false;
    let mut idle_checks = interval_at(Instant::now() + FORWARDED_IDLE_TIMEOUT, FORWARDED_IDLE_TIMEOUT);
    idle_checks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut last_at_check = 0;
    // A node announces that it is stopping with an empty frame. We then wait for the pending answers, and fail new
    // calls without sending them.
    while !(is_stopping && pending.callers.is_empty()) {
        let takes_calls = pending.has_room() || is_stopping;
        tokio::select! {
            biased;
            frame = answers.message() => match frame {
                Ok(Some(frame)) if frame.answers.is_empty() => is_stopping = true,
                Ok(Some(frame)) => pending.deliver(frame),
                Ok(None) => return Status::unavailable("the node closed the stream of calls"),
                // A status with a source comes from the transport, not from the node.
                Err(status) if status.source().is_some() => return Status::unavailable("the connection was lost"),
                Err(status) => return Status::unavailable(format!("the stream of calls broke: {}", status.message())),
            },
            () = caller_gone.notified() => must_cancel = true,
            Ok(permit) = frames.reserve(), if must_cancel => {
                must_cancel = false;
                permit.send(pending.cancel());
            }
            // Build a frame only once the connection can take it, so that more calls can join the batch. No arm may
            // block, because a node stops reading calls while we are not reading its answers.
            next = async { Some((frames.reserve().await.ok()?, queued.recv().await?)) }, if takes_calls => match next {
                Some((_, first)) if first.answer.is_closed() => {}
                Some((_, first)) if is_stopping => drop(first.answer.send(Err(stopping()))),
                Some((permit, first)) => permit.send(batch(first, queued, pending)),
                None => return Status::unavailable("the stream of calls broke"),
            },
            _ = idle_checks.tick(), if matches!(kind, StreamKind::Forwarded) && pending.callers.is_empty() => {
                // If no call was added since the previous check, the stream has been idle for a whole interval.
                if last_at_check == pending.last {
                    return Status::unavailable("the stream of calls was idle");
                }
                last_at_check = pending.last;
            }
        }
    }
    stopping()
}

/// Returns a status meaning that the call was not sent and can be retried at another node.
fn stopping() -> Status {
    Status::failed_precondition("the node is stopping")
}

/// Builds a frame from `first` and the calls queued behind it.
fn batch(first: QueuedCall, queued: &mut mpsc::Receiver<QueuedCall>, pending: &mut Pending) -> wire::ForwardFrame {
    let mut bytes = first.content.bytes();
    let mut frame = wire::ForwardFrame::default();
    pending.add(&mut frame, first);
    while frame.calls.len() < FRAME_CALLS_MAX && bytes < FRAME_FULL_BYTES && pending.has_room() {
        let Ok(next) = queued.try_recv() else { break };
        if next.answer.is_closed() {
            continue; // Its caller has stopped waiting.
        }
        bytes += next.content.bytes();
        pending.add(&mut frame, next);
    }
    frame
}
