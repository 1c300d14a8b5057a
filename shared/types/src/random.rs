//! Random numbers that follow from a seed.

/// Returns the next number of SplitMix64 (Steele, Lea, Flood 2014). It is written here because its state is one plain number, and
/// because it must not change between releases: replaying a simulation depends on it.
pub fn next(state: &mut u64) -> u64 {
    *state = state.wrapping_add(0x9e37_79b9_7f4a_7c15);
    let mixed = (*state ^ (*state >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    mixed ^ (mixed >> 31)
}
