//! Workload w3, which measures jobs from submit to completion. Producers submit jobs, workers claim and complete them,
//! and a ledger tracks the progress of each job.
//!
//! Each payload starts with a *stamp*: the time at which its submit was due, and the job's number in the ledger.

use std::{
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, Ordering},
    },
    time::{Duration, Instant},
};

use bytes::{Buf as _, BufMut as _, Bytes, BytesMut};
use futures_util::{StreamExt as _, stream::FuturesUnordered};
use raftdeck_shared::{
    client::{Client, ClientError},
    ids::{JobId, LeaseToken},
    wire::{ClaimedJob, JobState, NewJob},
};
use tokio::{sync::Semaphore, task::JoinSet};
use tonic::Code;

use crate::{
    CALL_TIMEOUT, Error,
    case::Case,
    claim::{LEASE_MS, claim, drain_queue},
    cluster::{self, Cluster},
    pacer::Pacer,
    prefetch::{PrefetchedJob, Prefetcher},
    tally::Tally,
    window::{Outcome, check_accepted, join_clients, observe_window, window},
};

/// The size of a stamp: a time in microseconds and a job number.
pub(crate) const STAMP_BYTES: usize = 16;

/// How long to wait for the remaining jobs before we count them as lost. This is a little over two leases, because a
/// job's first lease is wasted if the reply to its claim gets lost.
const DRAIN_TIMEOUT: Duration = Duration::from_millis(2 * LEASE_MS + 5_000);

/// Maximum number of jobs that a worker holds at a time.
pub(crate) const PREFETCH: u32 = 8;

/// How long a claim waits for a job.
const CLAIM_WAIT_MS: u64 = 500;

const PAUSE: Duration = Duration::from_millis(20);

/// State that producers and workers share.
#[derive(Debug)]
struct Run {
    epoch: Instant,
    /// A job template for each queue.
    jobs: Vec<NewJob>,
    keys: Option<std::num::NonZeroUsize>,
    /// Limits the number of unfinished jobs. Each of them holds a permit.
    permits: Semaphore,
    ledger: Mutex<Ledger>,
    tally: Arc<Tally>,
    /// Set once we have stopped waiting for the remaining jobs. Tells the workers to exit.
    drained: AtomicBool,
}

/// The progress of each job, by number.
#[derive(Debug, Default)]
struct Ledger {
    jobs: Vec<JobProgress>,
    acknowledged: usize,
    /// The number of acknowledged jobs that were completed.
    completed: usize,
    done_twice: u64,
}

#[derive(Clone, Copy, Debug, Default)]
struct JobProgress {
    submit: SubmitState,
    completed: bool,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum SubmitState {
    #[default]
    InFlight,
    Acknowledged(JobId),
    /// The submit returned an error. The job may still have been created.
    Failed,
}

impl Ledger {
    fn add(&mut self) -> usize {
        self.jobs.push(JobProgress::default());
        self.jobs.len() - 1
    }

    /// Records the id of a job, or that its submit failed.
    fn record_submit(&mut self, number: usize, id: Option<JobId>) {
        let progress = &mut self.jobs[number];
        progress.submit = id.map_or(SubmitState::Failed, SubmitState::Acknowledged);
        if id.is_some() {
            self.acknowledged += 1;
            // A worker can complete the job before its producer gets the answer to the submit.
            self.completed += usize::from(progress.completed);
        }
    }

    /// Records a completion. Returns whether the job still held its permit.
    fn record_completion(&mut self, number: usize) -> bool {
        let Some(progress) = self.jobs.get_mut(number) else { return false };
        if std::mem::replace(&mut progress.completed, true) {
            self.done_twice += 1;
            return false;
        }
        self.completed += usize::from(matches!(progress.submit, SubmitState::Acknowledged(_)));
        // If the submit failed, the producer has already returned the permit.
        progress.submit != SubmitState::Failed
    }

    /// Returns the acknowledged jobs that are not known to be completed.
    fn unfinished(&self) -> Vec<(usize, JobId)> {
        let unfinished = |(number, progress): (usize, &JobProgress)| match progress.submit {
            SubmitState::Acknowledged(id) if !progress.completed => Some((number, id)),
            SubmitState::Acknowledged(_) | SubmitState::InFlight | SubmitState::Failed => None,
        };
        self.jobs.iter().enumerate().filter_map(unfinished).collect()
    }

    /// Returns the number of acknowledged jobs that were not completed, and the number of duplicate completions.
    fn lost_and_duplicated(&self) -> (u64, u64) {
        ((self.acknowledged - self.completed) as u64, self.done_twice)
    }
}

pub(crate) async fn measure(case: &Case, cluster: &dyn Cluster, depth: u32) -> Result<Outcome, Error> {
    // Producers and workers share connections.
    let producers = cluster::clients(cluster, case.clients)?;
    let workers = producers.clone();
    let client = Arc::clone(&producers[0]);
    let jobs = cluster::jobs(case, &client).await?;
    for job in &jobs {
        check_accepted(&client, job).await?;
        drain_queue(&producers[..1], job).await?;
    }
    let run = Arc::new(Run {
        epoch: Instant::now(),
        jobs,
        keys: case.keys,
        permits: Semaphore::new(usize::try_from(depth).unwrap_or(Semaphore::MAX_PERMITS)),
        ledger: Mutex::default(),
        tally: Arc::new(Tally::new(window(case))),
        drained: AtomicBool::new(false),
    });
    let tally = &run.tally;
    let pacer = Pacer::start(case.rate);
    let mut submitting = JoinSet::new();
    let mut working = JoinSet::new();
    for client in producers {
        submitting.spawn(produce(client, Arc::clone(&run), Arc::clone(&pacer)));
    }
    for (client, job) in workers.into_iter().zip(run.jobs.iter().cycle()) {
        working.spawn(work(client, job.clone(), Arc::clone(&run)));
    }
    let outcome = observe_window(case, cluster, tally).await;
    pacer.stop();
    // Stop the producers that are still waiting for a permit.
    run.permits.close();
    join_clients(submitting, tally).await;
    // Give the workers time to finish the remaining jobs.
    let deadline = Instant::now() + DRAIN_TIMEOUT;
    while run.ledger().lost_and_duplicated().0 > 0 && Instant::now() < deadline {
        tokio::time::sleep(PAUSE).await;
    }
    run.drained.store(true, Ordering::Relaxed);
    join_clients(working, tally).await;
    run.look_up_unfinished(&client).await;
    let (lost, done_twice) = run.ledger().lost_and_duplicated();
    let unsent = case.rate.map(|_| tally.record_unsent(pacer.unsent_at(tally.window().end)));
    Ok(Outcome { counts: tally.counts(), lost: Some(lost), done_twice: Some(done_twice), unsent, ..outcome })
}

impl Run {
    fn ledger(&self) -> std::sync::MutexGuard<'_, Ledger> {
        self.ledger.lock().expect("no holder panics")
    }

    /// Builds the job with this number, and stamps its payload.
    fn stamped_job(&self, started_at: Instant, number: usize) -> NewJob {
        let job = &self.jobs[number % self.jobs.len()];
        let mut payload = BytesMut::with_capacity(job.payload.len());
        payload.put_u64(u64::try_from((started_at - self.epoch).as_micros()).unwrap_or(u64::MAX));
        payload.put_u64(number as u64);
        payload.put_slice(&job.payload[STAMP_BYTES..]);
        let key = self.keys.map(|keys| (number % keys).to_string()).unwrap_or_default();
        NewJob { payload: payload.freeze(), key, ..job.clone() }
    }

    /// Records the completion of the job with this payload, using the time and number in its stamp.
    fn record_completion(&self, mut payload: Bytes) {
        if payload.len() < STAMP_BYTES {
            return;
        }
        let started_at = self.epoch + Duration::from_micros(payload.get_u64());
        let number = usize::try_from(payload.get_u64()).unwrap_or(usize::MAX);
        self.tally.record_answer(started_at, 1);
        if self.ledger().record_completion(number) {
            self.permits.add_permits(1);
        }
    }

    /// Looks up the jobs that are not known to be completed, since an ack with an unknown outcome may have succeeded.
    async fn look_up_unfinished(&self, client: &Client) {
        let unfinished = self.ledger().unfinished();
        for (number, id) in unfinished {
            let found = client.get(id, 0, CALL_TIMEOUT).await.ok().and_then(|reply| reply.job);
            if found.is_some_and(|job| job.state() == JobState::Completed) {
                self.ledger().record_completion(number);
            }
        }
    }
}

/// Submits jobs until the run stops. Each job takes a permit, which is returned when the job is completed.
async fn produce(client: Arc<Client>, run: Arc<Run>, pacer: Arc<Pacer>) {
    loop {
        // Get the permit first, so that in a closed loop the wait for it does not count towards the job's latency.
        let Ok(permit) = run.permits.acquire().await else { return };
        let Some(started_at) = pacer.next().await else { return };
        permit.forget();
        let number = run.ledger().add();
        let answer = client.submit(run.stamped_job(started_at, number), CALL_TIMEOUT).await;
        run.ledger().record_submit(number, answer.as_ref().ok().map(|submitted| JobId(submitted.id)));
        if let Err(error) = answer {
            run.tally.record_error(error.to_string());
            run.permits.add_permits(1);
            tokio::time::sleep(PAUSE).await;
        }
    }
}

/// Claims up to [`PREFETCH`] jobs at a time, and completes each of them immediately.
async fn work(client: Arc<Client>, job: NewJob, run: Arc<Run>) {
    let mut jobs = Prefetcher::start(&client, claim(&job, PREFETCH, CLAIM_WAIT_MS));
    let mut completing = FuturesUnordered::new();
    while !run.drained.load(Ordering::Relaxed) {
        tokio::select! {
            prefetched = jobs.next() => match prefetched {
                Ok(prefetched) => completing.push(take_and_complete(&client, prefetched)),
                Err(error) => run.tally.record_error(error.to_string()),
            },
            Some(completed) = completing.next() => match completed {
                Ok(payload) => run.record_completion(payload),
                Err(error) => run.tally.record_error(error.to_string()),
            },
            () = tokio::time::sleep(PAUSE), if completing.is_empty() => {} // Recheck `drained`.
        }
    }
}

async fn take_and_complete(client: &Client, prefetched: PrefetchedJob) -> Result<Bytes, ClientError> {
    // Release the job's prefetch slot now, so that the next claim can be sent together with this ack.
    let job = prefetched.into_job();
    complete(client, &job).await?;
    Ok(job.payload)
}

async fn complete(client: &Client, job: &ClaimedJob) -> Result<(), ClientError> {
    let settled = client.ack(JobId(job.id), LeaseToken(job.token), Bytes::new(), CALL_TIMEOUT).await?;
    if settled.refused.is_empty() {
        return Ok(());
    }
    Err(ClientError::Refused {
        code: Code::FailedPrecondition,
        message: format!("job {}: {}", job.id, settled.refused),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_ledger_counts_lost_jobs_and_double_completions() {
        let mut ledger = Ledger::default();
        let [answered, early, failed, open] = [(); 4].map(|()| ledger.add());
        ledger.record_submit(answered, Some(JobId(1)));
        assert!(ledger.record_completion(answered), "it returns its permit");
        assert!(ledger.record_completion(early), "completed before its producer has the answer");
        ledger.record_submit(early, Some(JobId(2)));
        ledger.record_submit(failed, None);
        assert!(!ledger.record_completion(failed), "the producer returned the permit already");
        ledger.record_submit(open, Some(JobId(4)));
        assert_eq!((ledger.lost_and_duplicated(), ledger.unfinished()), ((1, 0), vec![(open, JobId(4))]));
        assert!(!ledger.record_completion(early));
        assert!(!ledger.record_completion(99), "an unknown job");
        assert!(ledger.record_completion(open));
        assert_eq!(ledger.lost_and_duplicated(), (0, 1));
    }
}
