//! How a call ends that does not succeed: with one line on stderr and an exit code.

use std::{
    fmt::Display,
    io::{self, Write as _},
    process::ExitCode,
};

use raftdeck_shared::plain::plain;

#[derive(Debug, PartialEq, Eq)]
pub enum Failure {
    /// Refused or failed: exit code 1.
    Refused(String),
    /// The arguments are wrong: exit code 2.
    Usage(String),
    /// The reader of the output has gone, as in `raftdeck watch | head`. That is no error: exit code 0.
    ReaderGone,
}

impl Failure {
    pub fn message(&self) -> &str {
        match self {
            Failure::Refused(message) | Failure::Usage(message) => message,
            Failure::ReaderGone => "",
        }
    }

    /// Prints the message to stderr, and returns the exit code.
    pub fn report(&self) -> ExitCode {
        let code = match self {
            Failure::Refused(_) => 1,
            Failure::Usage(_) => 2,
            Failure::ReaderGone => return ExitCode::SUCCESS,
        };
        print_to_stderr(&format!("error: {}", self.message().trim_end()));
        ExitCode::from(code)
    }
}

/// Prints a line to stderr. If that is closed, nothing else can be done.
pub fn print_to_stderr(message: &str) {
    let line = format!("{}\n", plain(message));
    let _ = io::stderr().lock().write_all(line.as_bytes());
}

/// Any other error is a refusal, in one line with its causes.
impl<E: Display> From<E> for Failure {
    fn from(error: E) -> Self {
        Failure::Refused(format!("{error:#}"))
    }
}

/// Returns the error of clap in one line: what is wrong, and the hint, without the usage.
pub fn usage_line(error: &clap::Error) -> String {
    let text = error.to_string();
    let body = text.split("\nUsage:").next().unwrap_or_default().split("\nFor more information").next();
    let lines = body.unwrap_or_default().lines().map(str::trim).filter(|line| !line.is_empty());
    let line = lines.collect::<Vec<_>>().join(" ");
    // The words of Rust for a number that does not parse.
    line.strip_prefix("error: ").unwrap_or(&line).replace("invalid digit found in string", "expected a number")
}
