//! Finds the runs that count as unfinished work. A worker that hangs may still send heartbeats, so only the run time can tell.

use std::collections::BTreeMap;

use raftdeck_jobs::{FlowId, HistoryKind, Job, JobId, Name};
use raftdeck_shared::wire::Problem;
use raftdeck_types::ordered::{Collect as _, Order as _};

use super::{report::VISITED_MAX, work::Skipped};
use crate::{
    kind::Kind,
    waiting::{IDLE_MS, Inspection},
};

/// A run is unusual after the maximum wait, kept within these multiples of the longest run that has completed.
const UNUSUAL_FACTOR_MIN: u64 = 2;
const UNUSUAL_FACTOR_MAX: u64 = 10;

#[derive(Debug, Default)]
pub(crate) struct Runs {
    last_job: u64,
    has_long_runs: bool,
    /// Those of the last step.
    stuck: Vec<JobId>,
    reports: BTreeMap<JobId, LastReport>,
}

/// What a job has reported as its progress, and when that was first seen.
#[derive(Debug)]
struct LastReport {
    mark: ProgressMark,
    seen_ms: u64,
}

#[derive(Debug, PartialEq, Eq)]
struct ProgressMark {
    done: u64,
    steps: usize,
    last_line: Option<String>,
}

#[derive(Clone, Copy)]
pub(super) struct StuckRun<'a> {
    pub(super) job: &'a Job,
    pub(super) worker: &'a Name,
    /// Its start, its last progress, or its cancel.
    pub(super) since_ms: u64,
    pub(super) symptom: Symptom,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Symptom {
    Silent,
    IgnoresCancel,
    /// Nothing says that it hangs, but the runs of its schedule that it has displaced are overdue.
    Overruns,
}

/// For each flow, the oldest first.
pub(super) type StuckRuns<'a> = BTreeMap<FlowId, Vec<StuckRun<'a>>>;

impl Runs {
    pub(crate) fn is_empty(&self) -> bool {
        !self.has_long_runs
    }

    pub(super) fn stuck<'a>(&mut self, inspection: Inspection<'a>, known: &[Problem]) -> StuckRuns<'a> {
        let jobs = inspection.jobs;
        self.reports.retain(|job, _| jobs.running(*job).is_some());
        let next: Vec<JobId> = jobs.begun_after(JobId(self.last_job)).take(VISITED_MAX).collect();
        self.last_job = next.get(VISITED_MAX - 1).map_or(0, |id| id.0);
        let reported = known.iter().filter(|problem| Kind::of(problem) == Kind::JobStuck);
        let reported: BTreeMap<JobId, u64> =
            reported.map(|problem| (JobId(problem.job), problem.since_ms)).collect_map();
        let before = std::mem::take(&mut self.stuck);
        let visited = before.into_iter().take(VISITED_MAX).chain(reported.keys().copied()).chain(next).collect_set();

        self.has_long_runs = false;
        let mut suspects = Vec::new();
        // For each worker, the start of its oldest run that is long for a good reason.
        let mut occupied_ms: BTreeMap<&Name, u64> = BTreeMap::new();
        for job in visited.into_iter().filter_map(|id| jobs.running(id)) {
            let Some(lease) = &job.lease else { continue };
            let worker = &lease.worker;
            let started_ms = lease.claimed_at_ms;
            if inspection.age_ms(started_ms) < IDLE_MS {
                continue;
            }
            self.has_long_runs = true;
            let cancel = job.history.last().filter(|event| event.what == HistoryKind::CancelRequested);
            if let Some(cancel) = cancel.filter(|cancel| inspection.age_ms(cancel.at_ms) >= IDLE_MS) {
                suspects.push((
                    StuckRun { job, worker, since_ms: cancel.at_ms, symptom: Symptom::IgnoresCancel },
                    started_ms,
                ));
            } else if let Some(since_ms) = self.stuck_since(inspection, job, started_ms, reported.get(&job.id).copied())
            {
                suspects.push((StuckRun { job, worker, since_ms, symptom: Symptom::Silent }, started_ms));
            } else if Skipped::behind(job, inspection)
                .is_some_and(|skipped| inspection.age_ms(skipped.first_ms) >= inspection.max_wait_ms(&job.queue))
            {
                suspects.push((StuckRun { job, worker, since_ms: started_ms, symptom: Symptom::Overruns }, started_ms));
            } else {
                let oldest_ms = occupied_ms.entry(worker).or_insert(started_ms);
                *oldest_ms = started_ms.min(*oldest_ms);
            }
        }

        suspects.order_by_key(|(run, _)| run.since_ms);
        let mut stuck = StuckRuns::new();
        for (run, started_ms) in suspects {
            // A worker that prefetches holds jobs which it has not begun. That excuses them only within the maximum wait.
            let elsewhere_ms = inspection.elsewhere.get(run.worker).map(|work| work.started_ms);
            let may_be_held =
                occupied_ms.get(run.worker).copied().into_iter().chain(elsewhere_ms).any(|ms| ms <= started_ms)
                    && inspection.age_ms(started_ms) < inspection.max_wait_ms(&run.job.queue);
            if !may_be_held || run.symptom == Symptom::IgnoresCancel || reported.contains_key(&run.job.id) {
                self.stuck.push(run.job.id);
                stuck.entry(run.job.flow()).or_default().push(run);
            }
        }
        stuck
    }

    fn stuck_since(
        &mut self,
        inspection: Inspection<'_>,
        job: &Job,
        started_ms: u64,
        known_ms: Option<u64>,
    ) -> Option<u64> {
        let Inspection { jobs, now_ms, .. } = inspection;
        let max_wait_ms = inspection.max_wait_ms(&job.queue);
        let reported_ms = self.last_report_ms(job, known_ms.unwrap_or(now_ms), now_ms);
        let since_ms = started_ms.max(reported_ms.unwrap_or(0));
        if known_ms.is_some_and(|known_ms| since_ms <= known_ms) {
            return Some(since_ms);
        }
        if job.timeout_ms.is_some() {
            return None;
        }
        let usual_ms = match jobs.activity(&job.queue, &job.handler).and_then(|activity| activity.longest_run_ms) {
            Some(longest_ms) => max_wait_ms
                .clamp(longest_ms.saturating_mul(UNUSUAL_FACTOR_MIN), longest_ms.saturating_mul(UNUSUAL_FACTOR_MAX)),
            // The interval of a schedule tells how long its run is meant to take.
            None if Skipped::behind(job, inspection).is_some() => 0,
            None => max_wait_ms,
        };
        let allowed_ms = if reported_ms.is_some() { usual_ms.max(max_wait_ms) } else { usual_ms };
        (inspection.age_ms(since_ms) >= allowed_ms).then_some(since_ms)
    }

    /// A report has no time. `first_ms` stands for that of the one which a job has when it is first seen.
    fn last_report_ms(&mut self, job: &Job, first_ms: u64, now_ms: u64) -> Option<u64> {
        let progress = job.options.progress()?;
        let mark =
            ProgressMark { done: progress.done, steps: progress.steps.len(), last_line: progress.log.last().cloned() };
        let seen_ms = match self.reports.get(&job.id) {
            Some(last) if last.mark == mark => last.seen_ms,
            Some(_) => now_ms,
            None if self.reports.len() < VISITED_MAX => first_ms,
            None => return Some(now_ms),
        };
        self.reports.insert(job.id, LastReport { mark, seen_ms });
        Some(seen_ms)
    }
}
