//! Deterministic, seeded random numbers.

/// Returns the next number of SplitMix64 (Steele, Lea, Flood 2014). We implement it ourselves because its state is a
/// plain integer, and because replaying a simulation requires the same sequence in every release.
pub fn next(state: &mut u64) -> u64 {
    *state = state.wrapping_add(0x9e37_79b9_7f4a_7c15);
    let mixed = (*state ^ (*state >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    mixed ^ (mixed >> 31)
}
