//! Does each queue keep up? One rule decides that for all backlogs, see [`Watched::is_late`]. The [`Obstacle`] only names the cause.

use std::collections::{BTreeMap, BTreeSet};

use raftdeck_jobs::{Backlog, JobState, LaneId, Name, Totals};
use raftdeck_shared::wire::{Problem, problem::Fix};

use crate::{
    kind::Kind,
    report::{self, REPORTED_MAX, Report, VISITED_MAX, about},
    trend::{Interval, Sample, Trend},
    waiting::{Demand, IDLE_MS, Inspection, Obstacle},
};

/// A backlog has a trend while its oldest job has at least this age.
const WATCHED_FROM_MS: u64 = 2_000;
const WATCHED_MAX: usize = 1_000;

/// The maximum of backlogs that one step examines, beside those that it has reported.
const EXAMINED_MAX: usize = 100;

/// Each examined backlog may take a pass over the registered workers. With many of them, a step examines fewer backlogs.
const WORKER_VISITS_MAX: usize = 20_000;

/// The maximum of a queue's handlers among which the figures from before a backlog are looked for.
const HANDLERS_MAX: usize = 20;

/// Fewer jobs behind the keys of a queue are normal.
const HELD_JOBS_MIN: u64 = 20;

/// A backlog that was seen draining is calm for at least so long, for example while another bulk arrives.
const CALM_MS_MIN: u64 = 120_000;

/// Jobs that something else keeps from starting are late after this part of their maximum wait, and paused ones after that.
const BLOCKED_DIVISOR: u64 = 3;
const PAUSED_DIVISOR: u64 = 20;

/// A figure has changed if it is so many times as large as before.
const CHANGE_FACTOR: f64 = 1.2;

#[derive(Debug, Default)]
pub(crate) struct Backlogs {
    last_lane: LaneId,
    troubled: BTreeSet<LaneId>,
    lanes: BTreeMap<LaneId, Watched>,
    /// By queue, the jobs that wait behind their keys. They are in no lane.
    held: BTreeMap<Name, Watched>,
}

#[derive(Debug)]
struct Watched {
    trend: Trend,
    before: Option<Baseline>,
    /// Until then, its age alone makes it no problem.
    calm_until_ms: u64,
}

/// The minute or two before a backlog.
#[derive(Clone, Copy, Debug)]
struct Baseline {
    per_second: f64,
    run_ms: u64,
}

#[derive(Clone, Copy)]
struct Situation {
    now_ms: u64,
    waited_ms: u64,
    max_wait_ms: u64,
    /// How long starts may be apart while it drains.
    start_interval_ms: u64,
    /// For how long something that will not pass by itself has kept all its jobs from starting.
    blocked_ms: u64,
    /// Starts per second, if a rate limit holds it back.
    rate_limit: Option<f64>,
    is_known: bool,
}

impl Watched {
    fn is_late(&mut self, situation: Situation) -> bool {
        let Situation { now_ms, waited_ms, max_wait_ms, start_interval_ms, blocked_ms, rate_limit, is_known } =
            situation;
        if max_wait_ms == u64::MAX {
            return false;
        }
        if self.trend.will_exceed(max_wait_ms, rate_limit) || blocked_ms >= max_wait_ms / BLOCKED_DIVISOR {
            return true;
        }
        if self.trend.drains() {
            self.calm_until_ms = now_ms.saturating_add(CALM_MS_MIN.max(start_interval_ms.saturating_mul(2)));
            return false;
        }
        if waited_ms >= max_wait_ms {
            is_known || now_ms >= self.calm_until_ms
        } else {
            is_known && !self.trend.is_level()
        }
    }
}

impl Backlogs {
    pub(crate) fn is_empty(&self) -> bool {
        self.lanes.is_empty()
    }

    pub(crate) fn examine(&mut self, inspection: Inspection<'_>, report: &mut Report<'_>) {
        self.lanes(inspection, report);
        self.keys(inspection, report);
        report.found.extend(full_queues(inspection).take(REPORTED_MAX));
    }

    fn lanes(&mut self, inspection: Inspection<'_>, report: &mut Report<'_>) {
        let Inspection { jobs, now_ms, .. } = inspection;
        let has_age = |backlog: &Backlog<'_>, ms| now_ms.saturating_sub(backlog.oldest_ms) >= ms;
        self.lanes.retain(|lane, watched| match jobs.backlog(lane) {
            Some(backlog) if has_age(&backlog, WATCHED_FROM_MS) => {
                watched.trend.add(sample(inspection, backlog));
                true
            }
            _ => false,
        });

        let troubled = std::mem::take(&mut self.troubled);
        let mut old: Vec<Backlog<'_>> = troubled.iter().filter_map(|lane| jobs.backlog(lane)).collect();
        let examined_max = old.len() + (WORKER_VISITS_MAX / jobs.workers().size_hint().0.max(1)).clamp(1, EXAMINED_MAX);
        let after = std::mem::take(&mut self.last_lane);
        let mut new_max = EXAMINED_MAX.min(WATCHED_MAX - self.lanes.len());
        for (visited, backlog) in (1..).zip(jobs.backlogs_after(&after)) {
            if new_max > 0 && has_age(&backlog, WATCHED_FROM_MS) && !self.lanes.contains_key(&backlog.lane()) {
                new_max -= 1;
                self.lanes.insert(backlog.lane(), watch(inspection, backlog));
            }
            if has_age(&backlog, IDLE_MS) && !troubled.contains(&backlog.lane()) {
                old.push(backlog);
            }
            if visited >= VISITED_MAX || old.len() >= examined_max {
                self.last_lane = backlog.lane();
                break;
            }
        }

        for backlog in old.into_iter().filter(|backlog| has_age(backlog, IDLE_MS)) {
            let problem = match self.lanes.get_mut(&backlog.lane()) {
                Some(watched) => judge(inspection, backlog, watched, report.known),
                None => judge(inspection, backlog, &mut watch(inspection, backlog), report.known),
            };
            if problem.is_some_and(|problem| report.add(problem)) {
                self.troubled.insert(backlog.lane());
            }
        }
    }

    fn keys(&mut self, inspection: Inspection<'_>, report: &mut Report<'_>) {
        let Inspection { jobs, now_ms, .. } = inspection;
        let mut before = std::mem::take(&mut self.held);
        let held = jobs.held_by_keys().take(VISITED_MAX).filter(|(_, waiting)| *waiting >= HELD_JOBS_MIN);
        for (queue, waiting) in held.take(WATCHED_MAX) {
            let counts = jobs.queue_counts(queue);
            // The next job of a key starts when the one before has finished.
            let totals = Totals { started: counts.total() - counts.live(), ..Totals::default() };
            let sample = Sample { at_ms: now_ms, waiting, totals };
            let known = report.known.iter().find(|known| *queue == known.queue && Kind::of(known) == Kind::HeldByKeys);
            let new = || Watched {
                trend: Trend::new(sample, known.map_or(now_ms, |known| known.since_ms)),
                before: None,
                calm_until_ms: 0,
            };
            let mut watched = before.remove(queue).unwrap_or_else(new);
            watched.trend.add(sample);

            let recent = watched.trend.recent();
            let mut waited_ms = now_ms.saturating_sub(watched.trend.since_ms);
            let mut blocked_ms = 0;
            if recent.starts > 0.0 {
                waited_ms = waited_ms.min(waiting.saturating_mul(recent.ms_between_starts()));
            } else if counts.get(JobState::Running) == 0 && counts.get(JobState::Available) == waiting {
                blocked_ms = waited_ms;
            }
            let max_wait_ms = inspection.max_wait_ms(queue);
            let start_interval_ms = jobs.queue_limits(queue).rate_per_key.map_or(0, |rate| rate.period_ms);
            let blocked_ms = blocked_ms.saturating_sub(start_interval_ms);
            let problem = about(Kind::HeldByKeys, queue, "", format!("{waiting} jobs wait behind their ordering keys"));
            let is_known = known.is_some();
            if watched.is_late(Situation {
                now_ms,
                waited_ms,
                max_wait_ms,
                start_interval_ms,
                blocked_ms,
                rate_limit: None,
                is_known,
            }) {
                report.add(Problem {
                    since_ms: watched.trend.since_ms,
                    critical: Some(waited_ms >= max_wait_ms),
                    ..problem
                });
            }
            self.held.insert(queue.clone(), watched);
        }
    }
}

fn sample(inspection: Inspection<'_>, backlog: Backlog<'_>) -> Sample {
    let activity = inspection.jobs.activity(backlog.queue, backlog.handler());
    Sample {
        at_ms: inspection.now_ms,
        waiting: backlog.jobs,
        totals: activity.map(|activity| activity.totals).unwrap_or_default(),
    }
}

fn watch(inspection: Inspection<'_>, backlog: Backlog<'_>) -> Watched {
    let Inspection { jobs, now_ms, .. } = inspection;
    // In the middle of a backlog, the statistics no longer tell how it was before.
    let is_new = now_ms.saturating_sub(backlog.oldest_ms) < IDLE_MS;
    let mut handlers =
        if is_new { jobs.statistics(backlog.queue, now_ms, HANDLERS_MAX) } else { Vec::new() }.into_iter();
    let before =
        handlers.find(|figures| figures.handler == backlog.handler() && figures.completed > 0).map(|figures| {
            Baseline {
                per_second: 1000.0 * (figures.completed + figures.failed) as f64
                    / now_ms.saturating_sub(figures.since_ms).max(1) as f64,
                run_ms: figures.run_ms[0],
            }
        });
    // An old backlog that a new leader finds may be draining. After a restart, not even its last start is known.
    let moved_ms = inspection.last_start_ms(backlog.queue, backlog.handler()).unwrap_or(now_ms);
    let calm_until_ms = moved_ms.saturating_add(inspection.max_wait_ms(backlog.queue).min(CALM_MS_MIN * 2));
    Watched { trend: Trend::new(sample(inspection, backlog), backlog.oldest_ms), before, calm_until_ms }
}

fn judge(
    inspection: Inspection<'_>,
    backlog: Backlog<'_>,
    watched: &mut Watched,
    known: &[Problem],
) -> Option<Problem> {
    let Inspection { jobs, now_ms, .. } = inspection;
    let queue = backlog.queue;
    let labels = backlog.labels();
    let demand = Demand { queue, handler: backlog.handler(), labels: &labels, priority: backlog.priority };
    let obstacle = inspection.obstacle(demand, backlog.oldest_ms);
    let stalled_since_ms = backlog.oldest_ms.max(inspection.last_start_ms(queue, demand.handler).unwrap_or(0));
    let mut problem = describe(inspection, backlog, &obstacle);
    let mut situation = Situation {
        now_ms,
        waited_ms: now_ms.saturating_sub(backlog.oldest_ms),
        max_wait_ms: inspection.max_wait_ms(queue),
        start_interval_ms: jobs
            .activity(queue, demand.handler)
            .and_then(|activity| activity.longest_run_ms)
            .unwrap_or(0),
        blocked_ms: 0,
        rate_limit: None,
        is_known: report::contains(known, &problem),
    };
    let is_overdue = situation.waited_ms >= situation.max_wait_ms;
    problem.critical = Some(is_overdue);
    problem.since_ms = stalled_since_ms;
    let stalled_ms = now_ms.saturating_sub(stalled_since_ms);
    match &obstacle {
        Obstacle::Paused => return (stalled_ms >= situation.max_wait_ms / PAUSED_DIVISOR).then_some(problem),
        Obstacle::NoWorker { .. } | Obstacle::OtherQueues(_)
            if inspection.is_worker_expected(demand, backlog.oldest_ms) =>
        {
            // Only a restart can have made a lost worker look like one that has left.
            let was_lost = situation.is_known && !jobs.has_activity(queue) && situation.max_wait_ms < u64::MAX;
            return (stalled_ms >= situation.max_wait_ms || was_lost).then_some(problem);
        }
        Obstacle::NoWorker { .. } | Obstacle::OtherQueues(_) | Obstacle::QuietWorker(_) => return Some(problem),
        Obstacle::RateLimit(rate) => {
            situation.start_interval_ms = situation.start_interval_ms.max(rate.period_ms);
            situation.rate_limit = Some(1000.0 * f64::from(rate.jobs) / rate.period_ms as f64);
        }
        Obstacle::BusyWorkers { with: Some(_) } => situation.blocked_ms = stalled_ms,
        Obstacle::BusyWorkers { with: None } | Obstacle::RunningLimit(_) => {}
    }
    if !watched.is_late(situation) {
        return None;
    }
    problem.since_ms = watched.trend.since_ms;
    let recent = watched.trend.recent();
    if let Obstacle::BusyWorkers { with } = &obstacle
        && let Some(change) = watched.before.and_then(|before| what_changed(before, recent, with.as_deref()))
    {
        problem.detail = format!("{change} ({} waiting)", backlog.jobs);
    }
    let latest = watched.trend.latest();
    if latest.rise > 0.0 {
        problem.detail += &format!("; grows by {}", rate(latest.rise / latest.seconds));
    }
    Some(problem)
}

fn describe(inspection: Inspection<'_>, backlog: Backlog<'_>, obstacle: &Obstacle) -> Problem {
    let of_handler =
        |kind| about(kind, backlog.queue, backlog.handler(), format!("{obstacle} ({} waiting)", backlog.jobs));
    let available = inspection.jobs.queue_counts(backlog.queue).get(JobState::Available);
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
        Obstacle::NoWorker { .. } | Obstacle::OtherQueues(_) => of_handler(Kind::NoWorker),
        Obstacle::BusyWorkers { .. } => of_handler(Kind::Backlog),
    }
}

fn raising(fix: Fix, limit: u32, problem: Problem) -> Problem {
    Problem { fix: fix.into(), fix_jobs: limit.saturating_mul(2), ..problem }
}

/// Names the figure that has changed most. The jobs that run at a time are their rate times their run time.
fn what_changed(before: Baseline, now: Interval, other_queue: Option<&str>) -> Option<String> {
    let run_ms = now.mean_run_ms?;
    let arrivals = now.arrivals() / now.seconds;
    let starts = now.starts / now.seconds;
    let slowdown = run_ms.max(1) as f64 / before.run_ms.max(1) as f64;
    let fewer = match other_queue {
        Some(queue) => format!("its workers are busy with queue {queue}"),
        None => format!("fewer workers: they start {}, before {}", rate(starts), rate(before.per_second)),
    };
    let changes = [
        (slowdown, format!("runs take {}, before {}", span(run_ms), span(before.run_ms))),
        (
            arrivals / before.per_second,
            format!("more jobs arrive: {}, before {}", rate(arrivals), rate(before.per_second)),
        ),
        (before.per_second / (starts * slowdown), fewer),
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

fn full_queues(Inspection { jobs, .. }: Inspection<'_>) -> impl Iterator<Item = Problem> {
    jobs.limited_queues().filter_map(move |(queue, limits)| {
        let limit = limits.waiting?;
        let counts = jobs.queue_counts(queue);
        let is_full = counts.live() - counts.get(JobState::Running) >= u64::from(limit);
        is_full.then(|| {
            let detail = format!("submits are refused at the limit of {limit} waiting");
            raising(Fix::RaiseWaiting, limit, about(Kind::QueueFull, queue, "", detail))
        })
    })
}
