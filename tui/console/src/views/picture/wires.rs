//! The links of the picture, and what travels on them.

use std::collections::BTreeMap;

use ratatui::layout::{Position, Rect};

use super::geometry::{Geometry, Point};
use crate::{
    style::{
        text::width,
        theme::{Glyphs, Tone},
    },
    views::{
        braille::{self, DOTS},
        canvas::Canvas,
    },
};

/// Lines of dots, with texts on top that cover neither a card nor each other.
pub(super) struct Wires<'a> {
    geometry: &'a Geometry,
    glyphs: &'a Glyphs,
    dots: BTreeMap<Position, (u8, Tone)>,
    texts: Vec<(Rect, Tone, String)>,
}

impl<'a> Wires<'a> {
    pub(super) fn new(geometry: &'a Geometry, glyphs: &'a Glyphs) -> Wires<'a> {
        Wires { geometry, glyphs, dots: BTreeMap::new(), texts: Vec::new() }
    }

    /// Adds a line. Where lines meet, the later one gives the colour.
    pub(super) fn line(&mut self, points: impl Iterator<Item = Point>, tone: Tone) {
        for point in points {
            let bit = DOTS[(point.x.fract() * 2.0) as usize][(point.y.fract() * 4.0) as usize];
            let cell = self.dots.entry(point.cell()).or_insert((0, tone));
            *cell = (cell.0 | bit, tone);
        }
    }

    pub(super) fn mark(&mut self, cell: Position, tone: Tone, glyph: &str) {
        self.texts.push((Rect::new(cell.x, cell.y, 1, 1), tone, glyph.to_owned()));
    }

    /// The head of an arrow that moves along a path. A row is twice as high as a column is wide.
    pub(super) fn arrow(&self, path: &[Point]) -> &'static str {
        let (Some(start), Some(end)) = (path.first(), path.last()) else { return self.glyphs.right };
        let (across, down) = (end.x - start.x, end.y - start.y);
        match (across.abs() >= 2.0 * down.abs(), across >= 0.0, down >= 0.0) {
            (true, true, _) => self.glyphs.right,
            (true, false, _) => self.glyphs.left,
            (false, _, true) => self.glyphs.below,
            (false, _, false) => self.glyphs.here,
        }
    }

    /// Writes a text beside the head of a path, or else further back on it. Returns its place if there was room.
    pub(super) fn label(&mut self, travelled: &[Point], tone: Tone, text: &str) -> Option<Rect> {
        let cells = width(text) as u16;
        let is_rightwards = travelled.last()?.x >= travelled.first()?.x;
        let places = travelled.iter().rev().flat_map(|point| {
            let Position { x, y } = point.cell();
            let (left, right) = (x.checked_sub(cells), Some(x + 1));
            let starts = if is_rightwards { [left, right] } else { [right, left] };
            starts.into_iter().flatten().map(move |start| Rect::new(start, y, cells, 1))
        });
        let is_free = |place: &Rect| {
            let with_spaces = Rect { x: place.x.saturating_sub(1), width: cells + 2, ..*place };
            let is_apart = |other: &Rect| !other.intersects(if other.width > 1 { with_spaces } else { *place });
            place.positions().all(|cell| self.geometry.is_free(cell))
                && self.texts.iter().all(|(other, ..)| is_apart(other))
        };
        let place = places.into_iter().find(is_free)?;
        self.texts.push((place, tone, text.to_owned()));
        Some(place)
    }

    pub(super) fn draw(self, canvas: &mut Canvas<'_>) {
        for (cell, (bits, tone)) in self.dots {
            canvas.cell(cell, tone, if self.glyphs.has_braille { braille::character(bits) } else { '.' });
        }
        for (place, tone, text) in self.texts {
            canvas.part(place).text_at(0, 0, tone, &text);
        }
    }
}
