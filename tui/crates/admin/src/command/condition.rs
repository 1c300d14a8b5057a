//! The old value that the operator has confirmed, for requests that cannot carry a condition to the node.

use super::context::Context;
use crate::failure::Failure;

/// What a command expects to find before it changes it.
///
/// The value is read again just before the request. This covers the time for which the question was open, but not the round
/// trip between that read and the write. Where a request has a condition of its own, as those on keys have, use that.
#[derive(Clone, Debug, Default, PartialEq)]
pub enum Condition<T> {
    /// Nothing was asked, as on the command line.
    #[default]
    Always,
    Unchanged(T),
}

impl<T: PartialEq> Condition<T> {
    /// Expects the value that the preview has shown, if a person has confirmed that preview.
    pub fn if_confirmed(shown: Option<T>, context: &Context) -> Condition<T> {
        match shown {
            Some(shown) if context.is_confirmed() => Condition::Unchanged(shown),
            _ => Condition::Always,
        }
    }

    /// Fails if `current` differs from the confirmed value. Without such a value, nothing is read.
    pub async fn check(&self, what: &str, current: impl Future<Output = Result<T, Failure>>) -> Result<(), Failure> {
        match self {
            Condition::Unchanged(confirmed) if *confirmed != current.await? => Err(changed_meanwhile(what)),
            Condition::Unchanged(_) | Condition::Always => Ok(()),
        }
    }
}

/// Returns the refusal of a command whose question is out of date.
pub fn changed_meanwhile(what: &str) -> Failure {
    Failure::Refused(format!("{what} changed after the question was asked; nothing was done"))
}
