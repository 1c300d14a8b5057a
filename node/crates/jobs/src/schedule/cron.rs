//! Parses and evaluates cron expressions.
//!
//! An expression is parsed once, before it is proposed, and the log stores the parsed value. Extending the syntax in a
//! later release therefore cannot change an existing schedule.

use jiff::civil::Date;
use raftdeck_types::{Subject, validation::Invalid};
use serde::{Deserialize, Serialize};

const DAY_S: i64 = 24 * 60 * 60;
const ALL_HOURS: u32 = (1 << 24) - 1;

/// A parsed expression. Each field is a bit set: for example, bit 5 of `minutes` stands for minute 5.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Cron {
    seconds: u64,
    minutes: u64,
    hours: u32,
    /// Bit 0 stands for the last day of the month.
    days: u32,
    months: u16,
    /// Bit 0 is Sunday.
    weekdays: u8,
    /// Set if both the day and the weekday are restricted. As in standard cron, matching either is then enough.
    either_day: bool,
}

/// Describes a cron field: its name, its range, and the names of its values, which may be shortened to three letters.
struct Field {
    what: Subject,
    min: u32,
    max: u32,
    words: &'static [&'static str],
}

const SECOND: Field = Field { what: Subject::Second, min: 0, max: 59, words: &[] };
const MINUTE: Field = Field { what: Subject::Minute, min: 0, max: 59, words: &[] };
const HOUR: Field = Field { what: Subject::Hour, min: 0, max: 23, words: &[] };
const DAY: Field = Field { what: Subject::DayOfMonth, min: 1, max: 31, words: &[] };
const MONTH: Field = Field {
    what: Subject::Month,
    min: 1,
    max: 12,
    words: &[
        "january",
        "february",
        "march",
        "april",
        "may",
        "june",
        "july",
        "august",
        "september",
        "october",
        "november",
        "december",
    ],
};
/// Both 0 and 7 mean Sunday.
const WEEKDAY: Field = Field {
    what: Subject::DayOfWeek,
    min: 0,
    max: 7,
    words: &["sunday", "monday", "tuesday", "wednesday", "thursday", "friday", "saturday"],
};

impl Cron {
    /// Parses six fields (second, minute, hour, day, month, weekday), five without the second, or a word like `@daily`.
    ///
    /// # Errors
    /// A field is malformed.
    pub fn parse(expression: &str) -> Result<Self, Invalid> {
        let expanded = match expression.trim() {
            "@yearly" | "@annually" => "0 0 1 1 *",
            "@monthly" => "0 0 1 * *",
            "@weekly" => "0 0 * * 0",
            "@daily" | "@midnight" => "0 0 * * *",
            "@hourly" => "0 * * * *",
            fields => fields,
        };
        let fields: Vec<&str> = expanded.split_whitespace().collect();
        let refuse = |limit: &str| Invalid {
            what: Subject::CronExpression,
            value: format!("{expression:?}"),
            limit: limit.into(),
        };
        match fields[..] {
            [_, _, _, _, _, command, ..] if command.starts_with(['/', '.', '~', '$']) => {
                return Err(refuse("expected only the times of a crontab line; the handler is named apart"));
            }
            // Catch the AWS format, which ends with a year and has `?` as the day or weekday. We would misread it.
            [_, _, day, month, weekday, year]
                if (day == "?") != (weekday == "?") && month != "?" && may_be_year(year) =>
            {
                return Err(refuse("of six fields the first is the second; leave out the year, or write * for ?"));
            }
            _ => {}
        }
        let (second, [minute, hour, day, month, weekday]) = match fields[..] {
            [second, minute, hour, day, month, weekday] => (second, [minute, hour, day, month, weekday]),
            [minute, hour, day, month, weekday] => ("0", [minute, hour, day, month, weekday]),
            _ => return Err(refuse("expected 5 fields, or 6 with the second first, such as \"*/5 * * * *\"")),
        };
        // A day field counts as unrestricted if it starts with a wildcard.
        let restricts = |field: &str| !field.starts_with(['*', '?']);
        let weekdays = WEEKDAY.parse(weekday)?;
        Ok(Self {
            seconds: SECOND.parse(second)?,
            minutes: MINUTE.parse(minute)?,
            hours: HOUR.parse(hour)? as u32,
            days: DAY.parse(day)? as u32,
            months: MONTH.parse(month)? as u16,
            // Fold bit 7 into bit 0, since both mean Sunday.
            weekdays: (weekdays | weekdays >> 7) as u8 & 0x7f,
            either_day: restricts(day) && restricts(weekday),
        })
    }

    /// Returns whether the expression matches every hour. Such a schedule follows elapsed time across clock changes.
    pub(super) fn is_hourly(&self) -> bool {
        self.hours == ALL_HOURS
    }

    /// Returns the first match in `from..until`, in local seconds since 1970.
    pub(super) fn first_in(&self, from: i64, until: i64) -> Option<i64> {
        let mut midnight = from.div_euclid(DAY_S) * DAY_S;
        let mut date = Date::new(1970, 1, 1).ok()?.checked_add(jiff::Span::new().days(midnight / DAY_S)).ok()?;
        let mut time = from - midnight;
        while midnight < until {
            if self.has_day(date)
                && let Some(found) = self.first_of_day(time)
            {
                return Some(midnight + found).filter(|found| *found < until);
            }
            midnight += DAY_S;
            date = date.tomorrow().ok()?;
            time = 0;
        }
        None
    }

    /// Returns whether the day, weekday and month fields match a date.
    fn has_day(&self, date: Date) -> bool {
        let is_last = date.day() == date.days_in_month();
        let by_day = has_bit(self.days, date.day()) || (is_last && has_bit(self.days, 0));
        let by_weekday = has_bit(self.weekdays, date.weekday().to_sunday_zero_offset());
        let is_day = if self.either_day { by_day || by_weekday } else { by_day && by_weekday };
        is_day && has_bit(self.months, date.month())
    }

    /// Returns the first matching second of the day, starting at `from`.
    fn first_of_day(&self, from: i64) -> Option<i64> {
        for hour in (from / 3600..24).filter(|hour| has_bit(self.hours, *hour)) {
            // Skip the minutes and seconds before `from`. In later hours and minutes, the offset is clamped to 0.
            let in_hour = (from - hour * 3600).max(0);
            for minute in (in_hour / 60..60).filter(|minute| has_bit(self.minutes, *minute)) {
                let in_minute = (in_hour - minute * 60).max(0);
                if let Some(second) = (in_minute..60).find(|second| has_bit(self.seconds, *second)) {
                    return Some(hour * 3600 + minute * 60 + second);
                }
            }
        }
        None
    }
}

fn has_bit(set: impl Into<u64>, bit: impl Into<i64>) -> bool {
    set.into() & (1 << bit.into()) != 0
}

fn may_be_year(field: &str) -> bool {
    field.starts_with('*') || field.bytes().take_while(u8::is_ascii_digit).count() == 4
}

impl Field {
    /// Parses a comma-separated list of `*`, numbers and ranges, each with an optional step, into a bit set.
    fn parse(&self, text: &str) -> Result<u64, Invalid> {
        text.split(',').try_fold(0, |set, item| Ok(set | self.parse_item(item)?))
    }

    /// Parses one item of a list into a bit set.
    fn parse_item(&self, item: &str) -> Result<u64, Invalid> {
        // `L` is the last day of the month, which we store in the otherwise unused bit 0.
        if self.what == DAY.what && item.eq_ignore_ascii_case("l") {
            return Ok(1);
        }
        let (range, step) = item.split_once('/').map_or((item, None), |(range, step)| (range, Some(step)));
        let stride = step.map_or(Some(1), |step| step.parse().ok().filter(|step: &u32| *step > 0));
        let stride = stride.ok_or_else(|| self.invalid(item))?;
        let (first, last) = match range.split_once('-') {
            // Other programs allow `?` only for the days, or take it for the time at which they started.
            _ if range == "?" && self.what != DAY.what && self.what != WEEKDAY.what => {
                return Err(self.refuse(item, "? is only for the day of the month or of the week; write *".into()));
            }
            _ if range == "*" || range == "?" => (self.min, self.max),
            Some((first, last)) => match (self.number(first, item)?, self.number(last, item)?) {
                // In a range such as `sat-sun`, Sunday is the end of the week.
                (first @ 1.., 0) if self.what == WEEKDAY.what => (first, WEEKDAY.max),
                // We refuse a range that wraps around, and suggest a list with the same values.
                (from, to) if from > to => {
                    // Sunday is at both ends of the week, but must only count once.
                    let min = self.min + u32::from(self.what == WEEKDAY.what);
                    let max = self.max;
                    let numbers =
                        (from..=max).chain(min..=to).step_by(stride as usize).map(|number| number.to_string());
                    let equivalent = if stride == 1 {
                        format!("{from}-{max},{}-{to}", self.min)
                    } else {
                        Vec::from_iter(numbers).join(",")
                    };
                    return Err(self.refuse(item, format!("expected a range that rises: write {equivalent}")));
                }
                range => range,
            },
            None => {
                let first = self.number(range, item)?;
                // A single number with a step, such as `5/10`, runs to the end of the field.
                (first, if step.is_some() { self.max } else { first })
            }
        };
        if stride > self.max {
            let Field { min, max, .. } = self;
            return Err(
                self.refuse(item, format!("a step counts within its field, up to {max}; for once in it, write {min}"))
            );
        }
        Ok((first..=last).step_by(stride as usize).fold(0, |set, number| set | 1 << number))
    }

    /// Parses a number or a name such as `mon`. `item` is the enclosing list item, for the error.
    fn number(&self, text: &str, item: &str) -> Result<u32, Invalid> {
        let word = self.words.iter().position(|word| text.len() >= 3 && word.starts_with(&text.to_ascii_lowercase()));
        let number = match word {
            Some(position) => u32::try_from(position).ok().map(|position| position + self.min),
            None if text.bytes().all(|byte| byte.is_ascii_digit()) => text.parse().ok(),
            None => None,
        };
        number.filter(|number| (self.min..=self.max).contains(number)).ok_or_else(|| self.invalid(item))
    }

    fn invalid(&self, item: &str) -> Invalid {
        self.refuse(item, format!("expected {} to {}, a range such as 1-5, or a step such as */5", self.min, self.max))
    }

    fn refuse(&self, item: &str, limit: String) -> Invalid {
        Invalid { what: self.what, value: format!("{item:?}"), limit }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the first three matches after the given time, in UTC.
    fn times(expression: &str, after: &str) -> Vec<String> {
        let cron = Cron::parse(expression).unwrap();
        let mut from = after.parse::<jiff::Timestamp>().unwrap().as_second();
        let mut times = Vec::new();
        while times.len() < 3 {
            let Some(found) = cron.first_in(from + 1, from + 50 * 366 * DAY_S) else { break };
            times.push(jiff::Timestamp::from_second(found).unwrap().to_string());
            from = found;
        }
        times
    }

    #[test]
    fn an_expression_names_times() {
        let after = "2026-02-27T23:59:50Z";
        for (expression, expected) in [
            ("*/5 * * * * *", ["2026-02-27T23:59:55Z", "2026-02-28T00:00:00Z", "2026-02-28T00:00:05Z"]),
            ("30 6 * * *", ["2026-02-28T06:30:00Z", "2026-03-01T06:30:00Z", "2026-03-02T06:30:00Z"]),
            ("0 9-17/4 * * mon-fri", ["2026-03-02T09:00:00Z", "2026-03-02T13:00:00Z", "2026-03-02T17:00:00Z"]),
            ("0 0 L * *", ["2026-02-28T00:00:00Z", "2026-03-31T00:00:00Z", "2026-04-30T00:00:00Z"]),
            ("0 0 13 * 5", ["2026-03-06T00:00:00Z", "2026-03-13T00:00:00Z", "2026-03-20T00:00:00Z"]),
            ("0 0 29 feb *", ["2028-02-29T00:00:00Z", "2032-02-29T00:00:00Z", "2036-02-29T00:00:00Z"]),
            ("0 12 * * 7", ["2026-03-01T12:00:00Z", "2026-03-08T12:00:00Z", "2026-03-15T12:00:00Z"]),
            ("@monthly", ["2026-03-01T00:00:00Z", "2026-04-01T00:00:00Z", "2026-05-01T00:00:00Z"]),
        ] {
            assert_eq!(times(expression, after), expected, "{expression}");
        }
        assert!(times("0 0 31 feb *", after).is_empty());
    }

    #[test]
    fn days_have_full_names_and_sunday_ends_a_range() {
        for (typed, numbers) in [("* sat-sun", "* 6,0"), ("* MON-SUN", "* 0-6"), ("March Monday-fri", "3 1-5")] {
            let parse = |days| Cron::parse(&format!("0 6 * {days}")).unwrap();
            assert_eq!(parse(typed), parse(numbers), "{typed}");
        }
    }

    #[test]
    fn a_question_mark_is_a_star_in_the_fields_for_days() {
        for typed in ["0 6 ? * mon", "0 6 1 * ?", "0 0 6 ? * mon", "0 0 6 1 * ?"] {
            assert_eq!(Cron::parse(typed).unwrap(), Cron::parse(&typed.replace('?', "*")).unwrap(), "{typed}");
        }
    }

    #[test]
    fn a_malformed_expression_names_the_field() {
        for (expression, expected) in [
            ("* * *", "cron expression is \"* * *\", expected 5 fields"),
            ("61 * * * *", "minute is \"61\", expected 0 to 59"),
            ("* 5-3 * * *", "hour is \"5-3\", expected a range that rises: write 5-23,0-3"),
            ("*/60 * * * *", "minute is \"*/60\", a step counts within its field, up to 59; for once in it, write 0"),
            ("0 12 * * ? *", "cron expression is \"0 12 * * ? *\", of six fields the first"),
            ("0 12 ? * 2 *", "cron expression is \"0 12 ? * 2 *\", of six fields the first"),
            ("0 6 * * * /bin/backup", "cron expression is \"0 6 * * * /bin/backup\", expected only the times"),
            ("0 ? * * *", "hour is \"?\", ? is only for the day of the month or of the week; write *"),
            ("?/5 * * * *", "minute is \"?/5\", ? is only for"),
            ("? * * * * *", "second is \"?\", ? is only for"),
            ("0 0 6 ? ? *", "month is \"?\", ? is only for"),
            ("* * 0 * *", "day of the month is \"0\", expected 1 to 31"),
            ("* * * foo *", "month is \"foo\", expected 1 to 12"),
            ("* * * * 1,,2", "day of the week is \"\", expected 0 to 7"),
            ("*/0 * * * * *", "second is \"*/0\", expected 0 to 59"),
            ("+5 * * * *", "minute is \"+5\", expected 0 to 59"),
        ] {
            let message = Cron::parse(expression).unwrap_err().to_string();
            assert!(message.starts_with(expected), "{message}");
        }
    }
}
