//! Compresses payloads and records. A *block* is the original size in four bytes, followed by lz4's block format.

use lz4_flex::block::{self, DecompressError};

/// Fewer bytes save too little for the time that it takes.
const COMPRESSED_FROM_BYTES: usize = 1024;

/// Returns a block, if there are many bytes and it saves an eighth of them.
pub fn compress(bytes: &[u8]) -> Option<Vec<u8>> {
    if bytes.len() < COMPRESSED_FROM_BYTES {
        return None;
    }
    let block = block::compress_prepend_size(bytes);
    (block.len() < bytes.len() / 8 * 7).then_some(block)
}

pub fn decompress(block: &[u8]) -> Result<Vec<u8>, DecompressError> {
    // No checksum may have covered the size yet. A byte stands for at most 255 others.
    let (size, rest) = block::uncompressed_size(block)?;
    block::decompress(rest, size.min(255 * rest.len()))
}

pub(crate) fn original_bytes(block: &[u8]) -> Result<usize, DecompressError> {
    block::uncompressed_size(block).map(|(size, _)| size)
}
