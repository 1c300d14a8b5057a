//! The texts of a job: its error, the notes of its history, and its log. No operation reads them, so they can leave memory like a payload.
//!
//! A job gets the option [`Notes`] once its texts are long. From then on they are no part of its digest, which must be computed
//! without them. The checksum of the row still covers them, and the digest of the last failure covers its error.

use raftdeck_types::Name;
use serde::{Deserialize, Serialize};

use super::{Job, options::JobOption};

/// Shorter texts are not worth a read of the state database.
const LONG_BYTES: usize = 96;

/// Which texts only the state database has. Events and lines are numbered with those that were dropped.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Notes {
    lines_dropped: u64,
    /// Events and lines with smaller numbers have empty texts here. This differs between replicas.
    absent_events: u64,
    absent_lines: u64,
    is_error_absent: bool,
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

    /// How many events it has ever had.
    pub fn event_count(&self) -> u64 {
        u64::from(self.history_dropped) + self.history.len() as u64
    }

    pub(crate) fn log(&self) -> &[String] {
        self.options.progress().map_or(&[], |progress| &progress.log)
    }

    /// Allows the texts of a waiting job to leave memory, if they are long.
    pub(crate) fn detach_long_notes(&mut self) {
        if self.state.is_final() || self.lease.is_some() || self.notes().is_some() {
            return;
        }
        let of_events: usize = self.history.iter().map(|event| event.note.len()).sum();
        let others: usize = self.end.error.iter().chain(self.log()).map(String::len).sum();
        if of_events + others >= LONG_BYTES {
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

    /// Drops the texts, if they are detached. The result is the same on all replicas.
    pub(crate) fn leave_notes(&mut self) {
        let Some(Notes { lines_dropped, .. }) = self.notes() else { return };
        self.history.iter_mut().for_each(|event| event.note = Name::default());
        self.options.log_mut().fill(String::new());
        let is_error_absent = self.end.error.is_some();
        if is_error_absent {
            self.end.error = Some(String::new());
        }
        let absent_lines = lines_dropped + self.log().len() as u64;
        let notes = Notes { lines_dropped, absent_events: self.event_count(), absent_lines, is_error_absent };
        self.options.set(JobOption::Notes(notes));
    }

    /// Whether the state database has texts that this record lacks.
    pub fn lacks_notes(&self) -> bool {
        self.notes().is_some_and(|notes| notes.absent_events > 0)
    }

    /// The job with its absent texts, from a record of it in the state database.
    #[must_use]
    pub fn with_notes_of(mut self, stored: &Job) -> Job {
        let Some(notes) = self.notes() else { return self };
        for (number, event) in (u64::from(self.history_dropped)..notes.absent_events).zip(&mut self.history) {
            if let Some(same) = numbered(&stored.history, stored.history_dropped.into(), number) {
                event.note = same.note.clone();
            }
        }
        let first_stored_line = stored.notes().unwrap_or_default().lines_dropped;
        for (number, line) in (notes.lines_dropped..notes.absent_lines).zip(self.options.log_mut()) {
            *line = numbered(stored.log(), first_stored_line, number).cloned().unwrap_or_default();
        }
        if notes.is_error_absent {
            self.end.error = Some(stored.end.error.clone().unwrap_or_default());
        }
        self.options.set(JobOption::Notes(Notes { lines_dropped: notes.lines_dropped, ..Notes::default() }));
        self
    }
}

fn numbered<T>(items: &[T], first: u64, number: u64) -> Option<&T> {
    items.get(usize::try_from(number.checked_sub(first)?).ok()?)
}
