//! The newest changes of keys, for the watches of this node.
//!
//! One task reads the changes out of the replica, once for all watches, and wakes those that they concern. A watch takes them when
//! its client can receive them. If it is so far behind that they are no longer here, it reads them from the history of the keys. So
//! a slow client costs nothing, and none loses a change.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap, VecDeque},
    sync::{Arc, Mutex, MutexGuard},
};

use bytes::Bytes;
use raftdeck_keys::{Event, Events, Span};
use tokio::sync::{Notify, watch};

use crate::handle::Handle;

/// Most changes that are kept for watches, and most that are read from the replica in one go.
const KEPT_MAX: usize = 10_000;
const READ_MAX: usize = 1_000;

/// Most watches of this node.
const WATCHES_MAX: usize = 100_000;

#[derive(Debug, Default)]
pub(crate) struct Feed {
    state: Mutex<State>,
    /// [`State::next`], for tasks that wait for it.
    next: watch::Sender<i64>,
}

#[derive(Debug, Default)]
struct State {
    events: VecDeque<Event>,
    /// All changes of the revisions from `start` on are here, up to `next`, which is not.
    start: i64,
    next: i64,
    last_id: u64,
    watches: BTreeMap<u64, Watch>,
    /// The watches of single keys, and the others.
    of_key: HashMap<Bytes, BTreeSet<u64>>,
    of_range: BTreeSet<u64>,
}

#[derive(Debug)]
struct Watch {
    span: Span,
    /// The first revision that the client does not have.
    next: i64,
    /// There are changes for it.
    is_behind: bool,
    wake: Arc<Notify>,
}

/// The result of polling the feed for a watch.
#[derive(Debug)]
pub(super) enum Taken {
    /// Nothing up to a revision, which is not included. `None` if the watch begins later.
    Nothing(Option<i64>),
    Some(Events),
    /// The changes from this revision on must be read from the history.
    TooOld(i64),
}

/// A watch, until it is dropped.
#[derive(Debug)]
pub(super) struct Watcher {
    feed: Arc<Feed>,
    id: u64,
}

impl Feed {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("no holder panics")
    }

    /// Waits until all changes up to a revision are here.
    pub(super) async fn reach(&self, revision: i64) {
        let _ = self.next.subscribe().wait_for(|next| *next > revision).await; // The sender lives as long as this.
    }

    /// Adds a watch of the changes from a revision on. `None` if there are too many.
    pub(super) fn watch(self: &Arc<Self>, span: Span, next: i64, wake: &Arc<Notify>) -> Option<Watcher> {
        let mut state = self.lock();
        if state.watches.len() >= WATCHES_MAX {
            return None;
        }
        state.last_id += 1;
        let id = state.last_id;
        match span.single() {
            Some(key) => state.of_key.entry(key.clone()).or_default().insert(id),
            None => state.of_range.insert(id),
        };
        let is_behind = next < state.next;
        state.watches.insert(id, Watch { span, next, is_behind, wake: Arc::clone(wake) });
        Some(Watcher { feed: Arc::clone(self), id })
    }
}

impl State {
    /// Adds the changes of the next revisions.
    fn add(&mut self, Events { events, next }: Events) {
        for event in events {
            let of_key = self.of_key.get(&event.change.key).into_iter().flatten();
            for id in of_key.chain(&self.of_range) {
                let Some(watch) = self.watches.get_mut(id) else { continue };
                let revision = event.change.modified;
                if !watch.is_behind && watch.next <= revision && watch.span.contains(&event.change.key) {
                    (watch.is_behind, watch.next) = (true, revision);
                    watch.wake.notify_one();
                }
            }
            self.events.push_back(event);
        }
        self.next = next;
        while self.events.len() > KEPT_MAX
            && let Some(oldest) = self.events.pop_front()
        {
            // The other changes of that revision leave with it.
            self.start = oldest.change.modified + 1;
            while self.events.pop_front_if(|event| event.change.modified < self.start).is_some() {}
        }
    }

    /// The changes up to a revision were compacted before they were read.
    fn skip(&mut self, compacted: i64) {
        self.events.clear();
        (self.start, self.next) = (compacted, compacted);
        for watch in self.watches.values_mut() {
            watch.is_behind = true;
            watch.wake.notify_one();
        }
    }
}

impl Watcher {
    /// Takes the next changes, at most about `limit`.
    pub(super) fn take(&self, limit: usize) -> Taken {
        let mut state = self.feed.lock();
        let State { events, start, next, watches, .. } = &mut *state;
        let watch = watches.get_mut(&self.id).expect("it is there until this is dropped");
        if !watch.is_behind {
            return Taken::Nothing(Some(*next).filter(|next| *next >= watch.next));
        }
        if watch.next < *start {
            return Taken::TooOld(watch.next);
        }
        let first = events.partition_point(|event| event.change.modified < watch.next);
        let (mut taken, mut last) = (Vec::new(), 0);
        for event in events.range(first..) {
            let revision = event.change.modified;
            if taken.len() >= limit && revision != last {
                watch.next = revision;
                return Taken::Some(Events { events: taken, next: revision });
            }
            if watch.span.contains(&event.change.key) {
                taken.push(event.clone());
                last = revision;
            }
        }
        (watch.is_behind, watch.next) = (false, watch.next.max(*next));
        if taken.is_empty() { Taken::Nothing(Some(*next)) } else { Taken::Some(Events { events: taken, next: *next }) }
    }

    /// The client has all changes before this revision, out of the history.
    pub(super) fn continue_from(&self, revision: i64) {
        let mut state = self.feed.lock();
        let next = state.next;
        let watch = state.watches.get_mut(&self.id).expect("it is there until this is dropped");
        (watch.next, watch.is_behind) = (revision, revision < next);
    }
}

impl Drop for Watcher {
    fn drop(&mut self) {
        let mut state = self.feed.lock();
        let Some(watch) = state.watches.remove(&self.id) else { return };
        state.of_range.remove(&self.id);
        if let Some(key) = watch.span.single()
            && let Some(ids) = state.of_key.get_mut(key)
        {
            ids.remove(&self.id);
            if ids.is_empty() {
                state.of_key.remove(key);
            }
        }
    }
}

/// Reads the changes out of the replica as they are applied. Ends with the node.
pub(super) async fn run(feed: Arc<Feed>, handle: Handle) {
    let mut revisions = handle.revision();
    let Ok(next) = revisions.wait_for(|revision| *revision > 0).await.map(|revision| *revision + 1) else { return };
    {
        let mut state = feed.lock();
        (state.start, state.next) = (next, next);
    }
    feed.next.send_replace(next);
    loop {
        let next = feed.lock().next;
        if revisions.wait_for(|revision| *revision >= next).await.is_err() {
            return;
        }
        let all = Span::prefix("");
        let read =
            move |replica: &crate::group::Replica, _| replica.machine().service().keys.events(&all, next, READ_MAX);
        match handle.look(read).await {
            Ok(Ok(events)) => feed.lock().add(events),
            Ok(Err(compacted)) => feed.lock().skip(compacted),
            Err(_) => return,
        }
        feed.next.send_replace(feed.lock().next);
    }
}
