//! Sixteen workers that name no queue claim from 200,000 jobs on three nodes: in one queue, and with a queue for each job.
//! The variable `QUEUES` sets another number.

use std::time::{Duration, Instant};

use futures_util::future::join_all;
use raftdeck_shared::wire::{ClaimRequest, NewJob};
use raftdeck_test_support::cluster::Cluster;

use crate::figures::Figure;

const TIMEOUT: Duration = Duration::from_secs(60);
const WORKERS: usize = 16;

struct Measured {
    /// The mean time of a claim.
    claim: Duration,
    elections: u64,
}

#[tokio::main]
pub(crate) async fn claims() -> Vec<Figure> {
    let jobs = std::env::var("QUEUES").map_or(200_000, |text| text.parse().expect("QUEUES is a number"));
    let one = measure(jobs, 1).await;
    let many = measure(jobs, jobs).await;
    let what = format!("a claim: {:.2?} with {jobs} queues, {:.2?} with one", many.claim, one.claim);
    assert_eq!(many.elections, 0, "{what}");
    vec![Figure { what, value: many.claim.div_duration_f64(one.claim), unit: "x" }]
}

async fn measure(jobs: usize, queues: usize) -> Measured {
    let cluster = Cluster::start(3, "");
    let client = cluster.client(None);
    let job = |number| NewJob {
        handler: "bench".into(),
        queue: format!("customer-{}", number % queues),
        ..NewJob::default()
    };
    for first in (0..jobs).step_by(1000) {
        client.submit_bulk((first..jobs.min(first + 1000)).map(job).collect(), TIMEOUT).await.unwrap();
    }
    cluster.wait_until_equal().await;
    let term = cluster.wait_for_leader().await.term;

    // A tenth of the jobs are claimed, so that most queues stay.
    let claims = jobs.div_ceil(10 * WORKERS) as u32;
    let work = async |number| {
        let handlers = vec!["bench".into()];
        let claim = ClaimRequest {
            worker: format!("w{number}"),
            handlers,
            max_jobs: 1,
            lease_ms: 3_600_000,
            ..Default::default()
        };
        for _ in 0..claims {
            assert_eq!(client.call(claim.clone(), TIMEOUT).await.unwrap().jobs.len(), 1);
        }
    };
    let start = Instant::now();
    join_all((0..WORKERS).map(work)).await;
    Measured { claim: start.elapsed() / claims, elections: cluster.wait_for_leader().await.term - term }
}
