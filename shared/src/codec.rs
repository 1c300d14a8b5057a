//! The codec for all gRPC streams: prost's codec, but with small initial buffers.
//!
//! By default, tonic allocates 8 KiB for each request and reply. Most messages are far smaller, and large blocks take
//! the allocator's slow path.

use std::marker::PhantomData;

use bytes::{Buf as _, Bytes};
use prost::Message;
use tonic::{
    Status,
    codec::{BufferSettings, DecodeBuf},
};
use tonic_prost::ProstEncoder;

use crate::decoding;

const INITIAL_BYTES: usize = 512;

/// A stream batches ready messages up to this size. This is tonic's default.
const COLLECTED_BYTES: usize = 32 << 10;

pub(crate) fn buffer_settings() -> BufferSettings {
    BufferSettings::new(INITIAL_BYTES, COLLECTED_BYTES)
}

#[derive(Debug, Default)]
pub(crate) struct Codec<E, D>(PhantomData<(E, D)>);

impl<E: Message + 'static, D: Message + Default + 'static> tonic::codec::Codec for Codec<E, D> {
    type Encode = E;
    type Decode = D;
    type Encoder = ProstEncoder<E>;
    type Decoder = Decoder<D>;

    fn encoder(&mut self) -> ProstEncoder<E> {
        ProstEncoder::new(buffer_settings())
    }

    fn decoder(&mut self) -> Decoder<D> {
        Decoder(PhantomData)
    }
}

/// Decodes a request only if it is within the limits of [`decoding`].
pub(crate) fn decode<D: Message + Default>(encoded: Bytes) -> Result<D, Status> {
    if encoded.len() > decoding::UNCHECKED_BYTES_MAX {
        return decoding::decode(encoded);
    }
    D::decode(encoded).map_err(decoding::malformed)
}

#[derive(Debug)]
pub(crate) struct Decoder<D>(PhantomData<D>);

impl<D: Message + Default> tonic::codec::Decoder for Decoder<D> {
    type Item = D;
    type Error = Status;

    fn decode(&mut self, buffer: &mut DecodeBuf<'_>) -> Result<Option<D>, Status> {
        decode(buffer.copy_to_bytes(buffer.remaining())).map(Some)
    }

    fn buffer_settings(&self) -> BufferSettings {
        buffer_settings()
    }
}
