//! The error type of commands. A failure is reported as one line on stderr and an exit code.

use std::{
    fmt::Display,
    io::{self, Write as _},
    process::ExitCode,
};

use raftdeck_shared::plain::plain;

#[derive(Debug, PartialEq, Eq)]
pub enum Failure {
    /// The command was refused or failed: exit code 1.
    Refused(String),
    /// The arguments are wrong: exit code 2.
    Usage(String),
    /// A program that the command ran has failed: its exit code.
    Exited(String, u8),
    /// The output pipe was closed, as in `raftdeck watch | head`. This is not an error: exit code 0.
    ReaderGone,
}

impl Failure {
    pub fn message(&self) -> &str {
        match self {
            Failure::Refused(message) | Failure::Usage(message) | Failure::Exited(message, _) => message,
            Failure::ReaderGone => "",
        }
    }

    /// Prints the message to stderr, and returns the exit code.
    pub fn report(&self) -> ExitCode {
        let code = match self {
            Failure::Refused(_) => 1,
            Failure::Usage(_) => 2,
            Failure::Exited(_, code) => *code,
            Failure::ReaderGone => return ExitCode::SUCCESS,
        };
        print_to_stderr(&format!("error: {}", self.message().trim_end()));
        ExitCode::from(code)
    }
}

/// Prints a line to stderr. Ignores errors, since there is nowhere left to report them.
pub fn print_to_stderr(message: &str) {
    let line = format!("{}\n", plain(message));
    let _ = io::stderr().lock().write_all(line.as_bytes());
}

/// Converts any other error into a refusal, formatted on one line together with its causes.
impl<E: Display> From<E> for Failure {
    fn from(error: E) -> Self {
        Failure::Refused(format!("{error:#}"))
    }
}

/// Condenses a clap error to one line, keeping the message and the hint but dropping the usage text.
pub fn usage_line(error: &clap::Error) -> String {
    let text = error.to_string();
    let body = text.split("\nUsage:").next().unwrap_or_default().split("\nFor more information").next();
    let lines = body.unwrap_or_default().lines().map(str::trim).filter(|line| !line.is_empty());
    let line = lines.collect::<Vec<_>>().join(" ");
    // Replace Rust's message for an unparsable number with a friendlier one.
    line.strip_prefix("error: ").unwrap_or(&line).replace("invalid digit found in string", "expected a number")
}
