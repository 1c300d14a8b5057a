//! The wall clock.

use std::time::{SystemTime, UNIX_EPOCH};

use raftdeck_types::{Millis, WallTime};

/// Returns the machine's wall-clock time.
#[must_use]
pub fn wall_ms() -> WallTime {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    WallTime::ZERO + Millis::from(since)
}
