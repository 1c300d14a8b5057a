//! Healthy workloads must raise no alarm, and a degradation next to them must be reported before its work is overdue.

use raftdeck_diagnosis::Kind;
use raftdeck_jobs::{JobOption, Op, PauseQueue, QueueLimits, Quiet, Rate};
use raftdeck_types::Millis;

use super::site::{
    Arrivals::{self, Bulk, PerSecond},
    Duty, Fate, Site,
};

/// The second in which a degradation begins.
const ONSET: u64 = 120;

fn every(second: u64, period: u64, jobs: usize) -> Arrivals {
    Bulk(if second % period == 5 { jobs } else { 0 })
}

fn on_if(is_on: bool) -> Duty {
    if is_on { Duty::On } else { Duty::Off }
}

fn rate(jobs: u32, seconds: u64) -> QueueLimits {
    QueueLimits { rate: Some(Rate { jobs, period_ms: Millis(1_000 * seconds) }), ..QueueLimits::default() }
}

fn healthy(seed: u64) -> Site {
    let mut site = Site::new(seed);
    site.worker("idle", 4, |_| 100);

    site.producer("batch", |_| PerSecond(0.5));
    site.worker("batch", 8, |_| 100).duty = |second| on_if(second % 60 < 10);

    site.producer("cron-script", |second| every(second, 20, 2));
    let script = site.worker("cron-script", 1, |_| 100);
    script.duty = |second| on_if((10..24).contains(&(second % 180)));
    script.registers = false;

    site.producer("scaled-to-zero", |second| every(second, 400, 10));
    site.worker("scaled-to-zero", 2, |_| 1_000).duty =
        |second| on_if(second < 20 || (35..60).contains(&(second % 400)));

    site.producer("convert", |_| PerSecond(0.2));
    site.producer("convert", |second| every(second + 900, 1_000, 2)).job.payload = "120000".into();
    site.worker("convert", 1, |_| 10).reports_progress = true;

    site.producer("newsletter", |second| every(second, 14_400, 1_500));
    site.limit("newsletter", rate(100, 60));
    site.worker("newsletter", 8, |_| 100);

    site.producer("bulk", |second| every(second, 7_200, 750));
    site.worker("bulk", 2, |_| 1_900);

    site.producer("two-bulks", |second| every(second, 7_200, 300));
    site.producer("two-bulks", |second| every(second + 6_800, 7_200, 300));
    site.producer("two-bulks", |_| PerSecond(0.05));
    site.worker("two-bulks", 1, |_| 2_000);

    site.producer("prefetch", |_| PerSecond(0.1));
    site.producer("prefetch-long", |second| every(second + 800, 900, 2)).job.payload = "110000".into();
    let celery = site.worker("prefetch", 8, |_| 10);
    celery.queues.push("prefetch-long");
    celery.prefetches = true;

    site.producer("deploys", |_| PerSecond(0.5));
    site.worker("deploys", 4, |_| 500).duty = |second| on_if(second % 400 < 170);
    site.worker("deploys", 4, |_| 500).duty = |second| on_if((200..390).contains(&(second % 400)));

    site.producer("countdown", |_| PerSecond(0.1)).job.delay_ms = Millis(600_000);
    site.worker("countdown", 1, |_| 100);

    // One in 10,000 jobs fails four times, and then takes seven minutes.
    site.producer("retried", |_| PerSecond(0.5));
    site.limit("retried", QueueLimits { max_wait_ms: Some(Millis(1_800_000)), ..QueueLimits::default() });
    for _ in 0..2 {
        site.worker("retried", 1, |_| 300).failure_share = |_| 0.1;
    }

    site.producer("slow-bulk", |second| Bulk(if second % 3_600 < 6 { 10 } else { 0 }));
    site.limit("slow-bulk", QueueLimits { max_wait_ms: Some(Millis(60_000)), ..QueueLimits::default() });
    site.worker("slow-bulk", 1, |_| 5_000);

    site.producer("nearly-full", |_| PerSecond(0.42));
    site.worker("nearly-full", 1, |_| 2_000);

    site.producer("spikes", |second| PerSecond(if second % 900 < 20 { 8.0 } else { 0.1 }));
    site.worker("spikes", 2, |_| 1_000);

    site.producer("nightly", |second| every(second, 30, 1));
    site.limit("nightly", QueueLimits { max_wait_ms: Some(Millis::ZERO), ..QueueLimits::default() });
    site.worker("nightly", 8, |_| 100).duty = |second| on_if(second % 43_200 < 120);

    site.producer("ordered", |second| every(second, 3_600, 200)).options = vec![JobOption::Key("account".into())];
    site.worker("ordered", 4, |_| 3_000);

    for number in 0..20 {
        let key = JobOption::Key(format!("account-{number}").into());
        site.producer("many-keys", |second| every(second, 3_600, 10)).options = vec![key];
    }
    site.worker("many-keys", 1, |_| 3_000);

    site.producer("render", |second| every(second, 7_200, 12));
    site.limit("render", QueueLimits { running: Some(1), ..QueueLimits::default() });
    site.worker("render", 4, |_| 180_000);

    site.producer("rejects", |_| PerSecond(1.0));
    site.worker("rejects", 2, |_| 100).fates = vec![(Fate::IsDiscarded, 0.04)];

    site.producer("fast-import", |second| PerSecond(if second % 3_600 < 60 { 6.0 } else { 0.0 }));
    site.worker("fast-import", 3, |_| 900);

    site.producer("one-long", |_| PerSecond(0.2));
    site.producer("one-long", |second| every(second + 3_500, 3_600, 1)).job.payload = "360000".into();
    site.worker("one-long", 2, |_| 100);

    site.producer("long-job", |second| every(second, 3_600, 1)).job.payload = "1000000".into();
    site.worker("long-job", 1, |_| 0);
    site
}

fn stays_calm(site: &mut Site, seconds: u64) {
    while site.second() < seconds {
        assert_eq!(site.step(), [], "in second {}", site.second());
    }
}

#[test]
fn healthy_workloads_raise_no_alarm() {
    let mut site = healthy(1);
    stays_calm(&mut site, 2_400);
    assert_eq!(site.idle_queues(), [""; 0]);
}

#[test]
#[ignore = "a day of virtual time"]
fn healthy_workloads_raise_no_alarm_for_a_day() {
    stays_calm(&mut healthy(2), 86_400);
}

/// Two jobs a second arrive in the queue `shop`, and each of its three workers can run one.
fn is_named(kind: Kind, text: &str, degrade: impl FnOnce(&mut Site)) {
    is_named_within(120, kind, text, degrade);
}

fn is_named_within(seconds: u64, kind: Kind, text: &str, degrade: impl FnOnce(&mut Site)) {
    let mut site = healthy(3);
    site.producer("shop", |_| PerSecond(2.0)).job.max_attempts = 1;
    for _ in 0..3 {
        site.worker("shop", 1, |_| 900);
    }
    stays_calm(&mut site, ONSET);
    degrade(&mut site);
    loop {
        let problems = site.step();
        assert!(problems.iter().all(|problem| problem.queue == "shop"), "{problems:?}");
        if problems.iter().any(|problem| Kind::of(problem) == kind && problem.detail.contains(text)) {
            return;
        }
        assert!(site.second() < ONSET + seconds, "{problems:?}");
    }
}

fn once(second: u64) -> Arrivals {
    Bulk((second == ONSET).into())
}

#[test]
fn much_slower_runs() {
    is_named(Kind::Backlog, "0.3/s complete", |site| {
        site.workers_of("shop").for_each(|worker| worker.run_ms = |_| 10_000);
    });
}

#[test]
fn somewhat_slower_runs() {
    is_named(Kind::Backlog, "the last in 2.", |site| {
        site.workers_of("shop").for_each(|worker| worker.run_ms = |_| 2_200);
    });
}

#[test]
fn more_arrivals() {
    is_named(Kind::Backlog, "waiting); 5.", |site| _ = site.producer("shop", |_| PerSecond(3.0)));
}

#[test]
fn fewer_workers() {
    is_named(Kind::Backlog, "1.0/s complete", |site| {
        site.workers_of("shop").skip(1).for_each(|worker| worker.duty = |_| Duty::Off);
    });
}

#[test]
fn a_flood_in_another_queue() {
    is_named(Kind::Backlog, "busy with queue import", |site| {
        site.producer("import", |second| Bulk(if second == ONSET { 3_000 } else { 0 }));
        site.workers_of("shop").for_each(|worker| worker.queues.push("import"));
    });
}

#[test]
fn dead_workers() {
    is_named(Kind::NoWorker, "is not claiming", |site| {
        for worker in site.workers_of("shop") {
            worker.lease_ms = 20_000;
            worker.duty = |second| if second < ONSET + 3 { Duty::On } else { Duty::Dead };
        }
    });
}

#[test]
fn hung_workers() {
    is_named(Kind::JobStuck, "3 runs without progress", |site| {
        site.workers_of("shop").for_each(|worker| worker.run_ms = |_| 1_000_000);
    });
}

#[test]
fn quiet_workers() {
    is_named(Kind::NoWorker, "was set quiet", |site| {
        for number in 1..=3 {
            site.apply(Op::Quiet(Quiet { worker: format!("shop-{number}").into(), quiet: true }));
        }
    });
}

#[test]
fn an_unknown_handler() {
    is_named(Kind::NoWorker, "no worker for shpo", |site| site.producer("shop", once).job.handler = "shpo".into());
}

#[test]
fn a_missing_label() {
    is_named(Kind::NoWorker, "with gpu", |site| {
        site.producer("shop", once).options = vec![JobOption::Needs("gpu".into())];
    });
}

#[test]
fn a_forgotten_pause() {
    is_named(Kind::Paused, "paused", |site| {
        _ = site.apply(Op::PauseQueue(PauseQueue { queue: "shop".into(), paused: true }));
    });
}

#[test]
fn too_low_a_rate() {
    is_named(Kind::Throttled, "rate limit", |site| site.limit("shop", rate(1, 1)));
}

#[test]
fn too_low_a_rate_per_minute() {
    is_named(Kind::Throttled, "rate limit", |site| site.limit("shop", rate(20, 60)));
}

#[test]
fn too_few_running_jobs() {
    is_named(Kind::Throttled, "limit of 1 running", |site| {
        site.limit("shop", QueueLimits { running: Some(1), ..QueueLimits::default() });
    });
}

#[test]
fn a_hot_key() {
    is_named(Kind::HeldByKeys, "ordering keys", |site| {
        site.worker("shop", 4, |_| 900);
        site.producer("shop", |_| PerSecond(3.0)).options = vec![JobOption::Key("account".into())];
    });
}

#[test]
fn a_failing_handler() {
    is_named(Kind::HandlerFailing, "shop fails", |site| {
        site.workers_of("shop").for_each(|worker| worker.failure_share = |_| 1.0);
    });
}

#[test]
fn one_failing_worker() {
    is_named(Kind::WorkerFailing, "shop-3 has failed", |site| {
        site.workers_of("shop").last().unwrap().failure_share = |_| 1.0;
    });
}

#[test]
fn a_small_share_of_discards() {
    is_named(Kind::JobsDiscarded, "were discarded", |site| {
        site.workers_of("shop").for_each(|worker| worker.failure_share = |_| 0.05);
    });
}

#[test]
fn too_short_a_timeout() {
    is_named(Kind::JobsDiscarded, "were discarded", |site| {
        let job = &mut site.producer("shop", |second| every(second, 10, 1)).job;
        job.payload = "4000".into();
        job.timeout_ms = Some(Millis(1_000));
        job.max_attempts = 1;
    });
}

#[test]
fn jobs_that_expire() {
    is_named(Kind::JobsDiscarded, "expired", |site| {
        site.producer("shop", |_| PerSecond(3.0)).options = vec![JobOption::Expires { after_ms: Millis(5_000) }];
    });
}

#[test]
fn a_poison_job() {
    is_named(Kind::PoisonJob, "has lost its worker 3 times", |site| {
        site.producer("shop", once).job.payload = "poison".into();
        site.workers_of("shop").for_each(|worker| worker.lease_ms = 10_000);
    });
}

fn all_workers_get(fate: Fate, share: f64, site: &mut Site) {
    site.producers.last_mut().unwrap().job.max_attempts = 25;
    for worker in site.workers_of("shop") {
        worker.fates = vec![(fate, share)];
        worker.run_percent = 10;
    }
}

#[test]
fn most_jobs_fail_in_every_attempt() {
    is_named(Kind::HandlerFailing, "shop fails", |site| all_workers_get(Fate::Fails, 0.6, site));
}

#[test]
fn every_job_snoozes() {
    is_named(Kind::JobsSnoozed, "keeps snoozing", |site| all_workers_get(Fate::Snoozes, 1.0, site));
}

#[test]
fn a_third_of_the_jobs_is_rejected() {
    is_named(Kind::JobsDiscarded, "were discarded", |site| all_workers_get(Fate::IsDiscarded, 0.3, site));
}

#[test]
fn a_deploy_starts_no_worker() {
    is_named_within(210, Kind::NoWorker, "has stopped", |site| {
        site.workers_of("shop").for_each(|worker| worker.duty = |_| Duty::Off);
    });
}

#[test]
fn a_tenth_of_the_jobs_fails_in_every_attempt() {
    is_named(Kind::HandlerFailing, "shop fails", |site| all_workers_get(Fate::Fails, 0.1, site));
}

#[test]
fn low_priority_starves_slowly() {
    is_named(Kind::Backlog, "waiting", |site| {
        site.producer("shop", |second| Bulk(if second == ONSET { 6 } else { 3 }));
        site.producer("shop", |second| every(second, 6, 1)).job.priority = 9;
        let count = site.producers.len();
        site.producers[count - 3].rate_factor = 0.0;
        site.producers[count - 2].job.payload = "1000".into();
    });
}

#[test]
fn one_failing_worker_whose_jobs_others_complete() {
    is_named(Kind::WorkerFailing, "shop-3 has failed", |site| {
        all_workers_get(Fate::Fails, 0.0, site);
        site.workers_of("shop").last().unwrap().failure_share = |_| 1.0;
    });
}
