//! The store: applies operations to the history of the keys, and to the leases.

use raftdeck_state_machine::{At, Feature, Footprint as _, LogFormat, Persisted, Skipped, Table, Tracked};
use serde::{Deserialize, Serialize};

use crate::{
    Action, Alarm, Auth, Done, Events, Found, KeyValue, LeaseId, LeaseView, Op, Outcome, Put, Range, Refusal, Reply,
    Sender, Span, cost,
    execution::{Execution, length},
    history::History,
    leases::{LeaseRef, Leases},
    limits::{ALMOST_FULL_BYTES, AUTH_WORK, CHANGE_WORK, TICK_CHANGES_MAX, VISITED_KEYS_MAX},
    locks::Fences,
    pieces::{Pieces, Task},
    restrictions::Restrictions,
};

/// The coordination store behind the log.
#[derive(Clone, Debug, Default)]
pub struct Keys {
    pub(crate) history: History,
    pub(crate) leases: Leases,
    pub(crate) pieces: Pieces,
    pub(crate) fences: Fences,
    numbers: Tracked<NumbersTable>,
    restrictions: Restrictions,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Numbers {
    /// The revision of the last change. The empty store has 1, as in etcd.
    revision: i64,
    /// The history before this revision is compacted; -1 before the first compaction.
    compacted: i64,
    /// The place of the last change.
    places: u64,
    /// Up to this place, the history has been cleaned up.
    cleaned: u64,
    /// All leases count from this steady time at least.
    leases_from_ms: u64,
    /// A new leader has begun, and the leases do not count from then yet.
    has_new_leader: bool,
}

impl Default for Numbers {
    fn default() -> Self {
        Self { revision: 1, compacted: -1, places: 0, cleaned: 0, leases_from_ms: 0, has_new_leader: false }
    }
}

#[derive(Clone, Debug)]
struct NumbersTable;

impl Table for NumbersTable {
    const NAME: &'static str = "key_numbers";
    type Key = u64;
    type Value = Numbers;
}

/// The only row of the table. A store that was never used has none.
const ROW: u64 = 1;

/// The time that the holder of a lost lease has to renew it.
const LOST_LEASE_TTL_S: i64 = 60;

impl Keys {
    fn numbers(&self) -> Numbers {
        self.numbers.get(&ROW).copied().unwrap_or_default()
    }

    fn change_numbers(&mut self, change: impl FnOnce(&mut Numbers)) {
        let mut numbers = self.numbers();
        change(&mut numbers);
        self.numbers.insert(ROW, numbers);
    }

    /// Applies an operation.
    pub fn apply(&mut self, op: &Op, at: At) -> Reply {
        let (sender, op) = op.split();
        if let (Sender::Node, Op::Outage { ms }) = (sender, op)
            && self.leases.pause(*ms)
        {
            self.change_numbers(|numbers| numbers.has_new_leader = false);
        }
        self.begin_leases(at);
        self.pieces.begin_entry(at);
        let mut outcome = self.pieces.admit(op).and_then(|()| self.permits(sender, op)).and_then(|()| match op {
            Op::Do(action) if self.pieces.are_on() && action.has_range() => {
                self.begin(Task::Action(Execution::new(action, self.revision())), at)
            }
            Op::Large(action) => {
                self.begin(Task::Action(Execution::unlimited(action.without_returns(), self.revision())), at)
            }
            Op::Do(action) => {
                let (before, places) = (self.revision(), self.places());
                cost::check(action, &self.history, before)?;
                let done = self.check(action, before).map(|()| self.run(action, before))?;
                let changes = usize::try_from(self.places() - places).unwrap_or(0);
                self.pieces.spend(changes * CHANGE_WORK + (op.weight_bytes() + done.bytes()) / 1024);
                Ok(Outcome::Done(done))
            }
            Op::Compact { revision } => self.compact(*revision),
            Op::Grant { lease, ttl_s } => {
                self.leases.grant(*lease, *ttl_s, at.now_ms).map(|()| Outcome::Granted { ttl_s: *ttl_s })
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
            Op::From { .. } => Err(Refusal::Denied), // An operation has only one sender.
            Op::Pieces { work } => {
                self.pieces.turn_on(*work);
                Ok(Outcome::PiecesSet)
            }
            Op::LeaseTime { lease } => Ok(Outcome::Lease(self.lease_time(*lease))),
        });
        self.leave_values(&mut outcome);
        self.end_entry();
        Reply { revision: self.revision(), outcome }
    }

    /// Makes the reply to a log entry the same on all replicas.
    pub(crate) fn leave_values(&self, outcome: &mut Result<Outcome, Refusal>) {
        if let (Ok(Outcome::Done(done)), true) = (outcome, self.history.format.has(Feature::ValueRows)) {
            done.for_each_key(&mut KeyValue::leave_value);
        }
    }

    fn end_entry(&mut self) {
        if self.history.format.has(Feature::SteadyTime) {
            self.leases.count_leaders();
        }
    }

    fn renew(&mut self, lease: LeaseId, at: At) -> i64 {
        if self.pieces.is_ending(lease) { 0 } else { self.leases.renew(lease, at.now_ms) }
    }

    /// Checks that the sender may execute an operation, and that no alarm forbids it.
    pub(crate) fn permits(&self, sender: &Sender, op: &Op) -> Result<(), Refusal> {
        self.restrictions.check(sender, op, &self.leases)
    }

    /// Lets time take effect: the operation in flight continues, or else leases end and the history is cleaned up behind a compaction.
    pub fn tick(&mut self, at: At) {
        self.begin_leases(at);
        self.pieces.begin_entry(at);
        if self.in_flight().is_some() {
            self.resume(self.pieces.left());
        } else {
            self.end_leases(self.numbers().leases_from_ms, at);
            self.clean();
        }
        self.end_entry();
    }

    fn clean(&mut self) {
        let Numbers { compacted, cleaned, .. } = self.numbers();
        if self.history.has_unclean(cleaned, compacted) {
            let before = self.change_count();
            let cleaned = self.history.clean(cleaned, compacted, TICK_CHANGES_MAX);
            self.change_numbers(|numbers| numbers.cleaned = cleaned);
            self.pieces.spend((before - self.change_count()) * CHANGE_WORK);
        }
    }

    /// The earliest time at which [`Keys::tick`] would change something.
    pub fn next_due_ms(&self) -> Option<u64> {
        let Numbers { compacted, cleaned, has_new_leader, .. } = self.numbers();
        let is_due = has_new_leader || self.in_flight().is_some() || self.history.has_unclean(cleaned, compacted);
        if is_due { Some(0) } else { self.leases.due_ms() }
    }

    /// A new leader has begun. How long there was none is known with the next operation.
    pub fn leader_changed(&mut self) {
        if self.leases.due_ms().is_some() {
            self.change_numbers(|numbers| numbers.has_new_leader = true);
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

    fn begin_leases(&mut self, at: At) {
        if self.numbers().has_new_leader {
            let steady_ms = self.leases.clock().to_steady(at.now_ms);
            self.change_numbers(|numbers| (numbers.has_new_leader, numbers.leases_from_ms) = (false, steady_ms));
        }
    }

    /// Checks the size of a delete before it is proposed. Without pieces, every replica deletes all its keys in one step.
    ///
    /// # Errors
    /// The range has too many keys.
    pub fn check_delete(&self, span: &Span) -> Result<(), Refusal> {
        let is_large = !self.pieces.are_on()
            && self.len() > VISITED_KEYS_MAX
            && self.history.read(span, i64::MAX).nth(VISITED_KEYS_MAX).is_some();
        if is_large { Err(Refusal::TooCostly) } else { Ok(()) }
    }

    /// Why the store takes no more keys with this limit, if it does not.
    pub fn full(&self, bytes_max: u64) -> Option<String> {
        let [has, limit] = [self.bytes(), bytes_max].map(|bytes| bytes / 1_000_000);
        (self.bytes() >= bytes_max && !self.awaits_next_revision()).then(|| {
            format!(
                "keys and their history take {has} MB, the limit is {limit} MB (store_mb); delete keys, then compact"
            )
        })
    }

    /// Checks what may be wrong with an action but its cost, before any part of it runs. `now` is the revision.
    fn check(&self, action: &Action, now: i64) -> Result<(), Refusal> {
        let mut unreadable = Ok(());
        self.check_part(action, now, matches!(action, Action::Txn(_)), &mut unreadable).and(unreadable)
    }

    /// A put that cannot be done is named before a read that is `unreadable`.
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

    pub(crate) fn check_put(&self, put: &Put, is_in_txn: bool) -> Result<(), Refusal> {
        let lacks_lease = put.lease != LeaseId::NONE && !self.leases.has(put.lease);
        let lacks_key = (put.keeps_value || put.keeps_lease) && self.history.newest(&put.key).is_none();
        match () {
            () if lacks_key && (!lacks_lease || is_in_txn && self.history.format.has(Feature::EtcdReplies)) => {
                Err(Refusal::NoKey)
            }
            () if lacks_lease => Err(Refusal::NoLease),
            () => Ok(()),
        }
    }

    pub(crate) fn is_readable(&self, revision: i64) -> Result<(), Refusal> {
        let Numbers { revision: newest, compacted, .. } = self.numbers();
        match revision {
            0 => Ok(()),
            _ if revision > newest => Err(Refusal::FutureRevision),
            _ if revision < compacted => Err(Refusal::Compacted),
            _ => Ok(()),
        }
    }

    /// Runs a checked action. `before` is the revision before the operation that it is a part of.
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

    pub(crate) fn put(&mut self, put: &Put, revision: i64) -> Option<KeyValue> {
        let previous = self.history.newest(&put.key).cloned();
        let old = previous.as_ref();
        let kept = |keeps: bool| old.filter(|_| keeps);
        let change = KeyValue {
            key: put.key.clone(),
            value: kept(put.keeps_value).map_or(&put.value, KeyValue::deciding_value).clone(),
            absent_bytes: 0,
            created: old.map_or(revision, |old| old.created),
            modified: revision,
            version: old.map_or(1, |old| old.version + 1),
            lease: kept(put.keeps_lease).map_or(put.lease, |old| old.lease),
        };
        self.change(change, old.map(|old| old.lease));
        previous.filter(|_| put.returns_previous)
    }

    /// Deletes the keys of a range, and returns them.
    pub(crate) fn delete(&mut self, span: &Span, revision: i64) -> Vec<KeyValue> {
        let keys: Vec<KeyValue> = self.history.read(span, i64::MAX).cloned().collect();
        for key in &keys {
            self.change(KeyValue::deletion(key.key.clone(), revision), Some(key.lease));
        }
        keys
    }

    /// Adds a change of a key that had this lease.
    pub(crate) fn change(&mut self, change: KeyValue, old_lease: Option<LeaseId>) {
        if old_lease != Some(change.lease) {
            self.leases.detach(old_lease.unwrap_or_default(), &change.key);
            self.leases.attach(change.lease, change.key.clone());
        }
        self.change_numbers(|numbers| (numbers.revision, numbers.places) = (change.modified, numbers.places + 1));
        self.history.add(self.numbers().places, change);
    }

    /// The place of the last change.
    pub(crate) fn places(&self) -> u64 {
        self.numbers().places
    }

    /// Sets the newest revision that readers see.
    pub(crate) fn show_revision(&mut self, revision: i64) {
        self.change_numbers(|numbers| numbers.revision = revision);
    }

    /// Completes a store that has got the changes of another one.
    pub(crate) fn begin_at(&mut self, revision: i64, compacted: i64, auth: Auth) {
        self.change_numbers(|numbers| (numbers.revision, numbers.compacted) = (revision, compacted));
        self.restrictions.set_auth(auth);
    }

    fn compact(&mut self, revision: i64) -> Result<Outcome, Refusal> {
        let Numbers { revision: newest, compacted, .. } = self.numbers();
        if revision <= compacted {
            return Err(Refusal::Compacted);
        }
        if revision > newest {
            return Err(Refusal::FutureRevision);
        }
        // The values that the newest revision replaced stay for its watchers. A full store could never make the next revision
        // that frees them, so it skips one.
        let revision = revision + i64::from(revision == newest && self.history.bytes >= ALMOST_FULL_BYTES);
        self.change_numbers(|numbers| (numbers.compacted, numbers.revision) = (revision, newest.max(revision)));
        Ok(Outcome::Compacted)
    }

    /// The reply to an operation that only reads. `None` if it would change something.
    pub fn read(&self, op: &Op) -> Option<Reply> {
        let (now, (sender, op)) = (self.revision(), op.split());
        if let Err(refusal) = self.permits(sender, op) {
            return Some(Reply { revision: now, outcome: Err(refusal) });
        }
        let outcome = match op {
            Op::Do(action) => match self.check(action, now) {
                Ok(()) => Ok(Outcome::Done(self.look(action, now)?)),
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

    fn look(&self, action: &Action, now: i64) -> Option<Done> {
        match action {
            Action::Range(range) => {
                Some(Done::Range(Range { revision: range.revision_or(now), ..range.clone() }.read(&self.history)))
            }
            Action::Txn(txn) => {
                let succeeded = txn.succeeds(&self.history, now);
                let done = txn.branch(succeeded).iter().map(|action| self.look(action, now));
                Some(Done::Txn { succeeded, done: done.collect::<Option<_>>()? })
            }
            Action::Put(_) | Action::Delete(_) => None,
        }
    }

    /// Splits a range into a piece of `count` keys and the rest, if there is any. Deleted keys count, too. A large key counts
    /// once more for each KiB that it has as of `revision`.
    pub fn split_span(&self, span: &Span, revision: i64, mut count: usize) -> (Span, Option<Span>) {
        self.history.split(span, revision, &mut count)
    }

    /// The keys of a range now.
    pub fn find(&self, span: Span) -> Found {
        Range { revision: self.revision(), ..Range::of(span) }.read(&self.history)
    }

    /// All keys now, in their order. Each deleted one with a history is a `None`, so that a caller can limit its work.
    pub fn all(&self) -> impl Iterator<Item = Option<&KeyValue>> {
        self.history.scan(&Span::prefix(""), self.revision())
    }

    /// The same from a key on, each with its name.
    pub fn all_from(&self, first: bytes::Bytes) -> impl Iterator<Item = (&bytes::Bytes, Option<&KeyValue>)> {
        self.history.scan_named(&Span { key: first, ..Span::prefix("") }, self.revision())
    }

    /// The changes of a range from a revision on, with all those of each revision. Looks at about `limit` changes, and at most at
    /// twice as many. So it does not get past a revision with more than that: [`crate::Watches`] reads those in pieces.
    ///
    /// # Errors
    /// The last compaction, if it was later.
    pub fn events(&self, span: &Span, from: i64, limit: usize) -> Result<Events, i64> {
        let Numbers { revision, compacted, places, .. } = self.numbers();
        if from < compacted {
            return Err(compacted);
        }
        let first = self.history.place_before(from, places);
        let last = self
            .history
            .after(first)
            .next()
            .map(|(place, _)| (place - 1).saturating_add((limit as u64).saturating_mul(2)));
        let beyond = last.and_then(|last| self.history.after(last).next());
        let end = beyond.map_or(i64::MAX, |(_, change)| change.modified).min(revision + 1);
        let changes = self.history.after(first).take_while(|(_, change)| change.modified < end);
        let changes = changes.map(|(place, change)| (change, move || self.history.event(place, change)));
        Ok(Events::collect(changes, span, limit, from.max(end)))
    }

    /// The first `limit` keys of a range as of a revision. Unlike a range read, this does not count the others.
    ///
    /// # Errors
    /// The revision cannot be read.
    pub fn page(&self, span: &Span, revision: i64, limit: usize) -> Result<Vec<KeyValue>, Refusal> {
        self.is_readable(revision)?;
        Ok(self.history.read(span, revision).take(limit).cloned().collect())
    }

    /// The deletions that a revision made in a range.
    pub fn deleted_by(&self, span: &Span, revision: i64) -> Vec<KeyValue> {
        self.history.deleted_by(span, revision).cloned().collect()
    }

    pub fn auth(&self) -> &Auth {
        &self.restrictions.get().auth
    }

    /// The alarms that operators have raised.
    pub fn alarms(&self) -> impl Iterator<Item = Alarm> {
        self.restrictions.get().alarms.iter().copied()
    }

    /// All leases, each with its TTL in seconds.
    pub fn lease_ttls(&self) -> Vec<(LeaseId, i64)> {
        self.leases.table.iter().map(|(id, lease)| (*id, lease.ttl_s)).collect()
    }

    /// The revision of the last change.
    pub fn revision(&self) -> i64 {
        self.numbers().revision
    }

    /// The revision of the last compaction; below 1 if there was none.
    pub fn compacted(&self) -> i64 {
        self.numbers().compacted
    }

    /// How many keys there are.
    pub fn len(&self) -> usize {
        self.pieces.key_count().unwrap_or(self.history.key_count)
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// How many changes the history has, with the newest of each key.
    pub fn change_count(&self) -> usize {
        self.history.changes.len()
    }

    /// The revision of the change that has so many others after it, if there are as many.
    pub fn revision_before(&self, changes: u64) -> Option<i64> {
        let place = self.numbers().places.checked_sub(changes)?;
        self.history.changes.after(place).next().map(|(_, change)| change.modified)
    }

    /// Whether the history is compacted as far as it can be, and has deleted values that only the next revision frees.
    pub fn awaits_next_revision(&self) -> bool {
        let Numbers { revision, compacted, places, .. } = self.numbers();
        compacted == revision && self.history.changes.get(places).is_some_and(KeyValue::is_deleted)
    }

    /// The memory that keys, their history and leases take, roughly.
    pub fn memory_bytes(&self) -> u64 {
        self.bytes() - self.absent_bytes() + self.leases.heap_bytes()
    }

    /// The same when all values are on disk that may be.
    pub fn least_memory_bytes(&self) -> u64 {
        self.memory_bytes() - self.history.changes.warm_bytes()
    }

    /// The least memory of the first `keys_max` keys in these spans, without their history.
    pub fn memory_of(&self, spans: &[Span], keys_max: usize) -> u64 {
        let keys = spans.iter().flat_map(|span| self.history.read(span, self.revision())).take(keys_max);
        keys.map(|key| key.bytes() - key.value_bytes().saturating_sub(crate::limits::KEPT_VALUE_BYTES_MAX) as u64).sum()
    }

    /// The memory of the tables that hold no keys and no leases.
    pub fn overhead_bytes(&self) -> u64 {
        let Self { history: _, leases: _, pieces, fences: _, numbers, restrictions } = self;
        let of_pieces = pieces.table.heap_bytes() + pieces.replies.heap_bytes();
        of_pieces + numbers.heap_bytes() + restrictions.table.heap_bytes()
    }

    /// The part of [`Keys::bytes`] that is only on disk.
    pub fn absent_bytes(&self) -> u64 {
        self.history.changes.absent_bytes()
    }

    /// The size of the keys and their history: the same on all replicas.
    pub fn bytes(&self) -> u64 {
        self.history.bytes
    }

    /// A lease with its keys. An operation in flight may have changed some of them.
    pub(crate) fn lease(&self, lease: LeaseId) -> Option<LeaseView> {
        Some(LeaseView { keys: self.leases.keys(lease).iter().cloned().collect(), ..self.lease_time(lease)? })
    }

    /// A lease without its keys.
    pub fn lease_time(&self, lease: LeaseId) -> Option<LeaseView> {
        self.leases.view(lease, self.numbers().leases_from_ms)
    }

    pub fn leases(&self) -> impl Iterator<Item = LeaseId> {
        self.leases.table.iter().map(|(lease, _)| *lease)
    }

    pub fn lease_refs(&self) -> impl Iterator<Item = LeaseRef<'_>> {
        self.leases.all(self.numbers().leases_from_ms)
    }

    pub fn lease_count(&self) -> usize {
        self.leases.table.len()
    }

    fn all_leases(&self) -> Outcome {
        Outcome::Leases(self.leases().collect())
    }

    /// Every table: schema, writing, snapshots and restoring follow from this list.
    pub fn tables(&mut self) -> [&mut dyn Persisted; 8] {
        let Self { history, leases, pieces, numbers, restrictions, .. } = self;
        [
            &mut history.changes,
            &mut leases.table,
            numbers,
            &mut restrictions.table,
            &mut pieces.table,
            &mut pieces.replies,
            &mut leases.pauses,
            &mut history.values,
        ]
    }

    /// Completes a store whose tables have been loaded.
    pub fn restore(&mut self) {
        self.history.restore();
        let keys = self.history.read(&Span::prefix(""), i64::MAX);
        self.leases.restore(keys.filter(|key| key.lease != LeaseId::NONE).map(|key| (key.lease, key.key.clone())));
    }

    /// As [`Keys::restore`], for tables that have lost rows. `lost_values` are the places of the changes without a value, in order.
    pub fn restore_without(&mut self, lost_values: &[u64], now_ms: u64) {
        let last = self.history.after(self.places()).last().map(|(place, change)| (place, change.modified));
        if let Some((place, revision)) = last {
            self.change_numbers(|numbers| {
                *numbers = Numbers { revision, compacted: revision, places: place, ..*numbers }
            });
        }
        self.history.forget(lost_values);
        self.restore();
        let leases = self.history.read(&Span::prefix(""), i64::MAX).map(|key| key.lease);
        for lease in Vec::from_iter(leases.filter(|lease| *lease != LeaseId::NONE && !self.pieces.is_ending(*lease))) {
            // A lease that exists is refused, and stays as it is.
            let _ = self.leases.grant(lease, LOST_LEASE_TTL_S, now_ms);
        }
    }

    /// The share of the store in the state hash: 0 if it was never used.
    pub fn digest(&self) -> u64 {
        let tables = [
            self.history.changes.digest(&self.history.values),
            self.leases.table.digest(),
            self.numbers.digest(),
            self.restrictions.table.digest(),
            self.pieces.table.digest(),
            self.pieces.replies.digest(),
            self.leases.pauses.digest(),
        ];
        tables.into_iter().fold(0, u64::wrapping_add)
    }

    /// Leaves out revisions, for a new cluster that continues from an old state: the old cluster may have used them. Clients that
    /// watch learn that their revision is gone, and read the keys again. `may_have_lost`: also if this state has never had a key.
    pub fn skip_revisions(&mut self, count: u64, may_have_lost: bool) {
        self.resume(usize::MAX); // Its changes have a revision of the old cluster.
        if may_have_lost || self.numbers.get(&ROW).is_some() {
            self.change_numbers(|numbers| {
                numbers.revision = numbers.revision.saturating_add_unsigned(count);
                numbers.compacted = numbers.revision;
            });
        }
    }
}
