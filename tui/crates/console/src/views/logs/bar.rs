//! Draws a node's Raft log as a one-row bar. On the left, a line represents the older entries, to scale. On the right,
//! each square is one recent entry.

use raftdeck_cluster::world::{
    log::replication::{Difference, difference, keeps_up, log_ends, reference},
    node::Node,
    overview::Overview,
};
use raftdeck_shared::ids::Index;
use raftdeck_text::tone::Tone;

use crate::{
    model::Model,
    style::theme::{Fill, Theme},
    views::widgets::{canvas::Span, log_cell},
};

const SQUARES_MAX: usize = 12;

/// Maximum lag drawn for a follower that keeps up. Statuses are sampled, so under load even a healthy follower appears
/// to lag by hundreds of entries.
const IN_FLIGHT_MAX: u64 = 2;

/// A conflict among the older entries gets one cell per entry, up to this maximum.
const CONFLICT_CELLS_MAX: u64 = 4;

/// Returns exactly `cells` spans, or `None` if the node has reported no log.
pub(crate) fn spans(model: &Model, overview: &Overview, node: &Node, cells: usize) -> Option<Vec<Span<'static>>> {
    let world = model.shown();
    let skin = &model.skin;
    let status = node.last_status()?;
    let Difference { conflicting, is_lost, .. } = difference(world, overview, node)?;
    let (own_last, commit) = log_ends(world, overview, node)?;
    let first = world.first_index().0;
    let mut last = world.last_index().0;
    if keeps_up(world, overview, node) {
        last = last.min(own_last.saturating_add(IN_FLIGHT_MAX));
    }

    // If the whole log fits, every entry gets a square. Otherwise at most half of the cells are squares.
    let entries = last.saturating_sub(first).saturating_add(1);
    let squares = if entries <= cells as u64 { cells } else { (cells / 2).min(SQUARES_MAX) };
    let line_cells = cells - squares;
    let older = entries.saturating_sub(squares as u64);
    // Maps a cell to the log index that it shows. The line's cells sample the older entries evenly.
    let index_at = |cell: usize| match cell.checked_sub(line_cells) {
        Some(square) => first.saturating_add(older).saturating_add(square as u64),
        None => first.saturating_add((u128::from(older) * cell as u128 / line_cells as u128) as u64),
    };

    // Conflicting entries are at the end of the node's log. Reserve cells for them, or the sampling could skip them.
    let first_conflict = status.last.saturating_sub(conflicting).saturating_add(1);
    let conflict_start = (0..cells).rfind(|cell| index_at(*cell) <= first_conflict).unwrap_or_default();
    let conflict_cells = conflict_start..conflict_start + conflicting.min(CONFLICT_CELLS_MAX) as usize;
    let missing = if node.live() { skin.faint() } else { skin.shade(Tone::Bad, 100) };
    // Statuses do not show the entries that a node fetches while catching up. Committed entries are the same in all
    // logs, so we take their terms from the reference log, which all logs are compared with.
    let newest = reference(world, overview)?;
    let term_at = |index: u64| {
        let committed = || newest.log.term_at(Index(index)).filter(|_| index <= status.commit);
        // Assume that entries newer than the node's last status belong to its current term.
        let unreported = (index > status.last && index <= own_last).then_some(status.term);
        node.log.term_at(Index(index)).or_else(committed).map(|term| term.0).or(unreported)
    };
    let span = |cell: usize| {
        let index = index_at(cell);
        let term = term_at(index);
        let is_new_term = cell == 0 || term_at(index_at(cell - 1)) != term;
        match term {
            _ if conflict_cells.contains(&cell) || (first_conflict..=status.last).contains(&index) => {
                log_cell::square(skin, 0, if is_lost { Fill::Lost } else { Fill::Differs })
            }
            _ if index > last => Span::raw(" "),
            _ if index > own_last => Span::styled(skin.glyphs.missing, missing),
            // Without colours, the last digit of each term marks where it begins.
            Some(term) if is_new_term && skin.theme == Theme::Mono => Span::raw((term % 10).to_string()),
            Some(term) if cell < line_cells => Span::styled(skin.glyphs.gauge, skin.shade(Tone::Term(term), 80)),
            Some(term) => {
                log_cell::square(skin, term, if index <= commit { Fill::Committed } else { Fill::Uncommitted })
            }
            // No status has shown this entry, or a snapshot has replaced it.
            None => Span::styled(skin.glyphs.gauge, skin.faint()),
        }
    };
    Some((0..cells).map(span).collect())
}
