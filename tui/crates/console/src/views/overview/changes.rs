//! The pane of recent changes: who has asked for what, with the newest at the bottom.

use raftdeck_shared::audit::DONE;
use raftdeck_text::{cells::width, tone::Tone};

use crate::{
    lists::audit,
    model::{Hit, Model, bindings::Action},
    style::text::{fit, shorten},
    views::widgets::canvas::{Canvas, Line},
};

const WHO_CELLS_MAX: usize = 16;

pub(super) fn draw(model: &Model, mut canvas: Canvas<'_>) {
    let skin = &model.skin;
    let world = model.shown();
    let open_audit = Action::List(&audit::LIST);
    let may_read = model.allows(open_audit);
    if may_read {
        canvas.drawn.hits.push((canvas.area, Hit::Action(open_audit)));
    }
    let mut canvas = canvas.frame("Recent changes", Tone::Dim, if may_read { ":audit has all" } else { "" });
    let mut changes = Vec::from_iter(world.changes().take(canvas.height()));
    changes.reverse();
    if changes.is_empty() {
        return canvas.text(0, Tone::Dim, if may_read { "  none on record" } else { "  this user may not read them" });
    }
    let who_cells = changes.iter().map(|change| width(&change.who)).max().unwrap_or(0).min(WHO_CELLS_MAX);
    for (row, change) in changes.iter().enumerate() {
        let mut line = Line::from(vec![
            skin.span(Tone::Dim, format!(" {} ", skin.zone.brief(change.at_ms, world.now.unix_ms))),
            skin.span(Tone::Title, fit(&format!("{}:", shorten(&change.who, who_cells)), who_cells + 2, false)),
        ]);
        // A refusal comes first, so that it is seen however little of the request fits.
        let (tone, text) = match &*change.outcome {
            _ if change.is_refused() => (Tone::Warn, format!("refused: {}", change.what)),
            DONE => (Tone::Plain, change.what.clone()),
            outcome => (Tone::Plain, format!("{}; {outcome}", change.what)),
        };
        line.push_span(skin.span(tone, shorten(&text, canvas.width().saturating_sub(line.width() + 1))));
        canvas.line(row, line);
    }
}
