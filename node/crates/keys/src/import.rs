//! Creates a store from the contents of another one, such as an etcd snapshot.

use raftdeck_types::LogTime;

use crate::{Auth, KeyValue, Keys, LeaseId};

/// The contents of a store, as far as clients can see them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Contents {
    pub revision: i64,
    /// The revision of the last compaction; -1 if there was none.
    pub compacted: i64,
    /// The changes, in revision order. None may be later than `revision`.
    pub changes: Vec<KeyValue>,
    /// The leases, each with its TTL in seconds.
    pub leases: Vec<(LeaseId, i64)>,
    pub auth: Auth,
}

impl From<Contents> for Keys {
    /// The leases' TTLs start with the first entry applied after the import.
    fn from(Contents { revision, compacted, changes, leases, auth }: Contents) -> Keys {
        let mut keys = Keys::default();
        for (lease, ttl_s) in leases {
            let _ = keys.leases.grant(lease, ttl_s, LogTime::ZERO); // If an id occurs twice, the first lease wins.
        }
        for change in changes {
            let old_lease = keys.history.newest(&change.key).map(|old| old.lease);
            keys.change(change, old_lease);
        }
        keys.finish_import(revision, compacted, auth);
        keys.leader_changed();
        keys
    }
}
