//! Decides whether `keep_finished` applies per cluster or per group, when the cluster file does not specify it.
//!
//! Release 0.2.0 applies the limit per group, while later releases apply it to the whole cluster. Switching rules on
//! existing data would delete jobs that the operator wanted to keep, so data from 0.2.0 keeps the per-group rule.

use raftdeck_replica::storage::{Files, OpenedGroup};
use raftdeck_shared::cluster::{JobSettings, RetentionScope};
use raftdeck_state_machine::Feature;
use tracing::warn;

/// An empty file that marks the data as coming from 0.2.0. The state only shows this until all members are upgraded.
const MARKER: &str = "keep-finished-per-group";

/// Returns the scope from the settings if they have one. Otherwise, derives it from the release that wrote the data.
pub(super) fn determine(settings: &JobSettings, directory: &dyn Files, groups: &[OpenedGroup]) -> RetentionScope {
    // Write the marker even if the scope is set to `group`: that may be a variable that is missing on the next start.
    let is_old = settings.keep_finished_per != Some(RetentionScope::Cluster) && mark_if_old(directory, groups);
    match settings.keep_finished_per {
        Some(scope) => scope,
        None if is_old => {
            warn!(
                "keep_finished counts for each group, because this data comes from release 0.2.0; new or emptied nodes would \
                 count for the cluster and delete jobs on all nodes: start each node with RAFTDECK_JOBS_KEEP_FINISHED_PER=group, \
                 and set keep_finished_per under [jobs] once all programs are upgraded"
            );
            RetentionScope::Group
        }
        None => RetentionScope::Cluster,
    }
}

/// Returns whether the data comes from 0.2.0. If so, writes the marker file for later starts.
fn mark_if_old(directory: &dyn Files, groups: &[OpenedGroup]) -> bool {
    // Group 1 holds no jobs, so the two rules only differ with three or more groups.
    if groups.len() < 3 {
        return false;
    }
    if matches!(directory.size(MARKER), Ok(None)) {
        if !groups.iter().any(has_jobs_of_an_older_log_format) {
            return false;
        }
        // Only warn on failure, since a full disk must not prevent startup.
        if let Err(error) = directory.write_at(MARKER, 0, &[]).and_then(|()| directory.sync(MARKER)) {
            warn!("{MARKER}: {error}; set keep_finished_per before the next start");
        }
    }
    true
}

fn has_jobs_of_an_older_log_format(group: &OpenedGroup) -> bool {
    let is_upgraded = group.machine.format().has(Feature::ClusterRetention);
    !is_upgraded && group.machine.service().jobs.total_counts().total() > 0
}
