//! Times a benchmark in alternation with a hash, which serves as the reference for the machine's current speed.

use std::{
    hint::black_box,
    time::{Duration, Instant},
};

/// The number of turns for each benchmark.
const TURNS: usize = 151;

/// The number of hashes between two turns. Together they take about a millisecond.
const HASHES: u32 = 64;

/// A benchmark.
pub(crate) trait Work {
    /// Runs one turn. Returns the number of steps and their total time, excluding any setup.
    fn run(&mut self) -> (u32, Duration);
}

/// Returns the time of one hash, in seconds.
fn hash_s(block: &[u8]) -> f64 {
    let (hashes, time) = timed(HASHES, || {
        for _ in 0..HASHES {
            black_box(blake3::hash(black_box(block)));
        }
    });
    time.as_secs_f64() / f64::from(hashes)
}

/// Returns the median cost of a step, in hashes. Each turn is compared with the hashes just before and after it.
pub(crate) fn ratio(work: &mut dyn Work) -> f64 {
    let block = vec![7; 64 << 10];
    work.run(); // Warms the caches and creates the files.
    let mut before = hash_s(&block);
    let mut ratios: Vec<f64> = (0..TURNS)
        .map(|_| {
            let (steps, time) = work.run();
            let after = hash_s(&block);
            let hash = (std::mem::replace(&mut before, after) + after) / 2.0;
            time.as_secs_f64() / f64::from(steps) / hash
        })
        .collect();
    ratios.sort_by(f64::total_cmp);
    ratios[TURNS / 2]
}

/// Times a closure.
pub(crate) fn timed(steps: u32, work: impl FnOnce()) -> (u32, Duration) {
    let start = Instant::now();
    work();
    (steps, start.elapsed())
}
