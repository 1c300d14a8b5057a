//! Pads, truncates and wraps text by terminal cells, and formats numbers and durations compactly.
//!
//! Text from nodes and jobs goes through [`clean`] before we store it. That removes control characters (see
//! [`plain`](raftdeck_shared::plain::plain)) and zero-width characters, which would shift the cells after them.
//!
//! Invariant: the result of [`clean`] has only characters that take one or two cells, and at most [`CHARS_MAX`] of them.

pub use raftdeck_text::cells::{CHARS_MAX, clean, natural_sort_key, width};
use raftdeck_text::{
    abbreviation::abbreviate,
    cells::{self, ELLIPSIS},
    format_span_ms,
};

/// Pads text to `cells` cells, aligned to the right if `align_right` is set. Longer text is truncated and ends with
/// an ellipsis.
pub fn fit(text: &str, cells: usize, align_right: bool) -> String {
    cells::fit(text, cells, align_right, ELLIPSIS)
}

/// Like [`fit`], but abbreviates a name so that it stays distinct from `others`.
pub fn fit_name(name: &str, others: &[impl AsRef<str>], cells: usize, align_right: bool) -> String {
    fit(&abbreviate(name, others, cells, ELLIPSIS), cells, align_right)
}

/// Like [`fit`], but does not pad.
pub fn shorten(text: &str, cells: usize) -> String {
    fit(text, width(text).min(cells), false)
}

/// Formats a count, with thousands separators if it has five or more digits: `9120`, `204,651`.
pub fn with_commas(n: u64) -> String {
    let mut digits = n.to_string();
    if n >= 10_000 {
        for index in (1..digits.len()).rev().skip(2).step_by(3) {
            digits.insert(index, ',');
        }
    }
    digits
}

/// Counts log entries: `1 entry`, `204,651 entries`.
pub fn entries(n: u64) -> String {
    format!("{} {}", with_commas(n), if n == 1 { "entry" } else { "entries" })
}

/// Wraps text at spaces into lines of at most `cells` cells. A word that is longer than that is not split.
pub fn wrap(text: &str, cells: usize) -> Vec<String> {
    let mut lines = vec![String::new()];
    for word in text.split(' ') {
        let line = lines.last_mut().expect("there is always one");
        if line.is_empty() {
            line.push_str(word);
        } else if width(line) + 1 + width(word) <= cells {
            line.push(' ');
            line.push_str(word);
        } else {
            lines.push(word.to_owned());
        }
    }
    lines
}

/// Shortens a count: `42`, `9120`, `12k`, `3.4M`.
pub fn count(n: u64) -> String {
    match n {
        0..10_000 => n.to_string(),
        10_000..1_000_000 => format!("{}k", n / 1000),
        1_000_000.. => format!("{}.{}M", n / 1_000_000, n % 1_000_000 / 100_000),
    }
}

/// Formats a rate: `0`, `0.02`, `0.4`, `38`, `12k`. A non-zero rate is never shown as zero.
pub fn rate(per_s: f64) -> String {
    // Each threshold is the point at which rounding would reach 0.1 or 10, which need one decimal less.
    if per_s > 0.0 && per_s < 0.095 {
        format!("{:.2}", per_s.max(0.01))
    } else if per_s > 0.0 && per_s < 9.95 {
        format!("{per_s:.1}")
    } else {
        count(per_s.round() as u64)
    }
}

/// Formats a short duration in at most five cells: `0.4ms`, `12ms`, `1.3s`.
pub fn span_us(us: u64) -> String {
    match us.div_ceil(100) {
        tenths @ 0..100 => format!("{}.{}ms", tenths / 10, tenths % 10),
        _ => format_span_ms(us / 1000),
    }
}

/// Breaks a line into rows of at most `cells` cells, preferably at a space. Unlike [`wrap`], keeps every space.
pub fn hard_wrap(mut line: &str, cells: usize) -> Vec<&str> {
    let mut rows = Vec::new();
    loop {
        let mut used = 0;
        // Find the first character that does not fit. A row always takes at least one character, so the loop ends.
        let over = line.char_indices().find(|(index, c)| {
            used += cells::width_of(*c);
            used > cells && *index > 0
        });
        let Some((end, _)) = over else { break };
        // Break after the last space, unless that space is in the first half of the row.
        let (row, rest) =
            line.split_at(line[..end].rfind(' ').filter(|space| *space > end / 2).map_or(end, |space| space + 1));
        rows.push(row);
        line = rest;
    }
    rows.push(line);
    rows
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn control_characters_from_the_wire_are_removed() {
        let hostile = "ok\u{1b}[2J\u{7}\u{9b}31m\u{200b}\u{202e}evil\u{fe0f}\u{301}\nnext\tcol\u{ad}";
        assert_eq!(clean(hostile), "ok[2J31mevil next col");
        assert_eq!(clean(&"x".repeat(5000)).len(), CHARS_MAX);
    }

    #[test]
    fn a_low_rate_is_not_rounded_up_to_a_tenth() {
        assert_eq!([0.0, 1.0 / 150.0, 0.04, 0.1, 38.0].map(rate), ["0", "0.01", "0.04", "0.1", "38"]);
    }

    #[test]
    fn fit_pads_or_cuts_to_the_exact_width() {
        assert_eq!(fit("n1", 4, false), "n1  ");
        assert_eq!(fit("n1", 4, true), "  n1");
        assert_eq!(fit("follower", 5, false), "foll…");
        assert_eq!(width(&fit("日本語", 4, false)), 4);
        assert_eq!(fit("abc", 0, false), "");
    }

    #[test]
    fn a_shortened_sentence_is_always_marked() {
        let text = "n3 failed to hand leadership over to n2: timed out";
        assert_eq!(shorten(text, 60), text);
        for cells in 1..text.len() {
            assert_eq!(shorten(text, cells), format!("{}…", &text[..cells - 1]));
        }
    }

    #[test]
    fn large_counts_have_commas() {
        assert_eq!([9_120, 18_412, 204_651, 1_000_000].map(with_commas), ["9120", "18,412", "204,651", "1,000,000"]);
    }

    #[test]
    fn a_folded_line_loses_nothing() {
        assert_eq!(hard_wrap("  one two three", 9), ["  one ", "two three"]);
        assert_eq!(hard_wrap("日本語abc", 5), ["日本", "語abc"]);
        assert_eq!(hard_wrap("ab", 0), ["a", "b"]);
    }

    #[test]
    fn names_are_sorted_by_their_numbers() {
        let mut names = ["n10", "n2", "west-3", "n1", "east-12", "east-9"];
        names.sort_by_key(|name| natural_sort_key(name));
        assert_eq!(names, ["east-9", "east-12", "n1", "n2", "n10", "west-3"]);
    }

    #[test]
    fn durations_are_formatted_briefly() {
        for (ms, text) in [(0, "0ms"), (999, "999ms"), (1340, "1.3s"), (42_000, "42s"), (130_000, "2m")] {
            assert_eq!(format_span_ms(ms), text);
        }
        assert!(format_span_ms(999_999_999).len() <= 5);
        assert_eq!([40, 850, 9_901, 12_400, 2_000_000].map(span_us), ["0.1ms", "0.9ms", "9ms", "12ms", "2.0s"]);
    }
}
