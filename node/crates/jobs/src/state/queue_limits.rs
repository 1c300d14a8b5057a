//! Queue limits: how many jobs may run concurrently, start per period, and wait.
//!
//! All limits are exact regardless of the number of workers, because a single log decides which worker gets each job.
//! The running count is derived from the jobs themselves, so slots cannot leak. Only rate limits need a table, which
//! holds the starts of the last period. Ticks remove the starts that no longer count.
//!
//! Invariant: the number of jobs that a queue or key may start depends only on persisted state, and not on when it was
//! last computed. Otherwise a node that restarted would hand out different jobs than the other nodes.

use raftdeck_state_machine::{Feature, Map, Set, Table, Tracked, digest, footprint};
use raftdeck_types::{
    ForwardTime, JobId, JobState, Millis, Name, Subject, scoped,
    validation::{Invalid, between},
};
use serde::{Deserialize, Serialize};

use super::{Jobs, ledger::ResourceKind, limit_sweep::SweepTable};
use crate::limits::{MANY_JOBS, RATE_JOBS_MAX, RATE_MS_MAX, RATE_MS_MIN, WHOLE_PPM};

/// A rate's period is divided into this many buckets, and a tick expires one bucket at a time. A start counts until the
/// end of its bucket has left the period. The limit thus holds for any window, and at least 95 % of it can be used.
const BUCKETS: u64 = 20;

/// The limits of a queue. `None` means unlimited, unless noted otherwise.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct QueueLimits {
    /// Maximum number of running jobs.
    pub running: Option<u32>,
    /// Maximum rate at which jobs start.
    pub rate: Option<Rate>,
    /// Maximum number of running jobs with the same key. Defaults to 1.
    pub running_per_key: Option<u32>,
    /// Maximum rate at which jobs with the same key start.
    pub rate_per_key: Option<Rate>,
    /// Maximum number of waiting jobs. Further submits are refused.
    pub waiting: Option<u32>,
    /// How long a due job may stay unfinished before the diagnosis reports a problem. 0 means unlimited, and `None`
    /// uses the default. This does not affect the jobs.
    #[serde(skip)]
    pub max_wait_ms: Option<Millis>,
    /// How many jobs per million may be discarded before the diagnosis reports a problem. `None` uses the default. This
    /// does not affect the jobs.
    #[serde(skip)]
    pub max_discarded_ppm: Option<u32>,
}

/// A rate limit: at most `jobs` starts in any window of `period_ms`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rate {
    pub jobs: u32,
    pub period_ms: Millis,
}

/// The starts in the last period, for a queue or a key.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Starts {
    /// For each bucket, when it expires and its number of starts. Rates use forward time (see `time_rewinds.rs`).
    parts: Vec<(ForwardTime, u32)>,
}

/// A queue's limits as they are stored. Trailing unset fields are omitted, so a row without the newer settings is
/// encoded as in earlier releases.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
pub(crate) struct StoredLimits {
    limits: QueueLimits,
    #[serde(deserialize_with = "raftdeck_state_machine::default_if_absent")]
    max_wait_ms: Option<Millis>,
    #[serde(deserialize_with = "raftdeck_state_machine::default_if_absent")]
    max_discarded_ppm: Option<u32>,
}

impl Serialize for StoredLimits {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        if self.max_discarded_ppm.is_some() {
            (self.limits, self.max_wait_ms, self.max_discarded_ppm).serialize(serializer)
        } else if self.max_wait_ms.is_some() {
            (self.limits, self.max_wait_ms).serialize(serializer)
        } else {
            self.limits.serialize(serializer)
        }
    }
}

impl StoredLimits {
    fn of(limits: QueueLimits) -> StoredLimits {
        StoredLimits {
            limits: QueueLimits { max_wait_ms: None, max_discarded_ppm: None, ..limits },
            max_wait_ms: limits.max_wait_ms,
            max_discarded_ppm: limits.max_discarded_ppm,
        }
    }

    pub(crate) fn limits(&self) -> QueueLimits {
        QueueLimits { max_wait_ms: self.max_wait_ms, max_discarded_ppm: self.max_discarded_ppm, ..self.limits }
    }
}

#[derive(Clone, Debug)]
pub(crate) struct LimitTable;

impl Table for LimitTable {
    const NAME: &'static str = "queue_limits";
    type Key = Name;
    type Value = StoredLimits;

    fn digest(queue: &Name, limits: &StoredLimits) -> u64 {
        digest(&("limits", queue, limits))
    }
}

#[derive(Clone, Debug)]
pub(crate) struct StartTable;

impl Table for StartTable {
    const NAME: &'static str = "starts";
    /// The *scope*: a queue, or a queue and a key.
    type Key = Name;
    type Value = Starts;

    fn heap_bytes(starts: &Starts) -> u64 {
        (starts.parts.len().max(4) * size_of::<(ForwardTime, u32)>()) as u64
    }

    fn digest(scope: &Name, starts: &Starts) -> u64 {
        digest(&("starts", scope, starts))
    }
}

/// The limits of all queues, and their current usage.
#[derive(Clone, Debug, Default)]
pub(crate) struct Limited {
    pub(crate) table: Tracked<LimitTable>,
    pub(crate) starts: Tracked<StartTable>,
    pub(crate) sweeps: Tracked<SweepTable>,
    /// When the oldest bucket of each scope expires.
    due: Set<(ForwardTime, Name)>,
    /// How many more jobs each limited queue may start now.
    capacities: Map<Name, u64>,
    /// The number of available jobs that each queue's limits hold back.
    withheld: Map<Name, u64>,
    pub(crate) withheld_total: u64,
}

footprint!(Limited { table, starts, sweeps, due, capacities, withheld }, fixed { withheld_total });

impl QueueLimits {
    pub fn has_rate(&self) -> bool {
        self.rate.is_some() || self.rate_per_key.is_some()
    }

    pub fn validate(&self) -> Result<(), Invalid> {
        for (what, limit) in [
            (Subject::NumberOfRunningJobs, self.running),
            (Subject::NumberOfRunningJobsPerKey, self.running_per_key),
            (Subject::NumberOfWaitingJobs, self.waiting),
        ] {
            limit.map_or(Ok(()), |limit| between(what, limit as usize, 1, MANY_JOBS, ""))?;
        }
        for rate in [self.rate, self.rate_per_key].into_iter().flatten() {
            between(Subject::NumberOfJobsOfRate, rate.jobs, 1, RATE_JOBS_MAX, "")?;
            between(Subject::PeriodOfRate, rate.period_ms, RATE_MS_MIN, RATE_MS_MAX, " ms")?;
        }
        between(Subject::ShareOfDiscardedJobs, self.max_discarded_ppm.unwrap_or(0), 0, WHOLE_PPM, " per million")
    }
}

impl Starts {
    fn count(&self) -> u32 {
        self.parts.iter().map(|(_, count)| count).sum()
    }

    fn due_ms(&self) -> Option<ForwardTime> {
        self.parts.first().map(|(until_ms, _)| *until_ms)
    }

    fn add(&mut self, rate: Rate, now: ForwardTime) {
        let until_ms = rate.counts_until_ms(now);
        match self.parts.last_mut() {
            Some((last_ms, count)) if *last_ms == until_ms => *count += 1,
            Some(_) | None => self.parts.push((until_ms, 1)),
        }
    }

    /// Lets each start count for the period of a new rate instead of the old one.
    fn change_period(&mut self, old: Rate, new: Rate, now: ForwardTime) {
        for (until_ms, _) in &mut self.parts {
            // The old rate has rounded the time of the start up, but no start lies in the future.
            let started_ms = (*until_ms - old.period_ms).min(now);
            *until_ms = new.counts_until_ms(started_ms);
        }
    }
}

impl Rate {
    /// Returns when a start stops counting. We round up to the end of a bucket, so that nearby starts share an entry.
    fn counts_until_ms(self, started_ms: ForwardTime) -> ForwardTime {
        let bucket_ms = self.period_ms.0.div_ceil(BUCKETS);
        ForwardTime((started_ms + self.period_ms).0.div_ceil(bucket_ms).saturating_mul(bucket_ms))
    }
}

impl Limited {
    /// Rebuilds the index after the tables have been loaded.
    pub(crate) fn restore(&mut self) {
        self.due = self.starts.iter().filter_map(|(scope, starts)| Some((starts.due_ms()?, scope.clone()))).collect();
    }

    pub(crate) fn get(&self, queue: &str) -> Option<QueueLimits> {
        if self.table.is_empty() { None } else { self.table.get(queue).map(StoredLimits::limits) }
    }

    /// Returns how many more jobs a queue may start now, or `None` if unlimited.
    pub(crate) fn capacity(&self, queue: &str) -> Option<u64> {
        self.capacities.get(queue).copied()
    }

    /// Returns whether a queue's limits currently prevent any job from starting.
    pub(crate) fn is_full(&self, queue: &str) -> bool {
        !self.capacities.is_empty() && self.capacities.get(queue) == Some(&0)
    }

    /// Returns how many more starts the rate allows now for a queue or key.
    fn rate_left(&self, scope: &str, rate: Option<Rate>) -> u32 {
        let Some(rate) = rate else { return u32::MAX };
        rate.jobs.saturating_sub(self.starts.get(scope).map_or(0, Starts::count))
    }

    /// Counts a start against the rate of a queue or key.
    fn started(&mut self, scope: Name, rate: Rate, now: ForwardTime) {
        let mut starts = self.starts.get(&scope).cloned().unwrap_or_default();
        starts.add(rate, now);
        self.set_starts(scope, starts);
    }

    fn set_starts(&mut self, scope: Name, starts: Starts) {
        if let Some(before_ms) = self.starts.get(&scope).and_then(Starts::due_ms) {
            self.due.remove(&(before_ms, scope.clone()));
        }
        match starts.due_ms() {
            Some(due_ms) => {
                self.due.insert((due_ms, scope.clone()));
                self.starts.insert(scope, starts);
            }
            None => drop(self.starts.remove(&scope)),
        }
    }

    pub(crate) fn due_ms(&self) -> Option<ForwardTime> {
        self.due.first().map(|(due_ms, _)| *due_ms)
    }

    /// Removes the expired starts of the next scope that is due, and returns that scope.
    fn expire_starts(&mut self, now: ForwardTime) -> Option<Name> {
        let (_, scope) = self.due.first().filter(|(due_ms, _)| *due_ms <= now)?.clone();
        let mut starts = self.starts.get(&scope).cloned().unwrap_or_default();
        starts.parts.retain(|(until_ms, _)| *until_ms > now);
        self.set_starts(scope.clone(), starts);
        Some(scope)
    }

    /// Sets the limits of a queue. The caller decides whether its recent starts still count.
    pub(crate) fn set(&mut self, queue: &Name, limits: QueueLimits) {
        if limits == QueueLimits::default() {
            self.table.remove(queue);
            self.set_capacity(queue, 0, None);
        } else {
            self.table.insert(queue.clone(), StoredLimits::of(limits));
        }
    }

    /// Records how many jobs a queue may start now (`None` if unlimited), and how many `available` jobs must wait.
    fn set_capacity(&mut self, queue: &Name, available: u64, capacity: Option<u64>) {
        match capacity {
            Some(capacity) => drop(self.capacities.insert(queue.clone(), capacity)),
            None => drop(self.capacities.remove(queue)),
        }
        let withheld = capacity.map_or(0, |capacity| available.saturating_sub(capacity));
        let before = match withheld {
            0 => self.withheld.remove(queue),
            _ => self.withheld.insert(queue.clone(), withheld),
        };
        self.withheld_total = self.withheld_total + withheld - before.unwrap_or(0);
    }
}

impl Jobs {
    /// Computes how many more jobs a queue may start now, or `None` if unlimited.
    fn compute_capacity(&self, queue: &Name) -> Option<u64> {
        let limits = self.limited.get(queue)?;
        let running = self.queue_counts(queue).get(JobState::Running);
        let by_running = limits.running.map(|limit| u64::from(limit).saturating_sub(running));
        let by_rate = limits.rate.map(|rate| u64::from(self.limited.rate_left(queue, Some(rate))));
        by_running.into_iter().chain(by_rate).min()
    }

    /// Counts the start of a job against the rates of its queue and its key.
    pub(crate) fn count_start(&mut self, job: JobId, now: ForwardTime) {
        if self.limited.table.is_empty() {
            return;
        }
        let record = self.live.expect(job);
        let Some(limits) = self.limited.get(&record.queue) else { return };
        if let Some(rate) = limits.rate {
            self.limited.started(record.queue.clone(), rate, now);
        }
        if let Some(line) = record.line()
            && let Some(rate) = self.limited.line_limits(&record.queue, &line).rate_per_key
        {
            self.ledger.charge(record.options.owner(), ResourceKind::Rates, &line, line.len());
            self.limited.started(line, rate, now);
        }
    }

    /// Expires old starts, so that rate-limited queues and keys can start more jobs. Handles at most `maximum` scopes,
    /// and returns how many it handled.
    pub(crate) fn expire_rate_windows(&mut self, maximum: u32, now: ForwardTime) -> u32 {
        let mut moved = 0;
        while moved < maximum
            && let Some(scope) = self.limited.expire_starts(now)
        {
            // A scope is a queue's name, followed by a space and a key if the limit is per key.
            let queue = scope.split(' ').next().unwrap_or_default().into();
            if scope != queue {
                if self.limited.starts.get(&scope).is_none() {
                    self.ledger.refund(ResourceKind::Rates, &scope);
                }
                self.refresh_line(&queue, &scope);
            }
            self.refresh_queue(&queue);
            moved += 1;
        }
        moved
    }

    /// Recomputes which lines and queues are open, after a restart.
    pub(crate) fn refresh_all(&mut self) {
        let limited: Vec<Name> =
            self.limited_queues().map(|(queue, _)| queue).chain(self.paused_queues()).map(Name::from).collect();
        let lines: Vec<(Name, Name)> =
            self.lines.iter().map(|(queue, key, _)| (queue.into(), scoped(queue, key))).collect();
        lines.iter().for_each(|(queue, line)| self.refresh_line(queue, line));
        limited.iter().for_each(|queue| self.refresh_queue(queue));
    }

    /// Sets a queue's limits. The default value removes them. `now` is in forward time.
    pub(crate) fn set_limits(&mut self, queue: &Name, limits: QueueLimits, now: ForwardTime) {
        let before = self.queue_limits(queue);
        self.limited.set(queue, limits);
        self.change_rate(queue, before.rate, limits.rate, now);
        if limits.max_discarded_ppm != before.max_discarded_ppm {
            self.statistics.dismiss_queue(queue);
        }
        self.begin_sweep(queue, before, now);
        self.refresh_queue(queue);
    }

    /// Returns whether a change of limits affects the starts counted against a rate. In older log formats it always
    /// does.
    pub(super) fn affects_rate(&self, before: Option<Rate>, after: Option<Rate>) -> bool {
        before != after || !self.format.has(Feature::NarrowChanges)
    }

    /// Carries the starts of a queue or key over to its new rate. Drops them if it has none, or in older log formats.
    pub(super) fn change_rate(&mut self, scope: &Name, before: Option<Rate>, after: Option<Rate>, now: ForwardTime) {
        if !self.affects_rate(before, after) {
            return;
        }
        let mut starts = self.limited.starts.get(scope).cloned().unwrap_or_default();
        if let (Some(old), Some(new)) = (before, after)
            && self.format.has(Feature::RatesKeepStarts)
        {
            if old.period_ms != new.period_ms {
                starts.change_period(old, new, now);
            }
        } else {
            starts = Starts::default();
            self.ledger.refund(ResourceKind::Rates, scope);
        }
        self.limited.set_starts(scope.clone(), starts);
    }

    /// Recomputes how many of a queue's jobs can start, after something in the queue has changed.
    pub(crate) fn refresh_queue(&mut self, queue: &Name) {
        let is_paused = self.is_paused(queue);
        let is_limited = self.limited.get(queue).is_some();
        if is_paused || is_limited {
            let available = self.queue_counts(queue).get(JobState::Available) - self.lines.hidden(queue);
            self.paused.set_held(queue, if is_paused { available } else { 0 });
            // A paused queue's jobs are already counted as held, so don't also count them as withheld.
            let capacity = if is_paused { None } else { self.compute_capacity(queue) };
            self.limited.set_capacity(queue, available, capacity);
        }
        self.ready.set_open(queue, self.is_open(queue));
    }

    /// Makes as many jobs of a *line* (the jobs with one ordering key) claimable as its limits allow.
    pub(crate) fn refresh_line(&mut self, queue: &Name, scope: &Name) {
        let limits = self.limited.line_limits(queue, scope);
        let starts = self.limited.rate_left(scope, limits.rate_per_key);
        self.lines.refresh(queue, scope, limits.running_per_key.unwrap_or(1), starts, |id, is_open| {
            let job = &self.live.expect(id);
            if is_open { self.ready.insert(job) } else { self.ready.remove(job) }
        });
    }

    /// Returns how many available jobs are held back by the queue's own limits, as opposed to per-key limits.
    pub fn withheld(&self, queue: &str) -> u64 {
        self.limited.withheld.get(queue).copied().unwrap_or(0)
    }
}
