//! The executor of a node: a [`Worker`] like any other, in the process of the node or alone, for the handlers of the cluster file.
//!
//! It has no access to the replica. It claims, renews, acks and fails jobs over the same wire as a worker in another language,
//! and its leases are checked in the same way. So what is proven about the protocol holds here too, and a node with a damaged
//! disk can still run jobs for the others.
//!
//! # Invariants
//!
//! - No result is longer than the output limit: a longer one keeps its end.
//! - A job that this machine cannot start is given back, and loses no attempt.
//! - When an attempt ends, for whatever reason, its process group is killed and its directory is removed.
//!
//! # Caveats
//!
//! - If the node is stopped (SIGSTOP), its programs run on. Their jobs are run again when their leases end, so a job may run
//!   twice at the same time; the cluster refuses the token of the first run. A program with effects elsewhere must pass
//!   `FENCE_TOKEN` on to the place of the effect.
//! - The monotonic clock stops while the machine is suspended: a program may continue to run for a moment after the machine
//!   wakes up, until the first renewal is refused.
//! - A timeout does not end a program that has left its process group (setsid).

mod builtin;
mod directory;
mod failed_starts;
mod headline;
mod http;
mod http_client;
mod launch;
mod offer;
mod output;
mod process;
mod readiness;
mod sandbox;
mod stderr;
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
    worker::{Handlers, Options, Worker},
};
use tokio::sync::watch;
use tracing::warn;

use crate::{offer::Offer, process::Host};

pub use self::{
    readiness::{missing_requirement, script_warning, url_warning},
    sandbox::unenforceable,
};

/// The handlers that cannot run on this machine, each with the reason.
pub type Unavailable = BTreeMap<String, String>;

/// Claims and runs the jobs of those handlers that can run on this machine.
pub struct Executor {
    pub name: String,
    pub labels: BTreeMap<String, u32>,
    /// Whether it tells the cluster its handlers and labels.
    pub registers: bool,
    pub client: Arc<Client>,
    pub settings: ExecutorSettings,
    /// The executor follows the handlers of this file. It leaves external ones to other workers.
    pub file: watch::Receiver<Arc<ClusterFile>>,
    /// While this is false, running jobs go on and no others are claimed.
    pub may_claim: watch::Receiver<bool>,
    /// Programs work in folders below this one. What an earlier run has left there is removed.
    pub scratch: PathBuf,
    /// The executor keeps this at the number of its running jobs.
    pub running: Arc<AtomicU64>,
    /// The executor keeps this up to date.
    pub unavailable: watch::Sender<Unavailable>,
}

impl Executor {
    /// Runs until `shutdown` turns true or its sender is dropped. Running jobs then have `drain_ms` to finish, or until `shutdown` is
    /// set once more. The others are ended and given back, within a few seconds whether the cluster answers or not.
    ///
    /// # Errors
    /// The cluster has refused the registration.
    pub async fn run(self, mut shutdown: watch::Receiver<bool>) -> Result<(), ClientError> {
        let Executor { name, labels, registers, client, settings, file, may_claim, scratch, running, unavailable } =
            self;
        if let Err(error) = process::sweep(&scratch) {
            warn!("{}: {error}", scratch.display());
        }
        let ExecutorSettings { concurrency, lease_ms, drain_ms, output_bytes_max } = settings;
        let host = Arc::new(Host { scratch, output_bytes_max, stopping: shutdown.clone() });
        let options = Options {
            // A program that crashes does not take its worker along.
            isolate: false,
            queues: Vec::new(),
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
        let mut worker = Worker::new(name, client, options).for_timing(&timing).following(handlers.clone());
        if timing.is_slow_motion() {
            worker = worker.in_slow_motion(file.borrow().groups.count);
        }
        let offer = Offer {
            file,
            may_claim,
            host,
            runs_jobs: concurrency > 0,
            handlers,
            unavailable,
            failed_starts: Arc::default(),
        };
        let mut again = shutdown.clone();
        // A task, so that it sees the first change as soon as the worker does.
        let hurry = task::spawn(async move {
            drop(again.wait_for(|stop| *stop).await);
            let _ = again.changed().await;
        });
        let stopped = async { drop(shutdown.wait_for(|stop| *stop).await) };
        tokio::select! {
            ended = worker.run_until(stopped, hurry) => ended,
            never = offer.keep_current() => match never {},
        }
    }
}
