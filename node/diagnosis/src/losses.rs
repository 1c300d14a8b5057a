//! Is work being lost? Each rule names what the attempts or jobs that did not complete have in common.

use raftdeck_jobs::{Activity, JobId, JobState, Jobs, Presence, Series};
use raftdeck_shared::wire::{Problem, problem::Fix};

use crate::{
    kind::Kind,
    report::{self, Report, about},
    waiting::Inspection,
};

const FAILURES_MIN: u32 = 8;

/// So many completed attempts in a row show that a handler works, and as many failed ones without any other that it does not.
const PROOF_ATTEMPTS: u32 = 5;

/// A worker fails if so many of its attempts in a row have, while others complete theirs.
const WORKER_FAILURES_MIN: u64 = 10;

/// Fewer lost workers may be chance, so the job is only named for a while.
const POISON_CERTAIN_FROM: u32 = 3;

/// Discards are critical from one in so many jobs on.
const CRITICAL_ONE_IN: u64 = 100;

/// How long a failure counts if no job waits for a retry.
const FAILURE_COUNTS_MS: u64 = 3_600_000;
const LOSS_COUNTS_MS: u64 = 120_000;

/// How long a lost worker counts if others carry on.
const COVERED_LOSS_COUNTS_MS: u64 = 20_000;
const SCHEDULE_FAILURES_MIN: u64 = 3;

#[derive(Debug, Default)]
pub(crate) struct Losses {
    /// `None` before the first step.
    inherited: Option<Vec<Inherited>>,
}

impl Losses {
    pub(crate) fn examine(&mut self, inspection: Inspection<'_>, report: &mut Report<'_>) {
        let Inspection { jobs, now_ms, .. } = inspection;
        for (queue, handler, activity) in jobs.activities_with_failures() {
            let flow = Flow { jobs, now_ms, queue, handler, activity };
            let mut found = vec![flow.poison_job(), flow.lost_worker()];
            if !flow.is_intended() {
                found.extend([flow.failing_handler(), flow.discards()]);
                found.extend(activity.losses.suspects().map(|series| flow.failing_worker(series)));
            }
            for problem in found.into_iter().flatten() {
                report.add(problem);
            }
        }
        for problem in failing_schedules(jobs) {
            report.add(problem);
        }

        let known = report.known.iter().map(|problem| Inherited::of(inspection, problem));
        let inherited = self.inherited.get_or_insert_with(|| known.collect());
        inherited.retain(|old| !report::contains(&report.found, &old.problem) && old.lasts(inspection));
        for old in inherited {
            report.add(old.problem.clone());
        }
    }
}

/// The jobs of one queue and handler.
struct Flow<'a> {
    jobs: &'a Jobs,
    now_ms: u64,
    queue: &'a str,
    handler: &'a str,
    activity: &'a Activity,
}

impl Flow<'_> {
    fn problem(&self, kind: Kind, since_ms: u64, detail: String) -> Problem {
        Problem { since_ms, ..about(kind, self.queue, self.handler, detail) }
    }

    fn of_series(&self, kind: Kind, series: &Series, detail: String) -> Problem {
        Problem { last_ms: series.last_ms, job: series.last_job.0, ..self.problem(kind, series.first_ms, detail) }
    }

    /// `raftdeck load` mixes a few jobs of the built-in handler `fail` into its work.
    fn is_intended(&self) -> bool {
        let counts = self.jobs.queue_counts(self.queue);
        let failed = counts.get(JobState::Discarded) + counts.get(JobState::Retryable);
        self.handler == "fail" && counts.get(JobState::Completed) > 2 * failed
    }

    fn failing_handler(&self) -> Option<Problem> {
        let outcomes = self.activity.outcomes;
        let failed = outcomes.failed();
        let attempts = outcomes.attempts();
        // Jobs that complete after a few retries are not lost.
        let is_harmful = self.activity.losses.discards.is_some() || 10 * failed > 9 * attempts;
        let mostly_fails = is_harmful
            && failed >= FAILURES_MIN
            && 2 * failed > attempts
            && outcomes.successes_in_a_row() < PROOF_ATTEMPTS;
        let always_fails = failed >= PROOF_ATTEMPTS && failed == attempts;
        let failures = self.activity.failures?;
        let is_recent =
            is_live(self.jobs, failures.last_job) || self.now_ms.saturating_sub(failures.last_ms) < FAILURE_COUNTS_MS;
        ((mostly_fails || always_fails) && is_recent).then(|| {
            let detail = format!("{} fails: {failed} of the last {attempts} attempts", self.handler);
            Problem { job: failures.last_job.0, ..self.problem(Kind::HandlerFailing, failures.first_ms, detail) }
        })
    }

    fn discards(&self) -> Option<Problem> {
        let losses = &self.activity.losses;
        let series = losses.discards.as_ref().filter(|series| series.is_steady(self.now_ms))?;
        let all = series.count + series.completed_meanwhile();
        let how = match &series.worker {
            _ if losses.has_expired => "expired before they ran".to_owned(),
            Some(worker) => format!("were discarded, all on {worker}"),
            None => "were discarded".to_owned(),
        };
        let detail = format!("{} of {all} jobs of {} {how}", series.count, self.handler);
        Some(Problem {
            critical: Some(series.count * CRITICAL_ONE_IN >= all),
            ..self.of_series(Kind::JobsDiscarded, series, detail)
        })
    }

    fn failing_worker(&self, series: &Series) -> Option<Problem> {
        let worker = series.worker.as_ref()?;
        let is_to_blame = series.count >= WORKER_FAILURES_MIN && series.completed_meanwhile() >= PROOF_ATTEMPTS.into();
        if !is_to_blame || !series.is_steady(self.now_ms) {
            return None;
        }
        let detail = format!(
            "{worker} has failed {} attempts of {} in a row, which others complete",
            series.count, self.handler
        );
        let fix =
            if self.jobs.presence_of(worker) == Presence::Registered { Fix::QuietWorker } else { Fix::Unspecified };
        Some(Problem {
            worker: worker.to_string(),
            fix: fix.into(),
            ..self.of_series(Kind::WorkerFailing, series, detail)
        })
    }

    fn poison_job(&self) -> Option<Problem> {
        let poison = self.activity.losses.poison?;
        let is_lasting = poison.lost_attempts >= POISON_CERTAIN_FROM && is_live(self.jobs, poison.job);
        if !is_lasting && self.now_ms.saturating_sub(poison.last_ms) >= LOSS_COUNTS_MS {
            return None;
        }
        let detail = format!("job {} has lost its worker {} times in a row", poison.job, poison.lost_attempts);
        let last_ms = if is_lasting { 0 } else { poison.last_ms };
        Some(Problem { job: poison.job.0, last_ms, ..self.problem(Kind::PoisonJob, poison.first_ms, detail) })
    }

    fn lost_worker(&self) -> Option<Problem> {
        let loss = self.activity.last_loss.as_ref()?;
        let counts_ms = if self.activity.has_completed_since_loss { COVERED_LOSS_COUNTS_MS } else { LOSS_COUNTS_MS };
        (self.now_ms.saturating_sub(loss.at_ms) < counts_ms).then(|| {
            let detail = format!("worker {} was lost: its lease expired", loss.worker);
            Problem {
                worker: loss.worker.to_string(),
                last_ms: loss.at_ms,
                ..self.problem(Kind::WorkerLost, loss.at_ms, detail)
            }
        })
    }
}

fn is_live(jobs: &Jobs, job: JobId) -> bool {
    jobs.job(job).is_some_and(|job| !job.state.is_final())
}

/// A schedule without a last job was removed and added again.
fn is_active(jobs: &Jobs, schedule: &str) -> bool {
    jobs.schedule(schedule).is_some_and(|(_, state)| state.paused.is_none() && state.last_job.is_some())
}

fn failing_schedules(jobs: &Jobs) -> impl Iterator<Item = Problem> {
    jobs.schedule_failures().filter_map(move |(name, failures)| {
        let (schedule, _) = jobs.schedule(name)?;
        let fails = failures.has_discarded || failures.attempts >= SCHEDULE_FAILURES_MIN;
        (fails && is_active(jobs, name)).then(|| {
            let detail = format!("the schedule fails, last in job {}", failures.last_job);
            let problem = about(Kind::ScheduleFailing, &schedule.job.queue, &schedule.job.handler, detail);
            Problem { schedule: name.to_owned(), job: failures.last_job.0, since_ms: failures.first_ms, ..problem }
        })
    })
}

/// A problem from before this scan. A replica that has restarted has not counted the failures behind it, so it stays until a rule finds
/// it again, or until there is evidence that it has ended.
#[derive(Debug)]
struct Inherited {
    problem: Problem,
    at_ms: u64,
    was_job_live: bool,
    deletions: u64,
}

impl Inherited {
    fn of(Inspection { jobs, now_ms, .. }: Inspection<'_>, problem: &Problem) -> Inherited {
        let was_job_live = is_live(jobs, JobId(problem.job));
        Inherited {
            problem: Problem { node: 0, ..problem.clone() },
            at_ms: now_ms,
            was_job_live,
            deletions: jobs.deletions(),
        }
    }

    fn lasts(&self, Inspection { jobs, now_ms, .. }: Inspection<'_>) -> bool {
        let Problem { queue, handler, schedule, job, .. } = &self.problem;
        let age_ms = now_ms.saturating_sub(self.at_ms);
        let activity = jobs.activity(queue, handler);
        let successes = activity.map_or(0, |activity| activity.outcomes.successes_in_a_row());
        let is_job_live = is_live(jobs, JobId(*job));
        let is_dealt_with = if self.was_job_live { !is_job_live } else { jobs.deletions() != self.deletions };
        match Kind::of(&self.problem) {
            Kind::HandlerFailing => {
                successes < PROOF_ATTEMPTS && !is_dealt_with && (is_job_live || age_ms < FAILURE_COUNTS_MS)
            }
            Kind::JobsDiscarded => !is_dealt_with && age_ms < LOSS_COUNTS_MS,
            Kind::WorkerFailing => age_ms < LOSS_COUNTS_MS,
            Kind::WorkerLost => age_ms < COVERED_LOSS_COUNTS_MS,
            Kind::PoisonJob => is_job_live && self.problem.last_ms == 0,
            Kind::ScheduleFailing => is_active(jobs, schedule) && !jobs.has_schedule_completed(schedule),
            _ => false,
        }
    }
}
