//! The rule about jobs that run and do not end. A worker that hangs may still send heartbeats, so only the run time can tell.

use std::collections::BTreeMap;

use raftdeck_jobs::{HistoryKind, Job, JobId, JobState, Name};
use raftdeck_shared::wire::Problem;
use raftdeck_types::ordered::Collect as _;

use crate::{
    kind::Kind,
    report::{Report, VISITED_MAX, about},
    waiting::{IDLE_MS, Inspection},
};

/// A run is unusual if it takes so many times as long as the longest that has completed.
const UNUSUAL_FACTOR: u64 = 10;

/// While others wait behind it, an unusual run is stuck after this part of their maximum wait.
const BLOCKING_DIVISOR: u64 = 3;

#[derive(Debug, Default)]
pub(crate) struct Runs {
    last_job: u64,
    has_long_runs: bool,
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

struct Run<'a> {
    job: &'a Job,
    worker: &'a Name,
    started_ms: u64,
}

impl Runs {
    pub(crate) fn is_empty(&self) -> bool {
        !self.has_long_runs
    }

    pub(crate) fn examine(&mut self, inspection: Inspection<'_>, report: &mut Report<'_>) {
        let Inspection { jobs, now_ms, .. } = inspection;
        self.reports.retain(|job, _| jobs.running(*job).is_some());
        let next: Vec<JobId> = jobs.begun_after(JobId(self.last_job)).take(VISITED_MAX).collect();
        self.last_job = next.get(VISITED_MAX - 1).map_or(0, |id| id.0);
        let stuck = report.known.iter().filter(|problem| Kind::of(problem) == Kind::JobStuck);
        let known: BTreeMap<JobId, u64> = stuck.map(|problem| (JobId(problem.job), problem.since_ms)).collect_map();

        self.has_long_runs = false;
        let mut suspects = Vec::new();
        // For each worker, the start of its oldest run that is long for a good reason.
        let mut occupied_ms: BTreeMap<&Name, u64> = BTreeMap::new();
        for job in known.keys().copied().chain(next).filter_map(|id| jobs.running(id)) {
            let Some(lease) = &job.lease else { continue };
            let run = Run { job, worker: &lease.worker, started_ms: lease.claimed_at_ms };
            if now_ms.saturating_sub(run.started_ms) < IDLE_MS {
                continue;
            }
            self.has_long_runs = true;
            let cancel = job.history.last().filter(|event| event.what == HistoryKind::CancelRequested);
            if let Some(cancel) = cancel.filter(|cancel| now_ms.saturating_sub(cancel.at_ms) >= IDLE_MS) {
                let detail = format!("job {} is stuck on {}, and ignores its cancel", job.id, run.worker);
                report.add(run.problem(cancel.at_ms, detail));
            } else if let Some(since_ms) = self.stuck_since(inspection, &run, known.get(&job.id).copied()) {
                suspects.push((run, since_ms));
            } else {
                let oldest_ms = occupied_ms.entry(run.worker).or_insert(run.started_ms);
                *oldest_ms = run.started_ms.min(*oldest_ms);
            }
        }
        for (run, since_ms) in suspects {
            // A worker that prefetches holds jobs which it has not begun.
            let elsewhere_ms = inspection.elsewhere.get(run.worker).map(|work| work.started_ms);
            let may_be_held =
                occupied_ms.get(run.worker).copied().into_iter().chain(elsewhere_ms).any(|ms| ms <= run.started_ms);
            if !may_be_held || known.contains_key(&run.job.id) {
                report.add(run.problem(since_ms, format!("job {} seems stuck on {}", run.job.id, run.worker)));
            }
        }
    }

    fn stuck_since(&mut self, inspection: Inspection<'_>, run: &Run<'_>, known_ms: Option<u64>) -> Option<u64> {
        let Inspection { jobs, now_ms, .. } = inspection;
        let Job { queue, handler, .. } = run.job;
        let max_wait_ms = inspection.max_wait_ms(queue);
        if run.job.timeout_ms.is_some() || max_wait_ms == u64::MAX {
            return None;
        }
        let reported_ms = self.last_report_ms(run.job, known_ms.unwrap_or(now_ms), now_ms);
        let since_ms = run.started_ms.max(reported_ms.unwrap_or(0));
        if known_ms.is_some_and(|known_ms| since_ms <= known_ms) {
            return Some(since_ms);
        }
        let unusual_ms = jobs.activity(queue, handler)?.longest_run_ms?.saturating_mul(UNUSUAL_FACTOR);
        let is_stalled = now_ms.saturating_sub(inspection.last_start_ms(queue, handler).unwrap_or(0)) >= IDLE_MS;
        let blocks_others =
            is_stalled && jobs.queue_counts(queue).get(JobState::Available) > 0 && !jobs.is_paused(queue);
        let allowed_ms =
            if blocks_others && reported_ms.is_none() { max_wait_ms / BLOCKING_DIVISOR } else { max_wait_ms };
        (now_ms.saturating_sub(since_ms) >= unusual_ms.max(allowed_ms)).then_some(since_ms)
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

impl Run<'_> {
    fn problem(&self, since_ms: u64, detail: String) -> Problem {
        let problem = about(Kind::JobStuck, &self.job.queue, &self.job.handler, detail);
        Problem { since_ms, job: self.job.id.0, worker: self.worker.to_string(), ..problem }
    }
}
