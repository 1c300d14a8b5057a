//! The file format of bbolt, etcd's database.
//!
//! The file is a sequence of pages: two copies of the metadata, a list of free pages, and B+ trees. Each bucket is a
//! tree, and one more tree maps bucket names to their roots. All numbers are little-endian.

pub(crate) mod read;
pub(crate) mod write;

/// The size of a page header, which is also the size of an element header.
const HEADER_BYTES: usize = 16;

const MAGIC: u32 = 0xED0C_DAED;
const VERSION: u32 = 2;

// The kinds of pages.
const BRANCH: u16 = 0x01;
const LEAF: u16 = 0x02;
const META: u16 = 0x04;
const FREELIST: u16 = 0x10;

/// Computes the 64-bit FNV-1a hash, which bbolt uses as the checksum of its metadata.
fn fnv1a(bytes: &[u8]) -> u64 {
    bytes.iter().fold(0xcbf2_9ce4_8422_2325, |hash, byte| (hash ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3))
}
