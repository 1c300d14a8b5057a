//! The disk space limit for finished jobs: describes the current limit, and estimates what a new one would delete.

use std::fmt;

use raftdeck_shared::{
    cluster::JobSettings,
    cluster_time,
    ids::GroupId,
    wire::{GetConfigReply, JobSummary, MB},
};
use raftdeck_types::size;

use super::losses::{COUNT_TIMEOUT, NOT_FAILED, summarize, without_own_rules};
use crate::{
    connect::{CALL_TIMEOUT, Target},
    failure::Failure,
    jobs::text::count_jobs,
};

/// The limit on the disk space that finished jobs may use.
pub(super) struct SizeBound {
    /// The limit per node. `None` if there is no limit, or if the leader doesn't report it.
    pub(super) node_bytes: Option<u64>,
    /// How many groups on a node share the limit. `None` if the leader doesn't report it.
    sharing_groups: Option<u64>,
    /// Whether `keep_finished_mb` is set explicitly. The default limit spares the queues with their own retention.
    is_set: bool,
}

impl SizeBound {
    pub(super) fn of(config: &GetConfigReply, settings: &JobSettings) -> SizeBound {
        let default_bytes = Some(config.default_finished_bytes).filter(|bytes| *bytes > 0);
        SizeBound {
            node_bytes: settings.keep_finished_mb.map(|mb| mb.saturating_mul(MB)).or(default_bytes),
            sharing_groups: Some(config.finished_parts).filter(|sharing_groups| *sharing_groups > 0),
            is_set: settings.keep_finished_mb.is_some(),
        }
    }

    /// Returns the limit for a single group.
    pub(super) fn group_bytes(&self) -> Option<u64> {
        Some(self.node_bytes? / self.sharing_groups?)
    }
}

impl fmt::Display for SizeBound {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if !self.is_set {
            f.write_str("jobs.keep_finished_mb is not set: ")?;
        }
        let Some(node_bytes) = self.node_bytes else {
            let is_known = self.sharing_groups.is_some();
            return f.write_str(if is_known {
                "finished jobs have no size limit"
            } else {
                "the leader does not report its default"
            });
        };
        let queues = if self.is_set { "" } else { " of queues without their own retention" };
        write!(f, "completed and cancelled jobs{queues} may take {} on each node", size::format(node_bytes))?;
        match self.group_bytes() {
            Some(group_bytes) if group_bytes < node_bytes => write!(f, ", {} in each group", size::format(group_bytes)),
            Some(_) | None => Ok(()),
        }
    }
}

/// Returns a warning about the jobs that a new limit would delete, or `None` if the limit doesn't get stricter.
pub(super) async fn warning(target: &Target, old: &JobSettings, new: &JobSettings, groups: usize) -> Option<String> {
    let change = match (old.keep_finished_mb, new.keep_finished_mb) {
        (before, Some(mb)) if before.is_none_or(|before| mb < before) => {
            format!("completed and cancelled jobs beyond {mb} MB on a node are deleted")
        }
        (Some(_), None) => "jobs.keep_finished_mb returns to its default".to_owned(),
        (None, None) if old.queues.keys().any(|queue| !new.queues.contains_key(queue)) => {
            "without their own retention, jobs come under the default size bound".to_owned()
        }
        _ => return None,
    };
    let effect = match cluster_time::timeout(COUNT_TIMEOUT, Box::pin(count_excess(target, new, groups))).await {
        Some(Ok(0)) => "no job is beyond that yet".to_owned(),
        Some(Ok(jobs)) => format!("up to about {} now", count_jobs(jobs)),
        Some(Err(_)) | None => "they could not be counted".to_owned(),
    };
    Some(format!("{change}; {effect}"))
}

/// Estimates how many of the summarised jobs exceed `bytes_max`, assuming that all have the same size.
fn jobs_beyond(summary: &JobSummary, bytes_max: u64) -> u64 {
    let job_bytes = summary.bytes / summary.jobs.max(1);
    summary.bytes.saturating_sub(bytes_max).div_ceil(job_bytes.max(1)).min(summary.jobs)
}

/// Estimates how many finished jobs exceed the size limit in `settings`, summed over all groups.
async fn count_excess(target: &Target, settings: &JobSettings, groups: usize) -> Result<u64, Failure> {
    let client = target.client()?;
    let bound = SizeBound::of(&client.config(CALL_TIMEOUT).await?, settings);
    if bound.sharing_groups.is_none() {
        return Err("the leader does not report the sizes of jobs".into());
    }
    let Some(bytes_max) = bound.group_bytes() else { return Ok(0) };
    let mut covered = NOT_FAILED.parse()?;
    if !bound.is_set {
        covered = without_own_rules(covered, settings)?;
    }
    let mut excess = 0;
    // If there are several groups, the first one holds no jobs.
    for group in GroupId::all(groups).skip(usize::from(groups > 1)) {
        excess += jobs_beyond(&summarize(&client.in_group(group), &covered).await?, bytes_max);
    }
    Ok(excess)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_excess_is_counted_in_jobs_of_the_average_size() {
        let summary = JobSummary { jobs: 10, bytes: 1_000, ..JobSummary::default() };
        assert_eq!([1_000, 750, 0].map(|bytes_max| jobs_beyond(&summary, bytes_max)), [0, 3, 10]);
    }
}
