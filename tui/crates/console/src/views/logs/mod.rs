//! Draws the logs pane: one row for each node's Raft log, aligned by index. Each row ends with the node's commit index,
//! and with the match and next indexes that the leader keeps for it.
//!
//! Each cell has the term of its entry and then its value, and is filled once its node knows that it is committed. An
//! entry that no status has shown is a question mark, and entries replaced by a snapshot form one block. If there are
//! fewer rows than nodes, identical logs share a row.
//!
//! At normal speed, the large picture shows [`runs`] instead of entries.

pub(super) mod bar;
pub(crate) mod cells;
mod fields;
mod notes;
mod old_term;
pub(super) mod repair;
mod runs;

use raftdeck_cluster::{
    snapshot::status::Status,
    world::{
        fact::Slot,
        log::{
            entries::EntryId,
            followed::Phrase,
            replication::{keeps_up, reference},
        },
        node::Node,
        overview::Overview,
        work::story::Story,
    },
};
use raftdeck_shared::{
    ids::{Index, NodeId},
    wire::Role,
};
use raftdeck_text::{cells::width, tone::Tone};
use ratatui::layout::{Margin, Rect};

use self::{
    fields::{Column, Field},
    runs::Folded,
};
use super::{
    in_group, is_highlighted, node_state,
    overview::nodes::visible_nodes,
    widgets::{
        canvas::{Canvas, Line, Span},
        log_cell::{self, centred},
    },
};
use crate::{
    model::{Hit, Model, view::Pane},
    style::{
        text::fit,
        theme::{Fill, Surface},
    },
};

/// How long an overwritten entry stays visible.
const OVERWRITTEN_MS: u64 = 800;

/// The width of the longest role, plus a leading space.
const ROLE_CELLS: usize = 14;

/// Minimum width for showing each node's role.
const WIDTH_WITH_ROLES: usize = 76;

/// Minimum width for the match index in the large picture, and for long titles, such as "match index" instead of "match".
const WIDE_LAYOUT_MIN: usize = 110;

/// One row of the pane: a node's log, and all nodes that share the row (`nodes_in_row` includes `node` itself).
struct LogLine<'a> {
    slot: Slot,
    node: &'a Node,
    nodes_in_row: Vec<&'a Node>,
}

/// Returns the height needed for `logs` logs with an index row on top and an empty row below each log.
pub(super) fn spaced_rows(logs: usize) -> usize {
    1 + 2 * logs
}

struct Logs<'a> {
    model: &'a Model,
    overview: &'a Overview,
    leader: Option<&'a Node>,
    story: Option<Story<'a>>,
    rows: Vec<LogLine<'a>>,
    /// The screen column at which the entries begin.
    indent: usize,
    /// Empty if the logs are `folded`.
    fields: Vec<Field>,
    folded: Option<Folded<'a>>,
    /// The titles of the commit index, the match index and the next index, each as wide as its column. The last
    /// ones may be left out.
    number_titles: Vec<String>,
}

/// Draws the pane. If `has_job_line` is set, the last row describes a job's progress. Otherwise that text goes in the
/// lower border, and only for a job that this console submitted.
pub(super) fn draw(model: &Model, overview: &Overview, has_job_line: bool, mut pane: Canvas<'_>) {
    let Some(max_rows) = pane.height().checked_sub(2 + usize::from(has_job_line)).filter(|rows| *rows > 0) else {
        return;
    };
    let world = model.shown();
    let skin = &model.skin;
    let title = in_group(model, Pane::Logs.title());
    pane.frame(&title, Tone::Dim, "");
    let mut canvas = pane.region(pane.area.inner(Margin::new(1, 0)));
    let replicas = world.nodes.iter().filter(|node| world.has_replica(node)).count();
    // The indexes get their own row if one is spare. Otherwise they go in the upper border.
    let has_index_row = max_rows > replicas;
    let logs = Logs::new(model, overview, max_rows - usize::from(has_index_row), canvas.width());

    if has_index_row {
        logs.draw_upper_border(&mut canvas);
        canvas.text_at(2, 1, Tone::Dim, "index");
    }
    logs.draw_indexes(usize::from(has_index_row), width(&title), &mut canvas);
    let first_row = 1 + usize::from(has_index_row);
    let rows_left = max_rows + 1 - first_row;
    let trap = old_term::find(model, overview);
    // The two logs of a repair come first, inside its marks.
    let repair = world.repair().filter(|repair| {
        let first_two = logs.rows.iter().take(2).map(|row| row.node.id);
        first_two.eq([repair.leader(), repair.follower()].map(Some))
            && rows_left >= logs.rows.len() + repair::ROWS
            && !repair.is_snapshot()
            && trap.is_none()
    });
    let (marked_logs, marked_rows) = if repair.is_some() { (2, 2 + repair::ROWS) } else { (0, 0) };
    let is_spaced = rows_left >= marked_rows + 2 * (logs.rows.len() - marked_logs);
    let has_top_margin = repair.is_none() && rows_left > 2 * logs.rows.len();
    let first_row = first_row + usize::from(has_top_margin);
    let marks = Rect { y: canvas.area.y + first_row as u16, height: marked_rows as u16, ..canvas.area };
    canvas.region(marks).fill(skin.surface(Surface::Bar));
    for (index, row) in logs.rows.iter().enumerate() {
        let top = match index.checked_sub(marked_logs) {
            None => repair::LOG_ROWS[index],
            // After the marks, the empty rows go above the logs.
            Some(later) if is_spaced => marked_rows + 2 * later + usize::from(repair.is_some()),
            Some(later) => marked_rows + later,
        };
        let band = Rect { y: marks.y + top as u16, height: 1 + u16::from(is_spaced), ..canvas.area };
        let mut band = canvas.region(band);
        // During a partition, tint each row by whether its side can elect a leader.
        if let Some(tone) = node_state::side(overview, row.node)
            && !world.partition_layout.sides.is_empty()
        {
            band.fill(skin.wash(tone, 9));
        }
        logs.draw_row(row, band.row(0));
    }
    if let Some(repair) = repair {
        repair::draw(model, repair, &logs.fields, logs.indent, canvas.region(marks));
    }
    if let Some(trap) = trap.filter(|_| has_top_margin) {
        let holders = logs.rows.iter().take_while(|row| trap.is_on(row.node)).count();
        let area = Rect { y: marks.y - 1, height: 2 * holders as u16 + 1, ..canvas.area };
        trap.draw(&logs.fields, logs.indent, canvas.region(area));
    }
    if let Some(story) = &logs.story {
        notes::draw_tokens(story, &logs.fields, logs.indent, &mut canvas);
    }
    if let Some(folded) = &logs.folded {
        let mut runs = logs.at_entries(&mut canvas);
        folded.draw_titles(has_index_row, runs.below(0));
        folded.draw_divide(runs.below(1).above(1 + usize::from(has_job_line)));
    }

    let job = sentence(model, overview, has_job_line);
    if !job.is_empty() {
        let phrases = job.into_iter().map(|(tone, text)| skin.span(tone, format!(" {text}")));
        canvas.overlay(1, 1 + max_rows, Line::from_iter(phrases.chain([Span::raw(" ")])));
    }
}

/// Returns the line below the logs, which follows the last job. `has_job_line` says whether it has a row of its own.
fn sentence(model: &Model, overview: &Overview, has_job_line: bool) -> Vec<Phrase> {
    let world = model.shown();
    if let Some(held) = model.logs_pane_end {
        return vec![(Tone::You, format!("up to {held}, newest {} (G)", world.last_index()))];
    }
    if model.lesson.is_some() || world.calls.is_about_x() || model.followed_job().is_some() {
        return Vec::new();
    }
    // At normal speed, the jobs of other clients come and go too fast.
    world.followed_job(overview, has_job_line && (world.is_slow_motion() || model.is_teaching()))
}

impl<'a> Logs<'a> {
    fn new(model: &'a Model, overview: &'a Overview, max_rows: usize, cells: usize) -> Logs<'a> {
        let world = model.shown();
        let rows = rows(model, overview, max_rows);
        let name_cells = world.nodes.iter().map(|node| width(&node.name)).max().unwrap_or(2).clamp(2, 12);
        let label_cells = if cells >= WIDTH_WITH_ROLES { name_cells + ROLE_CELLS } else { (name_cells + 2).max(9) };
        let indent = 2 + label_cells + 1;
        let digits = world.last_index().0.saturating_add(1).to_string().len();
        let is_wide = cells >= WIDE_LAYOUT_MIN;
        let has_runs = Folded::is_wanted(model);
        let titles: &[&str] = match (has_runs, is_wide) {
            (true, true) => &[" commit", "  match index", "  next index"],
            _ if has_runs || !model.is_picture_layout() => &["commit", "match", "next"],
            // The entries need the room, unless a repair is about the next index.
            (_, true) if world.repair().is_some() => &[" commit", "  match", "  next index"],
            (_, true) => &[" commit", "  match"],
            (_, false) if world.repair().is_some() && !model.is_lesson_about_logs() => &["commit", "match", "next"],
            (_, false) => &["commit"],
        };
        let number_titles = Vec::from_iter(titles.iter().map(|title| format!(" {title:>digits$}")));
        let entry_cells = cells.saturating_sub(indent + number_titles.concat().len());
        let folded = has_runs.then(|| Folded::new(model, overview, entry_cells));
        let story = model.story();
        let nodes = Vec::from_iter(rows.iter().map(|row| row.node));
        let fields =
            if has_runs { Vec::new() } else { fields::choose(model, overview, story.as_ref(), &nodes, entry_cells) };
        let leader = overview.leader.and_then(|slot| world.node(slot));
        Logs { model, overview, leader, story, rows, indent, fields, folded, number_titles }
    }

    /// Returns the part of a canvas in which the entries are.
    fn at_entries<'c>(&self, canvas: &'c mut Canvas<'_>) -> Canvas<'c> {
        let width = canvas.width().saturating_sub(self.indent + self.number_titles.concat().len()) as u16;
        canvas.region(Rect { x: canvas.area.x + self.indent as u16, width, ..canvas.area })
    }

    /// Says who keeps the match indexes, and names each change of members.
    fn draw_upper_border(&self, canvas: &mut Canvas<'_>) {
        let skin = &self.model.skin;
        let mut free_until = canvas.width().saturating_sub(1);
        if let Some(leader) = self.leader
            && canvas.width() >= WIDE_LAYOUT_MIN
        {
            let note = skin
                .span(Tone::Dim, format!(" kept by the leader {} ", self.model.shown().short_name(&leader.name, 8)));
            free_until -= note.width();
            canvas.overlay_right(1, 0, note.into());
        }
        if let Some(newest) = reference(self.model.shown(), self.overview) {
            notes::draw_changes(self.model.shown(), newest, &self.fields, (self.indent, free_until), canvas);
        }
    }

    /// Draws the entries' indexes and the titles of the three number columns in `row`. Row 0 is the upper border.
    fn draw_indexes(&self, row: usize, title_cells: usize, canvas: &mut Canvas<'_>) {
        let shown = if self.leader.is_some() { self.number_titles.concat() } else { self.number_titles[0].clone() };
        let numbers_start = canvas.width().saturating_sub(self.number_titles.concat().len() + 1);
        canvas.text_at(numbers_start, row, Tone::Dim, &format!("{shown} "));
        if row == 0 && self.indent > title_cells + 12 {
            canvas.text_at(self.indent - " index ".len() - 1, 0, Tone::Dim, " index ");
        }
        // Work from right to left, skipping any index that would overlap the one after it.
        let mut free_until = numbers_start + 1;
        for field in self.fields.iter().rev() {
            let Some(label) = field.column.label() else { continue };
            let label = format!(" {label} ");
            let start = (self.indent + field.start + field.cells / 2).saturating_sub(label.len() / 2);
            if start + label.len() <= free_until {
                canvas.text_at(start, row, Tone::Dim, &label);
                free_until = start + 1;
            }
        }
    }

    fn draw_row(&self, row: &LogLine<'_>, mut canvas: Canvas<'_>) {
        let skin = &self.model.skin;
        canvas.hit(0, 0..usize::MAX, Hit::Node(row.slot));
        canvas.line(0, self.label(row));
        let Some(status) = row.node.last_status() else { return };
        if let Some(folded) = &self.folded {
            let Some(counts) = folded.runs.logs.get(&row.slot) else { return };
            folded.draw_log(counts, self.at_entries(&mut canvas));
            return self.draw_numbers(row, Some(counts.commit()), counts.progress, canvas);
        }
        // Entries before the node's first index have been compacted into a snapshot, and are drawn as one block.
        let compacted = self.fields.partition_point(|field| field.column.index().0 < status.first);
        if let Some(last) = self.fields[..compacted].last() {
            let cells = last.start + last.cells;
            let long = format!("snapshot up to {}", status.first - 1);
            let text = [&*long, "snapshot", "snap"].into_iter().find(|text| text.len() <= cells).unwrap_or("s");
            let style = if skin.is_painted() { skin.surface(Surface::Title) } else { skin.solid(Tone::Dim) };
            canvas.overlay(self.indent, 0, Span::styled(centred(text, cells), style).into());
        }
        let fate = self.fate(row.node, status, canvas.width());
        for field in &self.fields[compacted..] {
            let area = Rect {
                x: canvas.area.x + (self.indent + field.start) as u16,
                width: field.cells as u16,
                ..canvas.area
            };
            let has_note =
                fate.as_ref().is_some_and(|(start, _)| *start == self.indent + field.start + field.cells + 1);
            self.draw_entry(row, status, (*field, has_note), canvas.region(area));
        }

        let progress_of = |node: &&Node| {
            let peer = self.leader?.last_status()?.peer(node.id?)?;
            Some((peer.match_index, peer.next_index))
        };
        // Nodes that share a row may differ in their match and next indexes. Show those only if all agree.
        let progress =
            progress_of(&row.node).filter(|own| row.nodes_in_row.iter().all(|node| progress_of(node) == Some(*own)));
        // The same goes for the commit index, except in the overview, where it would flicker under load.
        let has_same_commit = |node: &&Node| node.last_status().is_some_and(|other| other.commit == status.commit);
        let shows_commit = !self.model.is_picture_layout() || row.nodes_in_row.iter().all(has_same_commit);
        self.draw_numbers(row, shows_commit.then_some(status.commit), progress, canvas.below(0));
        if let Some((start, note)) = fate {
            canvas.overlay(start, 0, note);
        }
    }

    /// In a lesson about logs, returns a note on a log's last entry that differs or is lost, and the column where it fits.
    fn fate(&self, node: &Node, status: &Status, cells: usize) -> Option<(usize, Line<'static>)> {
        let skin = &self.model.skin;
        let field = fields::field_of(&self.fields, status.last).filter(|_| self.model.is_lesson_about_logs())?;
        let entry = node.entry_at(Index(status.last))?;
        let (tone, mark, words) = match cells::fill(self.model.shown(), self.overview, node, entry) {
            Fill::Lost => (Tone::Bad, skin.glyphs.down, ["lost to a committed entry", "lost"]),
            Fill::Differs => (Tone::Warn, skin.glyphs.unequal, ["not lost yet", "not lost"]),
            Fill::Uncommitted | Fill::JustCommitted | Fill::Committed => return None,
        };
        let start = self.indent + field.start + field.cells + 1;
        // The commit index is narrower than its title.
        let numbers = self.number_titles[1..].concat().len() + status.commit.to_string().len() + 2;
        let room = cells.checked_sub(start + numbers)?;
        let text = words.map(|words| format!("{mark} {words}")).into_iter().find(|text| width(text) <= room)?;
        // The padding covers the dots of the entries that this log lacks.
        Some((start, skin.span(tone, fit(&text, room, false)).into()))
    }

    /// Draws the commit index, and the match index and the next index in `progress`.
    fn draw_numbers(
        &self,
        row: &LogLine<'_>,
        commit: Option<u64>,
        progress: Option<(u64, u64)>,
        mut canvas: Canvas<'_>,
    ) {
        let model = self.model;
        let skin = &model.skin;
        let numbers = [commit, progress.map(|(matched, _)| matched), progress.map(|(_, next)| next)];
        let cell = |(number, title): (Option<u64>, &String)| {
            let text = number.map(|number| number.to_string()).unwrap_or_default();
            skin.span(if row.node.live() { Tone::Plain } else { Tone::Dim }, fit(&text, title.len(), true))
        };
        canvas.overlay_right(1, 0, Line::from_iter(numbers.into_iter().zip(&self.number_titles).map(cell)));

        // The leader's status may lag behind its messages, so the next index of a repair comes from those.
        let repair = model.shown().repair().filter(|repair| Some(repair.follower()) == row.node.id);
        if let Some((before, after)) = repair.and_then(|repair| repair::step_back(model, repair))
            && let Some(cells) = self.number_titles.get(2).map(String::len)
        {
            let arrow = skin.glyphs.leads_to;
            let texts =
                [format!("{before} {arrow} {after}"), format!("{before}{arrow}{after}"), format!("{arrow}{after}")];
            let text = texts.into_iter().find(|text| width(text) < cells).unwrap_or_else(|| after.to_string());
            canvas.overlay_right(1, 0, skin.strong(Tone::Warn, fit(&text, cells, true)).into());
        }
    }

    /// Draws one cell. It needs no mark of its own if it `has_note` beside it.
    fn draw_entry(&self, row: &LogLine<'_>, status: &Status, (field, has_note): (Field, bool), mut canvas: Canvas<'_>) {
        let model = self.model;
        let skin = &self.model.skin;
        let node = row.node;
        let index = field.column.index();
        let stored_term = node.log.term_at(index);
        // Keep showing an overwritten entry for a moment, so that the viewer can see it being replaced.
        let discard = node
            .last_discard
            .as_ref()
            .filter(|discard| model.animation_progress(discard.at.run_ms, OVERWRITTEN_MS) < 1.0);
        let overwritten = discard.and_then(|discard| discard.term_at(index));
        let Some(term) = overwritten.or(stored_term) else {
            let mark = if index.0 > status.last { skin.glyphs.missing } else { "?" };
            return canvas.overlay(0, 0, Span::styled(centred(mark, field.cells), skin.faint()).into());
        };
        let entry = EntryId { term, index };
        let fill = cells::fill(model.shown(), self.overview, node, entry);
        let cell = match field.column {
            Column::Fold(_) if fill == Fill::Lost => skin.span(Tone::Bad, skin.glyphs.fold).into(),
            Column::Fold(_) => skin.span(Tone::Term(term.0), skin.glyphs.fold).into(),
            Column::Entries { .. } => {
                canvas.drawn.entries.push((canvas.area, row.slot, entry));
                let content = cells::content(model.shown(), self.story.as_ref(), entry);
                let fill = if has_note && fill == Fill::Differs { Fill::Uncommitted } else { fill };
                log_cell::entry(skin, term.0, fill, &content, field.cells)
            }
        };
        canvas.overlay(0, 0, cell);
    }

    /// Returns the name and the role of a node, or the names of the nodes that share a row.
    fn label(&self, row: &LogLine<'_>) -> Line<'static> {
        let model = self.model;
        let world = self.model.shown();
        let skin = &self.model.skin;
        let cells = self.indent - 3;
        let all = Vec::from_iter(row.nodes_in_row.iter().map(|node| &*node.name)).join(" ");
        let names = match row.nodes_in_row.len() {
            1 => world.short_name(&all, cells.min(12)),
            count if count == world.nodes.len() => format!("all {count}"),
            _ if width(&all) + 2 <= cells => all,
            count => [format!("{} and {} more", row.node.name, count - 1), format!("{count} nodes")]
                .into_iter()
                .find(|names| width(names) <= cells)
                .unwrap_or_default(),
        };
        let (role, tone) = node_state::role(model, self.overview, row.slot);
        let role_width = cells.saturating_sub(width(&names) + 1);
        let after = match node_state::mark(model, self.overview, row.node) {
            _ if row.nodes_in_row.len() > 1 => Span::raw(""),
            _ if width(&role) <= role_width && tone == Tone::Plain => skin.span(Tone::Dim, role),
            _ if width(&role) <= role_width => skin.strong(tone, role),
            mark => mark.map(|(mark, tone)| skin.span(tone, mark)).unwrap_or_default(),
        };
        let name_tone =
            if row.nodes_in_row.iter().any(|node| is_highlighted(model, node)) { Tone::Cursor } else { Tone::Title };
        let is_selected = row.slot.0 == model.cursor && model.focus == Pane::Logs;
        let cursor = skin.span(Tone::You, if is_selected { skin.glyphs.cursor } else { " " });
        Line::from(vec![cursor, Span::raw(" "), skin.span(name_tone, names), Span::raw(" "), after])
    }
}

/// Returns at most `max_rows` rows, merging identical logs if needed. In a partition and during a repair, the order
/// follows the picture.
fn rows<'a>(model: &'a Model, overview: &Overview, max_rows: usize) -> Vec<LogLine<'a>> {
    let world = model.shown();
    let all = visible_nodes(model, overview, usize::MAX, |node| world.has_replica(node));
    let mut all = Vec::from_iter(all.map(|(slot, node)| LogLine { slot, node, nodes_in_row: vec![node] }));
    let partition_order: Vec<NodeId> = world.partition_layout.sides.concat();
    all.sort_by_key(|row| partition_order.iter().position(|id| Some(*id) == row.node.id));
    if let Some(trap) = old_term::find(model, overview) {
        all.sort_by_key(|row| !trap.is_on(row.node));
    } else if let Some(repair) = world.repair().filter(|_| model.is_picture_layout()) {
        all.sort_by_key(|row| [repair.leader(), repair.follower()].map(|id| Some(id) != row.node.id));
    }
    if all.len() <= max_rows {
        return all;
    }
    all.retain(|row| !world.has_left(row.node));
    // There are too few rows. Put the leader first, then any stale leaders, and merge logs that end alike.
    all.sort_by_key(|row| (overview.leader != Some(row.slot), !overview.stale.contains(&row.slot)));
    // Under load, healthy logs always differ by the entries in flight. Treat all nodes that keep up as equal, except in
    // the large picture.
    let log_end = |node: &Node| {
        let keeps_up = !model.is_picture_layout() && keeps_up(world, overview, node);
        (!keeps_up).then(|| (node.live(), overview.side(node), node.last_status().map(Status::log_end)))
    };
    // The large picture also keeps rows apart that differ in leadership or commit index, if there is room.
    let role_and_commit = |node: &Node| node.last_status().map(|status| (status.role() == Role::Leader, status.commit));
    let mut rows = merged(&all, |a, b| {
        log_end(a) == log_end(b) && (!model.is_picture_layout() || role_and_commit(a) == role_and_commit(b))
    });
    if rows.len() > max_rows {
        rows = merged(&all, |a, b| log_end(a) == log_end(b));
    }
    // If rows must still be dropped, keep the first row and those that the cursor or a lesson points at.
    if let Some(others) = rows.get_mut(1..) {
        let is_pointed_at = |node: &&Node| {
            is_highlighted(model, node) || world.nodes.get(model.cursor).is_some_and(|at| at.id == node.id)
        };
        if others.len() >= max_rows {
            others.sort_by_key(|row| !row.nodes_in_row.iter().any(is_pointed_at));
        }
    }
    rows.truncate(max_rows);
    rows
}

/// Merges the logs that `may_share` a row, keeping their order.
fn merged<'a>(all: &[LogLine<'a>], may_share: impl Fn(&Node, &Node) -> bool) -> Vec<LogLine<'a>> {
    let mut rows: Vec<LogLine<'_>> = Vec::new();
    for &LogLine { slot, node, .. } in all {
        match rows.iter_mut().find(|known| may_share(known.node, node)) {
            Some(known) => known.nodes_in_row.push(node),
            None => rows.push(LogLine { slot, node, nodes_in_row: vec![node] }),
        }
    }
    rows
}
