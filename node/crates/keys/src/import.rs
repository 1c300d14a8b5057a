//! A store that begins with the contents of another one.

use crate::{Auth, KeyValue, Keys, LeaseId};

/// All that clients can see of a store.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Contents {
    pub revision: i64,
    /// The revision of the last compaction; -1 if there was none.
    pub compacted: i64,
    /// In the order of their revisions, none of which is beyond `revision`.
    pub changes: Vec<KeyValue>,
    /// Each with its TTL in seconds.
    pub leases: Vec<(LeaseId, i64)>,
    pub auth: Auth,
}

impl From<Contents> for Keys {
    /// The leases count from the first entry after it.
    fn from(Contents { revision, compacted, changes, leases, auth }: Contents) -> Keys {
        let mut keys = Keys::default();
        for (lease, ttl_s) in leases {
            let _ = keys.leases.grant(lease, ttl_s, 0); // Of two with one number, the first stays.
        }
        for change in changes {
            let old_lease = keys.history.newest(&change.key).map(|old| old.lease);
            keys.change(change, old_lease);
        }
        keys.begin_at(revision, compacted, auth);
        keys.leader_changed();
        keys
    }
}
