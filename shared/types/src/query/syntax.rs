//! Parses and formats queries.

use std::{
    fmt::{self, Write as _},
    str::FromStr,
};

use super::{
    Comparison, NameField, NumberField, Pattern, Query, States, Term, Test, TextField, matching::folded,
    states::STATE_WORDS,
};
use crate::{
    JobState, Subject, check_queue_name, duration,
    validation::{self, Invalid},
};

/// Limits on a query's length and number of conditions, since every condition is evaluated for every job.
const QUERY_BYTES_MAX: usize = 4096;
const TERMS_MAX: usize = 32;

/// Maximum number of characters of the offending condition to quote in an error.
const QUOTED_CHARS: usize = 60;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Field {
    State,
    Name(NameField),
    Text(TextField),
    Number(NumberField),
}

pub(super) fn name_of(field: Field) -> &'static str {
    FIELDS.iter().find(|(_, known)| *known == field).map_or("", |(name, _)| name)
}

const FIELDS: [(&str, Field); 20] = [
    ("state", Field::State),
    ("queue", Field::Name(NameField::Queue)),
    ("handler", Field::Name(NameField::Handler)),
    ("batch", Field::Name(NameField::Batch)),
    ("key", Field::Name(NameField::Key)),
    ("unique", Field::Name(NameField::Unique)),
    ("schedule", Field::Name(NameField::Schedule)),
    ("heldby", Field::Name(NameField::Holder)),
    ("cause", Field::Name(NameField::Cause)),
    ("error", Field::Text(TextField::Error)),
    ("worker", Field::Text(TextField::Worker)),
    ("payload", Field::Text(TextField::Payload)),
    ("row", Field::Text(TextField::Row)),
    ("id", Field::Number(NumberField::Id)),
    ("priority", Field::Number(NumberField::Priority)),
    ("attempt", Field::Number(NumberField::Attempt)),
    ("age", Field::Number(NumberField::Age)),
    ("since", Field::Number(NumberField::Since)),
    ("ran", Field::Number(NumberField::Ran)),
    ("due", Field::Number(NumberField::Due)),
];

/// Alternative field names, which match the console's column headings.
const ALIASES: [(&str, Field); 2] =
    [("prio", Field::Number(NumberField::Priority)), ("node", Field::Text(TextField::Worker))];

/// An operator must be listed before any operator that is a prefix of it.
const OPERATORS: [(&str, Comparison); 6] = [
    (":", Comparison::Equal),
    ("=", Comparison::Equal),
    ("<=", Comparison::AtMost),
    (">=", Comparison::AtLeast),
    ("<", Comparison::Less),
    (">", Comparison::Greater),
];

/// Why a query could not be parsed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum QueryError {
    #[error("the query has {0} bytes, the limit is {QUERY_BYTES_MAX}")]
    TooLong(usize),
    #[error("the query has {0} conditions, the limit is {TERMS_MAX}")]
    TooManyConditions(usize),
    #[error("{0:?} is not a job state; the states are {states}, also {words}",
        states = JobState::ALL.map(JobState::as_str).join(", "), words = STATE_WORDS.join(", "))]
    UnknownState(String),
    #[error("jobs have no field {0}: put text in quotes, or use {fields}", fields = FIELDS.map(|(name, _)| name).join(", "))]
    UnknownField(String),
    #[error("{condition} is not a filter: expected {expected}")]
    Malformed { condition: String, expected: String },
    #[error("{condition} is not a filter: {invalid}")]
    ImpossibleName { condition: String, invalid: Invalid },
}

impl FromStr for Query {
    type Err = QueryError;

    fn from_str(text: &str) -> Result<Query, QueryError> {
        if text.len() > QUERY_BYTES_MAX {
            return Err(QueryError::TooLong(text.len()));
        }
        let mut words = split_outside_quotes(text, char::is_whitespace);
        words.retain(|word| !word.is_empty());
        if words.len() > TERMS_MAX {
            return Err(QueryError::TooManyConditions(words.len()));
        }
        Ok(Query { terms: words.into_iter().map(parse_term).collect::<Result<_, _>>()? })
    }
}

impl Query {
    /// Returns the names of the fields that a query can test.
    pub fn field_names() -> impl Iterator<Item = &'static str> {
        FIELDS.into_iter().chain(ALIASES).map(|(name, _)| name)
    }
}

/// Parses one condition, such as `queue:mail`, `!age>1h` or a plain search text.
fn parse_term(word: &str) -> Result<Term, QueryError> {
    let malformed = |expected: &str| QueryError::Malformed { condition: excerpt(word), expected: expected.to_owned() };
    let text_of = |value: &str| match unquote(value) {
        Some(text) if text.is_empty() => Err(malformed("a value")),
        Some(text) => Ok(text),
        None => Err(malformed(r#"quotes around the whole value, and \" for one inside"#)),
    };
    // Refuse unquoted search text that looks like query syntax. Such a search would find nothing, so its negation would
    // match every job.
    let searched = |value: &str| {
        if !value.starts_with('"') && value.contains([',', '*', '|', '(', ')']) {
            return Err(malformed("one plain text, or quotes to search for , * | ( or ) themselves"));
        }
        Ok(folded(text_of(value)?.as_bytes()))
    };
    if matches!(&*word.to_ascii_lowercase(), "and" | "or" | "not" | "|" | "||" | "&" | "&&") {
        return Err(malformed("a space for and, a comma between states or names for or, and ! for not"));
    }
    if word.starts_with(['<', '>', '=', ':']) {
        return Err(malformed("a field before it, without a space, such as age>10m"));
    }
    // Split the term into its negation, field name, operator and value. A term without an operator is a text search.
    let mut is_negated = word.starts_with('!');
    let body = word.strip_prefix('!').unwrap_or(word);
    let (name, mut rest) = body.split_at(body.find(|c: char| !c.is_ascii_alphabetic()).unwrap_or(body.len()));
    // Treat `field!=value` as a negated `field=value`.
    if !name.is_empty() && rest.starts_with("!=") {
        is_negated = !is_negated;
        rest = &rest[1..];
    }
    let operator =
        OPERATORS.iter().find_map(|(operator, comparison)| Some((*comparison, rest.strip_prefix(operator)?)));
    let Some((comparison, value)) = operator else {
        // Text that starts with a quote or a digit, such as `12:30`, may contain operator characters. In any other
        // text, they suggest a mistyped condition.
        let is_text = body.starts_with(|c: char| c == '"' || c.is_ascii_digit());
        if !is_text && body.contains([':', '=', '<', '>', '!']) {
            return Err(malformed("FIELD:VALUE or !FIELD:VALUE, without brackets, or text in quotes"));
        }
        let test = Test::Text(TextField::RowOrPayload, searched(body)?);
        return Ok(Term { is_negated, test });
    };
    let known = FIELDS.into_iter().chain(ALIASES).find(|(known, _)| known.eq_ignore_ascii_case(name));
    let (name, field) = known.ok_or_else(|| QueryError::UnknownField(excerpt(name)))?;
    let values = split_outside_quotes(value, |c| c == ',');
    let test = match field {
        Field::Number(field) if field.is_duration() => match duration::parse(value) {
            Some(bound) if comparison != Comparison::Equal => Test::Number(field, comparison, duration::millis(bound)),
            _ => return Err(malformed(&format!("< or > and a time with its unit, such as {name}>10s"))),
        },
        Field::Number(field) => {
            let bound = value.parse().map_err(|_| malformed(&format!("{name}:6, {name}>6 or {name}<6")))?;
            Test::Number(field, comparison, bound)
        }
        _ if comparison != Comparison::Equal => return Err(malformed(&format!("{name}:VALUE"))),
        Field::State => {
            Test::State(values.into_iter().map(|value| text_of(value)?.parse::<States>()).collect::<Result<_, _>>()?)
        }
        Field::Name(field) => {
            if values.iter().skip(1).any(|value| is_condition(value)) {
                return Err(malformed("a space between conditions, and commas only between names"));
            }
            let pattern = |value: &str| {
                if !value.starts_with('"') && value.contains(['|', '(', ')', '[', ';', '!']) {
                    return Err(malformed("names with commas between them, or a name in quotes"));
                }
                let is_glob = value.contains('*') && !value.starts_with('"');
                let pattern = text_of(value).map(if is_glob { Pattern::Glob } else { Pattern::Exact })?;
                field
                    .check(&pattern)
                    .map_err(|invalid| QueryError::ImpossibleName { condition: excerpt(word), invalid })?;
                Ok(pattern)
            };
            Test::Name(field, values.into_iter().map(pattern).collect::<Result<_, _>>()?)
        }
        Field::Text(field) => Test::Text(field, searched(value)?),
    };
    Ok(Term { is_negated, test })
}

/// Returns whether `text` starts with a field and an operator. In a list of names, such an item is a mistyped
/// condition, and would widen the query instead of narrowing it.
fn is_condition(text: &str) -> bool {
    let Some((name, _)) = text.split_once([':', '=', '<', '>']) else { return false };
    Query::field_names().any(|field| field.eq_ignore_ascii_case(name))
}

impl NameField {
    /// Refuses a name that no job can have, because negating it would match every job.
    fn check(self, pattern: &Pattern) -> Result<(), Invalid> {
        let what = match self {
            NameField::Queue => Subject::Queue,
            NameField::Handler => Subject::Handler,
            NameField::Batch => Subject::Batch,
            NameField::Schedule => Subject::Schedule,
            NameField::Holder => Subject::WorkerName,
            NameField::Key | NameField::Unique | NameField::Cause => return Ok(()),
        };
        match pattern {
            Pattern::Exact(name) if self == NameField::Queue => check_queue_name(name),
            // With TLS, a worker is named `USER/WORKER`.
            Pattern::Exact(name) | Pattern::Glob(name) if self == NameField::Holder => {
                name.split(['*', '/']).filter(|part| !part.is_empty()).try_for_each(|part| validation::name(what, part))
            }
            Pattern::Exact(name) => validation::name(what, name),
            Pattern::Glob(glob) => {
                let separators: &[char] = if self == NameField::Queue { &['*', '{', '}', '@'] } else { &['*'] };
                glob.split(separators).filter(|part| !part.is_empty()).try_for_each(|part| validation::name(what, part))
            }
        }
    }
}

/// Splits `text` at each separator that is not inside double quotes. Within quotes, a backslash escapes a quote.
fn split_outside_quotes(text: &str, is_separator: fn(char) -> bool) -> Vec<&str> {
    let mut is_quoted = false;
    let mut is_escaped = false;
    let separates = |c: char| {
        if c == '"' && !is_escaped {
            is_quoted = !is_quoted;
        }
        is_escaped = is_quoted && c == '\\' && !is_escaped;
        !is_quoted && is_separator(c)
    };
    text.split(separates).collect()
}

/// Removes the quotes around a value. Returns `None` if a quote is unclosed or in the middle of the value. Single and
/// typographic quotes are refused too, because searching for them would silently find nothing.
fn unquote(value: &str) -> Option<String> {
    let Some(quoted) = value.strip_prefix('"') else {
        let is_plain = !value.contains('"') && !value.starts_with(['\'', '“', '„', '‘']);
        return is_plain.then(|| value.to_owned());
    };
    let mut text = String::new();
    let mut chars = quoted.chars().peekable();
    loop {
        match chars.next()? {
            '"' => return chars.next().is_none().then_some(text),
            '\\' => text.push(chars.next_if(|c| matches!(c, '"' | '\\')).unwrap_or('\\')),
            c => text.push(c),
        }
    }
}

/// Shortens `text` and replaces its control characters, so that it can be quoted in a one-line error.
pub(super) fn excerpt(text: &str) -> String {
    text.chars().take(QUOTED_CHARS).map(|c| if c.is_control() { ' ' } else { c }).collect()
}

impl NumberField {
    fn is_duration(self) -> bool {
        matches!(self, NumberField::Age | NumberField::Since | NumberField::Ran | NumberField::Due)
    }
}

impl fmt::Display for Query {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&Vec::from_iter(self.terms.iter().map(Term::to_string)).join(" "))
    }
}

impl fmt::Display for Term {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.is_negated {
            f.write_char('!')?;
        }
        match &self.test {
            Test::State(states) => write!(f, "state:{states}"),
            Test::Name(field, patterns) => {
                let written = patterns.iter().map(|pattern| match pattern {
                    Pattern::Exact(name) => quote(name),
                    Pattern::Glob(glob) => glob.clone(),
                });
                write!(f, "{}:{}", name_of(Field::Name(*field)), Vec::from_iter(written).join(","))
            }
            Test::Text(TextField::RowOrPayload, text) => f.write_str(&quote(text)),
            Test::Text(field, text) => write!(f, "{}:{}", name_of(Field::Text(*field)), quote(text)),
            Test::Number(field, comparison, bound) => {
                let operator =
                    OPERATORS.iter().find(|(_, known)| known == comparison).map_or("", |(operator, _)| operator);
                let bound = if field.is_duration() { with_unit(*bound) } else { bound.to_string() };
                write!(f, "{}{operator}{bound}", name_of(Field::Number(*field)))
            }
        }
    }
}

/// Puts `text` in quotes, unless it is plain enough to parse back unchanged without them.
fn quote(text: &str) -> String {
    if !matches!(text, "and" | "or" | "not") && text.chars().all(|c| c.is_alphanumeric() || "._-@{}/".contains(c)) {
        return text.to_owned();
    }
    format!("\"{}\"", text.replace('\\', "\\\\").replace('"', "\\\""))
}

/// Formats milliseconds in the largest unit that represents them exactly.
fn with_unit(ms: u64) -> String {
    let units = [("d", 86_400_000), ("h", 3_600_000), ("m", 60_000), ("s", 1_000)];
    let (unit, unit_ms) = units.into_iter().find(|(_, unit_ms)| ms.is_multiple_of(*unit_ms)).unwrap_or(("ms", 1));
    format!("{}{unit}", ms / unit_ms)
}
