//! Lays out the columns of the logs pane: which entries it shows, and how wide each is.
//!
//! A wide column shows the entry's *name*, a short description of its content. A narrow column shows only the term. An
//! entry is *in doubt* if it holds a job or a write that is stored but not committed.
//!
//! Widths are in terminal *cells*. In the *picture layout* (`Model::is_picture_layout`), the picture of the cluster is
//! the main pane. `columns.rs` explains *runs* and *folds*.

use std::collections::BTreeSet;

use raftdeck_cluster::world::{
    World,
    log::{
        entries::{EntryId, EntryState},
        replication::reference,
    },
    node::Node,
    overview::Overview,
};
use raftdeck_shared::ids::Index;

use super::{
    columns::{Column, folded, newest, with_pinned},
    repair,
};
use crate::model::Model;

/// Width limits for entries with and without a name. One further cell separates entries.
const UNNAMED_CELLS_MIN: usize = 2;
const NAMED_CELLS_MIN: usize = 7;
const NAMED_CELLS_MAX: usize = 11;

/// Minimum number of columns to make room for, even if that leaves less space for names. This is enough to show where
/// the logs diverge and how they end.
const COLUMNS_MIN: usize = 7;

/// In the picture layout, this many of the newest jobs stay in view, however many other entries follow them.
const PINNED_JOBS: usize = 3;

/// The first entry of the latest term stays in view until more than this many entries follow it.
const NEW_TERM_ENTRIES: u64 = 30;

/// How many entries to show before the point where the logs diverge.
const CONTEXT_ENTRIES: u64 = 1;

/// A column with its position and width.
#[derive(Clone, Copy)]
pub(crate) struct Field {
    pub(crate) column: Column,
    /// The offset from the start of the first column, in cells.
    pub(crate) start: usize,
    pub(crate) cells: usize,
    pub(crate) has_name: bool,
}

/// Chooses the columns for these nodes' logs. If there is no room to name every entry, jobs in doubt get names first.
/// In the picture layout, other jobs and writes come next. The remaining names go to the newest entries.
pub(crate) fn choose(model: &Model, overview: &Overview, nodes: &[&Node], cells: usize) -> Vec<Field> {
    let world = model.shown();
    let highest_term = world.nodes.iter().filter_map(Node::last_status).map(|status| status.term).max();
    // A column without a name must be wide enough for the highest term.
    let unnamed_cells =
        highest_term.unwrap_or_default().to_string().len().clamp(UNNAMED_CELLS_MIN, NAMED_CELLS_MIN - 1);
    let narrow = unnamed_cells + 1;
    // Reserve three fifths of the width for names, if we know the content of any entry. The rest of the width decides
    // the maximum number of columns.
    let for_names = if world.entries.is_empty() { 0 } else { cells * 3 / 5 };
    let max_columns = ((cells - for_names) / narrow).max(COLUMNS_MIN).min(cells / narrow);
    let mut columns = match model.logs_pane_end {
        Some(held) => newest(held.0, max_columns),
        None => columns_at_tail(world, overview, nodes.iter().copied(), max_columns),
    };
    let repaired = world.repair().map(|repair| repair::pinned(model, repair)).unwrap_or_default();
    if !repaired.is_empty() && model.logs_pane_end.is_none() {
        columns = with_pinned(columns, &repaired.iter().copied().collect());
    } else if model.is_picture_layout() && model.logs_pane_end.is_none() {
        let is_in_a_log = |job: &EntryId| nodes.iter().any(|node| node.log.term_at(job.index) == Some(job.term));
        let jobs = world.entries.with_jobs().rev().filter(is_in_a_log).take(PINNED_JOBS);
        columns = with_pinned(columns, &jobs.map(|job| job.index).collect());
    }
    columns.dedup_by(|next, column| matches!((column, next), (Column::Fold(_), Column::Fold(_))));

    let entries =
        |index: Index| nodes.iter().filter_map(move |node| Some(EntryId { term: node.log.term_at(index)?, index }));
    // Rank the entries that have a name: those in doubt first, then (in the picture layout) other jobs and writes, then
    // the rest. We start with the newest first, and the stable sorts keep that order within each class.
    let mut named = Vec::from_iter(columns.iter().rev().filter_map(|column| match column {
        Column::Entry(index) => entries(*index).any(|id| world.entries.name(id, 0).is_some()).then_some(*index),
        Column::Fold(_) => None,
    }));
    if model.is_picture_layout() {
        named.sort_by_cached_key(|index| !entries(*index).any(|id| world.entries.noun(id).is_some()));
    }
    named.sort_by_cached_key(|index| !entries(*index).any(|id| is_in_doubt(world, overview, id)));
    // The frame of a repair needs a wide column, whether or not we know what its entry holds.
    named.retain(|index| !repaired.contains(index));
    named.splice(..0, repaired.iter().rev().copied().filter(|index| columns.contains(&Column::Entry(*index))));
    // Every column starts narrow. Showing a name widens it to at least `NAMED_CELLS_MIN`, so keep only as many names
    // as the unused width allows.
    let spare = cells.saturating_sub(columns.len() * narrow);
    named.truncate(spare / (NAMED_CELLS_MIN - unnamed_cells));
    // Round down to an odd width. Odd widths centre most names, and change less often as entries arrive.
    let named_cells = ((unnamed_cells + spare / named.len().max(1)).min(NAMED_CELLS_MAX) - 1) | 1;

    let mut start = 0;
    let mut fields = Vec::new();
    for column in columns {
        let has_name = named.contains(&column.index());
        let cells = if has_name { named_cells } else { unnamed_cells };
        fields.push(Field { column, start, cells, has_name });
        start += cells + 1;
    }
    fields
}

/// Returns true if the entry holds a job or a write that is stored but not committed.
fn is_in_doubt(world: &World, overview: &Overview, entry: EntryId) -> bool {
    let holds_job_or_write = world.entries.noun(entry).is_some();
    holds_job_or_write
        && matches!(world.entry_state(overview, entry), Some(EntryState::Stored(_) | EntryState::Superseded(_)))
}

/// Returns the columns to show while following the log: the newest entries, the first entry of the latest term, and the
/// first entry that some node lacks or has with a different term.
fn columns_at_tail<'a>(
    world: &'a World,
    overview: &Overview,
    nodes: impl Iterator<Item = &'a Node> + Clone,
    max_columns: usize,
) -> Vec<Column> {
    let end = world.last_index().0;
    let Some(longest) = reference(world, overview) else { return newest(end, max_columns) };
    let members = nodes.filter(|node| !world.has_left(node)).chain([longest]);
    let members = || members.clone().filter_map(|node| Some((node, node.last_status()?)));
    // Start a new run of similar entries wherever any log changes term, passes its commit index or ends.
    let mut starts = BTreeSet::new();
    for (node, status) in members() {
        starts.extend(node.log.changes().chain([status.commit, status.last].map(|index| index.saturating_add(1))));
    }
    // The logs diverge at the first index that some node lacks, or has with a different term.
    let diverges_at = |index: &&u64| {
        let index = Index(**index);
        let differs = |node: &Node, term| node.log.term_at(index).is_some_and(|own| own != term);
        let term = longest.log.term_at(index);
        term.is_some_and(|term| members().any(|(node, status)| index.0 > status.last || differs(node, term)))
    };
    let divergence = starts.iter().find(diverges_at).copied().unwrap_or(end);
    let term_start =
        longest.log.newest_term().map(|index| index.0).filter(|start| end.saturating_sub(*start) <= NEW_TERM_ENTRIES);
    let first = divergence.min(term_start.unwrap_or(end)).saturating_sub(CONTEXT_ENTRIES).max(1);
    // Start a run at the oldest job in doubt, because the first entry of a run is not folded away.
    starts.extend(world.entries.with_jobs().find(|job| is_in_doubt(world, overview, *job)).map(|job| job.index.0));
    folded(&starts, first.min(end), end, max_columns)
}
