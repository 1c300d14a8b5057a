//! A worker: claims jobs, renews their leases, runs a handler for each, and reports how it ended.
//!
//! `shared/examples/worker.rs` is a complete one. The executor of a node is such a worker, too.
//!
//! One loop claims jobs whenever there is room, another renews their leases, and each job is a task of its own. All calls share
//! one stream to the leader, and each claim asks for one job per free slot.
//!
//! ```text
//! claim --> hold lease --> run the handler --> stop renewing the lease --> ack | fail | release | nothing
//!                ^  |
//!         renew -+  +-> stop: cancelled | shutdown | lease lost | lease not renewed
//! ```
//!
//! # Laws
//!
//! - At most `concurrency` jobs are held, counted from before their claim until they are settled.
//! - A handler runs only while the cluster cannot have leased its job to another worker (`lease`).
//! - A job whose lease was lost is never settled. Other jobs are settled (acked, failed or released) with their token,
//!   with retries until the lease ends.

mod backoff;
mod job;
mod lease;
mod outcome;
mod settle;

use std::{
    collections::BTreeMap,
    convert::Infallible,
    panic::AssertUnwindSafe,
    sync::{Arc, atomic::AtomicU64},
    time::Duration,
};

use futures_util::{FutureExt as _, future::BoxFuture};
use raftdeck_jobs::limits::CLAIM_JOBS_MAX;
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore},
    task::JoinSet,
    time::{Instant, sleep, timeout},
};
use tonic::Code;
use tracing::{debug, warn};

use self::{
    backoff::Backoff,
    lease::{GRACE, Leases},
    settle::{SETTLE_AT_STOP_MAX, settle},
};
pub use self::{
    job::Job,
    lease::Stop,
    outcome::{JobError, Outcome},
};
use crate::{
    client::{Client, ClientError},
    wire,
};

/// Longest wait of one claim for jobs.
const CLAIM_WAIT_MAX: Duration = Duration::from_secs(10);

/// Pause after a claim that returned no jobs before its wait was over.
const CLAIM_PAUSE: Duration = Duration::from_millis(100);

/// Interval at which a worker registers again.
const REGISTER_EVERY: Duration = Duration::from_secs(30);
const REGISTER_WITHIN: Duration = Duration::from_secs(1);

/// The settings of a worker.
#[derive(Clone, Debug)]
pub struct Options {
    /// The queues that it takes jobs from; all if empty.
    pub queues: Vec<String>,
    /// Most jobs at a time.
    pub concurrency: u32,
    /// Labels that jobs may need, each with the number of such jobs that it runs at a time; 0 is no limit.
    pub labels: BTreeMap<String, u32>,
    /// If the worker dies, its jobs run again after this time.
    pub lease_ms: u64,
    /// How long running jobs may take to finish at a shutdown. Then they are given back.
    pub drain: Duration,
    /// Whether it tells the cluster its handlers and labels.
    pub registers: bool,
    /// The worker keeps this at the number of its running jobs.
    pub running: Arc<AtomicU64>,
}

impl Default for Options {
    fn default() -> Options {
        let (queues, labels, running) = Default::default();
        Options {
            queues,
            concurrency: 8,
            labels,
            lease_ms: 30_000,
            drain: Duration::from_secs(25),
            registers: true,
            running,
        }
    }
}

type Handler = Arc<dyn Fn(Job) -> BoxFuture<'static, Outcome> + Send + Sync>;

/// Runs jobs with the handlers that it is given.
pub struct Worker {
    name: String,
    client: Arc<Client>,
    options: Options,
    handlers: BTreeMap<String, Handler>,
}

impl Worker {
    /// Creates a worker without handlers. Each worker of a cluster needs a name of its own.
    pub fn new(name: impl Into<String>, client: impl Into<Arc<Client>>, options: Options) -> Worker {
        Worker { name: name.into(), client: client.into(), options, handlers: BTreeMap::new() }
    }

    /// Adds a handler. Its future is dropped when the job is cancelled, times out or loses its lease.
    #[must_use]
    pub fn handle<F>(self, name: &str, handler: impl Fn(Job) -> F + Send + Sync + 'static) -> Worker
    where
        F: Future<Output = Outcome> + Send + 'static,
    {
        self.handle_with_cleanup(name, move |job| {
            let work = handler(job.clone());
            async move {
                tokio::select! {
                    biased;
                    outcome = work => outcome,
                    error = job.interrupted(None) => Err(error),
                }
            }
        })
    }

    /// Adds a handler that waits for [`Job::interrupted`] itself, and then returns within [`Job::grace`].
    #[must_use]
    pub fn handle_with_cleanup<F>(mut self, name: &str, handler: impl Fn(Job) -> F + Send + Sync + 'static) -> Worker
    where
        F: Future<Output = Outcome> + Send + 'static,
    {
        self.handlers.insert(name.to_owned(), Arc::new(move |job| handler(job).boxed()));
        self
    }

    /// Runs jobs until `shutdown` is ready, lets the running ones finish, and gives back those that take too long. While the
    /// cluster cannot be reached, it keeps trying.
    ///
    /// # Errors
    /// The cluster has refused the registration, for example because a name is invalid.
    pub async fn run(self, shutdown: impl Future) -> Result<(), ClientError> {
        let length = Duration::from_millis(self.options.lease_ms);
        let leases = Arc::new(Leases::new(length, Arc::clone(&self.options.running)));
        let work = async {
            let mut jobs = JoinSet::new();
            let registered = tokio::select! {
                biased;
                never = self.claim_forever(&leases, &mut jobs) => match never {},
                registered = self.stay_registered(shutdown) => registered,
            };
            if !finish(&mut jobs, self.options.drain).await {
                leases.stop_all(Stop::Shutdown);
            }
            if !finish(&mut jobs, GRACE + SETTLE_AT_STOP_MAX).await {
                warn!(jobs = jobs.len(), "jobs not returned: they wait until their leases end");
                jobs.shutdown().await;
            }
            registered
        };
        tokio::select! {
            never = leases.renew_forever(&self.client) => match never {},
            registered = work => registered,
        }
    }

    /// Registers periodically until `shutdown`, then registers as stopping, so that the pending claim gets no jobs.
    async fn stay_registered(&self, shutdown: impl Future) -> Result<(), ClientError> {
        let refused = async {
            let mut backoff = Backoff::new("registering");
            loop {
                match self.register(false).await {
                    Ok(()) => {
                        backoff.succeeded();
                        sleep(REGISTER_EVERY).await;
                    }
                    Err(
                        error @ ClientError::Refused {
                            code: Code::InvalidArgument | Code::PermissionDenied | Code::Unauthenticated,
                            ..
                        },
                    ) => return error,
                    Err(error) => backoff.failed(&error).await,
                }
            }
        };
        tokio::select! {
            error = refused => return Err(error),
            () = shutdown.map(drop) => {}
        }
        // A worker that does not drain closes its connection at once, which ends the claim, too.
        if !self.options.drain.is_zero() {
            let _ = self.register(true).await; // If a job is leased after all, it returns when the lease ends.
        }
        Ok(())
    }

    async fn register(&self, stopping: bool) -> Result<(), ClientError> {
        if !self.options.registers {
            return Ok(());
        }
        let labels = self.options.labels.clone().into_iter().map(|(name, capacity)| wire::Label { name, capacity });
        let (worker, handlers) = (self.name.clone(), self.handlers.keys().cloned().collect());
        let request = wire::RegisterRequest { worker, handlers, labels: labels.collect(), stopping, session: None };
        self.client.call(request, REGISTER_WITHIN).await.map(drop)
    }

    /// Claims as many jobs as there is room for, again and again, and starts a task for each.
    async fn claim_forever(&self, leases: &Arc<Leases>, jobs: &mut JoinSet<()>) -> Infallible {
        let room = Arc::new(Semaphore::new(self.options.concurrency as usize));
        let mut backoff = Backoff::new("claiming jobs");
        loop {
            let mut slots = take_all(&room).await;
            while jobs.try_join_next().is_some() {}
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
                            jobs.spawn(self.run_job(leases, job, sent, slot));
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
        wire::ClaimRequest {
            worker: self.name.clone(),
            queues: self.options.queues.clone(),
            handlers: self.handlers.keys().cloned().collect(),
            max_jobs: u32::try_from(room).unwrap_or(u32::MAX).min(CLAIM_JOBS_MAX),
            lease_ms: self.options.lease_ms,
            // The lease counts from when the claim was sent, so a long wait would leave nothing of it.
            wait_ms: (CLAIM_WAIT_MAX.as_millis() as u64).min(self.options.lease_ms / 3),
            session: None,
        }
    }

    /// Holds the lease of a claimed job, and returns the task that runs and settles it.
    fn run_job(
        &self,
        leases: &Arc<Leases>,
        job: wire::ClaimedJob,
        claim_sent: Instant,
        slot: OwnedSemaphorePermit,
    ) -> impl Future<Output = ()> + use<> {
        debug!(job = job.id, attempt = job.attempt, handler = job.handler, "starting");
        let unknown = || format!("handler {:?} is not known to {}", job.handler, self.name);
        let handler = self.handlers.get(&job.handler).cloned().ok_or_else(unknown);
        let ((lease, renewal), client) = (leases.hold(&job, claim_sent), Arc::clone(&self.client));
        let job = Job::new(job, lease, Arc::clone(&client));
        async move {
            let work = AssertUnwindSafe(async {
                match job.lease().stop_reason() {
                    Some(stop) => Err(JobError::Stopped(stop)),
                    None => handler?(job.clone()).await,
                }
            });
            let outcome = tokio::select! {
                biased;
                outcome = work.catch_unwind() => outcome.unwrap_or_else(|_| Err("the handler panicked".into())),
                never = job.report_forever() => match never {},
            };
            job.report().await;
            // Without renewals, a cluster that does not answer cannot keep the slot busy forever.
            drop(renewal);
            settle(&client, &job, outcome, job.lease().deadline()).await;
            drop(slot);
        }
    }
}

/// Waits for all jobs. Returns false if the time is up before.
async fn finish(jobs: &mut JoinSet<()>, within: Duration) -> bool {
    timeout(within, async { while jobs.join_next().await.is_some() {} }).await.is_ok()
}

/// Waits until a slot is free, then takes all free slots.
async fn take_all(room: &Arc<Semaphore>) -> OwnedSemaphorePermit {
    let mut slots = Arc::clone(room).acquire_owned().await.expect("the semaphore is never closed");
    while let Ok(slot) = Arc::clone(room).try_acquire_owned() {
        slots.merge(slot);
    }
    slots
}
