//! A panel: a frame with a title at the left of its upper border, and a note at the right.

use raftdeck_text::{cells::width, tone::Tone};
use ratatui::{
    layout::{Margin, Rect},
    style::Style,
    symbols::border,
    widgets::{Block, Borders, Clear, Widget as _},
};

use super::canvas::{Canvas, Line, Span};
use crate::style::{text::fit, theme::Surface};

/// The width of a corner plus one border character. This much of the border is left before the title and after the
/// note.
const CORNER_CELLS: usize = 2;

impl Canvas<'_> {
    /// Draws a panel with a single-tone note, and returns the canvas inside it. If the title and the note do not both
    /// fit, the title is cut at its first double space and the note is truncated.
    pub(in crate::views) fn frame(&mut self, title: &str, tone: Tone, note: &str) -> Canvas<'_> {
        // The title and the note each have a space on both sides, and a piece of the border is between them.
        let max_width = self.width().saturating_sub(2 * CORNER_CELLS + 5);
        let title =
            if width(title) + width(note) <= max_width { title } else { title.split("  ").next().unwrap_or(title) };
        let note = fit(note, width(note).min(max_width.saturating_sub(width(title))), false);
        self.panel(title, self.skin.span(tone, note).into())
    }

    /// Draws a panel with a styled note, and returns the canvas inside its frame.
    pub(in crate::views) fn panel(&mut self, title: &str, mut note: Line<'_>) -> Canvas<'_> {
        // Clear the upper border, which may have been drawn as another panel's lower border.
        Clear.render(Rect { height: self.area.height.min(1), ..self.area }, self.buf);
        self.border(self.skin.glyphs.border, self.skin.frame());
        self.title(title);
        if note.width() > 0 {
            note.spans.insert(0, Span::raw(" "));
            note.push_span(" ");
            self.overlay_right(CORNER_CELLS, 0, note);
        }
        self.region(self.area.inner(Margin::new(1, 1)))
    }

    fn title(&mut self, title: &str) {
        let tone = if self.has_focus { Tone::Focus } else { Tone::Title };
        let max_width = self.width().saturating_sub(2 * CORNER_CELLS + 2);
        self.text_at(CORNER_CELLS, 0, tone, &format!(" {} ", fit(title, width(title).min(max_width), false)));
    }

    pub(in crate::views) fn border(&mut self, set: border::Set<'_>, style: Style) {
        // A block visits every cell inside it, so draw one for each edge.
        let area = self.area;
        let (left, right) = (Rect { width: 1, ..area }, Rect { x: area.right().saturating_sub(1), width: 1, ..area });
        let (top, bottom) =
            (Rect { height: 1, ..area }, Rect { y: area.bottom().saturating_sub(1), height: 1, ..area });
        let edges = [
            (left, Borders::LEFT),
            (right, Borders::RIGHT),
            (top, Borders::ALL - Borders::BOTTOM),
            (bottom, Borders::ALL - Borders::TOP),
        ];
        for (edge, borders) in edges {
            Block::new().borders(borders).border_set(set).border_style(style).render(edge.intersection(area), self.buf);
        }
    }

    /// Joins this canvas's panel to the panel above, by replacing its upper corners with T-junctions.
    pub(in crate::views) fn join_to_frame_above(&mut self) {
        if self.area.is_empty() {
            return;
        }
        for (x, joint) in [self.area.left(), self.area.right() - 1].into_iter().zip(self.skin.glyphs.joints) {
            self.buf[(x, self.area.y)].set_symbol(joint);
        }
    }

    /// Draws a rule across the first row, which divides a panel.
    pub(in crate::views) fn divide(&mut self) {
        let rule = Span::styled(self.skin.glyphs.shaft.repeat(self.width()), self.skin.frame());
        self.overlay(0, 0, rule.into());
        self.join_to_frame_above();
    }

    /// Draws an empty panel in the centre, on top of the existing content, and returns the canvas inside it.
    pub(in crate::views) fn popup(&mut self, title: &str, width: usize, height: usize) -> Canvas<'_> {
        let width = width.min(self.width()) as u16;
        let height = height.min(self.height()) as u16;
        let x = self.area.x + (self.area.width - width) / 2;
        let y = self.area.y + (self.area.height - height) / 2;
        self.area = Rect { x, y, width, height };
        // Nothing behind the popup should react to clicks.
        self.drawn.hits.clear();
        Clear.render(self.area, self.buf);
        self.fill(self.skin.surface(Surface::Bar));
        self.border(self.skin.glyphs.border, self.skin.shade(Tone::Focus, 100));
        self.title(title);
        self.region(self.area.inner(Margin::new(2, 1)))
    }
}
