//! Evicts a job's *notes* from memory: its error, its log lines, the notes in its history, and most history events. No
//! operation reads these, so we can evict them like a payload.
//!
//! A job gets the [`Notes`] option once its texts or its history grow long. From then on the notes are excluded from
//! the job's digest, since we must be able to compute it after eviction. The row's checksum still covers the notes, and
//! the digest of the last failure covers the error.

use std::collections::BTreeMap;

use raftdeck_types::Name;
use serde::{Deserialize, Serialize};

use super::{HistoryEvent, HistoryKind, Job, options::JobOption};
use crate::limits::HISTORY_MAX;

/// Texts are evicted once they total this size. Below it, the savings are not worth a database read.
const LONG_BYTES: usize = 96;

/// Likewise, the number of events from which a history is worth evicting.
const LONG_EVENTS: usize = 12;

/// Events whose number is a multiple of this are *milestones*, which are never evicted. They show how far back the
/// history reaches, even when the events around them are evicted.
const MILESTONE_EVERY: u64 = HISTORY_MAX as u64 / 2;

const _: () = assert!(HISTORY_MAX <= u64::BITS as usize, "`Notes::evicted` has one bit for each event");

/// Tracks which texts are only in the state database. Event and line numbers count from the job's first event or line,
/// including any that were dropped.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Notes {
    lines_dropped: u64,
    /// Events and lines below these numbers have empty texts in memory. The values differ between replicas.
    absent_events: u64,
    absent_lines: u64,
    is_error_absent: bool,
    /// A bitmap of the events evicted from `Job::history`. The lowest bit is the oldest event that was not dropped.
    evicted: u64,
}

impl Job {
    pub(super) fn notes(&self) -> Option<Notes> {
        self.options.iter().find_map(|option| if let JobOption::Notes(notes) = option { Some(*notes) } else { None })
    }

    fn edit_notes(&mut self, edit: impl FnOnce(&mut Notes)) {
        if let Some(mut notes) = self.notes() {
            edit(&mut notes);
            self.options.set(JobOption::Notes(notes));
        }
    }

    /// Returns the total number of events that the job has ever had.
    pub fn event_count(&self) -> u64 {
        u64::from(self.history_dropped) + self.history_len() as u64
    }

    /// Returns the length of the history including evicted events. This is the same on all replicas.
    pub(crate) fn history_len(&self) -> usize {
        self.history.len() + self.evicted().count_ones() as usize
    }

    fn evicted(&self) -> u64 {
        self.notes().map_or(0, |notes| notes.evicted)
    }

    /// Returns the events in this record, with their numbers. The submit is event 0.
    pub fn numbered_events(&self) -> impl Iterator<Item = (u64, &HistoryEvent)> {
        let evicted = self.evicted();
        let bits = (0..HISTORY_MAX as u64).filter(move |bit| evicted & (1 << bit) == 0);
        bits.map(|bit| u64::from(self.history_dropped) + bit).zip(&self.history)
    }

    /// Returns true if the job existed at log entry `index` and we are sure that no later event has been dropped. The
    /// result does not depend on eviction.
    pub(super) fn has_history_since(&self, index: u64) -> bool {
        let milestone = self.numbered_events().find(|(number, _)| number.is_multiple_of(MILESTONE_EVERY));
        milestone.is_some_and(|(_, event)| event.index <= index)
    }

    /// Drops the oldest event for good, to make room in a full history.
    pub(super) fn drop_oldest_event(&mut self) {
        // If the oldest event was evicted, it is not in `history`, and we only have to shift the bitmap.
        if self.evicted() & 1 == 0 {
            self.history.remove(0);
        }
        self.edit_notes(|notes| notes.evicted >>= 1);
        self.history_dropped = self.history_dropped.saturating_add(1);
    }

    /// Returns whether an operation or query may still read the event at this position in `history`. That is the case
    /// if it is the last of its kind, ends the last attempt, or counts towards [`Job::lost_attempts`]. Once false, the
    /// result stays false as events are added, so replicas can safely evict at different times.
    fn is_needed(&self, position: usize) -> bool {
        use HistoryKind::{CancelRequested, Claimed, Failed, LeaseExpired, TimedOut};
        let what = self.history[position].what;
        let follows = |kind| self.history[position + 1..].iter().any(|event| event.what == kind);
        let previous = self.history[..position].iter().rfind(|event| event.what != CancelRequested);
        let ends_attempt = what != CancelRequested && previous.is_some_and(|event| event.what == Claimed);
        !follows(what)
            || (ends_attempt && !follows(Claimed))
            || (what == LeaseExpired && !follows(Failed) && !follows(TimedOut))
    }

    /// Replaces the history with these numbered events, and marks the others as evicted.
    fn keep_events(&mut self, events: BTreeMap<u64, HistoryEvent>) {
        let first = u64::from(self.history_dropped);
        let missing = (first..self.event_count()).filter(|number| !events.contains_key(number));
        let evicted = missing.map(|number| 1_u64 << (number - first)).sum();
        self.history = events.into_values().collect();
        self.edit_notes(|notes| notes.evicted = evicted);
    }

    pub(crate) fn log(&self) -> &[String] {
        self.options.progress().map_or(&[], |progress| &progress.log)
    }

    /// Adds the [`Notes`] option to a waiting job whose texts or history have grown long.
    pub(crate) fn make_long_notes_evictable(&mut self) {
        if self.state.is_final() || self.lease.is_some() || self.notes().is_some() {
            return;
        }
        let event_bytes: usize = self.history.iter().map(|event| event.note.len()).sum();
        let other_bytes: usize = self.end.error.iter().chain(self.log()).map(String::len).sum();
        if event_bytes + other_bytes >= LONG_BYTES || self.history.len() >= LONG_EVENTS {
            self.options.set(JobOption::Notes(Notes::default()));
        }
    }

    pub(super) fn set_error(&mut self, error: Option<String>) {
        self.end.error = error;
        self.edit_notes(|notes| notes.is_error_absent = false);
    }

    /// Records that the oldest lines of the log were dropped.
    pub(crate) fn count_dropped_lines(&mut self, lines: usize) {
        self.edit_notes(|notes| notes.lines_dropped += lines as u64);
    }

    /// Evicts the notes if the job has the [`Notes`] option. The resulting record is the same on all replicas.
    pub(crate) fn evict_notes(&mut self) {
        let Some(Notes { lines_dropped, .. }) = self.notes() else { return };
        // Keep only the milestones and the events that may still be read, and strip their notes.
        let needed = self
            .numbered_events()
            .enumerate()
            .filter(|(position, (number, _))| number.is_multiple_of(MILESTONE_EVERY) || self.is_needed(*position));
        let stripped = needed.map(|(_, (number, event))| (number, HistoryEvent { note: Name::default(), ..*event }));
        self.keep_events(stripped.collect());
        // Blank the log lines and the error, but leave them in place. Then record which texts are now absent.
        self.options.log_mut().fill(String::new());
        let is_error_absent = self.end.error.is_some();
        if is_error_absent {
            self.end.error = Some(String::new());
        }
        let absent_lines = lines_dropped + self.log().len() as u64;
        let absent_events = self.event_count();
        let notes = Notes { lines_dropped, absent_events, absent_lines, is_error_absent, evicted: self.evicted() };
        self.options.set(JobOption::Notes(notes));
    }

    /// Returns whether some of the job's notes are only in the state database.
    pub fn has_evicted_notes(&self) -> bool {
        self.notes().is_some_and(|notes| notes.absent_events > 0)
    }

    /// Fills in the evicted notes from the job's record in the state database.
    #[must_use]
    pub fn with_notes_of(mut self, stored: &Job) -> Job {
        let Some(notes) = self.notes() else { return self };
        // Merge the events. Stored events come last, so they replace the copies whose notes were stripped.
        let absent = u64::from(self.history_dropped)..notes.absent_events;
        let loaded = stored.numbered_events().filter(|(number, _)| absent.contains(number));
        let mut events = BTreeMap::new();
        for (number, event) in self.numbered_events().chain(loaded) {
            events.insert(number, event.clone());
        }
        self.keep_events(events);
        let first_stored_line = stored.notes().unwrap_or_default().lines_dropped;
        for (number, line) in (notes.lines_dropped..notes.absent_lines).zip(self.options.log_mut()) {
            *line = item_numbered(stored.log(), first_stored_line, number).cloned().unwrap_or_default();
        }
        if notes.is_error_absent {
            self.end.error = Some(stored.end.error.clone().unwrap_or_default());
        }
        // If the stored record came from a peer that is ahead of us, it may have dropped some of the evicted events.
        let evicted = self.evicted();
        self.options.set(JobOption::Notes(Notes { lines_dropped: notes.lines_dropped, evicted, ..Notes::default() }));
        self
    }
}

/// Returns the item with the given number, from a slice whose first item has the number `first`.
fn item_numbered<T>(items: &[T], first: u64, number: u64) -> Option<&T> {
    items.get(usize::try_from(number.checked_sub(first)?).ok()?)
}
