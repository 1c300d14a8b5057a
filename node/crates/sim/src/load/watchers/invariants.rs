//! Checks the nine guarantees that a watch gives.
//!
//! | invariant | a watcher receives |
//! |---|---|
//! | ordered | events in the order of their revisions |
//! | unique | no event twice |
//! | atomic | all events of a revision in one response |
//! | reliable | every event, unless it is told of a compaction |
//! | resumable | first the event at or after the revision that it starts at |
//! | bookmarkable | a progress report only after all events up to its revision |
//! | previous value | the value before each change, if it asked for it |
//! | create flag | the right version and creation revision |
//! | filter | only the keys and kinds of events that it asked for |

use raftdeck_keys::{Event, Interest};

use super::model::Model;
use crate::violation::Violation;

/// What one watcher has received across all its streams.
pub(super) struct Received {
    pub(super) interest: Interest,
    /// The watcher has received all events before this revision.
    next: i64,
    /// Whether the current stream has yet to deliver its first event.
    has_resumed: bool,
}

impl Received {
    pub(super) fn new(interest: Interest, start: i64) -> Received {
        Received { interest, next: start, has_resumed: true }
    }

    /// Starts a new stream, and returns the revision to start it at.
    pub(super) fn resume(&mut self) -> i64 {
        self.has_resumed = true;
        self.next
    }

    /// Checks that a response contains exactly the next events due, and ends at a revision boundary.
    pub(super) fn check_events(&mut self, events: &[Event], model: &Model) -> Result<(), Violation> {
        let Some(last) = events.last().map(|event| event.change.modified) else { return Ok(()) };
        // Take one extra event, to check below whether the response ends in the middle of a revision.
        let due: Vec<&Event> = self.due(model).take(events.len() + 1).collect();
        for (position, event) in events.iter().enumerate() {
            let change = &event.change;
            let earlier = &events[..position];
            let is_same = |other: &Event| (other.change.modified, &other.change.key) == (change.modified, &change.key);
            // Name the first guarantee that this event breaks, if any. The match is on the expected event at this
            // position, or `None` if a different event was expected.
            let invariant =
                match due.get(position).filter(|expected| is_same(expected) && expected.change.value == change.value) {
                    _ if !self.wants(event) => "filter",
                    _ if earlier.iter().any(|other| other.change.modified > change.modified) => "ordered",
                    None if self.has_resumed && position == 0 => "resumable",
                    None if change.modified < self.next || earlier.iter().any(is_same) => "unique",
                    None => "reliable",
                    Some(expected) if expected.change != *change => "create flag",
                    Some(expected)
                        if event.previous != expected.previous.clone().filter(|_| self.interest.with_previous) =>
                    {
                        "previous value"
                    }
                    Some(_) => continue,
                };
            return Err(self.violation(invariant, &format!("expected {:?}, got {event:?}", due.get(position))));
        }
        if let Some(missing) = due.get(events.len()).filter(|missing| missing.change.modified == last) {
            return Err(self.violation("atomic", &format!("the response lacks {missing:?}")));
        }
        self.next = last + 1;
        self.has_resumed = false;
        Ok(())
    }

    /// Checks a progress report. The watcher must already have all its events up to `revision`.
    pub(super) fn check_progress(&mut self, revision: i64, model: &Model) -> Result<(), Violation> {
        let missing = self.due(model).next().filter(|missing| missing.change.modified <= revision);
        if missing.is_some() || !(self.next - 1..=model.revision).contains(&revision) {
            return Err(self.violation("bookmarkable", &format!("it got progress to {revision}; missing: {missing:?}")));
        }
        self.next = revision + 1;
        Ok(())
    }

    /// Checks a watch that was cancelled by a compaction. The watcher continues at the compacted revision.
    pub(super) fn check_compacted(&mut self, revision: i64, model: &Model) -> Result<(), Violation> {
        if revision <= self.next || !model.compactions.contains(&revision) {
            return Err(self.violation("resumable", &format!("it was cancelled for a compaction at {revision}")));
        }
        self.next = revision;
        Ok(())
    }

    pub(super) fn check_complete(&self, model: &Model) -> Result<(), Violation> {
        self.due(model)
            .next()
            .map_or(Ok(()), |missing| Err(self.violation("reliable", &format!("it never got {missing:?}"))))
    }

    /// Returns the events that the watcher has yet to receive.
    fn due<'a>(&self, model: &'a Model) -> impl Iterator<Item = &'a Event> {
        let first = model.events.partition_point(|event| event.change.modified < self.next);
        model.events[first..].iter().filter(|event| self.wants(event))
    }

    /// Whether an event passes the watcher's filter. A deletion has version 0.
    fn wants(&self, event: &Event) -> bool {
        let is_skipped = if event.change.version == 0 { self.interest.skips_deletes } else { self.interest.skips_puts };
        !is_skipped && self.interest.span.contains(&event.change.key)
    }

    pub(super) fn violation(&self, invariant: &'static str, evidence: &str) -> Violation {
        Violation::Watch { invariant, revision: self.next, evidence: evidence.into() }
    }
}
