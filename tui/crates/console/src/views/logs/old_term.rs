//! Marks the trap of Figure 8 in the Raft paper: an entry of an older term is on a majority of the disks, but the leader
//! counts only the copies of an entry of its own term.

use raftdeck_cluster::world::{
    log::entries::{EntryId, EntryState},
    node::Node,
    overview::Overview,
};
use raftdeck_shared::ids::Index;
use raftdeck_text::tone::Tone;
use ratatui::layout::Rect;

use super::fields::{Field, field_of};
use crate::{model::Model, views::widgets::canvas::Canvas};

/// The width of ` on 3 of 5 `.
pub(super) const CELLS_MIN: usize = 11;

#[derive(Clone, Copy)]
pub(super) struct Trap {
    pub(super) old: EntryId,
    /// The leader's first entry of its own term.
    own: EntryId,
    copies: [usize; 2],
    voters: usize,
}

/// Returns the trap if a lesson is about the logs, and the leader is in it with a job or a write.
pub(super) fn find(model: &Model, overview: &Overview) -> Option<Trap> {
    let world = model.shown();
    let leader = world.node(overview.leader.filter(|_| model.is_lesson_about_logs())?)?;
    let own = leader.entry_at(leader.log.newest_term()?).filter(|own| own.term == overview.term)?;
    let old = leader.entry_at(Index(own.index.0 - 1)).filter(|old| world.entries.noun(*old).is_some())?;
    let copies =
        |entry| if let EntryState::Stored(count) = world.entry_state(overview, entry)? { Some(count) } else { None };
    let trap = Trap { old, own, copies: [copies(old)?, copies(own)?], voters: overview.network.voters.all().len() };
    let [is_old_on_majority, is_own_on_majority] = trap.copies.map(|count| 2 * count > trap.voters);
    (is_old_on_majority && !is_own_on_majority).then_some(trap)
}

impl Trap {
    pub(super) fn is_on(&self, node: &Node) -> bool {
        node.entry_at(self.old.index) == Some(self.old)
    }

    /// Frames the copies of the old entry. `canvas` has their logs, with an empty row above and below.
    pub(super) fn draw(&self, fields: &[Field], indent: usize, mut canvas: Canvas<'_>) {
        let skin = canvas.skin;
        let bottom = canvas.height().saturating_sub(1);
        let [old_copies, own_copies] = self.copies.map(|count| format!("on {count} of {}", self.voters));
        if let Some(field) = field_of(fields, self.own.index.0) {
            canvas.text_at(indent + field.start + 1, 0, Tone::Dim, &own_copies);
            canvas.text_at(indent + field.start + 1, bottom, Tone::Term(self.own.term.0), "own term");
        }
        let Some(field) = field_of(fields, self.old.index.0) else { return };
        let x = canvas.area.x + (indent + field.start - 1) as u16;
        let mut frame = canvas.region(Rect { x, width: field.cells as u16 + 2, ..canvas.area });
        frame.border(skin.glyphs.border, skin.shade(Tone::Plain, 100));
        frame.overlay_centred(0, skin.span(Tone::Title, format!(" {old_copies} ")).into());
        frame.overlay_centred(bottom, skin.span(Tone::Term(self.old.term.0), " old term ").into());
    }
}
