//! Marks the repair of a log in the logs pane. One frame joins the two entries that are compared, and an arrow shows the
//! next index stepping back.

use raftdeck_cluster::world::{log::repair::Repair, node::Node};
use raftdeck_shared::ids::Index;
use raftdeck_text::tone::Tone;
use ratatui::layout::Rect;

use super::fields::{self, Field};
use crate::{
    model::Model,
    views::widgets::canvas::{Canvas, Span},
};

/// The rows that the marks add to those of the two logs.
pub(in crate::views) const ROWS: usize = 4;

/// The width of ` term 2 `, which the frame needs.
pub(super) const CELLS_MIN: usize = 8;

/// The rows of the leader's and the follower's log among the marks.
pub(super) const LOG_ROWS: [usize; 2] = [1, 3];

/// Returns the next index before and after the step back that is under way, or has just been made.
pub(super) fn step_back(model: &Model, repair: &Repair) -> Option<(u64, u64)> {
    let next = repair.previous() + 1;
    match model.shown().next_index_after(repair) {
        Some(after) => Some((next, after)),
        None => repair.stepped_back_from.filter(|_| repair.reply.is_none()).map(|before| (before, next)),
    }
}

/// Returns the entries that must stay in view.
pub(super) fn pinned(model: &Model, repair: &Repair) -> Vec<Index> {
    if repair.is_snapshot() {
        return Vec::new();
    }
    let ends = step_back(model, repair).into_iter().flat_map(<[u64; 2]>::from);
    let last = model.shown().last_index().0;
    ends.chain([repair.previous()]).filter(|index| (1..=last).contains(index)).map(Index).collect()
}

/// Draws the marks around the two logs. `canvas` has their six rows, and its fields begin at `indent`.
pub(super) fn draw(model: &Model, repair: &Repair, fields: &[Field], indent: usize, mut canvas: Canvas<'_>) {
    let skin = &model.skin;
    let glyphs = &skin.glyphs;
    let field_of = |index: u64| fields::field_of(fields, index);
    let middle = |field: &Field| indent + field.start + field.cells / 2;
    let warn = skin.shade(Tone::Warn, 100);

    if let Some((before, after)) = step_back(model, repair)
        && let Some(to) = field_of(after).map(middle)
    {
        // The next index may be just beyond the leader's log.
        let end = fields.last().map_or(0, |last| indent + last.start + last.cells + 1);
        let from = field_of(before).map_or(end, middle).max(to + 1);
        let [left, right] = [glyphs.border.bottom_left, glyphs.border.bottom_right];
        let name = if from - to > 14 {
            " next index "
        } else if from - to > 8 {
            " next "
        } else {
            ""
        };
        let shaft = glyphs.shaft.repeat(from - to - 1);
        canvas.overlay(to, 5, Span::styled(format!("{left}{shaft}{right}"), warn).into());
        canvas.overlay((from + to + 1 - name.len()) / 2, 5, skin.strong(Tone::Warn, name).into());
        canvas.overlay(to, 4, Span::styled(glyphs.up, warn).into());
        canvas.overlay(from, 4, Span::styled(glyphs.bar, warn).into());
    }

    // An entry in a snapshot has no cell to frame.
    let is_compacted =
        |id| model.shown().by_id(id).and_then(Node::last_status).is_some_and(|status| repair.previous() < status.first);
    if is_compacted(repair.leader()) || is_compacted(repair.follower()) {
        return;
    }
    let Some(field) = field_of(repair.previous()) else { return };
    let x = canvas.area.x + (indent + field.start - 1) as u16;
    let mut frame = canvas.region(Rect { x, width: field.cells as u16 + 2, height: 5, ..canvas.area });
    frame.border(glyphs.border, skin.shade(Tone::Plain, 100));
    let own = model.shown().follower_term(repair).map(|term| term.0);
    for (row, term) in [(0, Some(repair.request.log_term)), (4, own)] {
        let (tone, text) =
            term.map_or((Tone::Dim, "none".to_owned()), |term| (Tone::Term(term), format!("term {term}")));
        let text = if text.len() + 2 <= field.cells { format!(" {text} ") } else { text };
        frame.overlay_centred(row, skin.span(tone, text).into());
    }
    // The result of the comparison is shown once the follower has made it.
    let result = match repair.reply {
        None => skin.span(Tone::Dim, "?"),
        Some(_) if repair.rejection().is_some() => skin.span(Tone::Bad, glyphs.unequal),
        Some(_) => skin.strong(Tone::Good, "="),
    };
    frame.overlay_centred(2, result.into());
}
