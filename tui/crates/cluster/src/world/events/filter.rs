//! Filters for lists: `text`, `!text`, `node:n2`, `kind:vote`, `term>6`. A line must match all words.
//!
//! Each list declares its fields and the values they accept. A word that names no field is searched for in the line's
//! text. An impossible value (`term>abc`, `kind:pig`) is an error, because it would hide every line.

use raftdeck_shared::describe::KINDS;
use raftdeck_types::query::{Query, QueryError};

/// The kind of value that a filter field accepts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FieldType {
    /// A substring.
    Text,
    /// A number, or a comparison with one.
    Number,
    /// Either text or a number.
    Any,
    /// A field of a job [`Query`]. The whole filter is then parsed as such a query, which only the nodes can evaluate.
    JobQuery,
    /// Part of the name of an observation kind, such as `vote`, or of the word `lost`.
    Kind,
}

pub type Fields = &'static [(&'static str, FieldType)];

impl FieldType {
    /// Checks the value typed for a field. The error describes the expected syntax.
    fn check(self, name: &str, comparison: Comparison, value: &str) -> Result<(), String> {
        let is_valid = match self {
            FieldType::Text | FieldType::JobQuery => comparison == Comparison::Contains,
            FieldType::Any => comparison == Comparison::Contains || value.parse::<u64>().is_ok(),
            FieldType::Number => value.parse::<u64>().is_ok(),
            FieldType::Kind => {
                comparison == Comparison::Contains && KINDS.into_iter().chain(["lost"]).any(|kind| kind.contains(value))
            }
        };
        if is_valid && !value.is_empty() {
            return Ok(());
        }
        Err(match self {
            FieldType::Text | FieldType::JobQuery => format!("{name}:TEXT"),
            FieldType::Any => format!("{name}:TEXT, {name}>6 or {name}<6"),
            FieldType::Number => format!("{name}:6, {name}>6 or {name}<6"),
            FieldType::Kind => format!("{name}:vote, {name}:append, {name}:lost and such"),
        })
    }
}

/// How a field is compared with a value: `:` (contains), `<` or `>`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Comparison {
    Contains,
    Below,
    Above,
}

impl Comparison {
    fn matches(self, actual: &str, value: &str) -> bool {
        let numbers = || Some((actual.parse::<f64>().ok()?, value.parse::<f64>().ok()?));
        match self {
            Comparison::Contains => actual.contains(value),
            Comparison::Below => numbers().is_some_and(|(actual, value)| actual < value),
            Comparison::Above => numbers().is_some_and(|(actual, value)| actual > value),
        }
    }
}

/// One whitespace-separated word of a filter.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Word {
    is_negated: bool,
    /// The field to compare. If `None`, we search for the value in the line's text.
    field: Option<(&'static str, Comparison)>,
    /// The value to look for, in lower case.
    value: String,
}

/// Splits a word such as `term>6` into field, comparison and value.
fn split(word: &str) -> Option<(&str, Comparison, &str)> {
    let by = |by: char, comparison| word.split_once(by).map(|(name, value)| (name, comparison, value));
    by(':', Comparison::Contains).or_else(|| by('>', Comparison::Above)).or_else(|| by('<', Comparison::Below))
}

/// A parsed filter. An empty filter matches every line.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Filter {
    words: Vec<Word>,
    /// A field that must have exactly this value. Only set when jumping here from another list.
    exact: Option<(&'static str, String)>,
    pub query: Query,
    /// The filter as typed, or as displayed after a jump.
    pub text: String,
}

impl Filter {
    /// Parses a filter for a list with these fields.
    pub fn new(text: &str, fields: &[(&'static str, FieldType)]) -> Result<Filter, String> {
        if fields.iter().any(|(_, takes)| *takes == FieldType::JobQuery) {
            let query = text.parse().map_err(|error: QueryError| error.to_string())?;
            return Ok(Filter { query, text: text.to_owned(), ..Filter::default() });
        }
        let mut words = Vec::new();
        for typed in text.split_whitespace() {
            let (is_negated, word) = typed.strip_prefix('!').map_or((false, typed), |rest| (true, rest));
            let word = word.to_lowercase();
            let field = split(&word).and_then(|(name, comparison, value)| {
                let (name, takes) = fields.iter().find(|(known, _)| *known == name)?;
                Some((*name, *takes, comparison, value))
            });
            match field {
                Some((name, takes, comparison, value)) => {
                    let valid = takes.check(name, comparison, value);
                    valid.map_err(|expected| format!("{typed} is not a filter: expected {expected}"))?;
                    words.push(Word { is_negated, field: Some((name, comparison)), value: value.to_owned() });
                }
                None if word.is_empty() => {}
                None => words.push(Word { is_negated, field: None, value: word }),
            }
        }
        Ok(Filter { words, text: text.to_owned(), ..Filter::default() })
    }

    /// Creates a filter for the jobs list from a query.
    pub fn of_query(query: Query) -> Filter {
        Filter { text: query.to_string(), query, ..Filter::default() }
    }

    /// Returns the filter for the rows in which a field has exactly this value.
    pub fn of_value(field: &'static str, value: &str) -> Filter {
        Filter { exact: Some((field, value.to_owned())), text: format!("{field}:{value}"), ..Filter::default() }
    }

    /// Returns true if the last word may be a half-typed field name, and so should not be searched for yet.
    pub fn is_unfinished(text: &str, fields: &[(&'static str, FieldType)]) -> bool {
        let last = text.rsplit(char::is_whitespace).next().unwrap_or_default().to_lowercase();
        let last = last.strip_prefix('!').unwrap_or(&last);
        !last.is_empty() && fields.iter().any(|(name, _)| name.starts_with(last))
    }

    pub fn is_empty(&self) -> bool {
        self.words.is_empty() && self.exact.is_none() && self.query.is_empty()
    }

    /// Returns each word as (field, lower-case value), with an empty field for plain text. A word that negates or
    /// compares yields `None`.
    pub fn parts(&self) -> impl Iterator<Item = Option<(&'static str, &str)>> {
        self.words.iter().map(|word| match word.field {
            _ if word.is_negated => None,
            None => Some(("", &*word.value)),
            Some((name, Comparison::Contains)) => Some((name, &*word.value)),
            Some((_, Comparison::Below | Comparison::Above)) => None,
        })
    }

    /// Returns true if a line matches the filter. `field` looks up the line's value for a field name.
    pub fn matches(&self, text: &str, field: impl Fn(&str) -> Option<String>) -> bool {
        if let Some((name, value)) = &self.exact
            && field(name).as_ref() != Some(value)
        {
            return false;
        }
        let text = text.to_lowercase();
        self.words.iter().all(|word| {
            let is_match = match word.field {
                None => text.contains(&word.value),
                Some((name, comparison)) => {
                    field(name).is_some_and(|actual| comparison.matches(&actual.to_lowercase(), &word.value))
                }
            };
            is_match != word.is_negated
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FIELDS: Fields = &[("node", FieldType::Text), ("term", FieldType::Number), ("kind", FieldType::Kind)];

    #[test]
    fn a_filter_matches_when_all_of_its_words_match() {
        let field = |name: &str| match name {
            "node" => Some("n2".to_owned()),
            "term" => Some("7".to_owned()),
            _ => None,
        };
        for (filter, wanted) in [
            ("", true),
            ("  ", true),
            ("VOTES", true),
            ("votes n1", true),
            ("!votes", false),
            ("node:n2 term>6", true),
            ("node:n2 term>7", false),
            ("term<8 !node:n3", true),
            ("10:5", true),
            ("why:not", false),
            ("!", true),
        ] {
            let read = Filter::new(filter, FIELDS).unwrap();
            assert_eq!(read.matches("n2 votes for n1 at 10:5", field), wanted, "{filter:?}");
        }
    }

    #[test]
    fn a_value_that_a_field_cannot_have_is_an_error() {
        let number = "expected term:6, term>6 or term<6";
        for (text, why) in [
            ("votes term>abc", format!("term>abc is not a filter: {number}")),
            ("!term:", format!("!term: is not a filter: {number}")),
            ("TERM<", format!("TERM< is not a filter: {number}")),
            ("node:", "node: is not a filter: expected node:TEXT".to_owned()),
            ("node>3", "node>3 is not a filter: expected node:TEXT".to_owned()),
            ("kind:pig", "kind:pig is not a filter: expected kind:vote, kind:append, kind:lost and such".to_owned()),
        ] {
            assert_eq!(Filter::new(text, FIELDS).unwrap_err(), why);
        }
        for text in ["term:7", "kind:vote", "kind:lost", "kind:append", "flying:", "x>"] {
            assert!(Filter::new(text, FIELDS).is_ok(), "{text}");
        }
        let unfinished = ["t", "votes !TERM", "kin"].map(|text| Filter::is_unfinished(text, FIELDS));
        let finished = ["", "term ", "term>", "votes"].map(|text| Filter::is_unfinished(text, FIELDS));
        assert_eq!((unfinished, finished), ([true; 3], [false; 4]));
    }
}
