//! The stream of calls to one node, shared by all callers of a client.
//!
//! The first call opens the stream, also after it broke. Calls that arrive while a frame is being sent go into the next
//! frame, so frames grow with the load and no call waits for others. A caller that stops waiting cancels only a forwarded claim or read;
//! the answer to any other call is ignored when it comes.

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

/// Most calls in one frame.
const FRAME_CALLS_MAX: usize = 256;

/// Bytes after which a frame is full. With one more call of the largest size, it still fits a message.
const FRAME_FULL_BYTES: usize = 1 << 20;

/// Most calls without an answer. With one more, the node would read no frame, and so no cancellation.
const PENDING_MAX: usize = CALLS_MAX - 1;

/// Most frames that wait for the connection.
const FRAMES_WAITING_MAX: usize = 2;

/// A node ends a stream that has carried no call for so long. An open stream keeps a connection slot of its peer.
const FORWARDED_IDLE_TIMEOUT: Duration = Duration::from_secs(30);

/// A call, and where its outcome goes.
struct Asked {
    group: GroupId,
    content: Content,
    answer: oneshot::Sender<Result<Outcome, Status>>,
}

/// What a call asks for.
pub(super) enum Content {
    Own(call::Request),
    /// An operation that a node passes on for this caller.
    Forwarded(call::Request, Box<Origin>),
    /// A read that a node passes on.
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

/// Whose calls a stream carries.
#[derive(Clone, Copy, Debug)]
pub(super) enum Whose {
    Own,
    /// Those of the callers of a node.
    Forwarded,
}

/// Sends calls to one node. Clones share the stream.
#[derive(Clone, Debug)]
pub(super) struct CallStream {
    asked: mpsc::Sender<Asked>,
    /// Notified when the caller of a cancellable call has gone.
    gone: Arc<Notify>,
}

/// Waits for an outcome. If it is dropped before that, it notifies `gone`.
struct Awaited<'a> {
    answered: oneshot::Receiver<Result<Outcome, Status>>,
    gone: Option<&'a Notify>,
}

impl Drop for Awaited<'_> {
    fn drop(&mut self) {
        if let Some(gone) = self.gone.filter(|_| !self.answered.is_terminated()) {
            self.answered.close();
            gone.notify_one();
        }
    }
}

impl CallStream {
    pub(super) fn new(channel: Channel, whose: Whose) -> CallStream {
        let (asked, waiting) = mpsc::channel(CALLS_MAX);
        let gone = Arc::default();
        task::spawn(run(channel, whose, waiting, Arc::clone(&gone)));
        CallStream { asked, gone }
    }

    /// Sends a call and waits for its outcome.
    pub(super) async fn call(&self, group: GroupId, request: call::Request) -> Result<Outcome, Status> {
        match self.send(group, Content::Own(request)).await? {
            Outcome::Failure(failure) => Err(calls::status(failure)),
            outcome => Ok(outcome),
        }
    }

    /// Fails only if the node has not answered.
    pub(super) async fn send(&self, group: GroupId, content: Content) -> Result<Outcome, Status> {
        let (answer, answered) = oneshot::channel();
        let mut awaited = Awaited { answered, gone: content.is_cancellable().then_some(&self.gone) };
        let ended = || Status::unavailable("the stream of calls ended");
        self.asked.send(Asked { group, content, answer }).await.map_err(|_| ended())?;
        (&mut awaited.answered).await.map_err(|_| ended())?
    }
}

/// The callers that wait for an answer, by the number of their call.
#[derive(Default)]
struct Pending {
    last: u64,
    callers: HashMap<u64, oneshot::Sender<Result<Outcome, Status>>>,
}

impl Pending {
    fn add(&mut self, frame: &mut wire::ForwardFrame, Asked { group, content, answer }: Asked) {
        self.last += 1;
        self.callers.insert(self.last, answer);
        let request = match content {
            Content::Own(request) => Some(request),
            Content::Forwarded(request, origin) => {
                frame.origins.push(*origin);
                Some(request)
            }
            Content::Read(read) => {
                frame.origins.push(Origin::default()); // The read names its caller.
                frame.reads.push(wire::ForwardRequest { call: self.last, ..read });
                None
            }
        };
        frame.calls.push(wire::Call { number: self.last, group: group.0, request });
    }

    fn answered(&mut self, frame: wire::AnswerFrame) {
        for wire::Answer { number, outcome } in frame.answers {
            let Some(caller) = self.callers.remove(&number) else { continue };
            let _ = caller.send(outcome.ok_or_else(|| Status::unknown("an answer without an outcome")));
        }
    }

    fn has_room(&self) -> bool {
        self.callers.len() < PENDING_MAX
    }

    /// The frame that cancels the calls whose callers have gone. They keep their places until the node answers.
    fn cancel(&self) -> wire::ForwardFrame {
        let gone = self.callers.iter().filter(|(_, caller)| caller.is_closed());
        wire::ForwardFrame { cancelled: gone.map(|(number, _)| *number).collect(), ..Default::default() }
    }

    /// Fails all pending calls because the stream broke.
    fn broken(&mut self, status: &Status) {
        for (_, caller) in self.callers.drain() {
            let _ = caller.send(Err(status.clone()));
        }
    }
}

/// Keeps a stream open while there are calls, until the client is dropped.
async fn run(channel: Channel, whose: Whose, mut waiting: mpsc::Receiver<Asked>, gone: Arc<Notify>) {
    while let Some(first) = waiting.recv().await {
        if first.answer.is_closed() {
            continue;
        }
        let mut pending = Pending::default();
        let (frames, outgoing) = mpsc::channel(FRAMES_WAITING_MAX);
        let frame = batch(first, &mut waiting, &mut pending);
        let (channel, outgoing) = (channel.clone(), ReceiverStream::new(outgoing));
        let opened = match whose {
            Whose::Own => {
                // Before the stream is opened: a node may accept it only when it has read the first frame.
                let _ = frames.try_send(frame);
                jobs(channel)
                    .calls(outgoing.map(|frame| wire::CallFrame { calls: frame.calls, refused: Vec::new() }))
                    .await
            }
            // These calls may have no session, and the connection may be one that a stopping node is closing. So they wait until
            // the stream is open, and a failure before that has done nothing.
            Whose::Forwarded => {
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
            Ok(answers) => exchange(whose, &mut pending, &mut waiting, &gone, frames, answers.into_inner()).await,
            Err(status) => status,
        };
        pending.broken(&status);
    }
}

/// Sends calls and receives answers until the stream breaks. Returns why it did.
async fn exchange(
    whose: Whose,
    pending: &mut Pending,
    waiting: &mut mpsc::Receiver<Asked>,
    gone: &Notify,
    frames: mpsc::Sender<wire::ForwardFrame>,
    mut answers: Streaming<wire::AnswerFrame>,
) -> Status {
    let (mut must_cancel, mut is_stopping) = (false, false);
    let mut idle_checks = interval_at(Instant::now() + FORWARDED_IDLE_TIMEOUT, FORWARDED_IDLE_TIMEOUT);
    idle_checks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut last_at_check = 0;
    while !(is_stopping && pending.callers.is_empty()) {
        let takes_calls = pending.has_room() || is_stopping;
        tokio::select! {
            biased;
            frame = answers.message() => match frame {
                Ok(Some(frame)) if frame.answers.is_empty() => is_stopping = true,
                Ok(Some(frame)) => pending.answered(frame),
                Ok(None) => return Status::unavailable("the node closed the stream of calls"),
                // A status with a source was made by the transport, not by the node.
                Err(status) if status.source().is_some() => return Status::unavailable("the connection was lost"),
                Err(status) => return Status::unavailable(format!("the stream of calls broke: {}", status.message())),
            },
            () = gone.notified() => must_cancel = true,
            Ok(permit) = frames.reserve(), if must_cancel => {
                must_cancel = false;
                permit.send(pending.cancel());
            }
            // A frame is gathered only when the connection can take it: until then, further calls join it. No arm may wait, because a
            // node reads no calls while its answers are not read.
            next = async { Some((frames.reserve().await.ok()?, waiting.recv().await?)) }, if takes_calls => match next {
                Some((_, first)) if first.answer.is_closed() => {}
                Some((_, first)) if is_stopping => drop(first.answer.send(Err(stopping()))),
                Some((permit, first)) => permit.send(batch(first, waiting, pending)),
                None => return Status::unavailable("the stream of calls broke"),
            },
            _ = idle_checks.tick(), if matches!(whose, Whose::Forwarded) && pending.callers.is_empty() => {
                if std::mem::replace(&mut last_at_check, pending.last) == pending.last {
                    return Status::unavailable("the stream of calls was idle");
                }
            }
        }
    }
    stopping()
}

/// Says that the call was not sent, and that another node may take it.
fn stopping() -> Status {
    Status::failed_precondition("the node is stopping")
}

/// Puts the first call and those that wait behind it into a frame.
fn batch(first: Asked, waiting: &mut mpsc::Receiver<Asked>, pending: &mut Pending) -> wire::ForwardFrame {
    let mut bytes = first.content.bytes();
    let mut frame = wire::ForwardFrame::default();
    pending.add(&mut frame, first);
    while frame.calls.len() < FRAME_CALLS_MAX && bytes < FRAME_FULL_BYTES && pending.has_room() {
        let Ok(next) = waiting.try_recv() else { break };
        if next.answer.is_closed() {
            continue; // Its caller has stopped waiting.
        }
        bytes += next.content.bytes();
        pending.add(&mut frame, next);
    }
    frame
}
