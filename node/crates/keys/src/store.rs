//! The store itself, which applies operations to the keys' history and to the leases.
//!
//! Every change has a sequence number (see `history`). A large operation runs in *pieces* over several log
//! entries, and is *in flight* until the last one (see `pieces`). An *absent* value has been evicted from memory (see
//! `absent`).

mod compaction;

use raftdeck_state_machine::{At, Feature, Footprint as _, LogFormat, Persisted, Skipped, Table, Tracked};
use raftdeck_types::{LogTime, SteadyTime};
use serde::{Deserialize, Serialize};

use crate::{
    Action, Alarm, Auth, Done, Events, Found, KeyValue, LeaseId, LeaseView, Op, Outcome, Put, Range, Refusal, Reply,
    Sender, Span, cost,
    execution::{Execution, length},
    history::History,
    leases::{LeaseRef, Leases},
    limits::{AUTH_WORK, CHANGE_WORK, VISITED_KEYS_MAX},
    locks::Fences,
    pieces::{Pieces, Task},
    restrictions::Restrictions,
};

/// The replicated key-value store.
#[derive(Clone, Debug, Default)]
pub struct Keys {
    pub(crate) history: History,
    pub(crate) leases: Leases,
    pub(crate) pieces: Pieces,
    pub(crate) fences: Fences,
    counters: Tracked<CounterTable>,
    restrictions: Restrictions,
}

/// The store's persisted counters.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Counters {
    /// The revision of the last change. An empty store is at revision 1, as in etcd.
    revision: i64,
    /// The history before this revision is compacted; -1 before the first compaction.
    compacted: i64,
    /// The sequence number of the last change.
    last_seq: u64,
    /// The history has been garbage-collected up to this sequence number.
    cleaned: u64,
    /// All leases count as renewed no earlier than this steady time.
    leases_from_ms: SteadyTime,
    /// Whether a new leader has started, and the leases have not been extended for it yet.
    has_new_leader: bool,
}

impl Default for Counters {
    fn default() -> Self {
        Self {
            revision: 1,
            compacted: -1,
            last_seq: 0,
            cleaned: 0,
            leases_from_ms: SteadyTime::ZERO,
            has_new_leader: false,
        }
    }
}

#[derive(Clone, Debug)]
struct CounterTable;

impl Table for CounterTable {
    const NAME: &'static str = "key_numbers";
    type Key = u64;
    type Value = Counters;
}

/// The only row of the table. A store that was never used has none.
const ROW: u64 = 1;

/// The TTL given to a lease whose row was lost, so that its holder has time to renew it.
const LOST_LEASE_TTL_S: i64 = 60;

impl Keys {
    fn counters(&self) -> Counters {
        self.counters.get(&ROW).copied().unwrap_or_default()
    }

    fn update_counters(&mut self, change: impl FnOnce(&mut Counters)) {
        let mut counters = self.counters();
        change(&mut counters);
        self.counters.insert(ROW, counters);
    }

    /// Applies an operation.
    pub fn apply(&mut self, op: &Op, at: At) -> Reply {
        let (sender, op) = op.split();
        // After a leader change, extend the leases by the outage if we know it. Otherwise restart their TTLs.
        if let (Sender::Node, Op::Outage { ms }) = (sender, op)
            && self.leases.pause(*ms)
        {
            self.update_counters(|counters| counters.has_new_leader = false);
        }
        self.restart_ttls_for_new_leader(at);
        self.pieces.begin_entry(at);
        let mut outcome = self.pieces.admit(op).and_then(|()| self.permits(sender, op)).and_then(|()| match op {
            Op::Do(action) if self.pieces.are_enabled() && action.has_range() => {
                self.begin(Task::Action(Execution::new(action, self.revision())), at)
            }
            Op::Large(action) => {
                self.begin(Task::Action(Execution::unlimited(action.without_returns(), self.revision())), at)
            }
            // Other actions run at once. Check them fully first, so that a refused action changes nothing.
            Op::Do(action) => {
                let before = self.revision();
                let seq_before = self.last_seq();
                cost::check(action, &self.history, before)?;
                self.check(action, before)?;
                let done = self.run(action, before);
                let changes = usize::try_from(self.last_seq() - seq_before).unwrap_or(0);
                self.pieces.spend(changes * CHANGE_WORK + (op.weight_bytes() + done.bytes()) / 1024);
                Ok(Outcome::Done(done))
            }
            Op::Compact { revision } => self.compact(*revision),
            Op::Grant { lease, ttl_s } => {
                self.leases.grant(*lease, *ttl_s, at.now).map(|()| Outcome::Granted { ttl_s: *ttl_s })
            }
            Op::Revoke { lease } if self.leases.has(*lease) => self.begin(Task::EndLease(*lease), at),
            Op::Revoke { .. } => Err(Refusal::NoLease),
            Op::Renew { lease } => Ok(Outcome::Renewed { ttl_s: self.renew(*lease, at) }),
            Op::RenewAll { leases } => {
                Ok(Outcome::RenewedAll { ttls_s: leases.iter().map(|lease| self.renew(*lease, at)).collect() })
            }
            Op::Outage { .. } => Ok(Outcome::OutageNoted),
            Op::Lease { lease } => Ok(Outcome::Lease(self.lease(*lease))),
            Op::Leases => Ok(self.all_leases()),
            Op::Auth(change) => {
                self.pieces.spend(AUTH_WORK);
                self.restrictions.change_auth(change).map(|()| Outcome::AuthChanged)
            }
            Op::Alarm { alarm, is_raised } => {
                self.pieces.spend(AUTH_WORK);
                Ok(Outcome::Alarm { is_changed: self.restrictions.set_alarm(*alarm, *is_raised) })
            }
            Op::From { .. } => Err(Refusal::Denied), // Nested senders are not allowed.
            Op::Pieces { work } => {
                self.pieces.enable(*work);
                Ok(Outcome::PiecesSet)
            }
            Op::LeaseTime { lease } => Ok(Outcome::Lease(self.lease_time(*lease))),
        });
        self.evict_values(&mut outcome);
        self.end_entry();
        Reply { revision: self.revision(), outcome }
    }

    /// Strips evictable values from the reply to a log entry, so that it is identical on all replicas.
    pub(crate) fn evict_values(&self, outcome: &mut Result<Outcome, Refusal>) {
        if let Ok(Outcome::Done(done)) = outcome
            && self.history.format.has(Feature::ValueRows)
        {
            done.for_each_key(&mut KeyValue::evict_value);
        }
    }

    /// Resets the count of new leaders after an operation or tick. The count tells us whether an outage report is
    /// complete.
    fn end_entry(&mut self) {
        if self.history.format.has(Feature::SteadyTime) {
            self.leases.reset_leader_count();
        }
    }

    /// Renews a lease and returns its TTL, or 0 if the lease does not exist or is being deleted.
    fn renew(&mut self, lease: LeaseId, at: At) -> i64 {
        if self.pieces.is_ending(lease) { 0 } else { self.leases.renew(lease, at.now) }
    }

    /// Checks that the sender may execute an operation, and that no alarm forbids it.
    pub(crate) fn permits(&self, sender: &Sender, op: &Op) -> Result<(), Refusal> {
        self.restrictions.check(sender, op, &self.leases)
    }

    /// Runs time-driven work. Continues the operation in flight, or else expires leases and removes compacted history.
    pub fn tick(&mut self, at: At) {
        self.restart_ttls_for_new_leader(at);
        self.pieces.begin_entry(at);
        if self.in_flight().is_some() {
            self.resume(self.pieces.left());
        } else {
            self.expire_leases(self.counters().leases_from_ms, at);
            self.collect_garbage();
        }
        self.end_entry();
    }

    /// Returns the earliest time at which [`Keys::tick`] would change something.
    pub fn next_due_ms(&self) -> Option<LogTime> {
        let Counters { compacted, cleaned, has_new_leader, .. } = self.counters();
        let is_due = has_new_leader || self.in_flight().is_some() || self.history.has_garbage(cleaned, compacted);
        if is_due { Some(LogTime::ZERO) } else { self.leases.due_ms() }
    }

    /// Records that a new leader has started. The next operation may tell us how long the outage was.
    pub fn leader_changed(&mut self) {
        if self.leases.due_ms().is_some() {
            self.update_counters(|counters| counters.has_new_leader = true);
            self.leases.leader_changed();
        }
    }

    /// See [`raftdeck_state_machine::Service::set_skipped`].
    pub fn set_skipped(&mut self, skipped: Skipped) {
        self.leases.skipped = skipped;
    }

    /// See [`raftdeck_state_machine::Service::set_format`].
    pub fn set_format(&mut self, format: LogFormat) {
        self.history.format = format;
    }

    /// Restarts the TTLs of all leases, if there is a new leader and we have not extended them by its outage.
    fn restart_ttls_for_new_leader(&mut self, at: At) {
        if self.counters().has_new_leader {
            let steady_ms = self.leases.clock().to_steady(at.now);
            self.update_counters(|counters| {
                counters.has_new_leader = false;
                counters.leases_from_ms = steady_ms;
            });
        }
    }

    /// Checks a delete's size before it is proposed. Without pieces, every replica must delete all keys in one step.
    ///
    /// # Errors
    /// If the range has too many keys.
    pub fn check_delete(&self, span: &Span) -> Result<(), Refusal> {
        let is_large = !self.pieces.are_enabled()
            && self.len() > VISITED_KEYS_MAX
            && self.history.read(span, i64::MAX).nth(VISITED_KEYS_MAX).is_some();
        if is_large { Err(Refusal::TooCostly) } else { Ok(()) }
    }

    /// Returns an error message if the store has reached `bytes_max` and must refuse more keys.
    pub fn full(&self, bytes_max: u64) -> Option<String> {
        if self.bytes() < bytes_max || self.awaits_next_revision() {
            return None;
        }
        let used = self.bytes() / 1_000_000;
        let limit = bytes_max / 1_000_000;
        Some(format!(
            "keys and their history take {used} MB, the limit is {limit} MB (store_mb); delete keys, or raise it"
        ))
    }

    /// Checks an action for errors other than its cost, before any of it runs. `now` is the current revision.
    fn check(&self, action: &Action, now: i64) -> Result<(), Refusal> {
        let mut unreadable = Ok(());
        self.check_part(action, now, matches!(action, Action::Txn(_)), &mut unreadable).and(unreadable)
    }

    /// Checks one part of an action. A read's error goes into `unreadable`, because a put's error takes precedence.
    fn check_part(
        &self,
        action: &Action,
        now: i64,
        is_txn: bool,
        unreadable: &mut Result<(), Refusal>,
    ) -> Result<(), Refusal> {
        match action {
            Action::Range(range) => {
                *unreadable = unreadable.and(self.is_readable(range.revision));
                if self.history.format.has(Feature::EtcdReplies) { Ok(()) } else { *unreadable }
            }
            Action::Put(put) => self.check_put(put, is_txn),
            Action::Delete(_) => Ok(()),
            Action::Txn(txn) => {
                let succeeds = txn.succeeds(&self.history, now);
                txn.branch(succeeds).iter().try_for_each(|action| self.check_part(action, now, is_txn, unreadable))
            }
        }
    }

    /// Checks that a put's lease exists, and that its key exists if the put keeps the key's value or lease.
    pub(crate) fn check_put(&self, put: &Put, is_in_txn: bool) -> Result<(), Refusal> {
        let is_lease_missing = put.lease != LeaseId::NONE && !self.leases.has(put.lease);
        let is_key_missing = (put.keeps_value || put.keeps_lease) && self.history.newest(&put.key).is_none();
        // If both are missing, we report the lease. Since `EtcdReplies`, a put in a transaction reports the key.
        let prefers_key_error = is_in_txn && self.history.format.has(Feature::EtcdReplies);
        match (is_key_missing, is_lease_missing) {
            (true, true) if prefers_key_error => Err(Refusal::NoKey),
            (_, true) => Err(Refusal::NoLease),
            (true, false) => Err(Refusal::NoKey),
            (false, false) => Ok(()),
        }
    }

    /// Checks that a revision is neither compacted nor in the future. 0 means the current revision.
    pub(crate) fn is_readable(&self, revision: i64) -> Result<(), Refusal> {
        let Counters { revision: newest, compacted, .. } = self.counters();
        match revision {
            0 => Ok(()),
            _ if revision > newest => Err(Refusal::FutureRevision),
            _ if revision < compacted => Err(Refusal::Compacted),
            _ => Ok(()),
        }
    }

    /// Runs an action that has passed its checks. `before` is the revision before the enclosing operation.
    fn run(&mut self, action: &Action, before: i64) -> Done {
        match action {
            Action::Range(range) => Done::Range(range.read(&self.history)),
            Action::Put(put) => Done::Put { previous: self.put(put, before + 1) },
            Action::Delete(delete) => {
                let keys = self.delete(&delete.span, before + 1);
                Done::Deleted {
                    count: length(&keys),
                    previous: if delete.returns_previous { keys } else { Vec::new() },
                }
            }
            Action::Txn(txn) => {
                let succeeded = txn.succeeds(&self.history, before);
                let done = txn.branch(succeeded).iter().map(|action| self.run(action, before)).collect();
                Done::Txn { succeeded, done }
            }
        }
    }

    /// Applies a put at `revision`. Returns the key's previous version if the put asks for it.
    pub(crate) fn put(&mut self, put: &Put, revision: i64) -> Option<KeyValue> {
        let previous = self.history.newest(&put.key).cloned();
        let old = previous.as_ref();
        let value = match old {
            Some(old) if put.keeps_value => old.loaded_value(),
            _ => &put.value,
        };
        let lease = match old {
            Some(old) if put.keeps_lease => old.lease,
            _ => put.lease,
        };
        let change = KeyValue {
            key: put.key.clone(),
            value: value.clone(),
            absent_bytes: 0,
            created: old.map_or(revision, |old| old.created),
            modified: revision,
            version: old.map_or(1, |old| old.version + 1),
            lease,
        };
        self.change(change, old.map(|old| old.lease));
        if put.returns_previous { previous } else { None }
    }

    /// Deletes the keys of a range, and returns them.
    pub(crate) fn delete(&mut self, span: &Span, revision: i64) -> Vec<KeyValue> {
        let keys: Vec<KeyValue> = self.history.read(span, i64::MAX).cloned().collect();
        for key in &keys {
            self.change(KeyValue::deletion(key.key.clone(), revision), Some(key.lease));
        }
        keys
    }

    /// Records a change, and moves the key from `old_lease` to its new lease.
    pub(crate) fn change(&mut self, change: KeyValue, old_lease: Option<LeaseId>) {
        if old_lease != Some(change.lease) {
            self.leases.detach(old_lease.unwrap_or_default(), &change.key);
            self.leases.attach(change.lease, change.key.clone());
        }
        self.update_counters(|counters| {
            counters.revision = change.modified;
            counters.last_seq += 1;
        });
        self.history.add(self.last_seq(), change);
    }

    pub(crate) fn last_seq(&self) -> u64 {
        self.counters().last_seq
    }

    /// Sets the newest revision that readers see.
    pub(crate) fn set_visible_revision(&mut self, revision: i64) {
        self.update_counters(|counters| counters.revision = revision);
    }

    /// Finishes an import, after the other store's changes have been added.
    pub(crate) fn finish_import(&mut self, revision: i64, compacted: i64, auth: Auth) {
        self.update_counters(|counters| *counters = Counters { revision, compacted, ..*counters });
        self.restrictions.set_auth(auth);
    }

    /// Runs a read-only operation. Returns `None` if the operation would change something.
    pub fn read(&self, op: &Op) -> Option<Reply> {
        let now = self.revision();
        let (sender, op) = op.split();
        if let Err(refusal) = self.permits(sender, op) {
            return Some(Reply { revision: now, outcome: Err(refusal) });
        }
        let outcome = match op {
            Op::Do(action) => match self.check(action, now) {
                Ok(()) => Ok(Outcome::Done(self.run_read_only(action, now)?)),
                Err(refusal) => Err(refusal),
            },
            Op::Lease { lease } if self.in_flight().is_some() && self.leases.has(*lease) => Err(Refusal::Busy),
            Op::Lease { lease } => Ok(Outcome::Lease(self.lease(*lease))),
            Op::LeaseTime { lease } => Ok(Outcome::Lease(self.lease_time(*lease))),
            Op::Leases => Ok(self.all_leases()),
            _ => return None,
        };
        Some(Reply { revision: now, outcome })
    }

    /// Runs an action without changing the store. Returns `None` if it reaches a put or a delete.
    fn run_read_only(&self, action: &Action, now: i64) -> Option<Done> {
        match action {
            Action::Range(range) => {
                Some(Done::Range(Range { revision: range.revision_or(now), ..range.clone() }.read(&self.history)))
            }
            Action::Txn(txn) => {
                let succeeded = txn.succeeds(&self.history, now);
                let done = txn.branch(succeeded).iter().map(|action| self.run_read_only(action, now));
                Some(Done::Txn { succeeded, done: done.collect::<Option<_>>()? })
            }
            Action::Put(_) | Action::Delete(_) => None,
        }
    }

    /// Splits a range into a piece of `count` keys and the rest, if any. Deleted keys count too, and each key counts
    /// once more per KiB of its size at `revision`.
    pub fn split_span(&self, span: &Span, revision: i64, mut count: usize) -> (Span, Option<Span>) {
        self.history.split(span, revision, &mut count)
    }

    /// Returns the current keys in a range.
    pub fn find(&self, span: Span) -> Found {
        Range { revision: self.revision(), ..Range::of(span) }.read(&self.history)
    }

    /// Iterates over all current keys in order. Yields `None` for deleted keys, so that the caller can bound its work.
    pub fn all(&self) -> impl Iterator<Item = Option<&KeyValue>> {
        self.history.scan(&Span::prefix(""), self.revision())
    }

    /// Like [`Keys::all`], but starts at `first` and also yields each key's name.
    pub fn all_from(&self, first: bytes::Bytes) -> impl Iterator<Item = (&bytes::Bytes, Option<&KeyValue>)> {
        self.history.scan_named(&Span { key: first, ..Span::prefix("") }, self.revision())
    }

    /// Returns the events in `span` from revision `from` on, in whole revisions. Looks at about `limit` changes, and
    /// never more than twice that. If a single revision has more changes, this makes no progress, and
    /// [`crate::Watches`] reads that revision in pieces instead.
    ///
    /// # Errors
    /// If `from` has been compacted, returns the revision of the compaction.
    pub fn events(&self, span: &Span, from: i64, limit: usize) -> Result<Events, i64> {
        let Counters { revision, compacted, .. } = self.counters();
        if from < compacted {
            return Err(compacted);
        }
        // Find the first change beyond the maximum of `2 * limit`. We stop before its revision, so that no revision is
        // split, and also before the hidden revision of an operation in flight.
        let first = self.history.seq_before(from, self.last_seq());
        let changes_max = (limit as u64).saturating_mul(2);
        let last = self.history.after(first).next().map(|(seq, _)| (seq - 1).saturating_add(changes_max));
        let beyond = last.and_then(|last| self.history.after(last).next());
        let end = beyond.map_or(i64::MAX, |(_, change)| change.modified).min(revision + 1);
        let changes = self.history.after(first).take_while(|(_, change)| change.modified < end);
        let changes = changes.map(|(seq, change)| (change, move || self.history.event(seq, change)));
        Ok(Events::collect(changes, span, limit, from.max(end)))
    }

    /// Returns the first `limit` keys in `span` at `revision`. Unlike a range read, this does not count the rest.
    ///
    /// # Errors
    /// If the revision is compacted or in the future.
    pub fn page(&self, span: &Span, revision: i64, limit: usize) -> Result<Vec<KeyValue>, Refusal> {
        self.is_readable(revision)?;
        Ok(self.history.read(span, revision).take(limit).cloned().collect())
    }

    /// Returns the deletions that `revision` made in `span`.
    pub fn deleted_by(&self, span: &Span, revision: i64) -> Vec<KeyValue> {
        self.history.deleted_by(span, revision).cloned().collect()
    }

    pub fn auth(&self) -> &Auth {
        &self.restrictions.get().auth
    }

    /// Iterates over the alarms that operators have raised.
    pub fn alarms(&self) -> impl Iterator<Item = Alarm> {
        self.restrictions.get().alarms.iter().copied()
    }

    /// Returns all leases, each with its TTL in seconds.
    pub fn lease_ttls(&self) -> Vec<(LeaseId, i64)> {
        self.leases.table.iter().map(|(id, lease)| (*id, lease.ttl_s)).collect()
    }

    pub fn revision(&self) -> i64 {
        self.counters().revision
    }

    /// Returns the revision of the last compaction, or a number below 1 if there was none.
    pub fn compacted(&self) -> i64 {
        self.counters().compacted
    }

    /// Returns the number of keys.
    pub fn len(&self) -> usize {
        self.pieces.key_count().unwrap_or(self.history.key_count)
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Returns the number of changes in the history, including each key's current version.
    pub fn change_count(&self) -> usize {
        self.history.changes.len()
    }

    /// Returns the oldest revision among the last `changes` changes, or `None` if there have been fewer.
    pub fn revision_before(&self, changes: u64) -> Option<i64> {
        let seq = self.last_seq().checked_sub(changes)?;
        self.history.changes.after(seq).next().map(|(_, change)| change.modified)
    }

    /// Returns whether the history is fully compacted, but still has deleted values that the next revision will free.
    pub fn awaits_next_revision(&self) -> bool {
        self.compacted() == self.revision()
            && self.history.changes.get(self.last_seq()).is_some_and(KeyValue::is_deleted)
    }

    /// Returns the approximate memory used by keys, their history and leases.
    pub fn memory_bytes(&self) -> u64 {
        self.bytes() - self.absent_bytes() + self.leases.heap_bytes()
    }

    /// Returns what [`Keys::memory_bytes`] would be after evicting every evictable value.
    pub fn least_memory_bytes(&self) -> u64 {
        self.memory_bytes() - self.history.changes.warm_bytes()
    }

    /// Returns the memory that the first `keys_max` keys in `spans` need after eviction, excluding their history.
    pub fn memory_of(&self, spans: &[Span], keys_max: usize) -> u64 {
        let keys = spans.iter().flat_map(|span| self.history.read(span, self.revision())).take(keys_max);
        keys.map(|key| key.bytes() - key.value_bytes().saturating_sub(crate::limits::PINNED_VALUE_BYTES_MAX) as u64)
            .sum()
    }

    /// Returns the memory used by the tables other than keys and leases.
    pub fn overhead_bytes(&self) -> u64 {
        let Self { history: _, leases: _, pieces, fences: _, counters, restrictions } = self;
        let piece_bytes = pieces.table.heap_bytes() + pieces.replies.heap_bytes();
        piece_bytes + counters.heap_bytes() + restrictions.table.heap_bytes()
    }

    /// Returns the part of [`Keys::bytes`] that is only on disk.
    pub fn absent_bytes(&self) -> u64 {
        self.history.changes.absent_bytes()
    }

    /// Returns the size of the keys and their history, which is the same on all replicas.
    pub fn bytes(&self) -> u64 {
        self.history.bytes
    }

    /// Returns a lease with its keys. These may reflect the partial changes of an operation in flight.
    pub(crate) fn lease(&self, lease: LeaseId) -> Option<LeaseView> {
        Some(LeaseView { keys: self.leases.keys(lease).iter().cloned().collect(), ..self.lease_time(lease)? })
    }

    /// Returns a lease without its keys.
    pub fn lease_time(&self, lease: LeaseId) -> Option<LeaseView> {
        self.leases.view(lease, self.counters().leases_from_ms)
    }

    pub fn leases(&self) -> impl Iterator<Item = LeaseId> {
        self.leases.table.iter().map(|(lease, _)| *lease)
    }

    pub fn lease_refs(&self) -> impl Iterator<Item = LeaseRef<'_>> {
        self.leases.all(self.counters().leases_from_ms)
    }

    /// Returns the lock, the key and the lease of each client that holds or awaits a lock.
    pub fn lock_keys(&self) -> impl Iterator<Item = (&[u8], &bytes::Bytes, LeaseRef<'_>)> {
        self.leases.lock_keys(self.counters().leases_from_ms)
    }

    pub fn lease_count(&self) -> usize {
        self.leases.table.len()
    }

    fn all_leases(&self) -> Outcome {
        Outcome::Leases(self.leases().collect())
    }

    /// Returns all tables. The schema, writes, snapshots and restores are all driven by this list.
    pub fn tables(&mut self) -> [&mut dyn Persisted; 8] {
        let Self { history, leases, pieces, counters, restrictions, .. } = self;
        [
            &mut history.changes,
            &mut leases.table,
            counters,
            &mut restrictions.table,
            &mut pieces.table,
            &mut pieces.replies,
            &mut leases.pauses,
            &mut history.values,
        ]
    }

    /// Rebuilds the indexes after the tables have been loaded.
    pub fn restore(&mut self) {
        self.history.restore();
        let keys = self.history.read(&Span::prefix(""), i64::MAX);
        self.leases.restore(keys.filter(|key| key.lease != LeaseId::NONE).map(|key| (key.lease, key.key.clone())));
    }

    /// Like [`Keys::restore`], for tables that have lost rows. `lost_values` are the sorted sequence numbers of the
    /// lost values.
    pub fn restore_without(&mut self, lost_values: &[u64], now: LogTime) {
        // If the history has changes beyond the last recorded sequence number, the counters are stale. Advance them.
        let last = self.history.after(self.last_seq()).last().map(|(seq, change)| (seq, change.modified));
        if let Some((seq, revision)) = last {
            self.update_counters(|counters| {
                *counters = Counters { revision, compacted: revision, last_seq: seq, ..*counters }
            });
        }
        self.history.remove_lost(lost_values);
        self.restore();
        let leases = self.history.read(&Span::prefix(""), i64::MAX).map(|key| key.lease);
        for lease in Vec::from_iter(leases.filter(|lease| *lease != LeaseId::NONE && !self.pieces.is_ending(*lease))) {
            // Recreate lost leases. The grant fails harmlessly if the lease still exists.
            let _ = self.leases.grant(lease, LOST_LEASE_TTL_S, now);
        }
    }

    /// Returns the store's contribution to the state hash, which is 0 if the store was never used.
    pub fn digest(&self) -> u64 {
        let tables = [
            self.history.changes.digest(&self.history.values),
            self.leases.table.digest(),
            self.counters.digest(),
            self.restrictions.table.digest(),
            self.pieces.table.digest(),
            self.pieces.replies.digest(),
            self.leases.pauses.digest(),
        ];
        tables.into_iter().fold(0, u64::wrapping_add)
    }

    /// Skips `count` revisions when a new cluster continues from an old state, since the old cluster may have used
    /// them. Watchers then find their revision compacted, and read the keys again. A store that was never used is left
    /// alone unless `may_have_lost` is set.
    pub fn skip_revisions(&mut self, count: u64, may_have_lost: bool) {
        self.resume(usize::MAX); // Finish the operation in flight, whose revision belongs to the old cluster.
        if may_have_lost || self.counters.get(&ROW).is_some() {
            self.update_counters(|counters| {
                counters.revision = counters.revision.saturating_add_unsigned(count);
                counters.compacted = counters.revision;
            });
        }
    }
}
