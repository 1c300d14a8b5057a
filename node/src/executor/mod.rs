//! The executor of a node: a worker like any other, in the process of the node.
//!
//! It has no access to the replica. It claims, renews, acks and fails jobs with the same [`Client`] and over the same wire
//! as a worker in another language, and its leases are checked in the same way. So what is proven about the protocol holds
//! here too, and a node with a damaged disk can still run jobs for the others.
//!
//! One loop claims jobs whenever there is room, another renews their leases, and each job is a task of its own:
//!
//! ```text
//! claim --> hold lease --> run (built-in or program) --> stop renewing the lease --> ack | fail | nothing
//!                ^  |
//!         renew -+  +-> stop: cancelled | node stopping | lease lost | lease not renewed
//! ```
//!
//! # Laws
//!
//! - At most `concurrency` jobs are held, counted from before their claim until they are settled.
//! - A program runs only while the cluster cannot have leased its job to another worker. A lease counts from the moment the
//!   claim or the renewal was *sent*, on this machine's monotonic clock; without a reply, the program is killed before the
//!   lease ends.
//! - A job whose lease was lost is never settled. All others are, under their token, for as long as the lease lasts.
//! - No result is longer than the output limit: a longer one keeps its end.
//! - When an attempt ends, for whatever reason, its process group is killed and its directory is removed.
//!
//! # Caveats
//!
//! - If the node is killed (SIGKILL) or stopped (SIGSTOP), its programs run on. Their jobs are run again when their leases
//!   end, so a job may run twice at the same time; the result of the first run is lost, and the cluster refuses its token. A
//!   program with effects elsewhere must pass `FENCE_TOKEN` on to the place of the effect.
//! - The monotonic clock stops while the machine is suspended: a program may continue to run for a moment after the machine
//!   wakes up, until the first renewal is refused.
//! - A timeout does not end a program that has left its process group (setsid).
//! - Programs run with the user, the file system and the limits of the node; there is no sandbox.
//! - A claim that is pending when the node stops is dropped. If it has leased jobs, they return when their leases end.

mod backoff;
mod builtin;
mod lease;
mod outcome;
mod output;
mod process;
mod sandbox;
mod settle;
#[cfg(test)]
mod tests;

use std::{
    collections::BTreeMap,
    convert::Infallible,
    path::PathBuf,
    sync::{Arc, atomic::AtomicU64},
    time::Duration,
};

use raftdeck_jobs::limits::CLAIM_JOBS_MAX;
use raftdeck_shared::{
    client::Client,
    cluster::{BUILT_IN_HANDLERS, ExecutorSettings, Handler},
    wire,
};
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore, watch},
    task::{JoinError, JoinSet},
    time::{Instant, sleep, timeout},
};
use tracing::{debug, error, warn};

use self::{
    backoff::Backoff,
    builtin::BuiltIn,
    lease::{GRACE, Leases, Stop},
    outcome::Outcome,
    settle::{SETTLE_AT_STOP_MAX, settle},
};

/// Longest wait of one claim for jobs.
const CLAIM_WAIT_MAX: Duration = Duration::from_secs(10);

/// Pause after a claim that returned no jobs before its wait was over.
const CLAIM_PAUSE: Duration = Duration::from_millis(100);

/// Claims and runs jobs until `shutdown` turns true or its sender is dropped, then ends the running programs and returns
/// their jobs to the queue. Takes at most three seconds for that, whether the cluster answers or not.
///
/// `worker` is the name shown with the leases. `handlers` are those of the cluster file: commands run here beside the
/// built-in handlers, external ones are left to other workers. `executing` is kept at the number of running jobs. Programs
/// work in folders below `scratch`; what an earlier run of this node left there is removed.
pub async fn run(
    worker: String,
    client: Arc<Client>,
    mut handlers: BTreeMap<String, Handler>,
    settings: ExecutorSettings,
    scratch: PathBuf,
    executing: Arc<AtomicU64>,
    mut shutdown: watch::Receiver<bool>,
) {
    handlers.retain(|_, handler| !handler.external);
    if let Err(error) = process::sweep(&scratch) {
        warn!("{}: {error}", scratch.display()); // Programs will fail with the same error; built-in handlers will not.
    }
    let leases = Arc::new(Leases::new(Duration::from_millis(settings.lease_ms), executing));
    let executor = Arc::new(Executor { worker, client, commands: handlers, settings, scratch, leases });
    let mut jobs = JoinSet::new();
    let work = async {
        tokio::select! {
            _ = shutdown.wait_for(|stop| *stop) => {}
            never = executor.claim_forever(&mut jobs) => match never {},
        }
        executor.leases.stop_all(Stop::NodeStopping);
        let ended = timeout(GRACE + SETTLE_AT_STOP_MAX, async {
            while let Some(ended) = jobs.join_next().await {
                note_panic(ended);
            }
        });
        if ended.await.is_err() {
            warn!(jobs = jobs.len(), "jobs not returned: they wait until their leases end");
            jobs.shutdown().await;
        }
    };
    tokio::select! {
        never = executor.leases.renew_forever(&executor.client) => match never {},
        () = work => {}
    }
}

/// What the tasks of all jobs share.
struct Executor {
    worker: String,
    client: Arc<Client>,
    commands: BTreeMap<String, Handler>,
    settings: ExecutorSettings,
    scratch: PathBuf,
    leases: Arc<Leases>,
}

impl Executor {
    /// Claims as many jobs as there is room for, again and again, and starts a task for each.
    async fn claim_forever(self: &Arc<Self>, jobs: &mut JoinSet<()>) -> Infallible {
        let room = Arc::new(Semaphore::new(self.settings.concurrency as usize));
        let mut backoff = Backoff::new("claiming jobs");
        loop {
            let mut slots = take_all(&room).await;
            while let Some(ended) = jobs.try_join_next() {
                note_panic(ended);
            }
            let request = self.claim_request(slots.num_permits());
            let wait = Duration::from_millis(request.wait_ms);
            let sent = Instant::now();
            match self.client.claim(request).await {
                Ok(reply) => {
                    backoff.succeeded();
                    if reply.jobs.is_empty() && sent.elapsed() < wait {
                        sleep(CLAIM_PAUSE).await;
                    }
                    for job in reply.jobs {
                        // There is a slot for each job, unless the cluster sent more than were claimed; those return when their leases end.
                        if let Some(slot) = slots.split(1) {
                            jobs.spawn(Arc::clone(self).run_job(job, sent, slot));
                        }
                    }
                }
                Err(error) => {
                    drop(slots);
                    backoff.failed(&error).await;
                }
            }
        }
    }

    fn claim_request(&self, room: usize) -> wire::ClaimRequest {
        let built_in = BUILT_IN_HANDLERS.iter().map(|name| (*name).to_owned());
        wire::ClaimRequest {
            worker: self.worker.clone(),
            queues: Vec::new(),
            handlers: built_in.chain(self.commands.keys().cloned()).collect(),
            max_jobs: u32::try_from(room).unwrap_or(u32::MAX).min(CLAIM_JOBS_MAX),
            lease_ms: self.settings.lease_ms,
            // The lease counts from when the claim was sent, so a long wait would leave nothing of it.
            wait_ms: (CLAIM_WAIT_MAX.as_millis() as u64).min(self.settings.lease_ms / 3),
            session: None,
        }
    }

    /// Runs a claimed job and settles it.
    async fn run_job(self: Arc<Self>, job: wire::ClaimedJob, claim_sent: Instant, slot: OwnedSemaphorePermit) {
        debug!(job = job.id, attempt = job.attempt, handler = job.handler, "starting");
        let mut lease = self.leases.hold(&job, claim_sent);
        let outcome = match lease.stop_reason() {
            Some(stop) => Outcome::Stopped(stop),
            None => self.execute(&job, &mut lease).await,
        };
        let until = lease.stop_renewal();
        settle(&self.client, &job, outcome, until).await;
        drop(slot);
    }

    async fn execute(&self, job: &wire::ClaimedJob, lease: &mut lease::Lease) -> Outcome {
        let output_bytes_max = self.settings.output_bytes_max;
        if let Some(built_in) = BuiltIn::named(&job.handler) {
            return built_in.run(job, shorter(None, job.timeout_ms), output_bytes_max, lease).await;
        }
        match self.commands.get(&job.handler) {
            Some(handler) => {
                let limit = shorter(handler.timeout_ms, job.timeout_ms);
                process::run(handler, &self.scratch, job, limit, output_bytes_max, lease).await
            }
            None => Outcome::retryable(format!("handler {:?} is not known to {}", job.handler, self.worker)),
        }
    }
}

/// Waits until a slot is free, then takes all free slots.
async fn take_all(room: &Arc<Semaphore>) -> OwnedSemaphorePermit {
    let mut slots = Arc::clone(room).acquire_owned().await.expect("the semaphore is never closed");
    while let Ok(slot) = Arc::clone(room).try_acquire_owned() {
        slots.merge(slot);
    }
    slots
}

/// The shorter of two time limits: the handler's and the job's, for which 0 means none.
fn shorter(handler_ms: Option<u64>, job_ms: u64) -> Option<Duration> {
    let job_ms = (job_ms > 0).then_some(job_ms);
    [handler_ms, job_ms].into_iter().flatten().min().map(Duration::from_millis)
}

/// Logs the panic of a job's task. Its lease is dropped unsettled, so the job returns when the lease ends.
fn note_panic(ended: Result<(), JoinError>) {
    if let Err(panic) = ended {
        error!(%panic, "the task of a job panicked");
    }
}
