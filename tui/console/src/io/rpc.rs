//! Runs the commands that `update` returns. Each has its own task and answers with a message, so the event loop never waits.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex},
    time::Duration,
};

use futures_util::future::join;
use raftdeck_control::{
    cluster::{Caller, Target},
    commands::Command,
    failure::Failure,
    launch::{Folder, Log},
    verbs::{program, table::Kind},
};
use raftdeck_shared::{cluster::NodeEntry, ids::NodeId, wire::ProcessLogRequest};
use tokio::{
    sync::{Notify, Semaphore, mpsc, watch},
    task::AbortHandle,
    time::timeout,
};

use super::{
    key_summaries,
    streams::{self, EventSender},
};
use crate::{
    lists::{
        row::lines,
        source::{Api, CALL_MAX},
    },
    model::{
        lesson::Order,
        listing::Part,
        msg::{ActId, Body, Effect, Msg},
    },
    style::text::clean,
    world::fact::Slot,
};

/// At most this much of the end of a log is read.
const LOG_BYTES_MAX: u64 = 256 << 10;

/// Most commands for marked rows that run at a time.
const CHANGES_MAX: usize = 4;

#[derive(Clone)]
pub(crate) struct Rpc {
    /// The tasks, by slot.
    connections: Arc<Mutex<Vec<AbortHandle>>>,
    api: Arc<Api>,
    /// What stops each command that runs as a program.
    programs: Arc<Mutex<BTreeMap<u64, Arc<Notify>>>>,
    changes: Arc<Semaphore>,
    sender: EventSender,
    keys_every: watch::Sender<Option<Duration>>,
    /// What the reader of a lesson wants next.
    pub(crate) lesson: Option<std::sync::mpsc::Sender<Order>>,
}

impl Rpc {
    /// Starts a task for each node, without waiting for any node.
    pub(crate) fn open(target: &Target, sender: &EventSender) -> anyhow::Result<Rpc> {
        let api = Api::new(Target { caller: Caller::Console, ..target.clone() })
            .map_err(|why| anyhow::anyhow!("{}", why.message()))?;
        let (connections, programs, keys_every) = Default::default();
        let (api, changes) = (Arc::new(api), Arc::new(Semaphore::new(CHANGES_MAX)));
        let rpc = Rpc { connections, api, programs, changes, sender: sender.clone(), keys_every, lesson: None };
        target.addresses().enumerate().for_each(|(at, api)| rpc.reach(Slot(at), &api));
        Ok(rpc)
    }

    /// Ends the streams and the programs, and waits until those were told so.
    pub(crate) async fn close(&self) {
        self.connections.lock().expect("no holder panics").iter().for_each(AbortHandle::abort);
        let programs = Vec::from_iter(self.programs.lock().expect("no holder panics").values().cloned());
        programs.iter().for_each(|stop| stop.notify_one());
        let ended = async {
            while !self.programs.lock().expect("no holder panics").is_empty() {
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
        };
        let _ = timeout(Duration::from_secs(1), ended).await; // They also end when they find their output closed.
    }

    /// Starts to watch the node of a slot at this address, instead of the address before.
    pub(crate) fn reach(&self, slot: Slot, address: &str) {
        let Ok(channel) = self.api.target.credentials.channel(address) else { return };
        let keys = key_summaries::poll(slot, channel.clone(), self.keys_every.subscribe(), self.sender.clone());
        let watch = tokio::spawn(join(streams::watch(slot, channel, self.sender.clone()), keys)).abort_handle();
        let mut connections = self.connections.lock().expect("no holder panics");
        match connections.get_mut(slot.0) {
            Some(before) => std::mem::replace(before, watch).abort(),
            // Slots are assigned in order.
            None => connections.push(watch),
        }
    }

    /// Reads the keys of all nodes at this interval from now on, or no longer.
    pub(crate) fn read_keys(&self, every: Option<Duration>) {
        self.keys_every.send_if_modified(|before| std::mem::replace(before, every) != every);
    }

    /// Starts a command. The event loop runs those for the terminal itself.
    pub(crate) fn start(&self, effect: Effect) {
        let rpc = self.clone();
        match effect {
            Effect::Quit
            | Effect::Suspend
            | Effect::Repaint
            | Effect::Dump
            | Effect::Copy(_)
            | Effect::Mouse(_)
            | Effect::Context(_)
            | Effect::Record(_) => {}
            Effect::Lesson(order) => {
                if let Some(lesson) = &rpc.lesson {
                    let _ = lesson.send(order); // The runner ends only after the console.
                }
            }
            Effect::Reach { slot, api } => self.reach(slot, &api),
            Effect::Run { act, command } if command.is_program() => {
                let stop = Arc::clone(self.programs.lock().expect("no holder panics").entry(act.0).or_default());
                self.spawn(act, async move {
                    let ended = tokio::select! {
                        ended = rpc.run_program(act, &command) => ended.map(|()| String::new()),
                        () = stop.notified() => Ok("stopped".into()),
                    };
                    rpc.programs.lock().expect("no holder panics").remove(&act.0);
                    rpc.sender.retry.notify_waiters();
                    ended
                });
            }
            Effect::Run { act, command } => self.spawn(act, async move { rpc.run(act, *command).await }),
            Effect::Stop(act) => self
                .programs
                .lock()
                .expect("no holder panics")
                .get(&act.0)
                .into_iter()
                .for_each(|stop| stop.notify_one()),
            Effect::Tab { act, node, close } => self.spawn(act, async move {
                let tab = move |folder: &Folder, node: &NodeEntry| match close {
                    true => folder.close_ended_tab(node),
                    false => folder.show_tab(node),
                };
                rpc.in_folder(node, tab).await
            }),
            Effect::Ask(list, part, request) => self.answer(async move {
                let read = match part {
                    Part::Rows => list.read,
                    Part::Count => list.count,
                    Part::Details => list.read_details,
                };
                let (query, read) = (request.query.clone(), read.expect("only what a list has is asked for"));
                let answer =
                    timeout(3 * CALL_MAX, read(rpc.api, *request)).await.unwrap_or_else(|_| Err("no answer".into()));
                Body::Table(list.name, part, query, answer.map(Arc::new).map_err(|why| clean(why.message())))
            }),
            Effect::ReadLog { slot, id, api } => {
                self.answer(async move { Body::Log(slot, rpc.read_log(id, &api).await) });
            }
        }
    }

    /// The file of a local node also has its earlier runs, and is there while the node is down.
    async fn read_log(&self, id: NodeId, address: &str) -> Result<Vec<String>, String> {
        let read = |folder: &Folder, node: &NodeEntry| {
            Log::new(folder.log(node), 0, LOG_BYTES_MAX).more().map_err(|e| e.to_string())
        };
        let ask = || {
            self.api.admin((address, None), ProcessLogRequest {}, |mut admin, request| async move {
                admin.process_log(request).await
            })
        };
        let text = match self.in_folder(id, read).await {
            Ok(lines) if !lines.is_empty() => lines,
            _ => ask().await.map_err(|why| clean(&why))?.lines,
        };
        Ok(lines(text.join("\n").as_bytes()))
    }

    async fn run_program(&self, act: ActId, command: &Command) -> Result<(), String> {
        let _turn = if matches!(command.verb.kind, Kind::Asks(_) | Kind::Adds) {
            self.changes.acquire().await.ok()
        } else {
            None
        };
        let (output, mut parts) = mpsc::channel(1);
        let forward = async {
            while let Some(bytes) = parts.recv().await {
                self.send(Body::Output(act, bytes)).await;
            }
        };
        join(program::run(&self.api.target, command.words(), output), forward).await.0
    }

    async fn send(&self, body: Body) {
        // The queue is closed once the console has ended.
        let _ = self.sender.queue.send(Msg { at: self.sender.clock.now(), body }).await;
    }

    /// Runs a command as the command line does.
    async fn run(&self, act: ActId, command: Command) -> Result<String, String> {
        let target = self.api.target.clone();
        // Starting and stopping processes blocks, so it gets its own thread.
        let run = tokio::task::spawn_blocking(move || {
            let target = match &target.folder {
                // Nodes may have joined since the console was opened.
                Some(folder) => {
                    let (caller, credentials) = (target.caller, target.credentials.clone());
                    Target { caller, credentials, ..Target::of_folder(&Folder::open(&folder.dir)?) }
                }
                None => target,
            };
            tokio::runtime::Handle::current().block_on(command.run(&target))
        });
        let outcome: Result<_, Failure> = run.await.map_err(|e| format!("the command crashed: {e}"))?;
        self.sender.retry.notify_waiters();
        let outcome = outcome.map_err(|failure| failure.message().to_owned())?;
        let Some(why) = outcome.failed else { return Ok(outcome.text) };
        self.send(Body::Output(act, outcome.text.into_bytes())).await;
        Err(why)
    }

    /// Runs `work` on a node of the folder, on another thread because it may block.
    async fn in_folder<T: Send + 'static>(
        &self,
        node: NodeId,
        work: impl FnOnce(&Folder, &NodeEntry) -> Result<T, String> + Send + 'static,
    ) -> Result<T, String> {
        let folder = self.api.target.folder.clone().ok_or("the files of this node are not on this machine")?;
        let work = tokio::task::spawn_blocking(move || {
            let folder = Folder::open(&folder.dir)?;
            let entry = folder.file.nodes.iter().find(|entry| entry.id == node).cloned();
            work(&folder, &entry.ok_or("this node does not run in the folder of the cluster")?)
        });
        work.await.map_err(|e| e.to_string())?
    }

    /// Runs a command, and sends its outcome to the event loop.
    fn spawn(&self, act: ActId, work: impl Future<Output = Result<String, String>> + Send + 'static) {
        self.answer(async move { Body::Done(act, work.await) });
    }

    /// Sends an answer to the event loop.
    fn answer(&self, work: impl Future<Output = Body> + Send + 'static) {
        let rpc = self.clone();
        tokio::spawn(async move { rpc.send(work.await).await });
    }
}
