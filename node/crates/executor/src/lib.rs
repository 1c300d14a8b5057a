//! The executor runs the handlers defined in the cluster file. It is an ordinary [`Worker`], either inside a node or as
//! a standalone process.
//!
//! It has no direct access to the replica. It claims, renews, acks and fails jobs through the same API as a worker in
//! any other language, with the same lease checks. The protocol's guarantees therefore apply to it too, and a node with
//! a damaged disk can still run jobs for the others.
//!
//! # Invariants
//!
//! - A result is whole or missing. A program or webhook that would miss a parent's result starts only after a `retry`.
//! - A job that this machine cannot start is returned to its queue without using up an attempt.
//! - However an attempt ends, its process group is killed and its directory is removed.
//!
//! # Caveats
//!
//! - If the node is suspended (SIGSTOP), its programs keep running. Their jobs are rerun when the leases expire, so a
//!   job can run twice concurrently, and the cluster rejects the first run's token. A program with external side
//!   effects must pass `FENCE_TOKEN` to the system that it affects.
//! - The monotonic clock stops while the machine sleeps. After it wakes up, a program may keep running briefly, until
//!   its first lease renewal is refused.
//! - A timeout does not kill a program that has left its process group (setsid).

mod builtin;
mod directory;
mod failed_starts;
mod groups;
mod headline;
mod http;
mod http_client;
mod launch;
mod offer;
mod output;
mod parents;
mod process;
mod readiness;
mod sandbox;
mod stderr;
mod steps;
#[cfg(test)]
mod tests;

use std::{
    collections::BTreeMap,
    path::PathBuf,
    sync::{Arc, atomic::AtomicU64},
    time::Duration,
};

use raftdeck_shared::{
    client::{Client, ClientError},
    cluster::{ClusterFile, ExecutorSettings},
    task,
    worker::{Handlers, Options, StopListener, Worker},
};
use tokio::sync::watch;
use tracing::warn;

use crate::{offer::HandlerUpdater, process::Host};

pub use self::{
    readiness::{missing_requirement, script_warning},
    sandbox::unenforceable,
};

/// The handlers that cannot run on this machine, and why.
pub type Unavailable = BTreeMap<String, String>;

/// Claims and runs jobs for the handlers that can run on this machine.
pub struct Executor {
    pub name: String,
    pub labels: BTreeMap<String, u32>,
    /// The queues to take jobs from. Empty means all.
    pub queues: Vec<String>,
    /// Whether to register our handlers and labels with the cluster.
    pub registers: bool,
    pub client: Arc<Client>,
    pub settings: ExecutorSettings,
    /// The cluster file, whose handlers we run. Handlers marked as external are left to other workers.
    pub file: watch::Receiver<Arc<ClusterFile>>,
    /// While this is false, running jobs continue but no new ones are claimed.
    pub may_claim: watch::Receiver<bool>,
    /// The parent of the jobs' working directories. It is emptied on startup.
    pub scratch: PathBuf,
    /// Updated by the executor with the number of running jobs.
    pub running: Arc<AtomicU64>,
    /// Updated by the executor with the handlers that cannot run.
    pub unavailable: watch::Sender<Unavailable>,
    pub on_stop: Option<StopListener>,
}

impl Executor {
    /// Runs until `shutdown` becomes true or its sender is dropped. Running jobs then have `drain_ms` to finish, or
    /// until `shutdown` is set a second time. Any that remain are killed and returned to their queues, which takes at
    /// most a few seconds even if the cluster does not respond.
    ///
    /// # Errors
    /// Fails if the cluster refuses the registration.
    pub async fn run(self, mut shutdown: watch::Receiver<bool>) -> Result<(), ClientError> {
        let Executor {
            name,
            labels,
            queues,
            registers,
            client,
            settings,
            file,
            may_claim,
            scratch,
            running,
            unavailable,
            on_stop,
        } = self;
        if let Err(error) = process::sweep(&scratch) {
            warn!("{}: {error}", scratch.display());
        }
        let ExecutorSettings { concurrency, lease_ms, drain_ms } = settings;
        let host = Arc::new(Host { scratch, stopping: shutdown.clone() });
        let options = Options {
            // No isolation is needed, since a crashing program cannot take down the worker.
            isolate: false,
            queues,
            round_robin: false,
            concurrency,
            labels,
            lease_ms,
            drain: Duration::from_millis(drain_ms),
            registers,
            running,
        };
        let timing = file.borrow().timing;
        let handlers = watch::Sender::new(Handlers::paused());
        let mut worker = Worker::new(name, client, options)
            .for_timing(&timing)
            .following(handlers.clone())
            .with_stop_listener(on_stop);
        if timing.is_slow_motion() {
            worker = worker.in_slow_motion(file.borrow().groups.count);
        }
        let updater = HandlerUpdater {
            file,
            may_claim,
            host,
            runs_jobs: concurrency > 0,
            handlers,
            unavailable,
            failed_starts: Arc::default(),
        };
        let mut second_signal = shutdown.clone();
        // Wait for the second signal in a separate task, so that it sees the first one as soon as the worker does.
        let hurry = task::spawn(async move {
            drop(second_signal.wait_for(|stop| *stop).await);
            let _ = second_signal.changed().await;
        });
        let stopped = async { drop(shutdown.wait_for(|stop| *stop).await) };
        tokio::select! {
            ended = worker.run_until(stopped, hurry) => ended,
            never = updater.keep_current() => match never {},
        }
    }
}
