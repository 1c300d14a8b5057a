//! Changes the placement table, and waits for the groups to converge on it. The table says which nodes should hold each
//! Raft group's replicas, and which node should lead the group.

use std::time::{Duration, Instant};

use raftdeck_cluster::snapshot::Snapshot;
use raftdeck_shared::{ids::NodeId, wire::place_request::Change};
use raftdeck_text::format_duration;

use crate::{
    connect::{
        CALL_TIMEOUT, Target,
        poll::{self, PollResult},
    },
    failure::Failure,
    progress::ProgressLine,
};

/// Minimum interval between progress lines.
const PROGRESS_EVERY: Duration = Duration::from_secs(1);

/// Fetches the status of all nodes. Fails unless the cluster has several groups.
pub async fn multi_group_snapshot(target: &Target) -> Result<Snapshot, Failure> {
    let snapshot = target.snapshot().await?;
    if !snapshot.health.has_several_groups() {
        return Err("this cluster has one group, and every node has a replica of it".into());
    }
    Ok(snapshot)
}

/// Resolves a node given by the operator to its id and name.
pub fn node(snapshot: &Snapshot, wanted: &str) -> Result<(NodeId, String), String> {
    let row = snapshot.node(wanted)?;
    let id = row.id.ok_or_else(|| format!("{wanted} is not reachable, and no cluster file gives its id"))?;
    Ok((id, row.name.clone()))
}

/// Changes the placement table, and returns the log index of the change.
pub async fn change(target: &Target, change: Change) -> Result<u64, Failure> {
    Ok(target.interactive_client()?.place(change, CALL_TIMEOUT).await?.index)
}

/// Polls the cluster, showing progress, until `check` returns [`PollResult::Done`]. Ignores snapshots in which no node has
/// applied `index` yet.
pub async fn until<T>(
    target: &Target,
    index: u64,
    timeout: Duration,
    mut check: impl FnMut(&Snapshot) -> Result<PollResult<T>, Failure>,
) -> Result<T, Failure> {
    let mut printed = String::new();
    let mut printed_at = Instant::now();
    let progress = ProgressLine::new(&target.caller);
    poll::until(timeout, async || {
        let snapshot = target.query_nodes().await.snapshot();
        let is_current = snapshot.statuses().any(|status| status.applied >= index);
        let why = if is_current {
            match check(&snapshot)? {
                PollResult::NotYet(why) => why,
                done => return Ok(done),
            }
        } else {
            "no node with the new placement answers".into()
        };
        // If there is a progress line, update it in place. Otherwise print a new line, but only when the reason for
        // waiting has changed, and at most once per `PROGRESS_EVERY`.
        if progress.is_shown() {
            progress.show(|| format!("waiting, {why}"));
        } else if why != printed && printed_at.elapsed() >= PROGRESS_EVERY {
            target.caller.notify(&format!("waiting, {why}"));
            printed.clone_from(&why);
            printed_at = Instant::now();
        }
        Ok(PollResult::NotYet(format!(
            "after {}, {why}; the cluster continues without this command",
            format_duration(timeout)
        )))
    })
    .await
}
