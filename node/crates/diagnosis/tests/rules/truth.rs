//! Generates a random workload and disturbance, and checks the diagnosis against the jobs' own histories.

use std::ops::Range;

use raftdeck_diagnosis::Severity;
use raftdeck_jobs::{Backoff, JobState, QueueLimits};
use raftdeck_types::Millis;
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng, seq::IndexedRandom as _};

use super::site::{Arrivals::PerSecond, Duty, Fate, Site};

const QUEUE: &str = "shop";
const ONSET: u64 = 150;
const LOOK_EVERY: u64 = 10;

#[derive(Debug)]
struct Workload {
    per_second: f64,
    workers: usize,
    slots: usize,
    run_ms: u64,
    max_wait: u64,
    backoff: Backoff,
    rejected_share: f64,
}

#[derive(Debug)]
struct Disturbance {
    seconds: Range<u64>,
    rate_factor: f64,
    run_factor: u64,
    absent_workers: usize,
    leave_cleanly: bool,
    fates: Vec<(Fate, f64)>,
    failover: u64,
}

impl Workload {
    fn draw(rng: &mut StdRng) -> Workload {
        let per_second = *[0.2, 0.5, 1.0, 2.0].choose(rng).unwrap();
        let workers = rng.random_range(1..=3);
        let slots = *[2, 4, 50].choose(rng).unwrap();
        let utilization = rng.random_range(0.05..0.4);
        Workload {
            per_second,
            workers,
            slots,
            run_ms: ((1000.0 * utilization * (workers * slots) as f64 / per_second) as i64).min(3_000).unsigned_abs(),
            max_wait: *[60, 120, 300].choose(rng).unwrap(),
            backoff: *[Backoff::Polynomial, Backoff::Fixed { delay_ms: Millis(20_000) }].choose(rng).unwrap(),
            rejected_share: *[0.0, 0.04].choose(rng).unwrap(),
        }
    }

    fn site(&self, seed: u64) -> Site {
        let mut site = Site::new(seed);
        let job = &mut site.producer(QUEUE, |_| PerSecond(1.0)).job;
        job.backoff = self.backoff;
        job.max_attempts = 1_000;
        site.limit(QUEUE, QueueLimits { max_wait_ms: Some(Millis(1_000 * self.max_wait)), ..QueueLimits::default() });
        for _ in 0..self.workers {
            site.worker(QUEUE, self.slots, |_| 100);
        }
        self.restore(&mut site);
        site
    }

    fn restore(&self, site: &mut Site) {
        site.producers[0].rate_factor = self.per_second;
        for worker in site.workers_of(QUEUE) {
            worker.duty = |_| Duty::On;
            worker.run_percent = self.run_ms;
            worker.fates = vec![(Fate::IsDiscarded, self.rejected_share)];
        }
    }
}

impl Disturbance {
    fn draw(workload: &Workload, rng: &mut StdRng) -> Disturbance {
        let end = ONSET + rng.random_range(10..2 * workload.max_wait + 150);
        let mut fates = Vec::new();
        for fate in [Fate::Fails, Fate::Snoozes, Fate::Hangs, Fate::IsDiscarded] {
            if rng.random_bool(0.25) {
                fates.push((fate, rng.random_range(0.0..1.1_f64).powi(2)));
            }
        }
        Disturbance {
            seconds: ONSET..end,
            rate_factor: if rng.random_bool(0.2) { rng.random_range(2.0..5.0) } else { 1.0 },
            run_factor: if rng.random_bool(0.2) { rng.random_range(2..12) } else { 1 },
            absent_workers: if rng.random_bool(0.3) { rng.random_range(1..=workload.workers) } else { 0 },
            leave_cleanly: rng.random(),
            fates,
            failover: rng.random_range(0..2 * end),
        }
    }

    fn begin(&self, site: &mut Site) {
        site.producers[0].rate_factor *= self.rate_factor;
        for (number, worker) in site.workers_of(QUEUE).enumerate() {
            worker.run_percent *= self.run_factor;
            worker.fates.extend(&self.fates);
            if number < self.absent_workers {
                worker.duty = if self.leave_cleanly { |_| Duty::Off } else { |_| Duty::Dead };
            }
        }
    }

    fn discards(&self) -> bool {
        self.fates.iter().any(|(fate, _)| *fate == Fate::IsDiscarded)
    }
}

/// The actual state of the jobs at one moment.
#[derive(Clone, Copy)]
struct Truth {
    unfinished: usize,
    overdue: usize,
    oldest_seconds: u64,
    discarded: u64,
    completed: u64,
}

impl Truth {
    fn of(site: &Site, max_wait: u64) -> Truth {
        let ages = Vec::from_iter(site.jobs().live().map(|job| (site.now_ms - job.submitted_at_ms.0) / 1_000));
        let counts = site.jobs().queue_counts(QUEUE);
        Truth {
            unfinished: ages.len(),
            overdue: ages.iter().filter(|seconds| **seconds >= max_wait).count(),
            oldest_seconds: ages.into_iter().max().unwrap_or(0),
            discarded: counts.get(JobState::Discarded),
            completed: counts.get(JobState::Completed),
        }
    }
}

/// Counts the incidents in the journal. Overlapping problems are one incident, as in the console's history.
fn incidents(site: &Site) -> usize {
    let mut spans = Vec::new();
    for record in &site.journal {
        let change = record.problem.as_ref().unwrap();
        if change.ended {
            spans.push((change.problem.as_ref().unwrap().since_ms, record.at_ms));
        }
    }
    spans.sort_unstable();
    let mut end_ms = 0;
    spans.retain(|(since_ms, until_ms)| {
        let is_new = *since_ms > end_ms;
        end_ms = end_ms.max(*until_ms);
        is_new
    });
    spans.len()
}

/// Returns whether there was an outage.
fn run(site: &mut Site, workload: &Workload, disturbance: &Disturbance) -> Result<bool, &'static str> {
    let mut past: Vec<Truth> = Vec::new();
    let mut has_outage = false;
    let mut last_problem = 0;
    let mut well_since = disturbance.seconds.end;
    while site.second() < well_since + 150 {
        let second = site.second();
        if second == disturbance.seconds.start {
            disturbance.begin(site);
        } else if second == disturbance.seconds.end {
            workload.restore(site);
        } else if second == disturbance.failover {
            site.fail_over();
        }
        let problems = site.step();
        if second < ONSET && !problems.is_empty() {
            return Err("a healthy workload has a problem");
        }
        if !problems.is_empty() {
            last_problem = second;
        }
        if !second.is_multiple_of(LOOK_EVERY) {
            continue;
        }
        let now = Truth::of(site, workload.max_wait);
        past.push(now);
        if now.oldest_seconds >= 15 {
            well_since = well_since.max(second);
        }
        // Compare with the samples from one minute and from half a minute ago.
        if let [.., early, _, _, middle, _, _, _] = past[..] {
            // The jobs that a disturbance has left in their backoff may become overdue while they drain.
            let drains = second > disturbance.seconds.end + 60 && now.unfinished < early.unfinished;
            let grows =
                early.overdue < middle.overdue && middle.overdue < now.overdue && middle.overdue >= 5 && !drains;
            let loses_most = now.discarded - early.discarded > (now.completed - early.completed).max(20)
                && disturbance.seconds.contains(&second);
            has_outage |= grows || loses_most;
            // A problem ends when its last jobs start, shortly before they finish.
            if last_problem + LOOK_EVERY < second && (grows || loses_most) {
                return Err(if grows {
                    "overdue work grows without a problem"
                } else {
                    "most work is lost without a problem"
                });
            }
        }
        // While nothing completes, the usual rejections make up all finished jobs.
        let still_since = past.partition_point(|earlier| earlier.completed < now.completed);
        let before = past[still_since.min(past.len().saturating_sub(7))];
        let loses_work =
            disturbance.discards() || 9 * (now.discarded - before.discarded) > now.completed - before.completed;
        if now.overdue == 0 && !loses_work && problems.iter().any(|problem| Severity::of(problem) == Severity::Critical)
        {
            return Err("a problem is critical although no work is overdue or lost");
        }
        if problems.len() > 1 {
            return Err("one outage is several problems");
        }
    }
    // Completions take a while to make up for discards.
    if !(0..1_800).any(|_| site.step().is_empty()) {
        return Err("the problem does not end");
    }
    if has_outage && incidents(site) != 1 {
        return Err("one outage is not one incident");
    }
    Ok(has_outage)
}

fn check(seeds: Range<u64>) {
    let mut failures = Vec::new();
    let mut outages = 0;
    for seed in seeds.clone() {
        let mut rng = StdRng::seed_from_u64(seed);
        let workload = Workload::draw(&mut rng);
        let disturbance = Disturbance::draw(&workload, &mut rng);
        let mut site = workload.site(seed);
        match run(&mut site, &workload, &disturbance) {
            Ok(has_outage) => outages += usize::from(has_outage),
            Err(why) => {
                let journal = site.describe_journal();
                failures.push(format!(
                    "seed {seed}, second {}: {why}\n  {workload:?}\n  {disturbance:.2?}\n{journal}",
                    site.second()
                ));
            }
        }
    }
    assert!(failures.is_empty(), "{} seeds fail:\n{}", failures.len(), failures.concat());
    assert!(5 * outages > seeds.count(), "only {outages} seeds have an outage");
}

#[test]
fn the_diagnosis_agrees_with_the_jobs() {
    check(0..10);
}

#[test]
#[ignore = "many seeds"]
fn the_diagnosis_agrees_with_the_jobs_for_many_seeds() {
    check(10..300);
}
