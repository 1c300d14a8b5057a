//! Series of attempts and jobs that have ended without completing, with what they have in common. They are no part of the state.

use raftdeck_types::{JobId, Name};

/// A series has a pace from this length on.
const PACED_FROM: u64 = 5;

/// A series ends with a pause of so many of its mean intervals, within these bounds.
const PAUSE_INTERVALS: u64 = 10;
const PAUSE_MS_MIN: u64 = 20_000;
const PAUSE_MS_MAX: u64 = 3_600_000;
const PAUSE_MS_WITHOUT_PACE: u64 = 900_000;

/// The maximum of workers with a series, for each queue and handler.
const SUSPECTS_MAX: usize = 6;

#[derive(Clone, Debug)]
pub struct Series {
    pub first_ms: u64,
    pub last_ms: u64,
    pub count: u64,
    pub last_job: JobId,
    /// The worker of all of them, if there is one.
    pub worker: Option<Name>,
    /// The jobs of the same queue and handler that had completed at the first event, and at the last.
    completed: [u64; 2],
}

impl Series {
    pub(super) fn of(job: JobId, worker: Option<Name>, completed: u64, now_ms: u64) -> Series {
        Series { first_ms: now_ms, last_ms: now_ms, count: 1, last_job: job, worker, completed: [completed; 2] }
    }

    pub fn completed_meanwhile(&self) -> u64 {
        self.completed[1] - self.completed[0]
    }

    pub fn is_steady(&self, now_ms: u64) -> bool {
        self.count >= PACED_FROM && !self.has_ended(now_ms)
    }

    fn has_ended(&self, now_ms: u64) -> bool {
        let pause_ms = if self.count < PACED_FROM {
            PAUSE_MS_WITHOUT_PACE
        } else {
            (self.span_ms() / (self.count - 1)).saturating_mul(PAUSE_INTERVALS).clamp(PAUSE_MS_MIN, PAUSE_MS_MAX)
        };
        now_ms.saturating_sub(self.last_ms) >= pause_ms
    }

    fn span_ms(&self) -> u64 {
        self.last_ms.saturating_sub(self.first_ms)
    }

    fn add(&mut self, next: Series) {
        // Stray events long before would give a fast series too early a start.
        let interval_ms = next.last_ms.saturating_sub(self.last_ms);
        let is_stray = self.count < PACED_FROM
            && self.span_ms() / self.count / PAUSE_INTERVALS > interval_ms.max(PAUSE_MS_MIN / 2);
        if is_stray || self.has_ended(next.last_ms) {
            *self = next;
            return;
        }
        self.count += 1;
        self.last_ms = next.last_ms;
        self.last_job = next.last_job;
        self.completed[1] = next.completed[1];
        if self.worker != next.worker {
            self.worker = None;
        }
    }
}

/// A job whose lease has expired several times in a row.
#[derive(Clone, Copy, Debug)]
pub struct Poison {
    pub job: JobId,
    pub lost_attempts: u32,
    pub first_ms: u64,
    pub last_ms: u64,
}

/// Of one queue and handler.
#[derive(Clone, Debug, Default)]
pub struct Losses {
    pub discards: Option<Series>,
    /// The last discarded job has expired while it waited.
    pub has_expired: bool,
    pub poison: Option<Poison>,
    /// The failed attempts of each worker since it last completed one.
    suspects: [Option<Series>; SUSPECTS_MAX],
}

impl Losses {
    pub fn suspects(&self) -> impl Iterator<Item = &Series> {
        self.suspects.iter().flatten()
    }

    pub(super) fn discarded(&mut self, event: Series) {
        self.has_expired = event.worker.is_none();
        match &mut self.discards {
            Some(series) => series.add(event),
            None => self.discards = Some(event),
        }
    }

    pub(super) fn failed(&mut self, event: Series) {
        if let Some(series) = self.suspects.iter_mut().flatten().find(|series| series.worker == event.worker) {
            return series.add(event);
        }
        let weight = |series: &Series| if series.has_ended(event.last_ms) { 0 } else { series.count };
        if let Some(least) = self.suspects.iter_mut().min_by_key(|slot| slot.as_ref().map(weight)) {
            *least = Some(event);
        }
    }

    pub(super) fn completed(&mut self, job: JobId, worker: &Name) {
        // An operator has retried it, and now it works.
        self.discards.take_if(|series| series.last_job == job);
        self.poison.take_if(|poison| poison.job == job);
        for slot in &mut self.suspects {
            slot.take_if(|series| series.worker.as_ref() == Some(worker));
        }
    }
}
