//! How long commits and writes of the log take: the statistics of the last seconds, for the status.

use std::{
    collections::VecDeque,
    sync::Mutex,
    time::{Duration, Instant},
};

use raftdeck_raft::Index;
use raftdeck_shared::wire;

use crate::cluster_time;

/// The statistics are those of the current window and of the one before.
const WINDOW: Duration = Duration::from_secs(5);

/// Microseconds, with eight buckets for each doubling. Those of more than an hour share the last.
type Times = raftdeck_types::histogram::Histogram<3, 240>;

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
    /// Of a write of the state database.
    pub state_write: Latency,
}

/// The times of one kind.
#[derive(Debug)]
pub struct Latency(Mutex<Windows>);

/// All times since the start of the process.
#[derive(Debug)]
pub struct Histogram {
    /// Their sum.
    pub seconds: f64,
    /// The number of times up to each limit, in seconds, and above the one before.
    pub buckets: Vec<(f64, u64)>,
}

#[derive(Debug)]
struct Windows {
    begun: Instant,
    /// Since the start of the process: the times below each limit, and the rest.
    ever: [u64; LIMITS.end as usize - LIMITS.start as usize + 1],
    sum: Duration,
    now: Times,
    before: Times,
    in_flight: Option<Instant>,
}

impl Default for Latency {
    fn default() -> Latency {
        let (now, before, ever, sum) = Default::default();
        Latency(Mutex::new(Windows { begun: Instant::now(), ever, sum, now, before, in_flight: None }))
    }
}

impl Latency {
    /// Counts times that have ended. `in_flight` is the beginning of the oldest one that has not.
    pub fn record(&self, ended: impl IntoIterator<Item = Duration>, in_flight: Option<Instant>) {
        let mut windows = self.0.lock().expect("no holder panics");
        windows.turn();
        for time in ended {
            let us = micros(time);
            windows.now.add(us);
            let limit = (us.checked_ilog2().unwrap_or(0) + 1).clamp(LIMITS.start, LIMITS.end);
            windows.ever[(limit - LIMITS.start) as usize] += 1;
            windows.sum += time;
        }
        windows.in_flight = in_flight;
    }

    /// Records that a time has begun, unless an older one is in flight.
    pub fn begin(&self, at: Instant) {
        let in_flight = &mut self.0.lock().expect("no holder panics").in_flight;
        *in_flight = Some(in_flight.map_or(at, |older| older.min(at)));
    }

    /// The statistics; none if nothing was measured lately. A time in flight counts as if it ended now, so that a disk that hangs is
    /// visible at once.
    #[must_use]
    pub fn statistics(&self) -> Option<wire::Latency> {
        let mut windows = self.0.lock().expect("no holder panics");
        windows.turn();
        let mut times = windows.now.with(&windows.before);
        windows.in_flight.inspect(|since| times.add(micros(since.elapsed())));
        Some(wire::Latency { p50_us: times.percentile(50)?.end, p99_us: times.percentile(99)?.end })
    }

    pub fn histogram(&self) -> Histogram {
        let windows = self.0.lock().expect("no holder panics");
        let limits = LIMITS.map(|power| Duration::from_micros(1 << power).as_secs_f64()).chain([f64::MAX]);
        Histogram { seconds: windows.sum.as_secs_f64(), buckets: limits.zip(windows.ever).collect() }
    }

    /// How long the oldest one in flight has taken so far.
    pub fn in_flight(&self) -> Option<Duration> {
        self.0.lock().expect("no holder panics").in_flight.map(|since| since.elapsed())
    }
}

impl Windows {
    fn turn(&mut self) {
        let age = self.begun.elapsed();
        if age >= WINDOW {
            let last = std::mem::take(&mut self.now);
            self.before = if age < 2 * WINDOW { last } else { Times::default() };
            self.begun = Instant::now();
        }
    }
}

fn micros(time: Duration) -> u64 {
    u64::try_from(time.as_micros()).unwrap_or(u64::MAX)
}

/// The entries of this leader that are not committed yet.
#[derive(Debug, Default)]
pub struct Commits {
    /// The end of the log after each proposal, and when that was.
    waiting: VecDeque<(Index, Instant)>,
    last: Index,
}

impl Commits {
    /// Takes the present ends of the log and of its committed part.
    pub fn follow(&mut self, leads: bool, last: Index, commit: Index, latency: &Latency) {
        let has_grown = std::mem::replace(&mut self.last, last) < last;
        let is_committed = self.waiting.front().is_some_and(|(index, _)| *index <= commit);
        if !leads {
            if !self.waiting.is_empty() {
                self.waiting.clear();
                latency.record([], None);
            }
        } else if has_grown || is_committed {
            let now = cluster_time::now().into_std();
            if has_grown && self.waiting.len() < WAITING_MAX {
                self.waiting.push_back((last, now));
            }
            let count = self.waiting.partition_point(|(index, _)| *index <= commit);
            let ended: Vec<Duration> = self.waiting.drain(..count).map(|(_, at)| now - at).collect();
            // A time in flight is measured by the real clock, which would make a standstill look like a slow commit.
            let oldest = if cluster_time::is_controlled() { None } else { self.waiting.front() };
            latency.record(ended, oldest.map(|(_, at)| *at));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_slow_write_of_ten_shows_in_the_p99_alone() {
        let latency = Latency::default();
        assert_eq!(latency.statistics(), None);
        latency.record([Duration::from_millis(1); 9], None);
        latency.record([Duration::from_millis(200)], None);
        let statistics = latency.statistics().expect("there are times");
        assert!(
            (1_000..1_130).contains(&statistics.p50_us) && (200_000..226_000).contains(&statistics.p99_us),
            "{statistics:?}"
        );
    }

    #[test]
    fn a_write_that_hangs_counts_before_it_ends() {
        let latency = Latency::default();
        latency.record([], Instant::now().checked_sub(Duration::from_secs(2)));
        assert!(latency.statistics().is_some_and(|statistics| statistics.p50_us >= 2_000_000));
        latency.record([], None);
        assert_eq!(latency.statistics(), None);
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
        assert_eq!(latency.statistics(), None, "these entries are older than its leadership");
        commits.follow(true, Index(9), Index(7), &latency);
        commits.follow(true, Index(10), Index(7), &latency);
        commits.follow(true, Index(10), Index(9), &latency);
        assert_eq!(commits.waiting.len(), 1);
        commits.follow(false, Index(10), Index(9), &latency);
        assert!(commits.waiting.is_empty() && latency.statistics().is_some());
    }
}
