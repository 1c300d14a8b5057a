//! The wait queue behind a lock or an election. Each client creates a key `NAME/LEASE`, and the client with the oldest
//! key is the holder. Every other client watches its predecessor, so a deletion only wakes one client.

use std::sync::Arc;

use bytes::Bytes;
use raftdeck_keys::{
    Action, Bounds, Compare, Delete, Done, Found, Interest, KeyValue, LeaseId, Op, Put, Range, Relation, SortBy, Span,
    Target, Txn, WatchPoll,
};
use raftdeck_shared::task;
use tokio::sync::Notify;
use tonic::Status;

use super::{convert::done, store::Store};

/// The TTL of the lease that we grant if the client does not provide one.
const TTL_S: i64 = 60;

/// A client's place in the queue. Dropping it before the lock is acquired removes it from the queue.
pub(super) struct QueueEntry {
    store: Store,
    pub(super) key: Bytes,
    pub(super) lease: i64,
    /// The revision that created the key. It orders the queue, and is never reused.
    pub(super) created: i64,
    /// The revision at which this call wrote the key. A later call with the same lease rewrites and takes over the key.
    written: i64,
    is_held: bool,
}

/// Returns the range that covers all of a queue's keys.
pub(super) fn queue_span(name: &[u8]) -> Span {
    Span::prefix([name, b"/"].concat())
}

/// Returns a comparison that is true as long as `key` has not been deleted since revision `created`.
pub(super) fn key_still_exists(key: &Bytes, created: i64) -> Compare {
    Compare { span: Span::one(key.clone()), relation: Relation::Equal, target: Target::Created(created) }
}

impl Store {
    /// Does a linearizable range read. Returns the store's revision and the keys found.
    pub(super) async fn find(&self, range: Range) -> Result<(i64, Found), Status> {
        let reply = self.run(Op::Do(Action::Range(range))).await?;
        let revision = reply.revision;
        match done(reply)? {
            Done::Range(found) => Ok((revision, found)),
            other => Err(Status::internal(format!("not the reply to a read: {other:?}"))),
        }
    }

    /// Runs a transaction. Returns the revision, and whether its comparisons held.
    pub(super) async fn transact(&self, txn: Txn) -> Result<(i64, bool), Status> {
        let reply = self.run(Op::Do(Action::Txn(txn))).await?;
        let revision = reply.revision;
        match done(reply)? {
            Done::Txn { succeeded, .. } => Ok((revision, succeeded)),
            other => Err(Status::internal(format!("not the reply to a transaction: {other:?}"))),
        }
    }

    /// Returns the queue's oldest key as of `revision`, where 0 means the current revision.
    pub(super) async fn oldest_key(&self, name: &[u8], revision: i64) -> Result<(i64, Option<KeyValue>), Status> {
        let range = Range { revision, limit: 1, sort_by: SortBy::Created, ..Range::of(queue_span(name)) };
        let (revision, found) = self.find(range).await?;
        Ok((revision, found.keys.into_iter().next()))
    }

    /// Waits for the first change to `span` after `revision`. Returns its revision, or `None` if it was compacted.
    pub(super) async fn next_change(&self, span: Span, revision: i64) -> Result<Option<i64>, Status> {
        let wake = Arc::new(Notify::new());
        let watcher = self.feed.watch(Interest { span, ..Interest::default() }, revision + 1, &wake)?;
        loop {
            let batch = match watcher.take() {
                WatchPoll::Nothing => tokio::select! {
                    () = wake.notified() => continue,
                    status = self.moved_away() => return Err(status),
                },
                WatchPoll::Some(batch) => Ok(batch),
                WatchPoll::TooOld => self.query(watcher.history_reader()).await?,
            };
            let Ok(batch) = batch else { return Ok(None) };
            if let Some(event) = batch.events.first() {
                return Ok(Some(event.change.modified));
            }
        }
    }
}

impl QueueEntry {
    /// Joins the queue, or reuses the lease's existing place. In both cases, sets the key to `value`.
    pub(super) async fn enqueue(store: &Store, name: &[u8], lease: i64, value: Bytes) -> Result<QueueEntry, Status> {
        let lease = if lease == 0 { store.grant(0, TTL_S).await?.id } else { lease };
        let key = Bytes::from([name, format!("/{lease:x}").as_bytes()].concat());
        let put = Put { key: key.clone(), value, lease: LeaseId(lease), returns_previous: true, ..Put::default() };
        let reply = store.run(Op::Do(Action::Put(put))).await?;
        let written = reply.revision;
        let created = if let Done::Put { previous: Some(old) } = done(reply)? { old.created } else { written };
        Ok(QueueEntry { store: store.clone(), key, lease, created, written, is_held: false })
    }

    /// Waits until no older key remains, so that we hold the lock. Returns the revision at which we saw that.
    pub(super) async fn wait_until_first(mut self, name: &[u8]) -> Result<(i64, QueueEntry), Status> {
        loop {
            let older = Range {
                limit: 2,
                sort_by: SortBy::Created,
                descending: true,
                created: Bounds { min: 0, max: self.created },
                ..Range::of(queue_span(name))
            };
            // The newest match is our own key, unless its lease has expired. The next one is our predecessor.
            let (revision, found) = self.store.find(older).await?;
            let mut keys = found.keys.into_iter();
            if keys.next().is_none_or(|own| own.key != self.key) {
                return Err(Status::unknown("mutex: session is expired"));
            }
            let Some(before) = keys.next() else {
                self.is_held = true;
                return Ok((revision, self));
            };
            self.store.next_change(Span::one(before.key), revision).await?;
        }
    }
}

impl Drop for QueueEntry {
    fn drop(&mut self) {
        if self.is_held {
            return;
        }
        let (store, key) = (self.store.clone(), self.key.clone());
        // Only delete the key if we were the last to write it, since a later call may have taken it over.
        let compares = vec![Compare {
            span: Span::one(key.clone()),
            relation: Relation::Equal,
            target: Target::Modified(self.written),
        }];
        let success = vec![Action::Delete(Delete { span: Span::one(key), ..Delete::default() })];
        // If the deletion fails, the key is removed when its lease expires.
        task::spawn(async move { store.transact(Txn { compares, success, failure: Vec::new() }).await.map(drop) });
    }
}
