//! Formats times in the reader's time zone, and as ages.

use time::{OffsetDateTime, UtcOffset};

use super::values::{clock, date_time, format_span_ms};

const DAY_MS: u64 = 86_400_000;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Zone {
    #[default]
    Utc,
    /// This machine's time zone, or the one that `TZ` names.
    Local,
}

impl Zone {
    /// Returns the zone's offset at a given time, in milliseconds east of UTC.
    pub fn offset_ms(self, unix_ms: u64) -> i64 {
        if self == Zone::Utc {
            return 0;
        }
        let at = OffsetDateTime::from_unix_timestamp((unix_ms / 1000).cast_signed()).ok();
        at.and_then(|at| UtcOffset::local_offset_at(at).ok())
            .map_or(0, |offset| i64::from(offset.whole_seconds()) * 1000)
    }

    /// Adds the zone's offset to a time, so that the UTC formatters print the local time.
    fn shifted(self, unix_ms: u64) -> u64 {
        unix_ms.saturating_add_signed(self.offset_ms(unix_ms))
    }

    /// Returns the zone's name, such as `UTC` or `+09:00`.
    pub fn name(self, unix_ms: u64) -> String {
        match self.offset_ms(unix_ms) / 60_000 {
            0 => "UTC".into(),
            minutes => {
                format!("{}{:02}:{:02}", if minutes < 0 { '-' } else { '+' }, minutes.abs() / 60, minutes.abs() % 60)
            }
        }
    }

    /// Formats a time as `12:04:31.118`.
    pub fn stamp(self, unix_ms: u64) -> String {
        clock(self.shifted(unix_ms))
    }

    /// Formats a time as `12:04:31`.
    pub fn clock(self, unix_ms: u64) -> String {
        self.stamp(unix_ms)[..8].to_owned()
    }

    /// Formats a time as `2026-01-31`.
    pub fn date(self, unix_ms: u64) -> String {
        crate::day(self.shifted(unix_ms))
    }

    /// Formats a time as `12:04:31`, adding the date if it is half a day or more from now.
    pub fn brief(self, unix_ms: u64, now_ms: u64) -> String {
        if unix_ms.abs_diff(now_ms) < DAY_MS / 2 { self.clock(unix_ms) } else { date_time(self.shifted(unix_ms)) }
    }

    /// Formats a time in full: `2026-01-31 12:04:31 +09:00, 3m ago`.
    pub fn full(self, unix_ms: u64, now_ms: u64) -> String {
        let ago = if unix_ms > now_ms { "" } else { " ago" };
        format!("{} {}, {}{ago}", date_time(self.shifted(unix_ms)), self.name(unix_ms), age(unix_ms, now_ms))
    }
}

/// Formats a time relative to now: `12s`, `3d`, `in 5m`.
pub fn age(unix_ms: u64, now_ms: u64) -> String {
    let span = match unix_ms.abs_diff(now_ms) {
        ms @ 0..10_000 => format!("{}s", ms / 1000),
        ms if ms < 2 * DAY_MS => format_span_ms(ms),
        ms => format!("{}d", ms / DAY_MS),
    };
    // A time less than a second ahead counts as now, rather than as "in 0s".
    if unix_ms > now_ms.saturating_add(999) { format!("in {span}") } else { span }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_time_has_its_date_its_zone_and_its_age() {
        let now_ms = 20_000 * DAY_MS + 43_471_200;
        assert_eq!(Zone::Utc.full(now_ms - 200_000, now_ms), "2024-10-04 12:01:11 UTC, 3m ago");
        assert_eq!(Zone::Utc.full(now_ms + 7 * DAY_MS, now_ms), "2024-10-11 12:04:31 UTC, in 7d");
        assert_eq!(Zone::Utc.brief(now_ms - 7 * DAY_MS, now_ms), "2024-09-27 12:04:31");
        assert_eq!(Zone::Local.brief(u64::MAX, 0), u64::MAX.to_string());
    }
}
