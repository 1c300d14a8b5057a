//! Draws the keys view: locks, keys, watches and leases.

use raftdeck_control::text::count;

use super::{canvas::Canvas, in_group};
use crate::{
    model::{Model, view::View},
    style::theme::Tone,
    world::key_tables,
};

pub(super) fn draw(model: &Model, mut canvas: Canvas<'_>) {
    let state = key_tables::newest(model.shown()).map(|(node, of)| {
        let compacted =
            if of.compacted > 0 { format!("compacted at {}", of.compacted) } else { "not compacted".into() };
        format!("{} on {}, revision {}, {compacted}", count(of.key_count as usize, "key"), node.name, of.revision)
    });
    let mut canvas = canvas.frame(&in_group(model, "Keys"), Tone::Dim, &state.unwrap_or_default());
    let mut lines = key_tables::lines(model.shown(), canvas.width().saturating_sub(2));
    // A lesson leaves few rows.
    if model.lesson.is_some() && lines.len() > canvas.height() {
        lines.retain(|(_, text)| !text.is_empty());
    }
    let first = model.browse.row(View::Keys).min(lines.len().saturating_sub(canvas.height()));
    canvas.lines(lines.into_iter().skip(first).map(|(tone, text)| model.skin.span(tone, format!(" {text}")).into()));
}
