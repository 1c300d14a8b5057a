//! Deserializes settings whose names end in a unit. The value is either a number in that unit, or a string with any
//! unit, such as `"1h30m"` or `"2 GB"`.

use std::{fmt, num::NonZeroU32};

use raftdeck_types::{duration, size};
use serde::{
    Deserializer,
    de::{Error, Visitor},
};

/// A numeric type that a setting can have.
pub(super) trait Amount: Sized {
    fn from_u64(amount: u64) -> Option<Self>;
}

macro_rules! amounts {
    ($($number:ty),*) => {
        $(impl Amount for $number {
            fn from_u64(amount: u64) -> Option<Self> {
                amount.try_into().ok()
            }
        })*
    };
}

amounts!(u32, u64, usize);

impl Amount for NonZeroU32 {
    fn from_u64(amount: u64) -> Option<Self> {
        u32::from_u64(amount).and_then(NonZeroU32::new)
    }
}

impl<T: Amount> Amount for Option<T> {
    fn from_u64(amount: u64) -> Option<Self> {
        T::from_u64(amount).map(Some)
    }
}

#[derive(Clone, Copy)]
struct Unit {
    name: &'static str,
    /// The size of the unit, in microseconds or bytes.
    size_of_unit: u64,
    is_time: bool,
}

impl Visitor<'_> for Unit {
    type Value = u64;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let example =
            if self.is_time { "a duration such as \"1h30m\"" } else { "a size such as \"2 GB\" or \"16 KiB\"" };
        write!(f, "a whole number of {}, or {example}", self.name)
    }

    fn visit_i64<E: Error>(self, amount: i64) -> Result<u64, E> {
        amount.try_into().map_err(|_| E::invalid_value(serde::de::Unexpected::Signed(amount), &self))
    }

    fn visit_u64<E: Error>(self, amount: u64) -> Result<u64, E> {
        Ok(amount)
    }

    fn visit_str<E: Error>(self, text: &str) -> Result<u64, E> {
        let parsed = if self.is_time {
            duration::parse(text).and_then(|time| time.as_micros().try_into().ok())
        } else {
            size::parse(text)
        };
        // Durations must be whole units, but sizes are rounded down. `2 GiB` is not a whole number of megabytes, and
        // the remainder does not matter for any limit.
        let accepted = parsed.filter(|parsed: &u64| {
            parsed.is_multiple_of(self.size_of_unit) || (!self.is_time && *parsed > self.size_of_unit)
        });
        accepted
            .map(|parsed| parsed / self.size_of_unit)
            .ok_or_else(|| E::invalid_value(serde::de::Unexpected::Str(text), &self))
    }
}

macro_rules! units {
    ($($function:ident: $name:literal, $size_of_unit:expr, $is_time:literal;)*) => {
        $(pub(super) fn $function<'de, D: Deserializer<'de>, T: Amount>(deserializer: D) -> Result<T, D::Error> {
            let amount = deserializer.deserialize_any(Unit { name: $name, size_of_unit: $size_of_unit, is_time: $is_time })?;
            T::from_u64(amount).ok_or_else(|| D::Error::custom(format!("{amount} {} is out of range", $name)))
        })*
    };
}

units! {
    ms: "milliseconds", 1_000, true;
    seconds: "seconds", 1_000_000, true;
    days: "days", 86_400_000_000, true;
    bytes: "bytes", 1, false;
    mb: "megabytes", 1_000_000, false;
}

#[cfg(test)]
mod tests {
    use proptest::{prelude::*, test_runner::RngSeed};

    use super::*;

    fn text(text: &str) -> toml::Value {
        toml::Value::String(text.into())
    }

    #[test]
    fn a_text_is_read_in_the_unit_of_the_setting_or_refused() {
        assert_eq!(
            [ms(text("1m30s")), days(text("2w")), mb(text("2 GiB")), bytes(text("16kib"))],
            [Ok(90_000_u64), Ok(14), Ok(2147), Ok(16_384)]
        );
        for wrong in
            [days::<_, u64>(text("36h")), mb(text("2G")), mb(text("500 kB")), ms(text("20")), seconds(text("2 MB"))]
        {
            assert!(wrong.unwrap_err().to_string().contains("expected a whole number of"));
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(7), ..ProptestConfig::with_cases(256) })]

        #[test]
        fn a_size_that_we_print_is_read_back_and_no_text_panics(tenths in 0..1_u64 << 28, other in "\\PC{0,8}|[0-9. ]{0,30}[kKMGTiB]{0,3}") {
            prop_assert_eq!(size::parse(&format!("{:.1} MB", tenths as f64 / 10.0)), Some(tenths * 100_000));
            prop_assert_eq!(size::parse(&other).is_some(), bytes::<_, u64>(text(&other)).is_ok());
        }
    }
}
