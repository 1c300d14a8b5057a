//! Draws the flow view: schedules, limits and workers. It has live data only, so it is empty while the past is shown.

use super::canvas::Canvas;
use crate::{
    model::{Model, view::View},
    style::theme::Tone,
};

pub(super) fn draw(model: &Model, mut canvas: Canvas<'_>) {
    let flow = model.browse.flow.as_ref().filter(|_| model.playback.is_none());
    let as_of = flow.map(|flow| format!("as of entry {}", flow.limits.applied)).unwrap_or_default();
    let mut canvas = canvas.frame("Flow", Tone::Dim, &as_of);
    let Some(flow) = flow else {
        let why = if model.playback.is_none() {
            " loading"
        } else {
            " this view shows only the present of a running cluster"
        };
        return canvas.text(0, Tone::Dim, why);
    };
    let lines = flow.lines(Some(canvas.width().saturating_sub(2)));
    let first = model.browse.row(View::Flow).min(lines.len().saturating_sub(canvas.height()));
    canvas.lines(lines.into_iter().skip(first).map(|(tone, text)| model.skin.span(tone, format!(" {text}")).into()));
}
