//! Compresses payloads and records. A *block* is the original size in four bytes, followed by lz4's block format.

use lz4_flex::block::{self, DecompressError};

/// Smaller inputs are not compressed, because the savings would not be worth the time.
const COMPRESSED_FROM_BYTES: usize = 1024;

/// Compresses the bytes into a block. Returns `None` if the input is small, or if we would save less than an eighth.
pub fn compress(bytes: &[u8]) -> Option<Vec<u8>> {
    if bytes.len() < COMPRESSED_FROM_BYTES {
        return None;
    }
    let block = block::compress_prepend_size(bytes);
    (block.len() < bytes.len() / 8 * 7).then_some(block)
}

/// Decompresses a block into the original bytes.
pub fn decompress(block: &[u8]) -> Result<Vec<u8>, DecompressError> {
    // The size may not have been verified by a checksum yet, so cap the allocation. lz4 expands a byte to at most 255.
    let (size, rest) = block::uncompressed_size(block)?;
    block::decompress(rest, size.min(255 * rest.len()))
}

/// Returns the uncompressed size of a block, without decompressing it.
pub(crate) fn original_bytes(block: &[u8]) -> Result<usize, DecompressError> {
    block::uncompressed_size(block).map(|(size, _)| size)
}
