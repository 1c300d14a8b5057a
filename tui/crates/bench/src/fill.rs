//! Fills a cluster with the waiting or finished jobs that a case needs before its load starts.
//!
//! Several clients submit the jobs in bulks of the maximum size, while we print the progress.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};

use futures_util::future::try_join_all;
use raftdeck_shared::{
    client::Client,
    wire::{Ack, LeaseRef, NewJob},
};
use raftdeck_types::limits::{BULK_BYTES_MAX, BULK_JOBS_MAX};

use crate::{
    CALL_TIMEOUT, Error,
    case::{Case, Existing, WAITING_HANDLER},
    claim::claim,
    cluster::{self, Cluster},
};

/// The number of bulks in flight at a time.
const CLIENTS: u16 = 4;

const PROGRESS_EVERY: Duration = Duration::from_secs(1);

#[derive(Debug)]
struct RemainingJobs {
    left: AtomicU64,
    bulk: u64,
}

impl RemainingJobs {
    /// Chooses the largest bulk size that stays within the limits on both bytes and jobs.
    fn new(jobs: u64, payload_bytes: usize) -> RemainingJobs {
        let by_bytes = BULK_BYTES_MAX.checked_div(payload_bytes).unwrap_or(BULK_JOBS_MAX);
        RemainingJobs { left: AtomicU64::new(jobs), bulk: by_bytes.clamp(1, BULK_JOBS_MAX) as u64 }
    }

    /// Returns the size of the next bulk, or `None` when no jobs are left.
    fn next(&self) -> Option<usize> {
        let take = |left: u64| Some(left.saturating_sub(self.bulk));
        // `fetch_update` returns the number that was left before we took this bulk.
        let left = self.left.fetch_update(Ordering::Relaxed, Ordering::Relaxed, take).unwrap_or(0);
        let jobs = left.min(self.bulk);
        (jobs > 0).then(|| usize::try_from(jobs).unwrap_or(BULK_JOBS_MAX))
    }
}

/// Submits the jobs in `case.existing`. If the case needs finished jobs, also completes them.
pub(crate) async fn fill(case: &Case, cluster: &dyn Cluster) -> Result<(), Error> {
    let (jobs, state) = match case.existing {
        Existing::Waiting(jobs) => (jobs, "waiting"),
        Existing::Finished(jobs) => (jobs, "finished"),
    };
    if jobs == 0 {
        return Ok(());
    }
    let job = match case.existing {
        Existing::Waiting(_) => NewJob { handler: WAITING_HANDLER.to_owned(), ..cluster::job(case) },
        Existing::Finished(_) => cluster::job(case),
    };
    let remaining = RemainingJobs::new(jobs, case.payload_bytes);
    let filled = AtomicU64::new(0);
    let clients = cluster::clients(cluster, CLIENTS)?;
    let submitters = clients.iter().map(async |client| -> Result<(), Error> {
        while let Some(bulk) = remaining.next() {
            client.submit_bulk(vec![job.clone(); bulk], CALL_TIMEOUT).await?;
            if matches!(case.existing, Existing::Finished(_)) {
                complete(client, &job, bulk).await?;
            }
            filled.fetch_add(bulk as u64, Ordering::Relaxed);
        }
        Ok(())
    });
    let started_at = Instant::now();
    let mut filling = std::pin::pin!(try_join_all(submitters));
    loop {
        let result = tokio::time::timeout(PROGRESS_EVERY, &mut filling).await;
        eprintln!("preparing: {} of {jobs} {state} jobs", filled.load(Ordering::Relaxed));
        if let Ok(result) = result {
            eprintln!("preparing: took {:.1} s", started_at.elapsed().as_secs_f64());
            return result.map(drop);
        }
    }
}

/// Claims and completes this many jobs from the queue.
async fn complete(client: &Arc<Client>, job: &NewJob, jobs: usize) -> Result<(), Error> {
    let mut left = jobs;
    while left > 0 {
        let claimed = client.claim(claim(job, u32::try_from(left).unwrap_or(u32::MAX), 1_000)).await?.jobs;
        let lease = |id, token| Some(LeaseRef { job: id, token });
        let acks: Vec<Ack> =
            claimed.iter().map(|job| Ack { lease: lease(job.id, job.token), ..Ack::default() }).collect();
        if acks.is_empty() {
            return Err(Error::Failed(format!("{left} submitted jobs could not be claimed")));
        }
        left -= acks.len();
        let settled = client.ack_all(acks, CALL_TIMEOUT).await?;
        if let Some(refused) = settled.iter().find(|settled| !settled.refused.is_empty()) {
            return Err(Error::Failed(format!("a job was not completed: {}", refused.refused)));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bulks_have_the_largest_size_and_cover_all_jobs() {
        let bulks = |jobs, payload_bytes| {
            let remaining = RemainingJobs::new(jobs, payload_bytes);
            std::iter::from_fn(|| remaining.next()).collect::<Vec<_>>()
        };
        assert_eq!(bulks(2_500, 200), [1_000, 1_000, 500]);
        assert_eq!(bulks(2_000, 0), [1_000, 1_000]);
        assert_eq!(bulks(130, 64 << 10), [64, 64, 2], "as many as fit into the bytes of a bulk");
        assert_eq!(bulks(0, 200), Vec::<usize>::new());
    }
}
