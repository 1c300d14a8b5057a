//! Compresses the records and payloads of jobs in the state database.

use super::{STATE, error::StorageError};

/// The first byte of compressed bytes.
pub(super) const COMPRESSED: u8 = 0xC1;

/// Smaller records save too little for the time that it takes.
const COMPRESSED_FROM_BYTES: usize = 1024;

/// Compresses many bytes, if that saves an eighth of them.
pub(super) fn compress(bytes: &[u8]) -> Option<Vec<u8>> {
    let compressed = (bytes.len() >= COMPRESSED_FROM_BYTES).then(|| lz4_flex::block::compress_prepend_size(bytes))?;
    (compressed.len() < bytes.len() / 8 * 7).then(|| [&[COMPRESSED], &compressed[..]].concat())
}

pub(super) fn decompress(compressed: &[u8]) -> Result<Vec<u8>, StorageError> {
    let corrupt = |why| StorageError::Corrupt(format!("{STATE}: {why}"));
    // No checksum has covered the size in front of a payload yet. A byte stands for at most 255 others.
    let (size, rest) = lz4_flex::block::uncompressed_size(compressed).map_err(corrupt)?;
    lz4_flex::block::decompress(rest, size.min(255 * rest.len())).map_err(corrupt)
}
