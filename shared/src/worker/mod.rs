//! A worker claims jobs, renews their leases, runs a handler for each job, and reports the outcome.
//!
//! See `shared/examples/worker.rs` for a complete example. A node's built-in executor is also a worker.
//!
//! The worker has `concurrency` *slots*, and each running job occupies a slot. One loop claims a job for each free
//! slot, another loop renews the leases, and each job runs in its own task. All calls share one stream to the leader.
//! With several Raft groups, each group gets its own pair of loops, so that a group without a quorum does not stall the
//! others. The groups share the slots.
//!
//! ```text
//! claim --> hold lease --> run the handler --> stop renewing the lease --> ack | fail | release | nothing
//!                ^  |
//!         renew -+  +-> stop: cancelled | shutdown | lease lost | lease not renewed
//! ```
//!
//! # Invariants
//!
//! - The worker holds at most `concurrency` jobs, counted from before the claim until the handler returns (see
//!   `Slot::free_after`).
//! - A handler runs only while the cluster cannot have leased its job to another worker (see `lease`).
//! - A job whose lease was lost is never settled. Any other job is settled (acked, failed or released) with its token,
//!   with retries until the lease expires.
//! - A shutdown never releases a job with `max_attempts = 1` whose handler has started. Such a job fails instead.

mod backoff;
mod handlers;
mod job;
mod lease;
mod outcome;
mod registrations;
mod settle;
mod slots;
mod suspects;
mod task;

use std::{
    collections::BTreeMap,
    panic::AssertUnwindSafe,
    pin::pin,
    sync::{Arc, atomic::AtomicU64},
    time::Duration,
};

use futures_util::{FutureExt as _, StreamExt as _, future::join, stream::FuturesUnordered};
use raftdeck_types::limits::CLAIM_JOBS_MAX;
use tokio::{
    sync::watch,
    task::JoinSet,
    time::{Instant, sleep, timeout},
};
use tonic::Code;
use tracing::{debug, warn};

use self::{
    backoff::Backoff,
    lease::{GRACE, Lease, Leases, Renewal},
    registrations::{REGISTER_EVERY, Registrations},
    settle::settle,
    slots::{Slot, Slots},
    suspects::Suspects,
};
use crate::{
    client::{CLAIM_WAIT_MAX as AWAIT_MAX, Client, ClientError},
    cluster::Timing,
    cluster_time,
    groups::GroupSet,
    ids::GroupId,
    wire,
};

pub use self::{
    handlers::Handlers,
    job::Job,
    lease::Stop,
    outcome::{JobError, Outcome},
    task::Task,
};

/// Maximum time that one claim waits for jobs.
const CLAIM_WAIT_MAX: Duration = Duration::from_secs(10);

/// Pause after a claim that returned early without any jobs.
const CLAIM_PAUSE: Duration = Duration::from_millis(100);

/// How long a stopping worker may take to settle its jobs after their programs have exited.
const SETTLE_AT_STOP_MAX: Duration = Duration::from_secs(2);

/// How long a handler that does its own cleanup may go on after its timeout.
const CLEANUP_AFTER_TIMEOUT_MAX: Duration = Duration::from_secs(5);

/// The timeout for telling the cluster that the worker is stopping.
const LAST_REGISTRATION_TIMEOUT: Duration = Duration::from_secs(1);

/// The settings of a worker.
#[derive(Clone, Debug)]
pub struct Options {
    /// The queues to take jobs from. Empty means all queues, but each task only from the queue that it declares.
    pub queues: Vec<String>,
    /// Whether to serve the queues in turn, so that a backlog in one queue does not delay the others.
    pub round_robin: bool,
    /// Maximum number of concurrent jobs.
    pub concurrency: u32,
    /// The labels that this worker offers, each with the maximum number of concurrent jobs that need it (0 for no
    /// limit).
    pub labels: BTreeMap<String, u32>,
    /// The lease length. If the worker dies, its jobs run again after this time.
    pub lease_ms: u64,
    /// How long running jobs may take to finish during a shutdown before they are returned to their queues.
    pub drain: Duration,
    /// Whether to start jobs one at a time if their leases have expired repeatedly, in case one of them crashes its
    /// worker. Off by default, because leases also expire during deployments and network partitions.
    pub isolate: bool,
    /// Whether to register the worker's handlers and labels with the cluster.
    pub registers: bool,
    /// A gauge that the worker keeps at the number of running jobs.
    pub running: Arc<AtomicU64>,
}

impl Default for Options {
    fn default() -> Options {
        Options {
            queues: Vec::new(),
            round_robin: false,
            concurrency: 8,
            labels: BTreeMap::new(),
            lease_ms: 30_000,
            drain: Duration::from_secs(25),
            isolate: false,
            registers: true,
            running: Arc::default(),
        }
    }
}

/// Claims jobs and runs them with your handlers.
///
/// # Examples
///
/// ```no_run
/// use raftdeck_shared::{
///     client::Client,
///     worker::{Job, Options, Outcome, Worker},
/// };
///
/// async fn shout(job: Job) -> Outcome {
///     Ok(job.payload.to_ascii_uppercase().into())
/// }
///
/// # async fn example() -> Result<(), Box<dyn std::error::Error>> {
/// let client = Client::new(["127.0.0.1:7101".to_owned()])?;
/// let options = Options { concurrency: 4, ..Options::default() };
/// Worker::new("shouter-1", client, options).handle("shout", shout).run(tokio::signal::ctrl_c()).await?;
/// # Ok(())
/// # }
/// ```
pub struct Worker {
    name: String,
    client: Arc<Client>,
    options: Options,
    handlers: watch::Sender<Handlers>,
    settle_at_stop_max: Duration,
    /// See [`Worker::in_slow_motion`].
    slow_motion_groups: Option<usize>,
    suspects: Suspects,
    tasks: BTreeMap<String, wire::Task>,
    registrations: Registrations,
    on_stop: Option<StopListener>,
}

/// Is told of each attempt that the worker stops before its handler has ended. Used by a node; not a stable API.
#[doc(hidden)]
pub type StopListener = Arc<dyn Fn(wire::AttemptStopped) + Send + Sync>;

impl Worker {
    /// Creates a worker without handlers. The name must be unique among the cluster's workers.
    pub fn new(name: impl Into<String>, client: impl Into<Arc<Client>>, options: Options) -> Worker {
        Worker {
            name: name.into(),
            client: client.into(),
            options,
            handlers: watch::Sender::default(),
            settle_at_stop_max: SETTLE_AT_STOP_MAX,
            slow_motion_groups: None,
            suspects: Suspects::default(),
            tasks: BTreeMap::new(),
            registrations: Registrations::default(),
            on_stop: None,
        }
    }

    /// Scales the time allowed for returning jobs at shutdown to the cluster's timing.
    #[doc(hidden)]
    #[must_use]
    pub fn for_timing(self, timing: &Timing) -> Worker {
        Worker { settle_at_stop_max: timing.stretch(SETTLE_AT_STOP_MAX), ..self }
    }

    /// Keeps the worker from writing to the Raft log until there is a job, because an audience is watching that log.
    /// The caller must pass the number of groups, which the worker would otherwise learn by opening a session.
    #[doc(hidden)]
    #[must_use]
    pub fn in_slow_motion(self, groups: usize) -> Worker {
        Worker { slow_motion_groups: Some(groups), ..self }
    }

    #[doc(hidden)]
    #[must_use]
    pub fn with_stop_listener(self, on_stop: Option<StopListener>) -> Worker {
        Worker { on_stop, ..self }
    }

    /// Adds a handler. Its future is dropped when the job is cancelled, times out or loses its lease. The cluster
    /// refuses the names of its built-in handlers.
    #[must_use]
    pub fn handle<F>(self, name: &str, handler: impl Fn(Job) -> F + Send + Sync + 'static) -> Worker
    where
        F: Future<Output = Outcome> + Send + 'static,
    {
        self.handlers.send_modify(|handlers| handlers.add(name, handler));
        self
    }

    /// Adds a handler like [`Worker::handle`], and declares it to the cluster as a task. If a job's arguments do not
    /// fit, the handler returns [`JobError::Misfit`].
    #[must_use]
    pub fn task<F>(mut self, task: Task, handler: impl Fn(Job) -> F + Send + Sync + 'static) -> Worker
    where
        F: Future<Output = Outcome> + Send + 'static,
    {
        self.tasks.insert(task.name.clone(), task.declared);
        self.handle(&task.name, handler)
    }

    /// Uses these handlers and follows changes to them. A running job keeps the handler that it started with.
    #[doc(hidden)]
    #[must_use]
    pub fn following(self, handlers: watch::Sender<Handlers>) -> Worker {
        Worker { handlers, ..self }
    }

    /// Adds a handler that does its own cleanup. It must wait for [`Job::interrupted`], and then return within
    /// [`Job::grace`].
    #[must_use]
    pub fn handle_with_cleanup<F>(self, name: &str, handler: impl Fn(Job) -> F + Send + Sync + 'static) -> Worker
    where
        F: Future<Output = Outcome> + Send + 'static,
    {
        self.handlers.send_modify(|handlers| handlers.add_with_cleanup(name, handler));
        self
    }

    /// Runs jobs until `shutdown` completes, then lets the running jobs finish. Jobs that take longer than
    /// [`Options::drain`] are returned to their queues, except that a started job with `max_attempts = 1` fails. The
    /// worker keeps retrying while the cluster is unreachable.
    ///
    /// # Errors
    /// The cluster has refused the registration, for example because a name is invalid.
    pub async fn run(self, shutdown: impl Future) -> Result<(), ClientError> {
        self.run_until(shutdown, std::future::pending::<()>()).await
    }

    /// Like [`Worker::run`], but if `hurry` completes during the shutdown, stops and returns the running jobs
    /// immediately.
    ///
    /// # Errors
    /// See [`Worker::run`].
    pub async fn run_until(self, shutdown: impl Future, hurry: impl Future) -> Result<(), ClientError> {
        let mut shutdown = pin!(shutdown);
        let count = tokio::select! {
            count = self.group_count() => count?,
            () = shutdown.as_mut().map(drop) => return Ok(()),
        };
        // Give each group its own leases, renewal loop and job tasks.
        let length = Duration::from_millis(self.options.lease_ms);
        let groups = GroupSet::of_queues(&self.options.queues, count);
        let slots = Slots::new(&self.options, groups.only().is_none());
        let mut renewals = FuturesUnordered::new();
        let mut leases = Vec::new();
        let mut jobs = Vec::new();
        for group in groups.iter() {
            let group_leases = Arc::new(Leases::new(length, Arc::clone(&self.options.running)));
            let client = self.client.group_client(group);
            leases.push((client, Arc::clone(&group_leases)));
            jobs.push(JoinSet::new());
            renewals.push(async move { group_leases.renew_forever(client).await });
        }
        let work = async {
            let (stop, stopping) = watch::channel(false);
            let claim_loops = Vec::from_iter(groups.iter().map(|group| ClaimLoop::new(group, stopping.clone())));
            let mut served = FuturesUnordered::new();
            for (((client, leases), jobs), claim_loop) in leases.iter().zip(&mut jobs).zip(&claim_loops) {
                served.push(self.serve_group(client, (&slots, leases, jobs), claim_loop));
            }
            let registered = tokio::select! {
                biased;
                // The group loops only end after `stop` is sent.
                Some(()) = served.next() => Ok(()),
                registered = self.stay_registered(count, shutdown) => registered,
            };
            stop.send_replace(true);
            // Drain: let the running jobs finish, then stop those that remain.
            let deadline = async {
                let _ = timeout(self.options.drain, hurry).await;
                leases.iter().for_each(|(_, leases)| leases.stop_all(Stop::Shutdown));
                // A job can only be returned after its program has exited and the last claim has ended.
                sleep(GRACE).await;
                for claim_loop in &claim_loops {
                    claim_loop.wait_for_last_claim().await;
                }
                sleep(self.settle_at_stop_max).await;
            };
            let has_finished = tokio::select! {
                biased;
                _ = join(served.count(), self.register_as_stopping(count)) => true,
                () = deadline => false,
            };
            if !has_finished {
                let left: usize = jobs.iter().map(JoinSet::len).sum();
                warn!(jobs = left, "jobs not returned: they wait until their leases end");
                for jobs in &mut jobs {
                    jobs.shutdown().await;
                }
            }
            registered
        };
        tokio::select! {
            Some(never) = renewals.next() => match never {},
            registered = work => registered,
        }
    }

    /// Asks the cluster for its number of groups, retrying until it answers.
    async fn group_count(&self) -> Result<usize, ClientError> {
        if let Some(groups) = self.slow_motion_groups {
            return Ok(groups);
        }
        if self.options.concurrency == 0 && !self.options.registers {
            return Ok(1); // It makes no calls.
        }
        let mut backoff = Backoff::new("claiming jobs");
        loop {
            match self.client.group_count(2 * CLAIM_WAIT_MAX).await {
                Ok(count) => {
                    backoff.succeeded();
                    return Ok(count);
                }
                Err(error) if self.options.registers && is_permanent(&error) => return Err(error),
                Err(error) => backoff.failed(&error).await,
            }
        }
    }

    /// Registers periodically until `shutdown`.
    async fn stay_registered(&self, groups: usize, shutdown: impl Future) -> Result<(), ClientError> {
        let until_refused = |group| async move {
            let mut backoff = Backoff::new("registering");
            loop {
                let mut handlers = self.handlers.subscribe();
                let sent = Instant::now();
                match self.register(self.client.group_client(group), false).await {
                    Ok(()) => {
                        self.registrations.record(group, sent);
                        backoff.succeeded();
                        let _ = timeout(REGISTER_EVERY, handlers.changed()).await;
                    }
                    Err(error) if is_permanent(&error) => return error,
                    Err(error) => backoff.failed(&error).await,
                }
            }
        };
        let mut refused: FuturesUnordered<_> = GroupSet::all(groups).iter().map(until_refused).collect();
        tokio::select! {
            Some(error) = refused.next() => Err(error),
            () = shutdown.map(drop) => Ok(()),
        }
    }

    /// Marks a draining worker as stopping in the cluster's worker list.
    async fn register_as_stopping(&self, groups: usize) {
        if !self.options.drain.is_zero() {
            // Ignore failures, because the registration will expire anyway.
            let groups = GroupSet::all(groups);
            futures_util::future::join_all(Vec::from_iter(
                groups.iter().map(|group| self.register(self.client.group_client(group), true)),
            ))
            .await;
        }
    }

    async fn register(&self, client: &Client, stopping: bool) -> Result<(), ClientError> {
        if !self.options.registers || self.handlers.borrow().is_paused {
            return Ok(());
        }
        let labels = self.options.labels.clone().into_iter().map(|(name, capacity)| wire::Label { name, capacity });
        let worker = self.name.clone();
        let handlers = self.handlers.borrow().names();
        let tasks = if stopping { Vec::new() } else { self.tasks.values().cloned().collect() };
        let request =
            wire::RegisterRequest { worker, handlers, labels: labels.collect(), tasks, stopping, session: None };
        client.call(request, if stopping { LAST_REGISTRATION_TIMEOUT } else { REGISTER_EVERY / 3 }).await.map(drop)
    }

    /// Claims jobs from one group until the worker stops, then waits for those jobs to end.
    async fn serve_group(
        &self,
        client: &Client,
        (slots, leases, jobs): (&Slots, &Arc<Leases>, &mut JoinSet<()>),
        claim_loop: &ClaimLoop,
    ) {
        let last_claim_times_out = async {
            unless_stopping(&claim_loop.stopping, std::future::pending::<()>()).await;
            sleep(self.settle_at_stop_max).await;
        };
        tokio::select! {
            biased;
            () = self.claim_until_stop(client, (slots, leases, jobs), claim_loop) => {}
            () = last_claim_times_out => {}
        }
        claim_loop.has_ended.send_replace(true);
        while jobs.join_next().await.is_some() {}
    }

    /// Repeatedly claims jobs from one group for the free slots, and spawns a task for each job. If a claim is in
    /// flight when the worker stops, its jobs are returned to their queues.
    async fn claim_until_stop(
        &self,
        client: &Client,
        (slots, leases, jobs): (&Slots, &Arc<Leases>, &mut JoinSet<()>),
        claim_loop: &ClaimLoop,
    ) {
        let stopping = &claim_loop.stopping;
        let mut backoff = Backoff::new("claiming jobs");
        // The log index at which the group last had no jobs, or `None` if it may have some.
        let mut empty_at = Some(0);
        // If groups share the slots, a long poll would tie up slots that another group could use. So wait for a job
        // first, without a slot, and then claim without waiting.
        let awaits_jobs = slots.are_shared || self.slow_motion_groups.is_some();
        loop {
            let mut handlers = self.handlers.subscribe();
            // Wait for free slots. Start over if the handlers change, since there may be jobs for a new handler.
            let taken_slots = async {
                if self.handlers.borrow().is_paused {
                    std::future::pending::<()>().await;
                }
                if awaits_jobs && let Some(index) = empty_at {
                    self.await_jobs(client, index, &mut backoff).await;
                }
                if self.options.registers && !self.tasks.is_empty() {
                    self.registrations.wait_until_fresh(claim_loop.group).await;
                }
                slots.take().await
            };
            let taken_slots = tokio::select! {
                biased;
                _ = handlers.changed() => {
                    empty_at = Some(0);
                    continue;
                }
                taken_slots = unless_stopping(stopping, taken_slots) => taken_slots,
            };
            let Some(mut free) = taken_slots else { return };
            // Clean up the tasks of finished jobs.
            while jobs.try_join_next().is_some() {}
            let mut request = self.claim_request(free.num_permits());
            if has_changed(&handlers) {
                continue; // Another thread may have paused the worker.
            }
            if awaits_jobs {
                request.wait_ms = 0;
            }
            let wait = Duration::from_millis(request.wait_ms);
            let sent = cluster_time::now();
            match claim(client, request, stopping, handlers.clone()).await {
                Ok(reply) => {
                    backoff.succeeded();
                    empty_at = reply.jobs.is_empty().then_some(reply.index);
                    if reply.jobs.is_empty() && cluster_time::since(sent) < wait {
                        unless_stopping(stopping, sleep(CLAIM_PAUSE)).await;
                    }
                    for job in reply.jobs {
                        // If the worker is stopping or the job's handler has just been removed, the job starts out as
                        // stopped, which returns it to its queue.
                        let is_withdrawn = has_changed(&handlers) && self.handlers.borrow().get(&job.handler).is_none();
                        let stop = (is_withdrawn || *stopping.borrow()).then_some(Stop::Shutdown);
                        // Every job has a slot unless the cluster sent more than we claimed. Such extra jobs return to
                        // their queues when their leases expire.
                        if let Some(slot) = slots.assign(&mut free, &job) {
                            jobs.spawn(self.run_job(leases.hold(&job, sent, stop), job, slot, claim_loop.clone()));
                        }
                    }
                }
                Err(error) => {
                    drop(free);
                    empty_at = Some(0);
                    unless_stopping(stopping, backoff.failed(&error)).await;
                }
            }
        }
    }

    /// Waits, without holding a slot, until the group has a job for this worker.
    async fn await_jobs(&self, client: &Client, mut after_index: u64, backoff: &mut Backoff) {
        let claim = wire::ClaimRequest { wait_ms: AWAIT_MAX.as_millis() as u64, ..self.claim_request(1) };
        loop {
            match client.await_jobs(claim.clone(), std::mem::take(&mut after_index), AWAIT_MAX + CLAIM_WAIT_MAX).await {
                Ok(true) => return,
                Ok(false) => backoff.succeeded(),
                // In slow motion, a long time without a leader is normal.
                Err(error) if self.slow_motion_groups.is_some() && !is_permanent(&error) => sleep(CLAIM_PAUSE).await,
                Err(error) => backoff.failed(&error).await,
            }
        }
    }

    fn claim_request(&self, free_slots: usize) -> wire::ClaimRequest {
        wire::ClaimRequest {
            worker: self.name.clone(),
            queues: self.options.queues.clone(),
            handlers: self.handlers.borrow().names(),
            max_jobs: u32::try_from(free_slots).unwrap_or(u32::MAX).min(CLAIM_JOBS_MAX),
            lease_ms: self.options.lease_ms,
            // We measure the lease from when the claim was sent, so a long wait would use it up.
            wait_ms: (CLAIM_WAIT_MAX.as_millis() as u64).min(self.options.lease_ms / 3),
            session: None,
            round_robin: self.options.round_robin,
            as_declared: false,
            reports_timeouts: true,
        }
    }

    /// Returns the task that runs and settles a claimed job.
    fn run_job(
        &self,
        (lease, renewal): (Lease, Renewal),
        job: wire::ClaimedJob,
        slot: Slot,
        claim_loop: ClaimLoop,
    ) -> impl Future<Output = ()> + use<> {
        debug!(job = job.id, attempt = job.attempt, handler = job.handler, "starting");
        let unknown = || format!("handler {:?} is not known to {}", job.handler, self.name);
        let handler = self.handlers.borrow().get(&job.handler).ok_or_else(unknown);
        let client = Arc::clone(&self.client);
        let admission = self.options.isolate.then(|| self.suspects.admit(&job, std::time::Instant::now())).transpose();
        let job = Job::new(job, lease, Arc::clone(&client));
        let on_stop = self.on_stop.clone();
        async move {
            let mut suspect = None;
            // Before the handler starts, the job must be admitted (see `suspects`), have a fresh lease, and get
            // capacity for its labels.
            let work = AssertUnwindSafe(async {
                suspect = admission.inspect_err(|_| suspects::explain(&job))?;
                job.lease().wait_until_fresh().await;
                let _labels = tokio::select! {
                    biased;
                    labels = unless_stopping(&claim_loop.stopping, slot.labels()) => labels,
                    stop = job.lease().stopped() => return Err(JobError::Stopped(stop)),
                };
                // A job that starts during the drain may be cut short, which would cost it its only attempt.
                let is_stopping = *claim_loop.stopping.borrow();
                match job.lease().stop_reason().or(is_stopping.then_some(Stop::Shutdown)) {
                    Some(stop) => Err(JobError::Stopped(stop)),
                    None => within_timeout(&job, handler?(job.clone()))
                        .await
                        .map_err(|error| fail_if_single_attempt(&job, error)),
                }
            });
            let outcome = tokio::select! {
                biased;
                outcome = work.catch_unwind() => outcome.unwrap_or_else(|_| Err("the handler panicked".into())),
                never = job.report_forever() => match never {},
            };
            if let (Some(on_stop), Err(JobError::Stopped(stop))) = (on_stop, &outcome) {
                on_stop(wire::AttemptStopped { job: job.id, token: job.token, reason: stop.to_wire().into() });
            }
            let end = async {
                job.report().await;
                // A job returned without a delay could be leased again by our own last claim.
                if matches!(outcome, Err(JobError::Stopped(Stop::Shutdown) | JobError::Snooze(Duration::ZERO))) {
                    claim_loop.wait_for_last_claim().await;
                }
                // Stop renewing, so that an unresponsive cluster cannot keep the slot busy for ever.
                drop(renewal);
                settle(&client, &job, outcome, job.lease().deadline()).await;
                drop(suspect);
            };
            slot.free_after(end).await;
        }
    }
}

/// The shutdown state of one group's claim loop.
#[derive(Clone)]
struct ClaimLoop {
    group: GroupId,
    stopping: watch::Receiver<bool>,
    has_ended: watch::Sender<bool>,
}

impl ClaimLoop {
    fn new(group: GroupId, stopping: watch::Receiver<bool>) -> ClaimLoop {
        ClaimLoop { group, stopping, has_ended: watch::Sender::new(false) }
    }

    /// During a shutdown, waits for the last claim to end. That claim could otherwise pick up a job that we have
    /// returned.
    async fn wait_for_last_claim(&self) {
        if *self.stopping.borrow() {
            drop(self.has_ended.subscribe().wait_for(|has_ended| *has_ended).await);
        }
    }
}

/// Drops a handler that has ignored its timeout. The cluster leaves the timeout to us, so the job would run for ever.
async fn within_timeout(job: &Job, work: impl Future<Output = Outcome>) -> Outcome {
    if job.timeout_ms == 0 {
        return work.await;
    }
    let limit = Duration::from_millis(job.timeout_ms);
    let outcome = cluster_time::timeout(limit + CLEANUP_AFTER_TIMEOUT_MAX, pin!(work)).await;
    outcome.unwrap_or(Err(JobError::TimedOut(limit)))
}

/// Turns a shutdown into a failure for a started job with only one attempt. A release would let the job start again.
fn fail_if_single_attempt(job: &Job, error: JobError) -> JobError {
    if error != JobError::Stopped(Stop::Shutdown) || job.max_attempts != 1 {
        return error;
    }
    let reason = "interrupted because the worker stopped; not started again because max_attempts is 1";
    warn!(job = job.id, handler = job.handler, "failed: {reason}");
    JobError::Retry(reason.into())
}

fn has_changed(handlers: &watch::Receiver<Handlers>) -> bool {
    handlers.has_changed().unwrap_or(false)
}

/// Makes a claim, cutting its wait short if the worker stops or its handlers change.
async fn claim(
    client: &Client,
    request: wire::ClaimRequest,
    stopping: &watch::Receiver<bool>,
    mut handlers: watch::Receiver<Handlers>,
) -> Result<wire::ClaimReply, ClientError> {
    let (end_wait, wait_ends) = watch::channel(false);
    let mut reply = pin!(client.claim_until(request, &wait_ends));
    tokio::select! {
        biased;
        _ = unless_stopping(stopping, handlers.changed()) => {}
        reply = &mut reply => return reply,
    }
    end_wait.send_replace(true);
    reply.await
}

/// Waits for `work`. Returns `None` if the worker stops first.
async fn unless_stopping<T>(stopping: &watch::Receiver<bool>, work: impl Future<Output = T>) -> Option<T> {
    let mut stopping = stopping.clone();
    tokio::select! {
        biased;
        _ = stopping.wait_for(|stop| *stop) => None,
        done = work => Some(done),
    }
}

/// Returns true for a refusal that retrying would not fix.
fn is_permanent(error: &ClientError) -> bool {
    matches!(
        error,
        ClientError::Refused { code: Code::InvalidArgument | Code::PermissionDenied | Code::Unauthenticated, .. }
    )
}
