//! Lays out the overview of a cluster without fault injection. The problems get their rows before the recent changes
//! and the graph do.

use ratatui::layout::{Constraint::Length, Layout, Rect};

use super::{
    BORDERS, EVENTS_HEIGHT_MIN, GRAPH_HEIGHT_LOW, GRAPH_HEIGHT_TALL, changes, nodes, problems, queues, queues_height,
    remedies, work,
};
use crate::{
    model::view::Pane,
    views::{
        FILL,
        panes::{Panes, SpareRows},
        split_rows,
        widgets::canvas::Canvas,
    },
};

/// The minimum size for having the problems beside the nodes.
const WIDTH_TWO_COLUMNS: usize = 116;
const HEIGHT_TWO_COLUMNS: usize = 26;

const GRAPH_HEIGHT_MAX: usize = 9;

/// The height that the events and the changes get before the graph grows.
const CHANGES_HEIGHT: usize = 9;

pub(super) fn draw(panes: Panes<'_>, mut canvas: Canvas<'_>) {
    let broken_rows = problems::draw_broken(panes.model, canvas.below(0));
    let canvas = canvas.below(broken_rows);
    if canvas.width() >= WIDTH_TWO_COLUMNS && canvas.height() >= HEIGHT_TWO_COLUMNS {
        draw_in_columns(panes, canvas);
    } else {
        draw_stacked(panes, canvas);
    }
}

fn draw_in_columns(panes: Panes<'_>, mut canvas: Canvas<'_>) {
    let model = panes.model;
    let findings = panes.findings.unwrap_or_default();
    let queues = model.shown().worst_queues_first(findings);
    let [left, right] = Layout::horizontal([Length(canvas.area.width * 53 / 100), FILL]).areas(canvas.area);
    let all_nodes = nodes::height(model, left.width.into());
    let (problems_min, problems_max) = remedies::heights(model, findings, right.width.into());

    let [mut nodes, mut queue_rows, mut events, mut graph] = [0; 4];
    let mut spare = SpareRows(canvas.height());
    spare.grow(&mut nodes, all_nodes.min(canvas.height() * 2 / 5));
    spare.grow(&mut queue_rows, queues_height(queues.len().min(3)));
    spare.grow(&mut events, EVENTS_HEIGHT_MIN);
    if problems_min + GRAPH_HEIGHT_LOW <= canvas.height() {
        spare.grow_fully(&mut graph, GRAPH_HEIGHT_TALL.min(canvas.height() - problems_min));
    }
    spare.grow(&mut nodes, all_nodes);
    spare.grow(&mut queue_rows, queues_height(queues.len()));
    spare.grow(&mut events, CHANGES_HEIGHT);
    if graph > 0 && problems_max + EVENTS_HEIGHT_MIN + GRAPH_HEIGHT_MAX <= canvas.height() {
        spare.grow(&mut graph, GRAPH_HEIGHT_MAX);
    }

    let height = canvas.area.height - graph as u16;
    let [nodes_area, queues_area, events] =
        split_rows(Rect { height, ..left }, [Length(nodes as u16), Length(queue_rows as u16), FILL]);
    panes.draw(Pane::Nodes, canvas.region(nodes_area));
    queues::draw(model, &queues, canvas.region(queues_area));
    panes.draw(Pane::Events, canvas.region(events));
    work::draw(model, &queues, canvas.below(height.into()));

    // The changes begin beside the events, unless the problems need their rows.
    let height = usize::from(height);
    let wanted = problems_max.max(nodes + queue_rows).min(height - EVENTS_HEIGHT_MIN).max(problems_min);
    let problem_rows = if wanted + BORDERS < height { wanted } else { height };
    let [problems, changes] = split_rows(Rect { height: height as u16, ..right }, [Length(problem_rows as u16), FILL]);
    panes.draw(Pane::Problems, canvas.region(problems));
    changes::draw(model, canvas.region(changes));
}

fn draw_stacked(panes: Panes<'_>, mut canvas: Canvas<'_>) {
    let model = panes.model;
    let findings = panes.findings.unwrap_or_default();
    let queues = model.shown().worst_queues_first(findings);
    let all_nodes = nodes::height(model, canvas.width());
    let (problems_min, problems_max) =
        if findings.is_empty() { (0, 0) } else { remedies::heights(model, findings, canvas.width()) };

    // `middle` is the row of panels that holds the queues and the changes.
    let [mut problems, mut nodes, mut middle, mut graph] = [0; 4];
    let mut spare = SpareRows(canvas.height());
    spare.grow(&mut nodes, all_nodes.min(5 + BORDERS));
    spare.grow(&mut problems, problems_min);
    spare.grow_fully(&mut middle, 2 + BORDERS);
    spare.grow(&mut nodes, all_nodes.min(canvas.height() / 2));
    spare.grow(&mut problems, problems_max);
    spare.grow_fully(&mut graph, GRAPH_HEIGHT_LOW);
    spare.grow_fully(&mut middle, 5 + BORDERS);
    spare.grow(&mut nodes, all_nodes);
    if graph > 0 {
        spare.grow(&mut graph, GRAPH_HEIGHT_MAX.min(canvas.height() / 3));
    }
    if middle == 0 {
        nodes += spare.0;
    }

    let heights = [Length(problems as u16), Length(nodes as u16), FILL, Length(graph as u16)];
    let [problems, nodes, middle, graph] = split_rows(canvas.area, heights);
    panes.draw(Pane::Problems, canvas.region(problems));
    panes.draw(Pane::Nodes, canvas.region(nodes));
    let [left, right] = Layout::horizontal([FILL, Length(middle.width / 2)]).areas(middle);
    queues::draw(model, &queues, canvas.region(left));
    changes::draw(model, canvas.region(right));
    work::draw(model, &queues, canvas.region(graph));
}
