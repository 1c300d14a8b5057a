//! Memory accounting for the replicated state. Tables and indexes report their own usage, and structs sum their fields.
//!
//! We compute sizes from lengths rather than capacities, because a clone must report the same size as its original.

use std::collections::{BTreeMap, BTreeSet};

use compact_str::CompactString;
use raftdeck_types::{ForwardTime, JobId, LogTime, Millis, SteadyTime};

/// A value that can report its heap usage.
pub trait Footprint {
    /// Returns the bytes allocated on the heap. The leader calls this for every request, so it must not scan a table.
    fn heap_bytes(&self) -> u64;
}

/// Implements [`Footprint`] for a struct as the sum of its fields. Every field must be listed, or the code does not
/// compile. Fields listed under `fixed` count as zero, and must be `Copy`. Use `flat:` for types that never allocate.
#[macro_export]
macro_rules! footprint {
    (flat: $($name:ty),+) => {$(
        impl $crate::Footprint for $name {
            fn heap_bytes(&self) -> u64 {
                const { assert!(!std::mem::needs_drop::<Self>()) };
                0
            }
        }
    )+};
    ($name:ident { $($field:ident),+ $(,)? } $(, fixed { $($fixed:ident),+ $(,)? })?) => {
        impl $crate::Footprint for $name {
            fn heap_bytes(&self) -> u64 {
                let Self { $($field,)+ $($($fixed,)+)? } = self;
                $($(let _copy = *$fixed;)+)?
                0 $(+ $crate::Footprint::heap_bytes($field))+
            }
        }
    };
}

/// The capacity of a node in the standard library's B-trees.
const NODE_ENTRIES: u64 = 11;
const NODE_HEADER_BYTES: u64 = 24;

/// The assumed fill of a node. Sequential keys fill nodes to 55 %, and random keys to about 68 %.
const FILLED_PERCENT: u64 = 60;

/// Estimates the size of the nodes of a B-tree with `len` entries of type `T`.
pub fn tree_bytes<T>(len: usize) -> u64 {
    let node_bytes = NODE_HEADER_BYTES + NODE_ENTRIES * size_of::<T>() as u64;
    match len as u64 {
        0 => 0,
        1..=NODE_ENTRIES => node_bytes,
        len => len * node_bytes * 100 / (NODE_ENTRIES * FILLED_PERCENT),
    }
}

impl Footprint for CompactString {
    fn heap_bytes(&self) -> u64 {
        // A short string is stored inline. For a longer one, we assume that the allocator rounds up to 16 bytes.
        if self.len() <= size_of::<Self>() { 0 } else { self.len().next_multiple_of(16) as u64 }
    }
}

impl<T: Copy> Footprint for BTreeSet<T> {
    fn heap_bytes(&self) -> u64 {
        tree_bytes::<T>(self.len())
    }
}

impl<K: Copy, V: Copy> Footprint for BTreeMap<K, V> {
    fn heap_bytes(&self) -> u64 {
        tree_bytes::<(K, V)>(self.len())
    }
}

/// Use this only for short lists, because it visits every item.
impl<T: Footprint> Footprint for Vec<T> {
    fn heap_bytes(&self) -> u64 {
        self.iter().map(|item| size_of::<T>() as u64 + item.heap_bytes()).sum()
    }
}

impl<T: Footprint> Footprint for Box<T> {
    fn heap_bytes(&self) -> u64 {
        size_of::<T>() as u64 + T::heap_bytes(self)
    }
}

impl<T: Footprint> Footprint for std::sync::Arc<T> {
    fn heap_bytes(&self) -> u64 {
        // The allocation also holds the two reference counts.
        size_of::<([usize; 2], T)>() as u64 + T::heap_bytes(self)
    }
}

impl<T: Footprint> Footprint for Option<T> {
    fn heap_bytes(&self) -> u64 {
        self.as_ref().map_or(0, T::heap_bytes)
    }
}

impl<A: Footprint, B: Footprint> Footprint for (A, B) {
    fn heap_bytes(&self) -> u64 {
        self.0.heap_bytes() + self.1.heap_bytes()
    }
}

impl<A: Footprint, B: Footprint, C: Footprint> Footprint for (A, B, C) {
    fn heap_bytes(&self) -> u64 {
        self.0.heap_bytes() + self.1.heap_bytes() + self.2.heap_bytes()
    }
}

crate::footprint!(flat: (), u32, u64, usize, JobId, Millis, LogTime, SteadyTime, ForwardTime);
