//! Limits of queues: how many jobs run at a time, how many start in a period, and how many may wait.
//!
//! All of them are exact, however many workers there are: one log decides which worker gets a job. The running count
//! follows from the jobs themselves, so no slot can leak. Only the starts of the last period need a table, from which
//! ticks remove those that no longer count.
//!
//! Invariant: how many jobs a queue or a key may start follows from what is persisted, not from the moment at which it was last
//! calculated. Otherwise, a node that restarted would give out other jobs than the others.

use raftdeck_state_machine::{Feature, Map, Set, Table, Tracked, digest, footprint};
use raftdeck_types::{
    JobId, JobState, Name, Subject, scoped,
    validation::{Invalid, between},
};
use serde::{Deserialize, Serialize};

use super::{Jobs, ledger::Holding, limit_sweep::SweepTable};
use crate::limits::{MANY_JOBS, RATE_JOBS_MAX, RATE_MS_MAX, RATE_MS_MIN, WHOLE_PPM};

/// Starts are counted in this many parts of a period, and forgotten by a tick for each. A start counts until the end of its
/// part has left the period, so the limit holds for any period and is used to 95 % at least.
const PARTS: u64 = 20;

/// The limits of a queue; `None` is no limit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct QueueLimits {
    /// Jobs that run at a time.
    pub running: Option<u32>,
    /// Jobs that start in a period.
    pub rate: Option<Rate>,
    /// Jobs with the same key that run at a time; 1 if it is not set.
    pub running_per_key: Option<u32>,
    /// Jobs with the same key that start in a period.
    pub rate_per_key: Option<Rate>,
    /// Jobs that wait: beyond them, submits are refused.
    pub waiting: Option<u32>,
    /// How long a due job may stay unfinished before that is a problem; 0 is no limit, and `None` the default. It changes no job.
    #[serde(skip)]
    pub max_wait_ms: Option<u64>,
    /// How many of a million jobs may be discarded before that is a problem; `None` is the default. It changes no job.
    #[serde(skip)]
    pub max_discarded_ppm: Option<u32>,
}

/// At most this many in any period of this length.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rate {
    pub jobs: u32,
    pub period_ms: u64,
}

/// The starts of the last period, in a queue or of a key.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Starts {
    /// Until when they count, and how many they are.
    parts: Vec<(u64, u32)>,
}

/// The row of a queue. It ends after the last setting that is set, so without the newer ones it has the form of earlier releases.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
pub(crate) struct StoredLimits {
    limits: QueueLimits,
    #[serde(deserialize_with = "read_last")]
    max_wait_ms: Option<u64>,
    #[serde(deserialize_with = "read_last")]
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

#[allow(clippy::unnecessary_wraps, reason = "serde requires this signature")]
fn read_last<'de, D: serde::Deserializer<'de>, T: Deserialize<'de>>(deserializer: D) -> Result<Option<T>, D::Error> {
    Ok(Option::deserialize(deserializer).unwrap_or_default())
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
    /// A queue, or a queue and a key.
    type Key = Name;
    type Value = Starts;

    fn heap_bytes(starts: &Starts) -> u64 {
        (starts.parts.len().max(4) * size_of::<(u64, u32)>()) as u64
    }

    fn digest(scope: &Name, starts: &Starts) -> u64 {
        digest(&("starts", scope, starts))
    }
}

/// The limits of all queues, and how far they are used.
#[derive(Clone, Debug, Default)]
pub(crate) struct Limited {
    pub(crate) table: Tracked<LimitTable>,
    pub(crate) starts: Tracked<StartTable>,
    pub(crate) sweeps: Tracked<SweepTable>,
    /// When the next starts of each scope no longer count.
    due: Set<(u64, Name)>,
    /// How many jobs each queue of the table gives now.
    rooms: Map<Name, u64>,
    /// Available jobs that their queue does not give now, by queue.
    withheld: Map<Name, u64>,
    pub(crate) withheld_total: u64,
}

footprint!(Limited { table, starts, sweeps, due, rooms, withheld }, fixed { withheld_total });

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

    fn due_ms(&self) -> Option<u64> {
        self.parts.first().map(|(until_ms, _)| *until_ms)
    }

    fn add(&mut self, rate: Rate, now_ms: u64) {
        let part_ms = rate.period_ms.div_ceil(PARTS);
        let until_ms = (now_ms.saturating_add(rate.period_ms)).div_ceil(part_ms).saturating_mul(part_ms);
        match self.parts.last_mut() {
            Some((last_ms, count)) if *last_ms == until_ms => *count += 1,
            Some(_) | None => self.parts.push((until_ms, 1)),
        }
    }
}

impl Limited {
    /// Completes tables that have been loaded.
    pub(crate) fn restore(&mut self) {
        self.due = self.starts.iter().filter_map(|(scope, starts)| Some((starts.due_ms()?, scope.clone()))).collect();
    }

    pub(crate) fn of(&self, queue: &str) -> Option<QueueLimits> {
        if self.table.is_empty() { None } else { self.table.get(queue).map(StoredLimits::limits) }
    }

    /// How many jobs a queue gives now; `None` for all.
    pub(crate) fn room(&self, queue: &str) -> Option<u64> {
        self.rooms.get(queue).copied()
    }

    /// Whether a queue gives no job now.
    pub(crate) fn is_full(&self, queue: &str) -> bool {
        !self.rooms.is_empty() && self.rooms.get(queue) == Some(&0)
    }

    /// How many more may start now in a queue or of a key.
    fn rate_left(&self, scope: &str, rate: Option<Rate>) -> u32 {
        let Some(rate) = rate else { return u32::MAX };
        rate.jobs.saturating_sub(self.starts.get(scope).map_or(0, Starts::count))
    }

    /// A job starts in a queue or of a key.
    fn started(&mut self, scope: Name, rate: Rate, now_ms: u64) {
        let mut starts = self.starts.get(&scope).cloned().unwrap_or_default();
        starts.add(rate, now_ms);
        self.set_starts(scope, starts);
    }

    pub(super) fn set_starts(&mut self, scope: Name, starts: Starts) {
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

    pub(crate) fn due_ms(&self) -> Option<u64> {
        self.due.first().map(|(due_ms, _)| *due_ms)
    }

    /// Forgets starts that no longer count. Returns the scope, if there is one that is due.
    fn forget_starts(&mut self, now_ms: u64) -> Option<Name> {
        let (_, scope) = self.due.first().filter(|(due_ms, _)| *due_ms <= now_ms)?.clone();
        let mut starts = self.starts.get(&scope).cloned().unwrap_or_default();
        starts.parts.retain(|(until_ms, _)| *until_ms > now_ms);
        self.set_starts(scope.clone(), starts);
        Some(scope)
    }

    /// Sets the limits of a queue. The caller decides whether its recent starts still count.
    pub(crate) fn set(&mut self, queue: &Name, limits: QueueLimits) {
        if limits == QueueLimits::default() {
            self.table.remove(queue);
            self.set_room(queue, 0, None);
        } else {
            self.table.insert(queue.clone(), StoredLimits::of(limits));
        }
    }

    /// Notes how many of its `available` jobs a queue gives now; `None` for all.
    fn set_room(&mut self, queue: &Name, available: u64, room: Option<u64>) {
        match room {
            Some(room) => drop(self.rooms.insert(queue.clone(), room)),
            None => drop(self.rooms.remove(queue)),
        }
        let withheld = room.map_or(0, |room| available.saturating_sub(room));
        let before = match withheld {
            0 => self.withheld.remove(queue),
            _ => self.withheld.insert(queue.clone(), withheld),
        };
        self.withheld_total = self.withheld_total + withheld - before.unwrap_or(0);
    }
}

impl Jobs {
    /// How many jobs a queue may start now; `None` for all.
    fn room(&self, queue: &Name) -> Option<u64> {
        let limits = self.limited.of(queue)?;
        let running = self.queue_counts(queue).get(JobState::Running);
        let by_number = limits.running.map(|limit| u64::from(limit).saturating_sub(running));
        let by_rate = limits.rate.map(|rate| u64::from(self.limited.rate_left(queue, Some(rate))));
        by_number.into_iter().chain(by_rate).min()
    }

    /// Counts the start of a job against the rates of its queue and its key.
    pub(crate) fn count_start(&mut self, job: JobId, now_ms: u64) {
        let Some(live) = (!self.limited.table.is_empty()).then(|| self.live.of(job)) else { return };
        let Some(limits) = self.limited.of(&live.queue) else { return };
        if let Some(rate) = limits.rate {
            self.limited.started(live.queue.clone(), rate, now_ms);
        }
        if let Some(line) = live.line()
            && let Some(rate) = self.limited.of_line(&live.queue, &line).rate_per_key
        {
            self.ledger.charge(live.options.owner(), Holding::Rates, &line, line.len());
            self.limited.started(line, rate, now_ms);
        }
    }

    /// Lets queues and keys start more jobs when earlier starts no longer count. Returns how many it were, at most `maximum`.
    pub(crate) fn reopen(&mut self, maximum: u32, now_ms: u64) -> u32 {
        let mut moved = 0;
        while moved < maximum
            && let Some(scope) = self.limited.forget_starts(now_ms)
        {
            let queue = scope.split(' ').next().unwrap_or_default().into();
            if scope != queue {
                if self.limited.starts.get(&scope).is_none() {
                    self.ledger.refund(Holding::Rates, &scope);
                }
                self.refresh_line(&queue, &scope);
            }
            self.refresh_room(&queue);
            moved += 1;
        }
        moved
    }

    /// Opens the lines of all queues, after a restart.
    pub(crate) fn reopen_all(&mut self) {
        let limited: Vec<Name> =
            self.limited_queues().map(|(queue, _)| queue).chain(self.paused_queues()).map(Name::from).collect();
        let lines: Vec<(Name, Name)> =
            self.lines.iter().map(|(queue, key, _)| (queue.into(), scoped(queue, key))).collect();
        lines.iter().for_each(|(queue, line)| self.refresh_line(queue, line));
        limited.iter().for_each(|queue| self.refresh_room(queue));
    }

    /// Sets the limits of a queue; none for the default.
    pub(crate) fn set_limits(&mut self, queue: &Name, limits: QueueLimits) {
        let before = self.queue_limits(queue);
        self.limited.set(queue, limits);
        if self.restarts_rate(before.rate, limits.rate) {
            self.limited.set_starts(queue.clone(), Starts::default());
        }
        if limits.max_discarded_ppm != before.max_discarded_ppm {
            self.statistics.dismiss_queue(queue);
        }
        self.begin_sweep(queue, before);
        self.refresh_room(queue);
    }

    /// Whether a change of limits forgets the starts that were counted against a rate. Older log formats always forget them.
    pub(super) fn restarts_rate(&self, before: Option<Rate>, now: Option<Rate>) -> bool {
        before != now || !self.format.has(Feature::NarrowChanges)
    }

    /// Something in a queue changed: finds out how many of its jobs can start.
    pub(crate) fn refresh_room(&mut self, queue: &Name) {
        let is_paused = self.is_paused(queue);
        let is_limited = self.limited.of(queue).is_some();
        if is_paused || is_limited {
            let available = self.queue_counts(queue).get(JobState::Available) - self.lines.hidden(queue);
            self.paused.set_held(queue, if is_paused { available } else { 0 });
            // The jobs of a paused queue are left out by themselves.
            self.limited.set_room(queue, available, self.room(queue).filter(|_| !is_paused));
        }
        self.ready.set_open(queue, self.is_open(queue));
    }

    /// Opens the line of a key as far as its limits allow.
    pub(crate) fn refresh_line(&mut self, queue: &Name, scope: &Name) {
        let limits = self.limited.of_line(queue, scope);
        let starts = self.limited.rate_left(scope, limits.rate_per_key);
        self.lines.refresh(queue, scope, limits.running_per_key.unwrap_or(1), starts, |id, is_open| {
            let job = &self.live.of(id);
            if is_open { self.ready.insert(job) } else { self.ready.remove(job) }
        });
    }

    /// How many available jobs of a queue wait because of its own limits, not those of a key.
    pub fn withheld(&self, queue: &str) -> u64 {
        self.limited.withheld.get(queue).copied().unwrap_or(0)
    }
}
