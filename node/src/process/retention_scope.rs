//! Decides whether `keep_finished` counts for the cluster or for each group, if the cluster file does not say so.
//!
//! Release 0.2.0 counts for each group, and later ones for the cluster. To apply the later rule to the data of 0.2.0 would
//! delete jobs that its operator has asked to keep. So a data directory that comes from 0.2.0 keeps the rule of that release.

use raftdeck_replica::storage::{Files, OpenedGroup};
use raftdeck_shared::cluster::{JobSettings, RetentionScope};
use raftdeck_state_machine::Feature;
use tracing::warn;

/// An empty file that records where the data comes from. The state shows that only until all members are upgraded.
const MARKER: &str = "keep-finished-per-group";

pub(super) fn of_data(settings: &JobSettings, directory: &dyn Files, groups: &[OpenedGroup]) -> RetentionScope {
    // Also with the setting: it may be a variable that a later start lacks.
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

/// Returns whether the data comes from 0.2.0, and records that for later starts.
fn mark_if_old(directory: &dyn Files, groups: &[OpenedGroup]) -> bool {
    // Group 1 has no jobs, so the two rules differ only from three groups on.
    if groups.len() < 3 {
        return false;
    }
    if matches!(directory.size(MARKER), Ok(None)) {
        if !groups.iter().any(has_jobs_of_an_older_log_format) {
            return false;
        }
        // A full disk must not prevent the start.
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
