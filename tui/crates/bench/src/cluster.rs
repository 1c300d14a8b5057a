//! The interface to the cluster under load, and the clients and jobs that the load uses.

use std::{
    collections::BTreeMap,
    path::PathBuf,
    sync::Arc,
    time::{Duration, Instant},
};

use bytes::Bytes;
use futures_util::future::LocalBoxFuture;
use raftdeck_shared::{
    client::{Client, ClusterCredentials},
    groups::{GroupSet, group_of_queue},
    wire::NewJob,
};

use crate::{Error, case::Case};

/// The timeout for a call to the cluster, including any elections.
pub(crate) const CALL_TIMEOUT: Duration = Duration::from_secs(10);

/// Maximum number of connections. Additional clients share them.
const CONNECTIONS_MAX: usize = 16;

/// The cluster under load. The command line implements this trait, since it knows how to start, find and stop nodes.
pub trait Cluster {
    fn addresses(&self) -> Vec<String>;

    fn credentials(&self) -> ClusterCredentials;

    fn nodes(&self) -> usize;

    /// Returns the process ids of the nodes on this machine, by node name.
    fn pids(&self) -> BTreeMap<String, u32>;

    /// Returns the directory with the nodes' data, if the cluster is temporary.
    fn data_dir(&self) -> Option<PathBuf>;

    /// Kills the leader and returns its name and the time of the kill.
    fn kill_leader(&self) -> LocalBoxFuture<'_, Result<(String, Instant), String>>;

    /// Restarts a killed node and waits until it has caught up.
    fn restart(&self, node: String) -> LocalBoxFuture<'_, Result<(), String>>;
}

/// Returns clients whose connections are spread over the nodes.
pub(crate) fn clients(cluster: &dyn Cluster, clients: u16) -> Result<Vec<Arc<Client>>, Error> {
    let addresses = cluster.addresses();
    let connection = |n: usize| {
        let mut rotated = addresses.clone();
        rotated.rotate_left(n % addresses.len());
        Ok(Arc::new(cluster.credentials().client(rotated)?))
    };
    let connections = (0..usize::from(clients).min(CONNECTIONS_MAX)).map(connection);
    let connections = connections.collect::<Result<Vec<_>, Error>>()?;
    Ok(connections.iter().cycle().take(clients.into()).cloned().collect())
}

/// Returns a job template for a new queue. It has no retry delay, so a job whose lease expires is available at once.
pub(crate) fn job(case: &Case) -> NewJob {
    let random = uuid::Uuid::new_v4().simple().to_string();
    NewJob {
        handler: case.handler.clone(),
        queue: format!("bench-{}", &random[..8]),
        payload: payload(case.payload_bytes),
        retry_delay_ms: Some(0),
        ..NewJob::default()
    }
}

/// Returns a job template for each queue of a case, spread evenly over the groups. Each queue has at least one client.
pub(crate) async fn jobs(case: &Case, client: &Client) -> Result<Vec<NewJob>, Error> {
    let count = client.group_count(CALL_TIMEOUT).await?;
    let groups = GroupSet::all(count).iter();
    let queues = case.queues.map_or(groups.clone().count(), usize::from).min(case.clients.into());
    // A queue's group follows from its name, so try random names until one falls into the wanted group.
    let job_in = |group| std::iter::repeat_with(|| job(case)).find(|job| group_of_queue(&job.queue, count) == group);
    Ok(groups.cycle().take(queues).filter_map(job_in).collect())
}

/// Returns bytes that compress badly and are the same in every run.
fn payload(bytes: usize) -> Bytes {
    // A xorshift generator with a fixed seed.
    let mut x = 0x9E37_79B9_7F4A_7C15_u64;
    let mut next = || {
        x ^= x << 13;
        x ^= x >> 7;
        x ^= x << 17;
        (x >> 32) as u8
    };
    (0..bytes).map(|_| next()).collect()
}
