//! Tracks series of failed attempts and discarded jobs, so that the diagnosis can report problems. We keep these for
//! each *flow*, i.e. each pair of a queue and a handler. A queue's *tolerance* is the fraction of its jobs that may be
//! discarded without a problem being reported. None of this is part of the replicated state.

use raftdeck_types::{JobId, LogTime, Millis, Name};

use crate::{
    job::{DiscardReason, Job},
    limits::WHOLE_PPM,
};

/// The fraction of jobs that handlers may discard on purpose, unless the queue sets its own tolerance.
const DELIBERATE_DISCARDS_PPM: u32 = 100_000;

/// The threshold at which discards exceed a queue's tolerance, as a log-likelihood ratio. It corresponds to five
/// discards in a row at a tolerance of 10 %.
const LOG_ODDS_MAX: f64 = 11.5;

/// Caps the number of discards that completions must make up for, so that a long outage is not reported forever.
const EXCESS_MAX: f64 = 20.0;

/// Workers that are lost further apart than this are considered unrelated.
const LOST_WORKER_GAP_MS: Millis = Millis(300_000);

/// The number of events from which we trust a series' mean interval.
const RELIABLE_COUNT: u64 = 5;

/// A series ends after a pause of this many mean intervals, clamped to the bounds below.
const PAUSE_INTERVALS: u64 = 10;
const PAUSE_MS_MIN: Millis = Millis(20_000);
const PAUSE_MS_MAX: Millis = Millis(900_000);

/// Maximum number of failing workers to track for each flow.
const SUSPECTS_MAX: usize = 6;

/// A series of related events, such as failures or discards, in one flow.
#[derive(Clone, Debug)]
pub struct Series {
    pub first_ms: LogTime,
    pub last_ms: LogTime,
    pub count: u64,
    pub last_job: JobId,
    /// The worker of the last event.
    pub worker: Option<Name>,
    /// The flow's count of completed jobs at the first and at the last event.
    completed: [u64; 2],
}

impl Series {
    pub(super) fn of(job: JobId, worker: Option<Name>, completed: u64, now: LogTime) -> Series {
        Series { first_ms: now, last_ms: now, count: 1, last_job: job, worker, completed: [completed; 2] }
    }

    pub fn completed_before(&self) -> u64 {
        self.completed[0]
    }

    pub fn completed_meanwhile(&self) -> u64 {
        self.completed[1] - self.completed[0]
    }

    pub fn mean_interval_ms(&self) -> Millis {
        (self.last_ms - self.first_ms) / (self.count - 1).max(1)
    }

    /// Returns whether the series has been quiet for long enough. Without a reliable pace, we wait the maximum.
    pub fn has_ended(&self, now: LogTime) -> bool {
        let pause_ms = if self.count < RELIABLE_COUNT {
            PAUSE_MS_MAX
        } else {
            self.mean_interval_ms().times(PAUSE_INTERVALS).clamp(PAUSE_MS_MIN, PAUSE_MS_MAX)
        };
        now - self.last_ms >= pause_ms
    }

    /// Returns whether the series has ended and jobs are completing again. After a total outage, a few completions are
    /// enough to show that. `completed` is the flow's current count of completed jobs.
    pub fn is_over(&self, completed: u64, now: LogTime) -> bool {
        let completed_since = completed - self.completed[1];
        let was_outage = self.count >= RELIABLE_COUNT && self.completed_meanwhile() == 0;
        let is_fixed = was_outage && completed_since >= RELIABLE_COUNT && now >= self.last_ms + PAUSE_MS_MIN;
        is_fixed || (completed_since > 0 && self.has_ended(now))
    }

    fn add(&mut self, next: Series) {
        self.count += 1;
        self.last_ms = next.last_ms;
        self.last_job = next.last_job;
        self.completed[1] = next.completed[1];
        self.worker = next.worker;
    }
}

/// A period in which a queue has discarded a larger fraction of jobs than it tolerates. The period ends once enough
/// jobs have completed to make up for the excess.
#[derive(Clone, Debug)]
pub struct Discards {
    pub series: Series,
    /// The reason for the last discard.
    pub reason: DiscardReason,
    /// Whether the discards have significantly exceeded the tolerance. With no tolerance, a single discard does.
    is_excessive: bool,
    tolerated_share: f64,
    /// The number of discarded jobs minus the number tolerated.
    excess: f64,
    in_a_row: u64,
    /// Whether all discarded jobs came from schedules, in a queue without a tolerance.
    are_scheduled: bool,
    /// The oldest and the newest discarded job. Each is cleared when it is deleted, or completes after a retry. An
    /// operator who has dealt with both has probably dealt with all of them.
    unhandled: [Option<JobId>; 2],
}

impl Discards {
    /// Counts the discard that has just been added to the series.
    fn count(&mut self, reason: DiscardReason) {
        let [oldest, newest] = self.unhandled;
        self.unhandled = [oldest.or(newest), Some(self.series.last_job)];
        self.reason = reason;
        self.in_a_row += 1;
        self.excess = EXCESS_MAX.min(self.excess + 1.0 - self.tolerated_share);
        self.is_excessive |= self.are_too_many(self.in_a_row, 0)
            || self.are_too_many(self.series.count, self.series.completed_meanwhile());
    }

    /// Returns whether this many discards are too many to be chance. This is a likelihood ratio test of the observed
    /// fraction of discards against the tolerated fraction.
    fn are_too_many(&self, discarded: u64, completed: u64) -> bool {
        let finished = (discarded + completed) as f64;
        let log_odds = |jobs: u64, share: f64| jobs as f64 * (jobs.max(1) as f64 / (finished * share)).ln();
        discarded as f64 > finished * self.tolerated_share
            && log_odds(discarded, self.tolerated_share) + log_odds(completed, 1.0 - self.tolerated_share)
                >= LOG_ODDS_MAX
    }
}

#[derive(Clone, Debug, Default)]
pub struct Losses {
    /// The series of expired leases. Leases that were held at the same time count once.
    pub workers: Option<Series>,
    discards: Option<Discards>,
    /// Deliberate (non-retryable) discards. They are tracked separately if the queue sets no tolerance.
    deliberate: Option<Discards>,
    /// For each worker, its failed attempts since its last completed job.
    suspects: [Option<Series>; SUSPECTS_MAX],
}

impl Losses {
    pub fn suspects(&self) -> impl Iterator<Item = &Series> {
        self.suspects.iter().flatten()
    }

    /// Returns the discards that exceed the queue's tolerance.
    pub fn excessive_discards(&self) -> impl Iterator<Item = &Discards> {
        self.discards().filter(|discards| discards.is_excessive)
    }

    pub(super) fn discards(&self) -> impl Iterator<Item = &Discards> {
        self.discards.iter().chain(&self.deliberate)
    }

    pub(super) fn forget_discards(&mut self) {
        self.discards = None;
        self.deliberate = None;
    }

    /// Marks jobs as handled because they were deleted or have completed. Forgets discards that are fully handled.
    pub(super) fn dismiss(&mut self, is_handled: impl Fn(JobId) -> bool) {
        for slot in [&mut self.discards, &mut self.deliberate] {
            let Some(discards) = slot else { continue };
            discards.unhandled = discards.unhandled.map(|job| job.filter(|job| !is_handled(*job)));
            if discards.unhandled == [None; 2] {
                *slot = None;
            }
        }
    }

    /// Forgets a schedule's discards, which ended with `last_lost`, after a successful run. This also works if the
    /// schedule has since moved to another handler or queue.
    pub(super) fn schedule_recovered(&mut self, last_lost: JobId) {
        for slot in [&mut self.discards, &mut self.deliberate] {
            slot.take_if(|discards| discards.are_scheduled && discards.series.last_job == last_lost);
        }
    }

    /// Records a discarded job. `tolerated_ppm` is the queue's tolerance, if it sets one.
    pub(super) fn discarded(&mut self, event: Series, job: &Job, tolerated_ppm: Option<u32>) {
        let reason = job.discard_reason();
        let are_scheduled = job.options.scheduled().is_some() && tolerated_ppm.unwrap_or(0) == 0;
        let (slot, tolerated_ppm) = match tolerated_ppm {
            None if reason == DiscardReason::NonRetryable => (&mut self.deliberate, DELIBERATE_DISCARDS_PPM),
            setting => (&mut self.discards, setting.unwrap_or(0)),
        };
        // If an earlier period of excessive discards is over, start a new one.
        slot.take_if(|earlier| earlier.is_excessive && earlier.series.is_over(event.completed[1], event.last_ms));
        if let Some(discards) = slot {
            discards.series.add(event.clone());
            discards.are_scheduled &= are_scheduled;
        }
        let tolerated_share = f64::from(tolerated_ppm) / f64::from(WHOLE_PPM);
        let first = Discards {
            series: event,
            reason,
            is_excessive: false,
            tolerated_share,
            excess: 0.0,
            in_a_row: 0,
            are_scheduled,
            unhandled: [None; 2],
        };
        slot.get_or_insert(first).count(reason);
    }

    pub(super) fn lost_worker(&mut self, event: Series) {
        match &mut self.workers {
            Some(series) if event.last_ms - series.last_ms < LOST_WORKER_GAP_MS => series.add(event),
            _ => self.workers = Some(event),
        }
    }

    /// Records a failed attempt against its worker.
    pub(super) fn failed(&mut self, event: Series) {
        if let Some(series) = self.suspects.iter_mut().flatten().find(|series| series.worker == event.worker) {
            return series.add(event);
        }
        // The worker is not tracked yet. Use a free slot, or else replace the series that has ended or is shortest.
        let weight = |series: &Series| if series.has_ended(event.last_ms) { 0 } else { series.count };
        if let Some(least) = self.suspects.iter_mut().min_by_key(|slot| slot.as_ref().map(weight)) {
            *least = Some(event);
        }
    }

    /// Records a completed job. This makes up for some of the discards, and clears the worker's failures.
    pub(super) fn completed(&mut self, job: &Job, worker: &Name) {
        self.dismiss(|lost| lost == job.id);
        for slot in [&mut self.discards, &mut self.deliberate] {
            let Some(discards) = slot else { continue };
            discards.in_a_row = 0;
            discards.excess -= discards.tolerated_share;
            if discards.excess <= 0.0 {
                *slot = None;
            }
        }
        for slot in &mut self.suspects {
            slot.take_if(|series| series.worker.as_ref() == Some(worker));
        }
    }
}
