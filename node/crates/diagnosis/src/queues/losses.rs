//! Detects lost work: more discards than a queue tolerates, a discarded run of a schedule, or attempts that are wasted
//! on workers that keep dying or fail every job. A *flow* is the jobs of one queue and handler.

use std::collections::BTreeMap;

use raftdeck_jobs::{Activity, DiscardReason, Discards, FlowId, JobId, Jobs};
use raftdeck_shared::wire::Problem;
use raftdeck_types::{LogTime, Millis};

use super::{cause, flow_of};
use crate::{kind::Kind, waiting::Inspection};

/// Discards are critical if they affect at least one in this many jobs.
const CRITICAL_ONE_IN: u64 = 100;

/// How long we keep reporting a loss if we cannot tell how often it recurs.
const LOSS_REPORTED_FOR_MS: Millis = Millis(120_000);

#[derive(Debug, Default)]
pub(super) struct LossDetector {
    /// The problems that were reported before this node began its scan as leader. `None` before the first step.
    inherited: Option<Vec<Inherited>>,
}

/// The losses found by one step of the scan.
pub(super) struct LossProblems {
    pub(super) by_flow: BTreeMap<FlowId, Problem>,
    /// If several schedules of one flow are failing, the problems of all but the first. Each schedule is reported until
    /// it next succeeds.
    pub(super) extra_schedules: Vec<Problem>,
}

impl LossDetector {
    /// Finds the current losses. `known` has the problems reported so far.
    pub(super) fn examine(&mut self, inspection: Inspection<'_>, known: &[Problem]) -> LossProblems {
        let mut found = BTreeMap::new();
        for (flow, activity) in inspection.jobs.activities() {
            let problem = discards(inspection, &flow, activity)
                .or_else(|| lost_workers(inspection, &flow, activity))
                .or_else(|| cause::failing_worker(inspection, &flow, activity));
            found.extend(problem.map(|problem| (flow, problem)));
        }
        let mut schedules = Vec::from_iter(lost_runs(inspection.jobs));

        // Keep the inherited problems that no rule has found again, unless there is evidence that they have ended.
        let known = known.iter().map(|problem| Inherited::new(inspection, problem));
        let inherited = self.inherited.get_or_insert_with(|| known.collect());
        let is_found = |old: &Problem| match Kind::of(old) {
            Kind::ScheduleFailing => schedules.iter().any(|new| new.schedule == old.schedule),
            _ => found.contains_key(&flow_of(old)),
        };
        inherited.retain(|old| !is_found(&old.problem) && old.is_still_open(inspection));
        for Inherited { problem, .. } in inherited {
            if Kind::of(problem) == Kind::ScheduleFailing {
                schedules.push(problem.clone());
            } else {
                found.insert(flow_of(problem), problem.clone());
            }
        }

        // A failing schedule replaces its flow's other problem, but keeps that problem's severity.
        let mut extra_schedules = Vec::new();
        for mut problem in schedules {
            let flow = flow_of(&problem);
            let other = found.get(&flow);
            problem.critical = other.map_or(problem.critical.or(Some(false)), |other| other.critical);
            if other.is_some_and(|other| Kind::of(other) == Kind::ScheduleFailing) {
                extra_schedules.push(problem);
            } else {
                found.insert(flow, problem);
            }
        }
        LossProblems { by_flow: found, extra_schedules }
    }
}

/// Reports a flow that is discarding more jobs than its queue tolerates.
fn discards(inspection: Inspection<'_>, flow: &FlowId, activity: &Activity) -> Option<Problem> {
    let is_ongoing = |discards: &&Discards| !discards.series.is_over(activity.completed, inspection.now);
    let Discards { series, reason, .. } = activity.losses.excessive_discards().find(is_ongoing)?;
    let finished = series.count + series.completed_meanwhile();
    let describe_discards = |one: &str, many: &str| {
        let detail = match series.count {
            1 => format!("job {} of {} {one}", series.last_job, flow.handler),
            count => format!("{count} of {finished} jobs of {} {many}", flow.handler),
        };
        cause::flow_problem(Kind::JobsDiscarded, flow, detail)
    };
    let problem = if *reason == DiscardReason::Expired {
        describe_discards("expired before it ran", "expired before they ran")
    } else {
        cause::failures(inspection, flow, activity)
            .unwrap_or_else(|| describe_discards("was discarded", "were discarded"))
    };
    // Include earlier completions. Otherwise a single loss after many successes would count as 100 %.
    let completed_before = series.completed_before().min(CRITICAL_ONE_IN);
    Some(Problem {
        critical: Some(series.count * CRITICAL_ONE_IN >= finished + completed_before),
        since_ms: series.first_ms.0,
        last_ms: series.last_ms.0,
        job: series.last_job.0,
        ..problem
    })
}

/// Reports workers that are lost repeatedly. Losing one is harmless unless its retried jobs become late.
fn lost_workers(inspection: Inspection<'_>, flow: &FlowId, activity: &Activity) -> Option<Problem> {
    let series = activity.losses.workers.as_ref().filter(|series| series.count > 1)?;
    if inspection.age_ms(series.last_ms) >= LOSS_REPORTED_FOR_MS.max(3 * series.mean_interval_ms()) {
        return None;
    }
    let job = inspection.jobs.job(series.last_job).filter(|job| !job.state.is_final());
    let worker = series.worker.as_deref().unwrap_or_default();
    let problem = job.and_then(|job| cause::poison_job(&job)).unwrap_or_else(|| {
        let detail = format!("workers keep getting lost: {} times, last {worker}", series.count);
        Problem {
            worker: worker.to_owned(),
            last_ms: series.last_ms.0,
            ..cause::flow_problem(Kind::WorkerLost, flow, detail)
        }
    });
    Some(Problem { since_ms: series.first_ms.0, critical: Some(false), ..problem })
}

/// Returns whether a schedule is unpaused and has run. A schedule without a last job was removed and added again.
fn is_active(jobs: &Jobs, schedule: &str) -> bool {
    jobs.schedule(schedule).is_some_and(|(_, state)| state.paused.is_none() && state.last_job.is_some())
}

/// Reports failing schedules. One discarded job is enough unless the queue tolerates discards, because a schedule may
/// only run once a month.
fn lost_runs(jobs: &Jobs) -> impl Iterator<Item = Problem> {
    jobs.lost_runs().filter(|(name, _)| is_active(jobs, name)).filter_map(move |(name, lost)| {
        let (schedule, _) = jobs.schedule(name)?;
        let flow = FlowId { queue: schedule.job.queue.clone(), handler: schedule.job.handler.clone() };
        let tolerates_none = jobs.queue_limits(&flow.queue).max_discarded_ppm.unwrap_or(0) == 0;
        tolerates_none
            .then(|| Problem { since_ms: lost.first_ms.0, ..cause::failing_schedule(&flow, name, lost.last_job.0) })
    })
}

/// A problem from before this scan started. A replica that has restarted has no statistics on the underlying losses, so
/// we keep the problem until a rule finds it again or there is evidence that it has ended.
#[derive(Debug)]
struct Inherited {
    problem: Problem,
    at_ms: LogTime,
}

impl Inherited {
    fn new(Inspection { now, .. }: Inspection<'_>, problem: &Problem) -> Inherited {
        Inherited { problem: Problem { node: 0, ..problem.clone() }, at_ms: now }
    }

    /// Returns whether the problem should stay open, because we have no evidence that it has ended.
    fn is_still_open(&self, inspection: Inspection<'_>) -> bool {
        let jobs = inspection.jobs;
        let Problem { queue, handler, schedule, job, last_ms, .. } = &self.problem;
        let age_ms = inspection.age_ms(self.at_ms);
        let completed = jobs.activity(queue, handler).map_or(0, |activity| activity.completed);
        match Kind::of(&self.problem) {
            Kind::ScheduleFailing => is_active(jobs, schedule) && !jobs.has_schedule_completed(schedule),
            // A problem without `last_ms` is about late work, which we can detect again from the jobs themselves.
            _ if *last_ms == 0 || jobs.is_dismissed(queue, JobId(*job), LogTime(*last_ms)) => false,
            Kind::HandlerFailing | Kind::JobsDiscarded => {
                completed == 0 || (completed < super::SIGNIFICANT_COUNT && age_ms < LOSS_REPORTED_FOR_MS)
            }
            kind => kind.is_job_problem() && age_ms < LOSS_REPORTED_FOR_MS,
        }
    }
}
