//! Warns about data that new settings would delete.

use std::{ops::ControlFlow, time::Duration};

use raftdeck_shared::{
    client::Client,
    cluster::{ClusterFile, ClusterSettings, JobSettings, RetentionScope},
    cluster_time,
    groups::GroupSet,
    query::Query,
    wire::{JobSummary, ListRequest},
};

use super::size_bound;
use crate::{
    connect::{CALL_TIMEOUT, Target},
    failure::Failure,
    jobs::text::count_jobs,
};

/// Timeout for counting the affected jobs. If it expires, we warn without a count.
pub(super) const COUNT_TIMEOUT: Duration = Duration::from_secs(3);
const DAY: Duration = Duration::from_secs(86_400);

/// The jobs that count, age and size may delete.
pub(super) const NOT_FAILED: &str = "state:finished !state:failed";

/// Returns the warnings for a change of the settings from `old` to `new`, in a cluster with `groups` Raft groups.
pub(super) async fn warnings(
    target: &Target,
    old: &ClusterSettings,
    new: &ClusterSettings,
    groups: usize,
) -> Vec<String> {
    let mut warnings = Vec::new();
    if keeps_fewer_jobs(old, new) {
        warnings.push(match cluster_time::timeout(COUNT_TIMEOUT, Box::pin(count_excess(target, new, groups))).await {
            Some(Ok(0)) => "retention falls; no finished job is beyond its count or age yet".to_owned(),
            Some(Ok(jobs)) => format!("retention falls, which deletes about {} now", count_jobs(jobs)),
            Some(Err(_)) | None => "retention falls, which deletes finished jobs; they could not be counted".to_owned(),
        });
    }
    if keeps_failed_jobs_less_long(&old.jobs, &new.jobs) {
        warnings.push(
            match cluster_time::timeout(COUNT_TIMEOUT, Box::pin(count_old_failures(target, &new.jobs))).await {
                Some(Ok(jobs)) => {
                    format!(
                        "keep_failed_days deletes about {} now, and what their failures cancelled",
                        count_jobs(jobs)
                    )
                }
                Some(Err(_)) | None => "keep_failed_days deletes failed jobs; they could not be counted".to_owned(),
            },
        );
    }
    warnings.extend(size_bound::warning(target, &old.jobs, &new.jobs, groups).await);
    let [old_keys, new_keys] = [old, new].map(|settings| settings.laid_over(&ClusterFile::default()).keys);
    // A non-zero `keep_for_s` overrides `keep_changes`. We can't compare a time with a count, so a switch always warns.
    let may_shrink = match (old_keys.keep_for_s, new_keys.keep_for_s) {
        (0, 0) => new_keys.keep_changes < old_keys.keep_changes,
        (old_s, new_s) => old_s == 0 || new_s < old_s,
    };
    if may_shrink {
        warnings.push("the history of keys may become shorter".to_owned());
    }
    warnings
}

/// A retention rule: how many finished jobs to keep, and for how long.
#[derive(Clone, Copy)]
struct Rule {
    jobs: u64,
    days: u32,
}

impl Rule {
    fn general(settings: &JobSettings) -> Rule {
        Rule { jobs: settings.keep_finished, days: settings.keep_finished_days }
    }

    /// Returns the rule for a queue. Values that the queue does not set come from the general rule.
    fn of_queue(settings: &JobSettings, queue: &str) -> Rule {
        let own = settings.queues.get(queue);
        Rule {
            jobs: own.and_then(|own| own.keep_finished).unwrap_or(settings.keep_finished),
            days: own.and_then(|own| own.keep_finished_days).unwrap_or(settings.keep_finished_days),
        }
    }

    fn is_below(self, other: Rule) -> bool {
        self.jobs < other.jobs || self.days < other.days
    }
}

/// Returns true if the new settings may keep fewer finished jobs than the old ones.
fn keeps_fewer_jobs(old: &ClusterSettings, new: &ClusterSettings) -> bool {
    // A limit that used to apply to each group separately is stricter once all groups have to share it.
    let joins_groups = old.retention_scope() == RetentionScope::Group && new.retention_scope() != RetentionScope::Group;
    // A queue that loses its own rule has to share the general limit with the other queues.
    let drops_rule = old.jobs.queues.keys().any(|queue| !new.jobs.queues.contains_key(queue));
    let lowers_rule =
        new.jobs.queues.keys().any(|queue| Rule::of_queue(&new.jobs, queue).is_below(Rule::of_queue(&old.jobs, queue)));
    joins_groups || drops_rule || lowers_rule || Rule::general(&new.jobs).is_below(Rule::general(&old.jobs))
}

/// Returns true if the new settings delete the failed jobs of some queue sooner than the old ones.
fn keeps_failed_jobs_less_long(old: &JobSettings, new: &JobSettings) -> bool {
    let is_shorter = |old: Option<u32>, new: Option<u32>| new.is_some_and(|new| old.is_none_or(|old| new < old));
    let mut queues = old.queues.keys().chain(new.queues.keys());
    is_shorter(old.keep_failed_days, new.keep_failed_days)
        || queues.any(|queue| is_shorter(old.failed_days_of(queue), new.failed_days_of(queue)))
}

/// Counts the failed jobs that are older than `keep_failed_days`.
async fn count_old_failures(target: &Target, settings: &JobSettings) -> Result<u64, Failure> {
    let client = target.client()?;
    let failed: Query = "state:failed".parse()?;
    let mut rules = vec![(without_own_rules(failed.clone(), settings)?, settings.keep_failed_days)];
    for queue in settings.queues.keys().map(String::as_str) {
        rules.push((failed.clone().in_queues([queue]), settings.failed_days_of(queue)));
    }
    let mut sum = 0;
    for (query, days) in rules {
        if let Some(days) = days {
            sum += summarize(&client, &query.older_than(DAY * days)).await?.jobs;
        }
    }
    Ok(sum)
}

/// Counts the finished jobs that exceed the retention settings. For per-group limits, assumes an even spread of jobs.
async fn count_excess(target: &Target, settings: &ClusterSettings, groups: usize) -> Result<u64, Failure> {
    let client = target.client()?;
    // If the limit applies per group, multiply it by the number of groups that can hold the jobs.
    let scale_to_groups = |rule: Rule, queue_groups: GroupSet| match settings.retention_scope() {
        RetentionScope::Group => Rule { jobs: rule.jobs.saturating_mul(queue_groups.iter().count() as u64), ..rule },
        _ => rule,
    };
    let finished: Query = NOT_FAILED.parse()?;
    let others = without_own_rules(finished.clone(), &settings.jobs)?;
    let mut sum =
        count_deleted_by_rule(&client, others, scale_to_groups(Rule::general(&settings.jobs), GroupSet::all(groups)))
            .await?;
    for queue in settings.jobs.queues.keys().map(String::as_str) {
        let rule = scale_to_groups(Rule::of_queue(&settings.jobs, queue), GroupSet::of_queue(queue, groups));
        sum += count_deleted_by_rule(&client, finished.clone().in_queues([queue]), rule).await?;
    }
    Ok(sum)
}

/// Excludes the queues that have their own retention rule from `query`.
pub(super) fn without_own_rules(query: Query, settings: &JobSettings) -> Result<Query, Failure> {
    if settings.queues.is_empty() {
        return Ok(query);
    }
    let own = Query::default().in_queues(settings.queues.keys().map(String::as_str));
    Ok(query.and(format!("!{own}").parse()?))
}

/// Counts the jobs matching `query` that `rule` would delete. The count limit and the age limit both delete the oldest
/// jobs, so the result is the larger of the two numbers rather than their sum.
async fn count_deleted_by_rule(client: &Client, query: Query, rule: Rule) -> Result<u64, Failure> {
    let too_many = summarize(client, &query).await?.jobs.saturating_sub(rule.jobs);
    let too_old = summarize(client, &query.older_than(DAY * rule.days)).await?.jobs;
    Ok(too_many.max(too_old))
}

pub(super) async fn summarize(client: &Client, query: &Query) -> Result<JobSummary, Failure> {
    let request = ListRequest { query: query.to_string(), summary: true, ..ListRequest::default() };
    Ok(client.search(request, CALL_TIMEOUT, |_| ControlFlow::Continue(())).await?.summary.unwrap_or_default())
}
