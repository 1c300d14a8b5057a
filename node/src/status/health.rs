//! Whether a node can serve clients: for probes, and for the health check of a container.

use std::{
    sync::atomic::Ordering,
    time::{Duration, SystemTime},
};

use crate::{access::Tls, context::NodeContext};

/// A disk that takes longer for a write hangs.
const WRITE_MAX: Duration = Duration::from_secs(2);

const REFILLING: &str = "the replica is resyncing and does not vote yet";

/// Fails if the certificate has expired. Open connections to peers outlast it, but no client can connect.
pub(super) fn certificate(tls: Option<&Tls>) -> Result<(), String> {
    if tls.is_some_and(|tls| tls.expires() <= SystemTime::now()) {
        return Err("the certificate of the node has expired".into());
    }
    Ok(())
}

/// Whether this node can serve clients now.
///
/// # Errors
/// Says why not.
pub(crate) fn readiness(context: &NodeContext) -> Result<(), String> {
    let replica_state = *context.handle.replica_state().borrow();
    if context.is_stopping.load(Ordering::Relaxed) {
        return Err("the node is stopping".into());
    }
    if replica_state.leader.is_none() {
        return Err("no leader is known".into());
    }
    if !replica_state.in_touch {
        return Err("there is no contact with the leader, or with a majority".into());
    }
    if replica_state.is_refilling {
        return Err(REFILLING.into());
    }
    for (id, row) in context.table.borrow().iter().flat_map(|table| table.groups()) {
        let stays = row.replicas.contains(&context.node) && row.moving.is_none_or(|moving| moving.from != context.node);
        let replica_state = *context.handles[id.position()].replica_state().borrow();
        if stays && !replica_state.in_touch {
            return Err(format!("group {}: there is no contact with the leader, or with a majority", id.0));
        }
        if stays && replica_state.is_refilling {
            return Err(format!("group {}: {REFILLING}", id.0));
        }
    }
    match context.latencies.fsync.in_flight() {
        Some(time) if time > WRITE_MAX => Err(format!("a write to the log has taken {} ms so far", time.as_millis())),
        _ => Ok(()),
    }
}
