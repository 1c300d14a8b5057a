//! Leases, which delete a client's keys when the client goes away.
//!
//! A lease expires if it is not renewed within its TTL. Time without a leader does not count, since clients cannot
//! renew then. If a new leader knows how long the outage lasted, it reports that first, and we pause the lease clock
//! for that long. If not, as after a restart of all nodes, we record a time (`from_ms`) at which all leases count as
//! renewed. Neither case has to update every lease.
//!
//! *Log time* is the time in the log entries. *Steady time* is log time minus any clock jumps. The table uses steady
//! time minus the pauses, so a clock jump never expires a lease. Arguments named `now`, and all results, are in log
//! time.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use raftdeck_state_machine::{Footprint, Skipped, Table, Tracked, tree_bytes};
use raftdeck_types::{LogTime, Millis, SteadyTime};
use serde::{Deserialize, Serialize};

use crate::{LeaseId, Refusal};

/// A lease as it is persisted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Lease {
    pub ttl_s: i64,
    /// When the lease was granted or last renewed, in steady time.
    pub renewed_ms: SteadyTime,
}

impl Lease {
    /// Returns when the lease expires, treating it as renewed no earlier than `from_ms`.
    fn ends_ms(self, from_ms: SteadyTime) -> SteadyTime {
        let ttl_ms = u64::try_from(self.ttl_s).unwrap_or(0) * Millis::SECOND;
        self.renewed_ms.max(from_ms) + ttl_ms
    }
}

/// A lease as clients see it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeaseView {
    pub lease: LeaseId,
    pub ttl_s: i64,
    /// When the lease expires, in log time.
    pub ends_ms: LogTime,
    pub keys: Vec<Bytes>,
}

/// Like [`LeaseView`], but borrows the keys, since there may be many.
#[derive(Clone, Copy, Debug)]
pub struct LeaseRef<'a> {
    pub id: LeaseId,
    pub ttl_s: i64,
    pub ends_ms: LogTime,
    pub keys: &'a BTreeSet<Bytes>,
}

#[derive(Clone, Debug)]
pub(crate) struct LeaseTable;

impl Table for LeaseTable {
    const NAME: &'static str = "key_leases";
    const IS_LARGE: bool = true;
    type Key = LeaseId;
    type Value = Lease;
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Pauses {
    /// The total time for which the lease clock has been paused.
    sum_ms: Millis,
    /// The number of new leaders since the last operation. Each leader only knows the outage before its own term.
    new_leaders: u8,
}

#[derive(Clone, Debug)]
pub(crate) struct PauseTable;

impl Table for PauseTable {
    const NAME: &'static str = "key_lease_pauses";
    type Key = u64;
    type Value = Pauses;
}

/// The only row of the pause table. It is created by the first operation in format 4 at which a lease exists.
const ROW: u64 = 1;

#[derive(Clone, Debug, Default)]
pub(crate) struct Leases {
    pub(crate) table: Tracked<LeaseTable>,
    pub(crate) pauses: Tracked<PauseTable>,
    /// The offset between log time and steady time.
    pub(crate) skipped: Skipped,
    /// The keys attached to each lease.
    keys: BTreeMap<LeaseId, BTreeSet<Bytes>>,
    /// Those of the keys that stand in the queue of a lock.
    lock_keys: BTreeSet<(LeaseId, Bytes)>,
    /// The leases ordered by expiry, ignoring `from_ms`.
    due: BTreeSet<(SteadyTime, LeaseId)>,
}

impl Footprint for Leases {
    fn heap_bytes(&self) -> u64 {
        let Self { table, pauses, skipped: _, keys, lock_keys, due } = self;
        // Count one root node per set. The space for further keys is counted with those keys.
        let sets = tree_bytes::<(LeaseId, BTreeSet<Bytes>)>(keys.len()) + keys.len() as u64 * tree_bytes::<Bytes>(1);
        table.heap_bytes()
            + pauses.heap_bytes()
            + due.heap_bytes()
            + sets
            + tree_bytes::<(LeaseId, Bytes)>(lock_keys.len())
    }
}

impl Leases {
    /// Rebuilds the indexes after the table has been loaded.
    pub(crate) fn restore(&mut self, keys: impl Iterator<Item = (LeaseId, Bytes)>) {
        self.due = self.table.iter().map(|(id, lease)| (lease.ends_ms(SteadyTime::ZERO), *id)).collect();
        keys.for_each(|(lease, key)| self.attach(lease, key));
    }

    /// Returns the offset between log time and the table's time.
    pub(crate) fn clock(&self) -> Skipped {
        self.skipped.plus(self.pauses.get(&ROW).map_or(Millis::ZERO, |pauses| pauses.sum_ms))
    }

    /// Resets the count of new leaders. Counting only starts once a lease exists.
    pub(crate) fn reset_leader_count(&mut self) {
        let known = self.pauses.get(&ROW).copied();
        if known.map_or(!self.table.is_empty(), |pauses| pauses.new_leaders > 0) {
            self.pauses.insert(ROW, Pauses { new_leaders: 0, ..known.unwrap_or_default() });
        }
    }

    /// Counts a new leader, if counting has started.
    pub(crate) fn leader_changed(&mut self) {
        if let Some(pauses) = self.pauses.get_mut(&ROW) {
            pauses.new_leaders = pauses.new_leaders.saturating_add(1);
        }
    }

    /// Pauses the clock for the outage before the current leader. Returns false, and does nothing, unless exactly one
    /// leader has started since the last operation: we would not know the length of any earlier outage.
    pub(crate) fn pause(&mut self, ms: Millis) -> bool {
        let Some(&Pauses { sum_ms, new_leaders: 1 }) = self.pauses.get(&ROW) else { return false };
        self.pauses.insert(ROW, Pauses { sum_ms: sum_ms + ms, new_leaders: 0 });
        true
    }

    pub(crate) fn has(&self, id: LeaseId) -> bool {
        self.table.get(&id).is_some()
    }

    pub(crate) fn grant(&mut self, id: LeaseId, ttl_s: i64, now: LogTime) -> Result<(), Refusal> {
        if self.has(id) {
            return Err(Refusal::LeaseExists);
        }
        self.set(id, Lease { ttl_s, renewed_ms: self.clock().to_steady(now) });
        Ok(())
    }

    /// Renews a lease and returns its TTL, or 0 if it does not exist.
    pub(crate) fn renew(&mut self, id: LeaseId, now: LogTime) -> i64 {
        let Some(&lease) = self.table.get(&id) else { return 0 };
        self.due.remove(&(lease.ends_ms(SteadyTime::ZERO), id));
        self.set(id, Lease { renewed_ms: self.clock().to_steady(now), ..lease });
        lease.ttl_s
    }

    fn set(&mut self, id: LeaseId, lease: Lease) {
        self.due.insert((lease.ends_ms(SteadyTime::ZERO), id));
        self.table.insert(id, lease);
    }

    /// Removes a lease, and returns its keys.
    pub(crate) fn remove(&mut self, id: LeaseId) -> Option<BTreeSet<Bytes>> {
        let lease = self.table.remove(&id)?;
        self.due.remove(&(lease.ends_ms(SteadyTime::ZERO), id));
        let of_lease = self.lock_keys.range((id, Bytes::new())..).take_while(|(other, _)| *other == id);
        for entry in Vec::from_iter(of_lease.cloned()) {
            self.lock_keys.remove(&entry);
        }
        Some(self.keys.remove(&id).unwrap_or_default())
    }

    pub(crate) fn attach(&mut self, id: LeaseId, key: Bytes) {
        if id == LeaseId::NONE {
            return;
        }
        if lock_of(&key, id).is_some() {
            self.lock_keys.insert((id, key.clone()));
        }
        self.keys.entry(id).or_default().insert(key);
    }

    pub(crate) fn detach(&mut self, id: LeaseId, key: &Bytes) {
        if let Some(keys) = self.keys.get_mut(&id) {
            keys.remove(key);
            self.lock_keys.remove(&(id, key.clone()));
        }
    }

    pub(crate) fn keys(&self, id: LeaseId) -> &BTreeSet<Bytes> {
        static NO_KEYS: BTreeSet<Bytes> = BTreeSet::new();
        self.keys.get(&id).unwrap_or(&NO_KEYS)
    }

    /// Returns the earliest time at which a lease may expire.
    pub(crate) fn due_ms(&self) -> Option<LogTime> {
        self.due.first().map(|(due_ms, _)| self.clock().to_log(*due_ms))
    }

    /// Returns the next expired lease, treating all leases as renewed no earlier than `from_ms`. If a lease only
    /// survives thanks to `from_ms`, we store that as its renewal time, which costs one unit of the work budget
    /// `budget`. The search stops when `budget` is 0.
    pub(crate) fn next_expired(&mut self, from_ms: SteadyTime, now: LogTime, budget: &mut usize) -> Option<LeaseId> {
        let now = self.clock().to_steady(now);
        while *budget > 0
            && let Some((due_ms, id)) = self.due.first().copied().filter(|(due_ms, _)| *due_ms <= now)
        {
            let lease = self.table.get(&id).copied()?;
            if lease.ends_ms(from_ms) <= now {
                return Some(id);
            }
            *budget -= 1;
            self.due.remove(&(due_ms, id));
            self.set(id, Lease { renewed_ms: from_ms, ..lease });
        }
        None
    }

    pub(crate) fn all(&self, from_ms: SteadyTime) -> impl Iterator<Item = LeaseRef<'_>> {
        self.table.iter().map(move |(id, lease)| self.lease_ref(*id, *lease, from_ms))
    }

    /// Returns the lock, the key and the lease of each client that holds or awaits a lock.
    pub(crate) fn lock_keys(&self, from_ms: SteadyTime) -> impl Iterator<Item = (&[u8], &Bytes, LeaseRef<'_>)> {
        self.lock_keys.iter().filter_map(move |(id, key)| {
            Some((lock_of(key, *id)?, key, self.lease_ref(*id, *self.table.get(id)?, from_ms)))
        })
    }

    fn lease_ref(&self, id: LeaseId, lease: Lease, from_ms: SteadyTime) -> LeaseRef<'_> {
        LeaseRef { id, ttl_s: lease.ttl_s, ends_ms: self.clock().to_log(lease.ends_ms(from_ms)), keys: self.keys(id) }
    }

    /// Returns a view of a lease, without its keys.
    pub(crate) fn view(&self, id: LeaseId, from_ms: SteadyTime) -> Option<LeaseView> {
        let lease = self.table.get(&id)?;
        Some(LeaseView {
            lease: id,
            ttl_s: lease.ttl_s,
            ends_ms: self.clock().to_log(lease.ends_ms(from_ms)),
            keys: Vec::new(),
        })
    }
}

/// Returns the lock in whose queue a key stands. Such a key is named `LOCK/LEASE`, with its own lease in hexadecimal.
fn lock_of(key: &[u8], lease: LeaseId) -> Option<&[u8]> {
    key.strip_suffix(format!("/{:x}", lease.0).as_bytes())
}
