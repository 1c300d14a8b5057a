//! The parts of the jobs view that other lists do not have: the counts by state, and a job's story.

mod attempts;
pub(super) mod chips;
pub(super) mod details;

use raftdeck_admin::jobs::list::state_tone;
use raftdeck_text::{cells::clean, tone::Tone};
use raftdeck_types::JobState;

use super::widgets::canvas::{Line, Span};
use crate::style::{text::fit, theme::Skin};

/// The width of a progress bar in a wide column, and in a narrow one.
const BAR_CELLS: usize = 20;
const NARROW_BAR_CELLS: usize = 8;

/// The width that a progress bar would like to have, with the space after it.
pub(super) const PROGRESS_CELLS: usize = BAR_CELLS + 2;

fn mark(skin: &Skin, state: JobState) -> &'static str {
    let glyphs = &skin.glyphs;
    match state {
        JobState::Scheduled | JobState::Blocked => glyphs.later,
        JobState::Available => glyphs.waiting,
        JobState::Running => glyphs.live,
        JobState::Retryable => "!",
        JobState::Completed if glyphs.has_blocks => glyphs.good,
        JobState::Completed => "+",
        JobState::Cancelled | JobState::Suspended => glyphs.dropped,
        JobState::Discarded => glyphs.down,
    }
}

/// Returns a state with its mark: `● running`.
pub(super) fn state(skin: &Skin, state: JobState) -> Span<'static> {
    skin.span(state_tone(state), format!("{} {}", mark(skin, state), state.as_str()))
}

/// Returns a bar, its percentage and a text, in exactly `cells` cells.
pub(super) fn progress(skin: &Skin, percent: u8, text: &str, cells: usize) -> Line<'static> {
    let bar_cells = [BAR_CELLS, NARROW_BAR_CELLS].into_iter().find(|bar| cells >= 2 * bar + 2).unwrap_or(0);
    let filled = bar_cells * usize::from(percent) / 100;
    let empty = if skin.is_painted() { skin.glyphs.committed } else { skin.glyphs.missing };
    let number = fit(&format!("{percent:>3}%"), cells.min(4), false);
    let rest = cells - bar_cells - number.len();
    Line::from(vec![
        Span::styled(skin.glyphs.committed.repeat(filled), skin.shade(Tone::Focus, 90)),
        Span::styled(empty.repeat(bar_cells - filled), skin.frame()),
        skin.span(Tone::Focus, number),
        Span::raw(fit(&format!("  {}", clean(text)), rest, false)),
    ])
}
