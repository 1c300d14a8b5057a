//! Holds all groups together to `keep_finished`. The leader of group 1 collects what they keep, and `node/jobs/src/ops/trim.rs`
//! chooses what they delete. A group that does not answer is not counted, so the others keep more for a while.

use std::time::Duration;

use futures_util::future::join_all;
use raftdeck_jobs::{Kept, Trim};
use raftdeck_shared::{cluster::RetentionScope, groups::GroupSet};
use tokio::time::sleep;
use tracing::warn;

use super::{forward::Forwarder, inquiry::Inquiry};
use crate::api::jobs::{group::Group, lookups::OTHER_GROUP_MAX};

/// Pause between two rounds.
const EVERY: Duration = Duration::from_secs(2);

pub(super) fn counts_for_cluster(group: &Group) -> bool {
    group.context.config.borrow().settings().retention_scope() == RetentionScope::Cluster
}

/// Ends with the node.
pub(crate) async fn trim_forever(forwarder: Forwarder) {
    let first = forwarder.router.first();
    let mut needs_warning = first.context.cluster.jobs.keep_finished_per.is_none();
    let mut replica_state = first.handle().replica_state();
    let groups = GroupSet::all(forwarder.router.count());
    while replica_state.has_changed().is_ok()
        && replica_state.wait_for(|replica_state| replica_state.leads).await.is_ok()
    {
        sleep(EVERY).await;
        if !counts_for_cluster(first) {
            continue; // The storage of each group holds it to the limit.
        }
        let keep = first.context.config.borrow().retention().keep_finished;
        let asked = Trim::surplus(&kept_in(&forwarder, groups, 0).await, keep);
        if asked == 0 {
            continue;
        }
        let kept = kept_in(&forwarder, groups, asked).await;
        let Some(trim) = Trim::choose(&kept, keep, asked) else { continue };
        if std::mem::take(&mut needs_warning) {
            warn!(
                "the groups together have more than keep_finished = {keep} finished jobs, so the oldest are deleted; to keep \
                     as many in each group, set keep_finished_per = \"group\" under [jobs]"
            );
        }
        let has_older = |kept: &Kept| kept.oldest_ms.first().is_some_and(|oldest| *oldest < trim.before_ms);
        let inquiry = Inquiry::Trim(trim);
        let older = groups.iter().zip(&kept).filter(|(_, kept)| has_older(kept));
        join_all(Vec::from_iter(
            older.map(|(group, _)| forwarder.inquire::<()>(group, None, &inquiry, forwarder.limit(OTHER_GROUP_MAX))),
        ))
        .await;
    }
}

async fn kept_in(forwarder: &Forwarder, groups: GroupSet, surplus: u64) -> Vec<Kept> {
    let inquiry = Inquiry::Kept { surplus };
    let proposals = Vec::from_iter(
        groups.iter().map(|group| forwarder.inquire(group, None, &inquiry, forwarder.limit(OTHER_GROUP_MAX))),
    );
    join_all(proposals).await.into_iter().map(Result::unwrap_or_default).collect()
}
