//! The line on a terminal that says how far a long command is. It is overwritten, and removed at the end.

use std::{
    io::{self, IsTerminal as _, Write as _},
    sync::{Mutex, MutexGuard},
    time::{Duration, Instant},
};

use raftdeck_shared::plain::plain;

use crate::{cluster::Caller, text::progress_bar};

/// A shorter command shows nothing.
const SILENT_MAX: Duration = Duration::from_millis(500);

const REDRAW_EVERY: Duration = Duration::from_millis(100);

/// Wider lines would wrap, and could not be overwritten.
const CHARS_MAX: usize = 79;

/// Goes to the start of the line, and erases it.
const ERASE: &str = "\r\x1b[K";

/// `None` without a terminal.
#[derive(Debug)]
pub struct Progress(Option<Mutex<Line>>);

#[derive(Debug)]
struct Line {
    /// When it may be drawn next.
    due: Instant,
    is_drawn: bool,
}

impl Progress {
    pub fn new(caller: Caller) -> Progress {
        let has_terminal = caller == Caller::CommandLine && io::stderr().is_terminal();
        Progress(has_terminal.then(|| Mutex::new(Line { due: Instant::now() + SILENT_MAX, is_drawn: false })))
    }

    pub fn has_terminal(&self) -> bool {
        self.0.is_some()
    }

    fn line(&self) -> Option<MutexGuard<'_, Line>> {
        self.0.as_ref()?.lock().ok()
    }

    /// Shows `retrying jobs [###-------] 3/10`.
    pub fn count(&self, what: &str, done: u64, total: Option<u64>) {
        self.show(|| {
            format!("{what} {}", total.map_or_else(|| done.to_string(), |total| progress_bar(done, total.max(done))))
        });
    }

    pub fn show(&self, text: impl FnOnce() -> String) {
        if let Some(mut line) = self.line().filter(|line| line.due <= Instant::now()) {
            *line = Line { due: Instant::now() + REDRAW_EVERY, is_drawn: true };
            let _ = write!(io::stderr(), "{ERASE}{:.CHARS_MAX$}", plain(&text()));
        }
    }

    /// Removes the line, so that something else can be printed. The next change draws it again at once.
    pub fn clear(&self) {
        if let Some(mut line) = self.line().filter(|line| line.is_drawn) {
            *line = Line { due: Instant::now(), is_drawn: false };
            let _ = write!(io::stderr(), "{ERASE}");
        }
    }
}

impl Drop for Progress {
    fn drop(&mut self) {
        self.clear();
    }
}
