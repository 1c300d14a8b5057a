//! The line of the demo that counts its jobs, and says whether the cluster has lost one or completed one twice.

use raftdeck_control::ledger::Tally;

use super::canvas::{Canvas, Line, Span};
use crate::{model::Model, style::theme::Tone};

/// From this width on, the line also counts the jobs that have not completed.
const WIDTH_WORDY: usize = 120;

pub(super) fn draw(model: &Model, tally: &Tally, mut canvas: Canvas<'_>) {
    let skin = &model.skin;
    let mut counts = format!(" So far: {} acknowledged, {} completed", tally.acknowledged, tally.completed);
    if canvas.width() >= WIDTH_WORDY {
        counts += &format!(", {} failed or cancelled, {} under way", tally.ended_otherwise, tally.open());
    }
    let promise = |count: u64, what: &str| {
        let (tone, mark) = if count == 0 { (Tone::Good, skin.glyphs.good) } else { (Tone::Bad, skin.glyphs.bad) };
        skin.span(tone, format!("  {mark} {count} {what}"))
    };
    let mut line = Line::from(Span::raw(counts));
    if tally.is_broken() || (model.live.health().has_quorum() && !tally.is_unconfirmed) {
        line.extend([promise(tally.lost, "lost"), promise(tally.completed_twice, "completed twice")]);
    } else {
        line.push_span(skin.span(Tone::Warn, "  cannot tell without a quorum"));
    }
    canvas.line(0, line);
}
