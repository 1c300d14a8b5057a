//! The number of waiting jobs in the whole cluster as a graph, a second to a cell.

use raftdeck_control::text::span_ms;
use ratatui::layout::Rect;

use super::canvas::Canvas;
use crate::{model::Model, style::theme::Tone};

/// The least height of a view that has room for the large graph.
const HEIGHT_MIN: usize = 16;

/// A job or two do not fill a graph.
const SCALE_MIN: u64 = 7;

/// Returns the rows of a graph, the upper one first, and its greatest number.
pub(super) fn graph(model: &Model, cells: usize, rows: usize) -> (Vec<String>, u64) {
    let (world, rises) = (model.shown(), &model.skin.glyphs.rises);
    let values = world.depth.until(world.now.run_ms, cells);
    let most = values.clone().flatten().max().unwrap_or_default();
    // No job is the lowest line, so that any job is above it.
    let eighths =
        |value: u64| 1 + (u128::from(value) * (8 * rows as u128 - 1)).div_ceil(most.max(SCALE_MIN).into()) as usize;
    let cell = |value: Option<u64>, row: usize| {
        value.map_or(0, eighths).checked_sub(8 * row + 1).map_or(" ", |rise| rises[rise.min(7)])
    };
    ((0..rows).rev().map(|row| values.clone().map(|value| cell(value, row)).collect()).collect(), most)
}

/// Draws the large graph, and returns the rows that it takes.
pub(super) fn draw(model: &Model, mut canvas: Canvas<'_>) -> usize {
    if canvas.height() < HEIGHT_MIN {
        return 0;
    }
    let (height, cells) = (canvas.height() / 8, canvas.width().saturating_sub(2));
    let (rows, most) = graph(model, cells, height);
    let state = format!("up to {most} in the last {}", span_ms(cells as u64 * 1000));
    let mut part = canvas.part(Rect { height: height as u16 + 2, ..canvas.area }).with_frames(Tone::Dim, Tone::Title);
    part.frame("Waiting jobs", Tone::Dim, &state)
        .lines(rows.into_iter().map(|row| model.skin.span(Tone::Warn, row).into()));
    height + 2
}
