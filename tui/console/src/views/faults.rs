//! The faults beside the other panes of a large cluster view.

use raftdeck_control::text::span_ms;

use super::canvas::{Canvas, Line, labelled};
use crate::{lists, model::Model, style::theme::Tone};

/// Draws active faults and the newest incidents in a narrow pane.
pub(super) fn brief(model: &Model, mut canvas: Canvas<'_>) {
    let (world, skin) = (model.shown(), &model.skin);
    let mut canvas = canvas.frame("Faults", Tone::Dim, "and what they cost");
    let width = canvas.width().saturating_sub(1);
    let mark = || skin.span(Tone::Bad, format!(" {} ", skin.glyphs.cut));
    let active = lists::faults::known(&lists::source::Known { world, outputs: &[] }).rows;
    let active = active.iter().filter_map(|row| Some(skin.span(Tone::Plain, row.get("fault")?.0.brief(skin.zone, 0))));
    let mut lines: Vec<Line<'_>> = active.flat_map(|fault| labelled(mark(), &fault, width)).collect();
    for incident in world.incidents().iter().take(canvas.height()) {
        let at = skin.span(Tone::Dim, format!(" {} ", skin.zone.brief(incident.at_ms, world.now.unix_ms)));
        lines.extend(labelled(at, &skin.span(Tone::Title, incident.name()), width));
        let times = [
            ("no leader for", Some(incident.leaderless_ms).filter(|ms| *ms > 0)),
            ("no commit for", incident.stall_ms),
            ("duration", incident.over_ms),
        ];
        let times = times.into_iter().filter_map(|(what, ms)| Some(format!("{what} {}", span_ms(ms?))));
        let cost = times.collect::<Vec<_>>().join(", ");
        let tone = if incident.leaderless_ms > 0 { Tone::Warn } else { Tone::Dim };
        lines.extend(labelled(" ".repeat(10).into(), &skin.span(tone, cost), width));
    }
    if lines.is_empty() {
        canvas.text(0, Tone::Dim, " no incidents on record");
    }
    canvas.lines(lines);
}
