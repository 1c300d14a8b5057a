//! Checks that a value hasn't changed since the operator confirmed it, for requests that the node can't check itself.

use super::context::Context;
use crate::failure::Failure;

/// The value that a command expects to find before making its change.
///
/// We reread the value just before sending the request. This detects changes made while the confirmation was open, but
/// not between that read and the write. If a request supports its own condition, as key requests do, use that instead.
#[derive(Clone, Debug, Default, PartialEq)]
pub enum Condition<T> {
    /// Apply unconditionally, because nobody was asked to confirm.
    #[default]
    Always,
    Unchanged(T),
}

impl<T: PartialEq> Condition<T> {
    /// Expects the value shown in the preview, but only if a person confirmed that preview.
    pub fn if_confirmed(shown: Option<T>, context: &Context) -> Condition<T> {
        match shown {
            Some(shown) if context.is_confirmed() => Condition::Unchanged(shown),
            _ => Condition::Always,
        }
    }

    /// Fails if `current` differs from the confirmed value. Doesn't await `current` if there is no such value.
    pub async fn check(&self, what: &str, current: impl Future<Output = Result<T, Failure>>) -> Result<(), Failure> {
        match self {
            Condition::Unchanged(confirmed) if *confirmed != current.await? => Err(stale_confirmation(what)),
            Condition::Unchanged(_) | Condition::Always => Ok(()),
        }
    }
}

/// Returns the error for a command whose confirmation is out of date.
pub fn stale_confirmation(what: &str) -> Failure {
    Failure::Refused(format!("{what} changed after the question was asked; nothing was done"))
}
