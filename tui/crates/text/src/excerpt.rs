//! Formats a job's payload or output: an excerpt for the terminal, or the whole value for JSON.
//!
//! A payload is up to 1 MiB of arbitrary bytes. Printing all of it would flood the screen, and its control characters
//! could affect the terminal. We therefore print only the first lines, escaped, and say how to get the rest. JSON can
//! only hold text, so a value that is not UTF-8 goes into a separate base64 field.

use base64::{Engine as _, prelude::BASE64_STANDARD};
use bytes::Bytes;
use raftdeck_shared::plain::{escaped, without_colours};
use serde::{Serialize, Serializer, ser::SerializeMap as _};

const LINES_MAX: usize = 10;

/// Maximum size of an excerpt: about seven lines of a narrow terminal, or four times that if every byte is escaped.
const BYTES_MAX: usize = 512;

/// Returns the first lines of `bytes`, indenting all but the first by `indent` cells. If anything is omitted, a footer
/// suggests the command `full_command` for getting the whole value.
pub fn excerpt(bytes: &[u8], indent: usize, full_command: &str) -> String {
    let mut end = bytes.len();
    if end > BYTES_MAX {
        // Do not cut in the middle of a UTF-8 character, which is at most four bytes long.
        let starts_character = |index: &usize| bytes[*index] & 0b1100_0000 != 0b1000_0000;
        end = (BYTES_MAX - 3..=BYTES_MAX).rev().find(starts_character).unwrap_or(BYTES_MAX);
    }
    if let Some((index, _)) = bytes[..end].iter().enumerate().filter(|(_, byte)| **byte == b'\n').nth(LINES_MAX - 1) {
        end = index + 1;
    }
    let shown = &without_colours(&bytes[..end])[..];
    let mut lines: Vec<String> =
        shown.strip_suffix(b"\n").unwrap_or(shown).split(|byte| *byte == b'\n').map(escaped).collect();
    if end < bytes.len() {
        let omitted = bytes.len() - end;
        let total = bytes.len();
        lines.push(format!("... {omitted} of {total} bytes omitted; to get all: {full_command} > FILE"));
    }
    lines.join(&format!("\n{}", " ".repeat(indent)))
}

/// Serialises bytes as text in the field `NAME` or, if they are not UTF-8, as base64 in `NAME_base64`. Use it with
/// `#[serde(flatten)]`.
#[derive(Debug)]
pub struct BytesField {
    name: &'static str,
    pub bytes: Option<Bytes>,
}

impl BytesField {
    pub fn new(name: &'static str, bytes: Option<&Bytes>) -> BytesField {
        BytesField { name, bytes: bytes.cloned() }
    }
}

impl Serialize for BytesField {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let text = self.bytes.as_deref().and_then(|bytes| str::from_utf8(bytes).ok());
        let mut object = serializer.serialize_map(None)?;
        object.serialize_entry(self.name, &text)?;
        if let (None, Some(bytes)) = (text, &self.bytes) {
            object.serialize_entry(&format!("{}_base64", self.name), &BASE64_STANDARD.encode(bytes))?;
        }
        object.end()
    }
}

/// Returns the start of a value as one quoted line, for a confirmation prompt.
pub fn one_line(bytes: &[u8]) -> String {
    const BYTES_MAX: usize = 60;
    match bytes.split_at_checked(BYTES_MAX) {
        Some((start, [_, ..])) => format!("\"{}\".. ({} bytes)", escaped(start), bytes.len()),
        _ => format!("\"{}\"", escaped(bytes)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_payload_is_cut_and_the_omitted_bytes_are_counted() {
        assert_eq!(excerpt(b"", 2, "x"), "");
        assert_eq!(excerpt(b"one\ntwo\n", 2, "x"), "one\n  two");
        assert_eq!(excerpt(b"\x1b[1;32mok\x1b[m \x1b[2J", 0, "x"), r"ok \u{1b}[2J");
        let ten = "l\n".repeat(10);
        assert_eq!(excerpt(ten.as_bytes(), 0, "x").lines().count(), 10);
        let eleven = excerpt((ten + "é").as_bytes(), 0, "x");
        assert_eq!(eleven.lines().last(), Some("... 2 of 22 bytes omitted; to get all: x > FILE"));
        assert_eq!(excerpt(&[b'a'; BYTES_MAX], 0, "x"), "a".repeat(BYTES_MAX));
        // A character that does not fit is omitted as a whole.
        let cut = excerpt(("a".repeat(BYTES_MAX - 1) + "é").as_bytes(), 0, "x");
        assert_eq!(cut, "a".repeat(BYTES_MAX - 1) + "\n... 2 of 513 bytes omitted; to get all: x > FILE");
    }

    #[test]
    fn bytes_that_are_not_utf_8_are_escaped() {
        let rest = excerpt(&[0x80; 2 * BYTES_MAX], 0, "x");
        let left = "... 512 of 1024 bytes omitted; to get all: x > FILE";
        assert_eq!(rest, [r"\x80".repeat(BYTES_MAX), left.to_owned()].join("\n"));
        let json = serde_json::json!(BytesField::new("a", Some(&Bytes::from_static(b"\xff\x00"))));
        assert_eq!(json.to_string(), r#"{"a":null,"a_base64":"/wA="}"#);
    }
}
