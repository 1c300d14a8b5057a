//! The overview. It answers, in this order: is anything wrong, who leads, do the logs agree, is work flowing?
//!
//! The places of its panes follow from the size of the screen and of the cluster, and from the focus. No fault moves one.

use ratatui::layout::{Constraint::Length, Layout, Rect};

use super::{
    FILL, WIDTH_LARGE,
    canvas::Canvas,
    groups,
    panes::{Panes, Spare, Stack},
    picture::Picture,
    problems, queues, work,
};
use crate::model::view::Pane;

/// From this height on, the problems have a third row.
const HEIGHT_TALL: usize = 34;

/// The width of the column that a large screen has for the picture and the events, and the rows of that picture.
const SIDE_WIDTH: u16 = 72;
const PICTURE_ROWS: usize = 19;

/// A cluster with at most this many queues leaves the room of further ones to the graph.
const FEW_QUEUES: usize = 7;

/// From this width on, the events are beside the queues, and the graph has the whole width.
const WIDTH_WIDE: u16 = 116;

/// The rows of each pane, with its upper border.
#[derive(Debug, Default)]
struct Heights {
    nodes: usize,
    queues: usize,
    graph: usize,
}

pub(super) fn draw(panes: Panes<'_>, mut canvas: Canvas<'_>) {
    let problem_rows = if canvas.height() >= HEIGHT_TALL { 3 } else { 2 };
    if let Some(findings) = panes.findings {
        problems::draw(panes.model, findings, canvas.part(Rect { height: problem_rows, ..canvas.area }));
    }
    let is_large = canvas.area.width >= WIDTH_LARGE && canvas.height() >= HEIGHT_TALL;
    let mut canvas = canvas.below(problem_rows.into());
    if !is_large {
        return draw_main(panes, &[], canvas);
    }
    let [main, side] = Layout::horizontal([FILL, Length(SIDE_WIDTH)]).areas(canvas.area);
    let beside = draw_side(panes, canvas.part(side));
    draw_main(panes, &beside, canvas.part(main));
}

/// Draws the groups or the picture above the events. Returns the panes that it has drawn.
fn draw_side(panes: Panes<'_>, canvas: Canvas<'_>) -> Vec<Pane> {
    let Panes { model, overview, .. } = panes;
    let picture = Rect { height: PICTURE_ROWS as u16 + 1, ..canvas.area };
    let upper = if model.shown().has_groups() {
        Some((Pane::Groups, groups::height(model, canvas.height())))
    } else {
        Picture::new(model, overview, picture).map(|_| (Pane::Links, PICTURE_ROWS))
    };
    let event_rows = canvas.height() - 1 - upper.map_or(0, |(_, rows)| rows);
    let mut stack = Stack::new(canvas);
    let mut drawn = Vec::new();
    for (pane, rows) in upper.into_iter().chain([(Pane::Events, event_rows)]) {
        stack.push(rows, |canvas| panes.draw(pane, canvas));
        drawn.push(pane);
    }
    drawn
}

fn draw_main(panes: Panes<'_>, beside: &[Pane], canvas: Canvas<'_>) {
    let model = panes.model;
    let findings = panes.findings.unwrap_or_default();
    let queues = model.shown().worst_queues_first(findings);
    let width = canvas.area.width;
    let heights = heights(panes, canvas.height());
    let mut stack = Stack::new(canvas);
    stack.push(heights.nodes, |canvas| panes.draw(Pane::Nodes, canvas));

    // Any other pane takes all the room below the nodes while it has the focus.
    if model.focus != Pane::Nodes && !beside.contains(&model.focus) {
        return stack.push(heights.queues + heights.graph, |canvas| panes.draw(model.focus, canvas));
    }
    let draw_queues = |canvas: Canvas<'_>| queues::draw(model, &queues, canvas);
    let draw_graph = |canvas: Canvas<'_>| work::draw(model, &queues, canvas);
    if beside.contains(&Pane::Events) {
        stack.push(heights.queues, draw_queues);
        stack.push(heights.graph, draw_graph);
    } else if width >= WIDTH_WIDE {
        stack.push_pair(heights.queues, width * 2 / 3, draw_queues, |canvas| panes.draw(Pane::Events, canvas));
        stack.push(heights.graph, draw_graph);
    } else {
        stack.push(heights.queues, draw_queues);
        stack.push_pair(heights.graph, width * 11 / 20, draw_graph, |canvas| panes.draw(Pane::Events, canvas));
    }
}

/// Hands out the rows in rounds, so that each pane has its essentials before another gets more.
fn heights(panes: Panes<'_>, all: usize) -> Heights {
    let world = panes.model.shown();
    let nodes = world.nodes.len().max(1) + 1;
    let mut heights = Heights::default();
    let mut spare = Spare(all.saturating_sub(1));

    spare.grow(&mut heights.nodes, nodes.min(4));
    spare.grow(&mut heights.queues, 3);
    spare.grow(&mut heights.graph, 3);

    spare.grow(&mut heights.nodes, nodes.min(6));
    spare.grow(&mut heights.queues, 6);
    spare.grow(&mut heights.graph, 6);

    spare.grow(&mut heights.nodes, nodes.min(all * 3 / 10));
    spare.grow(&mut heights.graph, all * 3 / 10);
    let has_few_queues = world.known_queues.peak_count <= FEW_QUEUES;
    spare.grow(&mut heights.queues, if has_few_queues { (FEW_QUEUES + 1).max(all * 2 / 5) } else { all });
    heights.graph += spare.0;
    heights
}
