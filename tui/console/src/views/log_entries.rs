//! The logs side by side, by index: what each node has stored and committed, and where it differs from the leader.
//!
//! `[7]` is committed, `(7)` is only stored, `!6!` differs from the leader's entry at that index, ` . ` is missing. The
//! number is the term, and so is the colour. `...` stands for more of the same. An entry that no status has shown stays blank.
//!
//! Where the logs agree, only the first entry of each term has its colour. One row stands for all if there is little room.

use std::collections::BTreeSet;

use raftdeck_control::cluster::diagnosis::Kind;
use raftdeck_shared::ids::Index;

use super::{
    canvas::{Canvas, Line, Span},
    in_group, is_lit,
    log_columns::{Column, folded, newest},
    nodes::{listed, mark},
};
use crate::{
    model::{Hit, Model, view::Pane},
    style::{
        text::{fit, width},
        theme::Tone,
    },
    world::{World, node::Node, overview::Overview, status::Status},
};

/// Cells of an entry without its term: two brackets and a space.
const BRACKETS: usize = 3;

/// Empty places at the right while the newest entries are followed.
const AHEAD: u64 = 2;

/// Entries before the place where the logs part.
const BEFORE: u64 = 2;

/// The ruler names every fourth index, and those beside a fold.
const RULER: u64 = 4;

/// From this width on, the long legend fits beside the longest title.
const LONG_LEGEND_WIDTH: usize = 112;

pub(super) fn draw(model: &Model, overview: &Overview, mut canvas: Canvas<'_>) {
    if canvas.height() < 3 {
        return;
    }
    let (world, skin) = (model.shown(), &model.skin);
    let last = world.last_index();
    let (tone, state) = match model.log_held {
        Some(held) => (Tone::You, format!("up to {held}, newest {last} (G)")),
        None if canvas.width() < LONG_LEGEND_WIDTH => (Tone::Dim, "[7] committed (7) stored !6! conflict".into()),
        None => {
            let legend = "colour = term  [7] committed  (7) stored only  !6! conflicts with the leader";
            (Tone::Dim, format!("{legend}  {} missing", skin.glyphs.missing))
        }
    };
    let is_quiet = model.lesson.is_none() && agree(world, overview);
    let title = if is_quiet { "Logs agree" } else { Pane::Logs.title() };
    let mut canvas = canvas.frame(&in_group(model, title), tone, &state);
    let names = world.nodes.iter().map(|n| width(&n.name)).max().unwrap_or(2).clamp(2, 12);
    let terms = world.nodes.iter().filter_map(Node::last_status).map(|status| status.term);
    let digits = terms.max().unwrap_or_default().to_string().len();
    let room = canvas.width().saturating_sub(names + 4) / (digits + BRACKETS);
    let has_ruler = canvas.height() > world.nodes.iter().filter(|node| world.has_replica(node)).count();
    let rows = canvas.height() - usize::from(has_ruler);
    let nodes: Vec<_> = listed(model, overview, rows, |node| world.has_replica(node)).collect();
    let columns = match model.log_held {
        Some(held) => newest(held.0, room),
        None => following(world, overview, nodes.iter().map(|(_, node)| *node), room),
    };
    if has_ruler {
        canvas.text(0, Tone::Dim, &(" ".repeat(names + 4) + &ruler(&columns, digits + BRACKETS)));
    }
    let leader = overview.leader.and_then(|slot| world.node(slot));
    let settled =
        nodes.iter().filter_map(|(_, node)| node.live_status()).map(|status| status.commit).min().unwrap_or(0);
    let is_settled = |(Column::Entry(index) | Column::Fold(index)): Column| {
        let terms = BTreeSet::from_iter(nodes.iter().filter_map(|(_, node)| node.log.term_at(index)));
        model.lesson.is_none() && index.0 <= settled && terms.len() == 1
    };
    nodes
        .iter()
        .enumerate()
        .for_each(|(at, (slot, _))| canvas.hit(usize::from(has_ruler) + at, 0..usize::MAX, Hit::Node(*slot)));
    canvas.below(has_ruler.into()).lines(nodes.iter().map(|(slot, node)| {
        let (mark, tone) = mark(model, overview, node).unwrap_or((" ", Tone::Plain));
        let is_chosen = slot.0 == model.cursor && model.focus == Pane::Logs;
        let cursor = if is_chosen { skin.glyphs.cursor } else { " " };
        let tone = if is_lit(model, node) { Tone::Cursor } else { tone };
        let mut line = Line::from(skin.span(tone, format!("{cursor}{} {mark}", fit(&node.name, names, false))));
        line.push_span(" ");
        if let Some(status) = node.last_status() {
            let entries = columns.iter().map(|column| {
                let entry = entry(model, node, status, leader, *column, digits);
                if is_quiet || is_settled(*column) { quieten(model, node, status, *column, entry) } else { entry }
            });
            line.extend(entries.flat_map(|entry| [entry, Span::raw(" ")]));
        }
        line
    }));
}

/// Whether all replicas follow the leader, and differ only by what is in flight.
pub(super) fn agree(world: &World, overview: &Overview) -> bool {
    let Some(leader) = overview.leader.and_then(|slot| world.node(slot)?.last_status()) else { return false };
    let follows = |status: &Status| {
        let (term, _) = status.log_end();
        status.leader == leader.node
            && status.term == leader.term
            && term == leader.log_end().0
            && status.faults.is_empty()
    };
    let has_laggard =
        leader.problems.iter().any(|problem| matches!(Kind::of(problem), Kind::FollowerBehind | Kind::Silent));
    let mut replicas = world.nodes.iter().filter(|node| world.has_replica(node) && !world.removed(node));
    !has_laggard && overview.sides.is_empty() && replicas.all(|node| node.live_status().is_some_and(follows))
}

fn quieten(model: &Model, node: &Node, status: &Status, column: Column, entry: Span<'static>) -> Span<'static> {
    let (Column::Entry(index) | Column::Fold(index)) = column;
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
    let leader = overview.leader.and_then(|slot| world.node(slot));
    let newest_log = || world.nodes.iter().max_by_key(|node| node.last_status().map(Status::log_end));
    let Some(most) = leader.or_else(newest_log) else { return newest(end, room) };
    let members = nodes.filter(|node| !world.gone(node)).chain([most]);
    let members = || members.clone().filter_map(|node| Some((node, node.last_status()?)));
    let mut starts = BTreeSet::new();
    for (node, status) in members() {
        starts.extend(node.log.changes().chain([status.commit, status.last].map(|index| index.saturating_add(1))));
    }
    let parts = |index: &&u64| {
        let index = Index(**index);
        let differs = |node: &Node, term| node.log.term_at(index).is_some_and(|own| own != term);
        let term = most.log.term_at(index);
        term.is_some_and(|term| members().any(|(node, status)| index.0 > status.last || differs(node, term)))
    };
    let parted = starts.iter().find(parts).copied().unwrap_or(end);
    let first = parted.min(most.log.newest_term().map_or(end, |index| index.0)).saturating_sub(BEFORE).max(1);
    folded(&starts, first.min(end), end, room)
}

/// Returns index numbers, each above its entry.
fn ruler(columns: &[Column], entry: usize) -> String {
    let mut line = String::new();
    let mut is_after_fold = false;
    for (at, column) in columns.iter().enumerate() {
        let Column::Entry(Index(index)) = column else {
            is_after_fold = true;
            continue;
        };
        let is_named = index.is_multiple_of(RULER) || *index == 1 || std::mem::take(&mut is_after_fold);
        if is_named && (line.is_empty() || line.len() < at * entry) {
            line = format!("{line:<width$}{index}", width = at * entry);
        }
    }
    line
}

fn entry(
    model: &Model,
    node: &Node,
    status: &Status,
    leader: Option<&Node>,
    column: Column,
    digits: usize,
) -> Span<'static> {
    let (Column::Entry(index) | Column::Fold(index)) = column;
    let Some(term) = node.log.term_at(index) else {
        let mark = if index.0 > status.last { model.skin.glyphs.missing } else { " " };
        return model.skin.span(Tone::Dim, format!(" {mark:>digits$} "));
    };
    let differs = leader.and_then(|l| l.log.term_at(index)).is_some_and(|there| there != term);
    // An entry beyond the end of the leader's log conflicts too, if the leader has a later term.
    let is_beyond = leader.and_then(Node::last_status).is_some_and(|l| index.0 > l.last && l.term > term.0);
    let text = match (column, differs || is_beyond, index.0 <= status.commit) {
        (Column::Fold(_), ..) => ".".repeat(digits + 2),
        (_, true, _) => format!("!{:>digits$}!", term.0),
        (_, false, true) => format!("[{:>digits$}]", term.0),
        (_, false, false) => format!("({:>digits$})", term.0),
    };
    model.skin.span(Tone::Term(term.0), text)
}
