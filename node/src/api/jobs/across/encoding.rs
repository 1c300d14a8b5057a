//! Encodes requests and replies between nodes. Each is a serialised value wrapped in a single-field Protobuf message.

use bytes::Bytes;
use prost::Message;
use raftdeck_cross_group::{Cause, Kind, PeerError, Unknown};
use serde::{Serialize, de::DeserializeOwned};
use tonic::Status;

use crate::api::call::peer_error::from_status;

pub(super) fn pack(value: &impl Serialize) -> Vec<u8> {
    raftdeck_state_machine::encode(value, 64)
}

pub(super) fn message<T: Message + Default>(bytes: impl bytes::Buf) -> Result<T, Status> {
    T::decode(bytes).map_err(|error| Status::invalid_argument(error.to_string()))
}

/// Unwraps a reply from its Protobuf message, and deserialises it.
pub(super) fn reply<T: DeserializeOwned>(reply: Result<Bytes, Status>) -> Result<T, PeerError> {
    raftdeck_state_machine::decode(&reply.and_then(message::<Bytes>).map_err(from_status)?)
        .map_err(|error| PeerError::new(Cause::Unknown(Unknown::Internal), error.to_string()))
}

/// Returns a request's kind. The first byte is the encoding version, and the second is the kind.
pub(super) fn kind(packed: &[u8]) -> Result<Kind, Status> {
    let kind = packed.get(..2).and_then(|head| raftdeck_state_machine::decode(head).ok());
    kind.ok_or_else(|| Status::unimplemented("this node does not know the request"))
}

/// Deserialises a request, skipping the kind that precedes it.
pub(super) fn request<R: DeserializeOwned>(packed: &[u8]) -> Result<R, Status> {
    let decoded: Result<(Kind, R), _> = raftdeck_state_machine::decode(packed);
    decoded.map(|(_, request)| request).map_err(|error| Status::invalid_argument(error.to_string()))
}
