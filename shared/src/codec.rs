//! The codec of all gRPC services: that of prost, with buffers that start small.
//!
//! By default, tonic allocates 8 KiB for each request and each reply. Most messages are far smaller, and large blocks take the
//! slow path of the allocator.

use std::marker::PhantomData;

use bytes::Buf as _;
use prost::Message;
use tonic::{
    Status,
    codec::{BufferSettings, DecodeBuf},
};
use tonic_prost::ProstEncoder;

use crate::decoding;

const INITIAL_BYTES: usize = 512;

/// A stream collects ready messages up to this size. It is tonic's default.
const COLLECTED_BYTES: usize = 32 << 10;

#[derive(Debug, Default)]
pub(crate) struct Codec<E, D>(PhantomData<(E, D)>);

impl<E: Message + 'static, D: Message + Default + 'static> tonic::codec::Codec for Codec<E, D> {
    type Encode = E;
    type Decode = D;
    type Encoder = ProstEncoder<E>;
    type Decoder = Decoder<D>;

    fn encoder(&mut self) -> ProstEncoder<E> {
        ProstEncoder::new(BufferSettings::new(INITIAL_BYTES, COLLECTED_BYTES))
    }

    fn decoder(&mut self) -> Decoder<D> {
        Decoder(PhantomData)
    }
}

/// Decodes a request only if it is within the limits of [`decoding`].
#[derive(Debug)]
pub(crate) struct Decoder<D>(PhantomData<D>);

impl<D: Message + Default> tonic::codec::Decoder for Decoder<D> {
    type Item = D;
    type Error = Status;

    fn decode(&mut self, buffer: &mut DecodeBuf<'_>) -> Result<Option<D>, Status> {
        if buffer.remaining() <= decoding::UNCHECKED_BYTES_MAX {
            return D::decode(buffer).map(Some).map_err(|error| Status::internal(error.to_string()));
        }
        decoding::decode(buffer.copy_to_bytes(buffer.remaining())).map(Some)
    }

    fn buffer_settings(&self) -> BufferSettings {
        BufferSettings::new(INITIAL_BYTES, COLLECTED_BYTES)
    }
}
