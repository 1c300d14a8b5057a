//! Decides when a client may send its next request: immediately (closed loop), or on a schedule (open loop).
//!
//! In an open loop, request `n` is due at `start + n / rate`, regardless of earlier requests. A client that is late
//! takes the oldest due request, and measures its latency from the due time. A stall therefore shows up in every
//! request that it delayed, not just those in flight. A separate thread keeps the schedule and wakes the clients,
//! because tokio's timers only have millisecond resolution.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    thread,
    time::{Duration, Instant},
};

use tokio::sync::Semaphore;

/// Tells the clients when to send their requests.
#[derive(Debug)]
pub(crate) struct Pacer {
    stopped: AtomicBool,
    open_loop: Option<OpenLoop>,
}

/// The state of an open loop. `due` has a permit for each request that is due but not yet taken by a client.
#[derive(Debug)]
struct OpenLoop {
    schedule: Schedule,
    due: Semaphore,
    taken: AtomicU64,
}

#[derive(Clone, Copy, Debug)]
struct Schedule {
    start: Instant,
    rate: u32,
}

impl Pacer {
    /// Starts an open loop with this many requests per second, or a closed loop if `rate` is `None`.
    pub(crate) fn start(rate: Option<u32>) -> Arc<Pacer> {
        let open_loop = rate.map(|rate| OpenLoop {
            schedule: Schedule { start: Instant::now(), rate },
            due: Semaphore::new(0),
            taken: AtomicU64::new(0),
        });
        let pacer = Arc::new(Pacer { stopped: AtomicBool::new(false), open_loop });
        if pacer.open_loop.is_some() {
            let weak = Arc::downgrade(&pacer);
            // The thread only holds a weak reference, so it exits at its next wakeup after `Pacer` is dropped.
            thread::spawn(move || {
                let mut released = 0;
                while let Some(next) = weak.upgrade().and_then(|pacer| pacer.release_due(&mut released)) {
                    thread::sleep(next.saturating_duration_since(Instant::now()));
                }
            });
        }
        pacer
    }

    /// Releases the requests that are due. `released` counts those released so far. Returns when the next request is
    /// due, or `None` if the loop is stopped.
    fn release_due(&self, released: &mut u64) -> Option<Instant> {
        let open_loop = self.open_loop.as_ref()?;
        if self.stopped.load(Ordering::Relaxed) {
            return None;
        }
        let due = open_loop.schedule.count_due_by(Instant::now());
        open_loop.due.add_permits(usize::try_from(due - *released).unwrap_or(0));
        *released = due;
        Some(open_loop.schedule.due_time(due))
    }

    /// Waits for the next request and returns the time from which its latency counts, or `None` after [`Pacer::stop`].
    pub(crate) async fn next(&self) -> Option<Instant> {
        if self.stopped.load(Ordering::Relaxed) {
            return None;
        }
        let Some(open_loop) = &self.open_loop else { return Some(Instant::now()) };
        open_loop.due.acquire().await.ok()?.forget();
        Some(open_loop.schedule.due_time(open_loop.taken.fetch_add(1, Ordering::Relaxed)))
    }

    pub(crate) fn stop(&self) {
        self.stopped.store(true, Ordering::Relaxed);
        if let Some(open_loop) = &self.open_loop {
            open_loop.due.close();
        }
    }

    /// Returns the due times of the requests that were due by `end`, but not sent.
    pub(crate) fn unsent_at(&self, end: Instant) -> impl Iterator<Item = Instant> {
        self.open_loop.iter().flat_map(move |open_loop| {
            let taken = open_loop.taken.load(Ordering::Relaxed);
            (taken..open_loop.schedule.count_due_by(end)).map(|n| open_loop.schedule.due_time(n))
        })
    }
}

impl Schedule {
    fn due_time(&self, n: u64) -> Instant {
        let seconds = n / u64::from(self.rate);
        let remainder = n % u64::from(self.rate);
        self.start
            + Duration::from_secs(seconds)
            + Duration::from_nanos(remainder * 1_000_000_000 / u64::from(self.rate))
    }

    /// Returns how many requests are due by `now`; the first is due at the start.
    fn count_due_by(&self, now: Instant) -> u64 {
        let Some(elapsed) = now.checked_duration_since(self.start) else { return 0 };
        let mut due = u64::try_from(elapsed.as_nanos() * u128::from(self.rate) / 1_000_000_000).unwrap_or(u64::MAX - 1);
        // Both computations round down, so the next request may be due within the same nanosecond.
        while self.due_time(due) <= now {
            due += 1;
        }
        due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_schedule_does_not_drift() {
        let start = Instant::now();
        for rate in [1, 3, 7, 1000, 999_999, 1_000_000] {
            let schedule = Schedule { start, rate };
            assert_eq!(schedule.due_time(0), start);
            assert_eq!(schedule.due_time(u64::from(rate) * 3600), start + Duration::from_secs(3600));
            for n in [0, 1, 2, 6, 7, 1_000_003] {
                assert_eq!(schedule.count_due_by(schedule.due_time(n)), n + 1, "{n} at {rate}/s");
                assert_eq!(
                    schedule.count_due_by(schedule.due_time(n + 1) - Duration::from_nanos(1)),
                    n + 1,
                    "{n} at {rate}/s"
                );
            }
        }
    }

    #[tokio::test]
    async fn latency_of_a_late_request_counts_from_when_it_was_due() {
        let pacer = Pacer::start(Some(1000));
        let first = pacer.next().await.unwrap();
        for n in 1..50 {
            assert_eq!(pacer.next().await.unwrap(), first + Duration::from_millis(n));
        }
        assert!(first.elapsed() >= Duration::from_millis(49), "no request is sent before it is due");
        pacer.stop();
        assert_eq!(pacer.next().await, None);
        let left: Vec<_> = pacer.unsent_at(first + Duration::from_millis(52)).map(|due| due - first).collect();
        assert_eq!(left, [50, 51, 52].map(Duration::from_millis));
    }

    #[tokio::test]
    async fn a_closed_loop_never_waits_until_it_is_stopped() {
        let pacer = Pacer::start(None);
        let before = Instant::now();
        assert!(pacer.next().await.unwrap() >= before);
        assert_eq!(pacer.unsent_at(before + Duration::from_secs(9)).count(), 0);
        pacer.stop();
        assert_eq!(pacer.next().await, None);
    }
}
