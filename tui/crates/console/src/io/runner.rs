//! Runs commands inside the console.
//!
//! Each command gets its own thread and runtime. It can therefore block without stalling the console, and any tasks it
//! spawns end when it does.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, MutexGuard, mpsc},
    thread,
    time::Duration,
};

use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use raftdeck_admin::{
    caller::{Caller, Sink},
    command::{Command, Context, Runs, Shown, child},
    connect::Target,
    failure::Failure,
    load::ledger::Ledger,
};
use raftdeck_cluster::world::submit_step::{Step, SubmitOutcome};
use tokio::{
    sync::{Notify, Semaphore, oneshot},
    time::{sleep, timeout},
};

use super::streams::EventSender;
use crate::model::msg::{Body, CommandId, Msg};

/// Maximum number of queued commands that run at once, and of lookups that [`Runner::bind`] makes concurrently. Marking
/// rows can produce hundreds of commands at once.
const PARALLEL_MAX: usize = 8;

/// How often a command's output is forwarded to the event loop.
const OUTPUT_INTERVAL: Duration = Duration::from_millis(50);

/// Maximum number of buffered writes per command. When the buffer is full, the command blocks.
const WRITES_MAX: usize = 4096;

/// How long commands get to clean up when the console exits.
const STOP_TIMEOUT: Duration = Duration::from_secs(1);

#[derive(Clone)]
pub(super) struct Runner {
    target: Target,
    sender: EventSender,
    /// The stop signal of each unfinished command that can be stopped.
    stops: Arc<Mutex<BTreeMap<u64, Arc<Notify>>>>,
    /// The queue that enforces [`PARALLEL_MAX`]. Some commands skip it, see `execute`.
    permits: Arc<Semaphore>,
    /// Records the jobs that the demo's console submits.
    pub(super) ledger: Option<Arc<Ledger>>,
}

enum Outcome<T> {
    Done(T),
    Stopped,
}

impl Runner {
    pub(super) fn new(target: Target, sender: EventSender) -> Runner {
        Runner { target, sender, stops: Arc::default(), permits: Arc::new(Semaphore::new(PARALLEL_MAX)), ledger: None }
    }

    fn stops(&self) -> MutexGuard<'_, BTreeMap<u64, Arc<Notify>>> {
        self.stops.lock().expect("no holder panics")
    }

    /// Creates the signal that stops the command `command_id`.
    fn register(&self, command_id: CommandId) -> Arc<Notify> {
        Arc::clone(self.stops().entry(command_id.0).or_default())
    }

    pub(super) fn stop(&self, command_id: CommandId) {
        if let Some(stop) = self.stops().get(&command_id.0) {
            stop.notify_one();
        }
    }

    /// Stops all commands that can be stopped, and waits briefly for them to finish.
    pub(super) async fn stop_all(&self) {
        self.stops().values().for_each(|stop| stop.notify_one());
        let ended = async {
            while !self.stops().is_empty() {
                sleep(Duration::from_millis(10)).await;
            }
        };
        let _ = timeout(STOP_TIMEOUT, ended).await; // Any that still run end with the process.
    }

    /// Looks up what the commands would affect, so that a confirmation dialog can show it. [`Runner::stop`] works even
    /// before the future is polled.
    pub(super) fn bind(&self, command_id: CommandId, commands: Vec<Command>) -> impl Future<Output = Body> + use<> {
        let runner = self.clone();
        let stop = self.register(command_id);
        let target = self.target.clone();
        let work = move || async move {
            let target = target.reloaded()?;
            stream::iter(commands).map(|command| command.with_facts(&target)).buffered(PARALLEL_MAX).try_collect().await
        };
        async move {
            let bound = match on_own_thread(stop, work).await {
                Ok(Outcome::Done(commands)) => Ok(commands),
                Ok(Outcome::Stopped) => Err("stopped".to_owned()),
                Err(failure) => Err(failure.message().to_owned()),
            };
            runner.stops().remove(&command_id.0);
            Body::Bound(command_id, bound)
        }
    }

    /// Runs a command. [`Runner::stop`] works even before the future is polled.
    pub(super) fn run(&self, command_id: CommandId, command: Command) -> impl Future<Output = Body> + use<> {
        let runner = self.clone();
        let verb = command.verb;
        let stop = if verb.runs == Runs::Uninterrupted { Arc::default() } else { self.register(command_id) };
        async move {
            let outcome = match runner.execute(command_id, command, stop).await {
                Ok(Outcome::Done(())) => Ok(String::new()),
                Ok(Outcome::Stopped) if verb.changes_cluster() => {
                    Ok("stopped; what it had sent may still take effect".into())
                }
                Ok(Outcome::Stopped) => Ok("stopped".into()),
                Err(failure) => Err(failure.message().to_owned()),
            };
            runner.stops().remove(&command_id.0);
            // Reconnect immediately, in case the command started a node.
            runner.sender.retry.notify_waiters();
            Body::Done(command_id, outcome)
        }
    }

    async fn execute(
        &self,
        command_id: CommandId,
        command: Command,
        stop: Arc<Notify>,
    ) -> Result<Outcome<()>, Failure> {
        // Limit concurrency, since hundreds of rows may be marked. Reads, faults and repairs skip this queue.
        let _permit = if command.verb.runs == Runs::InProcess && command.verb.shown == Shown::Message {
            tokio::select! {
                permit = self.permits.acquire() => permit.ok(),
                () = stop.notified() => return Ok(Outcome::Stopped),
            }
        } else {
            None
        };
        let (writes, written) = mpsc::sync_channel(WRITES_MAX);
        let pipe = Arc::new(Pipe { writes, progress: Mutex::default(), steps: Mutex::default() });
        let target = Target { caller: Caller::Capturing(pipe.clone()), ..self.target.clone() };
        let work = move || async move {
            if command.verb.runs == Runs::InChild {
                return child::run(&target, command.words()).await;
            }
            command.execute(&Context::of_target(&target.reloaded()?, command.prints_json())).await
        };
        let mut running = std::pin::pin!(on_own_thread(stop, work));
        // Forward the command's output and progress at regular intervals, and once more after it has ended.
        loop {
            let ended = timeout(OUTPUT_INTERVAL, &mut running).await;
            let bytes = Vec::from_iter(written.try_iter().take(WRITES_MAX)).concat();
            if !bytes.is_empty() {
                self.send(Body::Output(command_id, bytes)).await;
            }
            let progress = pipe.progress.lock().expect("no holder panics").take();
            if let Some(text) = progress {
                self.send(Body::Progress(command_id, text)).await;
            }
            let steps = std::mem::take(&mut *pipe.steps.lock().expect("no holder panics"));
            for step in steps {
                if let (Some(ledger), Step::Ended(SubmitOutcome::Done { job, index })) = (&self.ledger, &step) {
                    ledger.add_unless_known(*job, *index);
                }
                self.send(Body::Submit(command_id, step)).await;
            }
            if let Ok(ended) = ended {
                return ended;
            }
        }
    }

    async fn send(&self, body: Body) {
        // The queue is closed once the console has ended.
        let _ = self.sender.queue.send(Msg { at: self.sender.clock.now(), body }).await;
    }
}

/// Runs `work` on a new thread and runtime. If `stop` is notified first, the future is dropped.
async fn on_own_thread<T, F>(
    stop: Arc<Notify>,
    work: impl FnOnce() -> F + Send + 'static,
) -> Result<Outcome<T>, Failure>
where
    T: Send + 'static,
    F: Future<Output = Result<T, Failure>>,
{
    let run = move || {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let ended = runtime.block_on(async {
            tokio::select! {
                biased;
                () = stop.notified() => Ok(Outcome::Stopped),
                done = work() => done.map(Outcome::Done),
            }
        });
        runtime.shutdown_background();
        ended
    };
    let (answer, answered) = oneshot::channel();
    thread::Builder::new().name("command".into()).spawn(move || drop(answer.send(run())))?;
    answered.await.map_err(|_| "the command crashed")?
}

/// Carries output from the thread of a command to the console.
#[derive(Debug)]
struct Pipe {
    writes: mpsc::SyncSender<Vec<u8>>,
    /// The latest progress text that has not been forwarded yet.
    progress: Mutex<Option<String>>,
    /// The steps of a job submission (requests and replies) that have not been forwarded yet.
    steps: Mutex<Vec<Step>>,
}

impl Sink for Pipe {
    fn write(&self, bytes: &[u8]) {
        let _ = self.writes.send(bytes.to_vec()); // The console may have ended.
    }

    fn submit_step(&self, step: Step) {
        self.steps.lock().expect("no holder panics").push(step);
    }

    /// A command's output page is as wide as the terminal, minus the frame.
    fn columns(&self) -> Option<usize> {
        usize::from(crossterm::terminal::size().ok()?.0).checked_sub(2)
    }

    fn progress(&self, text: String) {
        *self.progress.lock().expect("no holder panics") = Some(text);
    }
}
