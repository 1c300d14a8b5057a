//! A driver's tick timer.
//!
//! All drivers on a node count ticks from the same instant, so they wake up together and their heartbeats share a
//! network frame. A driver sleeps until the scheduler's next deadline, then processes the elapsed ticks at once.

use std::{pin::Pin, time::Duration};

use raftdeck_shared::{cluster::Timing, cluster_time};
use raftdeck_types::duration::millis;
use tokio::time::{Instant, Sleep, sleep_until};

#[derive(Debug)]
pub(crate) struct Ticks {
    origin: Instant,
    tick_ms: u64,
    election_ms: u64,
    timer: Pin<Box<Sleep>>,
    /// The number of the last tick taken. `next` is the tick that the timer is set for.
    last: u64,
    next: u64,
}

/// The ticks that have elapsed since they were last taken.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct ElapsedTicks {
    pub(super) count: u64,
    /// The process was suspended or starved of CPU for at least an election timeout.
    pub(super) was_suspended: bool,
}

impl Ticks {
    pub(crate) fn new(origin: Instant, Timing { tick_ms, election_min_ms, .. }: Timing) -> Ticks {
        let last = millis(cluster_time::now() - origin) / tick_ms;
        Ticks { origin, tick_ms, election_ms: election_min_ms, timer: Box::pin(sleep_until(origin)), last, next: 0 }
    }

    pub(super) fn last(&self) -> u64 {
        self.last
    }

    /// Waits until `count` more ticks have elapsed.
    pub(super) async fn wait(&mut self, count: u64) {
        let next = self.last + count;
        if self.next != next {
            self.next = next;
            // Create a new timer. After `Sleep::reset` to a later time, the runtime would still wake at the old time.
            self.timer.set(sleep_until(self.origin + Duration::from_millis(next * self.tick_ms)));
        }
        if cluster_time::is_controlled() {
            cluster_time::sleep_until(self.timer.deadline()).await;
        } else {
            self.timer.as_mut().await;
        }
    }

    /// Returns the elapsed ticks, discarding any beyond the timer's deadline. A node that was suspended must get a
    /// chance to hear from its peers before it concludes that they are down.
    pub(super) fn take(&mut self) -> Option<ElapsedTicks> {
        let now = millis(cluster_time::now() - self.origin) / self.tick_ms;
        let last = std::mem::replace(&mut self.last, now);
        // In slow motion, also count slightly late ticks, or timers would lag behind messages on a busy machine.
        let tolerated = if cluster_time::is_controlled() { self.election_ms / 3 / self.tick_ms } else { 0 };
        // Count up to the tick that the timer was set for, but always allow at least one tick.
        let count = now.min(self.next.max(last + 1) + tolerated) - last;
        let discarded_ms = (now - last - count) * self.tick_ms;
        (count > 0).then_some(ElapsedTicks { count, was_suspended: discarded_ms + self.tick_ms >= self.election_ms })
    }
}
