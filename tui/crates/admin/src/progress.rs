//! The progress line of a long-running command. It is redrawn in place, and removed when the command ends.

use std::{
    io::{self, IsTerminal as _, Write as _},
    sync::{Mutex, MutexGuard},
    time::{Duration, Instant},
};

use raftdeck_shared::plain::plain;

use crate::{caller::Caller, jobs::text::progress_bar};

/// The delay before the line first appears, so that quick commands show none.
const FIRST_DRAW_DELAY: Duration = Duration::from_millis(500);

const REDRAW_EVERY: Duration = Duration::from_millis(100);

/// Maximum line width. A longer line could wrap, and we could then no longer overwrite it.
const CHARS_MAX: usize = 79;

/// The escape sequence that moves to the start of the line and erases it.
const ERASE: &str = "\r\x1b[K";

#[derive(Debug)]
pub struct ProgressLine {
    caller: Caller,
    /// `None` if nobody would see the line.
    line: Option<Mutex<Line>>,
}

#[derive(Debug)]
struct Line {
    /// The earliest time for the next redraw.
    due: Instant,
    is_drawn: bool,
}

impl ProgressLine {
    pub fn new(caller: &Caller) -> ProgressLine {
        let is_shown = match caller {
            Caller::CommandLine => io::stderr().is_terminal(),
            Caller::Capturing(_) => true,
            Caller::Silent => false,
        };
        let line = Line { due: Instant::now() + FIRST_DRAW_DELAY, is_drawn: false };
        ProgressLine { caller: caller.clone(), line: is_shown.then(|| Mutex::new(line)) }
    }

    pub fn is_shown(&self) -> bool {
        self.line.is_some()
    }

    fn line(&self) -> Option<MutexGuard<'_, Line>> {
        self.line.as_ref()?.lock().ok()
    }

    fn draw(&self, text: String) {
        match &self.caller {
            Caller::CommandLine => drop(write!(io::stderr(), "{ERASE}{text:.CHARS_MAX$}")),
            Caller::Capturing(sink) => sink.progress(text),
            Caller::Silent => {}
        }
    }

    /// Shows a count with a progress bar, like `retrying jobs [###-------] 3/10`.
    pub fn count(&self, what: &str, done: u64, total: Option<u64>) {
        self.show(|| {
            format!("{what} {}", total.map_or_else(|| done.to_string(), |total| progress_bar(done, total.max(done))))
        });
    }

    pub fn show(&self, text: impl FnOnce() -> String) {
        if let Some(mut line) = self.line().filter(|line| line.due <= Instant::now()) {
            *line = Line { due: Instant::now() + REDRAW_EVERY, is_drawn: true };
            self.draw(plain(&text()));
        }
    }

    /// Erases the line, so that something else can be printed. The next update redraws it immediately.
    pub fn clear(&self) {
        if let Some(mut line) = self.line().filter(|line| line.is_drawn) {
            *line = Line { due: Instant::now(), is_drawn: false };
            self.draw(String::new());
        }
    }
}

impl Drop for ProgressLine {
    fn drop(&mut self) {
        self.clear();
    }
}
