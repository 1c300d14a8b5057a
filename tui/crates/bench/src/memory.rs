//! Measures a node's memory use when idle, per connection, and per waiting job.
//!
//! We divide the growth in resident memory by the number of connections or jobs added. The figure for a job includes
//! its record, its index entries, and its share of the retained log.

use std::{collections::BTreeMap, fmt, time::Duration};

use serde::Serialize;
use tonic_health::pb::{HealthCheckRequest, health_client::HealthClient};

use crate::{
    Error,
    args::Growth,
    case::Case,
    cluster::Cluster,
    fill,
    usage::{BENCH_PROCESS, Usage},
};

/// The number of connections, spread over the nodes. This stays below the usual limit of 1024 open files.
const CONNECTIONS: usize = 900;

/// How long to let work in flight finish before we read the memory use.
const SETTLE_TIME: Duration = Duration::from_secs(1);

/// Memory use in bytes, as the median over the nodes.
#[derive(Debug, Serialize)]
pub struct Memory {
    grow: Growth,
    at: u64,
    nodes: usize,
    payload: usize,
    jobs: u64,
    connections: usize,
    idle_node_bytes: u64,
    connection_bytes: u64,
    job_bytes: u64,
}

/// Measures all three figures, using the case's waiting jobs.
pub(crate) async fn measure(case: &Case, cluster: &dyn Cluster, jobs: u64) -> Result<Memory, Error> {
    let idle = resident_bytes_by_node(cluster).await?;
    let connections = open_connections(cluster).await?;
    let connected = resident_bytes_by_node(cluster).await?;
    drop(connections);
    let before = resident_bytes_by_node(cluster).await?;
    fill::fill(case, cluster).await?;
    let after = resident_bytes_by_node(cluster).await?;
    let per_node = CONNECTIONS / idle.len();
    Ok(Memory {
        grow: Growth::Memory,
        at: jobs,
        nodes: idle.len(),
        payload: case.payload_bytes,
        jobs,
        connections: per_node,
        idle_node_bytes: median(idle.values().copied()),
        connection_bytes: median_growth(&idle, &connected) / per_node as u64,
        job_bytes: median_growth(&before, &after) / jobs.max(1),
    })
}

impl fmt::Display for Memory {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Memory { nodes, payload, jobs, connections, idle_node_bytes, connection_bytes, job_bytes, .. } = self;
        writeln!(f, "memory: medians of {nodes} nodes")?;
        writeln!(f, "  idle node {:.1} MiB", *idle_node_bytes as f64 / f64::from(1 << 20))?;
        writeln!(f, "  connection {connection_bytes} B, of {connections} idle ones")?;
        write!(f, "  waiting job {job_bytes} B, of {jobs} with {payload} B of payload")
    }
}

/// Opens the connections, and uses each one once so that it is really established.
async fn open_connections(cluster: &dyn Cluster) -> Result<Vec<HealthClient<raftdeck_shared::client::Channel>>, Error> {
    let addresses = cluster.addresses();
    let mut open = Vec::with_capacity(CONNECTIONS);
    for address in addresses.iter().cycle().take(CONNECTIONS) {
        let mut health = HealthClient::new(cluster.credentials().channel(address)?);
        let answer = health.check(HealthCheckRequest { service: String::new() }).await;
        answer.map_err(|status| format!("connection {} to {address}: {status}", open.len() + 1))?;
        open.push(health);
    }
    Ok(open)
}

/// Returns the resident memory of each node, after a pause for work in flight.
async fn resident_bytes_by_node(cluster: &dyn Cluster) -> Result<BTreeMap<String, u64>, Error> {
    tokio::time::sleep(SETTLE_TIME).await;
    let mut all = Usage::now(&cluster.pids()).rss_bytes();
    all.remove(BENCH_PROCESS);
    if all.is_empty() {
        return Err(Error::Failed("the memory of the nodes is known only if they run on this machine".to_owned()));
    }
    Ok(all)
}

/// Returns the median growth of the nodes that are in both samples; a node that shrank counts as 0.
fn median_growth(before: &BTreeMap<String, u64>, after: &BTreeMap<String, u64>) -> u64 {
    median(before.iter().filter_map(|(name, before)| Some(after.get(name)?.saturating_sub(*before))))
}

/// Returns the median, or 0 if there are no values. For an even count, returns the lower of the middle two.
pub(crate) fn median(values: impl Iterator<Item = u64>) -> u64 {
    let mut values: Vec<u64> = values.collect();
    values.sort_unstable();
    values.get(values.len().saturating_sub(1) / 2).copied().unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn growth_is_the_median_of_the_nodes_in_both_samples() {
        let sample = |each: &[(&str, u64)]| each.iter().map(|(name, b)| ((*name).to_owned(), *b)).collect();
        let before = sample(&[("n1", 10), ("n2", 20), ("n3", 30), ("n4", 5)]);
        let after = sample(&[("n1", 110), ("n2", 70), ("n3", 10)]);
        assert_eq!(median_growth(&before, &after), 50, "100, 50, and n3 shrank");
        assert_eq!(median([3, 1].into_iter()), 1);
        assert_eq!(median(std::iter::empty()), 0);
    }
}
