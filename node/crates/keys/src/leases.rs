//! Leases: keys that end when their client does.
//!
//! A lease ends when it was not renewed for its whole time. The time without a leader does not count: no client could renew anything
//! meanwhile. A new leader that knows that time says so first, and the clock of the leases stands still for as long. Otherwise, as
//! after a restart of all nodes, there is a time from which all leases count at least. Neither changes every lease.
//!
//! The table is in steady time less these pauses, so a step of the clocks ends no lease. Arguments named `now_ms` and results are in log
//! time.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use raftdeck_state_machine::{Footprint, Skipped, Table, Tracked, tree_bytes};
use serde::{Deserialize, Serialize};

use crate::{LeaseId, Refusal};

/// A lease as it is persisted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Lease {
    pub ttl_s: i64,
    /// When it was granted or renewed, in steady time.
    pub renewed_ms: u64,
}

impl Lease {
    /// When it ends, if all leases count from this time at least.
    fn ends_ms(self, from_ms: u64) -> u64 {
        let ttl_ms = u64::try_from(self.ttl_s).unwrap_or(0).saturating_mul(1000);
        self.renewed_ms.max(from_ms).saturating_add(ttl_ms)
    }
}

/// A lease as clients see it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeaseView {
    pub lease: LeaseId,
    pub ttl_s: i64,
    /// When it ends, in log time.
    pub ends_ms: u64,
    pub keys: Vec<Bytes>,
}

/// A [`LeaseView`] without a copy of the keys, which may be many.
#[derive(Clone, Copy, Debug)]
pub struct LeaseRef<'a> {
    pub id: LeaseId,
    pub ttl_s: i64,
    pub ends_ms: u64,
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
    /// For so long the clock has stood still.
    sum_ms: u64,
    /// The leaders that have begun since the last operation. Each knows only the outage before its own term.
    new_leaders: u8,
}

#[derive(Clone, Debug)]
pub(crate) struct PauseTable;

impl Table for PauseTable {
    const NAME: &'static str = "key_lease_pauses";
    type Key = u64;
    type Value = Pauses;
}

/// The only row of that table. It exists from the first operation of format 4 at which there is a lease.
const ROW: u64 = 1;

#[derive(Clone, Debug, Default)]
pub(crate) struct Leases {
    pub(crate) table: Tracked<LeaseTable>,
    pub(crate) pauses: Tracked<PauseTable>,
    pub(crate) skipped: Skipped,
    keys: BTreeMap<LeaseId, BTreeSet<Bytes>>,
    /// By the time at which they end, were there no time from which all count.
    due: BTreeSet<(u64, LeaseId)>,
}

impl Footprint for Leases {
    fn heap_bytes(&self) -> u64 {
        let Self { table, pauses, skipped: _, keys, due } = self;
        // Each set has at least its root. What a further key adds is counted with that key.
        let sets = tree_bytes::<(LeaseId, BTreeSet<Bytes>)>(keys.len()) + keys.len() as u64 * tree_bytes::<Bytes>(1);
        table.heap_bytes() + pauses.heap_bytes() + due.heap_bytes() + sets
    }
}

impl Leases {
    /// Completes leases whose table was loaded.
    pub(crate) fn restore(&mut self, keys: impl Iterator<Item = (LeaseId, Bytes)>) {
        self.due = self.table.iter().map(|(id, lease)| (lease.ends_ms(0), *id)).collect();
        keys.for_each(|(lease, key)| self.attach(lease, key));
    }

    /// Converts between log time and that of the table.
    pub(crate) fn clock(&self) -> Skipped {
        Skipped(self.skipped.0.saturating_add(self.pauses.get(&ROW).map_or(0, |pauses| pauses.sum_ms)))
    }

    /// Begins to count new leaders anew, if there are leases.
    pub(crate) fn count_leaders(&mut self) {
        let known = self.pauses.get(&ROW).copied();
        if known.map_or(!self.table.is_empty(), |pauses| pauses.new_leaders > 0) {
            self.pauses.insert(ROW, Pauses { new_leaders: 0, ..known.unwrap_or_default() });
        }
    }

    pub(crate) fn leader_changed(&mut self) {
        if let Some(pauses) = self.pauses.get_mut(&ROW) {
            pauses.new_leaders = pauses.new_leaders.saturating_add(1);
        }
    }

    /// Lets the clock stand still for the outage before the last leader. Returns false if there was another one, of unknown length.
    pub(crate) fn pause(&mut self, ms: u64) -> bool {
        let Some(&Pauses { sum_ms, new_leaders: 1 }) = self.pauses.get(&ROW) else { return false };
        self.pauses.insert(ROW, Pauses { sum_ms: sum_ms.saturating_add(ms), new_leaders: 0 });
        true
    }

    pub(crate) fn has(&self, id: LeaseId) -> bool {
        self.table.get(&id).is_some()
    }

    pub(crate) fn grant(&mut self, id: LeaseId, ttl_s: i64, now_ms: u64) -> Result<(), Refusal> {
        if self.has(id) {
            return Err(Refusal::LeaseExists);
        }
        self.set(id, Lease { ttl_s, renewed_ms: self.clock().to_steady(now_ms) });
        Ok(())
    }

    /// Returns its whole time; 0 if there is no such lease.
    pub(crate) fn renew(&mut self, id: LeaseId, now_ms: u64) -> i64 {
        let Some(&lease) = self.table.get(&id) else { return 0 };
        self.due.remove(&(lease.ends_ms(0), id));
        self.set(id, Lease { renewed_ms: self.clock().to_steady(now_ms), ..lease });
        lease.ttl_s
    }

    fn set(&mut self, id: LeaseId, lease: Lease) {
        self.due.insert((lease.ends_ms(0), id));
        self.table.insert(id, lease);
    }

    /// Removes a lease, and returns its keys.
    pub(crate) fn remove(&mut self, id: LeaseId) -> Option<BTreeSet<Bytes>> {
        let lease = self.table.remove(&id)?;
        self.due.remove(&(lease.ends_ms(0), id));
        Some(self.keys.remove(&id).unwrap_or_default())
    }

    pub(crate) fn attach(&mut self, id: LeaseId, key: Bytes) {
        if id != LeaseId::NONE {
            self.keys.entry(id).or_default().insert(key);
        }
    }

    pub(crate) fn detach(&mut self, id: LeaseId, key: &[u8]) {
        if let Some(keys) = self.keys.get_mut(&id) {
            keys.remove(key);
        }
    }

    pub(crate) fn keys(&self, id: LeaseId) -> &BTreeSet<Bytes> {
        static NO_KEYS: BTreeSet<Bytes> = BTreeSet::new();
        self.keys.get(&id).unwrap_or(&NO_KEYS)
    }

    /// When the first lease may end.
    pub(crate) fn due_ms(&self) -> Option<u64> {
        self.due.first().map(|(due_ms, _)| self.clock().to_log(*due_ms))
    }

    /// The next lease that has ended, if all count from `from_ms` at least. Each one that turns out to last longer takes one
    /// from `left`, and at 0 the search ends.
    pub(crate) fn next_ended(&mut self, from_ms: u64, now_ms: u64, left: &mut usize) -> Option<LeaseId> {
        let now_ms = self.clock().to_steady(now_ms);
        while *left > 0
            && let Some((due_ms, id)) = self.due.first().copied().filter(|(due_ms, _)| *due_ms <= now_ms)
        {
            let lease = self.table.get(&id).copied()?;
            if lease.ends_ms(from_ms) <= now_ms {
                return Some(id);
            }
            *left -= 1;
            self.due.remove(&(due_ms, id));
            self.set(id, Lease { renewed_ms: from_ms, ..lease });
        }
        None
    }

    pub(crate) fn all(&self, from_ms: u64) -> impl Iterator<Item = LeaseRef<'_>> {
        self.table.iter().map(move |(id, lease)| {
            let keys = self.keys(*id);
            LeaseRef { id: *id, ttl_s: lease.ttl_s, ends_ms: self.clock().to_log(lease.ends_ms(from_ms)), keys }
        })
    }

    /// A lease without its keys.
    pub(crate) fn view(&self, id: LeaseId, from_ms: u64) -> Option<LeaseView> {
        let lease = self.table.get(&id)?;
        Some(LeaseView {
            lease: id,
            ttl_s: lease.ttl_s,
            ends_ms: self.clock().to_log(lease.ends_ms(from_ms)),
            keys: Vec::new(),
        })
    }
}
