//! Finds running jobs that may be stuck. A hung worker still sends heartbeats, so we go by timeouts and progress.
//!
//! A *run* is a running attempt at a job. A run with no timeout and no progress is reported as stuck after:
//!
//! - a third of the queue's maximum wait, if jobs keep piling up behind it;
//! - the maximum wait, if other jobs are waiting or five runs are affected;
//! - four times the maximum wait otherwise.

use std::collections::{BTreeMap, BTreeSet};

use raftdeck_jobs::{FlowId, HistoryKind, Job, JobId, Name};
use raftdeck_shared::wire::Problem;
use raftdeck_types::LogTime;

use super::{lateness::STALL_DIVISOR, report::VISITED_MAX, work::SkippedRuns};
use crate::{
    kind::Kind,
    waiting::{IDLE_MS, Inspection},
};

#[derive(Debug, Default)]
pub(super) struct RunScanner {
    /// Where the search resumes.
    last_job: u64,
    /// The long runs that the last step found.
    long: BTreeSet<JobId>,
    /// Each job's latest progress, and when we first saw it.
    reports: BTreeMap<JobId, (ProgressMark, LogTime)>,
}

/// A summary of a job's progress, by which we notice when it changes.
#[derive(Debug, PartialEq, Eq)]
struct ProgressMark {
    done: u64,
    steps: usize,
    last_line: Option<String>,
}

#[derive(Clone, Copy)]
pub(super) struct LongRun<'a> {
    pub(super) job: &'a Job,
    pub(super) worker: &'a Name,
    /// When the job started, last made progress, or was asked to cancel.
    pub(super) since_ms: LogTime,
    pub(super) symptom: Symptom,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Symptom {
    /// No timeout covers the run, and it has made no progress for a third of the maximum wait.
    NoProgress,
    IgnoresCancel,
    /// The run itself is fine, but its schedule has been skipping runs for longer than the maximum wait.
    Overruns,
}

/// The long runs of each flow, oldest first.
pub(super) type LongRuns<'a> = BTreeMap<FlowId, Vec<LongRun<'a>>>;

impl RunScanner {
    /// Returns the runs that may be stuck. To bound the work, we only examine the runs found last time, those that
    /// `known` problems are about, and the next slice of the running jobs.
    pub(super) fn find_long<'a>(&mut self, inspection: Inspection<'a>, known: &[Problem]) -> LongRuns<'a> {
        let jobs = inspection.jobs;
        self.reports.retain(|job, _| jobs.running(*job).is_some());
        let next: Vec<JobId> = jobs.begun_after(JobId(self.last_job)).take(VISITED_MAX).collect();
        self.last_job = next.get(VISITED_MAX - 1).map_or(0, |id| id.0);
        let reported = known.iter().filter(|problem| Kind::of(problem) == Kind::JobStuck);
        let reported = reported.map(|problem| (JobId(problem.job), problem.since_ms)).collect::<BTreeMap<_, _>>();
        let visited =
            self.long.iter().take(VISITED_MAX).chain(reported.keys()).chain(&next).copied().collect::<BTreeSet<_>>();

        let mut found = Vec::new();
        for job in visited.into_iter().filter_map(|id| jobs.running(id)) {
            found.extend(self.examine(inspection, job, reported.get(&job.id).copied().map(LogTime)));
        }
        found.sort_by_key(|run| run.since_ms);
        self.long = found.iter().map(|run| run.job.id).collect();
        let mut by_flow = LongRuns::new();
        for run in found {
            by_flow.entry(run.job.flow()).or_default().push(run);
        }
        by_flow
    }

    /// Checks one running job. `known_ms` is the start time of an existing problem about this job, if any.
    fn examine<'a>(
        &mut self,
        inspection: Inspection<'_>,
        job: &'a Job,
        known_ms: Option<LogTime>,
    ) -> Option<LongRun<'a>> {
        let lease = job.lease.as_ref().filter(|lease| inspection.age_ms(lease.claimed_at_ms) >= IDLE_MS)?;
        let started_ms = lease.claimed_at_ms;
        let run = |symptom, since_ms| LongRun { job, worker: &lease.worker, since_ms, symptom };
        let cancel = job.history.last().filter(|event| event.what == HistoryKind::CancelRequested);
        if let Some(cancel) = cancel.filter(|cancel| inspection.age_ms(cancel.at_ms) >= IDLE_MS) {
            return Some(run(Symptom::IgnoresCancel, cancel.at_ms));
        }

        let max_wait_ms = inspection.max_wait_ms(&job.queue);
        let timeout_ms = job.timeout_ms.or_else(|| inspection.executors.timeouts_ms.get(job.handler.as_str()).copied());
        if timeout_ms.is_none_or(|timeout_ms| inspection.age_ms(started_ms) > timeout_ms) {
            let progress_ms = self.last_progress_ms(job, known_ms.unwrap_or(inspection.now), inspection.now);
            let since_ms = started_ms.max(progress_ms.unwrap_or(LogTime::ZERO));
            if inspection.age_ms(since_ms) >= max_wait_ms / STALL_DIVISOR {
                return Some(run(Symptom::NoProgress, since_ms));
            }
        }
        let skipped = SkippedRuns::blocked_by(job, inspection)?;
        (inspection.age_ms(skipped.first_ms) >= max_wait_ms).then(|| run(Symptom::Overruns, started_ms))
    }

    /// Returns when we first saw a job's current progress, since progress has no timestamp. If we have not seen the job
    /// before, we assume `first_ms`.
    fn last_progress_ms(&mut self, job: &Job, first_ms: LogTime, now: LogTime) -> Option<LogTime> {
        let progress = job.options.progress()?;
        let mark =
            ProgressMark { done: progress.done, steps: progress.steps.len(), last_line: progress.log.last().cloned() };
        let seen_ms = match self.reports.get(&job.id) {
            Some((last, seen_ms)) if *last == mark => *seen_ms,
            Some(_) => now,
            None if self.reports.len() < VISITED_MAX => first_ms,
            // We have no room to track this job, so assume that it is making progress.
            None => return Some(now),
        };
        self.reports.insert(job.id, (mark, seen_ms));
        Some(seen_ms)
    }
}
