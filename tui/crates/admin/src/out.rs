//! The output of a command: text, or JSON values with `--json`, never both.
//!
//! Every write is flushed, so that a pipe receives each line immediately. If the pipe is closed, the command ends
//! silently ([`Failure::ReaderGone`]). Any other write error is a failure, so a full disk never looks like success.

use std::io::{self, IsTerminal as _, Write as _};

use raftdeck_look::terminal::Colours;
use serde::Serialize;

use crate::{caller::Caller, failure::Failure};

#[derive(Clone, Debug)]
pub struct Out {
    pub caller: Caller,
    /// Print one JSON value per line instead of text.
    pub json: bool,
    /// Whether to use colours. This requires a colour terminal on stdout, and that NO_COLOR is not set.
    pub color: bool,
    /// The terminal's width. `None` if stdout is not a terminal, in which case nothing is truncated.
    pub columns: Option<usize>,
}

impl Out {
    pub fn new(caller: Caller, json: bool) -> Out {
        let has_colours = Colours::detect() != Colours::None;
        let is_terminal = caller.is_command_line() && io::stdout().is_terminal();
        let columns = match &caller {
            Caller::Capturing(sink) => sink.columns(),
            // A terminal that does not know its size reports 0.
            _ if is_terminal => {
                crossterm::terminal::size().ok().map(|(columns, _)| usize::from(columns)).filter(|columns| *columns > 0)
            }
            _ => None,
        };
        Out { caller, json, color: !json && has_colours && is_terminal, columns }
    }

    /// Prints `value` as JSON if `--json` was given, and otherwise the result of `text`.
    pub fn print(&self, value: &impl Serialize, text: impl FnOnce() -> String) -> Result<(), Failure> {
        self.line(&if self.json {
            serde_json::to_string(value).map_err(|e| format!("cannot write JSON: {e}"))?
        } else {
            text()
        })
    }

    /// Prints a line of text, unless `--json` was given.
    pub fn note(&self, text: &str) -> Result<(), Failure> {
        if self.json { Ok(()) } else { self.line(text) }
    }

    /// Prints a warning to stderr, even with `--json`.
    pub fn warn(&self, warning: &str) {
        self.caller.notify(&format!("warning: {warning}"));
    }

    pub(crate) fn line(&self, text: &str) -> Result<(), Failure> {
        self.bytes(format!("{text}\n").as_bytes())
    }

    pub fn bytes(&self, bytes: &[u8]) -> Result<(), Failure> {
        match &self.caller {
            Caller::CommandLine => write_to_stdout(bytes)?,
            Caller::Capturing(sink) => sink.write(bytes),
            Caller::Silent => {}
        }
        Ok(())
    }
}

fn write_to_stdout(bytes: &[u8]) -> Result<(), Failure> {
    let mut stdout = io::stdout().lock();
    let written = stdout.write_all(bytes).and_then(|()| stdout.flush());
    written.map_err(|e| match e.kind() {
        io::ErrorKind::BrokenPipe => Failure::ReaderGone,
        _ => format!("cannot write to stdout: {e}").into(),
    })
}
