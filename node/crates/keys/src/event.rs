//! Changes of keys, as watchers receive them.

use crate::{KeyValue, Span};

/// Once a batch of events reaches this size, it ends at the next revision boundary.
const BATCH_BYTES: u64 = 1 << 20;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Event {
    pub change: KeyValue,
    /// The key before this change, if it existed.
    pub previous: Option<KeyValue>,
}

/// The events of consecutive revisions. A revision is never split.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Events {
    pub events: Vec<Event>,
    /// The first revision after this batch.
    pub next: i64,
}

impl Event {
    pub(crate) fn bytes(&self) -> u64 {
        self.change.bytes() + self.previous.as_ref().map_or(0, KeyValue::bytes)
    }
}

impl Events {
    /// Iterates over all key-values in the events, both new and previous.
    pub fn keys_mut(&mut self) -> impl Iterator<Item = &mut KeyValue> {
        self.events.iter_mut().flat_map(|event| [&mut event.change].into_iter().chain(&mut event.previous))
    }

    /// Collects the events in `span`, looking at about `limit` changes. Each change comes with a function that builds
    /// its event. `end` is the first revision after all of `changes`.
    pub(crate) fn collect<'a>(
        changes: impl Iterator<Item = (&'a KeyValue, impl FnOnce() -> Event)>,
        span: &Span,
        limit: usize,
        end: i64,
    ) -> Events {
        let mut events = Vec::new();
        let mut bytes = 0;
        let mut revision = 0;
        for (seen, (change, make_event)) in changes.enumerate() {
            if (seen >= limit || bytes >= BATCH_BYTES) && change.modified != revision {
                return Events { events, next: change.modified };
            }
            revision = change.modified;
            if span.contains(&change.key) {
                let event = make_event();
                bytes += event.bytes();
                events.push(event);
            }
        }
        Events { events, next: end }
    }
}
