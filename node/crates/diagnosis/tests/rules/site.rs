//! Simulates producers and workers on the real state machine. Their behaviour is a function of virtual time.

use std::{
    collections::BTreeMap,
    hash::{DefaultHasher, Hasher as _},
    sync::Arc,
};

use raftdeck_diagnosis::{
    Tracker,
    queues::Scan,
    waiting::{BusyWorkers, Executors, Inspection},
};
use raftdeck_jobs::{
    Ack, Acks, Claim, Command, Cron, Failure, Failures, Heartbeat, Job, JobId, JobOption, JobRecords, JobState, Jobs,
    Lease, Machine, Meta, NewJob, Op, Overlap, QueueLimits, Register, Release, Reply, Report, Schedule, SetLimits,
    Submit,
};
use raftdeck_shared::wire::{JournalRecord, Problem};
use raftdeck_state_machine::Key;
use raftdeck_types::{LogTime, Millis, Progress, Stamp, WallTime};
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};

const START_MS: u64 = 86_400_000;
const STEP_MS: u64 = 250;

#[derive(Clone, Copy)]
pub(crate) enum Arrivals {
    PerSecond(f64),
    Bulk(usize),
}

pub(crate) struct Producer {
    pub(crate) job: NewJob,
    pub(crate) options: Vec<JobOption>,
    arrivals: fn(u64) -> Arrivals,
    pub(crate) rate_factor: f64,
}

#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Duty {
    On,
    /// The worker finishes its jobs and leaves.
    Off,
    /// The worker gives its jobs back and leaves.
    Releases,
    Dead,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Fate {
    Fails,
    Snoozes,
    Hangs,
    IsDiscarded,
}

pub(crate) struct Worker {
    name: String,
    pub(crate) queues: Vec<&'static str>,
    slots: usize,
    /// Whether the worker claims a job for each slot, but runs only one at a time.
    pub(crate) prefetches: bool,
    pub(crate) registers: bool,
    pub(crate) reports_progress: bool,
    pub(crate) duty: fn(u64) -> Duty,
    pub(crate) run_ms: fn(u64) -> u64,
    pub(crate) failure_share: fn(u64) -> f64,
    /// The fractions of jobs that meet the same fate in every attempt.
    pub(crate) fates: Vec<(Fate, f64)>,
    pub(crate) run_percent: u64,
    pub(crate) lease_ms: u64,
    was_on: bool,
    running: Vec<(Lease, u64)>,
}

pub(crate) struct Site {
    machine: Machine,
    rng: StdRng,
    pub(crate) now_ms: u64,
    pub(crate) journal: Vec<JournalRecord>,
    pub(crate) producers: Vec<Producer>,
    workers: Vec<Worker>,
    scan: Scan,
    tracker: Tracker,
    pub(crate) executors: Executors,
    stored: Stored,
}

/// The part of the state machine that survives a restart.
#[derive(Default)]
struct Stored {
    live: BTreeMap<JobId, Arc<Job>>,
    rows: BTreeMap<&'static str, BTreeMap<Key, Vec<u8>>>,
}

pub(crate) fn schedule(expression: &str, job: NewJob) -> Schedule {
    Schedule {
        expression: expression.into(),
        cron: Cron::parse(expression).unwrap(),
        zone: Default::default(),
        clock_change: Default::default(),
        job,
        overlap: Overlap::Skip,
        catch_up: Default::default(),
        catch_up_ms: Millis(3_600_000),
        jitter_ms: Millis::ZERO,
        start_ms: None,
        end_ms: None,
        extras: Default::default(),
    }
}

impl Site {
    pub(crate) fn new(seed: u64) -> Site {
        Site {
            machine: Machine::new(),
            rng: StdRng::seed_from_u64(seed),
            now_ms: START_MS,
            journal: Vec::new(),
            producers: Vec::new(),
            workers: Vec::new(),
            scan: Scan::default(),
            tracker: Tracker::default(),
            executors: Executors::default(),
            stored: Stored::default(),
        }
    }

    /// Adds a producer, whose handler is named after the queue.
    pub(crate) fn producer(&mut self, queue: &str, arrivals: fn(u64) -> Arrivals) -> &mut Producer {
        let job = NewJob { queue: queue.into(), handler: queue.into(), max_attempts: 20, ..NewJob::default() };
        self.producers.push(Producer { job, options: Vec::new(), arrivals, rate_factor: 1.0 });
        self.producers.last_mut().unwrap()
    }

    /// Adds a worker. A queue's workers are named `QUEUE-1`, `QUEUE-2` and so on.
    pub(crate) fn worker(&mut self, queue: &'static str, slots: usize, run_ms: fn(u64) -> u64) -> &mut Worker {
        let name = format!("{queue}-{}", 1 + self.workers_of(queue).count());
        self.workers.push(Worker {
            name,
            queues: vec![queue],
            slots,
            prefetches: false,
            registers: true,
            reports_progress: false,
            duty: |_| Duty::On,
            run_ms,
            failure_share: |_| 0.0,
            fates: Vec::new(),
            run_percent: 100,
            lease_ms: 3_600_000,
            was_on: false,
            running: Vec::new(),
        });
        self.workers.last_mut().unwrap()
    }

    pub(crate) fn workers_of(&mut self, queue: &'static str) -> impl Iterator<Item = &mut Worker> {
        self.workers.iter_mut().filter(move |worker| worker.queues[0] == queue)
    }

    pub(crate) fn limit(&mut self, queue: &str, limits: QueueLimits) {
        self.apply(Op::SetLimits(SetLimits { queue: queue.into(), limits }));
    }

    pub(crate) fn apply(&mut self, op: Op) -> Reply {
        // Setting an elapsed time selects the log format in which a job records its schedule.
        let command = Command { elapsed_ms: Some(Millis::MAX), ..Command::of(Stamp(self.now_ms), op, None) };
        self.machine.apply(self.machine.applied() + 1, &command).answers.remove(0).reply
    }

    pub(crate) fn jobs(&self) -> &Jobs {
        self.machine.service()
    }

    /// A new leader has the same jobs, statistics and problems, but no trends.
    pub(crate) fn fail_over(&mut self) {
        self.scan = Scan::default();
    }

    /// A node that has restarted has the same jobs and problems, but neither statistics nor trends.
    pub(crate) fn restart(&mut self) {
        let meta = self.persist();
        let mut machine = Machine::new();
        for table in machine.tables() {
            for (key, record) in self.stored.rows.get(table.schema().table).into_iter().flatten() {
                table.load(key.clone(), record).unwrap();
            }
        }
        let records = JobRecords { jobs: self.stored.live.values().cloned().collect(), ..JobRecords::default() };
        self.machine = machine.restore(self.machine.applied(), &meta, records).unwrap();
        self.fail_over();
    }

    fn persist(&mut self) -> Meta {
        let changes = self.machine.take_changes();
        for job in &changes.records.jobs {
            if job.state.is_final() {
                self.stored.live.remove(&job.id);
            } else {
                self.stored.live.insert(job.id, Arc::clone(job));
            }
        }
        for table in &changes.tables {
            let rows = self.stored.rows.entry(table.schema.table).or_default();
            for key in &table.delete {
                rows.remove(key);
            }
            rows.extend(table.put.iter().cloned());
            rows.retain(|key, _| table.delete_below == 0 || *key >= Key::Number(table.delete_below));
        }
        self.machine.persisted(&changes);
        changes.meta
    }

    pub(crate) fn describe_journal(&self) -> String {
        let lines = self.journal.iter().map(|record| {
            let change = record.problem.as_ref().unwrap();
            let problem = change.problem.as_ref().unwrap();
            let [at, since] = [record.at_ms, problem.since_ms].map(|ms| (ms - START_MS) / 1_000);
            format!("  {at}: {} since {since}: {}\n", if change.ended { "end" } else { &problem.kind }, problem.detail)
        });
        Vec::from_iter(lines).concat()
    }

    pub(crate) fn second(&self) -> u64 {
        (self.now_ms - START_MS) / 1_000
    }

    pub(crate) fn idle_queues(&self) -> Vec<&str> {
        let queues = self.producers.iter().map(|producer| producer.job.queue.as_str());
        queues.filter(|queue| self.machine.service().queue_counts(queue).get(JobState::Completed) == 0).collect()
    }

    /// Advances time by a second, and returns what a node would report.
    pub(crate) fn step(&mut self) -> Vec<Problem> {
        for _ in 0..1_000 / STEP_MS {
            self.produce();
            self.now_ms += STEP_MS;
            if self.now_ms.is_multiple_of(1_000) {
                self.apply(Op::Tick);
            }
            let mut workers = std::mem::take(&mut self.workers);
            let first = self.rng.random_range(0..workers.len());
            let (early, late) = workers.split_at_mut(first);
            let mut order = Vec::from_iter(late.iter_mut().chain(early));
            if self.rng.random() {
                order.reverse();
            }
            for worker in order {
                self.work(worker);
            }
            self.workers = workers;
        }
        if self.second().is_multiple_of(600) {
            self.persist();
        }
        let inspection = Inspection {
            jobs: self.machine.service(),
            executors: &self.executors,
            elsewhere: &BusyWorkers::new(),
            now: LogTime(self.now_ms),
        };
        let found = self.scan.step(inspection, &self.tracker.of_group(1));
        self.journal.extend(self.tracker.update(found, Vec::new(), WallTime(self.now_ms)));
        self.tracker.problems()
    }

    fn produce(&mut self) {
        let mut jobs = Vec::new();
        for producer in &self.producers {
            let count = match (producer.arrivals)(self.second()) {
                Arrivals::Bulk(count) if self.now_ms.is_multiple_of(1_000) => count,
                Arrivals::Bulk(_) => 0,
                Arrivals::PerSecond(rate) => {
                    let mean = producer.rate_factor * rate * STEP_MS as f64 / 1000.0;
                    let trials = if mean > 4.0 { 64 } else { 8 };
                    (0..trials).filter(|_| self.rng.random_bool(mean / f64::from(trials))).count()
                }
            };
            jobs.extend((0..count).map(|_| (producer.job.clone(), producer.options.clone())));
        }
        if !jobs.is_empty() {
            assert!(matches!(self.apply(Op::Submit(Submit::with_options(jobs))), Reply::Submitted(Ok(_))));
        }
    }

    fn work(&mut self, worker: &mut Worker) {
        let second = self.second();
        let duty = (worker.duty)(second);
        if duty == Duty::Dead {
            return;
        }
        let is_on = duty == Duty::On;
        let names = || worker.queues.iter().map(|queue| (*queue).into()).collect();
        if worker.registers && (is_on != worker.was_on || (is_on && self.now_ms.is_multiple_of(30_000))) {
            self.apply(Op::Register(Register {
                worker: (*worker.name).into(),
                handlers: names(),
                stopping: !is_on,
                ..Register::default()
            }));
        }
        worker.was_on = is_on;
        if !worker.running.is_empty() {
            let leases = worker.running.iter().map(|(lease, _)| *lease);
            if duty == Duty::Releases {
                self.apply(Op::Release(Release { leases: leases.collect(), delay_ms: Millis::ZERO, misfit: None }));
                worker.running.clear();
            } else if self.now_ms.is_multiple_of(5_000) {
                self.apply(Op::Heartbeat(Heartbeat { leases: leases.collect(), lease_ms: Millis(worker.lease_ms) }));
            }
        }
        worker.running.retain(|&(lease, end_ms)| {
            let Lease { job, token } = lease;
            let fate = fate_of(job.0, &worker.fates);
            if self.now_ms < end_ms || fate == Some(Fate::Hangs) {
                if worker.reports_progress && fate != Some(Fate::Hangs) && self.now_ms.is_multiple_of(5_000) {
                    self.apply(Op::Report(Report {
                        lease,
                        progress: Box::new(Progress { done: second, total: 100_000, ..Progress::default() }),
                    }));
                }
                return true;
            }
            if fate == Some(Fate::Snoozes) {
                self.apply(Op::Release(Release { leases: vec![lease], delay_ms: Millis(15_000), misfit: None }));
            } else if fate.is_some() || self.rng.random_bool((worker.failure_share)(second)) {
                let non_retryable = fate == Some(Fate::IsDiscarded);
                let failure = Failure { job, token, error: "503".into(), retry_after_ms: None, non_retryable };
                self.apply(Op::Fail(Failures { failures: vec![failure] }));
            } else {
                self.apply(Op::Ack(Acks { acks: vec![Ack::new(job, token, Default::default())] }));
            }
            false
        });
        let has_jobs = |queue: &&str| self.machine.service().queue_counts(queue).get(JobState::Available) > 0;
        if !is_on || worker.running.len() == worker.slots || !worker.queues.iter().any(has_jobs) {
            return;
        }
        let max_jobs = (worker.slots - worker.running.len()).try_into().unwrap();
        let claim = Claim {
            worker: (*worker.name).into(),
            queues: names(),
            handlers: names(),
            max_jobs,
            lease_ms: Millis(worker.lease_ms),
            round_robin: false,
            terms: Default::default(),
        };
        let Reply::Claimed(claimed) = self.apply(Op::Claim(claim)) else { panic!("not the reply to a claim") };
        for job in claimed {
            // The payload either specifies the job's run time, or makes the worker forget the job.
            let payload = self.machine.service().job(job.id).unwrap().payload.to_bytes();
            let run_ms = match str::from_utf8(&payload).unwrap() {
                "" => (worker.run_ms)(second) * worker.run_percent / 100 * self.rng.random_range(50..=150) / 100,
                "poison" => continue,
                ms => ms.parse().unwrap(),
            };
            let start_ms = match worker.running.last() {
                Some((_, end_ms)) if worker.prefetches => *end_ms,
                _ => self.now_ms,
            };
            worker.running.push((Lease { job: job.id, token: job.token }, start_ms + run_ms));
        }
    }
}

fn fate_of(job: u64, fates: &[(Fate, f64)]) -> Option<Fate> {
    let mut hasher = DefaultHasher::new();
    hasher.write_u64(job);
    let mut place = hasher.finish() as f64 / u64::MAX as f64;
    fates.iter().find_map(|(fate, share)| {
        place -= share;
        (place < 0.0).then_some(*fate)
    })
}
