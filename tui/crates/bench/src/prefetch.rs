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
pub(crate) struct Taken {
    job: wire::ClaimedJob,
    _room: OwnedSemaphorePermit,
}

impl Taken {
    pub(crate) fn into_job(self) -> wire::ClaimedJob {
        self.job
    }
}

/// The stream of jobs for one worker. If it is dropped, prefetched jobs return to the queue when their leases expire.
#[derive(Debug)]
pub(crate) struct Jobs {
    claimed: mpsc::Receiver<Result<Taken, ClientError>>,
}

impl Jobs {
    /// Waits for the next job. Claiming continues after an error, so the caller can simply call this again.
    ///
    /// # Errors
    /// If a claim failed. See [`ClientError`].
    pub(crate) async fn next(&mut self) -> Result<Taken, ClientError> {
        self.claimed.recv().await.expect("the claiming task runs as long as this receiver exists")
    }

    /// Starts claiming jobs in the background. The worker never holds more than `claim.max_jobs` at a time.
    pub(crate) fn claim(client: &Arc<Client>, claim: wire::ClaimRequest) -> Jobs {
        let (found, claimed) = mpsc::channel(claim.max_jobs.max(1) as usize);
        tokio::spawn(keep_claiming(Arc::clone(client), claim, found));
        Jobs { claimed }
    }
}

async fn keep_claiming(
    client: Arc<Client>,
    claim: wire::ClaimRequest,
    found: mpsc::Sender<Result<Taken, ClientError>>,
) {
    let room = Arc::new(Semaphore::new(claim.max_jobs.max(1) as usize));
    // Wait for one free slot, and then claim jobs for all slots that are free.
    while let Ok(first) = Arc::clone(&room).acquire_owned().await {
        let mut places = vec![first];
        while let Ok(place) = Arc::clone(&room).try_acquire_owned() {
            places.push(place);
        }
        let max_jobs = u32::try_from(places.len()).unwrap_or(u32::MAX);
        let claimed = tokio::select! {
            claimed = client.claim(wire::ClaimRequest { max_jobs, ..claim.clone() }) => claimed,
            () = found.closed() => return,
        };
        match claimed {
            Ok(reply) => {
                for (job, _room) in reply.jobs.into_iter().zip(places) {
                    if found.send(Ok(Taken { job, _room })).await.is_err() {
                        return;
                    }
                }
            }
            Err(error) => {
                if found.send(Err(error)).await.is_err() {
                    return;
                }
                sleep(PAUSE).await;
            }
        }
    }
}
