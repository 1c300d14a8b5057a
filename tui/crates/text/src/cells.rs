//! Measures and fits text in terminal cells. A character takes zero, one or two cells.

use raftdeck_shared::plain::plain;
use unicode_truncate::UnicodeTruncateStr as _;
use unicode_width::{UnicodeWidthChar as _, UnicodeWidthStr as _};

/// Ends a text that was shortened.
pub const ELLIPSIS: char = '…';

pub fn width(text: &str) -> usize {
    text.width()
}

/// Returns the number of cells that a character takes, or 0 if it is not drawn.
pub fn width_of(c: char) -> usize {
    c.width().unwrap_or(0)
}

/// Pads a text to `cells` cells, right-aligned if `align_right` is set. A longer text is truncated and ends with
/// `mark`.
pub fn fit(text: &str, cells: usize, align_right: bool, mark: char) -> String {
    if let Some(padding) = cells.checked_sub(width(text)) {
        return if align_right { " ".repeat(padding) + text } else { text.to_owned() + &" ".repeat(padding) };
    }
    if cells == 0 {
        return String::new();
    }
    let (kept, _) = text.unicode_truncate(cells - 1);
    let cut = format!("{kept}{mark}");
    let padding = cells.saturating_sub(width(&cut));
    cut + &" ".repeat(padding)
}

/// Maximum length of a cleaned text, in characters.
pub const CHARS_MAX: usize = 400;

/// Makes untrusted text safe to draw, by removing control and zero-width characters and limiting its length.
pub fn clean(text: &str) -> String {
    plain(text).chars().filter(|c| width_of(*c) > 0).take(CHARS_MAX).collect()
}

/// Returns a sort key that puts n2 before n10.
pub fn natural_sort_key(name: &str) -> impl Ord + use<> {
    // Among names with the same prefix, a shorter name has a smaller number.
    let head = name.trim_end_matches(|c: char| c.is_ascii_digit());
    (head.to_owned(), name.len(), name.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_text_is_cut_between_whole_characters() {
        assert_eq!(fit("follower", 5, false, '~'), "foll~");
        assert_eq!(fit("日本語", 4, false, '~'), "日~ ");
        assert_eq!(fit("e\u{301}e\u{301}e\u{301}", 2, false, '~'), "e\u{301}~");
        assert_eq!(fit("ab", 1, false, '~'), "~");
        assert_eq!(fit("ab", 0, false, '~'), "");
    }
}
