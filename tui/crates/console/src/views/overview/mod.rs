//! Lays out the overview, the console's dashboard. From top to bottom, it shows whether anything is wrong, which node
//! leads, whether the logs agree, and whether jobs are being processed.
//!
//! The nodes and the queues get their space first. If they leave enough room, the picture of the cluster goes beside
//! them. A cluster without fault injection has a layout of its own: see [`production`].

pub(super) mod bands;
mod changes;
pub(super) mod depth;
pub(super) mod groups;
pub(super) mod nodes;
pub(super) mod problems;
mod production;
pub(super) mod queues;
pub(super) mod remedies;
mod safe_to_stop;
pub(super) mod work;

use raftdeck_cluster::world::work::queues::Queue;
use ratatui::layout::{Constraint::Length, Layout, Rect};

use super::{
    FILL,
    panes::{Panes, SpareRows},
    picture::Picture,
    split_rows,
    widgets::canvas::Canvas,
};
use crate::model::view::Pane;

/// The rows taken by a panel's upper and lower borders.
const BORDERS: usize = 2;

/// Minimum screen height for giving the problems and the graph extra rows.
const HEIGHT_TALL: usize = 34;

/// The minimum useful size of the picture, and the minimum width of the panels beside it.
const PICTURE_WIDTH_MIN: u16 = 56;
const PICTURE_HEIGHT_MIN: usize = 22;
const TABLES_WIDTH_MIN: u16 = 60;

/// Minimum width for showing the table of Raft groups in place of the picture.
const GROUPS_WIDTH_MIN: u16 = 72;

const EVENTS_HEIGHT_MIN: usize = 5;

/// The graph's minimum height on a short and on a tall screen, and its maximum height.
const GRAPH_HEIGHT_LOW: usize = 5;
const GRAPH_HEIGHT_TALL: usize = 7;
const GRAPH_HEIGHT_MAX: usize = 19;

pub(super) fn draw(panes: Panes<'_>, mut canvas: Canvas<'_>) {
    let Panes { model, overview, .. } = panes;
    if model.is_production_overview() && matches!(model.focus, Pane::Nodes | Pane::Problems) {
        return production::draw(panes, canvas);
    }
    let findings = panes.findings.unwrap_or_default();
    let is_tall = canvas.height() >= HEIGHT_TALL;
    let banner = Rect { height: if is_tall { 5 } else { 2 }, ..canvas.area };
    let problem_rows = problems::draw(model, overview, findings, canvas.region(banner));
    let mut canvas = canvas.below(problem_rows);

    let queues = model.shown().worst_queues_first(findings);
    match side_pane(panes, queues.len(), canvas.area) {
        Some((pane, area)) if [Pane::Nodes, pane].contains(&model.focus) => {
            panes.draw(pane, canvas.region(area));
            draw_beside(panes, &queues, area, canvas);
        }
        _ => draw_stacked(panes, &queues, if is_tall { GRAPH_HEIGHT_TALL } else { GRAPH_HEIGHT_LOW }, canvas),
    }
}

fn nodes_height(panes: Panes<'_>) -> usize {
    panes.model.shown().nodes.len().max(1) + BORDERS
}

fn queues_height(queues: usize) -> usize {
    queues.max(2) + BORDERS
}

/// Returns the side pane (the picture or the groups) and its area, if all nodes and queues fit beside it.
fn side_pane(panes: Panes<'_>, queues: usize, area: Rect) -> Option<(Pane, Rect)> {
    let total_rows = usize::from(area.height);
    let needed = (nodes_height(panes) + queues_height(queues) + EVENTS_HEIGHT_MIN).max(PICTURE_HEIGHT_MIN);
    if area.width < TABLES_WIDTH_MIN + PICTURE_WIDTH_MIN || needed + GRAPH_HEIGHT_TALL > total_rows {
        return None;
    }
    // The graph below gets about two fifths of the height, and the side pane about half of the width.
    let height = needed.max(total_rows - (total_rows * 41 / 100).min(GRAPH_HEIGHT_MAX)) as u16;
    let width = (area.width * 49 / 100).min(area.width - TABLES_WIDTH_MIN);
    let rect = Rect { x: area.right() - width, width, height, ..area };
    if panes.model.shown().has_groups() && width >= GROUPS_WIDTH_MIN {
        return Some((Pane::Groups, rect));
    }
    Picture::new(panes.model, panes.overview, rect).map(|_| (Pane::Links, rect))
}

/// Draws the nodes, queues and events to the left of the side pane, and the graph below them all.
fn draw_beside(panes: Panes<'_>, queues: &[Queue<'_>], side: Rect, mut canvas: Canvas<'_>) {
    let left = Rect { width: side.x - canvas.area.x, height: side.height, ..canvas.area };
    let heights = [Length(nodes_height(panes) as u16), Length(queues_height(queues.len()) as u16), FILL];
    let [nodes, queues_area, events] = split_rows(left, heights);
    panes.draw(Pane::Nodes, canvas.region(nodes));
    queues::draw(panes.model, queues, canvas.region(queues_area));
    panes.draw(Pane::Events, canvas.region(events));
    work::draw(panes.model, queues, canvas.below(side.height.into()));
}

/// Draws the panels without a side pane. Rows are handed out in rounds, so that each panel gets its minimum before any
/// gets more.
fn draw_stacked(panes: Panes<'_>, queues: &[Queue<'_>], graph_height_min: usize, mut canvas: Canvas<'_>) {
    let total_rows = canvas.height();
    let all_nodes = nodes_height(panes);
    // `middle` is the row of panels that holds the queues and the events.
    let [mut nodes, mut middle, mut graph] = [0; 3];
    let mut spare = SpareRows(total_rows);
    spare.grow(&mut nodes, all_nodes.min(3 + BORDERS));
    spare.grow(&mut middle, 2 + BORDERS);
    spare.grow_fully(&mut graph, 2 + BORDERS);
    spare.grow(&mut nodes, all_nodes.min(5 + BORDERS));
    spare.grow(&mut middle, 5 + BORDERS);
    spare.grow_fully(&mut graph, graph_height_min);
    spare.grow(&mut nodes, all_nodes.min(total_rows * 3 / 10));
    spare.grow(&mut middle, queues_height(queues.len()));
    spare.grow(&mut nodes, all_nodes.min(total_rows / 2));
    if graph > 0 {
        spare.grow(&mut graph, (total_rows * 41 / 100).min(GRAPH_HEIGHT_MAX));
    }

    let [nodes, middle, graph] = split_rows(canvas.area, [Length(nodes as u16), FILL, Length(graph as u16)]);
    panes.draw(Pane::Nodes, canvas.region(nodes));
    // Any other pane takes all the room below the nodes while it has the focus.
    if panes.model.focus != Pane::Nodes {
        return panes.draw(panes.model.focus, canvas.below(nodes.height.into()));
    }
    let events_width = if middle.width >= 100 { (middle.width / 3).max(35) } else { middle.width * 2 / 5 };
    let [left, right] = Layout::horizontal([FILL, Length(events_width)]).areas(middle);
    queues::draw(panes.model, queues, canvas.region(left));
    panes.draw(Pane::Events, canvas.region(right));
    work::draw(panes.model, queues, canvas.region(graph));
}
