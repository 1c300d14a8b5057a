//! Converts between human-readable timestamps and unix milliseconds.

use time::{OffsetDateTime, format_description::well_known::Rfc3339};

/// Parses RFC 3339 (`2026-01-31T12:00:00Z`, `..T12:00:00.5+02:00`), `2026-01-31 12:00:00 UTC`, or unix milliseconds.
///
/// # Errors
/// The text is not a timestamp. The error gives examples.
pub fn parse(text: &str) -> Result<u64, String> {
    let text = text.trim();
    if !text.is_empty() && text.bytes().all(|b| b.is_ascii_digit()) {
        return plausible(text.parse().map_err(|_| format!("{text} is too large for unix milliseconds"))?);
    }
    let parse = |text: &str| OffsetDateTime::parse(text, &Rfc3339).ok();
    let zoned = text.strip_suffix(" UTC").map_or_else(|| with_full_offset(text), |time| format!("{time}Z"));
    let ms = parse(&zoned).and_then(|moment| u64::try_from(moment.unix_timestamp_nanos().div_euclid(1_000_000)).ok());
    ms.ok_or_else(|| match parse(&format!("{text}Z")) {
        Some(_) => format!("it has no time zone; expected \"{text} UTC\", or an offset such as +02:00 at its end"),
        None => {
            "expected a time such as 2026-01-31T12:00:00Z or 2026-01-31T12:00:00+02:00, or unix milliseconds".into()
        }
    })
}

/// Rewrites the ISO 8601 offsets `+02` and `+0200` as `+02:00`.
fn with_full_offset(text: &str) -> String {
    let (time, digits) = text.split_at(text.trim_end_matches(|c: char| c.is_ascii_digit()).len());
    let is_offset = time.contains(':') && time.ends_with(['+', '-']);
    match digits.len() {
        2 if is_offset => format!("{text}:00"),
        4 if is_offset => format!("{time}{}:{}", &digits[..2], &digits[2..]),
        _ => text.to_owned(),
    }
}

/// Refuses numbers that are more likely seconds, a date or a time of day.
fn plausible(ms: u64) -> Result<u64, String> {
    // The first range ends in 2001, and covers unix seconds and short dates. The second range covers numbers that read
    // as `YYYYMMDDhhmmss`.
    match ms {
        1..1_000_000_000_000 | 19_700_000_000_000..22_000_000_000_000 => Err(format!(
            "as unix milliseconds this is {} UTC; expected milliseconds, or a time such as 2026-01-31T12:00:00Z",
            rfc3339(ms).replace('T', " ").trim_end_matches('Z')
        )),
        ms => Ok(ms),
    }
}

/// Formats a time as `2026-01-31T12:00:00Z`, dropping the milliseconds. A time after the year 9999 stays a number.
#[must_use]
pub fn rfc3339(at_ms: u64) -> String {
    let moment = i64::try_from(at_ms / 1000).ok().and_then(|at| OffsetDateTime::from_unix_timestamp(at).ok());
    let text = |at: OffsetDateTime| format!("{}T{:02}:{:02}:{:02}Z", at.date(), at.hour(), at.minute(), at.second());
    moment.map_or_else(|| at_ms.to_string(), text)
}
