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
    claim::{LEASE_MS, claim, complete_rest},
    cluster::{self, Cluster},
    prefetch::{Jobs, Taken},
    tally::Tally,
    turns::Turns,
    window::{Outcome, accepted, ended, watch, window},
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
struct Lives {
    epoch: Instant,
    /// A job template for each queue.
    jobs: Vec<NewJob>,
    keys: Option<std::num::NonZeroUsize>,
    /// Limits the number of unfinished jobs. Each of them holds a permit.
    room: Semaphore,
    ledger: Mutex<Ledger>,
    tally: Arc<Tally>,
    /// Set once we have stopped waiting for the remaining jobs. Tells the workers to exit.
    drained: AtomicBool,
}

/// The progress of each job, by number.
#[derive(Debug, Default)]
struct Ledger {
    jobs: Vec<Life>,
    acknowledged: usize,
    /// The number of acknowledged jobs that were completed.
    completed: usize,
    done_twice: u64,
}

#[derive(Clone, Copy, Debug, Default)]
struct Life {
    submit: Submit,
    completed: bool,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Submit {
    #[default]
    InFlight,
    Acknowledged(JobId),
    /// The submit returned an error. The job may still have been created.
    Failed,
}

impl Ledger {
    fn add(&mut self) -> usize {
        self.jobs.push(Life::default());
        self.jobs.len() - 1
    }

    /// Records the id of a job, or that its submit failed.
    fn submitted(&mut self, number: usize, id: Option<JobId>) {
        let life = &mut self.jobs[number];
        life.submit = id.map_or(Submit::Failed, Submit::Acknowledged);
        if id.is_some() {
            self.acknowledged += 1;
            // A worker can complete the job before its producer gets the answer to the submit.
            self.completed += usize::from(life.completed);
        }
    }

    /// Records a completion. Returns whether the job still held its permit.
    fn completed(&mut self, number: usize) -> bool {
        let Some(life) = self.jobs.get_mut(number) else { return false };
        if std::mem::replace(&mut life.completed, true) {
            self.done_twice += 1;
            return false;
        }
        self.completed += usize::from(matches!(life.submit, Submit::Acknowledged(_)));
        // If the submit failed, the producer has already returned the permit.
        life.submit != Submit::Failed
    }

    /// Returns the acknowledged jobs that are not known to be completed.
    fn open(&self) -> Vec<(usize, JobId)> {
        let open = |(number, life): (usize, &Life)| match life.submit {
            Submit::Acknowledged(id) if !life.completed => Some((number, id)),
            Submit::Acknowledged(_) | Submit::InFlight | Submit::Failed => None,
        };
        self.jobs.iter().enumerate().filter_map(open).collect()
    }

    /// Returns the number of acknowledged jobs that were not completed, and the number of duplicate completions.
    fn outcome(&self) -> (u64, u64) {
        ((self.acknowledged - self.completed) as u64, self.done_twice)
    }
}

/// Measures one repetition.
pub(crate) async fn measure(case: &Case, cluster: &dyn Cluster, depth: u32) -> Result<Outcome, Error> {
    // Producers and workers share connections.
    let producers = cluster::clients(cluster, case.clients)?;
    let (workers, client) = (producers.clone(), Arc::clone(&producers[0]));
    let jobs = cluster::jobs(case, &client).await?;
    for job in &jobs {
        accepted(&client, job).await?;
        complete_rest(&producers[..1], job).await?;
    }
    let lives = Arc::new(Lives {
        epoch: Instant::now(),
        jobs,
        keys: case.keys,
        room: Semaphore::new(usize::try_from(depth).unwrap_or(Semaphore::MAX_PERMITS)),
        ledger: Mutex::default(),
        tally: Arc::new(Tally::new(window(case))),
        drained: AtomicBool::new(false),
    });
    let tally = &lives.tally;
    let turns = Turns::start(case.rate);
    let (mut submitting, mut working) = (JoinSet::new(), JoinSet::new());
    for client in producers {
        submitting.spawn(produce(client, Arc::clone(&lives), Arc::clone(&turns)));
    }
    for (client, job) in workers.into_iter().zip(lives.jobs.iter().cycle()) {
        working.spawn(work(client, job.clone(), Arc::clone(&lives)));
    }
    let outcome = watch(case, cluster, tally).await;
    turns.stop();
    // Stop the producers that are still waiting for a permit.
    lives.room.close();
    ended(submitting, tally).await;
    // Give the workers time to finish the remaining jobs.
    let deadline = Instant::now() + DRAIN_TIMEOUT;
    while lives.ledger().outcome().0 > 0 && Instant::now() < deadline {
        tokio::time::sleep(PAUSE).await;
    }
    lives.drained.store(true, Ordering::Relaxed);
    ended(working, tally).await;
    lives.query_open(&client).await;
    let (lost, done_twice) = lives.ledger().outcome();
    let unsent = case.rate.map(|_| tally.unsent(turns.left_at(tally.window().end)));
    Ok(Outcome { counts: tally.counts(), lost: Some(lost), done_twice: Some(done_twice), unsent, ..outcome })
}

impl Lives {
    fn ledger(&self) -> std::sync::MutexGuard<'_, Ledger> {
        self.ledger.lock().expect("no holder panics")
    }

    /// Builds the job with this number, and stamps its payload.
    fn stamped(&self, begun: Instant, number: usize) -> NewJob {
        let job = &self.jobs[number % self.jobs.len()];
        let mut payload = BytesMut::with_capacity(job.payload.len());
        payload.put_u64(u64::try_from((begun - self.epoch).as_micros()).unwrap_or(u64::MAX));
        payload.put_u64(number as u64);
        payload.put_slice(&job.payload[STAMP_BYTES..]);
        let key = self.keys.map(|keys| (number % keys).to_string()).unwrap_or_default();
        NewJob { payload: payload.freeze(), key, ..job.clone() }
    }

    /// Records the completion of the job with this payload, using the time and number in its stamp.
    fn completed(&self, mut payload: Bytes) {
        if payload.len() < STAMP_BYTES {
            return;
        }
        let begun = self.epoch + Duration::from_micros(payload.get_u64());
        let number = usize::try_from(payload.get_u64()).unwrap_or(usize::MAX);
        self.tally.answered(begun, 1);
        if self.ledger().completed(number) {
            self.room.add_permits(1);
        }
    }
}

impl Lives {
    /// Looks up the jobs that are not known to be completed, since an ack with an unknown outcome may have succeeded.
    async fn query_open(&self, client: &Client) {
        let open = self.ledger().open();
        for (number, id) in open {
            let found = client.get(id, 0, CALL_TIMEOUT).await.ok().and_then(|reply| reply.job);
            if found.is_some_and(|job| job.state() == JobState::Completed) {
                self.ledger().completed(number);
            }
        }
    }
}

/// Submits jobs until the run stops. Each job takes a permit, which is returned when the job is completed.
async fn produce(client: Arc<Client>, lives: Arc<Lives>, turns: Arc<Turns>) {
    loop {
        // Get the permit first, so that in a closed loop the wait for it does not count towards the job's latency.
        let Ok(permit) = lives.room.acquire().await else { return };
        let Some(begun) = turns.next().await else { return };
        permit.forget();
        let number = lives.ledger().add();
        let answer = client.submit(lives.stamped(begun, number), CALL_TIMEOUT).await;
        lives.ledger().submitted(number, answer.as_ref().ok().map(|submitted| JobId(submitted.id)));
        if let Err(error) = answer {
            lives.tally.failed(error.to_string());
            lives.room.add_permits(1);
            tokio::time::sleep(PAUSE).await;
        }
    }
}

/// Claims up to [`PREFETCH`] jobs at a time, and completes each of them immediately.
async fn work(client: Arc<Client>, job: NewJob, lives: Arc<Lives>) {
    let mut jobs = Jobs::claim(&client, claim(&job, PREFETCH, CLAIM_WAIT_MS));
    let mut completing = FuturesUnordered::new();
    while !lives.drained.load(Ordering::Relaxed) {
        tokio::select! {
            taken = jobs.next() => match taken {
                Ok(taken) => completing.push(take_and_complete(&client, taken)),
                Err(error) => lives.tally.failed(error.to_string()),
            },
            Some(completed) = completing.next() => match completed {
                Ok(payload) => lives.completed(payload),
                Err(error) => lives.tally.failed(error.to_string()),
            },
            () = tokio::time::sleep(PAUSE), if completing.is_empty() => {} // Recheck `drained`.
        }
    }
}

async fn take_and_complete(client: &Client, taken: Taken) -> Result<Bytes, ClientError> {
    // Release the job's prefetch slot now, so that the next claim can be sent together with this ack.
    let job = taken.into_job();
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
        ledger.submitted(answered, Some(JobId(1)));
        assert!(ledger.completed(answered), "it returns its permit");
        assert!(ledger.completed(early), "completed before its producer has the answer");
        ledger.submitted(early, Some(JobId(2)));
        ledger.submitted(failed, None);
        assert!(!ledger.completed(failed), "the producer returned the permit already");
        ledger.submitted(open, Some(JobId(4)));
        assert_eq!((ledger.outcome(), ledger.open()), ((1, 0), vec![(open, JobId(4))]));
        assert!(!ledger.completed(early));
        assert!(!ledger.completed(99), "an unknown job");
        assert!(ledger.completed(open));
        assert_eq!(ledger.outcome(), (0, 1));
    }
}
