//! Measures an encoded request, and decodes it if it is within the limits.

use std::any::type_name;

use bytes::Bytes;
use prost::{
    DecodeError, Message,
    encoding::{self, DecodeContext, WireType},
};
use tonic::Status;

use super::{
    check_list,
    schema::{Content, FIELD_BYTES, SCHEMA, Shape},
};
use crate::{calls::failure, wire};

/// Maximum memory for a decoded request, not counting strings and payloads. The largest valid bulk needs a third of it.
const DECODED_BYTES_MAX: usize = 32 << 20;

/// A peer's message gets an extra allowance of this many times its encoded size. That is enough even for a batch of the
/// smallest log entries, which a follower must accept or it would never catch up.
const PEER_FACTOR: usize = 16;

/// Maximum nesting depth of messages, the same as in prost.
const DEPTH_MAX: usize = 100;

/// The field numbers of `calls` and `refused`, which are the same in both kinds of frame.
const CALLS_FIELD: u32 = 1;
const REFUSED_FIELD: u32 = 70;

/// A `Call` without its request.
#[derive(Message)]
struct CallNumber {
    #[prost(uint64, tag = "1")]
    number: u64,
}

/// Decodes a message, after checking that the result will not take too much memory.
pub(crate) fn decode<T: Message + Default>(encoded: Bytes) -> Result<T, Status> {
    T::decode(within_limits(type_name::<T>(), encoded)?).map_err(malformed)
}

/// Checks a message of the named generated type, and returns the bytes that are safe to decode.
fn within_limits(type_name: &str, mut encoded: Bytes) -> Result<Bytes, Status> {
    if let Some(shape) = SCHEMA.request(type_name) {
        let extra_bytes = if shape.name == "PeerFrame" { PEER_FACTOR * encoded.len() } else { 0 };
        match check(shape, &encoded, DECODED_BYTES_MAX + extra_bytes) {
            Err(_) if matches!(&*shape.name, "CallFrame" | "ForwardFrame") => {
                encoded = without_large_calls(shape, &encoded)?.into();
                // The remaining calls are within the limit, but we still need to bound the other fields.
                check(shape, &encoded, 2 * DECODED_BYTES_MAX)?;
            }
            checked => drop(checked?),
        }
    }
    Ok(encoded)
}

/// Replaces oversized calls with refusals, so that they do not take down the other calls on the stream.
fn without_large_calls(frame: &Shape, mut encoded: &[u8]) -> Result<Vec<u8>, Status> {
    check_list("calls", count_calls(encoded)?).map_err(|invalid| Status::invalid_argument(invalid.to_string()))?;
    let mut kept = Vec::new();
    let mut left_bytes = DECODED_BYTES_MAX;
    while !encoded.is_empty() {
        let field = next_field(&mut encoded)?;
        // Keep each call that still fits into the frame's memory budget. Other fields are always kept.
        let checked = if field.number == CALLS_FIELD { check(frame, field.raw, DECODED_BYTES_MAX) } else { Ok(0) };
        let refusal = match checked {
            Ok(bytes) if bytes <= left_bytes => {
                left_bytes -= bytes;
                kept.extend_from_slice(field.raw);
                continue;
            }
            Ok(_) => Status::resource_exhausted(format!(
                "the calls of one frame take more than {DECODED_BYTES_MAX} bytes of memory, the limit; send this one again"
            )),
            Err(status) => status,
        };
        let call = CallNumber::decode(field.value).map_err(malformed)?;
        let outcome = Some(wire::answer::Outcome::Failure(failure(&refusal)));
        // Keep an empty call in its position, because forwarded calls are matched to their origins by index.
        encoding::message::encode(CALLS_FIELD, &call, &mut kept);
        encoding::message::encode(REFUSED_FIELD, &wire::Answer { number: call.number, outcome }, &mut kept);
    }
    Ok(kept)
}

fn count_calls(mut frame: &[u8]) -> Result<usize, Status> {
    let mut calls = 0;
    while !frame.is_empty() {
        calls += usize::from(next_field(&mut frame)?.number == CALLS_FIELD);
    }
    Ok(calls)
}

/// Returns the memory that a message would take when decoded, or an error if that exceeds `bytes_max`.
fn check(shape: &Shape, encoded: &[u8], bytes_max: usize) -> Result<usize, Status> {
    let bytes = measure(shape, encoded, 0, &mut Vec::new())?;
    if bytes <= bytes_max {
        return Ok(bytes);
    }
    Err(Status::invalid_argument(match &*shape.name {
        // etcd clients recognise this error by its text.
        "TxnRequest" => "etcdserver: too many operations in txn request".to_owned(),
        _ => format!("the lists of the request take {bytes} bytes of memory, the limit is {bytes_max}"),
    }))
}

/// Estimates a message's decoded size and checks its list lengths. `counts` is a stack of the item counts per field of
/// the enclosing messages, which saves an allocation per message.
fn measure(shape: &Shape, mut encoded: &[u8], depth: usize, counts: &mut Vec<usize>) -> Result<usize, Status> {
    if depth > DEPTH_MAX {
        return Err(Status::invalid_argument(format!("the request has more than {DEPTH_MAX} levels, the limit")));
    }
    let mut bytes = shape.bytes;
    if shape.fields.is_empty() || encoded.is_empty() {
        return Ok(bytes);
    }
    let first = counts.len();
    counts.resize(first + shape.fields.len(), 0);
    while !encoded.is_empty() {
        let Encoded { number, value, .. } = next_field(&mut encoded)?;
        let Some(index) = shape.fields.iter().position(|field| field.number == number) else { continue };
        let (items, item_bytes) = match shape.fields[index].content {
            Content::Message(inner) => (1, measure(&SCHEMA.messages[inner], value, depth + 1, counts)?),
            Content::Texts => (1, FIELD_BYTES),
            // Count the varints. Each ends with a byte whose highest bit is clear.
            Content::Numbers => (value.iter().filter(|byte| **byte < 0x80).count(), size_of::<u64>()),
        };
        counts[first + index] += items;
        bytes += items * item_bytes;
    }
    for (field, items) in shape.fields.iter().zip(counts.drain(first..)) {
        check_list(&field.name, items).map_err(|invalid| Status::invalid_argument(invalid.to_string()))?;
    }
    Ok(bytes)
}

/// A field on the wire.
struct Encoded<'a> {
    number: u32,
    /// The whole field, including its number and length.
    raw: &'a [u8],
    value: &'a [u8],
}

/// Splits the next field off an encoded message, without decoding its value.
fn next_field<'a>(rest: &mut &'a [u8]) -> Result<Encoded<'a>, Status> {
    let from_key = *rest;
    let (number, wire_type) = encoding::decode_key(rest).map_err(malformed)?;
    let from_value = *rest;
    encoding::skip_field(wire_type, number, rest, DecodeContext::default()).map_err(malformed)?;
    let mut value = &from_value[..from_value.len() - rest.len()];
    // Strip the length prefix from the value.
    if wire_type == WireType::LengthDelimited {
        encoding::decode_varint(&mut value).map_err(malformed)?;
    }
    Ok(Encoded { number, raw: &from_key[..from_key.len() - rest.len()], value })
}

#[allow(clippy::needless_pass_by_value, reason = "it is an argument of map_err")]
pub(crate) fn malformed(error: DecodeError) -> Status {
    Status::internal(error.to_string())
}
