//! The binary encoding of values: a one-byte format version, followed by postcard.
//!
//! Log entries and table rows outlive the release that wrote them. The version lets a release report data that it does
//! not understand, instead of misreading it.

use std::{convert::Infallible, fmt, marker::PhantomData};

use postcard::ser_flavors::Flavor;
use serde::{
    Deserialize, Deserializer, Serialize,
    de::{DeserializeOwned, SeqAccess, Visitor},
};
use xxhash_rust::xxh3::{Xxh3Default, xxh3_64};

/// The version of all values except commands, which have versions of their own.
const FORMAT_VERSION: u8 = 1;

/// Why bytes cannot be decoded.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DecodeError {
    #[error("nothing to decode: 0 bytes")]
    Empty,
    /// The bytes were written by a release with a different format.
    #[error("format version {found} is unknown, this release reads versions up to {known}")]
    UnknownVersion { found: u8, known: u8 },
    #[error("malformed: {0}")]
    Malformed(String),
    /// Bytes are left over after the value.
    #[error("{0} unexpected bytes after the value")]
    Trailing(usize),
    /// The value can be decoded, but differs from what was written.
    #[error("{0}")]
    Altered(String),
}

/// Encodes a value. `size_hint_bytes` is its expected size.
pub fn encode(value: &impl Serialize, size_hint_bytes: usize) -> Vec<u8> {
    encode_with_capacity(FORMAT_VERSION, value, size_hint_bytes)
}

/// Encodes a value with the given version. The result is long-lived, so it is allocated without spare capacity.
pub(crate) fn encode_as(version: u8, value: &impl Serialize) -> Vec<u8> {
    encode_with_capacity(version, value, record_bytes(value))
}

fn encode_with_capacity(version: u8, value: &impl Serialize, capacity: usize) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(1 + capacity);
    bytes.push(version);
    postcard::to_extend(value, &mut bytes).expect("plain values always have an encoding");
    bytes
}

/// Decodes a value that [`encode`] wrote.
pub fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, DecodeError> {
    match version(bytes)? {
        (FORMAT_VERSION, body) => decode_body(body),
        (found, _) => Err(DecodeError::UnknownVersion { found, known: FORMAT_VERSION }),
    }
}

/// Splits the bytes into the version and the body.
pub(crate) fn version(bytes: &[u8]) -> Result<(u8, &[u8]), DecodeError> {
    bytes.split_first().map(|(&version, body)| (version, body)).ok_or(DecodeError::Empty)
}

/// Decodes a record that [`encode_record`] wrote.
pub fn decode_record<T: DeserializeOwned>(record: &[u8]) -> Result<T, DecodeError> {
    decode_body(record)
}

pub(crate) fn decode_body<T: DeserializeOwned>(body: &[u8]) -> Result<T, DecodeError> {
    let (value, rest) = postcard::take_from_bytes(body).map_err(|error| DecodeError::Malformed(error.to_string()))?;
    if rest.is_empty() { Ok(value) } else { Err(DecodeError::Trailing(rest.len())) }
}

/// Decodes a field at the end of a record, for `deserialize_with`. If no byte is left, the field is absent and has its
/// default value.
///
/// # Errors
/// Bytes are left, but they are not a whole value.
pub fn default_if_absent<'de, D: Deserializer<'de>, T: Deserialize<'de> + Default>(
    deserializer: D,
) -> Result<T, D::Error> {
    deserializer.deserialize_tuple(1, LastField(PhantomData))
}

struct LastField<T>(PhantomData<T>);

impl<'de, T: Deserialize<'de> + Default> Visitor<'de> for LastField<T> {
    type Value = T;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a field, or the end of the record")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut field: A) -> Result<T, A::Error> {
        // Postcard gives no size for a sequence that has more elements than there are bytes left.
        if field.size_hint().is_none() {
            return Ok(T::default());
        }
        Ok(field.next_element()?.expect("the tuple has one element"))
    }
}

/// The size of the stack buffer that we try to encode into first, to avoid growing a buffer on the heap. A value that
/// does not fit is encoded again without this buffer.
const SCRATCH_BYTES: usize = 1024;

/// Returns a value's *digest*: a hash of its encoding, which is the same on every platform.
pub fn digest(value: &impl Serialize) -> u64 {
    let mut bytes = [0; SCRATCH_BYTES];
    bytes[0] = FORMAT_VERSION;
    match postcard::to_slice(value, &mut bytes[1..]).map(|written| written.len()) {
        Ok(length) => xxh3_64(&bytes[..=length]),
        Err(_) => postcard::serialize_with_flavor(&(FORMAT_VERSION, value), Hashing(Xxh3Default::new()))
            .expect("plain values always have an encoding"),
    }
}

/// Hashes an encoding as it is produced, without buffering it.
struct Hashing(Xxh3Default);

impl Flavor for Hashing {
    type Output = u64;
    type PushError = Infallible;
    type FinalizeError = Infallible;

    fn try_push(&mut self, byte: u8) -> Result<(), Infallible> {
        self.try_extend(&[byte])
    }

    fn try_extend(&mut self, bytes: &[u8]) -> Result<(), Infallible> {
        self.0.update(bytes);
        Ok(())
    }

    fn finalize(self) -> Result<u64, Infallible> {
        Ok(self.0.digest())
    }
}

/// Encodes the record of a table row, without a version: the table implies it.
pub fn encode_record(value: &impl Serialize) -> Vec<u8> {
    let mut bytes = [0; SCRATCH_BYTES];
    match postcard::to_slice(value, &mut bytes) {
        Ok(written) => written.to_vec(),
        Err(_) => postcard::to_vec(value).expect("plain values always have an encoding"),
    }
}

/// Returns the length that [`encode_record`] would produce.
pub(crate) fn record_bytes(value: &impl Serialize) -> usize {
    postcard::serialized_size(value).expect("plain values always have an encoding")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Debug, PartialEq, Deserialize)]
    struct Row(u8, #[serde(deserialize_with = "default_if_absent")] Option<String>);

    #[test]
    fn a_last_field_is_absent_only_if_none_of_its_bytes_is_there() {
        let whole = encode_record(&(7_u8, Some("name")));
        assert_eq!(decode_record(&whole), Ok(Row(7, Some("name".into()))));
        assert_eq!(decode_record(&whole[..1]), Ok(Row(7, None)));
        for length in 2..whole.len() {
            assert!(matches!(decode_record::<Row>(&whole[..length]), Err(DecodeError::Malformed(_))), "{length}");
        }
        let no_option = [7, 2];
        assert!(matches!(decode_record::<Row>(&no_option), Err(DecodeError::Malformed(_))));
    }

    #[test]
    fn a_digest_is_the_hash_of_the_encoding_at_every_size() {
        for bytes in (SCRATCH_BYTES - 20..SCRATCH_BYTES + 20).chain([0, 5_000, 100_000]) {
            let value = (7_u64, "x".repeat(bytes), Some(300_u32));
            assert_eq!(digest(&value), xxh3_64(&encode(&value, 0)), "{bytes} bytes");
        }
    }
}
