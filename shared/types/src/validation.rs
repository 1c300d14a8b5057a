//! Helpers that all operations use to check a request against its limits.

use std::fmt;

use crate::{
    Millis, Subject,
    limits::{LEASE_MS_MAX, LEASE_MS_MIN, NAME_BYTES_MAX},
};

/// A validation error. Displays as one line, such as `payload is 1048577 bytes, the limit is 1048576`.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{what} is {value}, {limit}")]
pub struct Invalid {
    pub what: Subject,
    pub value: String,
    /// The last part of the message, such as `the limit is 1048576`.
    pub limit: String,
}

pub fn lease(lease_ms: Millis) -> Result<(), Invalid> {
    between(Subject::Lease, lease_ms, LEASE_MS_MIN, LEASE_MS_MAX, " ms")
}

/// Checks that a name is not empty, is within the length limit, and uses only the allowed characters.
pub fn name(what: Subject, value: &str) -> Result<(), Invalid> {
    if value.is_empty() {
        return Err(Invalid { what, value: "empty".into(), limit: "at least one character is needed".into() });
    }
    at_most(what, value.len(), NAME_BYTES_MAX, " bytes")?;
    if value.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"._-:".contains(&byte)) {
        return Ok(());
    }
    Err(Invalid { what, value: format!("{value:?}"), limit: "only a-z A-Z 0-9 . _ - : are allowed".into() })
}

pub fn at_least_one(what: Subject, count: usize) -> Result<(), Invalid> {
    if count > 0 {
        return Ok(());
    }
    Err(Invalid { what, value: "empty".into(), limit: "at least one is needed".into() })
}

/// Checks that `value` does not exceed `limit`. `unit` follows the value in the error, as in `" bytes"`.
pub fn at_most<T: PartialOrd + fmt::Display + Copy>(
    what: Subject,
    value: T,
    limit: T,
    unit: &'static str,
) -> Result<(), Invalid> {
    if value <= limit {
        return Ok(());
    }
    Err(Invalid { what, value: format!("{value}{unit}"), limit: format!("the limit is {limit}") })
}

pub fn between<T: PartialOrd + fmt::Display + Copy>(
    what: Subject,
    value: T,
    min: T,
    max: T,
    unit: &'static str,
) -> Result<(), Invalid> {
    if value >= min && value <= max {
        return Ok(());
    }
    Err(Invalid { what, value: format!("{value}{unit}"), limit: format!("the limits are {min} to {max}") })
}
