//! Measures the two latencies that limit every result: an fdatasync after a small append, and a round trip to a node. A
//! submit in w1 needs at least one client round trip, one round trip between nodes, and a follower's flushes.

use std::{
    fs::OpenOptions,
    io::Write as _,
    path::Path,
    time::{Duration, Instant},
};

use hdrhistogram::Histogram;
use raftdeck_shared::{client, system};
use tonic_health::pb::{HealthCheckRequest, health_client::HealthClient};

use crate::{Error, cluster::Cluster};

const MEASURE_FOR: Duration = Duration::from_secs(1);

/// The size of each append, like that of a small log entry.
const APPEND_BYTES: usize = 200;

/// The median latencies, in microseconds.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Limits {
    pub(crate) fsync_us: f64,
    pub(crate) round_trip_us: f64,
}

impl Limits {
    /// Measures both latencies. The cluster must have no load.
    pub(crate) async fn measure(cluster: &dyn Cluster) -> Result<Limits, Error> {
        // We don't know where an existing cluster keeps its data, so assume that the temporary directory's disk is
        // similar.
        let dir = cluster.data_dir().unwrap_or_else(std::env::temp_dir);
        if system::is_in_memory(&dir) {
            eprintln!("{} is in memory: an fsync costs nothing there", dir.display());
        }
        Ok(Limits { fsync_us: fsync_us(&dir)?, round_trip_us: round_trip_us(cluster).await? })
    }
}

fn fsync_us(dir: &Path) -> Result<f64, Error> {
    let failed = |e: std::io::Error| Error::Failed(format!("{}: {e}", dir.display()));
    let path = dir.join(format!("raftdeck-fsync-{}", std::process::id()));
    let mut file = OpenOptions::new().create_new(true).append(true).open(&path).map_err(failed)?;
    // Unlink the file at once. We keep writing through the open handle, and leave nothing behind if we are killed.
    let removed = std::fs::remove_file(&path);
    let mut times = nanosecond_histogram();
    let end = Instant::now() + MEASURE_FOR;
    while Instant::now() < end {
        let start = Instant::now();
        file.write_all(&[b'x'; APPEND_BYTES]).and_then(|()| file.sync_data()).map_err(failed)?;
        record(&mut times, start);
    }
    removed.map_err(failed)?;
    Ok(median_us(&times))
}

async fn round_trip_us(cluster: &dyn Cluster) -> Result<f64, Error> {
    let address = cluster.addresses().into_iter().next().unwrap_or_default();
    let mut health = HealthClient::new(cluster.credentials().channel(&address)?);
    let mut times = nanosecond_histogram();
    let end = Instant::now() + MEASURE_FOR;
    while Instant::now() < end {
        let start = Instant::now();
        let answer = health.check(HealthCheckRequest { service: String::new() }).await;
        answer.map_err(|status| format!("health of {address}: {}", client::describe(&status)))?;
        record(&mut times, start);
    }
    Ok(median_us(&times))
}

fn nanosecond_histogram() -> Histogram<u64> {
    Histogram::new_with_bounds(100, 10_000_000_000, 3).expect("valid bounds")
}

fn record(times: &mut Histogram<u64>, start: Instant) {
    times.saturating_record(u64::try_from(start.elapsed().as_nanos()).unwrap_or(u64::MAX));
}

/// Returns the median in microseconds, rounded to one decimal.
fn median_us(times: &Histogram<u64>) -> f64 {
    (times.value_at_quantile(0.5) as f64 / 100.0).round() / 10.0
}
