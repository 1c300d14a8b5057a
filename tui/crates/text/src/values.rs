//! Parses and formats durations, times, sizes and percentages.
//!
//! All times here are UTC, because a cluster's nodes may be in several time zones and their logs must be comparable.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use raftdeck_shared::faults::{CLOCK_OFFSET_MAX, DELAY_MAX, WHOLE_PPM};
use raftdeck_types::duration::{decimal, parse};
use time::{Date, OffsetDateTime, format_description::well_known::Iso8601};

pub use raftdeck_shared::moment::parse as moment_ms;
pub use raftdeck_types::duration::millis as ms;

const DAY_MS: u64 = 86_400_000;

/// Parses a duration such as `500ms`, `5s`, `2m`, `1h`, `7d`, `1.5s`, `90 s` or `1h30m`, rounded to milliseconds.
pub fn duration(text: &str) -> Result<Duration, String> {
    let exact = if text.ends_with("us") { None } else { parse(text) };
    // Adding half a millisecond makes the conversion round to the nearest one.
    let duration = exact.map(|exact| Duration::from_millis(ms(exact + Duration::from_micros(500))));
    duration.ok_or_else(|| "expected a duration such as 500ms, 5s, 2m, 1h or 7d".to_owned())
}

/// Parses a screen size such as `120x40` into columns and rows, each at most 500.
pub fn size(text: &str) -> Result<(u16, u16), String> {
    let parse = |part: &str| part.parse().ok().filter(|n| (1..=500).contains(n));
    let parts = text.split_once('x').and_then(|(columns, rows)| Some((parse(columns)?, parse(rows)?)));
    parts.ok_or_else(|| "expected a size such as 120x40, at most 500x500".to_owned())
}

/// Parses a duration of at most 10 s into milliseconds.
pub fn parse_delay_ms(text: &str) -> Result<u32, String> {
    let time = duration(text)?;
    match u32::try_from(time.as_millis()) {
        Ok(ms) if ms > 0 && time <= DELAY_MAX => Ok(ms),
        _ => Err(format!("expected 1ms to {}, got {text}", format_duration(DELAY_MAX))),
    }
}

/// Parses a clock offset, which is a signed duration, into milliseconds.
pub fn offset_ms(text: &str) -> Result<i64, String> {
    let (behind, amount) = match text.strip_prefix('-') {
        Some(amount) => (true, amount),
        None => (false, text.strip_prefix('+').unwrap_or(text)),
    };
    let time = duration(amount).map_err(|_| "expected an offset such as 30s or -30s".to_owned())?;
    match i64::try_from(time.as_millis()) {
        Ok(ms) if ms > 0 && time <= CLOCK_OFFSET_MAX => Ok(if behind { -ms } else { ms }),
        _ => Err(format!("expected 1ms to {}, got {text}", format_duration(CLOCK_OFFSET_MAX))),
    }
}

/// Parses a percentage such as `10%` or `0.5%` into parts per million.
pub fn percent_ppm(text: &str) -> Result<u32, String> {
    let ppm = text.strip_suffix('%').and_then(decimal).map(|percent| (percent * 10_000.0).round() as u32);
    let ppm = ppm.filter(|ppm| (1..=WHOLE_PPM).contains(ppm));
    ppm.ok_or_else(|| "expected a percentage such as 10% or 0.5%".to_owned())
}

/// Formats a duration in its largest whole unit, in a form that `duration` can parse.
pub fn format_duration(duration: Duration) -> String {
    let ms = ms(duration);
    for (unit, unit_ms) in [("h", 3_600_000), ("m", 60_000), ("s", 1_000)] {
        if ms > 0 && ms.is_multiple_of(unit_ms) {
            return format!("{}{unit}", ms / unit_ms);
        }
    }
    format!("{ms}ms")
}

/// Parses a host name or an IP address.
///
/// # Errors
/// Fails on anything else, with a message that says what was expected.
pub fn host(text: &str) -> Result<String, String> {
    let is_label = |label: &str| {
        (1..=63).contains(&label.len())
            && !label.starts_with('-')
            && label.bytes().all(|c| c.is_ascii_alphanumeric() || b"-_".contains(&c))
    };
    // A name that ends in a number is a malformed IP address, such as `10.0.0.256`.
    let is_number = text.rsplit('.').next().is_some_and(|last| last.bytes().all(|c| c.is_ascii_digit()));
    match text.trim_matches(['[', ']']).parse::<std::net::IpAddr>() {
        Ok(address) if address.is_unspecified() => Err("expected the address by which a machine is reached".into()),
        Ok(address) => Ok(address.to_string()),
        Err(_) if text.len() <= 253 && text.split('.').all(is_label) && !is_number => Ok(text.to_lowercase()),
        Err(_) => Err("expected a name or an IP address, without a user or a port".into()),
    }
}

/// Escapes a text for use in the content or an attribute of an HTML or SVG element. Replaces the characters
/// that XML forbids even in escaped form.
pub fn escape_xml(text: &str) -> String {
    let is_forbidden = |c| matches!(c, '\0'..='\x08' | '\x0b' | '\x0c' | '\x0e'..='\x1f' | '\u{fffe}' | '\u{ffff}');
    let text = text.replace(is_forbidden, "\u{fffd}");
    text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;").replace('"', "&quot;")
}

/// Formats a count with its noun: `1 node`, `2 nodes`.
pub fn count(number: usize, noun: &str) -> String {
    if number == 1 { format!("1 {noun}") } else { format!("{number} {noun}s") }
}

pub fn now_ms() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, ms)
}

/// Formats a duration in at most five cells: `12ms`, `1.3s`, `42s`, `7m`, `3h`.
pub fn format_span_ms(ms: u64) -> String {
    match ms {
        0..1000 => format!("{ms}ms"),
        1000..10_000 => format!("{}.{}s", ms / 1000, ms % 1000 / 100),
        10_000..120_000 => format!("{}s", ms / 1000),
        120_000..7_200_000 => format!("{}m", ms / 60_000),
        7_200_000.. => format!("{}h", ms / 3_600_000),
    }
}

/// Formats a date as `YYYY-MM-DD`, in UTC.
pub fn day(at_ms: u64) -> String {
    let moment = i64::try_from(at_ms / 1000).ok().and_then(|at| OffsetDateTime::from_unix_timestamp(at).ok());
    moment.map_or_else(String::new, |moment| moment.date().to_string())
}

/// Returns true if a text is a date, written as `YYYY-MM-DD`.
pub fn is_day(text: &str) -> bool {
    Date::parse(text, &Iso8601::DATE).is_ok_and(|date| date.to_string() == text)
}

/// Formats a time of day as `HH:MM:SS.mmm`, in UTC.
pub fn clock(at_ms: u64) -> String {
    let ms = at_ms % DAY_MS;
    format!("{:02}:{:02}:{:02}.{:03}", ms / 3_600_000, ms / 60_000 % 60, ms / 1000 % 60, ms % 1000)
}

/// Formats a date and time as `2026-01-31 12:00:00`, in UTC.
pub fn date_time(at_ms: u64) -> String {
    let day = day(at_ms);
    if day.is_empty() { at_ms.to_string() } else { format!("{day} {}", &clock(at_ms)[..8]) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn xml_gets_no_character_that_it_forbids() {
        assert_eq!(escape_xml("<a\u{ffff}\x1b\n"), "&lt;a\u{fffd}\u{fffd}\n");
    }

    #[test]
    fn durations_are_parsed_and_formatted() {
        for (text, ms) in [("500ms", 500), ("5s", 5_000), ("1.5s", 1_500), ("2m", 120_000), ("1h", 3_600_000)] {
            assert_eq!(duration(text), Ok(Duration::from_millis(ms)), "{text}");
        }
        for text in [
            "",
            "5",
            "s",
            "1h30",
            "1m1h",
            "1s1s",
            "1 5s",
            "-5s",
            "5x",
            "1.s",
            ".5s",
            "1.2.3s",
            "99999999999999999999s",
            "5M",
            "1e3s",
        ] {
            let error = duration(text).unwrap_err();
            assert_eq!(error, "expected a duration such as 500ms, 5s, 2m, 1h or 7d", "{text}");
        }
        for (text, seconds) in [("1h30m", 5_400), ("90 s", 90), ("5min", 300), ("1 day 2 hours", 93_600)] {
            assert_eq!(duration(text), Ok(Duration::from_secs(seconds)), "{text}");
        }
        for text in ["500ms", "90s", "2m", "1h", "0ms"] {
            assert_eq!(format_duration(duration(text).unwrap()), text);
        }
    }

    #[test]
    fn percentages_delays_and_offsets_are_parsed_within_their_limits() {
        for (text, ppm) in [("10%", 100_000), ("0.5%", 5_000), ("100%", 1_000_000), ("0.0001%", 1), ("007%", 70_000)] {
            assert_eq!(percent_ppm(text), Ok(ppm), "{text}");
        }
        for text in ["", "%", "10", "0%", "100.1%", "-1%", "1.%", ".5%", "0.00001%", "1e1%", "99999999999%", "1 %"] {
            assert_eq!(percent_ppm(text), Err("expected a percentage such as 10% or 0.5%".into()), "{text}");
        }
        assert_eq!((parse_delay_ms("1ms"), parse_delay_ms("10s")), (Ok(1), Ok(10_000)));
        for text in ["0ms", "10001ms", "1h"] {
            assert_eq!(parse_delay_ms(text), Err(format!("expected 1ms to 10s, got {text}")));
        }
        assert_eq!((offset_ms("30s"), offset_ms("+1ms"), offset_ms("-10m")), (Ok(30_000), Ok(1), Ok(-600_000)));
        for text in ["0s", "-0s", "601s", "-601s"] {
            assert_eq!(offset_ms(text), Err(format!("expected 1ms to 10m, got {text}")));
        }
        for text in ["", "-", "--1s", "soon"] {
            assert_eq!(offset_ms(text), Err("expected an offset such as 30s or -30s".into()));
        }
    }

    #[test]
    fn a_date_is_in_utc() {
        assert_eq!(date_time(1_767_225_599_999), "2025-12-31 23:59:59");
        assert_eq!(date_time(u64::MAX), "18446744073709551615");
    }

    #[test]
    fn points_in_time_are_parsed() {
        for (text, ms) in [
            ("0", 0),
            ("1767225600000", 1_767_225_600_000),
            ("1970-01-01T00:00:00Z", 0),
            ("2026-01-01T00:00:00Z", 1_767_225_600_000),
            ("2026-01-01t00:00:00.25z", 1_767_225_600_250),
            ("2026-01-01T02:00:00+02:00", 1_767_225_600_000),
            ("2025-12-31T19:30:00-04:30", 1_767_225_600_000),
            ("2024-02-29T12:34:56.789Z", 1_709_210_096_789),
            ("2000-03-01 00:00:00Z", 951_868_800_000),
        ] {
            assert_eq!(moment_ms(text), Ok(ms), "{text}");
        }
        for text in [
            "",
            "tomorrow",
            "2026-01-01",
            "2026-13-01T00:00:00Z",
            "2026-00-01T00:00:00Z",
            "2023-02-29T00:00:00Z",
            "2026-01-01T24:00:00Z",
            "2026-01-01T00:00:00.Z",
            "2026-01-01T00:00:00+020",
            "2026-1-1T00:00:00Z",
            "1970-01-01T00:00:00+01:00",
        ] {
            assert!(moment_ms(text).unwrap_err().starts_with("expected a time such as"), "{text}");
        }
        assert!(moment_ms("2026-01-01T00:00:00").unwrap_err().starts_with("it has no time zone"));
    }

    #[test]
    fn seconds_and_dates_are_not_read_as_milliseconds() {
        for text in ["1798761600", "20270101", "0900", "202701010900", "20270101090000"] {
            assert!(moment_ms(text).unwrap_err().starts_with("as unix milliseconds this is "), "{text}");
        }
    }

    proptest::proptest! {
        #![proptest_config(proptest::test_runner::Config {
            rng_seed: proptest::test_runner::RngSeed::Fixed(1),
            failure_persistence: None,
            ..Default::default()
        })]

        #[test]
        fn what_is_printed_parses_to_the_same_value(seconds in 0..253_402_300_800_u64, ms in 0..1_u64 << 40) {
            assert_eq!(moment_ms(&format!("{} UTC", date_time(1000 * seconds))), Ok(1000 * seconds));
            let time = Duration::from_millis(ms);
            assert_eq!(duration(&format_duration(time)), Ok(time));
        }

        #[test]
        fn no_text_causes_a_panic(text in "[0-9dhmsuTZ:. é+-]{0,24}") {
            let _ = (duration(&text), moment_ms(&text), offset_ms(&text));
        }
    }

    #[test]
    fn counts_have_the_right_plural() {
        assert_eq!([0, 1, 2].map(|n| count(n, "node")), ["0 nodes", "1 node", "2 nodes"]);
    }

    #[test]
    fn times_of_day_are_in_utc() {
        assert_eq!(clock(1_709_210_096_789), "12:34:56.789");
    }
}
