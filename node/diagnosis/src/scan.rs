//! Takes the samples for [`crate::queues`] from the jobs of a group, with bounded work.
//!
//! The replica waits meanwhile. So each step examines again what it has found before, and then only the next part of the backlogs and
//! of the running jobs.

use std::collections::{BTreeMap, BTreeSet};

use raftdeck_jobs::{Backlog, HistoryKind, Job, JobId, JobState, LaneId, Name};
use raftdeck_shared::wire::Problem;

use crate::{
    queues::{self, BacklogSample, RunSample},
    waiting::{Demand, IDLE_MS, Inspection, Obstacle},
};

/// The maximum of backlogs, and of running jobs, whose age one step reads.
const VISITED_MAX: usize = 5_000;

/// The maximum of old backlogs that one step examines, beside those that it has reported.
const EXAMINED_MAX: usize = 100;

/// Each examined backlog may take a pass over the registered workers. With many of them, a step examines fewer backlogs.
const WORKER_VISITS_MAX: usize = 20_000;

/// Fewer jobs behind the keys of a queue are normal.
const HELD_JOBS_MIN: u64 = 20;

/// The maximum of problems of a group with one cause, so that warnings cannot crowd out what is critical.
pub const REPORTED_MAX: usize = 25;

#[derive(Debug, Default)]
pub struct Scan {
    last_lane: LaneId,
    last_job: u64,
    troubled: BTreeSet<LaneId>,
    /// Of each throttled backlog, since it became old.
    trends: BTreeMap<LaneId, Trend>,
    stuck: Vec<JobId>,
    held: BTreeMap<Name, Held>,
}

/// The jobs of a queue that wait behind their keys.
#[derive(Clone, Copy, Debug)]
struct Held {
    since_ms: u64,
    /// Since they have waited for some time.
    trend: Trend,
    /// When their least number last fell, or a job of the queue was seen running.
    moved_ms: u64,
}

/// How the depth of a backlog has developed.
#[derive(Clone, Copy, Debug)]
struct Trend {
    least: u64,
    peak: u64,
    /// How often it has reached a new peak.
    rises: u32,
}

impl Trend {
    /// One burst on top of a backlog that drains is no growth.
    const RISES_MIN: u32 = 3;

    fn new(waiting: u64) -> Trend {
        Trend { least: waiting, peak: waiting, rises: 0 }
    }

    /// Adds a sample, and returns whether the backlog grows.
    fn add(&mut self, waiting: u64) -> bool {
        self.least = self.least.min(waiting);
        if waiting > self.peak {
            self.peak = waiting;
            self.rises += 1;
        }
        // The margin is for a backlog that only wavers.
        self.rises >= Trend::RISES_MIN && waiting > self.least + self.least / 4
    }
}

/// Adds a problem, unless it is known or there are enough with its cause.
fn report(problems: &mut Vec<Problem>, problem: Problem) -> bool {
    let mut alike = problems.iter().filter(|known| known.kind == problem.kind);
    let is_wanted = alike.clone().count() < REPORTED_MAX
        && !alike.any(|known| known.queue == problem.queue && known.handler == problem.handler);
    if is_wanted {
        problems.push(problem);
    }
    is_wanted
}

impl Scan {
    pub fn step(&mut self, inspection: Inspection<'_>) -> Vec<Problem> {
        let mut problems = self.backlogs(inspection);
        problems.extend(self.runs(inspection));
        problems.extend(self.keys(inspection));
        for problem in handlers(inspection) {
            report(&mut problems, problem);
        }
        problems.extend(full_queues(inspection).take(REPORTED_MAX));
        problems.extend(schedules(inspection).take(REPORTED_MAX));
        problems
    }

    fn backlogs(&mut self, inspection: Inspection<'_>) -> Vec<Problem> {
        let Inspection { jobs, now_ms, .. } = inspection;
        let is_old = |backlog: &Backlog<'_>| now_ms.saturating_sub(backlog.oldest_ms) >= IDLE_MS;
        self.trends.retain(|lane, _| jobs.backlog(lane).as_ref().is_some_and(is_old));

        let known = std::mem::take(&mut self.troubled);
        let mut old: Vec<Backlog<'_>> = known.iter().filter_map(|lane| jobs.backlog(lane)).filter(is_old).collect();
        let examined_max = old.len() + (WORKER_VISITS_MAX / jobs.workers().size_hint().0.max(1)).clamp(1, EXAMINED_MAX);
        let after = std::mem::take(&mut self.last_lane);
        for (visited, backlog) in (1..).zip(jobs.backlogs_after(&after)) {
            if is_old(&backlog) && !known.contains(&backlog.lane()) {
                old.push(backlog);
            }
            if visited >= VISITED_MAX || old.len() >= examined_max {
                self.last_lane = backlog.lane();
                break;
            }
        }

        let mut problems = Vec::new();
        for backlog in old {
            let sample = self.sample(inspection, backlog);
            let Some(problem) = queues::backlog(&sample, now_ms) else { continue };
            // A pause and a limit concern all handlers of the queue.
            let handler = if is_of_queue(&sample.obstacle) { "" } else { backlog.handler() };
            if report(&mut problems, about(backlog.queue, handler, problem)) {
                self.troubled.insert(backlog.lane());
            }
        }
        problems
    }

    /// These jobs are in no lane, so they are no part of any backlog.
    fn keys(&mut self, Inspection { jobs, now_ms, .. }: Inspection<'_>) -> Vec<Problem> {
        let before = std::mem::take(&mut self.held);
        let mut problems = Vec::new();
        for (queue, waiting) in jobs.held_by_keys().take(VISITED_MAX).filter(|(_, waiting)| *waiting >= HELD_JOBS_MIN) {
            let mut held = before.get(queue).copied().unwrap_or(Held {
                since_ms: now_ms,
                trend: Trend::new(waiting),
                moved_ms: now_ms,
            });
            if waiting < held.trend.least || jobs.queue_counts(queue).get(JobState::Running) > 0 {
                held.moved_ms = now_ms;
            }
            if now_ms.saturating_sub(held.since_ms) < IDLE_MS {
                held.trend = Trend::new(waiting);
            }
            let is_stuck = held.trend.add(waiting) || now_ms.saturating_sub(held.moved_ms) >= IDLE_MS;
            if let Some(problem) = queues::held_by_keys(waiting, held.since_ms, is_stuck, now_ms) {
                report(&mut problems, about(queue, "", problem));
            }
            self.held.insert(queue.clone(), held);
        }
        problems
    }

    fn sample(&mut self, inspection: Inspection<'_>, backlog: Backlog<'_>) -> BacklogSample {
        let labels = backlog.labels();
        let demand =
            Demand { queue: backlog.queue, handler: backlog.handler(), labels: &labels, priority: backlog.priority };
        let obstacle = inspection.obstacle(demand, backlog.oldest_ms);
        let mut waiting = backlog.jobs;
        let mut is_growing = false;
        if is_of_queue(&obstacle) {
            waiting = inspection.jobs.queue_counts(backlog.queue).get(JobState::Available);
            if let Some(trend) = self.trends.get_mut(&backlog.lane()) {
                is_growing = trend.add(waiting);
            } else if self.trends.len() < VISITED_MAX {
                self.trends.insert(backlog.lane(), Trend::new(waiting));
            }
        }
        let last_start_ms = last_start_ms(inspection, backlog.queue, backlog.handler());
        BacklogSample { obstacle, waiting, oldest_ms: backlog.oldest_ms, last_start_ms, is_growing }
    }

    fn runs(&mut self, inspection: Inspection<'_>) -> Vec<Problem> {
        let next: Vec<JobId> = inspection.jobs.begun_after(JobId(self.last_job)).take(VISITED_MAX).collect();
        self.last_job = next.get(VISITED_MAX - 1).map_or(0, |id| id.0);
        let mut problems: Vec<Problem> = Vec::new();
        for id in std::mem::take(&mut self.stuck).into_iter().chain(next) {
            let Some(job) = inspection.jobs.running(id) else { continue };
            let Some(sample) = run_sample(inspection, job) else { continue };
            if problems.iter().any(|known| job.queue == known.queue && job.handler == known.handler) {
                continue;
            }
            let Some(problem) = queues::stuck_job(&sample, inspection.now_ms) else { continue };
            problems.push(about(&job.queue, &job.handler, problem));
            self.stuck.push(id);
            if problems.len() == REPORTED_MAX {
                break;
            }
        }
        problems
    }
}

fn is_of_queue(obstacle: &Obstacle) -> bool {
    matches!(obstacle, Obstacle::Paused | Obstacle::RunningLimit(_) | Obstacle::RateLimit(_))
}

fn about(queue: &str, handler: &str, problem: Problem) -> Problem {
    Problem { queue: queue.to_owned(), handler: handler.to_owned(), ..problem }
}

fn last_start_ms(inspection: Inspection<'_>, queue: &str, handler: &str) -> u64 {
    let start = inspection.jobs.activity(queue, handler).and_then(|activity| activity.last_start.as_ref());
    start.map_or(0, |start| start.at_ms)
}

/// Returns `None` for a job that has only just started.
fn run_sample(inspection: Inspection<'_>, job: &Job) -> Option<RunSample> {
    let Inspection { jobs, now_ms, .. } = inspection;
    let lease = job.lease.as_ref()?;
    if now_ms.saturating_sub(lease.claimed_at_ms) < IDLE_MS {
        return None;
    }
    let cancel = job.history.last().filter(|event| event.what == HistoryKind::CancelRequested);
    let is_stalled = now_ms.saturating_sub(last_start_ms(inspection, &job.queue, &job.handler)) >= IDLE_MS;
    let has_backlog = jobs.queue_counts(&job.queue).get(JobState::Available) > 0 && !jobs.is_paused(&job.queue);
    Some(RunSample {
        job: job.id,
        worker: lease.worker.clone(),
        started_ms: lease.claimed_at_ms,
        cancelled_ms: cancel.map(|event| event.at_ms),
        has_timeout: job.timeout_ms.is_some(),
        longest_ms: jobs.activity(&job.queue, &job.handler).and_then(|activity| activity.longest_run_ms),
        blocks_others: is_stalled && has_backlog,
    })
}

fn handlers(Inspection { jobs, now_ms, .. }: Inspection<'_>) -> impl Iterator<Item = Problem> {
    jobs.activities_with_failures().flat_map(move |(queue, handler, activity)| {
        let counts = jobs.queue_counts(queue);
        let last_failed = activity.failures.and_then(|failures| jobs.job(failures.last_job));
        let has_retries = last_failed.is_some_and(|job| job.state == JobState::Retryable);
        let failed = counts.get(JobState::Discarded) + counts.get(JobState::Retryable);
        // `raftdeck load` mixes a few jobs of the built-in handler `fail` into its work.
        let is_intended = handler == "fail" && counts.get(JobState::Completed) > 2 * failed;
        let failing = if is_intended { None } else { queues::failing_handler(handler, activity, has_retries, now_ms) };
        let found = [failing, queues::lost_worker(activity, now_ms)];
        found.into_iter().flatten().map(move |problem| about(queue, handler, problem))
    })
}

fn schedules(Inspection { jobs, .. }: Inspection<'_>) -> impl Iterator<Item = Problem> {
    jobs.schedule_failures().filter_map(move |(name, failures)| {
        let (schedule, state) = jobs.schedule(name)?;
        // A schedule without a last job was removed and added again.
        if state.paused.is_some() || state.last_job.is_none() {
            return None;
        }
        let problem = Problem { schedule: name.to_owned(), ..queues::failing_schedule(failures)? };
        Some(about(&schedule.job.queue, &schedule.job.handler, problem))
    })
}

fn full_queues(Inspection { jobs, .. }: Inspection<'_>) -> impl Iterator<Item = Problem> {
    jobs.limited_queues().filter_map(move |(queue, limits)| {
        let limit = limits.waiting?;
        let counts = jobs.queue_counts(queue);
        Some(about(queue, "", queues::full_queue(counts.live() - counts.get(JobState::Running), limit)?))
    })
}
