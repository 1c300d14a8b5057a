//! Whether a node can serve clients: for probes, and for the health check of a container.

use std::{sync::atomic::Ordering, time::Duration};

use raftdeck_shared::{
    certificate::AUTHORITIES,
    client::{Credentials, Dial, describe},
    cluster::{ClusterFile, NodeEntry},
    wire::jobs_server,
};
use tokio::time::timeout;
use tonic_health::pb::{HealthCheckRequest, health_check_response::ServingStatus, health_client::HealthClient};

use crate::context::NodeContext;

/// A disk that takes longer for a write hangs.
const WRITE_MAX: Duration = Duration::from_secs(2);

const ANSWER_WITHIN: Duration = Duration::from_secs(2);

const REFILLING: &str = "the replica is being refilled and does not vote yet";

/// Whether this node can serve clients now.
///
/// # Errors
/// Says why not.
pub(crate) fn readiness(view: &NodeContext) -> Result<(), String> {
    let pulse = *view.handle.pulse().borrow();
    if view.is_stopping.load(Ordering::Relaxed) {
        return Err("the node is stopping".into());
    }
    if pulse.leader.is_none() {
        return Err("no leader is known".into());
    }
    if !pulse.in_touch {
        return Err("there is no contact with the leader, or with a majority".into());
    }
    if pulse.is_refilling {
        return Err(REFILLING.into());
    }
    for (id, row) in view.table.borrow().iter().flat_map(|table| table.groups()) {
        let stays = row.replicas.contains(&view.node) && row.moving.is_none_or(|moving| moving.from != view.node);
        let pulse = *view.handles[id.position()].pulse().borrow();
        if stays && !pulse.in_touch {
            return Err(format!("group {}: there is no contact with the leader, or with a majority", id.0));
        }
        if stays && pulse.is_refilling {
            return Err(format!("group {}: {REFILLING}", id.0));
        }
    }
    match view.latencies.fsync.under_way() {
        Some(time) if time > WRITE_MAX => Err(format!("a write to the log has taken {} ms so far", time.as_millis())),
        _ => Ok(()),
    }
}

/// Asks a running node whether it has a leader. Needs no certificate.
///
/// # Errors
/// Says why not, or why there is no answer.
pub async fn ask(cluster: &ClusterFile, node: &NodeEntry) -> Result<(), String> {
    let credentials = match &cluster.tls {
        Some(tls) => Credentials::anonymous(&tls.certificates.join(AUTHORITIES))?,
        None => Credentials::None,
    };
    let address = node.listen_api.map_or_else(|| node.api.to_string(), |address| address.to_string());
    let dial = Dial::within(cluster.timing.stretch(ANSWER_WITHIN));
    let (channel, round_trip) = credentials.connect(&address, dial).await.map_err(|why| format!("{address}: {why}"))?;
    let (mut health, limit) = (HealthClient::new(channel), dial.limit(round_trip.unwrap_or_default()));
    let reply = timeout(limit, health.check(HealthCheckRequest { service: jobs_server::SERVICE_NAME.into() })).await;
    let reply = reply.map_err(|_| format!("{address} did not answer within {} ms", limit.as_millis()))?;
    match reply.map_err(|status| format!("{address}: {}", describe(&status)))?.into_inner().status() {
        ServingStatus::Serving => Ok(()),
        _ => Err(format!("{} has no leader", node.name)),
    }
}
