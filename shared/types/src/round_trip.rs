//! How the election timeout relates to the round trip between nodes.
//!
//! A single ratio determines the timeouts that `init` writes, the warnings about slow links, and when a distant leader
//! hands over leadership. These therefore agree: a cluster counts as healthy as long as its round trip time does not
//! exceed the time that it was configured for.

use crate::Millis;

/// The minimum election timeout, in round trips.
const PER_ELECTION_TIMEOUT: u64 = 4;

/// Returns the `election_min_ms` that suits a round trip.
#[must_use]
pub fn election_min_ms(round_trip_ms: Millis) -> Millis {
    PER_ELECTION_TIMEOUT * round_trip_ms
}

/// Returns the longest round trip that this election timeout is meant for.
#[must_use]
pub fn expected_ms(election_min_ms: Millis) -> Millis {
    election_min_ms / PER_ELECTION_TIMEOUT
}

/// Returns the round trip at which a link counts as slow. The margin of a third allows for jitter and processing.
#[must_use]
pub fn slow_ms(election_min_ms: Millis) -> Millis {
    let expected_ms = expected_ms(election_min_ms);
    expected_ms + expected_ms / 3
}

/// Returns the round trip at which elections can time out, since an election takes two round trips.
#[must_use]
pub fn too_far_ms(election_min_ms: Millis) -> Millis {
    2 * expected_ms(election_min_ms)
}
