//! The disk space limit for finished jobs: describes the current limit, and estimates what a new one would delete.

use std::fmt;

use raftdeck_shared::{
    cluster::JobSettings,
    ids::GroupId,
    wire::{GetConfigReply, JobSummary, MB},
};
use raftdeck_types::size;

use super::losses::{COUNT_TIMEOUT, summarize, without_own_rules};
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
    /// Whether `keep_finished_mb` is set explicitly. An explicit limit covers all finished jobs. The default limit
    /// covers only completed jobs, and only in queues that have no retention rule of their own.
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
        let jobs = if self.is_set { "finished jobs" } else { "completed jobs of queues without their own retention" };
        write!(f, "{jobs} may take {} on each node", size::format(node_bytes))?;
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
            format!("finished jobs beyond {mb} MB on a node are deleted")
        }
        (Some(_), None) => "jobs.keep_finished_mb returns to its default, which deletes only completed jobs".to_owned(),
        (None, None) if old.queues.keys().any(|queue| !new.queues.contains_key(queue)) => {
            "without their own retention, completed jobs come under the default size bound".to_owned()
        }
        _ => return None,
    };
    let effect = match tokio::time::timeout(COUNT_TIMEOUT, count_excess(target, new, groups)).await {
        Ok(Ok(Excess { completed: 0, failed: 0 })) => "no job is beyond that yet".to_owned(),
        Ok(Ok(Excess { completed, failed })) => {
            format!("up to about {} now, {failed} of them discarded or cancelled", count_jobs(completed + failed))
        }
        Ok(Err(_)) | Err(_) => "they could not be counted".to_owned(),
    };
    Some(format!("{change}; {effect}"))
}

/// The number of jobs that exceed a limit.
#[derive(Debug, Default, PartialEq)]
struct Excess {
    completed: u64,
    failed: u64,
}

impl Excess {
    /// Adds one group's excess. Completed jobs are deleted first. Assumes that all jobs of a kind have the same size.
    fn add_group(&mut self, completed: &JobSummary, failed: &JobSummary, bytes_max: u64) {
        let excess_bytes = (completed.bytes + failed.bytes).saturating_sub(bytes_max);
        self.completed += jobs_occupying(completed, excess_bytes);
        self.failed += jobs_occupying(failed, excess_bytes.saturating_sub(completed.bytes));
    }
}

/// Estimates how many of the summarised jobs take up `bytes`.
fn jobs_occupying(summary: &JobSummary, bytes: u64) -> u64 {
    let job_bytes = summary.bytes / summary.jobs.max(1);
    bytes.div_ceil(job_bytes.max(1)).min(summary.jobs)
}

/// Estimates how many finished jobs exceed the size limit in `settings`, summed over all groups.
async fn count_excess(target: &Target, settings: &JobSettings, groups: usize) -> Result<Excess, Failure> {
    let client = target.client()?;
    let bound = SizeBound::of(&client.config(CALL_TIMEOUT).await?, settings);
    if bound.sharing_groups.is_none() {
        return Err("the leader does not report the sizes of jobs".into());
    }
    let mut excess = Excess::default();
    let Some(bytes_max) = bound.group_bytes() else { return Ok(excess) };
    // If there are several groups, the first one holds no jobs.
    for group in GroupId::all(groups).skip(usize::from(groups > 1)) {
        let client = client.in_group(group);
        let completed = "state:completed".parse()?;
        if bound.is_set {
            let failed = summarize(&client, &"state:discarded,cancelled".parse()?).await?;
            excess.add_group(&summarize(&client, &completed).await?, &failed, bytes_max);
        } else {
            let covered = summarize(&client, &without_own_rules(completed, settings)?).await?;
            excess.add_group(&covered, &JobSummary::default(), bytes_max);
        }
    }
    Ok(excess)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn completed_jobs_are_counted_before_failed_ones() {
        let completed = JobSummary { jobs: 10, bytes: 1_000, ..JobSummary::default() };
        let failed = JobSummary { jobs: 4, bytes: 2_000, ..JobSummary::default() };
        for (bytes_max, expected) in [(3_000, [0, 0]), (2_700, [3, 0]), (1_000, [10, 2])] {
            let mut excess = Excess::default();
            excess.add_group(&completed, &failed, bytes_max);
            assert_eq!([excess.completed, excess.failed], expected, "{bytes_max}");
        }
    }
}
