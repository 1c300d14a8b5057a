//! Runs the commands that `update` returns. Each has its own task and answers with a message, so the event loop never waits.

use std::{
    sync::{Arc, Mutex},
    time::Duration,
};

use futures_util::future::join;
use raftdeck_control::{
    cluster::Target,
    commands::Command,
    failure::Failure,
    launch::{Folder, Log},
    text::job_state,
};
use raftdeck_shared::{
    client::Client,
    cluster::NodeEntry,
    ids::{JobId, NodeId},
    wire::ListRequest,
};
use tokio::{sync::watch, task::AbortHandle};

use super::{
    key_summaries,
    streams::{self, EventSender},
};
use crate::{
    model::{
        lesson::Order,
        msg::{ActId, Body, Effect, Msg},
    },
    style::text::clean,
    world::{fact::Slot, jobs, schedules::Flow},
};

const CALL_MAX: Duration = Duration::from_secs(2);

/// Time limit of a submit: it may wait for an election.
const SUBMIT_MAX: Duration = Duration::from_secs(10);

/// At most this much of the end of a log is read.
const LOG_BYTES_MAX: u64 = 256 << 10;

#[derive(Clone)]
pub(crate) struct Rpc {
    /// The tasks, by slot.
    connections: Arc<Mutex<Vec<AbortHandle>>>,
    jobs: Arc<Client>,
    target: Option<Target>,
    sender: EventSender,
    keys_every: watch::Sender<Option<Duration>>,
    /// What the reader of a lesson wants next.
    pub(crate) lesson: Option<std::sync::mpsc::Sender<Order>>,
}

impl Rpc {
    pub(crate) fn new(jobs: Client, target: Option<Target>, sender: EventSender) -> Rpc {
        Rpc {
            connections: Arc::default(),
            jobs: Arc::new(jobs),
            target,
            sender,
            keys_every: watch::Sender::default(),
            lesson: None,
        }
    }

    /// Starts to watch the node of a slot at this address, instead of the address before.
    pub(crate) fn reach(&self, slot: Slot, address: &str) {
        let credentials = self.target.as_ref().map(|target| target.credentials.clone()).unwrap_or_default();
        let Ok(channel) = credentials.channel(address) else { return };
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
            | Effect::Record(_) => {}
            Effect::Lesson(order) => {
                if let Some(lesson) = &rpc.lesson {
                    let _ = lesson.send(order); // The runner ends only after the console.
                }
            }
            Effect::Reach { slot, api } => self.reach(slot, &api),
            Effect::Run { act, command } => self.spawn(act, async move { rpc.run(command).await }),
            Effect::Tab { act, node, close } => self.spawn(act, async move {
                let tab = move |folder: &Folder, node: &NodeEntry| match close {
                    true => folder.close_ended_tab(node),
                    false => folder.show_tab(node),
                };
                rpc.in_folder(node, tab).await
            }),
            Effect::List(request) => self.answer(async move {
                let listed = rpc.jobs.list(ListRequest { allow_empty: true, ..request }, CALL_MAX).await;
                Body::Jobs(
                    listed.map(|reply| Arc::new(jobs::clean_page(reply))).map_err(|e| clean(&format!("jobs: {e}"))),
                )
            }),
            Effect::Count(request) => self.answer(async move {
                let counted = rpc.jobs.summarize(request.clone(), CALL_MAX).await;
                Body::Counted(request, counted.ok().map(|summary| Arc::new(jobs::clean_summary(summary))))
            }),
            Effect::Get(id) => self.answer(async move {
                let reply = rpc.jobs.get(JobId(id), 0, CALL_MAX).await.map_err(|e| e.to_string());
                let job = reply.and_then(|r| r.job.ok_or_else(|| "no such job".into()));
                Body::Job(job.map(|job| Arc::new(jobs::clean_job(job))).map_err(|e| clean(&format!("job {id}: {e}"))))
            }),
            Effect::ReadFlow => self.answer(async move {
                let read = tokio::try_join!(
                    rpc.jobs.schedules("", CALL_MAX),
                    rpc.jobs.limits(CALL_MAX),
                    rpc.jobs.workers(CALL_MAX)
                );
                Body::Flow(read.map_err(|e| clean(&format!("flow: {e}"))).map(|(schedules, limits, workers)| {
                    Arc::new(Flow { schedules: schedules.schedules, limits, workers: workers.workers })
                }))
            }),
            Effect::ReadLog { slot, id } => self.answer(async move {
                let read = |folder: &Folder, node: &NodeEntry| {
                    let lines = Log::new(folder.log(node), 0, LOG_BYTES_MAX).more().map_err(|e| e.to_string())?;
                    Ok(lines.iter().map(|line| clean(line)).collect())
                };
                Body::Log(slot, rpc.in_folder(id, read).await)
            }),
            Effect::Submit { act, job } => self.spawn(act, async move {
                let done = rpc.jobs.submit(*job, SUBMIT_MAX).await.map_err(|e| e.to_string())?;
                Ok(format!("job {} is {}, at index {}", done.id, job_state(done.state), done.index))
            }),
        }
    }

    /// Runs a command as the command line does, and returns the first line of its output.
    async fn run(&self, command: Command) -> Result<String, String> {
        let target = self.target.clone().ok_or("this console has no cluster")?;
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
        outcome.failed.map_or_else(|| Ok(outcome.text.lines().next().unwrap_or("done").to_owned()), Err)
    }

    /// Runs `work` on a node of the folder, on another thread because it may block.
    async fn in_folder<T: Send + 'static>(
        &self,
        node: NodeId,
        work: impl FnOnce(&Folder, &NodeEntry) -> Result<T, String> + Send + 'static,
    ) -> Result<T, String> {
        let folder = self.target.as_ref().and_then(|target| target.folder.clone());
        let folder = folder.ok_or("the files of this node are not on this machine")?;
        let work = tokio::task::spawn_blocking(move || {
            let folder = Folder::open(&folder.dir)?;
            let entry = folder.file.nodes.iter().find(|entry| entry.id == node).cloned();
            work(&folder, &entry.ok_or("this node does not run in the folder of the cluster")?)
        });
        work.await.map_err(|e| e.to_string())?
    }

    /// Runs a command, and sends its outcome to the event loop.
    fn spawn(&self, act: ActId, work: impl Future<Output = Result<String, String>> + Send + 'static) {
        self.answer(async move { Body::Done(act, work.await.map(|text| clean(&text)).map_err(|why| clean(&why))) });
    }

    /// Sends an answer to the event loop.
    fn answer(&self, work: impl Future<Output = Body> + Send + 'static) {
        let (queue, clock) = (self.sender.queue.clone(), self.sender.clock);
        tokio::spawn(async move {
            let body = work.await;
            // The queue is closed once the console has ended.
            let _ = queue.send(Msg { at: clock.now(), body }).await;
        });
    }
}
