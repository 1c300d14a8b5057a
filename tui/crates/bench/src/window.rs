//! The window, which is the measured period after the warm-up, and the result of one repetition.

use std::{
    collections::BTreeMap,
    ops::Range,
    time::{Duration, Instant},
};

use raftdeck_shared::{client::Client, wire::NewJob};
use tokio::task::JoinSet;

use crate::{
    CALL_TIMEOUT, Error,
    case::Case,
    cluster::Cluster,
    tally::{Counts, Tally},
    usage::Usage,
};

/// The time before the window, for setting up connections and sessions and for warming caches.
const WARM_UP: Duration = Duration::from_secs(1);

/// The result of one repetition.
#[derive(Debug)]
pub(crate) struct Outcome {
    pub(crate) counts: Counts,
    /// The average number of CPU cores that each process used during the window.
    pub(crate) cores: BTreeMap<String, f64>,
    pub(crate) rss_bytes: BTreeMap<String, u64>,
    /// For w3, the acknowledged jobs that were never completed.
    pub(crate) lost: Option<u64>,
    pub(crate) done_twice: Option<u64>,
    /// In an open loop, the requests that were due within the window but not sent.
    pub(crate) unsent: Option<u64>,
    /// For w4, the longest time without an answer.
    pub(crate) gap_ms: Option<f64>,
}

impl Outcome {
    pub(crate) fn new(counts: Counts, cores: BTreeMap<String, f64>, rss_bytes: BTreeMap<String, u64>) -> Outcome {
        Outcome { counts, cores, rss_bytes, lost: None, done_twice: None, unsent: None, gap_ms: None }
    }
}

/// Returns the measured window, which starts after the warm-up.
pub(crate) fn window(case: &Case) -> Range<Instant> {
    let start = Instant::now() + WARM_UP;
    start..start + case.window
}

/// Submits one job as a check, so that we fail early with the node's own error message if it refuses such jobs.
pub(crate) async fn check_accepted(client: &Client, job: &NewJob) -> Result<(), Error> {
    client.submit(job.clone(), CALL_TIMEOUT).await?;
    Ok(())
}

/// Waits for the end of the window and prints progress every second.
pub(crate) async fn observe_window(case: &Case, cluster: &dyn Cluster, tally: &Tally) -> Outcome {
    let Range { start, end } = tally.window().clone();
    tokio::time::sleep_until(start.into()).await;
    let before = Usage::now(&cluster.pids());
    let (mut reported, _) = tally.totals();
    let mut from = start;
    let mut second = 0;
    while from < end {
        let until = (from + Duration::from_secs(1)).min(end);
        tokio::time::sleep_until(until.into()).await;
        let (answered, errors) = tally.totals();
        let rate = (answered - reported) as f64 / (until - from).as_secs_f64();
        second += 1;
        let name = case.name();
        eprintln!("{name}, second {second} of {}: {rate:.0}/s, errors {errors}", (end - start).as_secs());
        reported = answered;
        from = until;
    }
    let after = Usage::now(&cluster.pids());
    Outcome::new(tally.counts(), after.cores_since(&before), after.rss_bytes())
}

/// Waits for the requests in flight to finish. This cannot hang, because every call has a timeout.
pub(crate) async fn join_clients(mut load: JoinSet<()>, tally: &Tally) {
    while let Some(result) = load.join_next().await {
        if let Err(error) = result
            && !error.is_cancelled()
        {
            tally.record_error(error.to_string());
        }
    }
}
