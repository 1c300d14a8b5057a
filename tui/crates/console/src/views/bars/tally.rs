//! Draws the demo's *tally*: a line that counts its jobs, and shows whether any were lost or completed twice.

use raftdeck_admin::load::ledger::Tally;
use raftdeck_text::tone::Tone;

use crate::{
    model::Model,
    views::widgets::canvas::{Line, Span},
};

/// Returns as much of the tally as fits in `max_width` cells. The "lost" and "completed twice" counts are never
/// dropped.
pub(crate) fn line(model: &Model, tally: &Tally, max_width: usize) -> Line<'static> {
    let skin = &model.skin;
    // The cluster guarantees that these counts stay at zero, so each gets a tick or a cross.
    let guarantee = |count: u64, what: &str| {
        let (tone, mark) = if count == 0 { (Tone::Good, skin.glyphs.good) } else { (Tone::Bad, skin.glyphs.bad) };
        skin.strong(tone, format!("{mark} {count} {what}"))
    };
    // Always report a broken guarantee. Only report that the guarantees hold if a quorum has confirmed the counts.
    let guarantees = if tally.is_broken() || (model.live.health().has_quorum() && !tally.is_unconfirmed) {
        Line::from(vec![
            guarantee(tally.lost, "lost"),
            Span::raw("  "),
            guarantee(tally.completed_twice, "completed twice"),
        ])
    } else {
        skin.span(Tone::Warn, "cannot tell without a quorum").into()
    };
    let mut counts = vec![(tally.acknowledged, "acknowledged"), (tally.completed, "completed")];
    if tally.ended_otherwise > 0 {
        counts.push((tally.ended_otherwise, "failed or cancelled"));
    }
    counts.push((tally.open(), "in progress"));

    let mut line = Line::default();
    for (count, what) in counts {
        let opening = skin.span(Tone::Dim, if line.spans.is_empty() { "so far: " } else { "" });
        let part = Line::from(vec![
            opening,
            skin.span(Tone::Title, count.to_string()),
            skin.span(Tone::Dim, format!(" {what}  ")),
        ]);
        if line.width() + part.width() + guarantees.width() > max_width {
            break;
        }
        line.extend(part.spans);
    }
    line.extend(guarantees.spans);
    line
}
