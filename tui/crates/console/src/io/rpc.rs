//! Runs the effects that `update` returns. Each runs in a task and replies with a message, so the loop never blocks.

use std::{
    sync::{Arc, Mutex},
    time::Duration,
};

use futures_util::future::{join_all, join3};
use raftdeck_admin::{
    caller::Caller,
    connect::Target,
    keys::register,
    launch::{ClusterDirectory, Log, temporary},
    load::ledger::Ledger,
};
use raftdeck_cluster::world::fact::Slot;
use raftdeck_shared::{
    client::{Channel, admin, describe, jobs},
    cluster::NodeEntry,
    cluster_time,
    ids::NodeId,
    task,
    wire::{ClusterClock, GetReply, GetRequest, ProcessLogRequest},
};
use raftdeck_text::cells::clean;
use tokio::{sync::watch, task::AbortHandle, time::timeout};
use tonic::Code;

use super::{
    journal, key_summaries,
    runner::Runner,
    streams::{self, EventSender},
};
use crate::{
    lists::{
        row::lines,
        source::{CALL_TIMEOUT, Reader},
    },
    model::{
        lesson::RunnerRequest,
        listing::FeedKind,
        msg::{Body, CommandId, Effect, Msg},
    },
};

/// Maximum number of bytes to read from the end of a log file.
const LOG_BYTES_MAX: u64 = 256 << 10;

/// Timeout for setting a node's clock. A node that misses a setting gets the next renewal instead.
const CLOCK_TIMEOUT: Duration = Duration::from_secs(2);

/// The channel to a node, and the task that watches it.
struct Connection {
    channel: Channel,
    task: AbortHandle,
}

/// The console's connections to the cluster. Clones share the same connections.
#[derive(Clone)]
pub(crate) struct Rpc {
    /// One connection per node, indexed by the node's [`Slot`] (its position in the console's list of nodes).
    connections: Arc<Mutex<Vec<Connection>>>,
    reader: Reader,
    runner: Runner,
    sender: EventSender,
    key_poll_interval: watch::Sender<Option<Duration>>,
    /// Sends the user's requests to the thread that runs the lesson, if there is one.
    pub(crate) lesson: Option<std::sync::mpsc::Sender<RunnerRequest>>,
}

impl Rpc {
    /// Starts a task for each node, without waiting for any node.
    pub(crate) fn open(target: &Target, sender: &EventSender) -> anyhow::Result<Rpc> {
        let silent = Target { caller: Caller::Silent, ..target.clone() };
        let client = target.credentials.client(target.addresses())?;
        let reader = Reader::new(silent.clone(), client, CALL_TIMEOUT);
        let runner = Runner::new(silent, sender.clone());
        let rpc = Rpc {
            connections: Arc::default(),
            reader,
            runner,
            sender: sender.clone(),
            key_poll_interval: Default::default(),
            lesson: None,
        };
        for (index, api) in target.addresses().enumerate() {
            rpc.connect(Slot(index), &api);
        }
        Ok(rpc)
    }

    /// Records the jobs that this console submits in the demo's job ledger, and forwards the ledger's counts to the
    /// event loop whenever they change.
    pub(crate) fn follow_ledger(&mut self, ledger: Arc<Ledger>) {
        let mut tally = ledger.subscribe();
        self.runner.ledger = Some(ledger);
        let sender = self.sender.clone();
        task::spawn(async move {
            while tally.changed().await.is_ok() {
                let body = Body::Tally(*tally.borrow_and_update());
                if sender.queue.send(Msg { at: sender.clock.now(), body }).await.is_err() {
                    return;
                }
            }
        });
    }

    pub(crate) async fn close(&self) {
        self.connections.lock().expect("no holder panics").iter().for_each(|connection| connection.task.abort());
        self.runner.stop_all().await;
    }

    /// Starts watching the node in `slot` at `address`, replacing any previous connection.
    pub(crate) fn connect(&self, slot: Slot, address: &str) {
        let Ok(channel) = self.reader.target.credentials.channel(address) else { return };
        let keys = key_summaries::poll(slot, channel.clone(), self.key_poll_interval.subscribe(), self.sender.clone());
        let connected = Arc::default();
        let journal = journal::follow(channel.clone(), self.sender.clone(), Arc::clone(&connected));
        let has_tls = self.reader.target.has_tls();
        let stream = streams::watch_and_notify(slot, channel.clone(), has_tls, self.sender.clone(), connected);
        let connection = Connection { channel, task: task::spawn(join3(stream, keys, journal)).abort_handle() };
        let mut connections = self.connections.lock().expect("no holder panics");
        match connections.get_mut(slot.0) {
            Some(before) => std::mem::replace(before, connection).task.abort(),
            // Slots are assigned in order.
            None => connections.push(connection),
        }
    }

    /// Sets the interval at which every node's keys are polled. `None` stops the polling.
    pub(crate) fn set_key_poll_interval(&self, every: Option<Duration>) {
        self.key_poll_interval.send_if_modified(|before| std::mem::replace(before, every) != every);
    }

    /// Starts an effect. Effects on the terminal are ignored here, because the event loop runs them.
    pub(crate) fn start(&self, effect: Effect) {
        let rpc = self.clone();
        match effect {
            Effect::Quit
            | Effect::Suspend
            | Effect::Repaint
            | Effect::Screenshot
            | Effect::Edit(_)
            | Effect::Copy(_)
            | Effect::Mouse(_)
            | Effect::Context(_)
            | Effect::Record(_) => {}
            Effect::Lesson(order) => {
                if let Some(lesson) = &rpc.lesson {
                    let _ = lesson.send(order); // The runner outlives the console.
                }
            }
            Effect::Connect { slot, api } => self.connect(slot, &api),
            Effect::SetClock(setting) => {
                task::spawn(async move {
                    if let Err(why) = rpc.set_clock(setting).await {
                        rpc.send(Body::ClockRefused(why)).await;
                    }
                });
            }
            Effect::DropMessage { api, message } => self.spawn_reply(async move {
                let dropped = rpc.reader.admin((&api, None), message, |mut admin, request| async move {
                    admin.drop_message(request).await
                });
                let dropped = dropped.await.inspect(|_| temporary::note_fault(&rpc.reader.target, "drop a message"));
                Body::Notice(dropped.map(|_| "message dropped".into()).map_err(|why| clean(&why)))
            }),
            Effect::Register { command_id, api, group, call } => {
                self.spawn_reply(async move {
                    Body::Register(command_id, register::call(&rpc.reader.target, &api, group, call).await)
                });
            }
            Effect::ReadJob { api, job } => self.spawn_reply(async move { Body::Job(rpc.read_job(&api, job).await) }),
            Effect::Bind { command_id, commands } => self.spawn_reply(self.runner.bind(command_id, commands)),
            Effect::Run { command_id, command } => self.spawn_reply(self.runner.run(command_id, *command)),
            Effect::Reconnect => self.sender.retry.notify_waiters(),
            Effect::Stop(command_id) => self.runner.stop(command_id),
            Effect::Tab { command_id, node, close } => self.spawn(command_id, async move {
                let tab = move |directory: &ClusterDirectory, node: &NodeEntry| match close {
                    true => directory.close_ended_tab(node),
                    false => directory.show_tab(node),
                };
                rpc.in_directory(node, tab).await
            }),
            Effect::ReadList(list, kind, request) => self.spawn_reply(async move {
                let read = match kind {
                    FeedKind::Rows | FeedKind::Marks => list.read,
                    FeedKind::Count => list.count,
                    FeedKind::Details => list.read_details,
                };
                let query = request.query.clone();
                let read = read.expect("feeds only request data that the list can read");
                let answer = read(rpc.reader.with_snapshot(request.snapshot.clone()), *request);
                let answer =
                    cluster_time::timeout(3 * CALL_TIMEOUT, answer).await.unwrap_or_else(|| Err("no answer".into()));
                Body::Table(list.name, kind, query, answer.map(Arc::new).map_err(|why| clean(why.message())))
            }),
            Effect::ReadLog { slot, id, api } => {
                self.spawn_reply(async move { Body::Log(slot, rpc.read_log(id, &api).await) });
            }
        }
    }

    /// Sends a clock setting to all nodes, and fails if any refuses it. A node that is down gets the setting from its
    /// peers when it starts.
    pub(crate) async fn set_clock(&self, setting: ClusterClock) -> Result<(), String> {
        let channels = Vec::from_iter(
            self.connections.lock().expect("no holder panics").iter().map(|connection| connection.channel.clone()),
        );
        // A node that times out or is unreachable is not an error. Only an explicit refusal is.
        let set = |channel| async move { timeout(CLOCK_TIMEOUT, admin(channel).set_clock(setting)).await.ok()?.err() };
        let mut errors = join_all(channels.into_iter().map(set)).await.into_iter().flatten();
        match errors.find(|error| matches!(error.code(), Code::InvalidArgument | Code::PermissionDenied)) {
            Some(refusal) => Err(clean(refusal.message())),
            None => Ok(()),
        }
    }

    /// Reads a job as one node has applied it. That needs no quorum, and no time of the cluster.
    async fn read_job(&self, api: &str, id: u64) -> Result<Box<GetReply>, String> {
        let mut node = jobs(self.reader.channel(api)?);
        let reply = timeout(CALL_TIMEOUT, node.get(GetRequest { id, local: true, ..GetRequest::default() })).await;
        let reply = reply.map_err(|_| "no answer")?.map_err(|status| clean(&describe(&status)))?;
        Ok(Box::new(reply.into_inner()))
    }

    /// Reads the end of a node's log. For a local node we prefer the file, which covers earlier runs and is readable
    /// while the node is down.
    async fn read_log(&self, id: NodeId, address: &str) -> Result<Vec<String>, String> {
        let read = |directory: &ClusterDirectory, node: &NodeEntry| {
            Log::new(directory.log(node), 0, LOG_BYTES_MAX).more().map_err(|e| e.to_string())
        };
        let ask = || {
            self.reader.admin((address, None), ProcessLogRequest {}, |mut admin, request| async move {
                admin.process_log(request).await
            })
        };
        let text = match self.in_directory(id, read).await {
            Ok(lines) if !lines.is_empty() => lines,
            _ => ask().await.map_err(|why| clean(&why))?.lines,
        };
        Ok(lines(text.join("\n").as_bytes()))
    }

    async fn send(&self, body: Body) {
        // The queue is closed once the console has ended.
        let _ = self.sender.queue.send(Msg { at: self.sender.clock.now(), body }).await;
    }

    /// Runs `work` on a node in the local cluster directory. Uses another thread, because `work` may block.
    async fn in_directory<T: Send + 'static>(
        &self,
        node: NodeId,
        work: impl FnOnce(&ClusterDirectory, &NodeEntry) -> Result<T, String> + Send + 'static,
    ) -> Result<T, String> {
        let directory = self.reader.target.directory.clone().ok_or("the files of this node are not on this machine")?;
        let work = task::spawn_blocking(move || {
            let directory = ClusterDirectory::open(&directory.dir)?;
            let entry = directory.file.nodes.iter().find(|entry| entry.id == node).cloned();
            work(&directory, &entry.ok_or("this node does not run in the folder of the cluster")?)
        });
        work.await.map_err(|e| e.to_string())?
    }

    /// Spawns `work`, and reports its outcome to the event loop as the end of the command `command_id`.
    fn spawn(&self, command_id: CommandId, work: impl Future<Output = Result<String, String>> + Send + 'static) {
        self.spawn_reply(async move { Body::Done(command_id, work.await) });
    }

    /// Spawns `work` and sends its result to the event loop.
    fn spawn_reply(&self, work: impl Future<Output = Body> + Send + 'static) {
        let rpc = self.clone();
        task::spawn(async move { rpc.send(work.await).await });
    }
}
