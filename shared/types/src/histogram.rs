//! A fixed-size histogram of durations with logarithmic buckets, for computing percentiles.

use std::ops::Range;

/// Each power of two is divided into `2^BITS` buckets, so the relative error of a percentile is at most `1 / 2^BITS`.
/// Small values get a bucket each, and values that are too large all go into the last bucket.
#[derive(Clone, Debug)]
pub struct Histogram<const BITS: u32, const BUCKETS: usize>([u32; BUCKETS]);

impl<const BITS: u32, const BUCKETS: usize> Default for Histogram<BITS, BUCKETS> {
    fn default() -> Self {
        Self([0; BUCKETS])
    }
}

impl<const BITS: u32, const BUCKETS: usize> Histogram<BITS, BUCKETS> {
    pub fn add(&mut self, value: u64) {
        // The value's bucket is `2^doublings` wide. Each doubling skips `2^BITS` buckets, and the value's leading bits
        // select the bucket from there.
        let doublings = value.checked_ilog2().unwrap_or(0).saturating_sub(BITS);
        let bucket = (u64::from(doublings) << BITS) + (value >> doublings);
        let count = &mut self.0[(bucket as usize).min(BUCKETS - 1)];
        *count = count.saturating_add(1);
    }

    /// Returns the sum of two histograms.
    #[must_use]
    pub fn with(&self, other: &Self) -> Self {
        Self(std::array::from_fn(|bucket| self.0[bucket].saturating_add(other.0[bucket])))
    }

    /// Returns the range of the bucket that contains the given percentile, or `None` if the histogram is empty.
    pub fn percentile(&self, percent: u64) -> Option<Range<u64>> {
        let total: u64 = self.0.iter().copied().map(u64::from).sum();
        if total == 0 {
            return None;
        }
        // Find the bucket in which the running count reaches the percentile's rank.
        let mut left = (total * percent).div_ceil(100);
        let bucket = self.0.iter().position(|count| {
            left = left.saturating_sub((*count).into());
            left == 0
        })? as u64;
        // Invert the calculation in `add` to get the bucket's range.
        let doublings = (bucket >> BITS).saturating_sub(1);
        let start = (bucket - (doublings << BITS)) << doublings;
        Some(start..start + (1 << doublings))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_bucket_of_a_value_contains_it_and_is_narrow() {
        for value in (0..300).chain((9..30).flat_map(|power| [(1 << power) - 1, 1 << power, 3 << (power - 1)])) {
            let mut histogram = Histogram::<3, 240>::default();
            assert_eq!(histogram.percentile(50), None);
            histogram.add(value);
            let bucket = histogram.percentile(50).unwrap();
            assert!(bucket.contains(&value) && bucket.end - bucket.start <= (value / 8).max(1), "{value}: {bucket:?}");
        }
    }

    #[test]
    fn percentiles_are_of_both_parts() {
        let (mut short, mut long) = (Histogram::<2, 16>::default(), Histogram::default());
        (0..98).for_each(|_| short.add(3));
        (0..2).for_each(|_| long.add(u64::MAX));
        assert_eq!([50, 99].map(|percent| short.with(&long).percentile(percent)), [Some(3..4), Some(28..32)]);
    }
}
