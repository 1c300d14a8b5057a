//! Graceful shutdown. The node finishes or returns its running jobs, transfers leadership, and responds to every call
//! in flight. Clients only notice the shutdown as a redirect.

use std::{sync::atomic::Ordering, time::Duration};

use futures_util::future::join_all;
use raftdeck_raft::{NodeId, RoleKind};
use raftdeck_replica::group::Replica;
use raftdeck_shared::wire::{LinkState, NodeStatus};
use tokio::{
    sync::watch,
    time::{Instant, sleep, timeout},
};
use tracing::{info, warn};

use super::service_manager;
use crate::{
    context::NodeContext,
    handle::{Control, Handle, RequestError},
};

/// Time allowed for killing unfinished handlers and returning their jobs. Any jobs left return on lease expiry.
const RELEASE_JOBS_TIMEOUT: Duration = Duration::from_secs(5);

/// Time allowed for the rest of the shutdown, once the jobs are dealt with.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(10);

/// How often to poll other nodes that are also shutting down.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Nodes that are stopped together notice their signals up to this far apart.
const SIGNAL_SKEW_MAX: Duration = Duration::from_millis(500);

/// Timeout for the leadership transfer, which cannot succeed if the leader has lost its quorum.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(1);

/// Delay before retrying a failed leadership transfer.
const RETRY_DELAY: Duration = Duration::from_millis(10);

/// Waits for our executor to finish, and then for the executors of any other nodes that are shutting down. Those nodes
/// may need us for a quorum to record their jobs' results. A second signal on `stop` shortens the wait.
pub(crate) async fn finish_jobs(context: &NodeContext, executor: impl Future, mut stop: watch::Receiver<bool>) {
    let drain = Duration::from_millis(context.cluster.executor.drain_ms);
    let time_limit = drain + context.scaled(RELEASE_JOBS_TIMEOUT);
    service_manager::stopping(time_limit + context.scaled(SHUTDOWN_TIMEOUT));
    if let running @ 1.. = context.executing.load(Ordering::Relaxed) {
        info!(
            "running jobs ({running}) have {} ms to finish; another signal gives them back at once",
            drain.as_millis()
        );
    }
    context.is_stopping.store(true, Ordering::Relaxed);
    context.is_draining_jobs.store(true, Ordering::Relaxed);
    let signalled_at = Instant::now();
    // A node that runs jobs may be about to notice a signal of its own.
    let may_need_us = |status: &NodeStatus| {
        status.finishing_jobs || (status.executing > 0 && signalled_at.elapsed() < SIGNAL_SKEW_MAX)
    };
    let all_finished = async {
        executor.await;
        context.is_draining_jobs.store(false, Ordering::Relaxed);
        let mut others = Vec::from_iter(context.book.members().into_iter().map(|member| NodeId(member.node)));
        others.retain(|node| context.links.state(*node) == LinkState::Up);
        loop {
            let statuses = join_all(others.iter().map(|node| context.status_of(*node))).await.into_iter().flatten();
            others = statuses.filter(may_need_us).map(|status| NodeId(status.node)).collect();
            if others.is_empty() {
                return;
            }
            sleep(POLL_INTERVAL).await;
        }
    };
    let second_signal = async {
        let _ = stop.changed().await;
        sleep(context.scaled(RELEASE_JOBS_TIMEOUT)).await;
    };
    tokio::select! {
        _ = timeout(time_limit, all_finished) => {}
        () = second_signal => {}
    }
}

/// Transfers leadership if this node is the leader, and waits for the calls in flight to complete.
pub(crate) async fn transfer_leadership(context: &NodeContext, handle: &Handle) {
    let time_limit = context.scaled(TRANSFER_TIMEOUT);
    if timeout(time_limit, try_transfer(handle)).await.is_err() {
        warn!("leadership is not handed over after {} ms; the node stops anyway", time_limit.as_millis());
    }
}

/// Retries the transfer until we no longer lead or there is no successor, then waits for our calls in the log.
async fn try_transfer(handle: &Handle) -> Result<(), RequestError> {
    while let Some(successor) = handle.query(|replica, _| successor(replica)).await? {
        match handle.control(Control::Transfer(successor)).await {
            Ok(_) => info!("leadership was handed over to {successor}"),
            // Another transfer may be in flight, or the successor may have just died.
            Err(RequestError::Refused(_)) => sleep(RETRY_DELAY).await,
            Err(error) => return Err(error),
        }
    }
    // Calls that are already in the log get their response once the new leader commits them.
    let mut replica_state = handle.replica_state();
    while handle.query(|replica, _| replica.calls_in_log()).await? > 0 && replica_state.changed().await.is_ok() {}
    Ok(())
}

/// Returns the eligible voter with the most up-to-date log, or `None` if there is none or we are not the leader.
fn successor(replica: &Replica) -> Option<NodeId> {
    let raft = replica.raft();
    if raft.role() != RoleKind::Leader {
        return None;
    }
    let followers = raft.followers().filter(|(node, _)| raft.may_lead(*node));
    followers.max_by_key(|(_, progress)| progress.matched).map(|(node, _)| node)
}
