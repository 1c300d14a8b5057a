//! A running job as its handler sees it.

use std::{
    convert::Infallible,
    ops::Deref,
    sync::{Arc, Mutex},
    time::Duration,
};

use bytes::Bytes;
use raftdeck_types::{
    Progress,
    limits::{LOG_LINE_BYTES_MAX, STEPS_MAX},
};
use tokio::time::sleep;
use tonic::Code;
use tracing::warn;

use super::{
    lease::{Lease, Stop},
    outcome::{JobError, Outcome},
};
use crate::{
    client::{Client, ClientError},
    cluster_time, wire,
};

/// How often progress and log lines are sent. Each report costs an entry in the Raft log.
const REPORT_EVERY: Duration = Duration::from_secs(1);

/// The timeout for reporting a step, long enough to wait for an election.
const STEP_REPORT_TIMEOUT: Duration = Duration::from_secs(10);

/// A running job. Dereferences to [`wire::ClaimedJob`] for fields such as `payload`. Clones refer to the same job.
///
/// # Examples
///
/// ```no_run
/// use raftdeck_shared::worker::{Job, JobError, Outcome};
///
/// async fn shout(job: Job) -> Outcome {
///     if job.payload.is_empty() {
///         return Err(JobError::Discard("the payload is empty".into()));
///     }
///     // A later attempt gets the recorded result instead of running the step again.
///     let loud = job.step("upper", async { Ok(job.payload.to_ascii_uppercase().into()) }).await?;
///     job.log("converted");
///     Ok(loud)
/// }
/// ```
#[derive(Clone, Debug)]
pub struct Job(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    claimed: wire::ClaimedJob,
    lease: Lease,
    client: Arc<Client>,
    unsent: Mutex<Progress>,
}

impl Deref for Job {
    type Target = wire::ClaimedJob;

    fn deref(&self) -> &wire::ClaimedJob {
        &self.0.claimed
    }
}

impl Job {
    pub(super) fn new(claimed: wire::ClaimedJob, lease: Lease, client: Arc<Client>) -> Job {
        Job(Arc::new(Shared { claimed, lease, client, unsent: Mutex::default() }))
    }

    pub(super) fn lease(&self) -> &Lease {
        &self.0.lease
    }

    /// Runs `work` as a named step and records its result. If an earlier attempt recorded the step, returns that result
    /// instead.
    ///
    /// # Errors
    /// `work` failed, or the cluster did not record the step. The next attempt may then run the step again. If the step
    /// can never be recorded, for example because its name is invalid, the error discards the job.
    pub async fn step(&self, name: &str, work: impl Future<Output = Outcome>) -> Outcome {
        if let Some(step) = self.steps.iter().find(|step| step.name == name) {
            return Ok(step.value.clone());
        }
        let value = work.await?;
        let progress = Progress { steps: [(name.into(), value.clone())].into(), ..Progress::default() };
        match self.send_step(&progress).await {
            Ok(()) => Ok(value),
            Err(refusal @ ClientError::Refused { code: Code::InvalidArgument | Code::OutOfRange, .. }) => {
                Err(JobError::Discard(format!("step {name:?} cannot be recorded: {refusal}")))
            }
            Err(error) => Err(error.into()),
        }
    }

    /// Records a step in the next periodic report, without waiting for that report.
    pub fn finish_step(&self, name: &str, value: Bytes) {
        self.add(Progress { steps: [(name.into(), value)].into(), ..Progress::default() });
    }

    /// Reports that `done` of `total` units of work are finished.
    pub fn progress(&self, done: u64, total: u64) {
        self.add(Progress { done: done.min(total), total, ..Progress::default() });
    }

    /// Appends a line to the job's log. The cluster keeps only the most recent lines.
    pub fn log(&self, line: &str) {
        let line = line[..line.floor_char_boundary(LOG_LINE_BYTES_MAX)].to_owned();
        self.add(Progress { log: vec![line], ..Progress::default() });
    }

    /// Waits until the job must stop or times out. The timeout is the shorter of the job's own and `timeout_ms`.
    pub async fn interrupted(&self, timeout_ms: Option<u64>) -> JobError {
        let own_ms = Some(self.timeout_ms).filter(|ms| *ms > 0);
        let limit = own_ms.into_iter().chain(timeout_ms).min().map_or(Duration::MAX, Duration::from_millis);
        tokio::select! {
            biased;
            stop = self.lease().stopped() => JobError::Stopped(stop),
            () = cluster_time::sleep(limit) => JobError::TimedOut(limit),
        }
    }

    /// Returns how long an interrupted handler may take to clean up.
    #[must_use]
    pub fn grace(&self) -> Duration {
        self.lease().grace(self.lease().stop_reason())
    }

    /// Sends the buffered progress to the cluster every `REPORT_EVERY`.
    pub(super) async fn report_forever(&self) -> Infallible {
        loop {
            sleep(REPORT_EVERY).await;
            self.report().await;
        }
    }

    /// Sends any buffered steps, progress and log lines.
    pub(super) async fn report(&self) {
        let mut new = std::mem::take(&mut *self.0.unsent.lock().expect("no holder panics"));
        if new == Progress::default() || matches!(self.lease().stop_reason(), Some(Stop::Lost | Stop::Unrenewed)) {
            return;
        }
        // Wait for a third of the lease, within bounds. If the report gets no answer, we put it back into the buffer,
        // ahead of anything that was added meanwhile.
        match self.send(&new, REPORT_EVERY.max(Duration::from_millis(self.lease_ms / 3)).min(STEP_REPORT_TIMEOUT)).await
        {
            Ok(()) => {}
            Err(refused @ ClientError::Refused { .. }) => warn!(job = self.id, "progress is not recorded: {refused}"),
            Err(_) => {
                let mut unsent = self.0.unsent.lock().expect("no holder panics");
                new.add(std::mem::take(&mut unsent));
                *unsent = new;
            }
        }
    }

    fn add(&self, progress: Progress) {
        let mut unsent = self.0.unsent.lock().expect("no holder panics");
        // Bound the buffer. The cluster would refuse a report with more steps anyway.
        if unsent.steps.len() <= STEPS_MAX {
            unsent.add(progress);
        }
    }

    /// Reports a step, retrying through an outage for as long as the job may run. If we gave up, the next attempt would
    /// repeat the step.
    async fn send_step(&self, progress: &Progress) -> Result<(), ClientError> {
        loop {
            match self.send(progress, STEP_REPORT_TIMEOUT).await {
                Err(ClientError::NotDone(_) | ClientError::Unknown(_)) if self.lease().stop_reason().is_none() => {
                    sleep(REPORT_EVERY).await;
                }
                result => return result,
            }
        }
    }

    async fn send(&self, progress: &Progress, timeout: Duration) -> Result<(), ClientError> {
        let lease = Some(wire::LeaseRef { job: self.id, token: self.token });
        let request = wire::ReportRequest { lease, progress: Some(progress.into()), session: None };
        self.0.client.call(request, timeout).await.map(drop)
    }
}

impl From<&Progress> for wire::Progress {
    fn from(Progress { steps, done, total, log }: &Progress) -> wire::Progress {
        let steps = steps.iter().map(|(name, value)| wire::Step { name: name.to_string(), value: value.clone() });
        wire::Progress { steps: steps.collect(), done: *done, total: *total, log: log.clone() }
    }
}
