//! The election timer: a node campaigns when it has heard no leader for a random time (paper 5.2).

use crate::random::Random;

/// Runs from the last sign of a leader, the last vote given or the start of a campaign.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct ElectionTimer {
    started_at: u64,
    timeout: u32,
    random: Random,
}

impl ElectionTimer {
    /// A timer that is to be restarted before it is used.
    pub(crate) fn new(seed: u64) -> ElectionTimer {
        ElectionTimer { started_at: 0, timeout: 0, random: Random::new(seed) }
    }

    /// Starts again with a timeout drawn from a range, both ends included.
    pub(crate) fn restart(&mut self, now: u64, (min, max): (u32, u32)) {
        self.started_at = now;
        self.timeout = self.random.between(min, max);
    }

    /// Starts again with a shorter timeout, unless the timer would then expire later than now: repeated calls must not
    /// put off an election for ever.
    pub(crate) fn shorten(&mut self, now: u64, (min, max): (u32, u32)) {
        let timeout = self.random.between(min, max);
        if now + u64::from(timeout) < self.started_at + u64::from(self.timeout) {
            (self.started_at, self.timeout) = (now, timeout);
        }
    }

    pub(crate) fn is_expired(&self, now: u64) -> bool {
        self.elapsed(now) >= u64::from(self.timeout)
    }

    /// Ticks since the timer was started.
    pub(crate) fn elapsed(&self, now: u64) -> u64 {
        now - self.started_at
    }

    /// Ticks until the timer expires.
    pub(crate) fn remaining(&self, now: u64) -> u64 {
        u64::from(self.timeout).saturating_sub(self.elapsed(now))
    }

    /// The timeout that was drawn, in ticks.
    pub(crate) fn timeout(&self) -> u32 {
        self.timeout
    }
}

/// The part of a range of timeouts that belongs to the voter at a position. The order of the voters turns with each term.
pub(crate) fn own_part((min, max): (u32, u32), position: u64, voters: u64, term: u64) -> (u32, u32) {
    /// The head start of the first voter, in percent of the range. In slow motion, that is enough for its pre-vote and its request.
    const HEAD_START: u64 = 47;
    /// Each part is one percent wide, so the last one begins here.
    const LAST_PART: u64 = 99;

    // The order begins near the end, so that a first election does not suggest that the lowest id wins.
    let first = (term % voters + voters.saturating_sub(2)) % voters;
    let percent = match (position + voters - first) % voters {
        0 => 0,
        rank => HEAD_START + (LAST_PART - HEAD_START) * (rank - 1) / (voters - 2).max(1),
    };
    let ticks = |percent: u64| u32::try_from(u64::from(min) + u64::from(max - min) * percent / 100).unwrap_or(max);
    (ticks(percent), ticks(percent + 1))
}

#[cfg(test)]
impl ElectionTimer {
    /// For the model: started just now, with the random numbers of a new node.
    pub(crate) fn forget_age(&mut self, seed: u64) {
        self.started_at = 0;
        self.random = Random::new(seed);
    }
}
