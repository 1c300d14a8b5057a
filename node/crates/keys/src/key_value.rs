//! A key with its value.

use std::fmt;

use bytes::Bytes;
use raftdeck_state_machine::{Key, KeyKind, TableKey};
use raftdeck_types::keys::lock_limit;
use serde::{Deserialize, Deserializer, Serialize, Serializer, de::Error as _};

use crate::limits::PINNED_VALUE_BYTES_MAX;

/// One version of a key: its state after one change.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct KeyValue {
    pub key: Bytes,
    /// Empty if the value is absent (evicted from memory).
    pub value: Bytes,
    /// The size of the value if it is absent and must be [looked up](crate::Keys::stored_as), otherwise 0.
    pub absent_bytes: u32,
    /// The revision that created the key.
    pub created: i64,
    /// The revision of this change.
    pub modified: i64,
    /// The number of changes since the key was created, starting at 1. For a deletion this is 0, as is `created`, and
    /// the value is empty.
    pub version: i64,
    /// The lease that the key is attached to. The key is deleted when the lease ends.
    pub lease: LeaseId,
}

impl KeyValue {
    /// Creates the change that deletes a key.
    pub(crate) fn deletion(key: Bytes, revision: i64) -> Self {
        Self { key, modified: revision, ..Self::default() }
    }

    pub fn is_deleted(&self) -> bool {
        self.version == 0
    }

    pub fn is_absent(&self) -> bool {
        self.absent_bytes > 0
    }

    /// Returns the size of the value, even if it is absent.
    pub fn value_bytes(&self) -> usize {
        self.value.len() + self.absent_bytes as usize
    }

    /// Returns the value for use in a replicated decision. Panics if it has not been loaded.
    pub(crate) fn loaded_value(&self) -> &Bytes {
        assert!(!self.is_absent(), "the value of revision {} was not read before it was needed", self.modified);
        &self.value
    }

    /// Returns whether the value may be evicted. Short values always stay in memory. So do the values of a lock with
    /// several holders, because checking a fencing token reads the maximum number of holders from them.
    pub(crate) fn is_evictable(&self) -> bool {
        self.value.len() > PINNED_VALUE_BYTES_MAX && lock_limit(&self.value) == 1
    }

    /// Evicts the value if it may be evicted, keeping only its size.
    pub(crate) fn evict_value(&mut self) {
        if self.is_evictable() {
            self.absent_bytes = u32::try_from(self.value.len()).expect("a value fits into a log entry");
            self.value = Bytes::new();
        }
    }

    /// Returns the key with its value evicted, if it may be evicted.
    pub(crate) fn without_value(mut self) -> Self {
        self.evict_value();
        self
    }

    /// Returns how much this change counts towards the store's size: roughly its memory, including the value.
    pub(crate) fn bytes(&self) -> u64 {
        /// The overhead per change, including its entries in the history and the state database.
        const RECORD_BYTES: u64 = 300;
        (self.key.len() + self.value_bytes()) as u64 + RECORD_BYTES
    }
}

/// An absent value is encoded as its size, and flagged by a negative version. Other keys keep the original encoding.
impl Serialize for KeyValue {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let Self { key, value, absent_bytes, created, modified, version, lease } = self;
        match absent_bytes {
            0 => (key, value, created, modified, version, lease).serialize(serializer),
            _ => (key, &absent_bytes.to_le_bytes()[..], created, modified, -version, lease).serialize(serializer),
        }
    }
}

impl<'de> Deserialize<'de> for KeyValue {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let (key, value, created, modified, version, lease) = Deserialize::deserialize(deserializer)?;
        let read = Self { key, value, absent_bytes: 0, created, modified, version, lease };
        if version >= 0 {
            return Ok(read);
        }
        let absent_bytes = read.value[..].try_into().map(u32::from_le_bytes).map_err(D::Error::custom)?;
        Ok(Self { value: Bytes::new(), absent_bytes, version: version.saturating_neg(), ..read })
    }
}

/// A lease id, chosen by the client. 0 means no lease.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct LeaseId(pub i64);

impl LeaseId {
    pub const NONE: Self = Self(0);
}

impl TableKey for LeaseId {
    const KIND: KeyKind = KeyKind::Number;

    fn to_key(&self) -> Key {
        Key::Number(self.0.cast_unsigned())
    }

    fn from_key(key: Key) -> Option<Self> {
        u64::from_key(key).map(|number| Self(number.cast_signed()))
    }
}

/// Formats the id in hex, as etcd's tools do.
impl fmt::Display for LeaseId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}
