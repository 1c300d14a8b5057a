//! The banner at the top of the terminal tab in which a node runs. It shows the node's name, role and term, as large as
//! the terminal allows.
//!
//! A running node draws its own banner. When it cannot, its [`watcher`](crate::watcher) draws over it.

use crate::{
    colour::Rgb,
    font,
    palette::{self, Palette, term_place},
    terminal::{self, Colours},
};

/// The height of the large letters, in rows.
const LARGE_ROWS: usize = 3;

/// In a shorter terminal we skip the large letters, to leave room for the events.
const TERMINAL_ROWS_MIN: usize = 6;

/// A node's condition, which determines the colour of its banner.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mood {
    Leads,
    Follows,
    Unsettled,
    Broken,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Banner {
    pub name: String,
    /// The node's role, in capitals, because the large font has few lower-case letters.
    pub role: &'static str,
    pub term: Option<u64>,
    pub mood: Mood,
    /// The last row, in ordinary letters. It repeats the name and role, because a small terminal shows only this row.
    pub summary: String,
}

/// A way in which a node is not working.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outage {
    /// By an injected fault.
    Frozen,
    /// The process exists, but hangs or was stopped by a signal.
    Silent,
    /// The process was stopped, and the shell has taken the terminal back.
    Suspended,
    Down,
}

impl Outage {
    pub fn title(self, name: &str) -> String {
        let word = match self {
            Outage::Frozen => "frozen",
            Outage::Silent => "?",
            Outage::Suspended => "suspended",
            Outage::Down => "down",
        };
        format!("{name} {word}")
    }

    /// `term` is the last one that the node is known to have had.
    pub fn banner(self, name: &str, term: Option<u64>) -> Banner {
        let (role, words) = match self {
            Outage::Frozen => ("FROZEN", "frozen"),
            Outage::Silent => ("SILENT", "does not answer"),
            Outage::Suspended => ("SUSPENDED", "was suspended"),
            Outage::Down => ("DOWN", "down"),
        };
        Banner { name: name.to_owned(), role, term, mood: Mood::Broken, summary: format!("{name} {words}") }
    }
}

/// In a terminal narrower than this, the summary abbreviates the term so that it is not cut off.
const NARROW_COLUMNS: usize = 30;

/// The environment variable that tells a node that it has the terminal to itself.
pub const OWN_TERMINAL_VARIABLE: &str = "RAFTDECK_OWNS_TERMINAL";

/// Returns the banner's height in a terminal with this many rows.
pub fn height(terminal_rows: usize) -> usize {
    if terminal_rows >= TERMINAL_ROWS_MIN && !terminal::needs_ascii() { LARGE_ROWS + 1 } else { 1 }
}

impl Banner {
    /// Returns the escape codes that draw the banner over a terminal's top rows. `height` comes from [`height`]. The
    /// cursor ends in the banner's last row.
    pub fn draw(&self, columns: usize, height: usize, colours: Colours) -> String {
        let (own_style, term_style) = self.styles(colours);
        let mut lines = Vec::new();
        if height > 1 {
            let (left, right) = self.large_parts(columns);
            let left_columns = columns.saturating_sub(width(&right));
            for (left, right) in left.iter().zip(&right) {
                lines.push(format!("\x1b[{own_style}m{}\x1b[0;{term_style}m{right}", padded(left, left_columns)));
            }
        }
        lines.push(format!("\x1b[{own_style}m{}", self.last_row(columns)));
        // Disable wrapping, in case the terminal has just become narrower.
        format!("\x1b[?7l\x1b[H{}\x1b[0m\x1b[?7h", lines.join("\x1b[0m\r\n"))
    }

    /// Renders the summary. If it lacks the term, or is cut off before it, the term goes to the right end.
    fn last_row(&self, columns: usize) -> String {
        let term_prefix = if columns < NARROW_COLUMNS { "  T" } else { "  term " };
        let row = padded(&format!(" {}", self.summary.replace("  term ", term_prefix)), columns);
        let Some(term) = self.term else { return row };
        let label = format!("{term_prefix}{term} ");
        let name_columns = 1 + self.name.chars().count();
        if row.contains(&label) || columns < name_columns + label.len() {
            return row;
        }
        padded(&row, columns - label.len()) + &label
    }

    /// Renders the large text for the left side (name and role) and the right side (term). If not everything fits, the
    /// name has priority, because it tells the panes apart. The role takes its place if the font lacks its letters.
    fn large_parts(&self, columns: usize) -> (Vec<String>, Vec<String>) {
        let nothing = vec![String::new(); LARGE_ROWS];
        let term = self.term.and_then(|term| font::large(&term.to_string(), 1));
        let term = term.map_or_else(|| nothing.clone(), |digits| framed(&digits, ["      ", "      ", " term "]));
        let name_and_role = format!("{} {}", self.name, self.role);
        let choices = [
            (&*name_and_role, &term),
            (&*name_and_role, &nothing),
            (&*self.name, &term),
            (&*self.name, &nothing),
            (self.role, &term),
            (self.role, &nothing),
        ];
        let fitting = choices.into_iter().find_map(|(text, term)| {
            let left = framed(&font::large(text, 1)?, [" "; LARGE_ROWS]);
            (width(&left) + width(term) <= columns).then(|| (left, term.clone()))
        });
        fitting.unwrap_or((nothing.clone(), nothing))
    }

    /// Returns the ANSI style codes (SGR parameters) for the banner and for its term.
    fn styles(&self, colours: Colours) -> (String, String) {
        let palette: &Palette = if terminal::is_light() { &palette::LIGHT } else { &palette::DARK };
        let term = self.term.unwrap_or_default();
        let (basic, text, fill) = match self.mood {
            Mood::Leads => ("7;32", palette.background, palette.good),
            Mood::Follows => ("1", palette.text, palette.title),
            Mood::Unsettled => ("7;33", palette.background, palette.warn),
            Mood::Broken => ("7;31", palette.background, palette.bad),
        };
        let code = |Rgb(red, green, blue): Rgb| match colours {
            Colours::True => format!("2;{red};{green};{blue}"),
            _ => format!("5;{}", Rgb(red, green, blue).to_index()),
        };
        let pair = |text: Rgb, fill: Rgb| format!("38;{};48;{}", code(text), code(fill));
        match colours {
            Colours::None if self.mood == Mood::Follows => ("1".into(), "1".into()),
            Colours::None => ("7".into(), "7".into()),
            Colours::Basic => (basic.into(), format!("7;{}", basic_code(palette::BASIC_TERMS[term_place(term)]))),
            Colours::Indexed => {
                (pair(text, fill), format!("38;{};48;5;{}", code(palette.bright), palette.indexed_fill(term)))
            }
            Colours::True => (pair(text, fill), pair(palette.bright, palette.term(term).fill)),
        }
    }
}

/// Returns the SGR parameter that selects one of the 16 basic colours for text.
fn basic_code(colour: u8) -> u8 {
    // Colours 0 to 7 have the codes 30 to 37, and the bright colours 8 to 15 have 90 to 97.
    if colour < 8 { 30 + colour } else { 82 + colour }
}

/// Prefixes each row with its margin, and appends a space.
fn framed(rows: &[String], margins: [&str; LARGE_ROWS]) -> Vec<String> {
    rows.iter().zip(margins).map(|(row, margin)| format!("{margin}{row} ")).collect()
}

fn width(rows: &[String]) -> usize {
    rows.first().map_or(0, |row| row.chars().count())
}

fn padded(text: &str, columns: usize) -> String {
    format!("{text:columns$.columns$}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_row_has_the_name_and_the_term_at_any_width() {
        let summary = "n1 pre-candidate  term 12  no leader".into();
        let running = Banner { name: "n1".into(), role: "FOLLOWER", term: Some(12), mood: Mood::Follows, summary };
        assert_eq!(running.last_row(40), " n1 pre-candidate  term 12  no leader   ");
        for banner in [running, Outage::Silent.banner("n1", Some(12))] {
            for columns in 10..80 {
                let row = banner.last_row(columns);
                assert!(row.starts_with(" n1 ") && row.matches("12").count() == 1 && row.len() == columns, "{row:?}");
            }
        }
    }

    #[test]
    fn the_name_is_the_last_to_give_way_to_a_narrow_pane() {
        let shown = |name: &str, columns| {
            let banner =
                Banner { name: name.into(), role: "LEADER", term: Some(12), mood: Mood::Leads, summary: String::new() };
            let (left, right) = banner.large_parts(columns);
            let is_large = |text: &&str| left[2].contains(&font::large(text, 1).unwrap()[2]);
            (Vec::from_iter(["n2", "LEADER"].into_iter().filter(is_large)), !right[2].is_empty())
        };
        assert_eq!(shown("n2", 55), (vec!["n2", "LEADER"], true));
        assert_eq!(shown("n2", 40), (vec!["n2", "LEADER"], false));
        assert_eq!(shown("n2", 25), (vec!["n2"], true));
        assert_eq!(shown("n2", 19), (vec!["n2"], false));
        assert_eq!(shown("berlin", 55), (vec!["LEADER"], true));
    }
}
