//! The queue behind a lock or an election: each client has a key `NAME/LEASE`. The client with the oldest key is the holder.
//! Every other client watches its predecessor, so a deletion wakes one client.

use std::sync::Arc;

use bytes::Bytes;
use raftdeck_keys::{
    Action, Bounds, Compare, Delete, Done, Found, Interest, KeyValue, LeaseId, Op, Put, Range, Relation, SortBy, Span,
    Taken, Target, Txn,
};
use raftdeck_shared::task;
use tokio::sync::Notify;
use tonic::Status;

use super::{convert::done, store::Store};

/// The TTL of the lease that the node grants if the client brings none.
const TTL_S: i64 = 60;

/// A place in the queue. If its client stops waiting, it is given up.
pub(super) struct Place {
    store: Store,
    pub(super) key: Bytes,
    pub(super) lease: i64,
    /// The revision that created it: greater for each later place, and never used again.
    pub(super) created: i64,
    /// The revision at which this call wrote the key. A later call with the same lease writes it again, and owns it from then on.
    written: i64,
    is_held: bool,
}

/// The keys of a queue.
pub(super) fn all(name: &[u8]) -> Span {
    Span::prefix([name, b"/"].concat())
}

/// Holds while the key is the one that this revision created.
pub(super) fn is_same(key: &Bytes, created: i64) -> Compare {
    Compare { span: Span::one(key.clone()), relation: Relation::Equal, target: Target::Created(created) }
}

impl Store {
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

    /// Returns the oldest key as of a revision; 0 is the current revision.
    pub(super) async fn first(&self, name: &[u8], revision: i64) -> Result<(i64, Option<KeyValue>), Status> {
        let range = Range { revision, limit: 1, sort_by: SortBy::Created, ..Range::of(all(name)) };
        let (revision, found) = self.find(range).await?;
        Ok((revision, found.keys.into_iter().next()))
    }

    /// Waits for the first change of these keys after a revision. Returns its revision; `None` if that is compacted.
    pub(super) async fn next_change(&self, span: Span, revision: i64) -> Result<Option<i64>, Status> {
        let wake = Arc::new(Notify::new());
        let watcher = self.feed.watch(Interest { span, ..Interest::default() }, revision + 1, &wake)?;
        loop {
            let batch = match watcher.take() {
                Taken::Nothing => tokio::select! {
                    () = wake.notified() => continue,
                    status = self.moved_away() => return Err(status),
                },
                Taken::Some(batch) => Ok(batch),
                Taken::TooOld => self.query(watcher.history_reader()).await?,
            };
            let Ok(batch) = batch else { return Ok(None) };
            if let Some(event) = batch.events.first() {
                return Ok(Some(event.change.modified));
            }
        }
    }
}

impl Place {
    /// Takes the next place, or the one that the lease has already. Its key then has this value.
    pub(super) async fn take(store: &Store, name: &[u8], lease: i64, value: Bytes) -> Result<Place, Status> {
        let lease = if lease == 0 { store.grant(0, TTL_S).await?.id } else { lease };
        let key = Bytes::from([name, format!("/{lease:x}").as_bytes()].concat());
        let put = Put { key: key.clone(), value, lease: LeaseId(lease), returns_previous: true, ..Put::default() };
        let reply = store.run(Op::Do(Action::Put(put))).await?;
        let written = reply.revision;
        let created = if let Done::Put { previous: Some(old) } = done(reply)? { old.created } else { written };
        Ok(Place { store: store.clone(), key, lease, created, written, is_held: false })
    }

    /// Waits until no older key is left. Returns the revision.
    pub(super) async fn hold(mut self, name: &[u8]) -> Result<(i64, Place), Status> {
        loop {
            let older = Range {
                limit: 2,
                sort_by: SortBy::Created,
                descending: true,
                created: Bounds { min: 0, max: self.created },
                ..Range::of(all(name))
            };
            // The newest of them is this one, unless its lease has ended.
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

impl Drop for Place {
    fn drop(&mut self) {
        if self.is_held {
            return;
        }
        let (store, key) = (self.store.clone(), self.key.clone());
        let compares = vec![Compare {
            span: Span::one(key.clone()),
            relation: Relation::Equal,
            target: Target::Modified(self.written),
        }];
        let success = vec![Action::Delete(Delete { span: Span::one(key), ..Delete::default() })];
        // If that fails, the place ends with its lease.
        task::spawn(async move { store.transact(Txn { compares, success, failure: Vec::new() }).await.map(drop) });
    }
}
