//! Builds a job's error from its program's stderr: a summary line, followed by the start and end of the output.

use raftdeck_shared::plain::plain;
use raftdeck_types::limits::ERROR_BYTES_MAX;

use crate::headline::Headline;

/// Limits the summary line, to leave most of the error for the output.
const SUMMARY_BYTES_MAX: usize = ERROR_BYTES_MAX / 4;

/// Space reserved for the "bytes dropped" line.
const GAP_BYTES_MAX: usize = 40;

/// We cut the output at a line break, unless that would lose more than this many extra bytes.
const CUT_BYTES_MAX: usize = 200;

/// Collects a program's stderr in bounded memory.
#[derive(Debug, Default)]
pub(super) struct Stderr {
    start: String,
    /// The end of the output. It overlaps `start` while the output is short.
    end: String,
    total_bytes: usize,
    headline: Headline,
}

impl Stderr {
    /// Adds a line as a terminal would show it. Progress bars use carriage returns to overwrite earlier text.
    pub(super) fn push(&mut self, line: &str) {
        let visible = plain(&line.rsplit('\r').next().unwrap_or(line).replace('\t', "    "));
        let visible = visible.trim_end();
        self.headline.push(visible);
        if self.start.len() < ERROR_BYTES_MAX {
            self.start.extend([visible, "\n"]);
        }
        self.end.extend([visible, "\n"]);
        // Only trim once the buffer has doubled, so that we do not move its contents for every line.
        if self.end.len() > 2 * ERROR_BYTES_MAX {
            self.end.drain(..self.end.floor_char_boundary(self.end.len() - ERROR_BYTES_MAX));
        }
        self.total_bytes = self.total_bytes.saturating_add(visible.len() + 1);
    }

    pub(super) fn headline(&self) -> Option<String> {
        self.headline.text()
    }

    /// Returns the summary followed by the output. The output is omitted if the summary already contains all of it.
    pub(super) fn error(&self, summary: &str) -> String {
        let summary = &summary[..summary.floor_char_boundary(SUMMARY_BYTES_MAX)];
        let output = self.excerpt(ERROR_BYTES_MAX - summary.len() - 1);
        if summary.ends_with(output.trim()) {
            return summary.to_owned();
        }
        format!("{summary}\n{}", output.trim_matches('\n'))
    }

    /// Returns at most `bytes_max` of the output. If it is longer, we keep its start and end, and drop the middle.
    fn excerpt(&self, bytes_max: usize) -> String {
        if self.total_bytes <= bytes_max {
            return self.start.clone();
        }
        let half = (bytes_max - GAP_BYTES_MAX) / 2;
        let mut start = &self.start[..self.start.floor_char_boundary(half)];
        if let Some(newline) = start.rfind('\n').filter(|newline| start.len() - newline <= CUT_BYTES_MAX) {
            start = &start[..=newline];
        }
        let mut end = &self.end[self.end.ceil_char_boundary(self.end.len() - half)..];
        if let Some(newline) = end.find('\n').filter(|newline| *newline <= CUT_BYTES_MAX) {
            end = &end[newline + 1..];
        }
        let dropped = self.total_bytes - start.len() - end.len();
        format!("{}\n[{dropped} bytes dropped]\n{end}", start.trim_end())
    }
}

#[cfg(test)]
mod tests {
    use proptest::{collection::vec, proptest};

    use super::*;

    proptest! {
        #[test]
        fn an_error_fits_and_has_both_ends(
            parts in vec(("( |\t|\r|\x1b|at |\\^|a:1|é|Caused by: |Error: ){0,4}", 1..300_usize), 0..12),
            summary_chars in 1..700_usize,
        ) {
            let mut stderr = Stderr::default();
            stderr.push("first");
            for (part, times) in parts {
                stderr.push(&part.repeat(times));
            }
            stderr.push("last");
            let error = stderr.error(&"é".repeat(summary_chars));
            assert!(error.len() <= ERROR_BYTES_MAX && stderr.end.len() <= 2 * ERROR_BYTES_MAX);
            assert!(error.contains("é\nfirst\n") && error.ends_with("\nlast"));
            assert!(!error.contains(|c: char| c.is_control() && c != '\n'));
        }
    }
}
