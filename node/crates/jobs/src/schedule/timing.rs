//! Parses a schedule's timing as users write it: an optional time zone, then a cron expression or an interval.

use std::num::NonZeroU64;

use raftdeck_types::{Millis, Subject, duration, validation::Invalid};

use super::Cron;
use crate::limits::DELAY_MS_MAX;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Timing<'a> {
    /// The name after `CRON_TZ=` or `TZ=`.
    pub zone: Option<&'a str>,
    /// The text without the zone.
    pub expression: &'a str,
    /// For an interval, this is a placeholder that matches every second.
    pub cron: Cron,
    pub every_s: Option<NonZeroU64>,
}

impl<'a> Timing<'a> {
    /// Parses `*/5 * * * *`, `CRON_TZ=Europe/Berlin 0 6 * * *` or `@every 90m`.
    pub fn parse(text: &'a str) -> Result<Self, Invalid> {
        let zoned = ["CRON_TZ=", "TZ="].into_iter().find_map(|prefix| text.trim_start().strip_prefix(prefix));
        let (zone, expression) = match zoned.map(|rest| rest.split_once(char::is_whitespace).unwrap_or((rest, ""))) {
            Some((zone, expression)) => (Some(zone), expression.trim()),
            None => (None, text),
        };
        let Some(interval) = expression.trim_start().strip_prefix("@every") else {
            return Ok(Timing { zone, expression, cron: Cron::parse(expression)?, every_s: None });
        };
        let every =
            duration::parse(interval).filter(|every| every.subsec_nanos() == 0 && Millis::from(*every) <= DELAY_MS_MAX);
        let every_s = every.and_then(|every| NonZeroU64::new(every.as_secs())).ok_or_else(|| Invalid {
            what: Subject::Interval,
            value: format!("{:?}", interval.trim()),
            limit: "expected whole seconds from 1s to 3650d, such as \"@every 90m\"".into(),
        })?;
        Ok(Timing { zone, expression, cron: Cron::parse("* * * * * *")?, every_s: Some(every_s) })
    }
}

#[cfg(test)]
mod tests {
    use proptest::{prelude::*, test_runner::RngSeed};

    use super::*;

    #[test]
    fn an_interval_and_a_time_zone_are_read() {
        let every = |text| Timing::parse(text).map(|timing| timing.every_s.map(NonZeroU64::get));
        assert_eq!(
            [every("@every 90m"), every(" @every 1h30m "), every("@daily")],
            [Ok(Some(5400)), Ok(Some(5400)), Ok(None)]
        );
        for wrong in ["@every", "@every 90", "@every 0s", "@every 1.5s", "@every 3651d"] {
            assert!(every(wrong).unwrap_err().to_string().contains("expected whole seconds"), "{wrong}");
        }
        let zoned = Timing::parse("CRON_TZ=Europe/Berlin\t0 6 * * *").unwrap();
        assert_eq!((zoned.zone, zoned.expression), (Some("Europe/Berlin"), "0 6 * * *"));
    }

    #[test]
    fn the_hint_for_a_falling_range_names_the_same_times() {
        for (falling, hint) in [("22-2", "22-23,0-2"), ("22-2/2", "22,0,2"), ("21-3/2", "21,23,1,3")] {
            let error = Timing::parse(&format!("0 {falling} * * *")).unwrap_err().to_string();
            assert!(error.ends_with(&format!("write {hint}")), "{error}");
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(7), ..ProptestConfig::with_cases(512) })]

        #[test]
        fn no_text_panics(
            text in "\\PC{0,30}|(TZ=\\w{0,3} |@every )?(([*?L]|[0-9]{1,2}|[0-9]{11}|sun|feb|1h)([-/,][0-9]{0,2}){0,2} ){1,7}",
        ) {
            if let Ok(timing) = Timing::parse(&text) {
                prop_assert_eq!(Timing::parse(timing.expression), Ok(Timing { zone: None, ..timing }));
            }
        }

        #[test]
        fn a_range_with_a_step_is_its_list(first in 0..24_usize, length in 0..24_usize, step in 1..24_usize) {
            let last = (first + length).min(23);
            let list = Vec::from_iter((first..=last).step_by(step).map(|hour| hour.to_string())).join(",");
            let hours = |field: &str| Cron::parse(&format!("0 {field} * * *")).unwrap();
            prop_assert_eq!(hours(&format!("{first}-{last}/{step}")), hours(&list));
        }
    }
}
