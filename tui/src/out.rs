//! Writes to stdout: text, or JSON values with `--json`, never both.
//!
//! Each write is flushed, so that a pipe gets each line at once. If the pipe is closed, the command ends silently
//! ([`Failure::ReaderGone`]); any other error on stdout is a failure, so that a full disk never looks like success.

use std::io::{self, IsTerminal as _, Write as _};

use raftdeck_control::{commands::Outcome, failure::Failure};
use serde::Serialize;

#[derive(Clone, Copy, Debug)]
pub struct Out {
    /// Print one JSON value per line instead of text.
    pub json: bool,
    /// Stdout is a terminal with colours, and NO_COLOR is not set.
    pub color: bool,
    /// Width of the terminal. None if stdout is not a terminal: then nothing is left out.
    pub columns: Option<usize>,
}

impl Out {
    pub fn new(json: bool) -> Out {
        let no_color = std::env::var_os("NO_COLOR").is_some_and(|value| !value.is_empty())
            || std::env::var_os("TERM").is_some_and(|terminal| terminal == "dumb");
        let is_terminal = io::stdout().is_terminal();
        let columns = is_terminal.then(crossterm::terminal::size).and_then(Result::ok).map(|(columns, _)| columns);
        // A terminal that does not know its size reports 0.
        let columns = columns.filter(|columns| *columns > 0).map(usize::from);
        Out { json, color: !json && !no_color && is_terminal, columns }
    }

    /// Prints `value` with `--json`, else the text.
    pub fn print(&self, value: &impl Serialize, words: impl FnOnce() -> String) -> Result<(), Failure> {
        self.line(&match self.json {
            true => serde_json::to_string(value).map_err(|e| format!("cannot write JSON: {e}"))?,
            false => words(),
        })
    }

    /// Prints what a command has done. Fails if a part of it failed.
    pub fn outcome(&self, outcome: Outcome) -> Result<(), Failure> {
        let text = if self.json { &outcome.json } else { &outcome.text };
        if !text.is_empty() {
            self.line(text)?;
        }
        outcome.failed.map_or(Ok(()), |why| Err(why.into()))
    }

    /// Prints a line of text; nothing with `--json`.
    pub fn note(&self, words: &str) -> Result<(), Failure> {
        if self.json { Ok(()) } else { self.line(words) }
    }

    /// Prints a warning to stderr, also with `--json`.
    pub fn warn(&self, warning: &str) {
        let _ = writeln!(io::stderr(), "warning: {warning}"); // The command goes on without a reader.
    }

    fn line(&self, text: &str) -> Result<(), Failure> {
        self.bytes(format!("{text}\n").as_bytes())
    }

    pub fn bytes(&self, bytes: &[u8]) -> Result<(), Failure> {
        let mut stdout = io::stdout().lock();
        let written = stdout.write_all(bytes).and_then(|()| stdout.flush());
        written.map_err(|e| match e.kind() {
            io::ErrorKind::BrokenPipe => Failure::ReaderGone,
            _ => format!("cannot write to stdout: {e}").into(),
        })
    }
}
