//! A job's input. A payload is compressed once, and stays compressed until someone reads it.
//!
//! Invariant: compression does not affect anything that replicas agree on or that users see. Size, digest, equality and
//! serialization all use the submitted bytes. Only the log (`codec.rs`) and the state database access the compressed
//! form.

use std::sync::Arc;

use bytes::Bytes;
use serde::{Deserialize, Deserializer, Serialize, Serializer, de::Error as _};
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use crate::compression;

#[derive(Clone, Debug)]
pub enum Payload {
    Plain(Bytes),
    Compressed(Arc<CompressedPayload>),
}

/// Decompression cannot fail, because we either compressed the payload here or verified its checksum when decoding.
#[derive(Debug)]
pub struct CompressedPayload {
    /// The digest of the submitted bytes.
    digest: u64,
    block: Box<[u8]>,
}

impl Payload {
    /// Compresses the payload, if that is worthwhile.
    #[must_use]
    pub fn compressed(&self) -> Payload {
        if let Payload::Plain(bytes) = self
            && let Some(block) = compression::compress(bytes)
        {
            // Copy the block to shed the spare capacity that the compressor allocated.
            return Payload::Compressed(Arc::new(CompressedPayload { digest: self.digest(), block: block[..].into() }));
        }
        self.clone()
    }

    pub fn is_compressed(&self) -> bool {
        matches!(self, Payload::Compressed(_))
    }

    /// Returns the submitted bytes. Each call decompresses them again.
    pub fn to_bytes(&self) -> Bytes {
        match self {
            Payload::Plain(bytes) => bytes.clone(),
            Payload::Compressed(compressed) => {
                compression::decompress(&compressed.block).expect("a node has compressed it").into()
            }
        }
    }

    /// Returns the bytes as they are held in memory, which may be compressed.
    pub fn stored(&self) -> &[u8] {
        match self {
            Payload::Plain(bytes) => bytes,
            Payload::Compressed(compressed) => &compressed.block,
        }
    }

    /// Returns the uncompressed size. All limits apply to this size.
    pub fn len(&self) -> usize {
        match self {
            Payload::Plain(bytes) => bytes.len(),
            Payload::Compressed(compressed) => {
                compression::original_bytes(&compressed.block).expect("a node has compressed it")
            }
        }
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    pub fn digest(&self) -> u64 {
        match self {
            Payload::Plain(bytes) => xxh3_64(bytes),
            Payload::Compressed(compressed) => compressed.digest,
        }
    }
}

impl Default for Payload {
    fn default() -> Self {
        Payload::Plain(Bytes::new())
    }
}

impl<T: Into<Bytes>> From<T> for Payload {
    fn from(bytes: T) -> Self {
        Payload::Plain(bytes.into())
    }
}

impl PartialEq for Payload {
    fn eq(&self, other: &Self) -> bool {
        self.to_bytes() == other.to_bytes()
    }
}

impl Eq for Payload {}

impl Serialize for Payload {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self {
            Payload::Plain(bytes) => serializer.serialize_bytes(bytes),
            Payload::Compressed(_) => serializer.serialize_bytes(&self.to_bytes()),
        }
    }
}

impl<'de> Deserialize<'de> for Payload {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Bytes::deserialize(deserializer).map(Payload::Plain)
    }
}

/// The log encoding of a [`CompressedPayload`]. The checksum lets a follower verify it without decompressing.
#[derive(Serialize, Deserialize)]
struct Logged<'a> {
    digest: [u8; 8],
    checksum: [u8; 8],
    #[serde(serialize_with = "serialize_bytes")]
    block: &'a [u8],
}

fn serialize_bytes<S: Serializer>(bytes: &[u8], serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_bytes(bytes)
}

impl CompressedPayload {
    fn checksum(&self) -> [u8; 8] {
        xxh3_64_with_seed(&self.block, self.digest).to_le_bytes()
    }
}

impl Serialize for CompressedPayload {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        Logged { digest: self.digest.to_le_bytes(), checksum: self.checksum(), block: &self.block }
            .serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for CompressedPayload {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let logged = Logged::deserialize(deserializer)?;
        let payload = CompressedPayload { digest: u64::from_le_bytes(logged.digest), block: logged.block.into() };
        if payload.checksum() != logged.checksum {
            return Err(D::Error::custom("a compressed payload does not match its checksum"));
        }
        Ok(payload)
    }
}
