//! Parses human-readable durations, and converts durations to milliseconds.

use std::time::Duration;

/// The names of each unit, and its length in microseconds.
const UNITS: [(&[&str], u64); 7] = [
    (&["w", "week", "weeks"], 604_800_000_000),
    (&["d", "day", "days"], 86_400_000_000),
    (&["h", "hr", "hour", "hours"], 3_600_000_000),
    (&["m", "min", "mins", "minute", "minutes"], 60_000_000),
    (&["s", "sec", "secs", "second", "seconds"], 1_000_000),
    (&["ms"], 1_000),
    (&["us"], 1),
];

/// The longest duration that we accept. Above this, an `f64` cannot represent every whole millisecond.
const MS_MAX: f64 = (1_u64 << 53) as f64;

/// Parses numbers with units, largest unit first: `500ms`, `1.5s`, `90 s`, `5min`, `1h30m`, `7d`, `10us`. Units are
/// case-insensitive, except that a lone `M` is refused because it could mean months.
pub fn parse(text: &str) -> Option<Duration> {
    if text.chars().filter(char::is_ascii_alphabetic).eq(['M']) {
        return None;
    }
    let text = text.to_ascii_lowercase();
    let mut rest = text.trim();
    // All parts share this iterator, so a unit that is repeated or out of order is not found.
    let mut units = UNITS.iter();
    let mut us = 0.0;
    loop {
        let (number, after) = rest.split_at(rest.find(|c: char| c.is_ascii_alphabetic())?);
        let (unit, after) = after.split_at(after.find(|c: char| !c.is_ascii_alphabetic()).unwrap_or(after.len()));
        us += decimal(number.trim())? * units.find(|(names, _)| names.contains(&unit))?.1 as f64;
        rest = after;
        if rest.is_empty() {
            return (us / 1000.0 <= MS_MAX).then(|| Duration::from_micros(us.round() as u64));
        }
    }
}

/// Parses digits with an optional fraction. Unlike `f64`'s parser, refuses `1e3`, `.5`, `-1` and `inf`.
pub fn decimal(text: &str) -> Option<f64> {
    let is_decimal =
        text.chars().all(|c| c.is_ascii_digit() || c == '.') && !text.starts_with('.') && !text.ends_with('.');
    if is_decimal { text.parse().ok() } else { None }
}

/// Returns the whole milliseconds of a duration, saturating at about 580 million years.
pub fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_unit_may_be_in_either_case_unless_that_is_ambiguous() {
        for (text, ms) in [("5S", 5_000), ("250MS", 250), ("2 Min", 120_000), ("1H30M", 5_400_000), ("1D", 86_400_000)]
        {
            assert_eq!(parse(text), Some(Duration::from_millis(ms)), "{text}");
        }
        assert_eq!(parse("5M"), None);
    }
}
