//! Evaluates a query for one job.
//!
//! A payload may have to be read from disk, so the conditions that need it are evaluated separately, and last.

use super::{NameField, NumberField, Pattern, Query, Term, Test, TextField, error_pattern, json_escapes};
use crate::JobState;

/// The fields of a job that a query can test, apart from its payload. Missing names and texts are empty.
#[doc(hidden)]
#[derive(Clone, Copy, Debug)]
pub struct JobFields<'a> {
    pub id: u64,
    pub state: JobState,
    /// See [`States`](super::States).
    pub has_failed: bool,
    pub queue: &'a str,
    pub handler: &'a str,
    pub batch: &'a str,
    pub key: &'a str,
    pub unique: &'a str,
    pub schedule: &'a str,
    pub worker: &'a str,
    pub error: &'a str,
    pub priority: u64,
    pub attempt: u64,
    pub submitted_at_ms: u64,
    pub run_at_ms: u64,
    /// The start and the end of the last attempt.
    pub started_at_ms: Option<u64>,
    pub ended_at_ms: Option<u64>,
    pub finished_at_ms: Option<u64>,
}

#[doc(hidden)]
impl Query {
    /// Returns whether a job with this state, queue and handler could match.
    #[must_use]
    pub fn may_match(&self, state: JobState, queue: &str, handler: &str) -> bool {
        self.terms.iter().all(|term| match &term.test {
            Test::State(states) => states.may_be(!term.is_negated, state),
            Test::Name(NameField::Queue, patterns) => any_matches(patterns, queue) != term.is_negated,
            Test::Name(NameField::Handler, patterns) => any_matches(patterns, handler) != term.is_negated,
            _ => true,
        })
    }

    /// Returns whether the job meets all conditions that do not involve its payload.
    #[must_use]
    pub fn matches_fields(&self, job: &JobFields<'_>, now_ms: u64) -> bool {
        self.terms.iter().filter(|term| term.payload_text().is_none()).all(|term| term.holds(job, &[], now_ms))
    }

    /// Returns whether the job meets the payload conditions. Searches both the raw and the JSON-unescaped payload.
    #[must_use]
    pub fn matches_payload(&self, job: &JobFields<'_>, payload: &[u8]) -> bool {
        let mut forms = vec![folded(payload)];
        forms.extend(json_escapes::decoded(payload).as_deref().map(folded));
        self.terms.iter().filter(|term| term.payload_text().is_some()).all(|term| term.holds(job, &forms, 0))
    }

    /// Returns whether any condition involves the payload.
    #[must_use]
    pub fn reads_payload(&self) -> bool {
        self.terms.iter().any(|term| term.payload_text().is_some())
    }

    /// A quick prefilter on a buffer that contains a payload. If it returns false, none of the query's search texts
    /// occur in the payload, and the caller may treat the payload as empty.
    #[must_use]
    pub fn may_find_in(&self, bytes: &[u8]) -> bool {
        // We cannot decode escapes here, because the bytes before the payload may end in a backslash.
        let may_have_escapes = memchr::memchr(b'\\', bytes).is_some();
        self.terms.iter().filter_map(Term::payload_text).any(|text| may_have_escapes || contains(bytes, text))
    }

    /// Returns whether only jobs with a non-empty payload can match.
    #[must_use]
    pub fn needs_payload(&self) -> bool {
        self.terms.iter().any(|term| matches!(term.test, Test::Text(TextField::Payload, _)) && !term.is_negated)
    }
}

impl Term {
    /// Returns the text that this condition searches for in the payload, or `None` if it does not read the payload.
    fn payload_text(&self) -> Option<&str> {
        match &self.test {
            Test::Text(TextField::Payload | TextField::RowOrPayload, text) => Some(text),
            _ => None,
        }
    }

    /// Returns whether the job meets this condition. The `payload_forms` must be [`folded`].
    fn holds(&self, job: &JobFields<'_>, payload_forms: &[String], now_ms: u64) -> bool {
        let payload_contains = |text: &str| payload_forms.iter().any(|form| form.contains(text));
        let holds = match &self.test {
            Test::State(states) => states.selects(job.state, job.has_failed),
            Test::Name(field, patterns) => match field {
                NameField::Queue => any_matches(patterns, job.queue),
                NameField::Handler => any_matches(patterns, job.handler),
                NameField::Batch => any_matches(patterns, job.batch),
                NameField::Key => any_matches(patterns, job.key),
                NameField::Unique => any_matches(patterns, job.unique),
                NameField::Schedule => any_matches(patterns, job.schedule),
                NameField::Holder => any_matches(patterns, job.worker),
                NameField::Cause => any_matches(patterns, &error_pattern(job.error)),
            },
            Test::Text(field, text) => match field {
                TextField::Error => contains(job.error.as_bytes(), text),
                TextField::Worker => contains(job.worker.as_bytes(), text),
                TextField::Payload => payload_contains(text),
                TextField::Row => contains(job.row().as_bytes(), text),
                TextField::RowOrPayload => payload_contains(text) || contains(job.row().as_bytes(), text),
            },
            Test::Number(field, comparison, bound) => {
                job.number(*field, now_ms).is_some_and(|number| comparison.holds(number.cmp(bound)))
            }
        };
        holds != self.is_negated
    }
}

impl JobFields<'_> {
    /// Returns the text that a plain word search looks at: the job's main fields, joined by spaces.
    fn row(&self) -> String {
        [&self.id.to_string(), self.state.as_str(), self.queue, self.handler, self.worker, self.error].join(" ")
    }

    fn number(&self, field: NumberField, now_ms: u64) -> Option<u64> {
        match field {
            NumberField::Id => Some(self.id),
            NumberField::Priority => Some(self.priority),
            NumberField::Attempt => Some(self.attempt),
            NumberField::Age => Some(now_ms.saturating_sub(self.submitted_at_ms)),
            NumberField::Since => Some(now_ms.saturating_sub(self.finished_at_ms.unwrap_or(self.submitted_at_ms))),
            NumberField::Ran => Some(self.ended_at_ms.unwrap_or(now_ms).saturating_sub(self.started_at_ms?)),
            NumberField::Due => {
                let waits_for_time = matches!(self.state, JobState::Scheduled | JobState::Retryable);
                waits_for_time.then(|| self.run_at_ms.saturating_sub(now_ms))
            }
        }
    }
}

/// Returns whether any pattern matches `name`. An empty (missing) name never matches.
fn any_matches(patterns: &[Pattern], name: &str) -> bool {
    let matches = |pattern: &Pattern| match pattern {
        Pattern::Exact(exact) => exact == name,
        Pattern::Glob(glob) => matches_glob(glob, name).is_some(),
    };
    !name.is_empty() && patterns.iter().any(matches)
}

/// Returns `Some` if `name` matches `glob`, which must contain a `*`.
fn matches_glob(glob: &str, name: &str) -> Option<()> {
    let mut parts = glob.split('*');
    // The first and last parts must match the ends of the name. The other parts must appear between them, in order.
    let mut rest = name.strip_prefix(parts.next()?)?.strip_suffix(parts.next_back()?)?;
    for part in parts {
        rest = rest.split_once(part)?.1;
    }
    Some(())
}

/// Converts bytes to lower-case text. Never maps a non-ASCII character to an ASCII one, which [`contains`] relies on.
pub(super) fn folded(bytes: &[u8]) -> String {
    let text = String::from_utf8_lossy(bytes);
    if text.is_ascii() {
        return text.to_ascii_lowercase();
    }
    let fold = |c: char| c.to_lowercase().next().filter(|lower| lower.is_ascii() == c.is_ascii()).unwrap_or(c);
    text.chars().map(fold).collect()
}

/// Returns whether `bytes` contains `text`, ignoring case. `text` must be [`folded`].
fn contains(bytes: &[u8], text: &str) -> bool {
    if text.is_ascii() {
        memchr::memmem::find(&bytes.to_ascii_lowercase(), text.as_bytes()).is_some()
    } else {
        folded(bytes).contains(text)
    }
}
