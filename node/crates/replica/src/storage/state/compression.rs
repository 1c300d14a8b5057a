//! Compressed records and payloads in the state database.

use crate::storage::{STATE, error::StorageError};

/// The first byte of compressed bytes. A block of [`raftdeck_jobs::compression`] follows.
pub(crate) const COMPRESSED: u8 = 0xC1;

/// Compresses bytes and prefixes them with [`COMPRESSED`]. Returns `None` if they are not worth compressing.
pub(crate) fn compress(bytes: &[u8]) -> Option<Vec<u8>> {
    raftdeck_jobs::compression::compress(bytes).map(|block| [&[COMPRESSED], &block[..]].concat())
}

/// Decompresses a block. The caller must have removed the [`COMPRESSED`] prefix.
pub(crate) fn decompress(block: &[u8]) -> Result<Vec<u8>, StorageError> {
    raftdeck_jobs::compression::decompress(block).map_err(|why| StorageError::Corrupt(format!("{STATE}: {why}")))
}
