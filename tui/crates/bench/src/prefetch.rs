//! Jobs for a worker, as they become available.
//!
//! A worker says how many jobs it can run at a time. While it runs fewer, a claim for the others waits at the leader,
//! so a new job reaches the worker at once. The next claim does not wait until the earlier jobs are settled.

use std::{sync::Arc, time::Duration};

use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore, mpsc},
    time::sleep,
};

use raftdeck_shared::{
    client::{Client, ClientError},
    wire,
};

/// Pause after a claim that failed.
const PAUSE: Duration = Duration::from_millis(100);

/// A job. It counts against the worker's `max_jobs` until this is dropped.
#[derive(Debug)]
pub(crate) struct Taken {
    /// The job, leased.
    job: wire::ClaimedJob,
    _room: OwnedSemaphorePermit,
}

impl Taken {
    pub(crate) fn into_job(self) -> wire::ClaimedJob {
        self.job
    }
}

/// The jobs of one worker. When this is dropped, jobs that were claimed and not taken return when their leases end.
#[derive(Debug)]
pub(crate) struct Jobs {
    claimed: mpsc::Receiver<Result<Taken, ClientError>>,
}

impl Jobs {
    /// Waits for the next job. After an error, call it again: claiming continues.
    ///
    /// # Errors
    /// A claim failed, see [`ClientError`].
    pub(crate) async fn next(&mut self) -> Result<Taken, ClientError> {
        self.claimed.recv().await.expect("the claiming task runs as long as this receiver exists")
    }

    /// Claims jobs for a worker, which never has more than `max_jobs` of the claim at a time.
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
