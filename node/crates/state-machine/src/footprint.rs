//! The memory that the state takes. Each table and index reports its own, and a struct adds up all of its fields.
//!
//! Sizes follow from lengths and never from capacities, because a clone must count the same as its original.

use std::collections::{BTreeMap, BTreeSet};

use compact_str::CompactString;
use raftdeck_types::JobId;

/// A value that knows its memory.
pub trait Footprint {
    /// The bytes that it has allocated. The leader asks for each request, so this must not visit the rows of a table.
    fn heap_bytes(&self) -> u64;
}

/// Implements [`Footprint`] for a struct as the sum of its fields. It does not compile unless every field is listed, and
/// only a field that is `Copy` can be listed as `fixed`. With `flat:`, it is for types that allocate nothing.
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

/// The entries of a node in the B-trees of the standard library.
const NODE_ENTRIES: u64 = 11;
const NODE_HEADER_BYTES: u64 = 24;

/// Nodes are filled to 55 % by keys that come in order, and to about 68 % by random ones.
const FILLED_PERCENT: u64 = 60;

/// The nodes of a B-tree with `len` entries of type `T`.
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

/// For short lists only: it visits each item.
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

crate::footprint!(flat: (), u32, u64, usize, JobId);
