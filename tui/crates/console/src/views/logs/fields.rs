//! Lays out the columns of the logs pane: which entries it shows, and how wide each is.
//!
//! The pane has the newest entries that fit. A few older ones are *pinned*, such as the first at which the logs differ,
//! and a *fold* stands for the entries between. Housekeeping shares one column, as long as no log differs within it.

use std::collections::BTreeMap;

use raftdeck_cluster::world::{
    World,
    log::{
        entries::{EntryId, EntryState},
        replication::reference,
    },
    node::Node,
    overview::Overview,
    work::story::Story,
};
use raftdeck_shared::ids::Index;

use super::{cells, old_term, repair};
use crate::{model::Model, views::widgets::log_cell::Content};

const FOLD_CELLS: usize = 2;

/// The width of a column whose entries no log shows.
const CELLS_MIN: usize = 4;

/// Maximum number of housekeeping entries that we join on each side of an index.
const RUN_MAX: u64 = 64;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Column {
    /// One entry, or a run of housekeeping.
    Entries { first: Index, last: Index },
    /// Stands for the omitted entries from this index on.
    Fold(Index),
}

impl Column {
    pub(super) fn index(self) -> Index {
        let (Column::Entries { first: index, .. } | Column::Fold(index)) = self;
        index
    }

    /// Returns `7`, or `6-8` for a run.
    pub(super) fn label(self) -> Option<String> {
        let Column::Entries { first, last } = self else { return None };
        Some(if first == last { first.to_string() } else { format!("{first}-{last}") })
    }
}

/// A column with its position and width.
#[derive(Clone, Copy)]
pub(super) struct Field {
    pub(super) column: Column,
    /// The offset from the start of the first column, in cells.
    pub(super) start: usize,
    pub(super) cells: usize,
}

/// Returns the field that has this entry alone.
pub(super) fn field_of(fields: &[Field], index: u64) -> Option<&Field> {
    fields.iter().find(|field| field.column == Column::Entries { first: Index(index), last: Index(index) })
}

struct Layout<'a> {
    world: &'a World,
    story: Option<&'a Story<'a>>,
    nodes: &'a [&'a Node],
    end: u64,
    /// The entries that have marks around them, each with the width that those need.
    framed: BTreeMap<u64, usize>,
    /// The last index and the width of each chosen column, by its first index.
    chosen: BTreeMap<u64, (u64, usize)>,
    room: usize,
}

/// Chooses the columns for these nodes' logs.
pub(super) fn choose(
    model: &Model,
    overview: &Overview,
    story: Option<&Story<'_>>,
    nodes: &[&Node],
    room: usize,
) -> Vec<Field> {
    let world = model.shown();
    let end = model.logs_pane_end.unwrap_or(world.last_index()).0;
    let mut framed = BTreeMap::new();
    let mut pinned = vec![end];
    if model.logs_pane_end.is_none() {
        let repaired = world.repair().map(|repair| repair::pinned(model, repair)).unwrap_or_default();
        framed.extend(repaired.into_iter().map(|index| (index.0, repair::CELLS_MIN)));
        framed.extend(old_term::find(model, overview).map(|trap| (trap.old.index.0, old_term::CELLS_MIN)));
        pinned.splice(..0, framed.keys().copied());
        pinned.extend(worth_pinning(world, overview, nodes));
    }
    let mut layout = Layout { world, story, nodes, end, framed, chosen: BTreeMap::new(), room };
    for index in pinned.into_iter().filter(|index| (1..=end).contains(index)) {
        layout.add(index);
    }
    let mut index = end;
    while index > 0
        && let Some(first) = layout.add(index)
    {
        index = first - 1;
    }
    layout.fields()
}

/// Returns the entries around the first difference between the logs, and the oldest job that is not committed.
fn worth_pinning(world: &World, overview: &Overview, nodes: &[&Node]) -> Vec<u64> {
    let Some(newest) = reference(world, overview) else { return Vec::new() };
    let mut pinned = Vec::new();
    for node in nodes.iter().filter(|node| !world.has_left(node)) {
        let Some(last) = node.last_status().map(|status| status.last) else { continue };
        // Logs begin to differ only where one of them changes its term or ends.
        let changes = node.log.changes().chain(newest.log.changes()).filter(|index| *index <= last);
        let differs = |index: &u64| {
            let terms = node.log.term_at(Index(*index)).zip(newest.log.term_at(Index(*index)));
            terms.is_some_and(|(own, other)| own != other)
        };
        match changes.filter(differs).min() {
            Some(first) => pinned.extend([first, last, first - 1]),
            None => pinned.push(last),
        }
    }
    let is_open = |job: &EntryId| matches!(world.entry_state(overview, *job), Some(EntryState::Stored(_)));
    pinned.extend(world.entries.with_jobs().find(is_open).map(|job| job.index.0));
    pinned
}

impl Layout<'_> {
    /// Adds the column with this index, and returns its first index. Returns `None` if there is no room for it.
    fn add(&mut self, index: u64) -> Option<u64> {
        if let Some((first, _)) = self.chosen.range(..=index).next_back().filter(|(_, (last, _))| *last >= index) {
            return Some(*first);
        }
        let is_free = |other: &u64| self.chosen.range(..=*other).next_back().is_none_or(|(_, (last, _))| last < other);
        let joins = |other: &u64| is_free(other) && self.share_a_column(index, *other);
        let first = (index.saturating_sub(RUN_MAX).max(1)..index).rev().take_while(joins).last().unwrap_or(index);
        let last =
            (index..=self.end.min(index.saturating_add(RUN_MAX))).skip(1).take_while(joins).last().unwrap_or(index);
        let label = Column::Entries { first: Index(first), last: Index(last) }.label().unwrap_or_default();
        let widths =
            self.entries_at(index).map(|entry| cells::content(self.world, self.story, entry).cells(entry.term.0));
        let cells = widths.chain(self.framed.get(&index).copied()).fold(label.len().max(CELLS_MIN), usize::max);
        self.chosen.insert(first, (last, cells.min(self.room)));
        if self.fields().last().is_some_and(|field| field.start + field.cells > self.room) {
            self.chosen.remove(&first);
            return None;
        }
        Some(first)
    }

    fn entries_at(&self, index: u64) -> impl Iterator<Item = EntryId> {
        self.nodes.iter().filter_map(move |node| node.entry_at(Index(index)))
    }

    /// Returns true if both indexes have only housekeeping, and no log tells them apart.
    fn share_a_column(&self, one: u64, other: u64) -> bool {
        let is_housekeeping = |index: u64| {
            let mut contents =
                self.entries_at(index).map(|entry| cells::content(self.world, self.story, entry)).peekable();
            !self.framed.contains_key(&index)
                && contents.peek().is_some()
                && contents.all(|content| content == Content::Housekeeping)
        };
        let look = |node: &Node, index: u64| {
            let position = node.last_status().map(|status| (index < status.first, index <= status.commit));
            (node.log.term_at(Index(index)), position)
        };
        is_housekeeping(one)
            && is_housekeeping(other)
            && self.nodes.iter().all(|node| look(node, one) == look(node, other))
    }

    /// Places the chosen columns, with a fold in each gap.
    fn fields(&self) -> Vec<Field> {
        let mut fields = Vec::new();
        let mut start = 0;
        let mut place = |column: Column, cells: usize| {
            fields.push(Field { column, start, cells });
            start += cells + 1;
        };
        let mut next = None;
        for (&first, &(last, cells)) in &self.chosen {
            if let Some(omitted) = next.filter(|next| *next < first) {
                place(Column::Fold(Index(omitted)), FOLD_CELLS);
            }
            place(Column::Entries { first: Index(first), last: Index(last) }, cells);
            next = Some(last + 1);
        }
        fields
    }
}
