//! How long commits and writes of the log take: the figures of the last seconds, for the status.
//!
//! A time is counted in a cell that is an eighth of a power of two wide. So a figure is at most 13 % too high, and counting a
//! time costs some nanoseconds.

use std::{
    collections::VecDeque,
    sync::Mutex,
    time::{Duration, Instant},
};

use raftdeck_raft::Index;
use raftdeck_shared::wire;

/// The figures are those of the current window and of the one before.
const WINDOW: Duration = Duration::from_secs(5);

/// The last cell is of times of more than an hour.
const CELLS: usize = 240;

/// The limits of a [`Histogram`] are the powers of two from 128 µs to 8 s.
const LIMITS: std::ops::Range<u32> = 7..24;

/// Most commits that are waited for. Later ones are not measured.
const WAITING_MAX: usize = 1024;

/// The latencies that this node measures.
#[derive(Debug, Default)]
pub struct Latencies {
    /// From the proposal of an entry to its commit, on the leader.
    pub commit: Latency,
    /// Of a write of the log, with its fsync.
    pub fsync: Latency,
}

/// The times of one kind.
#[derive(Debug)]
pub struct Latency(Mutex<Windows>);

/// All times since the start of the process.
#[derive(Debug)]
pub(crate) struct Histogram {
    /// Their sum.
    pub(crate) seconds: f64,
    /// The number of times up to each limit, in seconds, and above the one before.
    pub(crate) buckets: Vec<(f64, u64)>,
}

#[derive(Debug)]
struct Windows {
    begun: Instant,
    /// Since the start of the process.
    ever: [u64; CELLS],
    sum: Duration,
    now: [u32; CELLS],
    before: [u32; CELLS],
    under_way: Option<Instant>,
}

impl Default for Latency {
    fn default() -> Latency {
        let (now, before) = ([0; CELLS], [0; CELLS]);
        let (ever, sum) = ([0; CELLS], Duration::ZERO);
        Latency(Mutex::new(Windows { begun: Instant::now(), ever, sum, now, before, under_way: None }))
    }
}

impl Latency {
    /// Counts times that have ended. `under_way` is the beginning of the oldest one that has not.
    pub fn record(&self, ended: impl IntoIterator<Item = Duration>, under_way: Option<Instant>) {
        let mut windows = self.0.lock().expect("no holder panics");
        windows.turn();
        for time in ended {
            windows.now[cell(time)] += 1;
            windows.ever[cell(time)] += 1;
            windows.sum += time;
        }
        windows.under_way = under_way;
    }

    /// Records that a time has begun, unless an older one is under way.
    pub(crate) fn begin(&self, at: Instant) {
        let under_way = &mut self.0.lock().expect("no holder panics").under_way;
        *under_way = Some(under_way.map_or(at, |older| older.min(at)));
    }

    /// The figures; none if nothing was measured lately. A time under way counts as if it ended now, so that a disk that hangs is
    /// visible at once.
    #[must_use]
    pub fn figures(&self) -> Option<wire::Latency> {
        let mut windows = self.0.lock().expect("no holder panics");
        windows.turn();
        let mut cells = windows.now;
        cells.iter_mut().zip(&windows.before).for_each(|(cell, before)| *cell += before);
        if let Some(since) = windows.under_way {
            cells[cell(since.elapsed())] += 1;
        }
        drop(windows);
        let count: u64 = cells.iter().copied().map(u64::from).sum();
        let percentile = |percent: u64| {
            let mut left = (count * percent).div_ceil(100);
            let is_there = |cell: &u32| {
                left = left.saturating_sub((*cell).into());
                left == 0
            };
            cells.iter().position(is_there).map_or(0, end_us)
        };
        (count > 0).then(|| wire::Latency { p50_us: percentile(50), p99_us: percentile(99) })
    }

    pub(crate) fn histogram(&self) -> Histogram {
        let windows = self.0.lock().expect("no holder panics");
        let mut cells = windows.ever.iter();
        let mut below = 0;
        let mut buckets: Vec<(f64, u64)> = Vec::new();
        for limit in LIMITS.map(|power| Duration::from_micros(1 << power)) {
            let count = cells.by_ref().take(cell(limit) - below).sum();
            below = cell(limit);
            buckets.push((limit.as_secs_f64(), count));
        }
        buckets.push((f64::MAX, cells.sum()));
        Histogram { seconds: windows.sum.as_secs_f64(), buckets }
    }

    /// How long the oldest one under way has taken so far.
    pub(crate) fn under_way(&self) -> Option<Duration> {
        self.0.lock().expect("no holder panics").under_way.map(|since| since.elapsed())
    }
}

impl Windows {
    fn turn(&mut self) {
        let age = self.begun.elapsed();
        if age >= WINDOW {
            self.before = if age < 2 * WINDOW { self.now } else { [0; CELLS] };
            self.now = [0; CELLS];
            self.begun = Instant::now();
        }
    }
}

/// The cell of a time. The first eight are a microsecond wide.
fn cell(time: Duration) -> usize {
    let us = u32::try_from(time.as_micros()).unwrap_or(u32::MAX);
    match us.checked_ilog2() {
        Some(power @ 3..) => (power as usize - 2) * 8 + (us >> (power - 3)) as usize % 8,
        _ => us as usize,
    }
}

/// The end of a cell in microseconds.
fn end_us(cell: usize) -> u64 {
    match cell + 1 {
        next @ 0..8 => next as u64,
        next => (8 + next as u64 % 8) << (next / 8 - 1),
    }
}

/// The entries of this leader that are not committed yet.
#[derive(Debug, Default)]
pub(crate) struct Commits {
    /// The end of the log after each proposal, and when that was.
    waiting: VecDeque<(Index, Instant)>,
    last: Index,
}

impl Commits {
    /// Takes the present ends of the log and of its committed part.
    pub(crate) fn follow(&mut self, leads: bool, last: Index, commit: Index, latency: &Latency) {
        let has_grown = std::mem::replace(&mut self.last, last) < last;
        let is_committed = self.waiting.front().is_some_and(|(index, _)| *index <= commit);
        if !leads {
            if !self.waiting.is_empty() {
                self.waiting.clear();
                latency.record([], None);
            }
        } else if has_grown || is_committed {
            let now = Instant::now();
            if has_grown && self.waiting.len() < WAITING_MAX {
                self.waiting.push_back((last, now));
            }
            let count = self.waiting.partition_point(|(index, _)| *index <= commit);
            let ended: Vec<Duration> = self.waiting.drain(..count).map(|(_, at)| now - at).collect();
            latency.record(ended, self.waiting.front().map(|(_, at)| *at));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_figure_is_at_most_an_eighth_too_high() {
        for us in (0..32).flat_map(|power| [1_u32 << power, (1 << power) + (1 << power) / 3, u32::MAX >> power]) {
            let end_us = end_us(cell(Duration::from_micros(us.into())));
            assert!(end_us > us.into() && end_us <= u64::from(us) + u64::from(us) / 8 + 1, "{us}: {end_us}");
        }
        assert_eq!(cell(Duration::MAX), CELLS - 1);
    }

    #[test]
    fn one_slow_write_of_ten_shows_in_the_p99_alone() {
        let latency = Latency::default();
        assert_eq!(latency.figures(), None);
        latency.record([Duration::from_millis(1); 9], None);
        latency.record([Duration::from_millis(200)], None);
        let figures = latency.figures().expect("there are times");
        assert!(
            (1_000..1_130).contains(&figures.p50_us) && (200_000..226_000).contains(&figures.p99_us),
            "{figures:?}"
        );
    }

    #[test]
    fn a_write_that_hangs_counts_before_it_ends() {
        let latency = Latency::default();
        latency.record([], Instant::now().checked_sub(Duration::from_secs(2)));
        assert!(latency.figures().is_some_and(|figures| figures.p50_us >= 2_000_000));
        latency.record([], None);
        assert_eq!(latency.figures(), None);
    }

    #[test]
    fn a_histogram_has_all_times() {
        let latency = Latency::default();
        latency.record([100, 127, 128, 3_000_000_000].map(Duration::from_micros), None);
        let Histogram { seconds, buckets } = latency.histogram();
        assert!((3000.0..3000.1).contains(&seconds), "{seconds}");
        let counted: Vec<_> = buckets.into_iter().filter(|(_, count)| *count > 0).collect();
        assert_eq!(counted, [(0.000_128, 2), (0.000_256, 1), (f64::MAX, 1)]);
    }

    #[test]
    fn only_a_leader_waits_for_commits() {
        let (latency, mut commits) = (Latency::default(), Commits::default());
        commits.follow(false, Index(7), Index(5), &latency);
        commits.follow(true, Index(7), Index(7), &latency);
        assert_eq!(latency.figures(), None, "these entries are older than its leadership");
        commits.follow(true, Index(9), Index(7), &latency);
        commits.follow(true, Index(10), Index(7), &latency);
        commits.follow(true, Index(10), Index(9), &latency);
        assert_eq!(commits.waiting.len(), 1);
        commits.follow(false, Index(10), Index(9), &latency);
        assert!(commits.waiting.is_empty() && latency.figures().is_some());
    }
}
