//! Rows and their values, shared by the command line's tables and the console's lists.

use std::{cmp::Ordering, sync::Arc};

use raftdeck_shared::{
    plain::{escaped, plain, without_colours},
    query::Query,
};
use raftdeck_text::{
    cells::{CHARS_MAX, clean, natural_sort_key},
    tone::Tone,
    values::{date_time, format_span_ms, now_ms},
    zone::{Zone, age},
};
use raftdeck_types::JobState;

use super::object::ObjectId;

/// One row of a list. It has named fields, which are displayed, and named arguments, which are not.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Row {
    /// A stable id that the cursor and marks follow across refreshes. It can also serve as the start of a page.
    pub id: String,
    /// The objects that an action on this row changes. There can be several: a cut link has a fault at each end.
    pub objects: Vec<ObjectId>,
    /// The jobs to show when the user jumps from this row.
    pub jobs: Option<Query>,
    /// Whether the object is paused, suspended, quiet or draining. Decides the direction of a toggle action.
    pub is_paused: bool,
    /// The name, value and colour of each field.
    pub fields: Vec<(&'static str, Value, Tone)>,
    /// Raw values for forms and filters. The `y` key copies `copy` or `command` in a list, and `content` on a detail
    /// page.
    arguments: Vec<(&'static str, String)>,
}

impl Row {
    pub fn new(id: &impl ToString) -> Row {
        Row { id: id.to_string(), ..Row::default() }
    }

    /// Adds an object that actions on this row apply to.
    pub fn with_object(mut self, object: impl Into<Option<ObjectId>>) -> Row {
        self.objects.extend(object.into());
        self
    }

    /// Sets the jobs to show when the user jumps from this row.
    pub fn leading_to(self, jobs: Query) -> Row {
        Row { jobs: Some(jobs), ..self }
    }

    pub fn paused(self, is_paused: bool) -> Row {
        Row { is_paused, ..self }
    }

    /// Adds a field with the given colour. A missing value or an empty text adds nothing.
    pub fn toned(mut self, name: &'static str, value: impl Into<Value>, tone: Tone) -> Row {
        let value = value.into();
        if value != Value::None {
            self.fields.push((name, value, tone));
        }
        self
    }

    pub fn field(self, name: &'static str, value: impl Into<Value>) -> Row {
        self.toned(name, value, Tone::Plain)
    }

    /// Adds a title field, and an argument with the same name and text.
    pub fn name(self, name: &'static str, text: &str) -> Row {
        self.toned(name, text, Tone::Title).argument(name, Some(text))
    }

    /// Adds an argument, unless `text` is `None`.
    pub fn argument(mut self, name: &'static str, text: Option<impl ToString>) -> Row {
        self.arguments.extend(text.map(|text| (name, text.to_string())));
        self
    }

    pub fn get(&self, name: &str) -> Option<(&Value, Tone)> {
        self.fields.iter().find(|(known, ..)| *known == name).map(|(_, value, tone)| (value, *tone))
    }

    /// Returns the argument with the given name.
    pub fn argument_value(&self, name: &str) -> Option<&str> {
        self.arguments.iter().find(|(known, _)| *known == name).map(|(_, text)| &**text)
    }

    /// Replaces a field, or adds it. Unlike [`Row::field`], it keeps an empty text.
    pub fn set(&mut self, name: &'static str, text: String) {
        self.fields.retain(|(known, ..)| *known != name);
        self.fields.push((name, Value::Text(text), Tone::Plain));
    }

    /// Returns a field as the command line prints it.
    pub fn cell(&self, name: &str) -> String {
        match self.get(name) {
            None => "-".to_owned(),
            Some((Value::Text(text), _)) => plain(text),
            Some((Value::Time(at_ms), _)) => date_time(*at_ms),
            Some((value, _)) => value.brief(Zone::Utc, now_ms()),
        }
    }
}

/// An object's settings, as pairs of name and value.
pub type Values<const N: usize> = [(&'static str, Option<String>); N];

/// Describes values in one line: `running 5, rate 100/1m`.
pub fn describe_values<const N: usize>(values: Values<N>, if_none: &str) -> String {
    let set = Vec::from_iter(values.into_iter().filter_map(|(name, value)| Some(format!("{name} {}", value?))));
    if set.is_empty() { if_none.to_owned() } else { set.join(", ") }
}

/// The value of a field. Text is stored raw, and sanitised when it is drawn.
#[derive(Clone, Debug, PartialEq)]
pub enum Value {
    None,
    Text(String),
    Number(u64),
    /// A duration in milliseconds.
    Span(u64),
    /// A Unix time in milliseconds.
    Time(u64),
    /// A Unix time in milliseconds, displayed relative to now.
    Age(u64),
    State(JobState),
    /// How much of a job is done, in percent, and what else there is to say about it.
    Progress(u8, String),
    /// Multi-line text for a detail page, already sanitised.
    Lines(Arc<Vec<String>>),
}

impl Value {
    /// Creates a multi-line value, pretty-printing the bytes if they are JSON.
    pub fn block(bytes: &[u8]) -> Value {
        let lines = lines(indented(bytes).as_ref().map_or(bytes, String::as_bytes));
        if lines.is_empty() { Value::None } else { Value::Lines(Arc::new(lines)) }
    }

    /// Returns the sanitised text for a table cell.
    pub fn brief(&self, zone: Zone, now_ms: u64) -> String {
        match self {
            Value::None => String::new(),
            Value::Text(text) => clean(text),
            Value::Number(number) => number.to_string(),
            Value::Span(ms) => format_span_ms(*ms),
            Value::Time(at_ms) => zone.brief(*at_ms, now_ms),
            Value::Age(at_ms) => age(*at_ms, now_ms),
            Value::State(state) => state.as_str().to_owned(),
            Value::Progress(percent, text) => format!("{percent}%  {}", clean(text)),
            Value::Lines(lines) => lines.first().cloned().unwrap_or_default(),
        }
    }

    /// Returns the sanitised lines for a detail page.
    pub fn detail_lines(&self, zone: Zone, now_ms: u64) -> Arc<Vec<String>> {
        match self {
            Value::Lines(lines) => Arc::clone(lines),
            Value::Text(text) => Arc::new(lines(text.as_bytes())),
            Value::Time(at_ms) => Arc::new(vec![zone.full(*at_ms, now_ms)]),
            other => Arc::new(vec![other.brief(zone, now_ms)]),
        }
    }

    /// Returns the text that filters match against.
    pub fn searched(&self) -> Option<String> {
        match self {
            Value::Text(text) | Value::Progress(_, text) => Some(text.clone()),
            Value::State(state) => Some(state.as_str().to_owned()),
            Value::Number(number) => Some(number.to_string()),
            _ => None,
        }
    }

    pub fn is_number(&self) -> bool {
        matches!(self, Value::Number(_) | Value::Span(_) | Value::Age(_))
    }

    /// Compares values for sorting: text ascending, numbers descending, times oldest first, and missing values last.
    pub fn order(a: Option<&Value>, b: Option<&Value>) -> Ordering {
        match (a, b) {
            (Some(Value::Text(a)), Some(Value::Text(b))) => natural_sort_key(a).cmp(&natural_sort_key(b)),
            (Some(Value::Number(a) | Value::Span(a)), Some(Value::Number(b) | Value::Span(b))) => b.cmp(a),
            (Some(Value::State(a)), Some(Value::State(b))) => a.as_str().cmp(b.as_str()),
            (Some(Value::Time(a) | Value::Age(a)), Some(Value::Time(b) | Value::Age(b))) => a.cmp(b),
            // The values are of different kinds or missing. Numbers sort first, then other values, then missing ones.
            _ => (a.is_none(), !a.is_some_and(Value::is_number)).cmp(&(b.is_none(), !b.is_some_and(Value::is_number))),
        }
    }
}

/// Splits bytes into sanitised lines, wrapping long ones.
pub fn lines(bytes: &[u8]) -> Vec<String> {
    let mut all = Vec::new();
    for line in without_colours(bytes).split_inclusive(|byte| *byte == b'\n') {
        let line = line.strip_suffix(b"\r\n").or(line.strip_suffix(b"\n")).unwrap_or(line);
        // Expand tabs, escape control characters, and wrap. An empty line yields no chunks, so it is added separately.
        let parts = Vec::from_iter(line.split(|byte| *byte == b'\t').map(escaped));
        let characters = Vec::from_iter(parts.join("    ").chars());
        all.extend(characters.chunks(CHARS_MAX).map(|part| clean(&String::from_iter(part))));
        if characters.is_empty() {
            all.push(String::new());
        }
    }
    all
}

/// Pretty-prints a JSON object or array. Works on the text, to preserve number formats and field order.
fn indented(bytes: &[u8]) -> Option<String> {
    const INDENT_LEVELS_MAX: usize = 20;
    let text = str::from_utf8(bytes).ok().filter(|text| text.trim_start().starts_with(['{', '[']))?;
    serde_json::from_str::<serde::de::IgnoredAny>(text).ok()?;
    let mut out = String::new();
    let mut depth = 0_usize;
    let mut is_quoted = false;
    let mut is_escaped = false;
    let line = |depth: usize| format!("\n{}", "  ".repeat(depth.min(INDENT_LEVELS_MAX)));
    // Copy the text character by character. The first match updates the state and breaks the line before a closing
    // bracket, unless the brackets are empty. The second adds the whitespace that follows a character.
    for c in text.chars() {
        match c {
            _ if is_escaped => is_escaped = false,
            '\\' if is_quoted => is_escaped = true,
            _ if is_quoted => is_quoted = c != '"',
            '"' => is_quoted = true,
            '{' | '[' => depth += 1,
            '}' | ']' => {
                depth -= 1;
                out.truncate(out.trim_end().len());
                if !out.ends_with(['{', '[']) {
                    out += &line(depth);
                }
            }
            _ if c.is_whitespace() => continue,
            _ => {}
        }
        out.push(c);
        match c {
            '{' | '[' | ',' if !is_quoted => out += &line(depth),
            ':' if !is_quoted => out.push(' '),
            _ => {}
        }
    }
    Some(out)
}

impl From<String> for Value {
    fn from(text: String) -> Value {
        if text.is_empty() { Value::None } else { Value::Text(text) }
    }
}

impl From<&str> for Value {
    fn from(text: &str) -> Value {
        text.to_owned().into()
    }
}

impl From<u64> for Value {
    fn from(number: u64) -> Value {
        Value::Number(number)
    }
}

impl From<u32> for Value {
    fn from(number: u32) -> Value {
        Value::Number(number.into())
    }
}

impl<T: Into<Value>> From<Option<T>> for Value {
    fn from(value: Option<T>) -> Value {
        value.map_or(Value::None, Into::into)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn json_is_indented_and_nothing_else_changes() {
        let text = r#" {"z":1.10,"a":[ ],"q":"a\\\", {b}: ","n":{"big":12345678901234567890123}}"#;
        let expected = "{\n  \"z\": 1.10,\n  \"a\": [],\n  \"q\": \"a\\\\\\\", {b}: \",\n  \"n\": {\n    \"big\": 12345678901234567890123\n  }\n}";
        assert_eq!(indented(text.as_bytes()).as_deref(), Some(expected));
        assert_eq!(indented(b"{\"a\": "), None);
    }

    #[test]
    fn lines_stay_lines_and_controls_become_text() {
        assert_eq!(lines(b"a\tb\r\n\n\x1b[2J\xff"), ["a    b", "", "\\u{1b}[2J\\xff"]);
        assert_eq!(lines(&[b'x'; 1000]).concat().len(), 1000);
    }

    proptest! {
        #[test]
        fn indented_json_has_the_same_value(texts in proptest::collection::vec(r#"[\\"{}\[\],: a\n]{0,6}"#, 3)) {
            let value = serde_json::json!({ &texts[0]: [texts[1], {}, { "x": texts[2] }] });
            let text = indented(value.to_string().as_bytes()).unwrap();
            prop_assert_eq!(serde_json::from_str::<serde_json::Value>(&text).unwrap(), value);
        }
    }
}
