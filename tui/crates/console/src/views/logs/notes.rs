//! Writes the notes in the borders of the logs pane: each change of members above its entries, and each token of the
//! followed job below its claim.

use raftdeck_cluster::world::{World, node::Node, work::story::Story};
use raftdeck_shared::{
    ids::NodeId,
    wire::{MembersChange, MembersStep},
};
use raftdeck_text::{cells::width, tone::Tone};

use super::fields::{Field, field_of};
use crate::views::widgets::canvas::Canvas;

/// Names the changes in `log`, the newest first, as long as they fit between `indent` and `end`.
pub(super) fn draw_changes(
    world: &World,
    log: &Node,
    fields: &[Field],
    (indent, mut end): (usize, usize),
    canvas: &mut Canvas<'_>,
) {
    let change_at = |field: &Field| Some((field.start, world.entries.members(log.entry_at(field.column.index())?)?));
    let steps = Vec::from_iter(fields.iter().filter_map(change_at));
    let is_same_change = |(_, a): &(usize, &MembersChange), (_, b): &(usize, &MembersChange)| {
        (&a.joining, &a.leaving) == (&b.joining, &b.leaving) && a.step < b.step
    };
    for steps in steps.chunk_by(is_same_change).rev() {
        let (_, newest) = steps[steps.len() - 1];
        let text = format!(" {} ", name_change(world, newest, canvas.skin.glyphs.leads_to));
        let start = (indent + steps[0].0 - 1).min(end.saturating_sub(width(&text)));
        if start + 1 < indent {
            return;
        }
        canvas.text_at(start, 0, if newest.step() == MembersStep::New { Tone::Dim } else { Tone::Title }, &text);
        end = start - 1;
    }
}

/// Returns `n5 joins: 4 → 5 voters`.
fn name_change(world: &World, change: &MembersChange, arrow: &str) -> String {
    let names = |nodes: &[u64]| Vec::from_iter(nodes.iter().map(|node| world.name(NodeId(*node)))).join(" ");
    let (joining, leaving) = (names(&change.joining), names(&change.leaving));
    let is_done = change.step() == MembersStep::New;
    let what = match (joining.is_empty(), leaving.is_empty()) {
        (false, _) if change.step() == MembersStep::Learner => return format!("{joining} learns"),
        (true, _) if change.step() == MembersStep::Learner => return format!("{leaving} left"),
        (false, true) => format!("{joining} {}", if is_done { "joined" } else { "joins" }),
        (true, _) => format!("{leaving} {}", if is_done { "left" } else { "leaves" }),
        (false, false) => format!("{joining} for {leaving}"),
    };
    format!("{what}: {} {arrow} {} voters", change.old_voters, change.new_voters)
}

/// Names the token of each claim in the last row of `canvas`.
pub(super) fn draw_tokens(story: &Story<'_>, fields: &[Field], indent: usize, canvas: &mut Canvas<'_>) {
    let mut end = canvas.width();
    for (age, attempt) in story.attempts.iter().rev().enumerate() {
        let Some(field) = field_of(fields, attempt.index) else { continue };
        let text = format!(" token {} ", attempt.token);
        let start = (indent + field.start + field.cells / 2).saturating_sub(text.len() / 2);
        if start + text.len() <= end {
            canvas.text_at(start, canvas.height() - 1, if age == 0 { Tone::Focus } else { Tone::Warn }, &text);
            end = start;
        }
    }
}
