//! A driver for NATS JetStream. It uses a file-backed stream with a replica on each endpoint, and connects all clients
//! to the stream's leader. Workers share one pull consumer, and wait for each ack to be confirmed.
//!
//! We implement the text protocol ourselves, because the official client cannot be built without TLS.

use std::{cell::RefCell, rc::Rc, time::Duration};

use anyhow::{Context, Result, bail, ensure};
use prost::bytes::Bytes;
use tokio::{
    io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader, BufWriter},
    net::{TcpStream, tcp::OwnedReadHalf},
    sync::mpsc,
    task::spawn_local,
};

use crate::{
    Options,
    workloads::{PREFETCH, Producer, Queue, Worker},
};

/// Maximum number of commands that are written between two flushes.
const WRITE_COMMANDS_MAX: usize = 1024;

/// The size of the I/O buffers. They let small messages share a system call, while larger ones bypass them.
const BUFFER_BYTES: usize = 64 << 10;

/// How long to wait for all servers to learn the subjects of a new stream and consumer. Until then they drop requests.
const PROPAGATION: Duration = Duration::from_millis(200);

struct Message {
    reply_to: String,
    payload: Vec<u8>,
}

struct Connection {
    name: String,
    commands: mpsc::UnboundedSender<Vec<u8>>,
    /// The inboxes, indexed by subscription id.
    inboxes: RefCell<Vec<mpsc::UnboundedSender<Message>>>,
}

impl Connection {
    /// Connects to a server, and spawns one task that writes commands and one that reads messages.
    async fn open(endpoint: &str, name: String) -> Result<Rc<Connection>> {
        let socket = TcpStream::connect(endpoint).await?;
        socket.set_nodelay(true)?;
        let (input, output) = socket.into_split();
        let mut output = BufWriter::with_capacity(BUFFER_BYTES, output);
        let (commands, mut outgoing) = mpsc::unbounded_channel();
        commands.send(b"CONNECT {\"verbose\":false,\"pedantic\":false}\r\n".to_vec())?;
        spawn_local(async move {
            let mut batch = Vec::new();
            while outgoing.recv_many(&mut batch, WRITE_COMMANDS_MAX).await > 0 {
                for command in batch.drain(..) {
                    output.write_all(&command).await?;
                }
                output.flush().await?;
            }
            anyhow::Ok(())
        });
        let connection = Rc::new(Connection { name, commands, inboxes: RefCell::default() });
        let reader = connection.clone();
        spawn_local(async move {
            if let Err(error) = reader.read(BufReader::with_capacity(BUFFER_BYTES, input)).await {
                eprintln!("{error}");
            }
            reader.inboxes.borrow_mut().clear();
        });
        Ok(connection)
    }

    /// Reads from the server until it closes the connection, and routes each message to its inbox.
    async fn read(&self, mut input: BufReader<OwnedReadHalf>) -> Result<()> {
        let mut line = String::new();
        while input.read_line(&mut line).await? > 0 {
            match line.split_ascii_whitespace().collect::<Vec<_>>().as_slice() {
                ["MSG", _, id, reply_to @ .., length] => {
                    let mut payload = vec![0; length.parse()?];
                    input.read_exact(&mut payload).await?;
                    if let Some(inbox) = self.inboxes.borrow().get(id.parse::<usize>()?) {
                        let _ = inbox.send(Message { reply_to: reply_to.concat(), payload });
                    }
                }
                ["PING"] => self.commands.send(b"PONG\r\n".to_vec())?,
                // An empty line ends a payload.
                [] | ["INFO", ..] => {}
                _ => bail!("expected MSG, PING or INFO, got {line:?}"),
            }
            line.clear();
        }
        Ok(())
    }

    /// Subscribes to a new subject, on which the caller can receive replies.
    fn inbox(self: &Rc<Self>) -> Result<Inbox> {
        let (sender, messages) = mpsc::unbounded_channel();
        let id = self.inboxes.borrow().len();
        self.inboxes.borrow_mut().push(sender);
        let subject = format!("_INBOX.{}.{id}", self.name);
        self.commands.send(format!("SUB {subject} {id}\r\n").into())?;
        Ok(Inbox { connection: self.clone(), subject, messages })
    }
}

/// Publishes messages, and receives the replies to them.
struct Inbox {
    connection: Rc<Connection>,
    subject: String,
    messages: mpsc::UnboundedReceiver<Message>,
}

impl Inbox {
    fn publish(&self, subject: &str, payload: &[u8]) -> Result<()> {
        let head = format!("PUB {subject} {} {}\r\n", self.subject, payload.len());
        Ok(self.connection.commands.send([head.as_bytes(), payload, b"\r\n"].concat())?)
    }

    async fn receive(&mut self) -> Result<Message> {
        self.messages.recv().await.context("the connection is closed")
    }

    async fn request(&mut self, subject: &str, payload: &[u8]) -> Result<String> {
        self.publish(subject, payload)?;
        let reply = String::from_utf8(self.receive().await?.payload)?;
        ensure!(!reply.contains(r#""error":"#), "a request to {subject} failed: {reply}");
        Ok(reply)
    }
}

pub struct Nats {
    connections: Vec<Rc<Connection>>,
    stream: String,
}

impl Nats {
    pub async fn open(options: &Options) -> Result<Nats> {
        let stream = options.names[0].clone();
        let mut control = Connection::open(&options.endpoints[0], stream.clone()).await?.inbox()?;
        let has_workers = options.workload == "jobs";
        let retention = if has_workers { "workqueue" } else { "limits" };
        let replicas = options.endpoints.len();
        let config =
            format!(r#"{{"name":"{stream}","retention":"{retention}","storage":"file","num_replicas":{replicas}}}"#);
        let created = control.request(&format!("$JS.API.STREAM.CREATE.{stream}"), config.as_bytes()).await?;
        if has_workers {
            let config = r#"{"durable_name":"workers","ack_policy":"explicit","max_ack_pending":20000}"#;
            let request = format!(r#"{{"stream_name":"{stream}","config":{config}}}"#);
            control.request(&format!("$JS.API.CONSUMER.CREATE.{stream}.workers"), request.as_bytes()).await?;
        }
        // The servers are named n1, n2 and so on, in the order of the endpoints.
        let leader = (0..replicas).find(|index| created.contains(&format!(r#""leader":"n{}""#, index + 1)));
        let leader = leader.with_context(|| format!("the stream has no leader: {created}"))?;
        let mut connections = Vec::new();
        for number in 0..options.connections() {
            connections.push(Connection::open(&options.endpoints[leader], format!("{stream}-{number}")).await?);
        }
        tokio::time::sleep(PROPAGATION).await;
        Ok(Nats { connections, stream })
    }

    fn inbox(&self, number: usize) -> Result<Inbox> {
        self.connections[number % self.connections.len()].inbox()
    }
}

impl Queue for Nats {
    type Producer = Publisher;
    type Worker = Consumer;

    async fn producer(&self, number: usize) -> Result<Publisher> {
        Ok(Publisher { acks: self.inbox(number)?, subject: self.stream.clone() })
    }

    async fn worker(&self, number: usize) -> Result<Consumer> {
        let pull_subject = format!("$JS.API.CONSUMER.MSG.NEXT.{}.workers", self.stream);
        Ok(Consumer { jobs: self.inbox(number)?, acks: self.inbox(number)?, pull_subject, requested: 0 })
    }

    async fn close(&self) -> Result<()> {
        self.inbox(0)?.request(&format!("$JS.API.STREAM.DELETE.{}", self.stream), b"").await.map(drop)
    }
}

pub struct Publisher {
    acks: Inbox,
    subject: String,
}

impl Producer for Publisher {
    async fn submit(&mut self, payload: Vec<u8>) -> Result<()> {
        self.acks.request(&self.subject, &payload).await.map(drop)
    }
}

pub struct Consumer {
    jobs: Inbox,
    acks: Inbox,
    pull_subject: String,
    /// How many jobs from the last pull this worker has yet to take.
    requested: u16,
}

impl Worker for Consumer {
    async fn complete_next(&mut self) -> Result<Bytes> {
        if self.requested == 0 {
            self.jobs.publish(&self.pull_subject, format!(r#"{{"batch":{PREFETCH}}}"#).as_bytes())?;
            self.requested = PREFETCH;
        }
        let job = self.jobs.receive().await?;
        self.requested -= 1;
        ensure!(!job.reply_to.is_empty(), "a pull was refused");
        self.acks.request(&job.reply_to, b"+ACK").await?;
        Ok(job.payload.into())
    }
}
