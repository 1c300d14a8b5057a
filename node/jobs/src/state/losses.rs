//! Series of attempts and jobs that have ended without completing, with what they have in common. They are no part of the state.

use raftdeck_types::{JobId, Name};

use crate::{job::DiscardReason, limits::WHOLE_PPM};

/// What handlers may discard on purpose, unless their queue says otherwise.
const ON_PURPOSE_PPM: u32 = 100_000;

/// Chance accounts for this many discards beyond the tolerated ones, and for this many standard deviations.
const STRAY_DISCARDS: f64 = 4.0;
const DEVIATIONS: f64 = 3.0;

/// Completions need to make up for at most this many discards, so that a long outage does not linger.
const EXCESS_MAX: f64 = 20.0;

/// Workers that are lost further apart have nothing to do with each other.
const LOST_WORKERS_APART_MS: u64 = 300_000;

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
    /// The worker of the last one.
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

    pub fn mean_interval_ms(&self) -> u64 {
        self.span_ms() / (self.count - 1).max(1)
    }

    pub fn has_ended(&self, now_ms: u64) -> bool {
        let pause_ms = if self.count < PACED_FROM {
            PAUSE_MS_WITHOUT_PACE
        } else {
            self.mean_interval_ms().saturating_mul(PAUSE_INTERVALS).clamp(PAUSE_MS_MIN, PAUSE_MS_MAX)
        };
        now_ms.saturating_sub(self.last_ms) >= pause_ms
    }

    /// Whether every job failed for a while, and the last several have completed. `completed` counts all jobs of the flow so far.
    pub fn is_mended(&self, completed: u64, now_ms: u64) -> bool {
        let was_outage = self.count >= PACED_FROM && self.completed_meanwhile() == 0;
        was_outage && completed >= self.completed[1] + PACED_FROM && now_ms >= self.last_ms + PAUSE_MS_MIN
    }

    fn span_ms(&self) -> u64 {
        self.last_ms.saturating_sub(self.first_ms)
    }

    fn is_continued_by(&self, next: &Series) -> bool {
        // Stray events long before would give a fast series too early a start.
        let interval_ms = next.last_ms.saturating_sub(self.last_ms);
        let is_stray = self.count < PACED_FROM
            && self.span_ms() / self.count / PAUSE_INTERVALS > interval_ms.max(PAUSE_MS_MIN / 2);
        let has_none_completed = next.completed[1] == self.completed[1];
        has_none_completed || !(is_stray || self.has_ended(next.last_ms))
    }

    fn add(&mut self, next: Series) {
        self.count += 1;
        self.last_ms = next.last_ms;
        self.last_job = next.last_job;
        self.completed[1] = next.completed[1];
        self.worker = next.worker;
    }
}

/// A time in which more jobs were discarded than the queue tolerates. It ends when completions have made up for that.
#[derive(Clone, Debug)]
pub struct Discards {
    pub series: Series,
    /// That of the last one.
    pub reason: DiscardReason,
    /// They are too many to be chance.
    pub is_significant: bool,
    tolerated_share: f64,
    /// The discarded jobs less the tolerated ones.
    excess: f64,
}

impl Discards {
    fn of(series: Series, reason: DiscardReason, tolerated_ppm: u32) -> Discards {
        let tolerated_share = f64::from(tolerated_ppm) / f64::from(WHOLE_PPM);
        Discards { series, reason, is_significant: false, tolerated_share, excess: 1.0 - tolerated_share }
    }

    fn add(&mut self, event: Series, reason: DiscardReason) {
        self.series.add(event);
        self.reason = reason;
        self.excess = EXCESS_MAX.min(self.excess + 1.0 - self.tolerated_share);
        let tolerated = self.tolerated_share * (self.series.count + self.series.completed_meanwhile()) as f64;
        let deviation = (tolerated * (1.0 - self.tolerated_share)).sqrt();
        self.is_significant |= self.series.count as f64 > tolerated + STRAY_DISCARDS + DEVIATIONS * deviation;
    }
}

/// Of one queue and handler.
#[derive(Clone, Debug, Default)]
pub struct Losses {
    /// The leases that have expired. Those that were held at the same time count once.
    pub workers: Option<Series>,
    discards: Option<Discards>,
    /// In a queue without a setting, what handlers discard on purpose is judged apart.
    on_purpose: Option<Discards>,
    pub(super) last_discarded: Option<JobId>,
    /// The failed attempts of each worker since it last completed one.
    suspects: [Option<Series>; SUSPECTS_MAX],
}

impl Losses {
    pub fn suspects(&self) -> impl Iterator<Item = &Series> {
        self.suspects.iter().flatten()
    }

    pub(super) fn discards(&self) -> impl Iterator<Item = &Discards> {
        self.discards.iter().chain(&self.on_purpose)
    }

    pub(super) fn forget_discards(&mut self) {
        self.discards = None;
        self.on_purpose = None;
    }

    pub(super) fn discarded(&mut self, event: Series, reason: DiscardReason, tolerated_ppm: Option<u32>) {
        self.last_discarded = Some(event.last_job);
        let is_strict = tolerated_ppm == Some(0);
        let (slot, tolerated_ppm) = match tolerated_ppm {
            None if reason == DiscardReason::NonRetryable => (&mut self.on_purpose, ON_PURPOSE_PPM),
            setting => (&mut self.discards, setting.unwrap_or(0)),
        };
        match slot {
            Some(discards) if discards.series.is_continued_by(&event) => discards.add(event, reason),
            _ => *slot = Some(Discards { is_significant: is_strict, ..Discards::of(event, reason, tolerated_ppm) }),
        }
    }

    pub(super) fn lost_worker(&mut self, event: Series) {
        match &mut self.workers {
            Some(series) if event.last_ms.saturating_sub(series.last_ms) < LOST_WORKERS_APART_MS => series.add(event),
            _ => self.workers = Some(event),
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
        for slot in [&mut self.discards, &mut self.on_purpose] {
            let Some(discards) = slot else { continue };
            discards.excess -= discards.tolerated_share;
            // If it is the last discarded job, an operator has retried that, and now it works.
            if discards.excess <= 0.0 || discards.series.last_job == job {
                *slot = None;
            }
        }
        for slot in &mut self.suspects {
            slot.take_if(|series| series.worker.as_ref() == Some(worker));
        }
    }
}
