//! The canvas that all views draw on: a rectangle of the screen, with helpers for drawing lines and lists.
//!
//! Drawing is clipped to the canvas: long lines are truncated, and rows outside it are ignored.

use raftdeck_shared::plain::escaped;
use raftdeck_text::{
    cells::{CHARS_MAX, width},
    tone::Tone,
};
pub(in crate::views) use ratatui::text::{Line, Span};
use ratatui::{
    buffer::Buffer,
    layout::{Position, Rect},
    style::{Color, Modifier, Style},
    widgets::Widget as _,
};

use crate::{
    model::{Drawn, Hit, text_field::Field},
    style::{
        text::{shorten, wrap},
        theme::Skin,
    },
};

/// Resets a cell's style, except for its background.
const ONLY_BACKGROUND: Style = Style::new().fg(Color::Reset).remove_modifier(Modifier::all());

/// Returns true if we know that a character takes exactly one cell. This covers printable ASCII and our own symbols.
fn fills_one_cell(character: char) -> bool {
    matches!(character, ' '..='~' | '·' | '…' | '←'..='↓' | '\u{2500}'..='\u{25fc}' | '×' | '≠' | '−' | '★' | '✓' | '✗' | '‖')
}

/// A rectangle of the screen to draw on. Rows and columns are relative to its upper left corner.
pub(in crate::views) struct Canvas<'a> {
    pub(in crate::views) area: Rect,
    pub(super) buf: &'a mut Buffer,
    pub(in crate::views) skin: &'a Skin,
    /// Records what this frame drew and where, for example to handle mouse clicks.
    pub(in crate::views) drawn: &'a mut Drawn,
    pub(super) has_focus: bool,
}

impl<'a> Canvas<'a> {
    pub(in crate::views) fn new(skin: &'a Skin, area: Rect, buf: &'a mut Buffer, drawn: &'a mut Drawn) -> Canvas<'a> {
        Canvas { area: area.intersection(buf.area), buf, skin, drawn, has_focus: false }
    }

    /// Returns a sub-canvas for `area`, which is in screen coordinates and is clipped to this canvas.
    pub(in crate::views) fn region(&mut self, area: Rect) -> Canvas<'_> {
        Canvas {
            area: area.intersection(self.area),
            buf: self.buf,
            skin: self.skin,
            drawn: self.drawn,
            has_focus: self.has_focus,
        }
    }

    /// Returns a sub-canvas that leaves out the top `rows` rows.
    pub(in crate::views) fn below(&mut self, rows: usize) -> Canvas<'_> {
        let rows = u16::try_from(rows).unwrap_or(u16::MAX).min(self.area.height);
        self.region(Rect { y: self.area.y + rows, height: self.area.height - rows, ..self.area })
    }

    /// Returns a sub-canvas that leaves out the bottom `rows` rows.
    pub(in crate::views) fn above(&mut self, rows: usize) -> Canvas<'_> {
        self.region(Rect { height: self.area.height.saturating_sub(rows as u16), ..self.area })
    }

    pub(in crate::views) fn row(&mut self, row: usize) -> Canvas<'_> {
        self.region(self.area.rows().nth(row).unwrap_or_default())
    }

    pub(in crate::views) fn with_focus(self, has_focus: bool) -> Canvas<'a> {
        Canvas { has_focus, ..self }
    }

    pub(in crate::views) fn width(&self) -> usize {
        self.area.width.into()
    }

    pub(in crate::views) fn height(&self) -> usize {
        self.area.height.into()
    }

    pub(in crate::views) fn line<'l>(&mut self, row: usize, line: impl Into<Line<'l>>) {
        let Some(area) = self.area.rows().nth(row) else { return };
        let line = line.into();
        let is_simple = line.alignment.is_none()
            && line.style == Style::new()
            && line.iter().all(|span| span.content.chars().all(fills_one_cell));
        if !is_simple {
            return line.render(area, self.buf);
        }
        // Fast path: most lines need no grapheme segmentation, which would take a quarter of the frame time.
        let characters = line.iter().flat_map(|span| span.content.chars().map(|character| (character, span.style)));
        for (position, (character, style)) in area.positions().zip(characters) {
            self.buf[position].set_char(character).set_style(style);
        }
    }

    pub(in crate::views) fn text(&mut self, row: usize, tone: Tone, text: &str) {
        self.line(row, self.skin.span(tone, text));
    }

    /// Draws text starting at `column`. It replaces the existing characters and their style, except for the background.
    pub(in crate::views) fn text_at(&mut self, column: usize, row: usize, tone: Tone, text: &str) {
        self.overlay(column, row, self.skin.span(tone, text).into());
    }

    /// Like [`Canvas::text_at`], but takes a line whose spans have their own styles.
    pub(in crate::views) fn overlay(&mut self, column: usize, row: usize, mut line: Line<'_>) {
        let column = (column as u16).min(self.area.width);
        let area = Rect { x: self.area.x + column, width: self.area.width - column, ..self.area };
        line.iter_mut().for_each(|span| span.style = ONLY_BACKGROUND.patch(span.style));
        self.region(area).line(row, line);
    }

    /// Returns whether a row has any letter or digit from `column` on.
    pub(in crate::views) fn has_text(&self, column: usize, row: usize) -> bool {
        let Some(row) = self.area.rows().nth(row) else { return false };
        row.positions().skip(column).any(|position| self.buf[position].symbol().chars().any(char::is_alphanumeric))
    }

    /// Like [`Canvas::overlay`], but aligns the line to the right, `margin` columns from the edge.
    pub(in crate::views) fn overlay_right(&mut self, margin: usize, row: usize, line: Line<'_>) {
        self.overlay(self.width().saturating_sub(line.width() + margin), row, line);
    }

    pub(in crate::views) fn overlay_centred(&mut self, row: usize, line: Line<'_>) {
        self.overlay(self.width().saturating_sub(line.width()) / 2, row, line);
    }

    /// Draws one character at an absolute screen position. The existing background stays, unless `style` sets one.
    pub(in crate::views) fn cell(&mut self, position: Position, style: Style, character: char) {
        if self.area.contains(position) {
            self.buf[position].set_char(character).set_style(ONLY_BACKGROUND.patch(style));
        }
    }

    /// Returns true if a letter, a digit or a punctuation mark has been drawn in a cell.
    pub(in crate::views) fn has_word(&self, position: Position) -> bool {
        let is_text = |character: char| character.is_alphanumeric() || matches!(character, ':' | ';' | ',');
        self.buf.cell(position).is_some_and(|cell| cell.symbol().chars().any(is_text))
    }

    /// Returns true if a cell has nothing but a blank, a line or a part of a graph.
    pub(in crate::views) fn is_blank_or_line(&self, position: Position) -> bool {
        let is_text = |x: u16| self.has_word(Position { x, ..position });
        let is_line = |character: char| matches!(character, '-' | '.' | '#' | '|' | '\u{2500}'..='\u{259f}');
        match self.buf.cell(position).map(|cell| cell.symbol()) {
            Some(" ") => !is_text(position.x.saturating_sub(1)) || !is_text(position.x + 1),
            Some(symbol) => symbol.chars().all(is_line) && !is_text(position.x.saturating_sub(1)),
            None => false,
        }
    }

    /// Applies a style, such as a background colour, to the whole canvas.
    pub(in crate::views) fn fill(&mut self, style: Style) {
        if style != Style::new() {
            self.buf.set_style(self.area, style);
        }
    }

    /// Fills the canvas with a background, of which the first and the last row get only the inner half.
    pub(in crate::views) fn fill_rounded(&mut self, style: Style) {
        let Some(colour) = style.bg else { return };
        self.below(1).above(1).fill(style);
        if !self.skin.glyphs.has_blocks {
            return;
        }
        for (row, half) in [(0, '▄'), (self.height().saturating_sub(1), '▀')] {
            for position in self.row(row).area.positions() {
                self.cell(position, Style::new().fg(colour), half);
            }
        }
    }

    pub(in crate::views) fn lines<'l>(&mut self, lines: impl IntoIterator<Item = Line<'l>>) {
        for (row, line) in lines.into_iter().take(self.height()).enumerate() {
            self.line(row, line);
        }
    }

    /// Makes the given columns of a row clickable. `hit` says what a click there means.
    pub(in crate::views) fn hit(&mut self, row: usize, columns: std::ops::Range<usize>, hit: Hit) {
        if let Some(line) = self.area.rows().nth(row) {
            let [start, end] = [columns.start, columns.end].map(|column| column.min(self.width()) as u16);
            self.drawn.hits.push((Rect { x: line.x + start, width: end - start, ..line }, hit));
        }
    }

    pub(in crate::views) fn cursor(&mut self, row: usize) {
        let selection = self.skin.selection();
        self.row(row).fill(selection);
    }

    /// Draws a list and marks the selected row. A list that does not fit scrolls to keep that row near the middle.
    pub(in crate::views) fn list<'l>(
        &mut self,
        count: usize,
        cursor: Option<usize>,
        row: impl Fn(usize) -> Vec<Span<'l>>,
    ) {
        let start = scroll_offset(count, self.height(), cursor.unwrap_or_default());
        for (index, item) in (start..count).take(self.height()).enumerate() {
            let is_selected = cursor == Some(item);
            let mark = if is_selected { self.skin.glyphs.cursor } else { " " };
            self.line(index, [vec![Span::raw(mark)], row(item)].concat());
            if is_selected {
                self.cursor(index);
            }
        }
    }
}

/// Returns the scroll offset for showing `rows` of `count` items, with the cursor as close to the middle as possible.
pub(in crate::views) fn scroll_offset(count: usize, rows: usize, cursor: usize) -> usize {
    cursor.saturating_sub(rows / 2).min(count.saturating_sub(rows))
}

/// Wraps text into lines of at most `max_width` cells. The first line starts with the label, and the others are
/// indented to match.
pub(in crate::views) fn wrap_with_label(label: Span<'static>, text: &Span<'_>, max_width: usize) -> Vec<Line<'static>> {
    wrap_within(label, text, max_width, usize::MAX)
}

/// Like [`wrap_with_label`], but returns at most `rows` lines. A text that needs more is shortened.
pub(in crate::views) fn wrap_within(
    label: Span<'static>,
    text: &Span<'_>,
    max_width: usize,
    rows: usize,
) -> Vec<Line<'static>> {
    let indent = Span::raw(" ".repeat(label.width()));
    let labels = std::iter::once(label).chain(std::iter::repeat(indent.clone()));
    let cells = max_width.saturating_sub(indent.width());
    let mut parts = wrap(&text.content, cells);
    if (1..parts.len()).contains(&rows) {
        parts[rows - 1] = shorten(&parts[rows - 1..].join(" "), cells);
    }
    labels.zip(parts).take(rows).map(|(label, part)| Line::from(vec![label, Span::styled(part, text.style)])).collect()
}

/// Returns a field's text before, at and after its cursor. If the text exceeds `max_width` cells, its beginning is cut
/// off.
pub(in crate::views) fn field_spans(skin: &Skin, field: &Field, max_width: usize) -> [Span<'static>; 3] {
    let (before, after) = field.split_at_cursor();
    let before = escaped(before.as_bytes());
    let after = escaped(after.as_bytes());
    let mut used = 0;
    let is_too_far = |(_, c): &(usize, char)| {
        used += width(c.encode_utf8(&mut [0; 4]));
        used >= max_width
    };
    let before =
        before[before.char_indices().rev().find(is_too_far).map_or(0, |(index, c)| index + c.len_utf8())..].to_owned();
    let mut after = after.chars().take(CHARS_MAX);
    let cursor = after.next().map_or(" ".to_owned(), String::from);
    [Span::raw(before), skin.span(Tone::Cursor, cursor), Span::raw(after.collect::<String>())]
}
