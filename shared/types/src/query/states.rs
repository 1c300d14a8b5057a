//! The states that a query selects.

use std::{fmt, str::FromStr};

use super::{QueryError, syntax::excerpt};
use crate::JobState;

/// Words that select states, in addition to the states' own names.
pub(super) const STATE_WORDS: [&str; 4] = ["waiting", "failed", "unfinished", "finished"];

/// A set of states, and perhaps the *failed* jobs: those that were discarded, or cancelled because a job that they
/// depend on did not complete.
///
/// Parse it from the name of a state, `waiting`, `failed`, `unfinished` or `finished`, or an unambiguous prefix of one
/// of these. Collecting several gives their union.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct States {
    states: Vec<JobState>,
    pub(super) has_failed: bool,
    /// Whether the word `waiting` chose some of the states. A bulk action refuses that word.
    pub(super) says_waiting: bool,
}

impl States {
    pub(super) fn of(states: &[JobState]) -> States {
        States { states: states.to_vec(), ..States::default() }
    }

    /// Returns the states, unless a mere list of them would lose something.
    #[must_use]
    pub fn plain(&self) -> Option<&[JobState]> {
        (!self.has_failed && !self.says_waiting).then_some(&self.states)
    }

    pub(super) fn selects(&self, state: JobState, has_failed: bool) -> bool {
        self.states.contains(&state) || (self.has_failed && has_failed)
    }

    /// Returns whether [`States::selects`] is `expected` for some job in this state.
    pub(super) fn may_be(&self, expected: bool, state: JobState) -> bool {
        let [surely_failed, possibly_failed] =
            [state == JobState::Discarded, matches!(state, JobState::Discarded | JobState::Cancelled)];
        self.selects(state, surely_failed) == expected || self.selects(state, possibly_failed) == expected
    }
}

/// A job *waits* until it finishes, except while it runs. These are the jobs that a queue's limit counts.
fn is_waiting(state: JobState) -> bool {
    !state.is_final() && state != JobState::Running
}

impl FromStr for States {
    type Err = QueryError;

    fn from_str(word: &str) -> Result<States, QueryError> {
        let lower = word.to_ascii_lowercase();
        let names = JobState::ALL.map(JobState::as_str).into_iter().chain(STATE_WORDS);
        let [name] = Vec::from_iter(names.filter(|name| name.starts_with(&lower)))[..] else {
            return Err(QueryError::UnknownState(excerpt(word)));
        };
        let is_selected = |state: &JobState| match name {
            "waiting" => is_waiting(*state),
            "unfinished" => !state.is_final(),
            "finished" => state.is_final(),
            _ => state.as_str() == name,
        };
        Ok(States {
            states: JobState::ALL.into_iter().filter(is_selected).collect(),
            has_failed: name == "failed",
            says_waiting: name == "waiting",
        })
    }
}

impl FromIterator<States> for States {
    fn from_iter<I: IntoIterator<Item = States>>(sets: I) -> States {
        let mut union = States::default();
        for set in sets {
            union.states.extend(set.states);
            union.has_failed |= set.has_failed;
            union.says_waiting |= set.says_waiting;
        }
        union
    }
}

impl fmt::Display for States {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(word) = ["unfinished", "finished"].into_iter().find(|word| word.parse().as_ref() == Ok(self)) {
            return f.write_str(word);
        }
        let others = self.states.iter().filter(|state| !self.says_waiting || !is_waiting(**state));
        let names = self.says_waiting.then_some("waiting").into_iter().chain(others.map(|state| state.as_str()));
        f.write_str(&Vec::from_iter(names.chain(self.has_failed.then_some("failed"))).join(","))
    }
}
