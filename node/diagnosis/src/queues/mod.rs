//! Does the work of a group get done? A *flow*, the jobs of one queue and handler, has one problem at most, unless
//! several of its schedules fail.
//!
//! `work` measures what is due and unfinished, `lateness` judges that, and `losses` judges what was discarded. `cause` only explains.
//!
//! The replica waits meanwhile. So each step examines the flows that it watches, and then looks for further ones only in the next part
//! of the jobs. A known problem ends only on evidence that it has, so a new leader or a restart clears none.

mod cause;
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

pub use self::report::REPORTED_MAX;
use self::{
    cause::{Baseline, Cause},
    keys::HeldJobs,
    lateness::{Situation, Watch},
    losses::Losses,
    report::{Report, VISITED_MAX, about},
    runs::{Runs, StuckRuns},
    work::{BACKLOG_FROM_MS, DueWork},
};
use crate::{
    Kind, Severity,
    waiting::{IDLE_MS, Inspection},
};

/// Fewer jobs or attempts may be chance.
const SEVERAL: u64 = 5;

/// A queue that was full counts as such down to this part of its limit.
const STAYS_FULL_PERCENT: u64 = 75;

/// The maximum of flows that have a trend.
const WATCHED_MAX: usize = 1_000;

/// The maximum of flows that one step judges, beside those that are late already.
const JUDGED_MAX: usize = 100;

/// Each judged flow may take a pass over the registered workers. With many of them, a step judges fewer flows.
const WORKER_VISITS_MAX: usize = 20_000;

/// A node begins a new one whenever it becomes the leader.
#[derive(Debug, Default)]
pub struct Scan {
    flows: BTreeMap<FlowId, Flow>,
    late: BTreeSet<FlowId>,
    /// Where the search for flows goes on.
    last_lane: LaneId,
    last_with_setbacks: FlowId,
    has_begun: bool,
    held: HeldJobs,
    runs: Runs,
    losses: Losses,
}

#[derive(Debug)]
struct Flow {
    watch: Watch,
    before: Option<Baseline>,
}

impl Scan {
    /// `known` has the problems of this group's jobs so far.
    pub fn step(&mut self, inspection: Inspection<'_>, known: &[Problem]) -> Vec<Problem> {
        if !std::mem::replace(&mut self.has_begun, true) {
            self.late.extend(known.iter().filter(|problem| Kind::of(problem).is_of_work()).map(flow_of));
        }
        let stuck = self.runs.stuck(inspection, known);
        self.flows.retain(|id, flow| flow.follow(&DueWork::of(inspection, id, &stuck)));
        let mut found = self.find_flows(inspection, &stuck);
        let was_late = std::mem::take(&mut self.late);
        found.retain(|id| !was_late.contains(id));

        let mut lost = self.losses.examine(inspection, known);
        let mut report = Report::default();
        for id in was_late.iter().chain(&found).filter(|id| !is_meant_to_fail(inspection.jobs, id)) {
            let work = DueWork::of(inspection, id, &stuck);
            let problem = match self.flows.get_mut(id) {
                Some(flow) => flow.judge(&work, was_late.contains(id), known),
                None => Flow::of(&work).judge(&work, was_late.contains(id), known),
            };
            if problem.is_some_and(|late| report.add(with_loss(late, lost.of_flows.remove(id)))) {
                self.late.insert(id.clone());
            }
        }
        let losses = lost.of_flows.into_values().chain(lost.of_further_schedules);
        let losses = losses.filter(|problem| !is_meant_to_fail(inspection.jobs, &flow_of(problem)));
        for problem in losses.chain(self.held.examine(inspection, known)).chain(full_queues(inspection.jobs, known)) {
            report.add(problem);
        }
        report.found
    }

    /// Whether the next steps may need [`Inspection::elsewhere`].
    pub fn needs_other_groups(&self) -> bool {
        !self.flows.is_empty() || !self.runs.is_empty()
    }

    /// Begins to watch the next flows that have due work, and returns those that are old enough to be judged.
    fn find_flows(&mut self, inspection: Inspection<'_>, stuck: &StuckRuns<'_>) -> BTreeSet<FlowId> {
        let jobs = inspection.jobs;
        let judged_max = (WORKER_VISITS_MAX / jobs.workers().size_hint().0.max(1)).clamp(1, JUDGED_MAX);
        let mut judged = BTreeSet::new();
        let mut young = Vec::new();
        let after = std::mem::take(&mut self.last_lane);
        for (visited, backlog) in (1..).zip(jobs.backlogs_after(&after)) {
            let age_ms = inspection.age_ms(backlog.oldest_ms);
            if age_ms >= IDLE_MS {
                judged.insert(backlog.flow());
            } else if age_ms >= BACKLOG_FROM_MS && young.len() < JUDGED_MAX && !self.flows.contains_key(&backlog.flow())
            {
                young.push(backlog.flow());
            }
            if visited >= VISITED_MAX || judged.len() >= judged_max {
                self.last_lane = backlog.lane();
                break;
            }
        }
        let next = Vec::from_iter(jobs.flows_with_setbacks_after(&self.last_with_setbacks).take(judged_max).cloned());
        self.last_with_setbacks = next.get(judged_max - 1).cloned().unwrap_or_default();
        judged.extend(next);
        judged.extend(stuck.keys().take(judged_max).cloned());

        for id in judged.iter().chain(&young) {
            if self.flows.len() < WATCHED_MAX && !self.flows.contains_key(id) {
                self.flows.insert(id.clone(), Flow::of(&DueWork::of(inspection, id, stuck)));
            }
        }
        judged
    }
}

impl Flow {
    fn of(work: &DueWork<'_>) -> Flow {
        Flow { watch: Watch::of(work), before: Baseline::of(work) }
    }

    /// Adds a sample. Returns whether the flow still needs to be watched.
    fn follow(&mut self, work: &DueWork<'_>) -> bool {
        self.watch.trend.add(work.sample());
        if work.backlog_age_ms() >= BACKLOG_FROM_MS {
            return true;
        }
        // A flow may always have a few retries. Its backlog has then not begun with them.
        self.watch.trend.since_ms = work.inspection.now_ms;
        work.setbacks.is_some() || !work.stuck.is_empty()
    }

    fn judge(&mut self, work: &DueWork<'_>, was_late: bool, known: &[Problem]) -> Option<Problem> {
        if work.backlog_age_ms() < BACKLOG_FROM_MS {
            self.before = Baseline::of(work);
        }
        let cause = Cause::of(work)?;
        let problem = cause.describe(work, &self.watch.trend, self.before);
        // What was late only for a moment has not been reported. A pause or a limit is reported for the whole queue.
        let is_reported = known.iter().any(|known| {
            Kind::of(known).is_of_work()
                && known.queue == work.flow.queue
                && (known.handler.is_empty() || known.handler == work.flow.handler)
        });
        let is_known = is_reported && (was_late || problem.handler.is_empty());
        let severity = self.watch.judge(Situation::of(work, &cause, is_known))?;
        if Kind::of(&problem) != Kind::Backlog {
            // The backlog that remains after this has not come from slower runs or more arrivals.
            self.before = None;
        }
        Some(Problem { critical: Some(severity == Severity::Critical), ..problem })
    }
}

fn flow_of(problem: &Problem) -> FlowId {
    FlowId { queue: problem.queue.as_str().into(), handler: problem.handler.as_str().into() }
}

/// Makes one problem of a flow that is late, and may also lose work.
fn with_loss(late: Problem, loss: Option<Problem>) -> Problem {
    let Some(loss) = loss else { return late };
    let critical = late.critical.max(loss.critical);
    let since_ms = late.since_ms.min(loss.since_ms);
    // Busy workers explain less than any loss, and a worker that keeps crashing is often absent.
    let explains_better = matches!(
        (Kind::of(&late), Kind::of(&loss)),
        (Kind::Backlog, _) | (Kind::NoWorker | Kind::WorkerLost, Kind::WorkerLost | Kind::PoisonJob)
    );
    Problem { critical, since_ms, last_ms: 0, ..if explains_better { loss } else { late } }
}

/// `raftdeck load` mixes a few jobs of the built-in handler `fail` into its work.
fn is_meant_to_fail(jobs: &Jobs, flow: &FlowId) -> bool {
    let counts = jobs.queue_counts(&flow.queue);
    let failed = counts.get(JobState::Discarded) + counts.get(JobState::Retryable);
    flow.handler == "fail" && counts.get(JobState::Completed) > 2 * failed
}

fn full_queues(jobs: &Jobs, known: &[Problem]) -> impl Iterator<Item = Problem> {
    jobs.limited_queues().filter_map(move |(queue, limits)| {
        let limit = limits.waiting?;
        // Each claim makes room for a moment.
        let was_full = known.iter().any(|known| known.queue == queue && Kind::of(known) == Kind::QueueFull);
        let percent = if was_full { STAYS_FULL_PERCENT } else { 100 };
        (100 * jobs.queue_counts(queue).waiting() >= percent * u64::from(limit)).then(|| {
            let detail = format!("submits are refused at the limit of {limit} waiting");
            cause::raising(Fix::RaiseWaiting, limit, about(Kind::QueueFull, queue, "", detail))
        })
    })
}
