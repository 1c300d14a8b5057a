//! JSON representations of bytes, times and job states.

use base64::{Engine as _, prelude::BASE64_STANDARD};
use bytes::Bytes;
use raftdeck_shared::{moment, states};
use raftdeck_types::JobState;
use schemars::JsonSchema;
use serde::{Deserialize, Deserializer, Serialize, de::Visitor};
use serde_json::value::RawValue;

use crate::error::Error;

/// The input of a route that needs none.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct Nothing {}

/// Any JSON value. A string is stored as its text; any other value is stored as JSON, byte for byte.
#[derive(Deserialize, JsonSchema)]
#[serde(transparent)]
pub(crate) struct Data(#[schemars(with = "serde_json::Value")] Box<RawValue>);

/// Human-readable text. Invalid Unicode, such as a lone surrogate, is replaced.
#[derive(JsonSchema)]
#[schemars(inline)]
pub(crate) struct Message(pub(crate) String);

impl<'de> Deserialize<'de> for Message {
    fn deserialize<D: Deserializer<'de>>(json: D) -> Result<Message, D::Error> {
        // Deserialize as bytes, because the parser rejects lone surrogates in strings.
        json.deserialize_bytes(MessageVisitor)
    }
}

struct MessageVisitor;

impl Visitor<'_> for MessageVisitor {
    type Value = Message;

    fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("a string")
    }

    fn visit_bytes<E>(self, bytes: &[u8]) -> Result<Message, E> {
        Ok(Message(String::from_utf8_lossy(bytes).into_owned()))
    }
}

/// Reads bytes that are given either as `FIELD` or as `FIELD_base64`.
pub(crate) fn bytes(field: &str, data: Option<Data>, base64: Option<String>) -> Result<Bytes, Error> {
    let in_base64 = |why: &dyn std::fmt::Display| Error::in_field(&format!("{field}_base64"), why);
    match (data, base64) {
        (None, None) => Ok(Bytes::new()),
        (Some(_), Some(_)) => Err(in_base64(&format!("expected either this or {field}"))),
        (None, Some(text)) => BASE64_STANDARD.decode(text).map(Into::into).map_err(|why| in_base64(&why)),
        // For a JSON string we store its text. Any other JSON value is stored as it was written.
        (Some(Data(json)), None) if json.get().starts_with('"') => {
            serde_json::from_str::<String>(json.get()).map(Into::into).map_err(|why| Error::in_field(field, why))
        }
        (Some(Data(json)), None) => Ok(json.get().to_owned().into()),
    }
}

/// Returns the values of `FIELD` and `FIELD_base64`. The first is set if the bytes are UTF-8, and the second otherwise.
pub(crate) fn text_or_base64(bytes: Option<Bytes>) -> (Option<String>, Option<String>) {
    match bytes.map(|bytes| String::from_utf8(bytes.into())).transpose() {
        Ok(text) => (text, None),
        Err(error) => (None, Some(BASE64_STANDARD.encode(error.as_bytes()))),
    }
}

/// Unix milliseconds, or a time such as `2027-01-31T12:00:00Z`.
#[derive(Deserialize, JsonSchema)]
#[serde(untagged, expecting = "expected unix milliseconds, or a time such as \"2027-01-31T12:00:00Z\"")]
pub(crate) enum Moment {
    Ms(u64),
    Text(String),
}

/// Converts a time to Unix milliseconds. `field` is the name to use in an error.
pub(crate) fn moment_ms(field: &str, moment: Option<Moment>) -> Result<Option<u64>, Error> {
    let text = moment.map(|moment| match moment {
        Moment::Ms(ms) => ms.to_string(),
        Moment::Text(text) => text,
    });
    text.map(|text| moment::parse(&text).map_err(|why| Error::in_field(field, why))).transpose()
}

/// The state of a job: scheduled, available, running, retryable, blocked, suspended, completed, cancelled or discarded.
#[derive(Serialize, JsonSchema)]
pub(crate) struct State(&'static str);

impl From<i32> for State {
    fn from(number: i32) -> State {
        State(states::from_number(number).map_or("unknown", JobState::as_str))
    }
}

/// Maps an empty string to `None`, which is serialized as null.
pub(crate) fn non_empty(text: String) -> Option<String> {
    Some(text).filter(|text| !text.is_empty())
}
