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
//! - A claim that is pending when the node stops is dropped. If it has leased jobs, they return when their leases end.

mod builtin;
mod http;
mod output;
mod process;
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
    cluster::{ExecutorSettings, Handler, NodeEntry},
    worker::{Job, Options, Worker},
};
use tokio::sync::watch;
use tracing::warn;

use self::output::Tail;
pub(crate) use self::sandbox::unenforceable;

/// Claims and runs jobs until `shutdown` turns true or its sender is dropped, then ends the running programs and returns
/// their jobs to the queue. Takes at most three seconds for that, whether the cluster answers or not.
///
/// External `handlers` are left to other workers. `running` is kept at the number of running jobs. Programs work in folders
/// below `scratch`; what an earlier run of this node left there is removed.
pub async fn run(
    node: NodeEntry,
    client: Arc<Client>,
    handlers: BTreeMap<String, Handler>,
    settings: ExecutorSettings,
    scratch: PathBuf,
    running: Arc<AtomicU64>,
    mut shutdown: watch::Receiver<bool>,
) {
    if let Err(error) = process::sweep(&scratch) {
        warn!("{}: {error}", scratch.display()); // Programs will fail with the same error; built-in handlers will not.
    }
    let ExecutorSettings { concurrency, lease_ms, output_bytes_max } = settings;
    // Only labels need a registration. Without one, an idle cluster writes nothing to its log.
    let (registers, labels) = (!node.labels.is_empty(), node.labels);
    let options =
        Options { queues: Vec::new(), concurrency, labels, lease_ms, drain: Duration::ZERO, registers, running };
    let mut worker = Worker::new(node.name, client, options)
        .handle("echo", move |job: Job| async move { Ok(Tail::of(&job.payload, output_bytes_max)) })
        .handle("fail", builtin::fail)
        .handle("sleep", builtin::sleep);
    for (name, handler) in handlers.into_iter().filter(|(_, handler)| !handler.external) {
        let shared = Arc::new((handler, scratch.clone()));
        worker = worker.handle_with_cleanup(&name, move |job| {
            let shared = Arc::clone(&shared);
            async move {
                let (handler, scratch) = &*shared;
                match &handler.url {
                    Some(url) => http::run(handler, url, &job, output_bytes_max).await,
                    None => process::run(handler, scratch, &job, output_bytes_max).await,
                }
            }
        });
    }
    if let Err(error) = worker.run(async { drop(shutdown.wait_for(|stop| *stop).await) }).await {
        warn!("this node runs no jobs: {error}");
        let _ = shutdown.wait_for(|stop| *stop).await; // The node ends when its executor does.
    }
}
