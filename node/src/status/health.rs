//! The readiness check, used by probes and container health checks.

use std::sync::atomic::Ordering;

use raftdeck_shared::{describe, wire::shortfall::Reason};

use crate::{context::GroupContext, handle::ReplicaState};

/// Checks whether this node can serve clients, and could help to commit a submit in each of its groups.
///
/// # Errors
/// Returns the reason if it cannot.
pub(crate) fn readiness(context: &GroupContext) -> Result<(), String> {
    let replica_state = *context.handle.replica_state().borrow();
    if replica_state.shortfall == Some(Reason::Certificate) {
        return Err("the certificate of the node has expired".into());
    }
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

/// Checks one replica.
fn check_replica(state: &ReplicaState) -> Result<(), String> {
    if state.condition.predates_recovery() {
        Err("the replica is from before a recovery".into())
    } else if !state.in_touch {
        Err("there is no contact with the leader, or with a majority".into())
    } else if state.health.is_held_up {
        Err("the replica stores no entries until it has disk space, or has loaded a snapshot".into())
    } else if let Some(reason) = state.shortfall {
        Err(format!("the replica {}, and does not count toward the quorum", describe::shortfall(reason)))
    } else if state.is_commit_stalled {
        Err("entries are pending, and nothing commits".into())
    } else {
        Ok(())
    }
}
