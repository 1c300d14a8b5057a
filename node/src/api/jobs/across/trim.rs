//! Enforces cluster-wide job retention while this node leads group 1.

use std::time::Duration;

use raftdeck_cross_group::retention;
use tokio::time::sleep;
use tracing::warn;

use super::forward::Forwarder;

const INTERVAL: Duration = Duration::from_secs(2);

/// Trims finished jobs periodically, until the node stops.
pub(crate) async fn trim_forever(forwarder: Forwarder) {
    let context = &forwarder.router.first().context;
    // Warn once, the first time that we trim, unless the operator has chosen the retention scope explicitly.
    let mut needs_warning = context.cluster.jobs.keep_finished_per.is_none();
    let mut leadership = context.handle.leadership();
    while leadership.has_changed().is_ok() && leadership.wait_for(|state| state.leads).await.is_ok() {
        sleep(INTERVAL).await;
        let has_trimmed = retention::trim(&forwarder).await.unwrap_or(false);
        if has_trimmed && needs_warning {
            needs_warning = false;
            let keep = context.retention().keep_finished;
            warn!(
                "the groups together have more than keep_finished = {keep} finished jobs, so the oldest are deleted; to keep \
                 as many in each group, set keep_finished_per = \"group\" under [jobs]"
            );
        }
    }
}
