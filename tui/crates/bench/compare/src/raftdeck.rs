//! A driver for Raftdeck's job API, written from `proto/jobs.proto` without the client library. It uses no sessions and
//! does no routing: all calls go to the first endpoint, on one `Calls` stream per connection.

use std::{
    cell::{Cell, RefCell},
    collections::{HashMap, VecDeque},
    rc::Rc,
};

use anyhow::{Context, Result, bail};
use futures_util::stream;
use prost::{Message, bytes::Bytes};
use tokio::sync::{mpsc, oneshot};
use tonic::transport::Endpoint;

use self::wire::{answer::Outcome, call::Request, jobs_client::JobsClient};
use crate::{
    Options,
    workloads::{PREFETCH, Producer, Queue, Worker},
};

#[allow(dead_code, clippy::all)]
mod wire {
    tonic::include_proto!("raftdeck.v1");
}

const HANDLER: &str = "echo";
const LEASE_MS: u64 = 30_000;
const CLAIM_WAIT_MS: u64 = 1000;

// These limits match those of the client library in `shared/src/client`.
const FRAME_CALLS_MAX: usize = 256;
/// A frame is full at this size. Even with one more call of the maximum size, it still fits into a message.
const FRAME_FULL_BYTES: usize = 1 << 20;
const MESSAGE_BYTES_MAX: usize = 6 << 20;

/// Waits for a call, and batches it into a frame with any others that are already queued.
async fn next_frame(outgoing: &mut mpsc::UnboundedReceiver<wire::Call>) -> Option<wire::CallFrame> {
    let first = outgoing.recv().await?;
    let mut bytes = first.encoded_len();
    let mut calls = vec![first];
    while calls.len() < FRAME_CALLS_MAX && bytes < FRAME_FULL_BYTES {
        let Ok(call) = outgoing.try_recv() else { break };
        bytes += call.encoded_len();
        calls.push(call);
    }
    Some(wire::CallFrame { calls, ..Default::default() })
}

/// A `Calls` stream. Answers can arrive in any order, so `waiting` finds each caller by the number of its call.
struct Connection {
    calls: mpsc::UnboundedSender<wire::Call>,
    next_number: Cell<u64>,
    waiting: RefCell<HashMap<u64, oneshot::Sender<Outcome>>>,
}

impl Connection {
    async fn open(endpoint: &str) -> Result<Rc<Connection>> {
        // Like the client library, keep hyper's default HTTP/2 window and frame sizes.
        let channel = Endpoint::new(format!("http://{endpoint}"))?.connect().await?;
        let (calls, outgoing) = mpsc::unbounded_channel();
        let frames = stream::unfold(outgoing, |mut outgoing| async move {
            let frame = next_frame(&mut outgoing).await?;
            Some((frame, outgoing))
        });
        let mut client = JobsClient::new(channel).max_decoding_message_size(MESSAGE_BYTES_MAX);
        let mut answers = client.calls(frames).await?.into_inner();
        let connection = Rc::new(Connection { calls, next_number: Cell::new(1), waiting: RefCell::default() });
        let reader = connection.clone();
        tokio::task::spawn_local(async move {
            while let Ok(Some(frame)) = answers.message().await.inspect_err(|status| eprintln!("{status}")) {
                for answer in frame.answers {
                    if let Some(caller) = reader.waiting.borrow_mut().remove(&answer.number)
                        && let Some(outcome) = answer.outcome
                    {
                        let _ = caller.send(outcome);
                    }
                }
            }
            reader.waiting.borrow_mut().clear();
        });
        Ok(connection)
    }

    async fn call(&self, request: Request) -> Result<Outcome> {
        let number = self.next_number.replace(self.next_number.get() + 1);
        let (caller, outcome) = oneshot::channel();
        self.waiting.borrow_mut().insert(number, caller);
        self.calls.send(wire::Call { number, request: Some(request), ..Default::default() })?;
        outcome.await.context("the stream of calls has ended")
    }
}

pub struct Raftdeck {
    connections: Vec<Rc<Connection>>,
    queues: Vec<String>,
    /// Whether workers claim without naming a queue, so that each claim spans all groups.
    claims_anywhere: bool,
}

impl Raftdeck {
    pub async fn open(options: &Options) -> Result<Raftdeck> {
        let mut connections = Vec::new();
        for _ in 0..options.connections() {
            connections.push(Connection::open(&options.endpoints[0]).await?);
        }
        Ok(Raftdeck { connections, queues: options.names.clone(), claims_anywhere: options.workload == "any-jobs" })
    }
}

impl Queue for Raftdeck {
    type Producer = Client;
    type Worker = Client;

    async fn producer(&self, number: usize) -> Result<Client> {
        Ok(Client {
            connection: self.connections[number % self.connections.len()].clone(),
            queue: self.queues[number % self.queues.len()].clone(),
            claims_anywhere: self.claims_anywhere,
            name: format!("w{number}"),
            claimed: VecDeque::new(),
        })
    }

    async fn worker(&self, number: usize) -> Result<Client> {
        self.producer(number).await
    }
}

pub struct Client {
    connection: Rc<Connection>,
    queue: String,
    claims_anywhere: bool,
    name: String,
    claimed: VecDeque<wire::ClaimedJob>,
}

impl Client {
    /// Returns the next claimed job, and claims more if none is left.
    async fn next_job(&mut self) -> Result<wire::ClaimedJob> {
        loop {
            if let Some(job) = self.claimed.pop_front() {
                return Ok(job);
            }
            let claim = wire::ClaimRequest {
                worker: self.name.clone(),
                queues: if self.claims_anywhere { Vec::new() } else { vec![self.queue.clone()] },
                handlers: vec![HANDLER.into()],
                max_jobs: PREFETCH.into(),
                lease_ms: LEASE_MS,
                wait_ms: CLAIM_WAIT_MS,
                ..Default::default()
            };
            match self.connection.call(Request::Claim(claim)).await? {
                Outcome::Claim(reply) => self.claimed = reply.jobs.into(),
                other => bail!("a claim failed: {other:?}"),
            }
        }
    }
}

impl Producer for Client {
    async fn submit(&mut self, payload: Vec<u8>) -> Result<()> {
        let job = wire::NewJob {
            handler: HANDLER.into(),
            queue: self.queue.clone(),
            payload: payload.into(),
            ..Default::default()
        };
        match self
            .connection
            .call(Request::Submit(wire::SubmitRequest { job: Some(job), ..Default::default() }))
            .await?
        {
            Outcome::Submit(_) => Ok(()),
            other => bail!("a submit failed: {other:?}"),
        }
    }
}

impl Worker for Client {
    async fn complete_next(&mut self) -> Result<Bytes> {
        let job = self.next_job().await?;
        let ack = wire::Ack { lease: Some(wire::LeaseRef { job: job.id, token: job.token }), ..Default::default() };
        match self.connection.call(Request::Ack(wire::AckRequest { acks: vec![ack], ..Default::default() })).await? {
            Outcome::Ack(reply) if reply.settled.first().is_some_and(|ack| ack.refused.is_empty()) => Ok(job.payload),
            other => bail!("an ack failed: {other:?}"),
        }
    }
}
