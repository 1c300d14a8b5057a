//! Draws the placement view, a scrollable report on how replicas would be spread over the nodes.

use raftdeck_text::tone::Tone;

use super::widgets::canvas::Canvas;
use crate::model::{Model, view::View};

pub(super) fn draw(model: &Model, mut canvas: Canvas<'_>) {
    let mut canvas = canvas.frame("Placement", Tone::Dim, "calculated for these nodes; the cluster uses the table");
    let lines = model.browse.placement.text.lines();
    let first = model.browse.row(View::Placement).min(lines.clone().count().saturating_sub(canvas.height()));
    canvas.lines(lines.enumerate().skip(first).map(|(index, line)| {
        // The report draws its bars with `#`. Use block characters instead, if the terminal has them.
        let line = format!(" {}", line.replace('#', model.skin.glyphs.bars[6]));
        model.skin.span(if index == 0 { Tone::Title } else { Tone::Plain }, line).into()
    }));
}
