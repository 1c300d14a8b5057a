//! Explains why a *flow* (the jobs of one queue and handler) has unfinished work.
//!
//! A *run* is a running attempt at a job. A *setback* is an attempt that failed, snoozed its job, or lost its worker.

use raftdeck_jobs::{Activity, Backlog, FlowId, FlowSetbacks, Job, JobState, Presence, Rate, Series, Setback};
use raftdeck_shared::wire::{Problem, problem::Fix};
use raftdeck_types::Millis;

use super::{
    SIGNIFICANT_COUNT,
    report::queue_problem,
    runs::{LongRun, Symptom},
    trend::Trend,
    work::{DueWork, RetriedJob, SkippedRuns},
};
use crate::{
    Kind,
    waiting::{IDLE_MS, Inspection, Obstacle, Requirements},
};

/// A job counts as poison once it has lost this many workers in a row. Fewer may just be bad luck.
const POISON_FROM: u32 = 3;

pub(super) enum Cause<'a> {
    /// Jobs are waiting to start, and this obstacle is in their way.
    Waiting(Backlog<'a>, Obstacle),
    /// Jobs keep having setbacks. This is one of the oldest such jobs.
    Retried(RetriedJob),
    /// A running job appears to be stuck.
    Stuck(&'a LongRun<'a>),
}

impl<'a> Cause<'a> {
    /// Picks the cause that holds up most of the work, or `None` if all work is new. `limit` is a limit that the queue
    /// has recently reached.
    pub(super) fn find(work: &DueWork<'a>, limit: Option<&Obstacle>) -> Option<Cause<'a>> {
        let inspection = work.inspection;
        // An obstacle that stops an old backlog completely takes precedence over everything else.
        let mut old = work.backlogs.clone();
        old.retain(|backlog| inspection.age_ms(backlog.oldest_ms) >= IDLE_MS);
        old.sort_by_key(|backlog| backlog.oldest_ms);
        let mut waiting = None;
        for backlog in old.into_iter().take(SIGNIFICANT_COUNT as usize) {
            let obstacle = inspection.obstacle(Requirements::of(backlog, &backlog.labels()), backlog.oldest_ms);
            if obstacle.blocks_all_jobs() {
                return Some(Cause::Waiting(backlog, obstacle));
            }
            waiting.get_or_insert(Cause::Waiting(backlog, limit.cloned().unwrap_or(obstacle)));
        }

        // Next, blame stuck runs if they ignore a cancel, or occupy at least half of the slots that jobs wait for.
        if let Some(run) = work.runs.iter().find(|run| run.symptom == Symptom::IgnoresCancel) {
            return Some(Cause::Stuck(run));
        }
        let running = inspection.jobs.queue_counts(&work.flow.queue).get(JobState::Running);
        let waits_for_slots = waiting.as_ref().is_some_and(|waiting| waiting.rate_limit().is_none());
        let fill_half_the_slots = 2 * work.runs.len() as u64 >= running;
        if waits_for_slots
            && fill_half_the_slots
            && let Some(run) = work.runs.first()
        {
            return Some(Cause::Stuck(run));
        }
        // Otherwise blame retries, if they dominate the flow or there is no other cause.
        let stuck = work.overdue_runs().next().map(Cause::Stuck);
        let is_significant = |retried: &RetriedJob| retried.age_ms >= IDLE_MS || work.all_attempts_fail();
        let Some(retried) = work.oldest_retried().into_iter().find(is_significant) else {
            return waiting.or(stuck);
        };
        let attempts_fail =
            work.all_attempts_fail() || work.activity.is_some_and(|activity| activity.outcomes.mostly_fail());
        let most_are_retried = 2 * work.setbacks.map_or(0, FlowSetbacks::jobs) > work.jobs();
        if attempts_fail || most_are_retried {
            return Some(Cause::Retried(retried));
        }
        waiting.or(stuck).or(Some(Cause::Retried(retried)))
    }

    pub(super) fn rate_limit(&self) -> Option<Rate> {
        match self {
            Cause::Waiting(_, Obstacle::RateLimit(rate)) => Some(*rate),
            _ => None,
        }
    }

    pub(super) fn describe(&self, work: &DueWork<'_>, trend: &Trend) -> Problem {
        match self {
            Cause::Waiting(backlog, obstacle) if obstacle.blocks_all_jobs() => {
                Problem { since_ms: work.stalled_since_ms(*backlog).0, ..backlog_problem(work, *backlog, obstacle) }
            }
            Cause::Waiting(backlog, obstacle) => {
                let mut problem = Problem { since_ms: trend.since_ms.0, ..backlog_problem(work, *backlog, obstacle) };
                let latest = trend.latest();
                if latest.rise > 0.0 {
                    let [arrive, complete] =
                        [latest.arrivals(), latest.completions].map(|jobs| format_rate(jobs / latest.seconds));
                    problem.detail += &format!("; {arrive} arrive, {complete} complete");
                    if let Some(run_ms) = work.activity.and_then(|activity| activity.last_run_ms) {
                        problem.detail += &format!(", the last in {}", format_duration(run_ms));
                    }
                } else if trend.drains(self.rate_limit()) {
                    problem.detail = format!("is catching up ({} waiting)", backlog.jobs);
                }
                problem
            }
            Cause::Retried(RetriedJob { job, since_ms, .. }) => with_skipped_runs(
                Problem { since_ms: since_ms.0, last_ms: 0, job: job.id.0, ..retry_problem(work, job) },
                job,
                work,
            ),
            Cause::Stuck(run) => with_skipped_runs(stuck_run_problem(work, run), run.job, work),
        }
    }
}

pub(super) fn flow_problem(kind: Kind, flow: &FlowId, detail: String) -> Problem {
    queue_problem(kind, &flow.queue, &flow.handler, detail)
}

/// Builds the problem for a backlog. Pauses and limits are reported for the whole queue, the rest for the handler.
fn backlog_problem(work: &DueWork<'_>, backlog: Backlog<'_>, obstacle: &Obstacle) -> Problem {
    let for_handler = |kind| flow_problem(kind, work.flow, format!("{obstacle} ({} waiting)", backlog.jobs));
    let available = work.inspection.jobs.queue_counts(backlog.queue).get(JobState::Available);
    let for_queue = |kind| queue_problem(kind, backlog.queue, "", format!("{obstacle} ({available} waiting)"));
    match obstacle {
        Obstacle::Paused => for_queue(Kind::Paused),
        Obstacle::RunningLimit(limit) => with_doubled_limit(Fix::RaiseRunning, *limit, for_queue(Kind::Throttled)),
        Obstacle::RateLimit(rate) => Problem {
            fix_period_ms: rate.period_ms.0,
            ..with_doubled_limit(Fix::RaiseRate, rate.jobs, for_queue(Kind::Throttled))
        },
        Obstacle::QuietWorker(worker) => {
            Problem { worker: worker.to_string(), fix: Fix::UnquietWorker.into(), ..for_handler(Kind::NoWorker) }
        }
        Obstacle::NoWorker { absent: Some((worker, _)), .. } => {
            Problem { worker: worker.to_string(), ..for_handler(Kind::NoWorker) }
        }
        Obstacle::NoWorker { .. }
        | Obstacle::OtherQueues(_)
        | Obstacle::OtherQueueOfTask(_)
        | Obstacle::Unavailable(_) => for_handler(Kind::NoWorker),
        Obstacle::BusyWorkers { .. } => for_handler(Kind::Backlog),
    }
}

fn retry_problem(work: &DueWork<'_>, oldest: &Job) -> Problem {
    let flow = work.flow;
    let handler = &flow.handler;
    // If all attempts are failing, report the latest kind of setback. The oldest job's may be unrelated.
    let latest = if work.all_attempts_fail() { work.activity.and_then(|activity| activity.last_setback) } else { None };
    let mut problem = match (latest.or(oldest.setback()), oldest.options.scheduled()) {
        (Some(Setback::Snoozed), _) => {
            flow_problem(Kind::JobsSnoozed, flow, format!("{handler} keeps snoozing its jobs"))
        }
        (Some(Setback::LostWorker), _) => poison_job(oldest)
            .unwrap_or_else(|| flow_problem(Kind::WorkerLost, flow, format!("job {} has lost its worker", oldest.id))),
        (_, Some((schedule, _))) => return failing_schedule(flow, schedule, oldest.id.0),
        _ => work.activity.and_then(|activity| failures(work.inspection, flow, activity)).unwrap_or_else(|| {
            flow_problem(Kind::HandlerFailing, flow, format!("{handler} fails for some jobs, such as {}", oldest.id))
        }),
    };
    problem.detail += &format!(" ({} unfinished)", work.jobs());
    problem
}

/// Blames a worker or the handler, if the latest attempts show that it is failing.
pub(super) fn failures(inspection: Inspection<'_>, flow: &FlowId, activity: &Activity) -> Option<Problem> {
    let handler = &flow.handler;
    let outcomes = activity.outcomes;
    let detail = if outcomes.mostly_fail() {
        Some(format!("{handler} fails: {} of the last {} attempts", outcomes.failed(), outcomes.attempts()))
    } else {
        let in_a_row = activity.setbacks_in_a_row;
        (in_a_row >= SIGNIFICANT_COUNT).then(|| format!("{handler} fails: the last {in_a_row} attempts"))
    };
    failing_worker(inspection, flow, activity).or_else(|| Some(flow_problem(Kind::HandlerFailing, flow, detail?)))
}

/// Blames a worker that keeps failing attempts while other workers complete theirs.
pub(super) fn failing_worker(inspection: Inspection<'_>, flow: &FlowId, activity: &Activity) -> Option<Problem> {
    // Require a long series. Among many workers that occasionally fail, one will have a short series by chance.
    let is_to_blame = |series: &&Series| {
        series.count >= 2 * SIGNIFICANT_COUNT
            && series.completed_meanwhile() >= SIGNIFICANT_COUNT
            && !series.has_ended(inspection.now)
    };
    let series = activity.losses.suspects().find(is_to_blame)?;
    let worker = series.worker.as_ref()?;
    let detail =
        format!("{worker} has failed {} attempts of {} in a row, which others complete", series.count, flow.handler);
    let fix =
        if inspection.jobs.presence_of(worker) == Presence::Registered { Fix::QuietWorker } else { Fix::Unspecified };
    Some(Problem {
        worker: worker.to_string(),
        fix: fix.into(),
        since_ms: series.first_ms.0,
        last_ms: series.last_ms.0,
        critical: Some(false),
        ..flow_problem(Kind::WorkerFailing, flow, detail)
    })
}

/// Reports a job that has lost its worker at least `POISON_FROM` times in a row.
pub(super) fn poison_job(job: &Job) -> Option<Problem> {
    let has_no_reported_outcome = job.lease.is_none() && job.end.settled.is_none();
    let lost = job.lost_attempts().max(if has_no_reported_outcome { job.attempt } else { 0 });
    let detail = format!("job {} has lost its worker {lost} times in a row", job.id);
    (lost >= POISON_FROM).then(|| Problem { job: job.id.0, ..flow_problem(Kind::PoisonJob, &job.flow(), detail) })
}

pub(super) fn failing_schedule(flow: &FlowId, schedule: &str, job: u64) -> Problem {
    let detail = format!("the schedule fails, last in job {job}");
    Problem { schedule: schedule.to_owned(), job, ..flow_problem(Kind::ScheduleFailing, flow, detail) }
}

fn stuck_run_problem(work: &DueWork<'_>, run: &LongRun<'_>) -> Problem {
    let LongRun { job, worker, since_ms, symptom } = *run;
    let detail = match symptom {
        Symptom::Overruns => {
            let detail = format!("job {} takes longer than the schedule's interval", job.id);
            return Problem { since_ms: since_ms.0, ..flow_problem(Kind::Backlog, work.flow, detail) };
        }
        Symptom::IgnoresCancel => format!("job {} is stuck on {worker}, and ignores its cancel", job.id),
        Symptom::NoProgress => {
            let count = work.runs.len();
            let runs = if count == 1 { "run" } else { "runs" };
            let silence = format_duration(work.inspection.age_ms(work.runs[count - 1].since_ms));
            format!(
                "{count} {runs} without progress for {silence}, {} waiting; job {} on {worker}",
                work.waiting() + work.held(),
                job.id
            )
        }
    };
    Problem {
        since_ms: since_ms.0,
        job: job.id.0,
        worker: worker.to_string(),
        ..flow_problem(Kind::JobStuck, work.flow, detail)
    }
}

/// Adds the schedule's name and skipped runs to a problem, if the job is blocking its schedule.
fn with_skipped_runs(mut problem: Problem, job: &Job, work: &DueWork<'_>) -> Problem {
    if let Some(skipped) = SkippedRuns::blocked_by(job, work.inspection) {
        problem.schedule = skipped.schedule.into();
        problem.detail += &format!("; skipped runs: {}", skipped.runs);
    }
    problem
}

pub(super) fn with_doubled_limit(fix: Fix, limit: u32, problem: Problem) -> Problem {
    Problem { fix: fix.into(), fix_jobs: limit.saturating_mul(2), ..problem }
}

fn format_rate(per_second: f64) -> String {
    if per_second < 0.1 { format!("{:.1}/min", 60.0 * per_second) } else { format!("{per_second:.1}/s") }
}

pub(crate) fn format_duration(Millis(ms): Millis) -> String {
    match ms {
        ..1_000 => format!("{ms} ms"),
        1_000..10_000 => format!("{:.1} s", ms as f64 / 1000.0),
        10_000..120_000 => format!("{} s", ms / 1_000),
        _ => format!("{} min", ms / 60_000),
    }
}
