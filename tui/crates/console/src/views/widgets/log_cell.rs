//! Draws one log entry. The colour shows its term, the fill shows whether it is committed, and a conflict is red and
//! struck through.

use raftdeck_text::{cells::width, tone::Tone};
use ratatui::style::Modifier;

use super::canvas::{Line, Span};
use crate::style::{
    text::fit,
    theme::{Fill, Skin},
};

/// Returns an entry as a box of `cells` cells that contains `name`. Without a name, the box shows the term, as in the
/// Raft paper.
pub(in crate::views) fn boxed(skin: &Skin, term: u64, fill: Fill, name: Option<&str>, cells: usize) -> Line<'static> {
    let text = match (name, fill) {
        // Add a mark, since not every terminal can strike text through.
        (Some(name), Fill::Conflicting) if !skin.is_painted() && width(name) + 2 <= cells => {
            format!("{} {name}", skin.glyphs.down)
        }
        (Some(name), _) => name.to_owned(),
        (None, _) => term.to_string(),
    };
    // Only the name is struck through, and not the whole box.
    let style = skin.entry(term, fill);
    let margin = |cells: usize| Span::styled(" ".repeat(cells), style.remove_modifier(Modifier::CROSSED_OUT));
    let text = fit(&text, width(&text).min(cells), false);
    let free = cells - width(&text);
    Line::from(vec![margin(free / 2), Span::styled(text, style), margin(free - free / 2)])
}

/// Returns an entry as a single character, for the one-row drawing of a log.
pub(in crate::views) fn square(skin: &Skin, term: u64, fill: Fill) -> Span<'static> {
    match fill {
        Fill::Conflicting => Span::styled(skin.glyphs.cross, skin.solid(Tone::Bad)),
        Fill::Uncommitted => Span::styled(skin.glyphs.uncommitted, skin.shade(Tone::Term(term), 100)),
        Fill::JustCommitted | Fill::Committed => Span::styled(skin.glyphs.committed, skin.shade(Tone::Term(term), 80)),
    }
}

pub(in crate::views) fn centred(text: &str, cells: usize) -> String {
    fit(&(" ".repeat(cells.saturating_sub(width(text)) / 2) + text), cells, false)
}
