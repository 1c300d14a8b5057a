//! Draws the links pane: a matrix that shows how long ago each node (row) last heard from each peer (column). Below it
//! are the votes of the latest election.

use raftdeck_cluster::{
    faults,
    snapshot::status::SLOW_MS,
    world::{node::Node, overview::Overview},
};
use raftdeck_shared::wire::LinkState;
use raftdeck_text::{cells::width as cells, format_span_ms, tone::Tone};

use super::{
    is_highlighted,
    overview::nodes::visible_nodes,
    votes,
    widgets::canvas::{Canvas, Line},
};
use crate::{
    model::{Hit, Model, view::Pane},
    style::text::fit,
};

/// The width of a column, including its separator.
const COLUMN: usize = 7;

fn name_width(model: &Model) -> usize {
    model.shown().nodes.iter().map(|n| cells(&n.name)).max().unwrap_or(2).clamp(2, 12) + 3
}

pub(super) fn draw(model: &Model, overview: &Overview, mut canvas: Canvas<'_>) {
    let world = model.shown();
    let skin = &model.skin;
    let label = name_width(model);
    // Show only as many columns as fit completely.
    let all = world.nodes.len();
    let room = (canvas.width().saturating_sub(2 + label) / COLUMN).min(all);
    let peers: Vec<&Node> = visible_nodes(model, overview, room, |_| true).map(|(_, node)| node).collect();
    let state = match all - peers.len() {
        0 => "row hears column, ms ago".to_owned(),
        hidden => format!("row hears column; {hidden} of {all} columns not shown"),
    };
    let mut canvas = canvas.frame(Pane::Links.title(), Tone::Dim, &state);
    canvas.text(0, Tone::Dim, &(" ".repeat(label) + &votes::head(&peers, COLUMN)));
    let width = canvas.width();
    let height = canvas.height();
    let rows = all.min(height.saturating_sub(1));
    let nodes = Vec::from_iter(visible_nodes(model, overview, rows, |_| true));
    for (index, (slot, _)) in nodes.iter().enumerate() {
        canvas.hit(1 + index, 0..usize::MAX, Hit::Node(*slot));
    }
    canvas.below(1).lines(nodes.into_iter().map(|(slot, node)| {
        let is_selected = slot.0 == model.cursor && model.focus == Pane::Links;
        let name = format!(
            "{}{}",
            if is_selected { skin.glyphs.cursor } else { " " },
            fit(&model.shown().short_name(&node.name, label - 1), label - 1, false)
        );
        let links = peers.iter().map(|peer| link_cell(model, overview, node, peer));
        let links = links.map(|(text, tone)| skin.span(tone, fit(&text, COLUMN - 1, true) + " "));
        let tone = if is_highlighted(model, node) { Tone::Cursor } else { Tone::Title };
        Line::from_iter(std::iter::once(skin.span(tone, name)).chain(links))
    }));
    let legend = skin.glyphs.legend(&["cut", "down", "slow", "unknown"]);
    let mut legend = vec![skin.span(Tone::Dim, format!(" {legend}")).into()];
    let missed = world.nodes.iter().fold(0_u64, |sum, n| sum.saturating_add(n.dropped));
    if missed > 0 {
        legend.push(skin.span(Tone::Warn, format!(" console missed {missed} events")).into());
    }
    // The votes go between the table and the legend, space permitting, with an empty line on each side.
    let end = height.saturating_sub(legend.len()).max(rows + 2);
    canvas.below(end).lines(legend);
    let votes = newest_votes(model, &peers, (label, COLUMN), width);
    // Skip the votes if there is only room for their title.
    let vote_rows = end.saturating_sub(rows + 3);
    if vote_rows > 1 {
        canvas.below(rows + 2).lines(votes.into_iter().take(vote_rows));
    }
}

/// Returns the matrix cell that says how well `node` receives messages from `peer`.
fn link_cell(model: &Model, overview: &Overview, node: &Node, peer: &Node) -> (String, Tone) {
    let world = model.shown();
    let glyphs = &model.skin.glyphs;
    let (Some(id), Some(other)) = (node.id, peer.id) else { return ("?".into(), Tone::Dim) };
    if id == other {
        return (glyphs.missing.into(), Tone::Dim);
    }
    if world.has_left(node) || world.has_left(peer) {
        return ("gone".into(), Tone::Dim);
    }
    let down = (glyphs.down.to_owned(), Tone::Bad);
    let Some(status) = node.last_status().filter(|_| node.live()).and_then(|s| s.peer(other)) else {
        return if overview.up(id) { ("?".into(), Tone::Dim) } else { down };
    };
    let leader = overview.leader.and_then(|slot| world.node(slot)?.id);
    // Nodes report the state of their outgoing links, so ask the sender whether its messages reach this row's node.
    let incoming = match peer.live_status().and_then(|sender| sender.peer(id)) {
        _ if node.last_status().is_some_and(|own| own.faults.iter().any(|f| faults::cut(f) == Some(other))) => {
            LinkState::Cut
        }
        Some(outgoing) => outgoing.link(),
        None => status.link(),
    };
    match (incoming, status.heard_ms) {
        (LinkState::Cut, _) => (glyphs.cut.into(), Tone::Bad),
        (LinkState::Down, _) => down,
        (LinkState::Up | LinkState::Unspecified, Some(ms)) if ms <= SLOW_MS => (ms.to_string(), Tone::Plain),
        // Only warn about links to or from the leader, since followers do not exchange messages.
        (LinkState::Up | LinkState::Unspecified, Some(ms))
            if leader.is_some_and(|leader| [id, other].contains(&leader))
                && world.has_replica(node)
                && world.has_replica(peer) =>
        {
            (format!("!{}", format_span_ms(ms)), Tone::Warn)
        }
        (LinkState::Up | LinkState::Unspecified, _) => ("idle".into(), Tone::Dim),
    }
}

/// Returns the latest election's votes, aligned with the matrix, and the reasons for refusals. Empty if we saw no
/// election.
fn newest_votes(model: &Model, voters: &[&Node], widths: (usize, usize), width: usize) -> Vec<Line<'static>> {
    let world = model.shown();
    let skin = &model.skin;
    let elections = world.elections();
    let Some(election) = elections.first() else { return Vec::new() };
    let title = format!(" {} {}", if election.pre { "Pre-votes" } else { "Votes" }, election.term);
    let when = format!(", {}: row asks column", super::events::time_of(model, election.at_ms));
    let mut lines = vec![vec![skin.span(Tone::Title, title), skin.span(Tone::Dim, when)].into()];
    lines.extend(election.candidates.keys().map(|of| votes::row(model, (election, *of), voters, widths).into()));
    lines.extend(votes::refusals(model, election, width));
    lines
}
