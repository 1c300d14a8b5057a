//! Collects the picture's lines and texts before drawing them, so that no text covers a node's box (*card*) or another
//! text.
//!
//! A *route* is the list of cells that a link passes through. A *label* lies on its route, a *note* lies beside it, and
//! a *caption* lies above or below a label.

use std::collections::BTreeMap;

use ratatui::{
    layout::{Position, Rect},
    style::Style,
};

use super::{geometry::Geometry, routes::DIRECTIONS};
use crate::{
    style::glyphs::Glyphs,
    views::widgets::canvas::{Canvas, Span},
};

/// How many cells a label may move along its own link to avoid covering another link.
const DETOUR_MAX: usize = 4;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Stroke {
    Broken,
    Plain,
    Heavy,
}

/// The part of a line that lies in one cell.
#[derive(Clone, Copy)]
struct Piece {
    /// A bit for each of the [`DIRECTIONS`] in which the line continues.
    sides: usize,
    stroke: Stroke,
    style: Style,
}

pub(super) struct Wires<'a> {
    geometry: &'a Geometry,
    glyphs: &'a Glyphs,
    pieces: BTreeMap<Position, Piece>,
    texts: Vec<(Rect, Span<'static>)>,
}

/// Returns the index in [`DIRECTIONS`] of the step from one cell to its neighbour.
fn direction(from: Position, to: Position) -> usize {
    let step = (i32::from(to.x) - i32::from(from.x), i32::from(to.y) - i32::from(from.y));
    DIRECTIONS.iter().position(|direction| *direction == step).unwrap_or_default()
}

/// Returns the arrowhead that points onwards from a cell of a route.
pub(super) fn arrowhead(glyphs: &Glyphs, route: &[Position], index: usize) -> &'static str {
    [glyphs.right, glyphs.below, glyphs.left, glyphs.up][direction(route[index], route[index + 1])]
}

impl<'a> Wires<'a> {
    pub(super) fn new(geometry: &'a Geometry, glyphs: &'a Glyphs) -> Wires<'a> {
        Wires { geometry, glyphs, pieces: BTreeMap::new(), texts: Vec::new() }
    }

    /// Adds a line, omitting its first and last cell. Where lines meet, the heavier stroke determines the style.
    pub(super) fn line(&mut self, cells: &[Position], stroke: Stroke, style: impl Fn(usize) -> Style) {
        for (index, step) in cells.windows(3).enumerate() {
            let sides = 1 << direction(step[1], step[0]) | 1 << direction(step[1], step[2]);
            let new = Piece { sides, stroke, style: style(index) };
            let piece = self.pieces.entry(step[1]).or_insert(new);
            *piece = match stroke {
                // A message's trail replaces the junction, to show which way the message went.
                Stroke::Heavy => new,
                _ if stroke >= piece.stroke => Piece { sides: piece.sides | sides, ..new },
                _ => Piece { sides: piece.sides | sides, ..*piece },
            };
        }
    }

    /// Adds a text at `rect`, without checking that the place is free.
    pub(super) fn write(&mut self, rect: Rect, text: Span<'static>) {
        self.texts.push((rect, text));
    }

    fn is_free(&self, rect: Rect) -> bool {
        // Require a space between two texts in the same row, unless one of them is a single symbol.
        let with_spaces = Rect { x: rect.x.saturating_sub(1), width: rect.width + 2, ..rect };
        let is_apart =
            |other: &Rect| !other.intersects(if rect.width > 1 && other.width > 1 { with_spaces } else { rect });
        let touches_card = rect.width > 1 && self.geometry.touches_card(rect);
        self.geometry.is_free(rect) && !touches_card && self.texts.iter().all(|(other, _)| is_apart(other))
    }

    /// Writes a text on a route, as close as possible to index `head`, and returns its area. `text` is called with the
    /// route index that the label covers, and must always return the same width.
    pub(super) fn label(
        &mut self,
        route: &[Position],
        head: usize,
        text: impl Fn(usize) -> Span<'static>,
    ) -> Option<Rect> {
        let cells = text(head).width() as u16;
        // Try the label centred on the route first, then shifted further and further to either side.
        let shifts = (0..cells).map(|shift| {
            if shift % 2 == 0 { cells / 2 + shift / 2 } else { (cells / 2).saturating_sub(shift / 2 + 1) }
        });
        let rects_at = |index: usize| {
            let Position { x, y } = route[index];
            shifts.clone().filter_map(move |before| Some((index, Rect::new(x.checked_sub(before)?, y, cells, 1))))
        };
        let candidates = || nearest(route, head).flat_map(rects_at).filter(|(_, rect)| self.is_free(*rect));
        let covers_only_its_link =
            |rect: &Rect| rect.positions().all(|cell| !self.pieces.contains_key(&cell) || route.contains(&cell));
        // Prefer a nearby place that covers no other link. Failing that, take the nearest free place.
        let mut near = candidates().take_while(|(index, _)| index.abs_diff(head) <= DETOUR_MAX);
        let (index, rect) = near.find(|(_, rect)| covers_only_its_link(rect)).or_else(|| candidates().next())?;
        self.write(rect, text(index));
        Some(rect)
    }

    /// Writes an arrowhead on a route, as close as possible to index `head`, and returns its area.
    pub(super) fn arrow(&mut self, route: &[Position], head: usize, style: Style) -> Option<Rect> {
        let index =
            nearest(route, head).find(|index| self.is_free(Rect::new(route[*index].x, route[*index].y, 1, 1)))?;
        let rect = Rect::new(route[index].x, route[index].y, 1, 1);
        self.write(rect, Span::styled(arrowhead(self.glyphs, route, index), style));
        Some(rect)
    }

    /// Writes a text beside a route, as near as possible to its cell `head`, where it covers no line.
    pub(super) fn note(&mut self, route: &[Position], head: usize, text: Span<'static>) -> Option<Rect> {
        let cells = text.width() as u16;
        let beside = |index: usize| {
            let Position { x, y } = route[index];
            let centred = x.saturating_sub(cells / 2);
            let starts =
                [(centred, y.saturating_sub(1)), (centred, y + 1), (x + 2, y), (x.saturating_sub(cells + 1), y)];
            starts.map(|(x, y)| Rect::new(x, y, cells, 1))
        };
        let rect = nearest(route, head).flat_map(beside).find(|rect| self.is_clear(*rect))?;
        self.write(rect, text);
        Some(rect)
    }

    /// Writes a text in `row`, as close to centred on `label` as possible. The text is dropped if it would cover a
    /// line.
    pub(super) fn caption(&mut self, label: Rect, row: u16, text: Span<'static>) {
        let cells = text.width() as u16;
        let centred = (label.x + label.width / 2).saturating_sub(cells / 2);
        let starts = (0..=cells).flat_map(|shift| [centred + shift, centred.saturating_sub(shift)]);
        let overlapping = starts.filter(|x| *x < label.right() && x + cells > label.x);
        let mut rects = overlapping.map(|x| Rect::new(x, row, cells, 1));
        if let Some(rect) = rects.find(|rect| self.is_clear(*rect)) {
            self.write(rect, text);
        }
    }

    /// Returns true if a text at `rect` would cover nothing, and would not touch a line or card on its left or right.
    fn is_clear(&self, rect: Rect) -> bool {
        let with_spaces = Rect { x: rect.x.saturating_sub(1), width: rect.width + 2, ..rect };
        let has_lines = with_spaces.positions().any(|cell| self.pieces.contains_key(&cell));
        !has_lines && self.geometry.is_free(with_spaces) && self.is_free(rect)
    }

    pub(super) fn draw(self, canvas: &mut Canvas<'_>) {
        for (cell, piece) in self.pieces {
            let characters = match piece.stroke {
                Stroke::Broken => &self.glyphs.broken_link,
                Stroke::Plain => &self.glyphs.link,
                Stroke::Heavy => &self.glyphs.heavy_link,
            };
            // A link that has to cross a title passes beneath it.
            if !canvas.has_word(cell) {
                canvas.cell(cell, piece.style, characters[piece.sides]);
            }
        }
        for (rect, text) in self.texts {
            canvas.drawn.labels.push(rect);
            canvas.region(rect).overlay(0, 0, text.into());
        }
    }
}

/// Returns the indexes of a route's drawn cells, ordered by distance from `head`.
fn nearest(route: &[Position], head: usize) -> impl Iterator<Item = usize> + use<> {
    let drawn = 1..route.len().saturating_sub(1);
    let around = (1..route.len()).flat_map(move |distance| [head.checked_sub(distance), Some(head + distance)]);
    std::iter::once(head).chain(around.flatten()).filter(move |index| drawn.contains(index))
}
