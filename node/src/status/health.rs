//! The readiness check, used by probes and container health checks.

use std::sync::atomic::Ordering;

use raftdeck_diagnosis::node::is_expired_certificate;

use crate::{context::GroupContext, handle::ReplicaState};

/// Checks whether this node can currently serve clients.
///
/// # Errors
/// Returns the reason if it cannot.
pub(crate) fn readiness(context: &GroupContext) -> Result<(), String> {
    if context.problems.tracker().problems().iter().any(is_expired_certificate) {
        return Err("the certificate of the node has expired".into());
    }
    let replica_state = *context.handle.replica_state().borrow();
    if context.is_stopping.load(Ordering::Relaxed) {
        return Err("the node is stopping".into());
    }
    // A superseded replica knows no leader either, but gets a more specific error below.
    if replica_state.leader.is_none() && !replica_state.condition.predates_recovery() {
        return Err("no leader is known".into());
    }
    check_replica(&replica_state)?;
    if context.handles.len() > 1 && context.table.borrow().is_none() {
        return Err("the groups have not been placed on the nodes yet".into());
    }
    // Check each of our replicas too, except those that are moving to another node.
    for (id, row) in context.table.borrow().iter().flat_map(|table| table.groups()) {
        let stays = row.replicas.contains(&context.node) && row.moving.is_none_or(|moving| moving.from != context.node);
        if stays {
            let replica_state = *context.handles[id.position()].replica_state().borrow();
            check_replica(&replica_state).map_err(|why| format!("group {}: {why}", id.0))?;
        }
    }
    Ok(())
}

/// Checks whether one replica can serve clients.
fn check_replica(state: &ReplicaState) -> Result<(), &'static str> {
    if state.condition.predates_recovery() {
        Err("the replica is from before a recovery")
    } else if !state.in_touch {
        Err("there is no contact with the leader, or with a majority")
    } else if state.health.is_held_up {
        Err("the replica stores no entries until it has disk space, or has loaded a snapshot")
    } else if !state.condition.can_serve() {
        Err("the replica is resyncing, and does not count toward the quorum yet")
    } else if state.is_disk_stalled {
        Err("a write to the log has taken too long")
    } else if state.is_commit_stalled {
        Err("entries are pending, and nothing commits")
    } else {
        Ok(())
    }
}
