//! How the election timeout relates to the round trip between nodes.
//!
//! The timing that `init` writes, the warnings about links and the handover of a distant leader all follow from one ratio, so a
//! cluster at the distance that it was made for is healthy.

/// The shortest election timeout is this many round trips.
const PER_ELECTION_TIMEOUT: u64 = 4;

/// Returns the `election_min_ms` that suits a round trip.
#[must_use]
pub fn election_min_ms(round_trip_ms: u64) -> u64 {
    PER_ELECTION_TIMEOUT * round_trip_ms
}

/// Returns the longest round trip that a timing is meant for.
#[must_use]
pub fn expected_ms(election_min_ms: u64) -> u64 {
    election_min_ms / PER_ELECTION_TIMEOUT
}

/// Returns the round trip from which a link is slow. The margin of a third allows for jitter, and for the time to answer.
#[must_use]
pub fn slow_ms(election_min_ms: u64) -> u64 {
    let expected_ms = expected_ms(election_min_ms);
    expected_ms + expected_ms / 3
}

/// Returns the round trip from which elections can time out, because each takes two.
#[must_use]
pub fn too_far_ms(election_min_ms: u64) -> u64 {
    2 * expected_ms(election_min_ms)
}
