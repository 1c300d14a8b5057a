//! Clock arithmetic for a cluster in slow motion, shared by nodes and consoles.
//!
//! A `ClusterClock` is one speed setting. At the wall time `since_ms`, the cluster's time was `time_ms`. It advances at
//! `speed_percent` until the wall time `until_ms`, and at normal speed after that.

use crate::wire::ClusterClock;

impl ClusterClock {
    /// The speed of the wall clock, in percent.
    pub const NORMAL_SPEED: u32 = 100;

    /// A speed setting expires after this time unless renewed, so that the clock resumes if its console goes away.
    const LEASE_MS: u64 = 5_000;

    /// Converts a wall time to the cluster's time.
    #[must_use]
    pub fn time_at(&self, wall_ms: u64) -> u64 {
        let at_set_speed_ms = wall_ms.min(self.until_ms).saturating_sub(self.since_ms);
        let scaled_ms = at_set_speed_ms.saturating_mul(self.speed_percent.into()) / u64::from(Self::NORMAL_SPEED);
        self.time_ms.saturating_add(scaled_ms).saturating_add(wall_ms.saturating_sub(self.until_ms))
    }

    /// Returns the speed at a wall time, in percent.
    #[must_use]
    pub fn speed_at(&self, wall_ms: u64) -> u32 {
        if wall_ms < self.until_ms { self.speed_percent } else { Self::NORMAL_SPEED }
    }

    /// Returns a setting that continues from this one at the given speed. With an unchanged speed, this is a renewal.
    #[must_use]
    pub fn continued(&self, wall_ms: u64, speed_percent: u32) -> ClusterClock {
        let until_ms = wall_ms.saturating_add(Self::LEASE_MS);
        if speed_percent == self.speed_percent && wall_ms < self.until_ms {
            return ClusterClock { until_ms, ..*self };
        }
        // `since_ms` orders the settings, so it must increase even if the wall clock has not.
        let since_ms = wall_ms.max(self.since_ms.saturating_add(1));
        ClusterClock { since_ms, time_ms: self.time_at(since_ms), speed_percent, until_ms }
    }

    /// Returns true if this setting is newer than `other`, or renews it.
    #[must_use]
    pub fn supersedes(&self, other: &ClusterClock) -> bool {
        (self.since_ms, self.until_ms) > (other.since_ms, other.until_ms)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn time_is_continuous_and_runs_again_without_a_renewal() {
        let slow = ClusterClock::default().continued(1_000, 50);
        assert_eq!(slow.time_at(3_000), 2_000);
        let stopped = slow.continued(3_000, 0);
        assert_eq!([8_000, 9_000].map(|wall_ms| stopped.time_at(wall_ms)), [2_000, 3_000]);

        let renewed = stopped.continued(7_000, 0);
        assert_eq!(renewed.time_at(9_000), 2_000);
        assert!(renewed.supersedes(&stopped) && !stopped.supersedes(&renewed));
        assert_eq!(stopped.continued(9_000, 0).time_at(10_000), 3_000, "a late renewal does not turn time back");
    }
}
