//! Latency statistics for commits and disk writes: recent percentiles for the status, and histograms for metrics.

use std::{
    collections::VecDeque,
    sync::Mutex,
    time::{Duration, Instant},
};

use raftdeck_raft::Index;
use raftdeck_shared::{cluster_time, wire};

/// Percentiles cover the current window and the previous one.
const WINDOW: Duration = Duration::from_secs(5);

/// A histogram in microseconds, with eight buckets per doubling. Times over an hour share the last bucket.
type WindowHistogram = raftdeck_types::histogram::Histogram<3, 240>;

/// The bucket bounds of a [`Histogram`], as powers of two in microseconds: from 128 µs to 8 s.
const BUCKET_POWERS: std::ops::Range<u32> = 7..24;

/// Maximum number of pending commits to time. Further ones are not measured.
const PENDING_MAX: usize = 1024;

/// The latencies that this node measures.
#[derive(Debug, Default)]
pub struct Latencies {
    /// The time from proposing an entry to committing it, on the leader.
    pub commit: Latency,
    /// The duration of a log write, including its fsync.
    pub fsync: Latency,
    /// The duration of a state database write.
    pub state_write: Latency,
}

/// The latency measurements for one kind of operation.
#[derive(Debug)]
pub struct Latency(Mutex<Windows>);

/// All measurements since the process started.
#[derive(Debug)]
pub struct Histogram {
    /// The sum of all measurements.
    pub seconds: f64,
    /// Each bucket's upper bound in seconds, and its count. The counts are not cumulative.
    pub buckets: Vec<(f64, u64)>,
}

#[derive(Debug)]
struct Windows {
    started_at: Instant,
    /// The count for each bucket since the process started, plus one overflow bucket.
    total_counts: [u64; BUCKET_POWERS.end as usize - BUCKET_POWERS.start as usize + 1],
    sum: Duration,
    /// The measurements in the current window, which started at `started_at`.
    current: WindowHistogram,
    previous: WindowHistogram,
    /// When the oldest operation that is still in progress started.
    in_flight: Option<Instant>,
}

impl Default for Latency {
    fn default() -> Latency {
        Latency(Mutex::new(Windows {
            started_at: Instant::now(),
            total_counts: Default::default(),
            sum: Duration::ZERO,
            current: WindowHistogram::default(),
            previous: WindowHistogram::default(),
            in_flight: None,
        }))
    }
}

impl Latency {
    /// Records completed operations. `in_flight` is the start time of the oldest one still in progress.
    pub fn record(&self, ended: impl IntoIterator<Item = Duration>, in_flight: Option<Instant>) {
        let mut windows = self.0.lock().expect("no holder panics");
        windows.rotate();
        for time in ended {
            let us = micros(time);
            windows.current.add(us);
            // The bucket's upper bound is the next power of two above the time.
            let limit = (us.checked_ilog2().unwrap_or(0) + 1).clamp(BUCKET_POWERS.start, BUCKET_POWERS.end);
            windows.total_counts[(limit - BUCKET_POWERS.start) as usize] += 1;
            windows.sum += time;
        }
        windows.in_flight = in_flight;
    }

    /// Records that an operation has started, unless an older one is still in flight.
    pub fn begin(&self, at: Instant) {
        let in_flight = &mut self.0.lock().expect("no holder panics").in_flight;
        *in_flight = Some(in_flight.map_or(at, |older| older.min(at)));
    }

    /// Returns recent percentiles, or `None` without recent measurements. An operation in flight counts as if it ended
    /// now, so that a hung disk shows up immediately.
    #[must_use]
    pub fn statistics(&self) -> Option<wire::Latency> {
        let mut windows = self.0.lock().expect("no holder panics");
        windows.rotate();
        let mut times = windows.current.with(&windows.previous);
        if let Some(since) = windows.in_flight {
            times.add(micros(since.elapsed()));
        }
        Some(wire::Latency { p50_us: times.percentile(50)?.end, p99_us: times.percentile(99)?.end })
    }

    pub fn histogram(&self) -> Histogram {
        let windows = self.0.lock().expect("no holder panics");
        let limits = BUCKET_POWERS.map(|power| Duration::from_micros(1 << power).as_secs_f64()).chain([f64::MAX]);
        Histogram { seconds: windows.sum.as_secs_f64(), buckets: limits.zip(windows.total_counts).collect() }
    }

    /// Returns how long the oldest operation in flight has taken so far.
    pub fn in_flight(&self) -> Option<Duration> {
        self.0.lock().expect("no holder panics").in_flight.map(|since| since.elapsed())
    }
}

impl Windows {
    /// Starts a new window if the current one has ended. After a long idle time, we discard both windows.
    fn rotate(&mut self) {
        let age = self.started_at.elapsed();
        if age >= WINDOW {
            let last = std::mem::take(&mut self.current);
            self.previous = if age < 2 * WINDOW { last } else { WindowHistogram::default() };
            self.started_at = Instant::now();
        }
    }
}

fn micros(time: Duration) -> u64 {
    u64::try_from(time.as_micros()).unwrap_or(u64::MAX)
}

/// Tracks the leader's uncommitted entries, to measure commit latency.
#[derive(Debug, Default)]
pub struct Commits {
    /// The last log index after each proposal, and the time of that proposal.
    waiting: VecDeque<(Index, Instant)>,
    last: Index,
}

impl Commits {
    /// Updates the measurements from the current last index and commit index.
    pub fn follow(&mut self, leads: bool, last: Index, commit: Index, latency: &Latency) {
        let has_grown = self.last < last;
        self.last = last;
        let is_committed = self.waiting.front().is_some_and(|(index, _)| *index <= commit);
        if !leads {
            if !self.waiting.is_empty() {
                self.waiting.clear();
                latency.record([], None);
            }
        } else if has_grown || is_committed {
            let now = cluster_time::now().into_std();
            if has_grown && self.waiting.len() < PENDING_MAX {
                self.waiting.push_back((last, now));
            }
            let count = self.waiting.partition_point(|(index, _)| *index <= commit);
            let ended: Vec<Duration> = self.waiting.drain(..count).map(|(_, at)| now - at).collect();
            // Time in flight is measured in real time, so a paused cluster clock would look like a slow commit.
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
