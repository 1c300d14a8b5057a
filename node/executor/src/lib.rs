//! The executor of a node: a [`Worker`] like any other, in the process of the node, for the handlers of the cluster file.
//!
//! It has no access to the replica. It claims, renews, acks and fails jobs over the same wire as a worker in another language,
//! and its leases are checked in the same way. So what is proven about the protocol holds here too, and a node with a damaged
//! disk can still run jobs for the others.
//!
//! # Laws
//!
//! - No result is longer than the output limit: a longer one keeps its end.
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
mod http;
mod http_client;
mod output;
mod process;
mod readiness;
mod sandbox;
#[cfg(test)]
mod tests;

use std::{
    collections::BTreeMap,
    path::PathBuf,
    sync::{Arc, atomic::AtomicU64},
    time::Duration,
};

use raftdeck_shared::{
    client::Client,
    cluster::{ExecutorSettings, Handler, NodeEntry, Timing},
    worker::{Job, Options, Worker},
};
use tokio::sync::{OnceCell, watch};
use tracing::warn;

use crate::{output::Tail, process::Host};

pub use self::{
    readiness::{doubt, lack},
    sandbox::unenforceable,
};

/// Claims and runs jobs until `shutdown` turns true or its sender is dropped. Running jobs then have `drain_ms` to finish, or
/// until `shutdown` is set once more. The others are ended and given back, within a few seconds whether the cluster answers or not.
///
/// External `handlers` are left to other workers. `running` is kept at the number of running jobs. Programs work in folders
/// below `scratch`; what an earlier run of this node left there is removed.
pub async fn run(
    node: NodeEntry,
    client: Arc<Client>,
    handlers: BTreeMap<String, Handler>,
    (settings, timing): (ExecutorSettings, Timing),
    scratch: PathBuf,
    running: Arc<AtomicU64>,
    mut shutdown: watch::Receiver<bool>,
) {
    if let Err(error) = process::sweep(&scratch) {
        warn!("{}: {error}", scratch.display()); // Programs will fail with the same error; built-in handlers will not.
    }
    let ExecutorSettings { concurrency, lease_ms, drain_ms, output_bytes_max } = settings;
    let host = Arc::new(Host { scratch, output_bytes_max, stopping: shutdown.clone() });
    // Only labels need a registration. Without one, an idle cluster writes nothing to its log.
    let (registers, labels) = (!node.labels.is_empty(), node.labels);
    let options = Options {
        queues: Vec::new(),
        round_robin: false,
        concurrency,
        labels,
        lease_ms,
        drain: Duration::from_millis(drain_ms),
        registers,
        running,
    };
    let mut worker = Worker::new(node.name, client, options)
        .for_timing(&timing)
        .handle("echo", move |job: Job| async move { Ok(Tail::of(&job.payload, output_bytes_max)) })
        .handle("fail", builtin::fail)
        .handle("sleep", builtin::sleep);
    for (name, handler) in handlers.into_iter().filter(|(_, handler)| !handler.external) {
        let shared = Arc::new((handler, Arc::clone(&host), OnceCell::new()));
        if concurrency > 0 {
            let (name, shared) = (name.clone(), Arc::clone(&shared));
            tokio::task::spawn_blocking(move || {
                lack(&shared.0).inspect(|why| warn!("the jobs of handler {name} will fail here: {why}"))
            });
        }
        worker = worker.handle_with_cleanup(&name, move |job| {
            let shared = Arc::clone(&shared);
            async move {
                let (handler, host, client) = &*shared;
                match &handler.url {
                    Some(url) => http::run((handler, url), client, &job, output_bytes_max).await,
                    None => process::run(handler, host, &job).await,
                }
            }
        });
    }
    let mut again = shutdown.clone();
    // A task, so that it sees the first change as soon as the worker does.
    let hurry = tokio::spawn(async move {
        drop(again.wait_for(|stop| *stop).await);
        let _ = again.changed().await;
    });
    if let Err(error) = worker.run_until(async { drop(shutdown.wait_for(|stop| *stop).await) }, hurry).await {
        warn!("this node runs no jobs: {error}");
        let _ = shutdown.wait_for(|stop| *stop).await; // The node ends when its executor does.
    }
}
