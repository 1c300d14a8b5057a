//! Parses options whose value is a point in time.

use std::{ops::Range, str::FromStr};

use raftdeck_shared::moment;

/// Numbers that are almost certainly Unix seconds: they mean the years 2001 to 5138 as seconds, but 1970 to 1973 as
/// milliseconds.
const UNIX_SECONDS: Range<u64> = 1_000_000_000..100_000_000_000;

/// A time in RFC 3339 or Unix milliseconds. We reject numbers that look like Unix seconds, but accept smaller ones,
/// because scripts pass values such as 1 to mean "long ago".
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Moment {
    pub(crate) unix_ms: u64,
    /// Whether the value was a bare number that the user may have meant as a date or a time of day.
    is_ambiguous: bool,
}

impl FromStr for Moment {
    type Err = String;

    fn from_str(text: &str) -> Result<Moment, String> {
        let error = match moment::parse(text) {
            Ok(unix_ms) => return Ok(Moment { unix_ms, is_ambiguous: false }),
            Err(error) => error,
        };
        // The strict parser refused the text. Accept it anyway if it is a number that does not look like Unix seconds.
        match text.trim().parse() {
            // `+60` is no unix time, although Rust parses it as a number.
            Ok(unix_ms) if !UNIX_SECONDS.contains(&unix_ms) && !text.contains('+') => {
                Ok(Moment { unix_ms, is_ambiguous: true })
            }
            _ => Err(error),
        }
    }
}

impl Moment {
    /// Returns a warning if the value of this option is ambiguous.
    pub(crate) fn warning(self, option: &str) -> Option<String> {
        if !self.is_ambiguous {
            return None;
        }
        Some(format!("{option} {} is read as unix milliseconds: {}", self.unix_ms, moment::rfc3339(self.unix_ms)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn of_all_numbers_only_unix_seconds_are_refused() {
        for number in (0..20).flat_map(|digits| [10_u64.pow(digits) - 1, 10_u64.pow(digits)]) {
            let text = number.to_string();
            let expected = if matches!(text.len(), 10 | 11) { None } else { Some(number) };
            assert_eq!(text.parse::<Moment>().ok().map(|moment| moment.unix_ms), expected);
        }
        for text in ["+60", "-1", "", "tomorrow"] {
            assert!(text.parse::<Moment>().is_err(), "{text}");
        }
    }
}
