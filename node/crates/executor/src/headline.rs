//! Finds the line in a program's stderr that explains why it failed. Job lists show this line and group errors by it.
//!
//! We use the last Python, Node.js or Java exception, or else the last line. Lines are parsed as they arrive, since the
//! exception may be in the part of the output that we discard. A wrong guess is harmless, because the error also
//! includes the output.

use std::mem;

/// If more unindented lines than this follow an exception, we assume that the program handled it and carried on.
const LINES_AFTER_MAX: usize = 20;

/// If an exception has a cause and is longer than this, we shorten it to its class name. This leaves room for the cause
/// in the pattern by which errors are grouped.
const WRAPPER_BYTES_MAX: usize = 100;

#[derive(Debug, Default)]
pub(super) struct Headline {
    state: State,
    exception: Option<Exception>,
    /// The number of unindented lines since the last line of an exception.
    lines_after: usize,
    /// The number of lines since a location like `/srv/app.js:17`. Node.js follows it with the source line and a caret.
    lines_after_location: Option<usize>,
    last_line: Option<String>,
}

#[derive(Debug)]
struct Exception {
    line: String,
    root_cause: Option<String>,
}

#[derive(Debug, Default, PartialEq, Eq)]
enum State {
    #[default]
    Other,
    /// The next unindented line is an exception.
    BeforeException,
    /// The next unindented line is an exception that Python ignored, for example in a destructor.
    BeforeIgnored,
    /// This line is an exception if stack frames follow.
    Candidate(String),
    /// Between the first line of an exception and its stack frames.
    InMessage,
}

impl Headline {
    /// Processes the next line, which must have no trailing whitespace.
    pub(super) fn push(&mut self, line: &str) {
        // Strip the margin that Python draws next to the members of an exception group.
        let line = if line.starts_with(' ') { line.trim_start().strip_prefix("| ").unwrap_or(line) } else { line };
        let text = line.trim_start();
        if text.is_empty() || (is_boilerplate(line) && self.last_line.is_some()) {
            return;
        }
        let is_indented = text.len() < line.len();
        let is_caret = self.lines_after_location == Some(1) && text.bytes().all(|byte| byte == b'^');
        self.lines_after_location =
            if is_location(line) { Some(0) } else { self.lines_after_location.map(|lines| lines + 1) };
        self.last_line = Some(text.to_owned());

        // A Node.js caret line or a Python frame precedes the exception. A Java or Node.js frame follows it, and thus
        // confirms the candidate line.
        let is_python_frame = is_indented && text.starts_with("File \"");
        if is_caret || is_python_frame {
            if self.state != State::BeforeIgnored {
                self.state = State::BeforeException;
            }
        } else if is_indented && is_frame(text) && self.state != State::BeforeException {
            if let State::Candidate(line) = mem::take(&mut self.state) {
                self.set_exception(&line);
            }
            self.lines_after = 0;
        } else if let Some(cause) = line.strip_prefix("Caused by: ").or_else(|| text.strip_prefix("[cause]: "))
            && let Some(exception) = &mut self.exception
        {
            exception.root_cause = Some(cause.to_owned());
            self.state = State::InMessage;
        } else if let Some(exception) = &mut self.exception
            && exception.line == "{"
        {
            // Node.js prints a thrown object with one field per line.
            exception.line = format!("{{ {text}");
        } else if !is_indented {
            self.push_unindented(line);
        }
    }

    /// Processes an unindented line, which may be the first line of an exception.
    fn push_unindented(&mut self, line: &str) {
        self.lines_after += 1;
        if let Some((_, exception)) =
            line.strip_prefix("Exception in thread \"").and_then(|rest| rest.split_once("\" "))
        {
            self.set_exception(exception);
            self.state = State::InMessage;
            return;
        }
        match &self.state {
            _ if line.starts_with("Exception ignored ") => self.state = State::BeforeIgnored,
            State::BeforeIgnored => self.state = State::Other,
            State::BeforeException => {
                self.set_exception(line);
                // Node.js prints the exception three lines after the location, below the source line and the caret.
                let is_node_js = self.lines_after_location == Some(3);
                self.state = if is_node_js { State::InMessage } else { State::Other };
            }
            State::InMessage => {}
            State::Candidate(first) if begins_with_class(first) && !begins_with_class(line) => {
                self.forget_exception_if_handled(line);
            }
            State::Candidate(_) | State::Other => {
                self.state = State::Candidate(line.to_owned());
                self.forget_exception_if_handled(line);
            }
        }
    }

    fn set_exception(&mut self, line: &str) {
        self.exception = Some(Exception { line: line.to_owned(), root_cause: None });
        self.lines_after = 0;
    }

    /// Forgets the exception if this later line shows that the program failed for a different reason.
    fn forget_exception_if_handled(&mut self, line: &str) {
        let is_error = line
            .split_once(": ")
            .is_some_and(|(label, _)| label.eq_ignore_ascii_case("error") || label.eq_ignore_ascii_case("fatal"));
        if is_error || self.lines_after > LINES_AFTER_MAX {
            self.exception = None;
        }
    }

    /// Returns the headline: the exception with its root cause, or else the last line.
    pub(super) fn text(&self) -> Option<String> {
        let Some(Exception { line, root_cause }) = &self.exception else { return self.last_line.clone() };
        let line = line.trim_end_matches(" {");
        let Some(cause) = root_cause else { return Some(line.to_owned()) };
        let wrapper = match line.split_once(": ") {
            Some((class, message)) if line.len() > WRAPPER_BYTES_MAX || message.contains(cause) => class,
            _ => line,
        };
        Some(format!("{wrapper}, caused by {}", cause.trim_end_matches(" {")))
    }
}

/// Returns whether a line is uninformative: a header, a footer, a hint, or a command traced by `set -x`.
fn is_boilerplate(line: &str) -> bool {
    let is_trace = line.starts_with('+') && line.trim_start_matches('+').starts_with(' ');
    let is_hint = line.starts_with("Try ") && line.ends_with("for more information.");
    is_trace || is_hint || line.starts_with("Node.js v") || line == "Traceback (most recent call last):"
}

/// Returns whether a line is a stack frame. Java abbreviates a cause's frames as `... 3 more`.
fn is_frame(text: &str) -> bool {
    text.starts_with("at ") || text.starts_with("... ")
}

fn is_location(line: &str) -> bool {
    line.rsplit_once(':').is_some_and(|(_, number)| number.parse::<u32>().is_ok())
}

/// Returns whether a line starts like `TypeError: ..`, `Declined [Error]: ..` or `com.shop.Declined: ..`.
fn begins_with_class(line: &str) -> bool {
    let head = line.split_once(':').map_or(line, |(head, _)| head);
    let name = head.split_once(" [").map_or(head, |(name, _)| name);
    let is_name = name.chars().all(|c| c.is_alphanumeric() || "._$".contains(c));
    let is_qualified = name.rsplit_once('.').is_some_and(|(_, class)| class.starts_with(char::is_uppercase));
    is_name && (is_qualified || head.contains("Error") || head.contains("Exception"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn headline(output: &str) -> String {
        let mut headline = Headline::default();
        output.lines().for_each(|line| headline.push(line));
        headline.text().unwrap()
    }

    /// Each sample is a `=== HEADLINE` line followed by the output of a real program.
    #[test]
    fn the_cause_is_found_in_real_output_whatever_precedes_it() {
        let handled = "Error: handled\n    at retry (/srv/app.js:1:1)\n".to_owned() + &"working\n".repeat(30);
        for sample in include_str!("tests/crashes.txt").split("=== ").skip(1) {
            let (expected, output) = sample.split_once('\n').unwrap();
            for noise in ["", "Error: retrying\nconnecting to db:5432\n", &handled] {
                assert_eq!(headline(&format!("{noise}{output}")), expected, "{noise}{output}");
            }
        }
    }
}
