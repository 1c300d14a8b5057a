//! What a node does before it stops on request: its jobs finish or are given back, another node takes over leadership, and every
//! call that has begun gets its answer. Clients then notice a planned stop only as a redirect.

use std::{sync::atomic::Ordering, time::Duration};

use futures_util::future::join_all;
use raftdeck_raft::{NodeId, RoleKind};
use raftdeck_replica::group::Replica;
use raftdeck_shared::wire::LinkState;
use tokio::{
    sync::watch,
    time::{sleep, timeout},
};
use tracing::{info, warn};

use super::service_manager;
use crate::{
    context::NodeContext,
    handle::{Control, Handle, RequestError},
};

/// Time to end the programs that have not finished, and to give their jobs back. The others return when their leases end.
const GIVE_BACK_MAX: Duration = Duration::from_secs(5);

/// Time for all that follows the jobs.
const REST_MAX: Duration = Duration::from_secs(10);

/// Pause between two questions to the other nodes that stop.
const ASK_AGAIN_AFTER: Duration = Duration::from_millis(50);

/// Time limit for the hand-over. A leader without a majority cannot hand over.
const HAND_OVER_MAX: Duration = Duration::from_secs(1);

/// Pause after a transfer that failed.
const TRY_AGAIN_AFTER: Duration = Duration::from_millis(10);

/// Waits for the executor, and then for those of other nodes that stop: without this node, they might have no quorum to settle their
/// jobs. A change of `stop` cuts that short.
pub(crate) async fn finish_jobs(context: &NodeContext, executor: impl Future, mut stop: watch::Receiver<bool>) {
    let drain = Duration::from_millis(context.cluster.executor.drain_ms);
    let time_limit = drain + context.limit(GIVE_BACK_MAX);
    service_manager::stopping(time_limit + context.limit(REST_MAX));
    if let running @ 1.. = context.executing.load(Ordering::Relaxed) {
        info!(
            "running jobs ({running}) have {} ms to finish; another signal gives them back at once",
            drain.as_millis()
        );
    }
    context.is_stopping.store(true, Ordering::Relaxed);
    context.finishes_jobs.store(true, Ordering::Relaxed);
    let all_finished = async {
        executor.await;
        context.finishes_jobs.store(false, Ordering::Relaxed);
        let mut others = Vec::from_iter(context.book.members().into_iter().map(|member| NodeId(member.node)));
        others.retain(|node| context.links.view(*node).0 == LinkState::Up);
        loop {
            let statuses = join_all(others.iter().map(|node| context.status_of(*node))).await.into_iter().flatten();
            others = statuses.filter(|status| status.finishing_jobs).map(|status| NodeId(status.node)).collect();
            if others.is_empty() {
                return;
            }
            sleep(ASK_AGAIN_AFTER).await;
        }
    };
    let hurried = async {
        let _ = stop.changed().await;
        sleep(context.limit(GIVE_BACK_MAX)).await;
    };
    tokio::select! {
        _ = timeout(time_limit, all_finished) => {}
        () = hurried => {}
    }
}

/// Hands leadership over, if this node leads, and waits until its calls are answered.
pub(crate) async fn hand_over(context: &NodeContext, handle: &Handle) {
    let time_limit = context.limit(HAND_OVER_MAX);
    if timeout(time_limit, try_hand_over(handle)).await.is_err() {
        warn!("leadership is not handed over after {} ms; the node stops anyway", time_limit.as_millis());
    }
}

async fn try_hand_over(handle: &Handle) -> Result<(), RequestError> {
    while let Some(successor) = handle.query(|replica, _| successor(replica)).await? {
        match handle.control(Control::Transfer(successor)).await {
            Ok(_) => info!("leadership was handed over to {successor}"),
            // Another transfer may be in flight, or the successor has just died.
            Err(RequestError::Refused(_)) => sleep(TRY_AGAIN_AFTER).await,
            Err(error) => return Err(error),
        }
    }
    // A call in the log is answered when the new leader has committed it.
    let mut replica_state = handle.replica_state();
    while handle.query(|replica, _| replica.calls_in_log()).await? > 0 && replica_state.changed().await.is_ok() {}
    Ok(())
}

/// Of the voters that may lead, the one with most of the log; `None` if there is none, or if this node does not lead.
fn successor(replica: &Replica) -> Option<NodeId> {
    let raft = replica.raft();
    let followers = raft.followers().filter(|(node, _)| raft.may_lead(*node));
    let best = followers.max_by_key(|(_, context)| context.matched).map(|(node, _)| node);
    best.filter(|_| raft.role() == RoleKind::Leader)
}
