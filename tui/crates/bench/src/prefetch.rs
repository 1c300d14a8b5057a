//! Prefetches jobs for a worker.
//!
//! A worker can hold a fixed number of jobs. Whenever it has free slots, a claim for them waits at the leader, so that
//! a new job reaches the worker immediately. We send the next claim without waiting for earlier jobs to be
//! acknowledged.

use std::{sync::Arc, time::Duration};

use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore, mpsc},
    time::sleep,
};

use raftdeck_shared::{
    client::{Client, ClientError},
    wire,
};

/// How long to pause after a failed claim.
const PAUSE: Duration = Duration::from_millis(100);

/// A claimed job. It occupies one of the worker's `max_jobs` slots until this value is dropped.
#[derive(Debug)]
pub(crate) struct PrefetchedJob {
    job: wire::ClaimedJob,
    _slot: OwnedSemaphorePermit,
}

impl PrefetchedJob {
    pub(crate) fn into_job(self) -> wire::ClaimedJob {
        self.job
    }
}

/// The stream of jobs for one worker. If it is dropped, prefetched jobs return to the queue when their leases expire.
#[derive(Debug)]
pub(crate) struct Prefetcher {
    claimed: mpsc::Receiver<Result<PrefetchedJob, ClientError>>,
}

impl Prefetcher {
    /// Waits for the next job. Claiming continues after an error, so the caller can simply call this again.
    ///
    /// # Errors
    /// If a claim failed. See [`ClientError`].
    pub(crate) async fn next(&mut self) -> Result<PrefetchedJob, ClientError> {
        self.claimed.recv().await.expect("the claiming task runs as long as this receiver exists")
    }

    /// Starts claiming jobs in the background. The worker never holds more than `claim.max_jobs` at a time.
    pub(crate) fn start(client: &Arc<Client>, claim: wire::ClaimRequest) -> Prefetcher {
        let (sender, claimed) = mpsc::channel(claim.max_jobs.max(1) as usize);
        tokio::spawn(keep_claiming(Arc::clone(client), claim, sender));
        Prefetcher { claimed }
    }
}

async fn keep_claiming(
    client: Arc<Client>,
    claim: wire::ClaimRequest,
    sender: mpsc::Sender<Result<PrefetchedJob, ClientError>>,
) {
    let slots = Arc::new(Semaphore::new(claim.max_jobs.max(1) as usize));
    // Wait for one free slot, and then claim jobs for all slots that are free.
    while let Ok(first) = Arc::clone(&slots).acquire_owned().await {
        let mut free_slots = vec![first];
        while let Ok(slot) = Arc::clone(&slots).try_acquire_owned() {
            free_slots.push(slot);
        }
        let max_jobs = u32::try_from(free_slots.len()).unwrap_or(u32::MAX);
        let claimed = tokio::select! {
            claimed = client.claim(wire::ClaimRequest { max_jobs, ..claim.clone() }) => claimed,
            () = sender.closed() => return,
        };
        match claimed {
            Ok(reply) => {
                for (job, _slot) in reply.jobs.into_iter().zip(free_slots) {
                    if sender.send(Ok(PrefetchedJob { job, _slot })).await.is_err() {
                        return;
                    }
                }
            }
            Err(error) => {
                if sender.send(Err(error)).await.is_err() {
                    return;
                }
                sleep(PAUSE).await;
            }
        }
    }
}
