//! Queries, which select jobs for lists, counts and bulk actions. Nodes evaluate them. The syntax is described in
//! `docs/reference/queries.md`.

mod error_pattern;
mod json_escapes;
mod matching;
mod mentions;
mod states;
mod syntax;
#[cfg(test)]
mod tests;

use std::{cmp::Ordering, time::Duration};

pub use self::{
    error_pattern::{error_line, error_pattern},
    matching::JobFields,
    mentions::{Exclusion, Mention, NameKind},
    states::States,
    syntax::QueryError,
};
use crate::{JobState, duration::millis};

/// Conditions on jobs. A job matches if it meets all of them, so the default query matches every job.
///
/// Parse a query from text such as `state:failed queue:mail age>1h !error:"rate limit"`, or build it with the methods
/// below. `Display` turns it back into such text.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Query {
    terms: Vec<Term>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct Term {
    is_negated: bool,
    test: Test,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Test {
    State(States),
    /// The name field matches one of these patterns.
    Name(NameField, Vec<Pattern>),
    /// The text field contains this string, which is lower case and not empty.
    Text(TextField, String),
    Number(NumberField, Comparison, u64),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum NameField {
    Queue,
    Handler,
    Batch,
    Key,
    Unique,
    Schedule,
    /// The exact name of the worker that holds the job's lease. The condition `worker` matches a part of a name.
    Holder,
    /// The [`error_pattern`] of the job's error.
    Cause,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Pattern {
    Exact(String),
    /// Contains at least one `*`, which matches any sequence of characters.
    Glob(String),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum TextField {
    Error,
    Worker,
    Payload,
    /// The id, the state, the queue, the handler, the worker and the error.
    Row,
    RowOrPayload,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum NumberField {
    Id,
    Priority,
    Attempt,
    /// The time since the submit. This and the following fields are in milliseconds.
    Age,
    /// The time since the job finished, or since it was submitted if it is unfinished.
    Since,
    /// The duration of the last attempt.
    Ran,
    /// The time until a scheduled or retryable job becomes available.
    Due,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Comparison {
    Less,
    AtMost,
    Equal,
    AtLeast,
    Greater,
}

impl Comparison {
    fn holds(self, order: Ordering) -> bool {
        match self {
            Comparison::Less => order.is_lt(),
            Comparison::AtMost => order.is_le(),
            Comparison::Equal => order.is_eq(),
            Comparison::AtLeast => order.is_ge(),
            Comparison::Greater => order.is_gt(),
        }
    }
}

impl Query {
    /// Returns the query's text for logs and reports, with any search for payload contents hidden.
    #[must_use]
    pub fn to_logged(&self) -> String {
        let mut query = self.clone();
        for term in &mut query.terms {
            if let Test::Text(TextField::Payload | TextField::RowOrPayload, text) = &mut term.test {
                *text = "(hidden)".into();
            }
        }
        query.to_string()
    }
}

/// Each of these methods adds a condition. Passing an empty list, an empty text or a zero duration adds nothing.
impl Query {
    /// The job is in one of these states.
    #[must_use]
    pub fn in_states(self, states: &[JobState]) -> Query {
        self.among(States::of(states))
    }

    /// The job is one that this set selects.
    #[must_use]
    pub fn among(self, states: States) -> Query {
        if states == States::default() { self } else { self.with_test(Test::State(states)) }
    }

    /// The job is in one of these queues.
    #[must_use]
    pub fn in_queues<'a>(self, queues: impl IntoIterator<Item = &'a str>) -> Query {
        self.with_names(NameField::Queue, queues)
    }

    /// The job has this handler.
    #[must_use]
    pub fn of_handler(self, handler: &str) -> Query {
        self.with_names(NameField::Handler, [handler])
    }

    /// The job belongs to this batch.
    #[must_use]
    pub fn of_batch(self, batch: &str) -> Query {
        self.with_names(NameField::Batch, [batch])
    }

    /// The job has this ordering key.
    #[must_use]
    pub fn with_key(self, key: &str) -> Query {
        self.with_names(NameField::Key, [key])
    }

    /// The job is held by the worker with exactly this name.
    #[must_use]
    pub fn held_by(self, worker: &str) -> Query {
        self.with_names(NameField::Holder, [worker])
    }

    /// The job's error has this [`error_pattern`].
    #[must_use]
    pub fn with_cause(self, pattern: &str) -> Query {
        self.with_names(NameField::Cause, [pattern])
    }

    /// The job's error contains this text, ignoring case.
    #[must_use]
    pub fn with_error(self, text: &str) -> Query {
        self.with_text(TextField::Error, text)
    }

    /// The job's payload contains this text, ignoring case.
    #[must_use]
    pub fn with_payload(self, text: &str) -> Query {
        self.with_text(TextField::Payload, text)
    }

    /// The job's id, state, queue, handler, worker or error contains this text, ignoring case.
    #[must_use]
    pub fn with_word(self, text: &str) -> Query {
        self.with_text(TextField::Row, text)
    }

    /// The job finished more than `age` ago. For an unfinished job, the submit time is used instead.
    #[must_use]
    pub fn older_than(self, age: Duration) -> Query {
        self.with_age(Comparison::Greater, age)
    }

    /// The opposite of [`Query::older_than`].
    #[must_use]
    pub fn newer_than(self, age: Duration) -> Query {
        self.with_age(Comparison::AtMost, age)
    }

    /// The job also matches another query.
    #[must_use]
    pub fn and(mut self, other: Query) -> Query {
        self.terms.extend(other.terms);
        self
    }

    fn with_names<'a>(self, field: NameField, names: impl IntoIterator<Item = &'a str>) -> Query {
        let names = names.into_iter().filter(|name| !name.is_empty());
        let patterns: Vec<Pattern> = names.map(|name| Pattern::Exact(name.to_owned())).collect();
        if patterns.is_empty() { self } else { self.with_test(Test::Name(field, patterns)) }
    }

    fn with_text(self, field: TextField, text: &str) -> Query {
        if text.is_empty() { self } else { self.with_test(Test::Text(field, matching::folded(text.as_bytes()))) }
    }

    fn with_age(self, comparison: Comparison, age: Duration) -> Query {
        if age.is_zero() { self } else { self.with_test(Test::Number(NumberField::Since, comparison, millis(age))) }
    }

    fn with_test(mut self, test: Test) -> Query {
        let term = Term { is_negated: false, test };
        if !self.terms.contains(&term) {
            self.terms.push(term);
        }
        self
    }
}

impl Query {
    /// Returns whether the query has no conditions.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.terms.is_empty()
    }

    /// Returns the states that a matching job can be in.
    #[must_use]
    pub fn states(&self) -> Vec<JobState> {
        let allows = |term: &Term, state: &JobState| match &term.test {
            Test::State(states) => states.may_be(!term.is_negated, *state),
            _ => true,
        };
        JobState::ALL.into_iter().filter(|state| self.terms.iter().all(|term| allows(term, state))).collect()
    }

    /// Returns whether the query asks for specific states. Excluding states does not count.
    #[must_use]
    pub fn names_states(&self) -> bool {
        self.terms.iter().any(|term| matches!(term.test, Test::State(_)) && !term.is_negated)
    }

    /// Returns whether the query asks for jobs with the word `waiting`.
    #[doc(hidden)]
    #[must_use]
    pub fn says_waiting(&self) -> bool {
        self.terms
            .iter()
            .any(|term| matches!(&term.test, Test::State(states) if states.says_waiting) && !term.is_negated)
    }

    /// Returns the query without the conditions that only test the state.
    #[doc(hidden)]
    #[must_use]
    pub fn in_any_state(mut self) -> Query {
        self.terms.retain(|term| !matches!(&term.test, Test::State(states) if !states.has_failed));
        self
    }

    /// Returns the queues that the query is restricted to by exact name. Empty if there is no such restriction.
    #[must_use]
    pub fn queues(&self) -> Vec<String> {
        let exact = |pattern: &Pattern| match pattern {
            Pattern::Exact(name) => Some(name.clone()),
            Pattern::Glob(_) => None,
        };
        let named = self.terms.iter().find_map(|term| match &term.test {
            Test::Name(NameField::Queue, patterns) if !term.is_negated => patterns.iter().map(exact).collect(),
            _ => None,
        });
        named.unwrap_or_default()
    }

    /// Returns whether the query's result for a job is unaffected by the job waiting, running and being retried. This
    /// requires that the query allows all unfinished states, and tests no field that an attempt changes.
    #[doc(hidden)]
    #[must_use]
    pub fn ignores_progress(&self) -> bool {
        let states = self.states();
        let has_all_unfinished = JobState::ALL.iter().all(|state| state.is_final() || states.contains(state));
        let is_fixed = |term: &Term| match term.test {
            Test::State(_) => true,
            Test::Name(field, _) => !matches!(field, NameField::Cause | NameField::Holder),
            Test::Text(field, _) => field == TextField::Payload,
            Test::Number(field, ..) => !matches!(field, NumberField::Attempt | NumberField::Ran | NumberField::Due),
        };
        has_all_unfinished && self.terms.iter().all(is_fixed)
    }
}
