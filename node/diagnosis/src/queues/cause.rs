//! Why the work of a flow is unfinished, in words.

use raftdeck_jobs::{Activity, Backlog, FlowId, Job, JobState, Presence, Series, Setback};
use raftdeck_shared::wire::{Problem, problem::Fix};
use raftdeck_types::ordered::Order as _;

use super::{
    SEVERAL,
    report::about,
    runs::{StuckRun, Symptom},
    trend::{Interval, Trend},
    work::{DueWork, Retried, Skipped},
};
use crate::{
    Kind,
    waiting::{Demand, IDLE_MS, Inspection, Obstacle},
};

/// The maximum of a queue's handlers among which the figures from before a backlog are looked for.
const HANDLERS_MAX: usize = 20;

/// A figure has changed if it is this many times as large as before.
const CHANGE_FACTOR: f64 = 1.2;

/// A job that has lost fewer workers in a row may have had bad luck.
const POISON_FROM: u32 = 3;

pub(super) enum Cause<'a> {
    Waiting(Backlog<'a>, Obstacle),
    Retried(Retried),
    Stuck(&'a StuckRun<'a>),
}

impl<'a> Cause<'a> {
    /// Picks what holds up most of the work. Returns `None` if all of it is new.
    pub(super) fn of(work: &DueWork<'a>) -> Option<Cause<'a>> {
        let inspection = work.inspection;
        let mut old = work.backlogs.clone();
        old.retain(|backlog| inspection.age_ms(backlog.oldest_ms) >= IDLE_MS);
        old.order_by_key(|backlog| backlog.oldest_ms);
        let mut waiting = None;
        for backlog in old.into_iter().take(SEVERAL as usize) {
            let obstacle = inspection.obstacle(Demand::of(backlog, &backlog.labels()), backlog.oldest_ms);
            if obstacle.lets_nothing_start() {
                return Some(Cause::Waiting(backlog, obstacle));
            }
            waiting.get_or_insert(Cause::Waiting(backlog, obstacle));
        }

        let stuck = work.stuck.iter().find(|run| run.symptom == Symptom::IgnoresCancel).or(work.stuck.first());
        let running = inspection.jobs.queue_counts(&work.flow.queue).get(JobState::Running);
        let take_the_workers =
            2 * work.stuck.len() as u64 >= running || inspection.age_ms(work.last_start_ms().unwrap_or(0)) >= IDLE_MS;
        if let Some(run) =
            stuck.filter(|run| run.symptom == Symptom::IgnoresCancel || (waiting.is_some() && take_the_workers))
        {
            return Some(Cause::Stuck(run));
        }
        let retried = work.oldest_retried().into_iter().find(|retried| retried.age_ms >= IDLE_MS).map(Cause::Retried);
        let attempts_fail = work
            .activity
            .is_some_and(|activity| activity.outcomes.mostly_fail() || activity.setbacks_in_a_row >= SEVERAL);
        if retried.is_some() && (attempts_fail || 2 * work.set_back() > work.jobs()) {
            return retried;
        }
        waiting.or(stuck.map(Cause::Stuck)).or(retried)
    }

    pub(super) fn describe(&self, work: &DueWork<'_>, trend: &Trend, before: Option<Baseline>) -> Problem {
        match self {
            Cause::Waiting(backlog, obstacle) if obstacle.lets_nothing_start() => {
                Problem { since_ms: work.untouched_since_ms(*backlog), ..waiting(work, *backlog, obstacle) }
            }
            Cause::Waiting(backlog, obstacle) => {
                let mut problem = Problem { since_ms: trend.since_ms, ..waiting(work, *backlog, obstacle) };
                if let Obstacle::BusyWorkers { with } = obstacle
                    && let Some(change) =
                        before.and_then(|before| what_changed(before, trend.recent(), with.as_deref()))
                {
                    problem.detail = format!("{change} ({} waiting)", backlog.jobs);
                }
                let latest = trend.latest();
                if latest.rise > 0.0 {
                    problem.detail += &format!("; grows by {}", rate(latest.rise / latest.seconds));
                } else if trend.drains() {
                    problem.detail = format!("is catching up ({} waiting)", backlog.jobs);
                }
                problem
            }
            Cause::Retried(Retried { job, since_ms, .. }) => with_skipped_runs(
                Problem { since_ms: *since_ms, last_ms: 0, job: job.id.0, ..retried(work, job) },
                job,
                work,
            ),
            Cause::Stuck(run) => with_skipped_runs(stuck(work, run), run.job, work),
        }
    }
}

pub(super) fn of_flow(kind: Kind, flow: &FlowId, detail: String) -> Problem {
    about(kind, &flow.queue, &flow.handler, detail)
}

fn waiting(work: &DueWork<'_>, backlog: Backlog<'_>, obstacle: &Obstacle) -> Problem {
    let of_handler = |kind| of_flow(kind, work.flow, format!("{obstacle} ({} waiting)", backlog.jobs));
    let available = work.inspection.jobs.queue_counts(backlog.queue).get(JobState::Available);
    let of_queue = |kind| about(kind, backlog.queue, "", format!("{obstacle} ({available} waiting)"));
    match obstacle {
        Obstacle::Paused => of_queue(Kind::Paused),
        Obstacle::RunningLimit(limit) => raising(Fix::RaiseRunning, *limit, of_queue(Kind::Throttled)),
        Obstacle::RateLimit(rate) => {
            Problem { fix_period_ms: rate.period_ms, ..raising(Fix::RaiseRate, rate.jobs, of_queue(Kind::Throttled)) }
        }
        Obstacle::QuietWorker(worker) => {
            Problem { worker: worker.to_string(), fix: Fix::UnquietWorker.into(), ..of_handler(Kind::NoWorker) }
        }
        Obstacle::NoWorker { absent: Some((worker, _)), .. } => {
            Problem { worker: worker.to_string(), ..of_handler(Kind::NoWorker) }
        }
        Obstacle::NoWorker { .. } | Obstacle::OtherQueues(_) | Obstacle::Unavailable(_) => of_handler(Kind::NoWorker),
        Obstacle::BusyWorkers { .. } => of_handler(Kind::Backlog),
    }
}

fn retried(work: &DueWork<'_>, oldest: &Job) -> Problem {
    let flow = work.flow;
    let handler = &flow.handler;
    let mut problem = match (oldest.setback(), oldest.options.scheduled()) {
        (Some(Setback::Snoozed), _) => of_flow(Kind::JobsSnoozed, flow, format!("{handler} keeps snoozing its jobs")),
        (Some(Setback::LostWorker), _) => poison_job(oldest)
            .unwrap_or_else(|| of_flow(Kind::WorkerLost, flow, format!("job {} has lost its worker", oldest.id))),
        (_, Some((schedule, _))) => return failing_schedule(flow, schedule, oldest.id.0),
        _ => work.activity.and_then(|activity| failures(work.inspection, flow, activity)).unwrap_or_else(|| {
            of_flow(Kind::HandlerFailing, flow, format!("{handler} fails for some jobs, such as {}", oldest.id))
        }),
    };
    problem.detail += &format!(" ({} unfinished)", work.jobs());
    problem
}

/// Names the worker or the handler, if the last attempts show that it fails.
pub(super) fn failures(inspection: Inspection<'_>, flow: &FlowId, activity: &Activity) -> Option<Problem> {
    let handler = &flow.handler;
    let outcomes = activity.outcomes;
    let detail = if outcomes.mostly_fail() {
        Some(format!("{handler} fails: {} of the last {} attempts", outcomes.failed(), outcomes.attempts()))
    } else {
        let in_a_row = activity.setbacks_in_a_row;
        (in_a_row >= SEVERAL).then(|| format!("{handler} fails: the last {in_a_row} attempts"))
    };
    failing_worker(inspection, flow, activity).or_else(|| Some(of_flow(Kind::HandlerFailing, flow, detail?)))
}

pub(super) fn failing_worker(inspection: Inspection<'_>, flow: &FlowId, activity: &Activity) -> Option<Problem> {
    // Among many workers that all fail at times, one has a few failures in a row by chance.
    let is_to_blame = |series: &&Series| {
        series.count >= 2 * SEVERAL && series.completed_meanwhile() >= SEVERAL && !series.has_ended(inspection.now_ms)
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
        since_ms: series.first_ms,
        last_ms: series.last_ms,
        critical: Some(false),
        ..of_flow(Kind::WorkerFailing, flow, detail)
    })
}

pub(super) fn poison_job(job: &Job) -> Option<Problem> {
    let lost = job.lost_attempts().max(if job.lease.is_none() && job.end.settled.is_none() { job.attempt } else { 0 });
    let detail = format!("job {} has lost its worker {lost} times in a row", job.id);
    (lost >= POISON_FROM).then(|| Problem { job: job.id.0, ..of_flow(Kind::PoisonJob, &job.flow(), detail) })
}

pub(super) fn failing_schedule(flow: &FlowId, schedule: &str, job: u64) -> Problem {
    let detail = format!("the schedule fails, last in job {job}");
    Problem { schedule: schedule.to_owned(), job, ..of_flow(Kind::ScheduleFailing, flow, detail) }
}

fn stuck(work: &DueWork<'_>, run: &StuckRun<'_>) -> Problem {
    let StuckRun { job, worker, since_ms, symptom } = *run;
    if symptom == Symptom::Overruns {
        let detail = format!("job {} takes longer than the schedule's interval", job.id);
        return Problem { since_ms, ..of_flow(Kind::Backlog, work.flow, detail) };
    }
    let detail = match work.stuck.len() - 1 {
        _ if symptom == Symptom::IgnoresCancel => {
            format!("job {} is stuck on {worker}, and ignores its cancel", job.id)
        }
        0 => format!("job {} seems stuck on {worker}", job.id),
        others => format!("job {} seems stuck on {worker}, like {others} more", job.id),
    };
    Problem { since_ms, job: job.id.0, worker: worker.to_string(), ..of_flow(Kind::JobStuck, work.flow, detail) }
}

fn with_skipped_runs(mut problem: Problem, job: &Job, work: &DueWork<'_>) -> Problem {
    if let Some(skipped) = Skipped::behind(job, work.inspection) {
        problem.schedule = skipped.schedule.into();
        problem.detail += &format!("; skipped runs: {}", skipped.runs);
    }
    problem
}

/// The minute or two before a backlog.
#[derive(Clone, Copy, Debug)]
pub(super) struct Baseline {
    per_second: f64,
    run_ms: u64,
}

impl Baseline {
    pub(super) fn of(work: &DueWork<'_>) -> Option<Baseline> {
        let Inspection { jobs, now_ms, .. } = work.inspection;
        // In the middle of a backlog, the statistics no longer tell how it was before.
        if work.backlog_age_ms() >= IDLE_MS {
            return None;
        }
        let mut handlers = jobs.statistics(&work.flow.queue, now_ms, HANDLERS_MAX).into_iter();
        let figures = handlers.find(|figures| figures.handler == work.flow.handler && figures.completed > 0)?;
        Some(Baseline {
            per_second: 1000.0 * figures.completed as f64 / now_ms.saturating_sub(figures.since_ms).max(1) as f64,
            run_ms: figures.run_ms[0],
        })
    }
}

pub(super) fn raising(fix: Fix, limit: u32, problem: Problem) -> Problem {
    Problem { fix: fix.into(), fix_jobs: limit.saturating_mul(2), ..problem }
}

/// Names the figure that has changed most. The jobs that run at a time are their rate times their run time.
fn what_changed(before: Baseline, now: Interval, other_queue: Option<&str>) -> Option<String> {
    let run_ms = now.mean_run_ms?;
    let arrivals = now.arrivals() / now.seconds;
    let completions = now.completions / now.seconds;
    let slowdown = run_ms.max(1) as f64 / before.run_ms.max(1) as f64;
    let fewer = match other_queue {
        Some(queue) => format!("its workers are busy with queue {queue}"),
        None => format!("fewer workers: they complete {}, before {}", rate(completions), rate(before.per_second)),
    };
    let changes = [
        (slowdown, format!("runs take {}, before {}", span(run_ms), span(before.run_ms))),
        (
            arrivals / before.per_second,
            format!("more jobs arrive: {}, before {}", rate(arrivals), rate(before.per_second)),
        ),
        (before.per_second / (completions * slowdown), fewer),
    ];
    let (factor, text) = changes.into_iter().max_by(|(one, _), (other, _)| one.total_cmp(other))?;
    (factor >= CHANGE_FACTOR).then_some(text)
}

fn rate(per_second: f64) -> String {
    if per_second < 0.1 { format!("{:.1}/min", 60.0 * per_second) } else { format!("{per_second:.1}/s") }
}

fn span(ms: u64) -> String {
    if ms < 1_000 { format!("{ms} ms") } else { format!("{:.1} s", ms as f64 / 1000.0) }
}
