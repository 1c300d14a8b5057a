//! The observation fields from release 0.1.0.
//!
//! On the wire they are fields of `Observation`. In memory they are boxed, because consoles keep thousands of
//! observations and never request these fields.

use bytes::{Buf, BufMut};
use prost::{
    DecodeError, Message as _,
    encoding::{DecodeContext, WireType},
};

use crate::wire::{FaultEffect, ObservationKind, Role};

/// See `Observation` in `proto/observe.proto`.
#[derive(Clone, PartialEq, Eq, Hash, prost::Message)]
pub struct Fields {
    #[prost(enumeration = "ObservationKind", tag = "8")]
    pub kind: i32,
    #[prost(uint64, tag = "9")]
    pub peer: u64,
    #[prost(uint64, tag = "11")]
    pub index: u64,
    #[prost(uint64, tag = "12")]
    pub last_index: u64,
    #[prost(enumeration = "Role", tag = "13")]
    pub role: i32,
    #[prost(bool, tag = "14")]
    pub granted: bool,
    #[prost(bool, tag = "15")]
    pub pre: bool,
    #[prost(uint64, tag = "16")]
    pub job_id: u64,
    #[prost(uint64, tag = "17")]
    pub fault: u64,
    #[prost(string, tag = "18")]
    pub cause: String,
    #[prost(message, optional, tag = "19")]
    pub effect: Option<FaultEffect>,
}

/// Encodes the legacy fields inline in the enclosing message, by providing the methods that prost calls on a `oneof`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Legacy(pub Box<Fields>);

impl Legacy {
    pub(crate) fn encode(&self, buffer: &mut impl BufMut) {
        self.0.encode_raw(buffer);
    }

    pub(crate) fn encoded_len(&self) -> usize {
        self.0.encoded_len()
    }

    pub(crate) fn merge(
        legacy: &mut Option<Legacy>,
        tag: u32,
        wire_type: WireType,
        buffer: &mut impl Buf,
        context: DecodeContext,
    ) -> Result<(), DecodeError> {
        legacy.get_or_insert_default().0.merge_field(tag, wire_type, buffer, context)
    }
}
