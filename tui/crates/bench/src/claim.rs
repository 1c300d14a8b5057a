//! Helpers for claiming and completing the benchmark's jobs.

use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::join_all;
use raftdeck_shared::{
    client::Client,
    wire::{Ack, ClaimRequest, ClaimedJob, LeaseRef, NewJob},
};

use crate::{CALL_TIMEOUT, Error};

/// The lease duration, which is longer than any benchmark job takes.
pub(crate) const LEASE_MS: u64 = 10_000;

const DRAIN_JOBS_PER_CLAIM: u32 = 200;

/// Builds a claim for jobs with the same queue and handler as `job`.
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
        ..Default::default()
    }
}

/// Completes all jobs that are left in the same queue as `job`.
pub(crate) async fn drain_queue(clients: &[Arc<Client>], job: &NewJob) -> Result<(), Error> {
    let claim = claim(job, DRAIN_JOBS_PER_CLAIM, 0);
    let drains = clients.iter().map(async |client| -> Result<(), Error> {
        loop {
            let jobs = client.claim(claim.clone()).await?.jobs;
            if jobs.is_empty() {
                return Ok(());
            }
            // Ack them all in one call, because a node limits the number of concurrent calls.
            let lease = |job: &ClaimedJob| Some(LeaseRef { job: job.id, token: job.token });
            let acks = jobs.iter().map(|job| Ack::of(lease(job), Bytes::new())).collect();
            client.ack_all(acks, CALL_TIMEOUT).await?;
        }
    });
    join_all(drains).await.into_iter().collect()
}
