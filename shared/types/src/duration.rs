//! Durations as people write them, and in milliseconds.

use std::time::Duration;

/// The units with their microseconds.
const UNITS: [(&str, u64); 6] =
    [("us", 1), ("ms", 1_000), ("s", 1_000_000), ("m", 60_000_000), ("h", 3_600_000_000), ("d", 86_400_000_000)];

/// Above so many milliseconds, `f64` does not hold each of them.
const MS_MAX: f64 = (1_u64 << 53) as f64;

/// Parses a number with a unit: `500ms`, `1.5s`, `2m`, `1h`, `7d`, also `us`.
pub fn parse(text: &str) -> Option<Duration> {
    let (number, unit) = text.split_at(text.find(|c: char| c.is_ascii_alphabetic())?);
    let us = decimal(number)? * UNITS.iter().find(|(name, _)| *name == unit)?.1 as f64;
    (us / 1000.0 <= MS_MAX).then(|| Duration::from_micros(us.round() as u64))
}

/// Parses digits with an optional fraction. `f64` alone would also take `1e3`, `.5`, `-1` and `inf`.
pub fn decimal(text: &str) -> Option<f64> {
    let is_decimal =
        text.chars().all(|c| c.is_ascii_digit() || c == '.') && !text.starts_with('.') && !text.ends_with('.');
    text.parse().ok().filter(|_| is_decimal)
}

/// Whole milliseconds; a time beyond 580 million years stays there.
pub fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}
