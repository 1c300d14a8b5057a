//! Checks whether a group's work is getting done. A *flow* is the jobs of one queue and handler. Each flow has at most
//! one problem, unless several of its schedules are failing.
//!
//! `work` measures the jobs that are due but unfinished, and `lateness` decides whether they are late. `losses` checks
//! discarded jobs. `cause` only provides explanations.
//!
//! The replica is blocked while we scan, so the scan is incremental. Each step examines the flows that we already
//! watch, and searches only the next slice of jobs for new ones. A known problem only ends on evidence that it is over,
//! so neither a new leader nor a restart clears it.

pub(crate) mod cause;
mod keys;
mod lateness;
mod losses;
mod report;
mod runs;
mod trend;
mod work;

use std::collections::{BTreeMap, BTreeSet};

use raftdeck_jobs::{FlowId, JobState, Jobs, LaneId};
use raftdeck_shared::wire::{Problem, problem::Fix};
use raftdeck_types::LogTime;

pub use self::report::REPORTED_MAX;
use self::{
    cause::Cause,
    keys::HeldJobs,
    lateness::{LatenessInput, LatenessTracker},
    losses::LossDetector,
    report::{Report, VISITED_MAX, queue_problem},
    runs::{LongRuns, RunScanner},
    work::{BACKLOG_FROM_MS, DueWork},
};
use crate::{
    Kind, Severity,
    waiting::{IDLE_MS, Inspection, Obstacle},
};

/// The minimum number of jobs or attempts that we consider significant rather than chance.
const SIGNIFICANT_COUNT: u64 = 5;

/// A full queue keeps counting as full until it drops below this percentage of its limit.
const STAYS_FULL_PERCENT: u64 = 75;

/// Maximum number of flows whose trend we track.
const WATCHED_MAX: usize = 1_000;

/// Maximum number of flows that one step evaluates, in addition to those that are already late.
const EVALUATED_MAX: usize = 100;

/// Evaluating a flow may scan all registered workers. With many workers, we evaluate fewer flows to keep this budget.
const WORKER_VISITS_MAX: usize = 20_000;

/// The state of the incremental scan. A node starts a new scan whenever it becomes the leader.
#[derive(Debug, Default)]
pub struct Scan {
    /// The flows whose trend we track.
    flows: BTreeMap<FlowId, Flow>,
    /// The flows that were late in the last step.
    late: BTreeSet<FlowId>,
    /// Where the search for backlogs resumes.
    last_lane: LaneId,
    /// Where the search for flows with setbacks (failed, snoozed or lost attempts) resumes.
    last_with_setbacks: FlowId,
    has_started: bool,
    held: HeldJobs,
    runs: RunScanner,
    losses: LossDetector,
}

#[derive(Debug)]
struct Flow {
    tracker: LatenessTracker,
    /// The limit that the queue recently reached. A throttled queue briefly has room after each job, so we keep this.
    limit: Option<Obstacle>,
    /// When a queue or key limit last held the jobs back.
    limited_ms: LogTime,
}

impl Scan {
    /// Runs one step of the scan and returns the current problems. `known` has the group's job problems so far.
    pub fn step(&mut self, inspection: Inspection<'_>, known: &[Problem]) -> Vec<Problem> {
        // On the first step, treat the flows that already have problems as late, to evaluate them right away.
        if !self.has_started {
            self.has_started = true;
            self.late.extend(known.iter().filter(|problem| Kind::of(problem).is_job_problem()).map(flow_of));
        }
        let runs = self.runs.find_long(inspection, known);
        self.flows.retain(|id, flow| flow.add_sample(&DueWork::measure(inspection, id, &runs)));
        let mut found = self.find_flows(inspection, &runs);
        let was_late = std::mem::take(&mut self.late);
        found.retain(|id| !was_late.contains(id));

        // Evaluate the flows that were late or were just found. Merge a late flow's losses into its problem.
        let mut loss_problems = self.losses.examine(inspection, known);
        let mut report = Report::default();
        for id in was_late.iter().chain(&found) {
            let work = DueWork::measure(inspection, id, &runs);
            let problem = match self.flows.get_mut(id) {
                Some(flow) => flow.evaluate(work, was_late.contains(id), known),
                None => Flow::new(&work).evaluate(work, was_late.contains(id), known),
            };
            let Some(late) = problem else { continue };
            let was_added = report.add(with_loss(late, loss_problems.by_flow.remove(id)));
            if was_added {
                self.late.insert(id.clone());
            }
        }
        let losses = loss_problems.by_flow.into_values().chain(loss_problems.extra_schedules);
        // Jobs also pile up behind their keys when the jobs ahead are late. Only report that separately if it is worse.
        let mut held = self.held.examine(inspection, known);
        held.retain(|held| !report.found.iter().any(|late| late.queue == held.queue && late.critical >= held.critical));
        for problem in losses.chain(held).chain(full_queues(inspection.jobs, known)) {
            report.add(problem);
        }
        report.found
    }

    /// Returns whether the next steps may need [`Inspection::elsewhere`].
    pub fn needs_other_groups(&self) -> bool {
        !self.flows.is_empty()
    }

    /// Starts watching the next flows that have due work, and returns those whose work is old enough to evaluate.
    fn find_flows(&mut self, inspection: Inspection<'_>, runs: &LongRuns<'_>) -> BTreeSet<FlowId> {
        let jobs = inspection.jobs;
        let evaluated_max = (WORKER_VISITS_MAX / jobs.workers().size_hint().0.max(1)).clamp(1, EVALUATED_MAX);
        let mut to_evaluate = BTreeSet::new();
        let mut young = Vec::new();
        // Search the next backlogs. Old ones are evaluated now. For young ones we only start tracking the trend.
        let after = std::mem::take(&mut self.last_lane);
        for (visited, backlog) in (1..).zip(jobs.backlogs_after(&after)) {
            let age_ms = inspection.age_ms(backlog.oldest_ms);
            if age_ms >= IDLE_MS {
                to_evaluate.insert(backlog.flow());
            } else if age_ms >= BACKLOG_FROM_MS
                && young.len() < EVALUATED_MAX
                && !self.flows.contains_key(&backlog.flow())
            {
                young.push(backlog.flow());
            }
            if visited >= VISITED_MAX || to_evaluate.len() >= evaluated_max {
                self.last_lane = backlog.lane();
                break;
            }
        }
        // Add the next flows with setbacks, and those with long runs. At the end of the list, the search starts over.
        let next =
            Vec::from_iter(jobs.flows_with_setbacks_after(&self.last_with_setbacks).take(evaluated_max).cloned());
        self.last_with_setbacks = next.get(evaluated_max - 1).cloned().unwrap_or_default();
        to_evaluate.extend(next);
        to_evaluate.extend(runs.keys().take(evaluated_max).cloned());

        for id in to_evaluate.iter().chain(&young) {
            if self.flows.len() < WATCHED_MAX && !self.flows.contains_key(id) {
                self.flows.insert(id.clone(), Flow::new(&DueWork::measure(inspection, id, runs)));
            }
        }
        to_evaluate
    }
}

impl Flow {
    fn new(work: &DueWork<'_>) -> Flow {
        // A restart forgets the last start, so we don't know how long these jobs have been stalled.
        let was_served = work.inspection.jobs.queue_counts(&work.flow.queue).get(JobState::Completed) > 0;
        let is_last_start_unknown = was_served && !work.inspection.jobs.has_activity(&work.flow.queue);
        let limited_ms = if work.has_key_rate() || is_last_start_unknown { work.inspection.now } else { LogTime::ZERO };
        Flow { tracker: LatenessTracker::new(work), limit: None, limited_ms }
    }

    /// Adds a sample. Returns whether the flow still needs to be watched.
    fn add_sample(&mut self, work: &DueWork<'_>) -> bool {
        self.tracker.trend.add(work.sample());
        let inspection = work.inspection;
        if let Some(limit) = inspection.reached_limit(&work.flow.queue) {
            self.limit = Some(limit);
            self.limited_ms = inspection.now;
        } else if inspection.age_ms(self.limited_ms) >= IDLE_MS {
            self.limit = None;
        }
        // With a per-key rate limit, the limit is the bottleneck as long as recent completions cover the waiting jobs.
        if work.has_key_rate() && work.waiting() as f64 <= self.tracker.trend.latest().completions {
            self.limited_ms = inspection.now;
        }
        if work.backlog_age_ms() >= BACKLOG_FROM_MS {
            return true;
        }
        // There is no backlog yet. Reset its start time, since a flow may have a few retries at all times.
        self.tracker.trend.since_ms = inspection.now;
        work.setbacks.is_some() || !work.runs.is_empty()
    }

    /// Returns the flow's problem if its work is late.
    fn evaluate(&mut self, work: DueWork<'_>, was_late: bool, known: &[Problem]) -> Option<Problem> {
        let work = &DueWork { limited_ms: self.limited_ms, was_late, ..work };
        let cause = Cause::find(work, self.limit.as_ref())?;
        if work.has_key_rate() && matches!(cause, Cause::Waiting(..)) {
            self.tracker.drained_ms = self.tracker.drained_ms.max(self.limited_ms);
        }
        let problem = cause.describe(work, &self.tracker.trend);
        // Check whether this continues a reported problem. A pause or limit is reported for the whole queue, and a flow
        // that was only briefly late has not been reported.
        let is_reported = known
            .iter()
            .filter(|known| Kind::of(known).is_job_problem() && known.queue == work.flow.queue)
            .any(|known| {
                let is_same_flow = known.handler.is_empty() || known.handler == work.flow.handler;
                let is_ongoing = was_late || problem.handler.is_empty();
                // A backlog that drains at its rate limit is normal, so don't treat it as the tail of an outage.
                let is_normal = cause.rate_limit().is_some() && Kind::of(known) != Kind::Throttled;
                is_same_flow && is_ongoing && !is_normal
            });
        let severity = self.tracker.evaluate(LatenessInput::new(work, &cause, &self.tracker.trend, is_reported))?;
        Some(Problem { critical: Some(severity == Severity::Critical), ..problem })
    }
}

fn flow_of(problem: &Problem) -> FlowId {
    FlowId { queue: problem.queue.as_str().into(), handler: problem.handler.as_str().into() }
}

fn with_loss(late: Problem, loss: Option<Problem>) -> Problem {
    let Some(loss) = loss else { return late };
    let critical = late.critical.max(loss.critical);
    let since_ms = late.since_ms.min(loss.since_ms);
    // Any loss is a better explanation than busy workers or limits. Crashes also explain a missing worker.
    let explains_better = matches!(
        (Kind::of(&late), Kind::of(&loss)),
        (Kind::Backlog | Kind::Throttled, _) | (Kind::NoWorker | Kind::WorkerLost, Kind::WorkerLost | Kind::PoisonJob)
    );
    Problem { critical, since_ms, ..if explains_better { loss } else { late } }
}

fn full_queues(jobs: &Jobs, known: &[Problem]) -> impl Iterator<Item = Problem> {
    jobs.limited_queues().filter_map(move |(queue, limits)| {
        let limit = limits.waiting?;
        // Use a lower threshold for a queue that was full, because each claim briefly makes room.
        let was_full = known.iter().any(|known| known.queue == queue && Kind::of(known) == Kind::QueueFull);
        let percent = if was_full { STAYS_FULL_PERCENT } else { 100 };
        (100 * jobs.queue_counts(queue).waiting() >= percent * u64::from(limit)).then(|| {
            let detail = format!("submits are refused at the limit of {limit} waiting");
            cause::with_doubled_limit(Fix::RaiseWaiting, limit, queue_problem(Kind::QueueFull, queue, "", detail))
        })
    })
}
