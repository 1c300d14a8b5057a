//! Checks the list lengths in a JSON body before we parse it, because parsed values take many times the body's size.

use std::fmt;

use raftdeck_shared::{
    calls::invalid_value,
    decoding::{UNCHECKED_BYTES_MAX, check_list},
};
use serde::de::{DeserializeSeed, Deserializer, IgnoredAny, MapAccess, SeqAccess, Visitor};
use serde_json::value::RawValue;
use tonic::Status;

/// Maximum total number of list items in a job request. This fits a full bulk with all conditions and labels.
pub(crate) const JSON_ITEMS_MAX: usize = 120_000;

/// An object with more members than this is treated as a map, and its members count as list items.
const FIELDS_MAX: usize = 32;

/// Fields that hold user data. We keep them as text, so lists inside them cost nothing.
const OPAQUE: [&str; 5] = ["payload", "result", "value", "error", "log"];

/// The parser buffers these fields completely before it looks at them, so nothing inside them is opaque.
const BUFFERED: [&str; 7] = ["after", "run_at", "run_at_ms", "start", "end", "from", "to"];

/// Checks a body of one or more JSON values.
///
/// # Errors
/// A list exceeds its own limit, all lists together exceed `items_max` items, or the body is not JSON.
pub fn check(body: &[u8], items_max: usize) -> Result<(), Status> {
    if body.len() <= UNCHECKED_BYTES_MAX {
        return Ok(());
    }
    let mut tally = Tally::default();
    let parsed = count(body, &mut tally);
    match tally {
        Tally { too_long: Some(why), .. } => Err(why),
        Tally { items, .. } if items > items_max => Err(Status::invalid_argument(format!(
            "the lists of the request have {items} items, the limit is {items_max}"
        ))),
        Tally { .. } => parsed.map_err(|error| Status::invalid_argument(error.to_string())),
    }
}

/// Adds the list items of every JSON value in the body to the tally.
fn count(mut body: &[u8], tally: &mut Tally) -> serde_json::Result<()> {
    while !body.trim_ascii_start().is_empty() {
        Counter { field: "", is_buffered: false, tally }
            .deserialize(&mut serde_json::Deserializer::from_slice(body))?;
        // Find the end of the first value. Only the streaming deserializer reports that offset.
        let mut values = serde_json::Deserializer::from_slice(body).into_iter::<&RawValue>();
        values.next().transpose()?;
        body = &body[values.byte_offset()..];
    }
    Ok(())
}

/// The total number of list items so far, and an error if any list has exceeded its own limit.
#[derive(Default)]
struct Tally {
    items: usize,
    too_long: Option<Status>,
}

impl Tally {
    fn add(&mut self, field: &str, items: usize) {
        self.items += items;
        if let Err(invalid) = check_list(field, items) {
            self.too_long = Some(invalid_value(invalid.what.name(), invalid.to_string()));
        }
    }
}

/// Visits a field's value and counts its list items, without storing anything.
struct Counter<'a> {
    field: &'a str,
    /// Whether the value is inside one of the `BUFFERED` fields.
    is_buffered: bool,
    tally: &'a mut Tally,
}

impl<'de> DeserializeSeed<'de> for Counter<'_> {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, json: D) -> Result<(), D::Error> {
        if OPAQUE.contains(&self.field) && !self.is_buffered {
            json.deserialize_ignored_any(IgnoredAny).map(drop)
        } else {
            json.deserialize_any(self)
        }
    }
}

impl<'de> Visitor<'de> for Counter<'_> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a JSON value")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut list: A) -> Result<(), A::Error> {
        let mut items = 0;
        // Count the items even if the list ends in a syntax error, so that we still report it as too long.
        let end = loop {
            match list.next_element_seed(Counter { field: "", is_buffered: self.is_buffered, tally: self.tally }) {
                Ok(Some(())) => items += 1,
                end => break end,
            }
        };
        self.tally.add(self.field, items);
        end.map(drop)
    }

    fn visit_map<A: MapAccess<'de>>(self, mut object: A) -> Result<(), A::Error> {
        let mut members = 0;
        while let Some(field) = object.next_key::<String>()? {
            let is_buffered = self.is_buffered || BUFFERED.contains(&field.as_str());
            object.next_value_seed(Counter { field: &field, is_buffered, tally: self.tally })?;
            members += 1;
        }
        if members > FIELDS_MAX {
            self.tally.add(self.field, members);
        }
        Ok(())
    }

    fn visit_unit<E>(self) -> Result<(), E> {
        Ok(())
    }

    fn visit_bool<E>(self, _: bool) -> Result<(), E> {
        Ok(())
    }

    fn visit_i64<E>(self, _: i64) -> Result<(), E> {
        Ok(())
    }

    fn visit_u64<E>(self, _: u64) -> Result<(), E> {
        Ok(())
    }

    fn visit_f64<E>(self, _: f64) -> Result<(), E> {
        Ok(())
    }

    fn visit_str<E>(self, _: &str) -> Result<(), E> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lists_count_wherever_they_are_except_in_the_data_of_users() {
        let list = vec!["{}"; 5000].join(",");
        for (body, error) in [
            (r#"{"jobs": [LIST]}"#, Some("bulk is 5000 jobs, the limit is 1000")),
            (r#"{"j\u006fbs": [LIST, mistake"#, Some("bulk is 5000 jobs, the limit is 1000")),
            (r#"{"jobs": [{"needs": [LIST]}]}"#, Some("list of labels is 5000 labels, the limit is 16")),
            (r#"{"a": [LIST]} {"a": [LIST]}"#, Some("the lists of the request have 10000 items, the limit is 9000")),
            (
                r#"{"after": [{"value": [LIST, LIST]}]}"#,
                Some("the lists of the request have 10001 items, the limit is 9000"),
            ),
            (
                &format!(r#"{{"labels": {{{}}}}}"#, vec![r#""a": 1"#; 5000].join(",")),
                Some("list of labels is 5000 labels, the limit is 16"),
            ),
            (r#"{"a": [LIST, null, true, -1, 1, 0.5, ""]} "#, None),
            (r#"{"jobs": [{"payload": {"jobs": [LIST, LIST]}}]}"#, None),
        ] {
            let checked = check(body.replace("LIST", &list).as_bytes(), 9000);
            assert_eq!(checked.err().as_ref().map(Status::message), error, "{body}");
        }
    }
}
