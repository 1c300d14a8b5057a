//! Counts of jobs by state, handler and error pattern. Nodes return partial counts, which this module adds up.
//!
//! Here a *group* is the set of jobs with the same state, handler and error pattern. It is not a Raft group.

use std::{cmp::Reverse, collections::BTreeMap};

use raftdeck_types::JobState;

use crate::wire::{JobGroup, JobSummary, JobTiming};

/// Maximum number of groups in a summary. Jobs in smaller groups only count towards the total.
const GROUPS_MAX: usize = 1000;

impl JobSummary {
    /// Adds the next partial summary.
    pub fn append(&mut self, next: JobSummary) {
        let incomplete = self.incomplete || next.incomplete;
        let as_of = if next.as_of.is_empty() { self.as_of.clone() } else { next.as_of.clone() };
        let mut tally = Tally::default();
        tally.add_summary(std::mem::take(self));
        tally.add_summary(next);
        *self = JobSummary { incomplete, as_of, ..tally.into_summary() };
    }

    /// Sorts the groups by size, largest first.
    pub fn sort(&mut self) {
        self.groups.sort_by_key(|group| Reverse(group.jobs));
    }

    /// Returns the number of jobs outside the first `groups` groups.
    #[must_use]
    pub fn jobs_beyond(&self, groups: usize) -> u64 {
        self.jobs.saturating_sub(self.groups.iter().take(groups).map(|group| group.jobs).sum())
    }
}

#[doc(hidden)]
impl JobTiming {
    #[must_use]
    pub fn of_job(state: JobState, run_at_ms: u64, expires_at_ms: Option<u64>, now_ms: u64) -> JobTiming {
        let mut timing = JobTiming::default();
        // A retryable job counts as due: it is only waiting out its backoff, which a retry is meant to skip.
        let has_been_due =
            matches!(state, JobState::Available | JobState::Running | JobState::Retryable | JobState::Completed);
        if expires_at_ms.is_some_and(|expires_at_ms| expires_at_ms <= now_ms) {
            timing.expired = 1;
        } else if run_at_ms > now_ms && !has_been_due {
            timing.not_due = 1;
            timing.last_due_in_ms = run_at_ms - now_ms;
        }
        timing
    }

    pub fn append(&mut self, next: JobTiming) {
        self.expired += next.expired;
        self.not_due += next.not_due;
        self.last_due_in_ms = self.last_due_in_ms.max(next.last_due_in_ms);
    }
}

/// Accumulates a summary.
#[doc(hidden)]
#[derive(Clone, Debug, Default)]
pub struct Tally {
    jobs: u64,
    bytes: u64,
    timing: Option<JobTiming>,
    /// In the order in which they were first seen.
    groups: Vec<JobGroup>,
    /// The index into `groups` for each state, handler and pattern.
    indexes: BTreeMap<(i32, String, String), usize>,
}

impl Tally {
    pub fn add_group(&mut self, group: JobGroup) {
        self.jobs += group.jobs;
        let key = (group.state, group.handler.clone(), group.pattern.clone());
        let index = *self.indexes.entry(key).or_insert(self.groups.len());
        match self.groups.get_mut(index) {
            Some(known) => known.jobs += group.jobs,
            None => self.groups.push(group),
        }
    }

    pub fn add_bytes(&mut self, bytes: u64) {
        self.bytes += bytes;
    }

    pub fn add_timing(&mut self, timing: JobTiming) {
        self.timing.get_or_insert_default().append(timing);
    }

    pub fn add_summary(&mut self, summary: JobSummary) {
        if let Some(timing) = summary.timing {
            self.add_timing(timing);
        }
        self.bytes += summary.bytes;
        // Count only the jobs that are in no group here, because `add_group` counts the others.
        self.jobs += summary.jobs_beyond(usize::MAX);
        summary.groups.into_iter().for_each(|group| self.add_group(group));
    }

    #[must_use]
    pub fn into_summary(self) -> JobSummary {
        let mut summary = JobSummary {
            jobs: self.jobs,
            bytes: self.bytes,
            groups: self.groups,
            timing: self.timing,
            ..JobSummary::default()
        };
        if summary.groups.len() > GROUPS_MAX {
            summary.sort();
            summary.groups.truncate(GROUPS_MAX);
        }
        summary
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::query::error_pattern;

    fn group(handler: &str, error: &str, jobs: u64) -> JobGroup {
        JobGroup {
            handler: handler.into(),
            error: error.into(),
            pattern: error_pattern(error),
            jobs,
            ..JobGroup::default()
        }
    }

    fn summary_of(group: JobGroup) -> JobSummary {
        JobSummary { jobs: group.jobs, groups: vec![group], ..JobSummary::default() }
    }

    #[test]
    fn jobs_are_grouped_by_handler_and_pattern() {
        let mut summary = JobSummary::default();
        summary.append(summary_of(group("mail", "port 81 is closed", 1)));
        summary.append(summary_of(group("mail", "port 8080 is closed", 2)));
        let groups = vec![group("mail", "HTTP 503", 4), group("mail", "HTTP 401", 2), group("count", "HTTP 503", 1)];
        summary.append(JobSummary { jobs: 10, groups, ..JobSummary::default() });
        summary.sort();
        let groups: Vec<_> =
            summary.groups.iter().map(|g| format!("{} {}: {}", g.jobs, g.handler, g.pattern)).collect();
        assert_eq!(groups, ["4 mail: HTTP 503", "3 mail: port * is closed", "2 mail: HTTP 401", "1 count: HTTP 503"]);
        assert_eq!((summary.jobs, summary.jobs_beyond(4)), (13, 3));
    }

    #[test]
    fn the_timings_of_several_summaries_are_added_up() {
        let mut summary = JobSummary::default();
        for timing in [
            JobTiming::of_job(JobState::Discarded, 0, Some(50), 100),
            JobTiming::of_job(JobState::Cancelled, 900, None, 100),
            JobTiming::of_job(JobState::Scheduled, 300, Some(400), 100),
            JobTiming::of_job(JobState::Retryable, 5_000, None, 100),
        ] {
            summary.append(JobSummary { jobs: 1, timing: Some(timing), ..JobSummary::default() });
        }
        assert_eq!(summary.jobs, 4);
        assert_eq!(summary.timing, Some(JobTiming { expired: 1, not_due: 2, last_due_in_ms: 800 }));
    }

    #[test]
    fn many_rare_errors_do_not_hide_a_common_older_one() {
        let groups = Vec::from_iter((0..1500).map(|n| group(&format!("h{n}"), "rare", 1)));
        let mut summary = JobSummary { jobs: 1500, groups, ..JobSummary::default() };
        summary.append(summary_of(group("mail", "common", 60)));
        assert_eq!((&*summary.groups[0].error, summary.groups.len(), summary.jobs_beyond(1000)), ("common", 1000, 501));
    }
}
