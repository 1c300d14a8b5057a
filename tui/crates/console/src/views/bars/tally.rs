//! Draws the demo's *tally*: a line that counts its jobs, and shows whether any were lost or completed twice.

use raftdeck_admin::load::ledger::Tally;
use raftdeck_text::tone::Tone;

use crate::{
    model::Model,
    views::widgets::canvas::{Line, Span},
};

/// Returns as much of the tally as fits in `max_width` cells. The parts of the total are shown together or not at all,
/// so that they add up. The "lost" and "completed twice" counts are never dropped.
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
    let counts = [tally.acknowledged, tally.completed, tally.ended_otherwise, tally.open()];
    let wordings: [(&str, &[&str]); 4] = [
        ("so far: ", &["acknowledged", "completed", "failed or cancelled", "in progress"]),
        ("so far: ", &["acknowledged", "completed", "failed", "in progress"]),
        ("", &["jobs:", "done", "failed", "open"]),
        ("so far: ", &["acknowledged"]),
    ];
    let with_counts = |(opening, words): (&'static str, &[&str])| {
        let mut line = Line::from(skin.span(Tone::Dim, opening));
        for (count, word) in counts.iter().zip(words).filter(|(count, word)| **count > 0 || !word.starts_with("failed"))
        {
            let gap = if word.ends_with(':') { " " } else { "  " };
            line.extend([skin.span(Tone::Title, count.to_string()), skin.span(Tone::Dim, format!(" {word}{gap}"))]);
        }
        line.extend(guarantees.spans.clone());
        line
    };
    wordings.into_iter().map(with_counts).find(|line| line.width() <= max_width).unwrap_or(guarantees)
}
