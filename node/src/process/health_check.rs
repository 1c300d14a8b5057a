//! `raftdeck-node health`: a health check for containers.

use std::time::Duration;

use raftdeck_shared::{
    certificate::AUTHORITIES,
    client::{Credentials, Dial, describe},
    cluster::{ClusterFile, NodeEntry},
    wire::jobs_server,
};
use tokio::time::timeout;
use tonic_health::pb::{HealthCheckRequest, health_check_response::ServingStatus, health_client::HealthClient};

const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);

/// Asks a running node whether it has a leader. This does not need a client certificate.
///
/// # Errors
/// Returns a message if the node has no leader or does not respond.
pub(super) async fn check(cluster: &ClusterFile, node: &NodeEntry) -> Result<(), String> {
    let credentials = match &cluster.tls {
        Some(tls) => Credentials::anonymous(&tls.certificates.join(AUTHORITIES))?,
        None => Credentials::None,
    };
    let credentials = credentials.for_cluster(&cluster.cluster_id);
    let address = node.listen_api.map_or_else(|| node.api.to_string(), |address| address.to_string());
    let dial = Dial::within(cluster.timing.stretch(ANSWER_TIMEOUT));
    let (channel, round_trip) = credentials.connect(&address, dial).await.map_err(|why| format!("{address}: {why}"))?;
    let mut health = HealthClient::new(channel);
    let limit = dial.limit(round_trip.unwrap_or_default());
    let reply = timeout(limit, health.check(HealthCheckRequest { service: jobs_server::SERVICE_NAME.into() })).await;
    let reply = reply.map_err(|_| format!("{address} did not answer within {} ms", limit.as_millis()))?;
    match reply.map_err(|status| format!("{address}: {}", describe(&status)))?.into_inner().status() {
        ServingStatus::Serving => Ok(()),
        _ => Err(format!("{} has no leader", node.name)),
    }
}
