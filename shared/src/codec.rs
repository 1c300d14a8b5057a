//! The codec of all gRPC services: that of prost, with buffers that start small.
//!
//! By default, tonic allocates 8 KiB for each request and each reply. Most messages are far smaller, and large blocks take the
//! slow path of the allocator.

use std::marker::PhantomData;

use prost::Message;
use tonic::codec::BufferSettings;
use tonic_prost::{ProstDecoder, ProstEncoder};

const INITIAL_BYTES: usize = 512;

/// A stream collects ready messages up to this size. It is tonic's default.
const COLLECTED_BYTES: usize = 32 << 10;

#[derive(Debug, Default)]
pub(crate) struct Codec<E, D>(PhantomData<(E, D)>);

impl<E: Message + 'static, D: Message + Default + 'static> tonic::codec::Codec for Codec<E, D> {
    type Encode = E;
    type Decode = D;
    type Encoder = ProstEncoder<E>;
    type Decoder = ProstDecoder<D>;

    fn encoder(&mut self) -> ProstEncoder<E> {
        ProstEncoder::new(BufferSettings::new(INITIAL_BYTES, COLLECTED_BYTES))
    }

    fn decoder(&mut self) -> ProstDecoder<D> {
        ProstDecoder::new(BufferSettings::new(INITIAL_BYTES, COLLECTED_BYTES))
    }
}
