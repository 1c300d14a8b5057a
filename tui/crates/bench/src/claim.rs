//! Claims of the bench.

use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::join_all;
use raftdeck_shared::{
    client::Client,
    wire::{Ack, ClaimRequest, ClaimedJob, LeaseRef, NewJob},
};

use crate::{CALL_TIMEOUT, Error};

/// Longer than any job takes here.
pub(crate) const LEASE_MS: u64 = 10_000;

/// Jobs of a claim when the rest of a queue is completed.
const REST: u32 = 200;

pub(crate) fn claim(job: &NewJob, max_jobs: u32, wait_ms: u64) -> ClaimRequest {
    ClaimRequest {
        worker: "bench".to_owned(),
        queues: vec![job.queue.clone()],
        handlers: vec![job.handler.clone()],
        max_jobs,
        lease_ms: LEASE_MS,
        wait_ms,
        session: None,
        round_robin: false,
    }
}

/// Completes the jobs that are left in the queue of a job.
pub(crate) async fn complete_rest(clients: &[Arc<Client>], job: &NewJob) -> Result<(), Error> {
    let claim = claim(job, REST, 0);
    let each = clients.iter().map(async |client| -> Result<(), Error> {
        loop {
            let jobs = client.claim(claim.clone()).await?.jobs;
            if jobs.is_empty() {
                return Ok(());
            }
            // One call for all of them: a node refuses calls beyond a limit.
            let lease = |job: &ClaimedJob| Some(LeaseRef { job: job.id, token: job.token });
            let acks = jobs.iter().map(|job| Ack { lease: lease(job), result: Bytes::new() }).collect();
            client.ack_all(acks, CALL_TIMEOUT).await?;
        }
    });
    join_all(each).await.into_iter().collect()
}
