//! The election timer. A node campaigns when it has not heard from a leader for a randomised timeout (paper 5.2).

use crate::random::Random;

/// Restarted whenever the node hears from a leader, grants a vote or starts a campaign.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct ElectionTimer {
    started_at: u64,
    timeout: u32,
    random: Random,
}

impl ElectionTimer {
    /// Creates a timer. The caller must call `restart` before using it.
    pub(crate) fn new(seed: u64) -> ElectionTimer {
        ElectionTimer { started_at: 0, timeout: 0, random: Random::new(seed) }
    }

    /// Restarts the timer with a random timeout in `min..=max`.
    pub(crate) fn restart(&mut self, now: u64, (min, max): (u32, u32)) {
        self.started_at = now;
        self.timeout = self.random.between(min, max);
    }

    /// Like `restart`, but only if the timer then expires sooner, so that repeated calls cannot postpone an election.
    pub(crate) fn shorten(&mut self, now: u64, (min, max): (u32, u32)) {
        let timeout = self.random.between(min, max);
        if now + u64::from(timeout) < self.started_at + u64::from(self.timeout) {
            self.started_at = now;
            self.timeout = timeout;
        }
    }

    pub(crate) fn is_expired(&self, now: u64) -> bool {
        self.elapsed(now) >= u64::from(self.timeout)
    }

    /// Returns the ticks since the timer was started.
    pub(crate) fn elapsed(&self, now: u64) -> u64 {
        now - self.started_at
    }

    /// Returns the ticks until the timer expires.
    pub(crate) fn remaining(&self, now: u64) -> u64 {
        u64::from(self.timeout).saturating_sub(self.elapsed(now))
    }

    /// Returns the current timeout, in ticks.
    pub(crate) fn timeout(&self) -> u32 {
        self.timeout
    }
}

/// Returns the slice of the timeout range that belongs to the voter at `position`. Giving each voter its own slice
/// avoids split votes in slow motion (see `Config::is_slow_motion`). The order of the voters rotates each term.
pub(crate) fn timeout_slice((min, max): (u32, u32), position: u64, voters: u64, term: u64) -> (u32, u32) {
    /// The first voter's head start, in percent of the range. In slow motion, this is long enough for the voter to win
    /// its pre-vote and request votes before the next timer expires.
    const HEAD_START: u64 = 47;
    /// Each slice is one percent wide, so the last slice begins here.
    const LAST_SLICE: u64 = 99;

    // Start the rotation near the end, so that the first election does not suggest that the lowest id always wins.
    let first = (term % voters + voters.saturating_sub(2)) % voters;
    // The first voter's slice is at 0%. The others are spread evenly from `HEAD_START` to `LAST_SLICE`.
    let percent = match (position + voters - first) % voters {
        0 => 0,
        rank => HEAD_START + (LAST_SLICE - HEAD_START) * (rank - 1) / (voters - 2).max(1),
    };
    let ticks = |percent: u64| u32::try_from(u64::from(min) + u64::from(max - min) * percent / 100).unwrap_or(max);
    (ticks(percent), ticks(percent + 1))
}

#[cfg(test)]
impl ElectionTimer {
    /// Resets the start time and the random number generator, for the model checker.
    pub(crate) fn reset_times(&mut self, seed: u64) {
        self.started_at = 0;
        self.random = Random::new(seed);
    }
}
