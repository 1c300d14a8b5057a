//! Text in the cells of a terminal, where a character takes none, one or two.

use unicode_width::{UnicodeWidthChar as _, UnicodeWidthStr as _};

pub fn width(text: &str) -> usize {
    text.width()
}

/// The cells that a character takes; 0 if it is not drawn.
pub fn width_of(c: char) -> usize {
    c.width().unwrap_or(0)
}

/// Pads a text to so many cells, on the left if it is aligned to the `right`. A longer one is cut, and ends with `mark`.
pub fn fit(text: &str, cells: usize, right: bool, mark: char) -> String {
    if let Some(free) = cells.checked_sub(width(text)) {
        return if right { " ".repeat(free) + text } else { text.to_owned() + &" ".repeat(free) };
    }
    let mut cut = String::new();
    for c in text.chars() {
        if width(&cut) + width_of(c) >= cells {
            break;
        }
        cut.push(c);
    }
    cut.extend((cells > 0).then_some(mark));
    let free = cells.saturating_sub(width(&cut));
    cut + &" ".repeat(free)
}
