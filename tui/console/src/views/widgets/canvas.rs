//! What all views draw with: a part of the screen that puts lines, lists and frames in its place.
//!
//! Nothing is drawn outside of the part: a line that is too long is cut, and a row that does not exist is left out.

use raftdeck_shared::plain::escaped;
pub(super) use ratatui::text::{Line, Span};
use ratatui::{
    buffer::Buffer,
    layout::{Position, Rect},
    style::Style,
    symbols::border,
    widgets::{Block, Clear, Padding, Widget as _},
};

use crate::{
    model::{Drawn, Hit, text_field::Field},
    style::{
        text::{CHARS_MAX, fit, width, wrap},
        theme::{Skin, Tone},
    },
};

/// Whether a character is a grapheme of width one: printable ASCII, a dot, an arrow, or a box, block or shape.
fn fills_one_cell(character: char) -> bool {
    matches!(character, ' '..='~' | '·' | '←'..='↓' | '\u{2500}'..='\u{25fc}' | '×' | '★' | '✓' | '✗')
}

/// A part of the screen.
pub(super) struct Canvas<'a> {
    pub(super) area: Rect,
    buf: &'a mut Buffer,
    skin: &'a Skin,
    pub(super) drawn: &'a mut Drawn,
    /// How frames and their titles are drawn.
    frames: (Tone, Tone),
}

impl<'a> Canvas<'a> {
    pub(super) fn new(skin: &'a Skin, area: Rect, buf: &'a mut Buffer, drawn: &'a mut Drawn) -> Canvas<'a> {
        Canvas { area: area.intersection(buf.area), buf, skin, drawn, frames: (Tone::Dim, Tone::Focus) }
    }

    pub(super) fn part(&mut self, area: Rect) -> Canvas<'_> {
        Canvas {
            area: area.intersection(self.area),
            buf: self.buf,
            skin: self.skin,
            drawn: self.drawn,
            frames: self.frames,
        }
    }

    /// Returns the part without its first rows.
    pub(super) fn below(&mut self, rows: usize) -> Canvas<'_> {
        let rows = u16::try_from(rows).unwrap_or(u16::MAX).min(self.area.height);
        self.part(Rect { y: self.area.y + rows, height: self.area.height - rows, ..self.area })
    }

    /// Returns the part without its last rows.
    pub(super) fn above(&mut self, rows: usize) -> Canvas<'_> {
        self.part(Rect { height: self.area.height.saturating_sub(rows as u16), ..self.area })
    }

    /// Sets how frames and their titles are drawn.
    pub(super) fn with_frames(self, frame: Tone, title: Tone) -> Canvas<'a> {
        Canvas { frames: (frame, title), ..self }
    }

    pub(super) fn width(&self) -> usize {
        self.area.width.into()
    }

    pub(super) fn height(&self) -> usize {
        self.area.height.into()
    }

    pub(super) fn screen_width(&self) -> u16 {
        self.buf.area.width
    }

    pub(super) fn line<'l>(&mut self, row: usize, line: impl Into<Line<'l>>) {
        let Some(area) = self.area.rows().nth(row) else { return };
        let line = line.into();
        let is_simple = line.alignment.is_none()
            && line.style == Style::new()
            && line.iter().all(|span| span.content.chars().all(fills_one_cell));
        if !is_simple {
            return line.render(area, self.buf);
        }
        // Most lines need no segmentation into graphemes, which takes a quarter of a frame.
        let characters = line.iter().flat_map(|span| span.content.chars().map(|character| (character, span.style)));
        for (position, (character, style)) in area.positions().zip(characters) {
            self.buf[position].set_char(character).set_style(style);
        }
    }

    pub(super) fn text(&mut self, row: usize, tone: Tone, text: &str) {
        self.line(row, self.skin.span(tone, text));
    }

    /// Draws a text from a column on, over what is there.
    pub(super) fn text_at(&mut self, column: usize, row: usize, tone: Tone, text: &str) {
        self.overlay(column, row, self.skin.span(tone, text).into());
    }

    /// As [`Canvas::text_at`], for a line of several tones.
    pub(super) fn overlay(&mut self, column: usize, row: usize, mut line: Line<'_>) {
        let column = (column as u16).min(self.area.width);
        let area = Rect { x: self.area.x + column, width: self.area.width - column, ..self.area };
        line.iter_mut().for_each(|span| span.style = Style::reset().patch(span.style));
        self.part(area).line(row, line);
    }

    /// Draws one character at a position of the screen.
    pub(super) fn cell(&mut self, position: Position, tone: Tone, character: char) {
        if self.area.contains(position) {
            self.buf[position].set_char(character).set_style(self.skin.style(tone));
        }
    }

    /// Draws a frame without a title.
    pub(super) fn border(&mut self, set: border::Set<'_>, tone: Tone) {
        Block::bordered().border_set(set).border_style(self.skin.style(tone)).render(self.area, self.buf);
    }

    pub(super) fn lines<'l>(&mut self, lines: impl IntoIterator<Item = Line<'l>>) {
        for (row, line) in lines.into_iter().take(self.height()).enumerate() {
            self.line(row, line);
        }
    }

    /// Says what a click on some columns of a row means.
    pub(super) fn hit(&mut self, row: usize, columns: std::ops::Range<usize>, hit: Hit) {
        if let Some(line) = self.area.rows().nth(row) {
            let [start, end] = [columns.start, columns.end].map(|column| column.min(self.width()) as u16);
            self.drawn.hits.push((Rect { x: line.x + start, width: end - start, ..line }, hit));
        }
    }

    /// Draws the cursor over a row.
    pub(super) fn cursor(&mut self, row: usize) {
        if let Some(area) = self.area.rows().nth(row) {
            self.buf.set_style(area, self.skin.style(Tone::Cursor));
        }
    }

    /// Draws a list with a mark in front of the row under the cursor. If not all rows fit, that row is in the middle.
    pub(super) fn list<'l>(&mut self, count: usize, cursor: Option<usize>, row: impl Fn(usize) -> Vec<Span<'l>>) {
        let start = window(count, self.height(), cursor.unwrap_or_default());
        for (at, item) in (start..count).take(self.height()).enumerate() {
            let is_chosen = cursor == Some(item);
            let mark = if is_chosen { self.skin.glyphs.cursor } else { " " };
            self.line(at, [vec![Span::raw(mark)], row(item)].concat());
            if is_chosen {
                self.cursor(at);
            }
        }
    }

    /// Draws a frame with a title at the left and a state at the right. Returns the part inside. If there is not enough
    /// room, the title ends at its first two spaces, and the state is cut.
    pub(super) fn frame(&mut self, title: &str, tone: Tone, state: &str) -> Canvas<'_> {
        let room = self.width().saturating_sub(5);
        let short = title.split("  ").next().unwrap_or(title);
        let title = if width(title) + width(state) + 3 <= room { title } else { short };
        let left = room.saturating_sub(width(title) + 3);
        let mut block = self.block(title);
        if !state.is_empty() && left > 0 {
            let state = fit(state, width(state).min(left), false);
            block = block.title(
                Line::from(Span::styled(format!(" {state} "), Style::reset().patch(self.skin.style(tone))))
                    .right_aligned(),
            );
        }
        self.inside(block)
    }

    /// Turns the upper corners of the frame that fills this part into joints.
    pub(super) fn join_to_frame_above(&mut self) {
        if self.area.is_empty() {
            return;
        }
        for (x, joint) in [self.area.left(), self.area.right() - 1].into_iter().zip(self.skin.glyphs.joints) {
            self.buf[(x, self.area.y)].set_symbol(joint);
        }
    }

    /// Turns the left corners of the frame that fills this part into joints.
    pub(super) fn join_to_frame_at_left(&mut self) {
        if self.area.is_empty() {
            return;
        }
        for (y, joint) in [self.area.top(), self.area.bottom() - 1].into_iter().zip(self.skin.glyphs.dividers) {
            self.buf[(self.area.x, y)].set_symbol(joint);
        }
    }

    /// The places in the first row at which a line between two panes above it ends.
    pub(super) fn dividers_in_first_row(&self) -> Vec<Position> {
        let first_row = self.area.positions().take(self.width());
        first_row.filter(|place| self.buf[*place].symbol() == self.skin.glyphs.dividers[1]).collect()
    }

    /// Draws such ends again where a plain border has covered them.
    pub(super) fn restore_dividers(&mut self, places: &[Position]) {
        for &place in places {
            if self.buf[place].symbol() == self.skin.glyphs.border.horizontal_top {
                self.buf[place].set_symbol(self.skin.glyphs.dividers[1]);
            }
        }
    }

    /// Draws an empty box in the middle, over what is there. Returns the part inside.
    pub(super) fn popup(&mut self, title: &str, width: usize, height: usize) -> Canvas<'_> {
        let (width, height) = (width.min(self.width()) as u16, height.min(self.height()) as u16);
        let (x, y) = (self.area.x + (self.area.width - width) / 2, self.area.y + (self.area.height - height) / 2);
        self.area = Rect { x, y, width, height };
        self.frames = (Tone::Focus, Tone::Focus);
        Clear.render(self.area, self.buf);
        self.drawn.hits.clear();
        self.inside(self.block(title).padding(Padding::horizontal(1)))
    }

    fn block<'b>(&self, title: &str) -> Block<'b> {
        let (frame, name) = self.frames;
        let title = Span::styled(format!(" {title} "), Style::reset().patch(self.skin.style(name)));
        Block::bordered().border_set(self.skin.glyphs.border).border_style(self.skin.style(frame)).title(title)
    }

    fn inside(&mut self, block: Block<'_>) -> Canvas<'_> {
        let inside = block.inner(self.area);
        // The upper border may have been the lower one of another frame.
        Clear.render(Rect { height: self.area.height.min(1), ..self.area }, self.buf);
        block.render(self.area, self.buf);
        self.part(inside)
    }
}

/// Returns the first of `rows` rows to show, so that the row under the cursor is among them.
pub(super) fn window(count: usize, rows: usize, cursor: usize) -> usize {
    cursor.saturating_sub(rows / 2).min(count.saturating_sub(rows))
}

/// Breaks a text into lines of at most `room` cells. The first line starts with the label, the others are indented.
pub(super) fn labelled(label: Span<'static>, text: &Span<'_>, room: usize) -> Vec<Line<'static>> {
    let indent = Span::raw(" ".repeat(label.width()));
    let labels = std::iter::once(label).chain(std::iter::repeat(indent.clone()));
    let parts = wrap(&text.content, room.saturating_sub(indent.width()));
    labels.zip(parts).map(|(label, part)| Line::from(vec![label, Span::styled(part, text.style)])).collect()
}

/// Returns the text of a field that is being edited, with its cursor. A text of more than `room` cells is cut at its beginning.
pub(super) fn edited(skin: &Skin, field: &Field, room: usize) -> [Span<'static>; 3] {
    let (before, after) = field.halves();
    let before = escaped(before.as_bytes());
    let after = escaped(after.as_bytes());
    let mut used = 0;
    let is_too_far = |(_, c): &(usize, char)| {
        used += width(c.encode_utf8(&mut [0; 4]));
        used >= room
    };
    let before =
        before[before.char_indices().rev().find(is_too_far).map_or(0, |(at, c)| at + c.len_utf8())..].to_owned();
    let mut after = after.chars().take(CHARS_MAX);
    let cursor = after.next().map_or(" ".to_owned(), String::from);
    [Span::raw(before), skin.span(Tone::Cursor, cursor), Span::raw(after.collect::<String>())]
}
