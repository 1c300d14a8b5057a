//! Draws one log entry: its term, then its value. The colour shows the term, and the fill whether it is committed. An
//! entry that differs from the leader's has an amber mark, and a lost one is red and struck through.

use raftdeck_text::{cells::width, tone::Tone};
use ratatui::style::{Modifier, Style};

use super::canvas::{Line, Span};
use crate::style::{
    text::fit,
    theme::{Fill, Skin},
};

/// What a cell says.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::views) enum Content {
    Value(String),
    Housekeeping,
    Unknown,
}

impl Content {
    fn text(&self, term: u64) -> String {
        match self {
            Content::Value(value) => format!("t{term} {value}"),
            Content::Housekeeping | Content::Unknown => format!("t{term}"),
        }
    }

    /// Returns the width of the cell, with its margins.
    pub(in crate::views) fn cells(&self, term: u64) -> usize {
        width(&self.text(term)) + 2
    }
}

/// Returns an entry as a box of `cells` cells. It has only the term if the value does not fit.
pub(in crate::views) fn entry(skin: &Skin, term: u64, fill: Fill, content: &Content, cells: usize) -> Line<'static> {
    let is_grey = *content == Content::Housekeeping && fill != Fill::Lost;
    let style = if is_grey { skin.housekeeping() } else { skin.entry(term, fill) };
    let content = if content.cells(term) <= cells { content } else { &Content::Unknown };
    marked(skin, style, fill, &content.text(term), cells)
}

/// Returns a run of entries as a box of `cells` cells.
pub(in crate::views) fn run(skin: &Skin, term: u64, fill: Fill, text: &str, cells: usize) -> Line<'static> {
    marked(skin, skin.entry(term, fill), fill, text, cells)
}

/// Centres a text in a box, whose first cell may have a mark.
fn marked(skin: &Skin, style: Style, fill: Fill, text: &str, cells: usize) -> Line<'static> {
    // Only the text is struck through, and not the whole box.
    let margin = style.remove_modifier(Modifier::CROSSED_OUT);
    let mark = match fill {
        Fill::Differs => Span::styled(skin.glyphs.unequal, margin.patch(skin.style(Tone::Warn))),
        // Not every terminal can strike text through.
        Fill::Lost if !skin.is_painted() => Span::styled(skin.glyphs.down, margin),
        Fill::Uncommitted | Fill::JustCommitted | Fill::Committed | Fill::Lost => Span::raw(""),
    };
    let Some(room) = cells.checked_sub(mark.width()) else { return Line::default() };
    let text = fit(text, width(text).min(room), false);
    let before = ((cells - width(&text)) / 2).saturating_sub(mark.width());
    let after = room - before - width(&text);
    let spaces = |cells: usize| Span::styled(" ".repeat(cells), margin);
    Line::from(vec![mark, spaces(before), Span::styled(text, style), spaces(after)])
}

/// Returns an entry as a single character, for the one-row drawing of a log.
pub(in crate::views) fn square(skin: &Skin, term: u64, fill: Fill) -> Span<'static> {
    match fill {
        Fill::Lost => Span::styled(skin.glyphs.cross, skin.solid(Tone::Bad)),
        Fill::Differs => skin.span(Tone::Warn, skin.glyphs.unequal),
        Fill::Uncommitted => Span::styled(skin.glyphs.uncommitted, skin.shade(Tone::Term(term), 100)),
        Fill::JustCommitted | Fill::Committed => Span::styled(skin.glyphs.committed, skin.shade(Tone::Term(term), 80)),
    }
}

pub(in crate::views) fn centred(text: &str, cells: usize) -> String {
    fit(&(" ".repeat(cells.saturating_sub(width(text)) / 2) + text), cells, false)
}
