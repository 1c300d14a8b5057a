//! The scales of time. Each has its own type, so that comparing or subtracting two of them does not compile.
//!
//! | scale | is | converts with |
//! | -- | -- | -- |
//! | [`WallTime`] | what one machine's clock shows | [`WallTime::as_log_time`], [`LogTime::as_wall_time`] |
//! | [`LogTime`] | the wall time of a majority, less the pauses of slow motion | |
//! | [`Stamp`] | log time plus all its steps back | [`Stamp::to_log`], [`LogTime::to_stamp`] |
//! | [`SteadyTime`] | log time without its jumps | `Skipped::to_steady`, `Skipped::to_log` |
//! | [`ForwardTime`] | log time without its steps back and their reversals | `Rewinds::to_forward`, `Rewinds::to_log` |
//! | [`Uptime`] | the time since a driver or another task started | |
//! | [`ReplicaTime`] | the time since a scheduler created its current replica | [`Uptime::to_replica`] |
//!
//! All of them count milliseconds, and are stored as plain numbers. Arithmetic saturates, so the time from a later
//! moment to an earlier one is zero.

use std::{
    fmt,
    iter::Sum,
    ops::{Add, AddAssign, Div, Mul, Sub, SubAssign},
    time::Duration,
};

use serde::{Deserialize, Serialize};

/// Defines a number of milliseconds that [`Millis`] can be added to and subtracted from.
macro_rules! milliseconds {
    ($(#[$doc:meta])* $name:ident) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
        #[serde(transparent)]
        pub struct $name(pub u64);

        impl $name {
            pub const ZERO: Self = Self(0);
            pub const MAX: Self = Self(u64::MAX);
        }

        impl Add<Millis> for $name {
            type Output = Self;

            #[inline]
            fn add(self, length: Millis) -> Self {
                Self(self.0.saturating_add(length.0))
            }
        }

        impl Sub<Millis> for $name {
            type Output = Self;

            #[inline]
            fn sub(self, length: Millis) -> Self {
                Self(self.0.saturating_sub(length.0))
            }
        }

        impl AddAssign<Millis> for $name {
            fn add_assign(&mut self, length: Millis) {
                *self = *self + length;
            }
        }

        impl SubAssign<Millis> for $name {
            fn sub_assign(&mut self, length: Millis) {
                *self = *self - length;
            }
        }

        impl From<$name> for u64 {
            fn from(value: $name) -> u64 {
                value.0
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                self.0.fmt(f)
            }
        }

        impl fmt::Debug for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                self.0.fmt(f)
            }
        }
    };
}

/// Defines a scale. The difference between two of its moments is a length of time.
macro_rules! scale {
    ($(#[$doc:meta])* $name:ident) => {
        milliseconds!($(#[$doc])* $name);

        impl $name {
            /// Returns the time between two moments, in either order.
            #[must_use]
            pub fn abs_diff(self, other: Self) -> Millis {
                Millis(self.0.abs_diff(other.0))
            }
        }

        impl Sub for $name {
            type Output = Millis;

            #[inline]
            fn sub(self, earlier: Self) -> Millis {
                Millis(self.0.saturating_sub(earlier.0))
            }
        }
    };
}

milliseconds! {
    /// A length of time, on any scale.
    Millis
}

scale! {
    /// Unix time by one machine's clock. Credentials, the journal and observations use it.
    WallTime
}

scale! {
    /// Unix time as the cluster agrees on it. Delays and schedules use it, and clients see no other. Between two
    /// entries, a node estimates it with its own clock.
    LogTime
}

scale! {
    /// The time in a log entry. It never decreases, even if log time does.
    Stamp
}

scale! {
    /// The time that is known to have passed in a log. Leases, sessions and idempotency keys use it.
    SteadyTime
}

scale! {
    /// Follows the clocks forwards, but neither backwards nor on their return. Rates and unique periods use it.
    ForwardTime
}

scale! {
    /// Monotonic time since a task started. A scheduler's timers use it.
    Uptime
}

scale! {
    /// Monotonic time since a replica was created. It begins again if the scheduler replaces the replica.
    ReplicaTime
}

impl Millis {
    pub const SECOND: Millis = Millis(1_000);
    pub const MINUTE: Millis = Millis(60_000);
    pub const HOUR: Millis = Millis(3_600_000);
    pub const DAY: Millis = Millis(86_400_000);

    /// Multiplies like `*`, but also in a constant.
    #[must_use]
    pub const fn times(self, factor: u64) -> Millis {
        Millis(self.0.saturating_mul(factor))
    }

    /// Returns how many `unit`s it takes to cover this length.
    #[must_use]
    pub fn div_ceil(self, unit: Millis) -> u64 {
        self.0.div_ceil(unit.0)
    }
}

impl Mul<Millis> for u64 {
    type Output = Millis;

    fn mul(self, length: Millis) -> Millis {
        length.times(self)
    }
}

impl Div<u64> for Millis {
    type Output = Millis;

    fn div(self, divisor: u64) -> Millis {
        Millis(self.0 / divisor)
    }
}

impl Div for Millis {
    type Output = u64;

    fn div(self, unit: Millis) -> u64 {
        self.0 / unit.0
    }
}

impl Sum for Millis {
    fn sum<I: Iterator<Item = Millis>>(lengths: I) -> Millis {
        lengths.fold(Millis::ZERO, Add::add)
    }
}

impl From<Duration> for Millis {
    fn from(duration: Duration) -> Millis {
        Millis(crate::duration::millis(duration))
    }
}

impl From<Millis> for Duration {
    fn from(length: Millis) -> Duration {
        Duration::from_millis(length.0)
    }
}

impl WallTime {
    /// Takes a reading of a wall clock for log time. That is close unless the clock is wrong, or time was paused.
    #[must_use]
    pub fn as_log_time(self) -> LogTime {
        LogTime(self.0)
    }
}

impl LogTime {
    /// The inverse of [`WallTime::as_log_time`], for a state machine that must judge a wall time.
    #[must_use]
    pub fn as_wall_time(self) -> WallTime {
        WallTime(self.0)
    }

    /// `offset` is the sum of all steps back.
    #[must_use]
    pub fn to_stamp(self, offset: Millis) -> Stamp {
        Stamp(self.0) + offset
    }
}

impl Stamp {
    /// `offset` is the sum of all steps back.
    #[must_use]
    pub fn to_log(self, offset: Millis) -> LogTime {
        LogTime(self.0) - offset
    }
}

impl Uptime {
    /// `created` is when the replica was created.
    #[must_use]
    pub fn to_replica(self, created: Uptime) -> ReplicaTime {
        ReplicaTime::ZERO + (self - created)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn arithmetic_saturates() {
        assert_eq!(LogTime(5) - LogTime(7), Millis::ZERO);
        assert_eq!(LogTime(5) - Millis(7), LogTime::ZERO);
        assert_eq!(LogTime(5) + Millis::MAX, LogTime::MAX);
        assert_eq!(2 * Millis::MAX, Millis::MAX);
    }

    #[test]
    fn a_stamp_is_ahead_of_log_time_by_the_steps_back() {
        assert_eq!(LogTime(100).to_stamp(Millis(30)), Stamp(130));
        assert_eq!(Stamp(130).to_log(Millis(30)), LogTime(100));
    }
}
