//! Learns the time of the [last backup](crate::last_backup) from the peers.

use std::{sync::Arc, time::Duration};

use futures_util::future::join_all;
use raftdeck_platform::clock::wall_ms;
use raftdeck_raft::NodeId;
use raftdeck_types::WallTime;
use tokio::time::sleep;
use tracing::warn;

use crate::context::NodeContext;

const POLL_INTERVAL: Duration = Duration::from_secs(120);

/// Polls the peers for backups that this node missed. Runs until the node stops.
pub(crate) async fn follow(context: Arc<NodeContext>) {
    // A node with an outdated time could raise a false alarm, so it polls immediately. A node with no time can wait.
    if context.last_backup.at_ms().is_none() {
        sleep(POLL_INTERVAL).await;
    }
    loop {
        let mut peers: Vec<NodeId> = context.book.members().iter().map(|member| NodeId(member.node)).collect();
        peers.retain(|peer| *peer != context.node);
        let statuses = join_all(peers.into_iter().map(|peer| context.status_of(peer))).await;
        // Ignore times in the future. A fast clock could otherwise hide that backups have stopped.
        let newest = statuses
            .iter()
            .flatten()
            .map(|status| WallTime(status.last_backup_ms))
            .filter(|at_ms| *at_ms <= wall_ms())
            .max();
        if let Some(at_ms) = newest
            && at_ms > context.last_backup.at_ms().unwrap_or(WallTime::ZERO)
            && let Err(error) = context.last_backup.record(at_ms).await
        {
            warn!("cannot store the time of the last backup: {error}");
        }
        sleep(POLL_INTERVAL).await;
    }
}
