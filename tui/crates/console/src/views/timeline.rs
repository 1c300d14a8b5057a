//! Draws the time axis shown during playback, with a label (*mark*) for each election, fault and recovery.

use std::ops::RangeInclusive;

use raftdeck_cluster::world::events::timeline::{Timeline, TimelineEvent};
use raftdeck_text::{cells::width, tone::Tone};
use ratatui::layout::Rect;

use super::widgets::canvas::Canvas;
use crate::model::Model;

/// How far a mark may be shifted left, beyond its own width, to make room for a later mark. If that is not enough, it
/// is dropped.
const SHIFT_MAX: usize = 14;

/// Below this width, we omit heals and restarts to leave room for faults and elections.
const WIDTH_WITH_REPAIRS: usize = 60;

/// Maximum time that the axis covers before and after the moment being shown.
const AROUND_MS: u64 = 60_000;

/// Maps a time within `span` to one of `cells` columns.
fn column(at_ms: u64, span: &RangeInclusive<u64>, cells: usize) -> usize {
    let share = at_ms.saturating_sub(*span.start()) as f64 / span.end().saturating_sub(*span.start()).max(1) as f64;
    (share * cells.saturating_sub(1) as f64) as usize
}

fn label(model: &Model, mark: TimelineEvent) -> (Tone, String) {
    let glyphs = &model.skin.glyphs;
    match mark {
        TimelineEvent::Down => (Tone::Warn, format!("{} down", glyphs.down)),
        TimelineEvent::Fault => (Tone::Warn, format!("{} fault", glyphs.cross)),
        TimelineEvent::Broken => (Tone::Bad, format!("{} BROKEN", glyphs.down)),
        TimelineEvent::Elected(term) => (Tone::Term(term.0), format!("{} term {}", glyphs.leader, term.0)),
        TimelineEvent::Healed => (Tone::Plain, "healed".into()),
        TimelineEvent::Restarted => (Tone::Plain, "restart".into()),
    }
}

/// Draws the marks within `span` (Unix time) over the line in the first row.
pub(super) fn draw_marks(model: &Model, timeline: &Timeline, span: &RangeInclusive<u64>, mut canvas: Canvas<'_>) {
    // Place the newest marks first. `free_cells` is the width that is still free to the left of them.
    let mut free_cells = canvas.width();
    let mut later = None;
    for (at_ms, mark) in timeline.marks().rev().filter(|(at_ms, _)| span.contains(at_ms)) {
        if canvas.width() < WIDTH_WITH_REPAIRS && matches!(mark, TimelineEvent::Healed | TimelineEvent::Restarted) {
            continue;
        }
        let (tone, text) = label(model, mark);
        let text = format!(" {text} ");
        let wanted = column(at_ms, span, canvas.width()).saturating_sub(1);
        let Some(last_start) = free_cells.checked_sub(width(&text)) else { break };
        let shift = wanted.saturating_sub(last_start);
        // Do not shift a mark just to repeat the label next to it.
        let is_repetition = shift > 0 && later == Some(mark);
        if is_repetition || shift > SHIFT_MAX + width(&text) {
            continue;
        }
        canvas.text_at(wanted - shift, 0, tone, &text);
        free_cells = wanted - shift + 1;
        later = Some(mark);
    }
}

/// Draws a pointer at the moment shown, with the marks before and after it.
pub(super) fn draw_position(model: &Model, mut canvas: Canvas<'_>) {
    let Some((first, last)) = model.history.span() else { return };
    let shown_ms = model.shown().now.unix_ms;
    let start_ms = first.unix_ms.clamp(shown_ms.saturating_sub(AROUND_MS), shown_ms);
    let end_ms = last.unix_ms.clamp(shown_ms, shown_ms.saturating_add(AROUND_MS));
    let span = start_ms..=end_ms;
    // Prefer the live timeline, which also has the later marks. But it only covers the group that is selected now.
    let world = if model.live.group() == model.shown().group() { &model.live } else { model.shown() };
    // Lay out each side of the pointer separately, so that the pointer never covers a label.
    let pointer = column(shown_ms, &span, canvas.width());
    let before = Rect { width: pointer as u16, ..canvas.area };
    let after = Rect { x: before.right() + 1, ..canvas.area };
    draw_marks(model, &world.timeline, &(start_ms..=shown_ms), canvas.region(before));
    draw_marks(model, &world.timeline, &(shown_ms.saturating_add(1)..=end_ms), canvas.region(after));
    canvas.text_at(pointer, 0, Tone::You, model.skin.glyphs.up);
}
