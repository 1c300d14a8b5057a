//! The stream of calls to one node, shared by all callers of a client.
//!
//! The first call opens the stream, also after it broke. Calls that arrive while a frame is being sent go into the next
//! frame, so frames grow with the load and no call waits for others. A caller that stops waiting does not cancel its call:
//! the answer is ignored when it comes.

use std::collections::HashMap;

use tokio::sync::{mpsc, oneshot};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Status, Streaming};

use super::jobs;
use super::token::Channel;
use crate::{
    calls::{self, CALLS_MAX},
    ids::GroupId,
    wire::{self, answer::Outcome, call},
};

/// Most calls in one frame.
const FRAME_CALLS_MAX: usize = 256;

/// Bytes after which a frame is full. With one more call of the largest size, it still fits a message.
const FRAME_FULL_BYTES: usize = 1 << 20;

/// Most frames that wait for the connection.
const FRAMES_WAITING_MAX: usize = 2;

/// A call, and where its outcome goes.
struct Asked {
    group: GroupId,
    request: call::Request,
    answer: oneshot::Sender<Result<Outcome, Status>>,
}

/// Sends calls to one node. Clones share the stream.
#[derive(Clone, Debug)]
pub(super) struct CallStream {
    asked: mpsc::Sender<Asked>,
}

impl CallStream {
    pub(super) fn new(channel: Channel) -> CallStream {
        let (asked, waiting) = mpsc::channel(CALLS_MAX);
        tokio::spawn(run(channel, waiting));
        CallStream { asked }
    }

    /// Sends a call and waits for its outcome.
    pub(super) async fn call(&self, group: GroupId, request: call::Request) -> Result<Outcome, Status> {
        let (answer, answered) = oneshot::channel();
        let ended = || Status::unavailable("the stream of calls ended");
        self.asked.send(Asked { group, request, answer }).await.map_err(|_| ended())?;
        answered.await.map_err(|_| ended())?
    }
}

/// The callers that wait for an answer, by the number of their call.
#[derive(Default)]
struct Pending {
    last: u64,
    callers: HashMap<u64, oneshot::Sender<Result<Outcome, Status>>>,
}

impl Pending {
    fn add(&mut self, Asked { group, request, answer }: Asked) -> wire::Call {
        self.last += 1;
        self.callers.insert(self.last, answer);
        wire::Call { number: self.last, group: group.0, request: Some(request) }
    }

    fn answered(&mut self, frame: wire::AnswerFrame) {
        for wire::Answer { number, outcome } in frame.answers {
            let Some(caller) = self.callers.remove(&number) else { continue };
            let _ = caller.send(match outcome {
                Some(Outcome::Failure(failure)) => Err(calls::status(failure)),
                Some(outcome) => Ok(outcome),
                None => Err(Status::unknown("an answer without an outcome")),
            });
        }
    }

    /// Fails all pending calls because the stream broke.
    fn broken(&mut self, status: &Status) {
        for (_, caller) in self.callers.drain() {
            let _ = caller.send(Err(status.clone()));
        }
    }
}

/// Keeps a stream open while there are calls, until the client is dropped.
async fn run(channel: Channel, mut waiting: mpsc::Receiver<Asked>) {
    let client = jobs(channel);
    while let Some(first) = waiting.recv().await {
        let mut pending = Pending::default();
        let (frames, outgoing) = mpsc::channel(FRAMES_WAITING_MAX);
        // Before the stream is opened: a node may accept it only when it has read the first frame.
        let _ = frames.try_send(gather(first, &mut waiting, &mut pending));
        let status = match client.clone().calls(ReceiverStream::new(outgoing)).await {
            Ok(answers) => exchange(&mut pending, &mut waiting, frames, answers.into_inner()).await,
            Err(status) => status,
        };
        pending.broken(&status);
    }
}

/// Sends calls and receives answers until the stream breaks. Returns why it did.
async fn exchange(
    pending: &mut Pending,
    waiting: &mut mpsc::Receiver<Asked>,
    frames: mpsc::Sender<wire::CallFrame>,
    mut answers: Streaming<wire::AnswerFrame>,
) -> Status {
    loop {
        let has_room = pending.callers.len() < CALLS_MAX;
        tokio::select! {
            biased;
            frame = answers.message() => match frame {
                Ok(Some(frame)) => pending.answered(frame),
                Ok(None) => return Status::unavailable("the node closed the stream of calls"),
                Err(status) => return Status::unavailable(format!("the stream of calls broke: {}", status.message())),
            },
            // A frame is gathered only when the connection can take it: until then, further calls join it.
            permit = frames.reserve(), if has_room && !waiting.is_empty() => match permit {
                Ok(permit) => {
                    if let Ok(first) = waiting.try_recv() {
                        permit.send(gather(first, waiting, pending));
                    }
                }
                Err(_) => return Status::unavailable("the stream of calls broke"),
            },
            first = waiting.recv(), if has_room && waiting.is_empty() => match first {
                Some(first) => {
                    let frame = gather(first, waiting, pending);
                    if frames.send(frame).await.is_err() {
                        return Status::unavailable("the stream of calls broke");
                    }
                }
                None => return Status::cancelled("the client was dropped"),
            },
        }
    }
}

/// Puts the first call and those that wait behind it into a frame.
fn gather(first: Asked, waiting: &mut mpsc::Receiver<Asked>, pending: &mut Pending) -> wire::CallFrame {
    let mut bytes = first.request.encoded_len();
    let mut calls = vec![pending.add(first)];
    while calls.len() < FRAME_CALLS_MAX && bytes < FRAME_FULL_BYTES {
        let Ok(next) = waiting.try_recv() else { break };
        if next.answer.is_closed() {
            continue; // Its caller has stopped waiting.
        }
        bytes += next.request.encoded_len();
        calls.push(pending.add(next));
    }
    wire::CallFrame { calls }
}
