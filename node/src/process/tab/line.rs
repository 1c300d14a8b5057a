//! Formats log lines for a terminal tab, with local timestamps and a colour for each level.

use raftdeck_shared::plain::plain;
use time::{OffsetDateTime, UtcOffset, format_description::well_known::Rfc3339};

// The parameters of the ANSI escape codes for colours.
const PLAIN: &str = "0";
pub(super) const DIM: &str = "2";
const RED: &str = "31";
const BOLD_RED: &str = "1;31";
const YELLOW: &str = "33";
const CYAN: &str = "36";

#[derive(Debug)]
pub(super) struct Line {
    /// Empty if the line is not a log record.
    pub(super) time: String,
    pub(super) colour: &'static str,
    pub(super) text: String,
}

impl Line {
    /// Parses a log line of the form `TIME LEVEL TEXT`. Any other line is shown unchanged, in red.
    pub(super) fn parse(line: &str) -> Line {
        let line = plain(line);
        let (stamp, rest) = line.split_once(' ').unwrap_or_default();
        let Ok(at) = OffsetDateTime::parse(stamp, &Rfc3339) else {
            return Line { time: String::new(), colour: RED, text: line };
        };
        let (colour, text) = match rest.trim_start().split_once(' ').unwrap_or_default() {
            ("INFO", text) => (PLAIN, without_fields(text)),
            (level @ "WARN", text) => (YELLOW, format!("{level} {text}")),
            (level @ "ERROR", text) => (BOLD_RED, format!("{level} {text}")),
            (_, text) => (DIM, text.to_owned()),
        };
        Line { time: local_time(at), colour, text }
    }

    /// Returns true for a line of the narration, or an error.
    pub(super) fn is_for_audience(&self) -> bool {
        [CYAN, BOLD_RED].contains(&self.colour)
    }

    /// Creates a line that appears only in the tab, not in the log.
    pub(super) fn now(text: String) -> Line {
        Line { time: local_time(OffsetDateTime::now_utc()), colour: CYAN, text }
    }
}

fn local_time(at: OffsetDateTime) -> String {
    let offset = UtcOffset::local_offset_at(at).unwrap_or(UtcOffset::UTC);
    let (hour, minute, second, ms) = at.to_offset(offset).to_hms_milli();
    format!("{hour:02}:{minute:02}:{second:02}.{ms:03} ")
}

/// Strips the structured fields meant for log processors. Groups other than the first get a suffix such as `(g3)`.
fn without_fields(mut text: &str) -> String {
    let mut group = None;
    while let Some((rest, field)) = text.rsplit_once(' ') {
        match field.split_once('=') {
            Some(("group", "0" | "1") | ("term" | "peer", _)) => {}
            Some(("group", number)) => group = Some(number),
            _ => break,
        }
        text = rest;
    }
    group.map_or_else(|| text.to_owned(), |number| format!("{text} (g{number})"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_ends_with_its_sentence() {
        assert_eq!(without_fields("n1 votes for n2 in term 1 group=1 term=1 peer=2"), "n1 votes for n2 in term 1");
        assert_eq!(without_fields("n1 votes for n2 in term 1 group=3 term=1"), "n1 votes for n2 in term 1 (g3)");
        assert_eq!(without_fields("started pid=7"), "started pid=7");
    }
}
