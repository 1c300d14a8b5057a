//! Generates two healthy queues, disturbs one of them twice, and compares the reported causes with the generated ones.
//!
//! Deploys, failovers and restarts happen at random throughout. While nothing is disturbed, nothing may be reported.

use std::ops::Range;

use raftdeck_diagnosis::{Kind, Severity};
use raftdeck_jobs::{
    Backoff, HistoryKind, Job, JobOption, JobState, NewJob, Op, PauseQueue, QueueLimits, Rate, SetSchedule, Submit,
};
use raftdeck_shared::wire::Problem;
use raftdeck_types::Millis;
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng, seq::IndexedRandom as _};

use super::site::{self, Arrivals::PerSecond, Duty, Fate, Site};

/// The queue that is disturbed, and the one that stays healthy beside it.
const SHOP: &str = "shop";
const MAIL: &str = "mail";

/// How many seconds the diagnosis may take once work is late or lost.
const GRACE: u64 = 45;

/// An upper bound for the length of a test phase, in seconds.
const PHASE_MAX: u64 = 86_400;

const KEYS: u32 = 3;

#[derive(Clone, Copy, Debug)]
enum Source {
    Steady {
        per_second: f64,
    },
    Schedule {
        expression: &'static str,
    },
    /// Bulks that take several periods of a rate limit, which applies to the queue or to each key.
    Bulks {
        rate: Rate,
        is_per_key: bool,
    },
}

/// What the user has declared about the duration of a run.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Declared {
    Nothing,
    Progress,
    JobTimeout,
    HandlerTimeout,
}

#[derive(Debug)]
struct Workload {
    queue: &'static str,
    source: Source,
    run_ms: u64,
    slots: usize,
    declared: Declared,
    max_wait: u64,
    has_chance_failures: bool,
    rejected_share: f64,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Disturbance {
    WorkersDie,
    WorkersStop,
    WorkersHang,
    AttemptsFail,
    AttemptsRunOut,
    JobsAreRejected,
    JobsExpire,
    JobsSnooze,
    Pause,
    LowRateLimit,
    SlowRuns,
}

/// Draws a number whose logarithm is uniform.
fn magnitude(rng: &mut StdRng, range: Range<f64>) -> f64 {
    rng.random_range(range.start.ln()..range.end.ln()).exp()
}

#[allow(clippy::cast_sign_loss, reason = "the numbers are positive")]
fn whole(number: f64) -> u64 {
    number.ceil() as u64
}

impl Workload {
    fn draw(queue: &'static str, rng: &mut StdRng) -> Workload {
        let (source, per_second) = match rng.random_range(0..4) {
            0 => {
                let all = [("*/10 * * * * *", 10.0), ("0 * * * * *", 60.0), ("0 0 * * * *", 3_600.0)];
                let (expression, seconds) = *all.choose(rng).unwrap();
                (Source::Schedule { expression }, 1.0 / seconds)
            }
            1 => {
                let all = [(1, 1_000), (1, 10_000), (30, 60_000), (30, 3_600_000)];
                let (jobs, period_ms) = *all.choose(rng).unwrap();
                let source =
                    Source::Bulks { rate: Rate { jobs, period_ms: Millis(period_ms) }, is_per_key: rng.random() };
                (source, f64::from(KEYS * jobs) * 1_000.0 / period_ms as f64)
            }
            _ => {
                let per_second = magnitude(rng, 0.001..10.0);
                (Source::Steady { per_second }, per_second)
            }
        };
        // The jobs of a schedule or a key run one at a time. Other workloads need at most 100 slots at once.
        let concurrency = if matches!(source, Source::Steady { .. }) { 100.0 } else { 0.3 };
        let run_ms = magnitude(rng, 100.0..2_000_000.0).min(1_000.0 * concurrency / per_second);
        let max_wait = *[60, 300].choose(rng).unwrap();
        let is_scheduled = matches!(source, Source::Schedule { .. });
        let is_long = 2 * whole(run_ms) > 1_000 * max_wait;
        let all = [Declared::Nothing, Declared::Progress, Declared::JobTimeout, Declared::HandlerTimeout];
        Workload {
            queue,
            source,
            run_ms: whole(run_ms),
            slots: 4 + whole(2.0 * per_second * (run_ms / 1_000.0 + 0.25)) as usize,
            declared: *all[usize::from(is_long)..].choose(rng).unwrap(),
            max_wait,
            // A few failures in a row would make a long job overdue, or block a schedule for too long.
            has_chance_failures: run_ms < 3_000.0 && !(is_scheduled && max_wait == 60) && rng.random(),
            // Each discarded run of a schedule is a problem.
            rejected_share: if is_scheduled { 0.0 } else { *[0.0, 0.03].choose(rng).unwrap() },
        }
    }

    fn timeout_ms(&self) -> u64 {
        2 * self.run_ms + 10_000
    }

    fn limits(&self) -> QueueLimits {
        let mut limits = QueueLimits { max_wait_ms: Some(Millis(1_000 * self.max_wait)), ..QueueLimits::default() };
        match self.source {
            Source::Bulks { rate, is_per_key: true } => limits.rate_per_key = Some(rate),
            Source::Bulks { rate, is_per_key: false } => limits.rate = Some(rate),
            Source::Steady { .. } | Source::Schedule { .. } => {}
        }
        limits
    }

    fn install(&self, site: &mut Site) {
        site.producer(self.queue, |_| PerSecond(1.0));
        for _ in 0..2 {
            let worker = site.worker(self.queue, self.slots, |_| 100);
            worker.lease_ms = 30_000;
            worker.reports_progress = self.declared == Declared::Progress;
        }
        if self.declared == Declared::HandlerTimeout {
            site.executors.timeouts_ms.insert(self.queue.into(), Millis(self.timeout_ms()));
        }
        self.restore(site);
    }

    /// Ends every disturbance.
    fn restore(&self, site: &mut Site) {
        site.limit(self.queue, self.limits());
        site.apply(Op::PauseQueue(PauseQueue { queue: self.queue.into(), paused: false }));
        for worker in site.workers_of(self.queue) {
            worker.duty = |_| Duty::On;
            worker.run_percent = self.run_ms;
            worker.failure_share = if self.has_chance_failures { |_| 0.05 } else { |_| 0.0 };
            worker.fates = vec![(Fate::IsDiscarded, self.rejected_share)];
        }
        self.set_jobs(site, self.job(), Vec::new());
    }

    fn job(&self) -> NewJob {
        NewJob {
            queue: self.queue.into(),
            handler: self.queue.into(),
            max_attempts: 1_000,
            backoff: Backoff::Fixed { delay_ms: Millis(5_000) },
            timeout_ms: (self.declared == Declared::JobTimeout).then(|| self.timeout_ms()).map(Millis),
            ..NewJob::default()
        }
    }

    /// Sets the job that is submitted from now on.
    fn set_jobs(&self, site: &mut Site, job: NewJob, options: Vec<JobOption>) {
        if let Source::Schedule { expression } = self.source {
            let schedule = site::schedule(expression, job.clone()).into();
            site.apply(Op::SetSchedule(SetSchedule { name: self.queue.into(), schedule, replace: true }));
        }
        let producer = site.producers.iter_mut().find(|producer| producer.job.queue == self.queue).unwrap();
        producer.rate_factor = if let Source::Steady { per_second } = self.source { per_second } else { 0.0 };
        (producer.job, producer.options) = (job, options);
    }

    /// Submits the next bulk a while after the last one has ended.
    fn submit_bulk(&self, site: &mut Site) {
        let Source::Bulks { rate, is_per_key } = self.source else { return };
        if !site.second().is_multiple_of(200) || site.jobs().live().any(|job| job.queue == self.queue) {
            return;
        }
        let periods = (500_000 / rate.period_ms.0).max(2) as u32;
        let job = &site.producers.iter().find(|producer| producer.job.queue == self.queue).unwrap().job;
        let options = |number| Vec::from_iter(is_per_key.then(|| JobOption::Key(format!("k{}", number % KEYS).into())));
        let count = periods * rate.jobs * if is_per_key { KEYS } else { 1 };
        let jobs = (0..count).map(|number| (job.clone(), options(number))).collect();
        site.apply(Op::Submit(Submit::with_options(jobs)));
    }

    /// Returns whether a rate limit holds back all waiting jobs.
    fn is_rate_limited(&self, site: &Site) -> bool {
        let jobs = site.jobs();
        let counts = jobs.queue_counts(self.queue);
        match self.source {
            Source::Bulks { is_per_key: true, .. } => {
                let held = jobs.held_by_keys().find(|(queue, _)| *queue == self.queue).map_or(0, |(_, held)| held);
                held == counts.get(JobState::Available) && counts.get(JobState::Running) == 0
            }
            Source::Bulks { .. } => jobs.is_at_limit(self.queue) && !jobs.is_paused(self.queue),
            Source::Steady { .. } | Source::Schedule { .. } => false,
        }
    }

    fn disturbances(&self) -> Vec<Disturbance> {
        let mut all = vec![
            Disturbance::WorkersDie,
            Disturbance::WorkersStop,
            Disturbance::AttemptsFail,
            Disturbance::JobsAreRejected,
            Disturbance::JobsSnooze,
            Disturbance::Pause,
        ];
        // A timeout would end the run.
        if matches!(self.declared, Declared::Nothing | Declared::Progress) {
            all.push(Disturbance::WorkersHang);
        }
        match self.source {
            Source::Steady { per_second } => {
                all.extend([Disturbance::AttemptsRunOut, Disturbance::JobsExpire]);
                if per_second > 0.5 && self.run_ms < 1_000 {
                    all.push(Disturbance::LowRateLimit);
                    all.extend(
                        (self.declared != Declared::JobTimeout && per_second > 2.0).then_some(Disturbance::SlowRuns),
                    );
                }
            }
            Source::Schedule { .. } => all.push(Disturbance::AttemptsRunOut),
            Source::Bulks { .. } => {}
        }
        all
    }
}

impl Disturbance {
    fn begin(self, workload: &Workload, site: &mut Site) {
        for worker in site.workers_of(SHOP) {
            match self {
                Disturbance::WorkersDie => worker.duty = |_| Duty::Dead,
                Disturbance::WorkersStop => worker.duty = |_| Duty::Releases,
                Disturbance::WorkersHang => worker.fates = vec![(Fate::Hangs, 1.1)],
                Disturbance::AttemptsFail | Disturbance::AttemptsRunOut => worker.fates = vec![(Fate::Fails, 1.1)],
                Disturbance::JobsAreRejected => worker.fates = vec![(Fate::IsDiscarded, 1.1)],
                Disturbance::JobsSnooze => worker.fates = vec![(Fate::Snoozes, 1.1)],
                Disturbance::SlowRuns => worker.run_percent = 12_000,
                Disturbance::JobsExpire | Disturbance::Pause | Disturbance::LowRateLimit => {}
            }
        }
        match self {
            Disturbance::AttemptsRunOut => {
                workload.set_jobs(site, NewJob { max_attempts: 2, ..workload.job() }, Vec::new());
            }
            Disturbance::JobsExpire => {
                // No worker has this label.
                let options = vec![JobOption::Needs("gpu".into()), JobOption::Expires { after_ms: Millis(1_000) }];
                workload.set_jobs(site, workload.job(), options);
            }
            Disturbance::Pause => _ = site.apply(Op::PauseQueue(PauseQueue { queue: SHOP.into(), paused: true })),
            Disturbance::LowRateLimit => {
                site.limit(
                    SHOP,
                    QueueLimits { rate: Some(Rate { jobs: 10, period_ms: Millis(60_000) }), ..workload.limits() },
                );
            }
            _ => {}
        }
    }

    /// Returns the causes that correctly describe this disturbance.
    fn causes(self, workload: &Workload) -> &'static [Kind] {
        let is_scheduled = matches!(workload.source, Source::Schedule { .. });
        match self {
            Disturbance::WorkersDie | Disturbance::WorkersStop => &[Kind::NoWorker],
            Disturbance::WorkersHang => &[Kind::JobStuck],
            Disturbance::AttemptsFail | Disturbance::AttemptsRunOut | Disturbance::JobsAreRejected if is_scheduled => {
                &[Kind::ScheduleFailing]
            }
            Disturbance::AttemptsFail => &[Kind::HandlerFailing],
            Disturbance::AttemptsRunOut | Disturbance::JobsAreRejected => &[Kind::HandlerFailing, Kind::JobsDiscarded],
            Disturbance::JobsExpire => &[Kind::JobsDiscarded],
            Disturbance::JobsSnooze => &[Kind::JobsSnoozed],
            Disturbance::Pause => &[Kind::Paused],
            Disturbance::LowRateLimit => &[Kind::Throttled],
            Disturbance::SlowRuns => &[Kind::Backlog],
        }
    }

    /// Returns whether this job proves that the disturbance delayed work. It has been able to start for up to
    /// `free_ms`.
    fn has_delayed(self, job: &Job, workload: &Workload, now_ms: u64, free_ms: u64) -> bool {
        let max_wait_ms = 1_000 * workload.max_wait;
        let is_setback = |what| matches!(what, HistoryKind::Failed | HistoryKind::Snoozed);
        match (self, &job.lease) {
            (Disturbance::AttemptsRunOut | Disturbance::JobsAreRejected | Disturbance::JobsExpire, _) => false,
            (Disturbance::AttemptsFail | Disturbance::JobsSnooze, _) => {
                let first = job.history.iter().find(|event| is_setback(event.what));
                let first_ms =
                    if job.history_dropped > 0 { Some(job.submitted_at_ms) } else { first.map(|event| event.at_ms) };
                first_ms
                    .is_some_and(|first_ms| free_ms.min(now_ms - first_ms.0) >= max_wait_ms + 2 * workload.timeout_ms())
            }
            (Disturbance::WorkersHang, Some(lease)) => {
                free_ms.min(now_ms - lease.claimed_at_ms.0) >= 4 * max_wait_ms + workload.timeout_ms()
            }
            _ => {
                let available_ms = job.history.last().unwrap().at_ms;
                job.state == JobState::Available && free_ms.min(now_ms - available_ms.0) >= max_wait_ms
            }
        }
    }
}

struct Trial {
    rng: StdRng,
    site: Site,
    shop: Workload,
    mail: Workload,
    /// The second of the last failover or restart.
    last_change: u64,
}

impl Trial {
    fn new(seed: u64) -> Trial {
        let mut rng = StdRng::seed_from_u64(seed);
        let mut site = Site::new(seed);
        let shop = Workload::draw(SHOP, &mut rng);
        // A busy neighbour would make the hours of a quiet queue slow to simulate.
        let is_quiet =
            |workload: &Workload| !matches!(workload.source, Source::Steady { per_second } if per_second > 0.3);
        let mail = std::iter::repeat_with(|| Workload::draw(MAIL, &mut rng)).find(is_quiet).unwrap();
        shop.install(&mut site);
        mail.install(&mut site);
        Trial { rng, site, shop, mail, last_change: 0 }
    }

    /// Advances time by a second, and returns the problems of the disturbed queue.
    fn step(&mut self) -> Result<Vec<Problem>, String> {
        let change = self.rng.random_range(0..1_500);
        if change < 2 {
            if change == 0 {
                self.site.restart();
            } else {
                self.site.fail_over();
            }
            self.last_change = self.site.second();
        }
        self.shop.submit_bulk(&mut self.site);
        self.mail.submit_bulk(&mut self.site);
        let problems = self.site.step();
        if self.site.jobs().queue_counts(SHOP).waiting() > 20_000 {
            return Err("the backlog gets out of hand".into());
        }
        match problems.iter().find(|problem| problem.queue != SHOP) {
            Some(problem) => Err(format!("the healthy neighbour has a problem: {}", problem.detail)),
            None => Ok(problems),
        }
    }

    fn stay_calm(&mut self, seconds: u64) -> Result<(), String> {
        for _ in 0..seconds {
            if let Some(problem) = self.step()?.first() {
                return Err(format!("a healthy queue has a problem: {}", problem.detail));
            }
        }
        Ok(())
    }

    /// Runs the healthy workload. Halfway, a deploy gives the running jobs back and leaves a gap of 20 s.
    fn run_healthy(&mut self) -> Result<(), String> {
        let half = self.shop.max_wait + self.shop.run_ms / 1_000 + self.rng.random_range(0..200);
        self.stay_calm(half)?;
        self.site.workers_of(SHOP).for_each(|worker| worker.duty = |_| Duty::Releases);
        self.stay_calm(20)?;
        self.site.workers_of(SHOP).for_each(|worker| worker.duty = |_| Duty::On);
        self.stay_calm(half)
    }

    fn discarded(&self) -> u64 {
        self.site.jobs().queue_counts(SHOP).get(JobState::Discarded)
    }

    /// Disturbs the queue until work has been late or lost for a while. By then, the right cause must be reported.
    fn disturb(&mut self, disturbance: Disturbance) -> Result<(), String> {
        let causes = disturbance.causes(&self.shop);
        let is_scheduled = matches!(self.shop.source, Source::Schedule { .. });
        let tolerated = if disturbance == Disturbance::JobsAreRejected && !is_scheduled { 4 } else { 0 };
        let onset = self.site.second();
        let mut discarded_before = self.discarded();
        let mut limited_ms = self.site.now_ms;
        let mut harmed = None;
        let mut is_named = false;
        disturbance.begin(&self.shop, &mut self.site);
        while self.site.second() < onset + PHASE_MAX {
            let problems = self.step()?;
            let (second, now_ms) = (self.site.second(), self.site.now_ms);
            // A rate limit does not excuse attempts that keep failing.
            let keeps_failing =
                self.site.jobs().activity(SHOP, SHOP).is_some_and(|activity| activity.setbacks_in_a_row >= 5);
            if self.shop.is_rate_limited(&self.site) && !keeps_failing {
                limited_ms = now_ms;
            }
            if second == self.last_change + 1 && !is_named {
                // The node has lost its statistics, so its grace period starts over.
                discarded_before = self.discarded();
                limited_ms = now_ms;
                harmed = None;
            }
            if is_named && problems.is_empty() {
                return Err("the problem ends during the disturbance".into());
            }
            let has_cause = problems.iter().any(|problem| causes.contains(&Kind::of(problem)));
            is_named |= has_cause;
            if !second.is_multiple_of(5) {
                continue;
            }

            let loses_jobs = matches!(
                disturbance,
                Disturbance::AttemptsRunOut | Disturbance::JobsAreRejected | Disturbance::JobsExpire
            );
            let is_lost = loses_jobs && self.discarded() > discarded_before + tolerated;
            let jobs = Vec::from_iter(self.site.jobs().live().filter(|job| job.queue == SHOP).take(200));
            let is_late = jobs.iter().any(|job| disturbance.has_delayed(job, &self.shop, now_ms, now_ms - limited_ms));
            let may_be_overdue = jobs.iter().any(|job| now_ms - job.submitted_at_ms.0 >= 1_000 * self.shop.max_wait);
            let is_critical = problems.iter().any(|problem| Severity::of(problem) == Severity::Critical);
            if is_critical && !may_be_overdue && !loses_jobs {
                return Err("a problem is critical although no work is overdue or lost".into());
            }
            if is_lost || is_late {
                harmed.get_or_insert(second);
            }
            if harmed.is_some_and(|harmed| second >= harmed + GRACE) {
                let found = Vec::from_iter(problems.iter().map(|problem| (&problem.kind, &problem.detail)));
                return if has_cause { Ok(()) } else { Err(format!("expected {causes:?}, found {found:?}")) };
            }
        }
        Err("the disturbance does no harm".into())
    }

    fn recover(&mut self) -> Result<(), String> {
        self.shop.restore(&mut self.site);
        for _ in 0..PHASE_MAX {
            if self.step()?.is_empty() {
                return Ok(());
            }
        }
        Err("the problem does not end".into())
    }

    fn run(&mut self) -> Result<(), String> {
        let possible = self.shop.disturbances();
        let first = *possible.choose(&mut self.rng).unwrap();
        let second = if self.rng.random_bool(0.3) { first } else { *possible.choose(&mut self.rng).unwrap() };
        self.run_healthy()?;
        for disturbance in [first, second] {
            let onset = self.site.second();
            let outcome = self.disturb(disturbance).and_then(|()| self.recover()).and_then(|()| self.run_healthy());
            outcome.map_err(|why| format!("{why}\n  {disturbance:?} began in second {onset}"))?;
        }
        Ok(())
    }
}

fn check(seeds: Range<u64>) {
    let mut failures = Vec::new();
    for seed in seeds {
        let mut trial = Trial::new(seed);
        if let Err(why) = trial.run() {
            let Trial { site, shop, mail, last_change, .. } = &trial;
            failures.push(format!(
                "seed {seed}, second {}, last failover in {last_change}: {why}\n  {shop:?}\n  {mail:?}\n{}",
                site.second(),
                site.describe_journal()
            ));
        }
    }
    assert!(failures.is_empty(), "{} seeds fail:\n{}", failures.len(), failures.concat());
}

#[test]
fn the_reported_cause_is_the_generated_one() {
    check(0..20);
}

#[test]
#[ignore = "many seeds"]
fn the_reported_cause_is_the_generated_one_for_many_seeds() {
    check(20..400);
}
