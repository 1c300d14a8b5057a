//! The faults beside the other panes of a large cluster view.

use super::canvas::{Canvas, Line, labelled};
use crate::{lists, model::Model, style::theme::Tone};

/// Draws active faults and the cost of the newest ones in a narrow pane.
pub(super) fn brief(model: &Model, mut canvas: Canvas<'_>) {
    let (world, skin) = (model.shown(), &model.skin);
    let mut canvas = canvas.frame("Faults", Tone::Dim, "and what they cost");
    let width = canvas.width().saturating_sub(1);
    let mark = || skin.span(Tone::Bad, format!(" {} ", skin.glyphs.cut));
    let active = lists::faults::known(&lists::source::Known { world, outputs: &[] }).rows;
    let active = active.iter().filter_map(|row| Some(skin.span(Tone::Plain, row.get("fault")?.0.brief(skin.zone, 0))));
    let mut lines: Vec<Line<'_>> = active.flat_map(|fault| labelled(mark(), &fault, width)).collect();
    for outage in world.outages.newest().take(canvas.height()) {
        let at = skin.span(Tone::Dim, format!(" {} ", skin.zone.brief(outage.at_ms, world.now.unix_ms)));
        lines.extend(labelled(at, &skin.span(Tone::Title, outage.name()), width));
        let cost = outage.cost();
        let tone = if outage.leaderless_ms > 0 { Tone::Warn } else { Tone::Dim };
        lines.extend(labelled(" ".repeat(10).into(), &skin.span(tone, cost), width));
    }
    if lines.is_empty() {
        canvas.text(0, Tone::Dim, " none so far");
    }
    canvas.lines(lines);
}
