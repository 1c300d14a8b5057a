//! Tracks a node's limited resources, and warns before any of them runs out and causes refusals.

use std::collections::{BTreeMap, VecDeque};

use raftdeck_jobs::{Jobs, ResourceKind};
use raftdeck_shared::wire::{Problem, ProblemCause, problem::Fix};
use raftdeck_types::{Millis, Uptime, size};

use crate::Kind;

/// A warning starts at the first threshold and ends below the second, so that it does not flap.
const WARNS_FROM_PERCENT: u64 = 80;
const WARNS_UNTIL_PERCENT: u64 = 78;

/// The minimum time between two stored samples.
const SAMPLE_MS: Millis = Millis(30_000);

/// Usage counts as growing steadily if it grew in this many consecutive intervals. We extrapolate from the slowest
/// interval, so that one large file does not look like a trend.
const INTERVALS: u64 = 3;
const INTERVAL_MS: Millis = Millis::MINUTE.times(10);
/// We warn if steady growth would exhaust the resource within this time.
const HORIZON_MINUTES: u64 = 240;

/// We also detect fast growth, using intervals of one sample. We only extrapolate that for this long.
const FAST_HORIZON_MINUTES: u64 = 10;

/// Maximum number of rows for a group's queues, and likewise for its users. We keep the fullest rows.
const ROWS_MAX: usize = 20;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Resource {
    Memory,
    Disk,
    KeyStore,
    CeleryStore,
    CeleryMemory,
    ShareOfMemory,
    ShareOfJobs,
    WaitingJobs,
    IdempotencyKeys,
}

impl Resource {
    /// Returns the name used in metrics, which ends with the unit.
    pub fn name(self) -> &'static str {
        match self {
            Resource::Memory => "memory_bytes",
            Resource::Disk => "disk_bytes",
            Resource::KeyStore => "key_store_bytes",
            Resource::CeleryStore => "celery_store_bytes",
            Resource::CeleryMemory => "celery_memory_bytes",
            Resource::ShareOfMemory => "share_bytes",
            Resource::ShareOfJobs => "share_jobs",
            Resource::WaitingJobs => "waiting_jobs",
            Resource::IdempotencyKeys => "idempotency_key_bytes",
        }
    }

    fn kind(self) -> Kind {
        match self {
            Resource::Memory => Kind::Cause(ProblemCause::Memory),
            Resource::Disk => Kind::DiskFilling,
            _ => Kind::NearLimit,
        }
    }
}

/// What a capacity applies to. Fields that are not relevant are empty or 0.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Scope {
    pub node: u64,
    pub group: u64,
    pub queue: String,
    pub user: String,
}

/// The usage and limit of one resource in one scope: a row in the node's table of capacities.
#[derive(Clone, Debug)]
pub struct Capacity {
    pub resource: Resource,
    pub scope: Scope,
    pub used: u64,
    pub limit: u64,
    /// A description of the largest consumer.
    pub holder: Option<String>,
}

impl Capacity {
    pub fn new(resource: Resource, used: u64, limit: u64) -> Capacity {
        Capacity { resource, scope: Scope::default(), used, limit, holder: None }
    }

    /// Returns the capacities of a group's job service, including each user's quota (their *share*).
    pub fn of_jobs(jobs: &Jobs, memory_bytes: u64) -> Vec<Capacity> {
        let queue_rows = jobs.limited_queues().filter_map(|(queue, limits)| {
            let row = Capacity::new(Resource::WaitingJobs, jobs.queue_counts(queue).waiting(), limits.waiting?.into());
            Some(Capacity { scope: Scope { queue: queue.to_owned(), ..Scope::default() }, ..row })
        });
        let mut user_rows = Vec::new();
        for user in jobs.holders() {
            let share = jobs.share(user);
            let usage = jobs.usage(user);
            let keys = jobs.keys_without_share(user, memory_bytes).filter(|(used, _)| *used > 0);
            let rows = [
                share.memory_bytes.map(|limit| Capacity::new(Resource::ShareOfMemory, usage.bytes(), limit)),
                share.jobs.map(|limit| Capacity::new(Resource::ShareOfJobs, usage.of(ResourceKind::Jobs).count, limit)),
                keys.map(|(used, limit)| Capacity::new(Resource::IdempotencyKeys, used, limit)),
            ];
            let scope = || Scope { user: user.to_string(), ..Scope::default() };
            user_rows.extend(rows.into_iter().flatten().map(|row| Capacity { scope: scope(), ..row }));
        }
        [fullest(queue_rows.collect()), fullest(user_rows)].concat()
    }

    fn percent(&self) -> u64 {
        self.used.saturating_mul(100) / self.limit.max(1)
    }

    fn free(&self) -> u64 {
        self.limit.saturating_sub(self.used)
    }

    /// Returns whether another problem already reports the refusals: `low_disk`, `limit_reached` or `queue_full`.
    fn is_reported_as_full(&self) -> bool {
        self.free() == 0 && matches!(self.resource, Resource::Disk | Resource::KeyStore | Resource::WaitingJobs)
    }

    fn describe(&self) -> String {
        let count = format!("{} of {}", self.used, self.limit);
        let bytes = format!("{} of {}", size::format(self.used), size::format(self.limit));
        match self.resource {
            Resource::Memory => format!("jobs and keys take {bytes} of memory"),
            Resource::Disk => format!("its data takes {bytes} that the disk has room for"),
            Resource::KeyStore => format!("the key store holds {bytes} (store_mb)"),
            Resource::CeleryStore => format!("Celery's results take {bytes} in the key store (celery_percent)"),
            Resource::CeleryMemory => format!("Celery's results take {bytes} of memory (celery_percent)"),
            Resource::ShareOfMemory => format!("holds {bytes} of its share of memory"),
            Resource::ShareOfJobs => format!("has {count} unfinished jobs of its share"),
            Resource::WaitingJobs => format!("has {count} jobs that may wait"),
            Resource::IdempotencyKeys => format!("keeps {bytes} of idempotency keys and unique keys"),
        }
    }

    /// Builds the warning. `minutes_left` is the estimated time until the limit, or `None` if usage is not growing.
    fn problem(&self, minutes_left: Option<u64>) -> Problem {
        let outlook = match minutes_left {
            _ if self.free() == 0 => "the limit is reached".to_owned(),
            None => "not growing".to_owned(),
            Some(minutes @ ..=HORIZON_MINUTES) => format!("full in about {} min", minutes.max(1)),
            Some(minutes) => format!("full in about {} h", minutes / 60),
        };
        let holder = self.holder.as_ref().map(|holder| format!("; {holder}")).unwrap_or_default();
        let Scope { node, group, queue, user } = self.scope.clone();
        let in_group = if group > 0 { format!(" in group {group}") } else { String::new() };
        let problem = self.resource.kind().problem(node, format!("{}{in_group}, {outlook}{holder}", self.describe()));
        let mut problem = Problem { group, queue, user, resource: self.resource.name().to_owned(), ..problem };
        if self.resource == Resource::WaitingJobs {
            problem.fix = Fix::RaiseWaiting.into();
            problem.fix_jobs = u32::try_from(2 * self.limit).unwrap_or(u32::MAX);
        }
        problem
    }
}

/// Returns the `ROWS_MAX` rows that are closest to their limits.
fn fullest(mut rows: Vec<Capacity>) -> Vec<Capacity> {
    rows.sort_by_key(|row| std::cmp::Reverse(row.percent()));
    rows.truncate(ROWS_MAX);
    rows
}

/// How much of a resource was free at one time.
#[derive(Clone, Copy, Debug)]
struct Sample {
    at_ms: Uptime,
    free: u64,
}

#[derive(Debug, Default)]
struct History {
    /// Oldest first.
    samples: VecDeque<Sample>,
    has_warned: bool,
}

impl History {
    fn add(&mut self, now: Sample) {
        if self.samples.back().is_none_or(|last| now.at_ms - last.at_ms >= SAMPLE_MS) {
            self.samples.push_back(now);
        }
        while self.samples.get(1).is_some_and(|second| now.at_ms - second.at_ms >= (INTERVALS + 1) * INTERVAL_MS) {
            self.samples.pop_front();
        }
    }

    /// Returns the newest sample that is at least `ms` older than `now`.
    fn sample_before(&self, now: Sample, ms: Millis) -> Option<Sample> {
        self.samples.iter().rfind(|sample| now.at_ms - sample.at_ms >= ms).copied()
    }

    /// Estimates the minutes until the resource is exhausted, if the free amount has been shrinking steadily.
    fn steady_minutes_left(&self, now: Sample, interval_ms: Millis) -> Option<u64> {
        let mut slowest = 0;
        let mut to = now;
        for _ in 0..INTERVALS {
            let from = self.sample_before(to, interval_ms)?;
            slowest = slowest.max(minutes_left(now.free, from, to)?);
            to = from;
        }
        Some(slowest)
    }

    /// Estimates the minutes until the resource is exhausted, at the most recent rate.
    fn minutes_left(&self, now: Sample) -> Option<u64> {
        let at_rate_over =
            |ms| minutes_left(now.free, self.sample_before(now, ms).or(self.samples.front().copied())?, now);
        at_rate_over(Millis::MINUTE).or_else(|| at_rate_over(INTERVAL_MS))
    }
}

/// Returns how many minutes `free` would last at the rate of use between two samples. `None` if usage did not grow.
fn minutes_left(free: u64, from: Sample, to: Sample) -> Option<u64> {
    let consumed = from.free.saturating_sub(to.free);
    let ms = (u128::from(free) * u128::from((to.at_ms - from.at_ms).0)).checked_div(consumed.into())?;
    u64::try_from(ms / u128::from(Millis::MINUTE.0)).ok()
}

#[derive(Debug, Default)]
pub struct Forecast(BTreeMap<(Resource, Scope), History>);

impl Forecast {
    /// Samples the complete table of capacities, and returns the warnings. `uptime_ms` must never decrease.
    pub fn problems(&mut self, table: &[Capacity], uptime_ms: Uptime) -> Vec<Problem> {
        let mut before = std::mem::take(&mut self.0);
        let mut problems = Vec::new();
        for row in table {
            let key = (row.resource, row.scope.clone());
            let mut history = before.remove(&key).unwrap_or_default();
            let now = Sample { at_ms: uptime_ms, free: row.free() };
            history.add(now);
            // Once we have warned, use twice the horizon, so that the warning does not flap.
            let fills_within = |interval_ms, horizon: u64| {
                let horizon = if history.has_warned { 2 * horizon } else { horizon };
                history.steady_minutes_left(now, interval_ms).is_some_and(|minutes| minutes < horizon)
            };
            // Skip the key-value store: its history grows steadily, but is compacted before it fills up.
            let fills_soon = row.resource != Resource::KeyStore
                && (fills_within(INTERVAL_MS, HORIZON_MINUTES) || fills_within(SAMPLE_MS, FAST_HORIZON_MINUTES));
            let is_high = row.percent() >= if history.has_warned { WARNS_UNTIL_PERCENT } else { WARNS_FROM_PERCENT };
            history.has_warned = is_high || fills_soon;
            if history.has_warned && !row.is_reported_as_full() {
                problems.push(row.problem(history.minutes_left(now)));
            }
            self.0.insert(key, history);
        }
        problems
    }
}
