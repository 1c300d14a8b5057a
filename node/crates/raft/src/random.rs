//! A deterministic random number generator, so that the same seed and inputs always produce the same elections.

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Random(u64);

impl Random {
    pub(crate) fn new(seed: u64) -> Random {
        Random(seed)
    }

    /// Returns a number in `low..=high`.
    pub(crate) fn between(&mut self, low: u32, high: u32) -> u32 {
        assert!(low <= high, "expected a range with at least one number, got {low}..={high}");
        let z = raftdeck_types::random::next(&mut self.0);
        low + u32::try_from(z % u64::from(high - low + 1)).expect("a remainder of a u32 range is a u32")
    }
}
