//! The watches of one node. They are not replicated.
//!
//! We read new changes from the store once, into a bounded buffer that all watches share. A watch is just a position.
//! When its client is ready, the watch takes events from the buffer, or from the history if it has fallen far behind. A
//! slow client therefore uses no extra memory and misses no events.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use bytes::Bytes;

use crate::{Event, Events, Keys, Span, watch_index::WatchIndex};

/// What a client wants to receive.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Interest {
    pub span: Span,
    pub skips_puts: bool,
    pub skips_deletes: bool,
    /// Whether to include the key's previous version in each event.
    pub with_previous: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct WatchId(pub(crate) u64);

/// The result of [`Watches::take`].
#[derive(Debug)]
pub enum WatchPoll {
    /// The watch is up to date, and will be woken when there are new events.
    Nothing,
    /// The watch has advanced. The batch may be empty.
    Some(Events),
    /// The buffer no longer has the next events: call [`Watches::take_from_history`].
    TooOld,
}

/// The watches of a node. `W` is a handle that wakes a watch's client.
#[derive(Debug)]
pub struct Watches<W> {
    /// All events of the revisions `start..next`.
    buffer: VecDeque<Event>,
    start: i64,
    /// 0 until the first [`Watches::advance`].
    next: i64,
    bytes: u64,
    bytes_max: u64,
    last_id: u64,
    watches: BTreeMap<WatchId, Watch<W>>,
    index: WatchIndex,
}

#[derive(Debug)]
struct Watch<W> {
    interest: Interest,
    /// The first revision that the client still needs.
    next: i64,
    /// Whether the watch may have events to take.
    is_behind: bool,
    partial: PartialRevision,
    waker: W,
}

/// The progress through a revision that has too many changes to read in one call.
#[derive(Debug, Default)]
struct PartialRevision {
    /// The sequence number of the last change read, or 0 before the first call.
    last_seq: u64,
    events: Vec<Event>,
}

impl<W> Watches<W> {
    /// Creates an empty set of watches, with a buffer of at most `bytes_max`.
    pub fn new(bytes_max: u64) -> Self {
        let (buffer, watches, index) = Default::default();
        Self { buffer, start: 0, next: 0, bytes: 0, bytes_max, last_id: 0, watches, index }
    }

    /// Iterates over the watched ranges.
    pub fn spans(&self) -> impl ExactSizeIterator<Item = &Span> {
        self.watches.values().map(|watch| &watch.interest.span)
    }

    /// Adds a watch from revision `start`. The caller must then take events until there are none left.
    pub fn add(&mut self, interest: Interest, start: i64, waker: W) -> WatchId {
        self.last_id += 1;
        let id = WatchId(self.last_id);
        self.index.insert(&interest.span, id);
        self.watches.insert(
            id,
            Watch { interest, next: start, is_behind: start < self.next, partial: Default::default(), waker },
        );
        id
    }

    pub fn remove(&mut self, id: WatchId) {
        if let Some(watch) = self.watches.remove(&id) {
            self.index.remove(&watch.interest.span, id);
        }
    }

    /// Buffers about `limit` new changes, and wakes the affected watches. Returns the first unread revision.
    pub fn advance(&mut self, keys: &Keys, limit: usize, mut wake: impl FnMut(&W)) -> i64 {
        let is_needed = self.next > 0 && !self.watches.is_empty();
        match is_needed.then(|| keys.events(&Span::prefix(""), self.next, limit)) {
            // The next revision is too large to buffer, so each watch reads its own part from the history.
            Some(Ok(Events { next, .. })) if next == self.next && next <= keys.revision() => {
                for watch in self.watches.values_mut().filter(|watch| !watch.is_behind) {
                    watch.next = watch.next.max(next);
                }
                self.restart_at(next + 1, wake);
            }
            Some(Ok(Events { events, next })) => {
                self.wake_affected(&events, next, &mut wake);
                events.into_iter().for_each(|event| self.push(event));
                self.next = next;
            }
            // Either we have no watches or position yet, or our position has been compacted.
            None | Some(Err(_)) => self.restart_at(keys.revision() + 1, wake),
        }
        self.next
    }

    /// Empties the buffer. Watches that need the skipped changes fall back to the history, which reports compactions.
    fn restart_at(&mut self, revision: i64, mut wake: impl FnMut(&W)) {
        self.buffer.clear();
        self.start = revision;
        self.next = revision;
        self.bytes = 0;
        for watch in self.watches.values_mut().filter(|watch| watch.next < revision) {
            watch.is_behind = true;
            wake(&watch.waker);
        }
    }

    /// Wakes the watches affected by new events. Each is visited once, however many events there are.
    fn wake_affected(&mut self, events: &[Event], end: i64, wake: &mut impl FnMut(&W)) {
        if events.is_empty() {
            return;
        }
        let keys: BTreeSet<Bytes> = events.iter().map(|event| event.change.key.clone()).collect();
        for id in self.index.candidates(&keys) {
            let Some(watch) = self.watches.get_mut(&id) else { continue };
            let span = &watch.interest.span;
            // The watch is affected if the first changed key at or after its range's start lies within the range.
            let is_affected = keys.range::<Bytes, _>(&span.key..).next().is_some_and(|key| span.contains(key));
            if is_affected && !watch.is_behind && watch.next < end {
                // The watch was up to date, so it can skip straight to the new events.
                (watch.is_behind, watch.next) = (true, watch.next.max(self.next));
                wake(&watch.waker);
            }
        }
    }

    /// Buffers an event, and evicts the oldest events if the buffer is full.
    fn push(&mut self, event: Event) {
        self.bytes += event.bytes();
        self.buffer.push_back(event);
        while self.bytes > self.bytes_max
            && let Some(oldest) = self.buffer.pop_front()
        {
            self.bytes -= oldest.bytes();
            self.start = oldest.change.modified + 1;
        }
    }

    /// Takes a watch's next events from the buffer, looking at about `limit` changes.
    pub fn take(&mut self, id: WatchId, limit: usize) -> WatchPoll {
        let Some(watch) = self.watches.get_mut(&id).filter(|watch| watch.is_behind) else { return WatchPoll::Nothing };
        if watch.next < self.start {
            return WatchPoll::TooOld;
        }
        let first = self.buffer.partition_point(|event| event.change.modified < watch.next);
        let changes = self.buffer.range(first..).map(|event| (&event.change, || event.clone()));
        let events = Events::collect(changes, &watch.interest.span, limit, self.next);
        WatchPoll::Some(watch.deliver(events, self.next))
    }

    /// Like [`Watches::take`], but reads the history. A large revision takes several calls, and the last call returns
    /// all of its events.
    ///
    /// # Errors
    /// If the next events have been compacted, returns the revision of the compaction.
    pub fn take_from_history(&mut self, id: WatchId, keys: &Keys, limit: usize) -> Result<Events, i64> {
        let Some(watch) = self.watches.get_mut(&id) else { return Ok(Events::default()) };
        let events = keys.events(&watch.interest.span, watch.next, limit)?;
        // If we made no progress although the revision exists, it is too large to read at once.
        if events.next == watch.next && watch.next <= keys.revision() {
            return Ok(watch.read_piece(keys, limit, self.next));
        }
        Ok(watch.deliver(events, self.next))
    }

    /// Returns the revision up to which a watch has taken all events. `None` if it is behind or ahead of the buffer.
    pub fn progress(&self, id: WatchId) -> Option<i64> {
        let watch = self.watches.get(&id)?;
        (!watch.is_behind && watch.next <= self.next).then_some(self.next - 1)
    }
}

impl<W> Watch<W> {
    /// Advances the watch past these events, and returns those that its client asked for.
    fn deliver(&mut self, mut batch: Events, buffer_end: i64) -> Events {
        self.move_to(batch.next, buffer_end);
        self.select(&mut batch.events);
        batch
    }

    /// Reads the next piece of a large revision.
    fn read_piece(&mut self, keys: &Keys, limit: usize, buffer_end: i64) -> Events {
        let from = (self.next, self.partial.last_seq);
        let (mut piece, rest) = keys.history.piece_of_revision(&self.interest.span, from, keys.last_seq(), limit);
        self.select(&mut piece);
        self.partial.events.append(&mut piece);
        if let Some(seq) = rest {
            self.partial.last_seq = seq;
            return Events { events: Vec::new(), next: self.next };
        }
        let events = std::mem::take(&mut self.partial.events);
        self.move_to(self.next + 1, buffer_end);
        Events { events, next: self.next }
    }

    fn move_to(&mut self, next: i64, buffer_end: i64) {
        self.next = next;
        self.is_behind = next < buffer_end;
        self.partial = PartialRevision::default();
    }

    /// Drops the events and previous versions that the client did not ask for.
    fn select(&self, events: &mut Vec<Event>) {
        let Interest { skips_puts, skips_deletes, with_previous, .. } = self.interest;
        events.retain(|event| if event.change.is_deleted() { !skips_deletes } else { !skips_puts });
        if !with_previous {
            events.iter_mut().for_each(|event| event.previous = None);
        }
    }
}
