//! A key with its value.

use std::fmt;

use bytes::Bytes;
use raftdeck_state_machine::{Key, KeyKind, TableKey};
use raftdeck_types::keys::lock_limit;
use serde::{Deserialize, Deserializer, Serialize, Serializer, de::Error as _};

use crate::limits::KEPT_VALUE_BYTES_MAX;

/// A key as one of its changes left it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct KeyValue {
    pub key: Bytes,
    /// Empty if it is absent.
    pub value: Bytes,
    /// The size of a value that must be [looked up](crate::Keys::stored_as); else 0.
    pub absent_bytes: u32,
    /// The revision that created the key.
    pub created: i64,
    /// The revision of this change.
    pub modified: i64,
    /// Counts the changes since the key was created, from 1. 0 if this change deleted the key; it then has no value, and no
    /// revision that created it.
    pub version: i64,
    /// The lease with which the key ends.
    pub lease: LeaseId,
}

impl KeyValue {
    /// The change that deletes a key.
    pub(crate) fn deletion(key: Bytes, revision: i64) -> Self {
        Self { key, modified: revision, ..Self::default() }
    }

    pub fn is_deleted(&self) -> bool {
        self.version == 0
    }

    pub fn is_absent(&self) -> bool {
        self.absent_bytes > 0
    }

    /// The size of the value, also of an absent one.
    pub fn value_bytes(&self) -> usize {
        self.value.len() + self.absent_bytes as usize
    }

    /// The value, for a decision that all replicas must agree on.
    pub(crate) fn deciding_value(&self) -> &Bytes {
        assert!(!self.is_absent(), "the value of revision {} was not read before it was needed", self.modified);
        &self.value
    }

    /// Whether it has a value that may leave memory. Fences read the number of a lock's holders from its values.
    pub(crate) fn may_be_absent(&self) -> bool {
        self.value.len() > KEPT_VALUE_BYTES_MAX && lock_limit(&self.value) == 1
    }

    pub(crate) fn leave_value(&mut self) {
        if self.may_be_absent() {
            self.absent_bytes = u32::try_from(self.value.len()).expect("a value fits into a log entry");
            self.value = Bytes::new();
        }
    }

    pub(crate) fn without_value(mut self) -> Self {
        self.leave_value();
        self
    }

    /// What a change counts towards the size of the store: about its memory with the value.
    pub(crate) fn bytes(&self) -> u64 {
        /// With its places in the history and in the state database.
        const RECORD_BYTES: u64 = 300;
        (self.key.len() + self.value_bytes()) as u64 + RECORD_BYTES
    }
}

/// An absent value is written as its size, with a negative version. Other keys have the bytes that they have in every release.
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

/// The number of a lease, which its client chooses; 0 is no lease.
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

/// As etcd's tools show it.
impl fmt::Display for LeaseId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}
