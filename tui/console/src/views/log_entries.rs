//! The logs side by side, by index: what each node has stored and committed, and where it differs from the leader.
//!
//! `[7]` is committed, `(7)` is only stored, `!6!` differs from the leader's entry at that index, ` . ` is missing. The
//! number is the term, and so is the colour. `...` stands for more of the same. An entry that no status has shown stays blank.
//! The entries that a snapshot has replaced are one block.
//!
//! As many entries as there is room for have a name: `[7 job 12]`. Where the logs agree, only
//! the first entry of each term has its colour. With fewer rows than nodes, equal logs share a row.

use std::collections::BTreeSet;

use raftdeck_shared::ids::Index;
use raftdeck_types::ordered::{Collect as _, Order as _};

use super::{
    canvas::{Canvas, Line, Span},
    in_group, is_lit,
    log_columns::{Column, folded, newest, with_pinned},
    node_state::mark,
    nodes::listed,
};
use crate::{
    model::{Hit, Model, view::Pane},
    style::{
        text::{fit, width},
        theme::Tone,
    },
    world::{
        World,
        entries::{EntryId, Fate},
        fact::Slot,
        node::Node,
        overview::Overview,
        replication::{conflicts, keeps_up, reference},
        status::Status,
    },
};

/// Cells of an entry without its term: two brackets and a space.
const BRACKETS: usize = 3;

/// Empty places at the right while the newest entries are followed.
const AHEAD: u64 = 1;

/// Cells of the name of an entry, on a narrow screen and on a wide one.
const NAME_CELLS: usize = 7;
const NAME_CELLS_WIDE: usize = 10;

/// Names leave so many cells to the entries themselves: enough to show where logs part, and how they end.
const UNNAMED_CELLS_MIN: usize = 40;

/// Cells for the names of nodes that share a row.
const SHARED_LABEL_CELLS: usize = 8;

/// On the stage, so many of the newest jobs stay in view, however many other entries follow them.
const PINNED_JOBS: usize = 3;

/// Entries before the place where the logs part.
const BEFORE: u64 = 1;

/// The ruler names every fourth index, and those beside a fold.
const RULER: u64 = 4;

/// From this width on, the long legend fits beside the longest title.
const LONG_LEGEND_WIDTH: usize = 112;

/// The log of a node, and the nodes that have the same one.
struct Row<'a> {
    slot: Slot,
    node: &'a Node,
    same: Vec<&'a Node>,
}

/// A column with the cells of its term and of its name. Without a name, those are 0.
#[derive(Clone, Copy)]
struct Field {
    column: Column,
    digits: usize,
    name_cells: usize,
}

impl Field {
    /// With the space behind it.
    fn cells(self) -> usize {
        BRACKETS + self.digits + self.name_cells + usize::from(self.name_cells > 0)
    }
}

/// With `has_job_line`, the last row follows a job. Otherwise the title does, for a job of this console.
pub(super) fn draw(model: &Model, overview: &Overview, has_job_line: bool, mut pane: Canvas<'_>) {
    let Some(rows) = pane.height().checked_sub(2 + usize::from(has_job_line)).filter(|rows| *rows > 0) else { return };
    let (world, skin) = (model.shown(), &model.skin);
    let has_ruler = rows > world.nodes.iter().filter(|node| world.has_replica(node)).count();
    let has_ruler_in_border = model.is_stage() && !has_ruler && !world.has_groups();
    let job = match model.register.as_ref().and_then(|register| register.shown.as_ref()) {
        Some((_, request)) if model.playback.is_none() => request.sentence(),
        _ => world.followed_job(overview, model.is_stage()),
    };
    let (tone, state) = match (model.log_held, job.first()) {
        _ if has_ruler_in_border => (Tone::Dim, String::new()),
        (Some(held), _) => (Tone::You, format!("up to {held}, newest {} (G)", world.last_index())),
        (None, Some((tone, _))) if !has_job_line => {
            (*tone, Vec::from_iter(job.iter().map(|(_, text)| &**text)).join(" "))
        }
        (None, _) => (Tone::Dim, legend(model, pane.width())),
    };
    let mut canvas = pane.frame(&in_group(model, Pane::Logs.title()), tone, &state);
    if has_job_line {
        canvas.line(rows, Line::from_iter(job.iter().map(|(tone, text)| skin.span(*tone, format!(" {text}")))));
    }

    let (rows, label_cells) = self::rows(model, overview, rows - usize::from(has_ruler));
    let indent = label_cells + 4;
    let columns = columns(model, overview, &rows, canvas.width().saturating_sub(indent));
    let leader = overview.leader.and_then(|slot| world.node(slot));
    let settled = rows.iter().filter_map(|row| row.node.live_status()).map(|status| status.commit).min().unwrap_or(0);
    let is_settled = |index: Index| {
        let terms = rows.iter().filter_map(|row| row.node.log.term_at(index)).collect_set();
        // On the stage, the jobs are what an audience follows.
        let is_followed = model.is_stage() && terms.iter().any(|&term| world.entries.has_job(EntryId { term, index }));
        model.lesson.is_none() && !is_followed && index.0 <= settled && terms.len() == 1
    };
    for (at, row) in rows.iter().enumerate() {
        let mut line = Line::from(vec![label(model, overview, row, label_cells), Span::raw(" ")]);
        if let Some(status) = row.node.last_status() {
            let compacted = columns.partition_point(|field| field.column.index().0 < status.first);
            line.extend(snapshot(model, status, &columns[..compacted]));
            line.extend(columns[compacted..].iter().flat_map(|field| {
                let mut entry = entry(model, row.node, status, leader, *field);
                if is_settled(field.column.index()) {
                    entry = quieten(model, row.node, status, field.column, entry);
                }
                [entry, Span::raw(" ")]
            }));
        }
        canvas.line(usize::from(has_ruler) + at, line);
        canvas.hit(usize::from(has_ruler) + at, 0..usize::MAX, Hit::Node(row.slot));
    }
    if has_ruler || has_ruler_in_border {
        for (offset, index) in ruler(&columns) {
            let text = format!(" {index} ");
            if indent + offset + text.len() < pane.width() {
                pane.text_at(indent + offset, usize::from(has_ruler), Tone::Dim, &text);
            }
        }
    }
}

/// One block over the fields whose entries have left the log.
fn snapshot(model: &Model, status: &Status, fields: &[Field]) -> Option<Span<'static>> {
    let cells = fields.iter().map(|field| field.cells()).sum::<usize>().checked_sub(BRACKETS)?;
    let long = format!("snapshot up to {}", status.first - 1);
    let text = [&*long, "snapshot", "snap"].into_iter().find(|text| text.len() <= cells).unwrap_or("s");
    Some(model.skin.span(Tone::Focus, format!("[{text:^cells$}] ")))
}

fn legend(model: &Model, pane_width: usize) -> String {
    if pane_width < LONG_LEGEND_WIDTH {
        return "[7] committed (7) stored !6! conflict".into();
    }
    let legend = "colour = term  [7] committed  (7) stored only  !6! conflicts with the leader";
    format!("{legend}  {} missing", model.skin.glyphs.missing)
}

/// Returns the rows that fit, and the cells of their labels.
fn rows<'a>(model: &'a Model, overview: &Overview, room: usize) -> (Vec<Row<'a>>, usize) {
    let world = model.shown();
    let name_cells = world.nodes.iter().map(|node| width(&node.name)).max().unwrap_or(2).clamp(2, 12);
    let all = listed(model, overview, usize::MAX, |node| world.has_replica(node));
    let mut all = Vec::from_iter(all.map(|(slot, node)| Row { slot, node, same: vec![node] }));
    if all.len() <= room {
        return (all, name_cells);
    }
    all.retain(|row| !world.gone(row.node));
    all.order_by_key(|row| (overview.leader != Some(row.slot), !overview.stale.contains(&row.slot)));
    // Under load, the logs of a leader and its followers always differ by what is in flight.
    let end = |node: &Node| {
        let keeps_up = !model.is_stage() && keeps_up(world, overview, node);
        (!keeps_up).then(|| (node.live(), overview.side(node), node.last_status().map(Status::log_end)))
    };
    let mut rows: Vec<Row<'_>> = Vec::new();
    for row in all {
        match rows.iter_mut().find(|known| end(known.node) == end(row.node)) {
            Some(known) => known.same.push(row.node),
            None => rows.push(row),
        }
    }
    if let Some(others) = rows.get_mut(1..) {
        let is_pointed_at =
            |node: &&Node| is_lit(model, node) || world.nodes.get(model.cursor).is_some_and(|at| at.id == node.id);
        if others.len() >= room {
            others.order_by_key(|row| !row.same.iter().any(is_pointed_at));
        }
    }
    rows.truncate(room);
    (rows, SHARED_LABEL_CELLS.max(name_cells + 3))
}

fn label(model: &Model, overview: &Overview, row: &Row<'_>, cells: usize) -> Span<'static> {
    let world = model.shown();
    let all = Vec::from_iter(row.same.iter().map(|node| &*node.name)).join(" ");
    let names = match row.same.len() {
        1 => world.short_name(&all, cells),
        _ if width(&all) <= cells => all,
        count if count == world.nodes.len() => format!("all {count}"),
        count => format!("{} +{}", world.short_name(&row.node.name, cells - 3), count - 1),
    };
    let (mark, tone) = mark(model, overview, row.node)
        .filter(|_| row.same.len() == 1 || row.same.len() < world.nodes.len())
        .unwrap_or((" ", Tone::Plain));
    let tone = if row.same.iter().any(|node| is_lit(model, node)) { Tone::Cursor } else { tone };
    let is_chosen = row.slot.0 == model.cursor && model.focus == Pane::Logs;
    let cursor = if is_chosen { model.skin.glyphs.cursor } else { " " };
    model.skin.span(tone, format!("{cursor}{} {mark}", fit(&names, cells, false)))
}

/// Chooses the columns. Names get about half of the cells, and go to jobs that are in doubt first, on the stage then to
/// other jobs, and then to the newest entries.
fn columns(model: &Model, overview: &Overview, rows: &[Row<'_>], cells: usize) -> Vec<Field> {
    let world = model.shown();
    let terms = world.nodes.iter().filter_map(Node::last_status).map(|status| status.term);
    let digits = terms.max().unwrap_or_default().to_string().len();
    let name_cells = if cells > 100 { NAME_CELLS_WIDE } else { NAME_CELLS };
    let for_names = if world.entries.is_empty() { 0 } else { cells * 5 / 9 };
    let room = (cells - for_names).max(cells.min(UNNAMED_CELLS_MIN)) / (digits + BRACKETS);
    let mut columns = match model.log_held {
        Some(held) => newest(held.0, room),
        None => following(world, overview, rows.iter().map(|row| row.node), room),
    };
    if model.is_stage() && model.log_held.is_none() {
        let is_in_a_log = |job: &EntryId| rows.iter().any(|row| row.node.log.term_at(job.index) == Some(job.term));
        let jobs = world.entries.with_jobs().rev().filter(is_in_a_log).take(PINNED_JOBS);
        columns = with_pinned(columns, &jobs.map(|job| job.index).collect_set());
    }
    let names = cells.saturating_sub(columns.len() * (digits + BRACKETS)) / (name_cells + 1);
    let entries =
        |index: Index| rows.iter().filter_map(move |row| Some(EntryId { term: row.node.log.term_at(index)?, index }));
    let mut named = Vec::from_iter(columns.iter().rev().filter_map(|column| match column {
        Column::Entry(index) => entries(*index).any(|id| world.entries.name(id, 0).is_some()).then_some(*index),
        Column::Fold(_) => None,
    }));
    if model.is_stage() {
        named.sort_by_cached_key(|index| !entries(*index).any(|id| world.entries.has_job(id)));
    }
    named.sort_by_cached_key(|index| !entries(*index).any(|id| is_in_doubt(world, overview, id)));
    named.truncate(names);
    let field = |column: Column| Field {
        column,
        digits,
        name_cells: if named.contains(&column.index()) { name_cells } else { 0 },
    };
    columns.into_iter().map(field).collect()
}

/// Whether an entry has a job that is stored, and not committed.
fn is_in_doubt(world: &World, overview: &Overview, entry: EntryId) -> bool {
    world.entries.has_job(entry) && matches!(world.fate(overview, entry), Some(Fate::Stored(_) | Fate::Superseded(_)))
}

fn quieten(model: &Model, node: &Node, status: &Status, column: Column, entry: Span<'static>) -> Span<'static> {
    let index = column.index();
    if index.0 > status.last && !node.live() {
        return model.skin.span(Tone::Warn, entry.content);
    }
    let before = node.log.term_at(Index(index.0.saturating_sub(1)));
    if before.is_some() && before != node.log.term_at(index) {
        return entry;
    }
    let is_in_flight = index.0 > status.commit && index.0 <= status.last;
    model.skin.span(if is_in_flight { Tone::Plain } else { Tone::Dim }, entry.content)
}

/// Returns the newest entries, and the first of the newest term and the first that a node lacks or has of another term.
fn following<'a>(
    world: &'a World,
    overview: &Overview,
    nodes: impl Iterator<Item = &'a Node> + Clone,
    room: usize,
) -> Vec<Column> {
    let end = world.last_index().0.saturating_add(AHEAD);
    let Some(longest) = reference(world, overview) else { return newest(end, room) };
    let members = nodes.filter(|node| !world.gone(node)).chain([longest]);
    let members = || members.clone().filter_map(|node| Some((node, node.last_status()?)));
    let mut starts = BTreeSet::new();
    for (node, status) in members() {
        starts.extend(node.log.changes().chain([status.commit, status.last].map(|index| index.saturating_add(1))));
    }
    let parts = |index: &&u64| {
        let index = Index(**index);
        let differs = |node: &Node, term| node.log.term_at(index).is_some_and(|own| own != term);
        let term = longest.log.term_at(index);
        term.is_some_and(|term| members().any(|(node, status)| index.0 > status.last || differs(node, term)))
    };
    let parted = starts.iter().find(parts).copied().unwrap_or(end);
    let first = parted.min(longest.log.newest_term().map_or(end, |index| index.0)).saturating_sub(BEFORE).max(1);
    // A job in doubt is not folded away.
    starts.extend(world.entries.with_jobs().find(|job| is_in_doubt(world, overview, *job)).map(|job| job.index.0));
    folded(&starts, first.min(end), end, room)
}

/// Returns the indexes that the ruler names, each with the cell at which its entry begins.
fn ruler(columns: &[Field]) -> Vec<(usize, u64)> {
    let mut named = Vec::new();
    let mut offset = 0;
    let mut free_from = 0;
    let mut is_after_fold = false;
    for field in columns {
        if let Column::Entry(Index(index)) = field.column
            && (field.name_cells > 0 || index.is_multiple_of(RULER) || index == 1 || is_after_fold)
            && offset >= free_from
        {
            named.push((offset, index));
            free_from = offset + index.to_string().len() + 1;
        }
        is_after_fold = matches!(field.column, Column::Fold(_));
        offset += field.cells();
    }
    named
}

fn entry(model: &Model, node: &Node, status: &Status, leader: Option<&Node>, field: Field) -> Span<'static> {
    let Field { column, digits, name_cells } = field;
    let index = column.index();
    let Some(term) = node.log.term_at(index) else {
        let mark = if index.0 > status.last { model.skin.glyphs.missing } else { " " };
        return model.skin.span(Tone::Dim, fit(&format!(" {mark:>digits$}"), field.cells() - 1, false));
    };
    let is_conflict = leader.is_some_and(|leader| conflicts(node, leader, index));
    let mut content = format!("{:>digits$}", term.0);
    if name_cells > 0 {
        let name = model.shown().entries.name(EntryId { term, index }, name_cells).unwrap_or_default();
        content = format!("{content} {name:name_cells$}");
    }
    let text = match (column, is_conflict, index.0 <= status.commit) {
        (Column::Fold(_), ..) => ".".repeat(digits + 2),
        (_, true, _) => format!("!{content}!"),
        (_, false, true) => format!("[{content}]"),
        (_, false, false) => format!("({content})"),
    };
    model.skin.span(Tone::Term(term.0), text)
}
