//! The timer of a driver.
//!
//! All drivers of a node count from the same instant, so they wake together and their heartbeats share a frame. An idle driver
//! sleeps for several ticks, and gets them all when it wakes.

use std::{pin::Pin, time::Duration};

use tokio::time::{Instant, Sleep, sleep_until};

#[derive(Debug)]
pub(crate) struct Ticks {
    origin: Instant,
    tick_ms: u64,
    timer: Pin<Box<Sleep>>,
    /// The numbers of the last tick that was taken, and of the one for which the timer is set.
    last: u64,
    next: u64,
}

impl Ticks {
    pub(crate) fn new(origin: Instant, tick_ms: u64) -> Ticks {
        Ticks {
            origin,
            tick_ms,
            timer: Box::pin(sleep_until(origin + Duration::from_millis(tick_ms))),
            last: 0,
            next: 1,
        }
    }

    /// The number of ticks until the next one whose number is a multiple of `stride`.
    pub(super) fn until_multiple_of(&self, stride: u64) -> u64 {
        stride - self.last % stride
    }

    /// Waits until `count` ticks can be taken.
    pub(super) async fn wait(&mut self, count: u64) {
        let next = self.last + count;
        if std::mem::replace(&mut self.next, next) != next {
            self.timer.as_mut().reset(self.origin + Duration::from_millis(next * self.tick_ms));
        }
        self.timer.as_mut().await;
    }

    /// Returns the number of ticks that have passed. Those beyond the timer are discarded: a node that was stopped for a while
    /// must hear its peers before it believes that they are silent.
    pub(super) fn take(&mut self) -> u64 {
        let now = u64::try_from(self.origin.elapsed().as_millis()).unwrap_or(u64::MAX) / self.tick_ms;
        let last = std::mem::replace(&mut self.last, now);
        now.min(self.next.max(last + 1)) - last
    }
}
