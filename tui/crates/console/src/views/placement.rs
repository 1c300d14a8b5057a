//! Draws the placement view.

use raftdeck_text::tone::Tone;

use super::widgets::canvas::Canvas;
use crate::model::{Model, view::View};

pub(super) fn draw(model: &Model, mut canvas: Canvas<'_>) {
    let mut canvas = canvas.frame("Placement", Tone::Dim, "calculated for these nodes; the cluster uses the table");
    let lines = model.browse.placement.text.lines();
    let first = model.browse.row(View::Placement).min(lines.clone().count().saturating_sub(canvas.height()));
    canvas.lines(lines.enumerate().skip(first).map(|(at, line)| {
        let line = format!(" {}", line.replace('#', model.skin.glyphs.rises[6]));
        model.skin.span(if at == 0 { Tone::Title } else { Tone::Plain }, line).into()
    }));
}
