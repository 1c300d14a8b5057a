//! The first screen of a real cluster. It answers, in this order: is anything wrong, who leads, do the logs agree, is work flowing?
//!
//! The places of its panes follow from the size of the screen and of the cluster, and from the focus. What happens moves none.

use ratatui::layout::{Constraint::Length, Layout, Rect};

use super::{
    FILL, WIDTH_LARGE, WIDTH_WIDE,
    canvas::Canvas,
    commit, depth, election, faults, groups,
    panes::{Panes, Spare, Stack},
    problems, queues, rows,
};
use crate::{model::view::Pane, style::theme::Tone};

/// With so many rows below the queues, the graphs of the cluster take some of them.
const GRAPHS_FROM_ROWS: usize = 24;

/// The rows of the picture with its border and its sentence: the fewest, and those for framed cards.
const PICTURE_ROWS_MIN: usize = 9;
const PICTURE_ROWS: usize = 13;

const PICTURE_WIDTH_MAX: u16 = 80;

/// The rows of each pane, with its upper border.
#[derive(Debug, Default)]
struct Heights {
    problems: usize,
    groups: usize,
    nodes: usize,
    logs: usize,
    queues: usize,
    lower: usize,
}

pub(super) fn draw(panes: Panes<'_>, canvas: Canvas<'_>) {
    let model = panes.model;
    let findings = panes.findings.unwrap_or_default();
    let heights = heights(panes, canvas.area);
    let mut stack = Stack::new(canvas);
    stack.push(heights.problems, |canvas| problems::draw(model, findings, canvas));
    stack.push(heights.groups, |canvas| panes.draw(Pane::Groups, canvas));
    stack.push(heights.nodes, |canvas| panes.draw(Pane::Nodes, canvas));
    stack.push(heights.logs, |canvas| panes.draw(Pane::Logs, canvas));
    stack.push(heights.queues, |canvas| queues::draw(model, &model.shown().busiest_queues(), findings, canvas));
    stack.push(heights.lower, |mut canvas| {
        let has_graphs =
            heights.lower >= GRAPHS_FROM_ROWS && canvas.area.width >= WIDTH_WIDE && panes.findings.is_some();
        let graphs = if has_graphs { depth::draw(model, canvas.below(0)) } else { 0 };
        draw_lower(panes, canvas.below(graphs));
    });
}

fn heights(Panes { model, overview, findings }: Panes<'_>, area: Rect) -> Heights {
    let world = model.shown();
    let all = usize::from(area.height);
    let is_wide = area.width >= WIDTH_WIDE;
    let replicas = world.nodes.iter().filter(|node| world.has_replica(node)).count();
    // Lessons and simulations are about Raft, and need neither problems nor queues.
    let of_operator = |rows: usize| if findings.is_some() { rows } else { 0 };
    let groups = usize::from(groups::height(model, overview, area.height)).saturating_sub(1);
    let nodes = (world.nodes.len() + 2).min((all * 2 / 5).max(11));
    let logs = (replicas + 1).min(all / 3);

    let mut heights = Heights::default();
    let mut spare = Spare(all.saturating_sub(1));
    if model.lesson.is_some() && model.focus == Pane::Groups {
        spare.grow(&mut heights.groups, overview.groups.len() + 3);
    }
    spare.grow(&mut heights.problems, of_operator(2));
    spare.grow(&mut heights.nodes, nodes.min(5));
    match model.focus {
        Pane::Groups => spare.grow(&mut heights.groups, groups),
        Pane::Logs => spare.grow(&mut heights.logs, logs),
        Pane::Links if !is_wide => spare.grow(&mut heights.lower, PICTURE_ROWS_MIN + 1),
        Pane::Events if !is_wide => spare.grow(&mut heights.lower, all / 3),
        Pane::Nodes | Pane::Links | Pane::Events => {}
    }
    spare.grow(&mut heights.logs, logs.min(3));
    spare.grow(&mut heights.lower, 3);
    spare.grow(&mut heights.groups, groups.min(5));
    spare.grow(&mut heights.nodes, nodes);
    spare.grow(&mut heights.queues, of_operator(3));
    spare.grow(&mut heights.problems, of_operator(3));
    if is_wide {
        spare.grow(&mut heights.lower, PICTURE_ROWS_MIN);
    }
    spare.grow(&mut heights.groups, groups);
    spare.grow(&mut heights.queues, of_operator(4));
    spare.grow(&mut heights.problems, of_operator(4));
    spare.grow(&mut heights.lower, if is_wide { PICTURE_ROWS } else { 5 });
    spare.grow(&mut heights.queues, of_operator(6));
    spare.grow_fully(&mut heights.logs, logs);
    spare.grow_fully(&mut heights.logs, logs + 1);
    spare.grow(&mut heights.problems, of_operator(all / 9));
    spare.grow(&mut heights.queues, of_operator(all / 7));
    heights.lower += spare.0;
    heights
}

/// Draws the events: alone on a narrow screen, beside the picture on a wide one, and with the election between them on a large one. If there
/// are many rows, the costs of faults and the last commit are shown as well.
fn draw_lower(panes: Panes<'_>, mut canvas: Canvas<'_>) {
    let Panes { model, overview, .. } = panes;
    let area = canvas.area;
    if area.width < WIDTH_WIDE {
        return panes.draw(if model.focus == Pane::Links { Pane::Links } else { Pane::Events }, canvas);
    }
    let picture = (area.width * 11 / 20).min(PICTURE_WIDTH_MAX);
    let votes = if area.width >= WIDTH_LARGE { (area.width - picture) / 2 } else { 0 };
    let [left, middle, right] = Layout::horizontal([Length(picture), Length(votes), FILL]).areas(area);
    panes.draw(Pane::Events, canvas.part(right));
    if votes == 0 {
        return panes.draw(Pane::Links, canvas.part(left));
    }
    // The last commit takes a row for each node, one for the acknowledgements and one for the commit.
    let count = u16::try_from(model.shown().nodes.len()).unwrap_or(u16::MAX / 4);
    let commit = if area.height >= 2 * count + 20 { count + 5 } else { 0 };
    let [left, faults] = rows(left, [FILL, Length(commit)]);
    let [middle, last] = rows(middle, [FILL, Length(commit)]);
    panes.draw(Pane::Links, canvas.part(left));
    election::draw(model, overview, canvas.part(middle));
    if commit > 0 {
        faults::brief(model, canvas.part(faults).with_frames(Tone::Dim, Tone::Title));
        commit::draw(model, overview, canvas.part(last).with_frames(Tone::Dim, Tone::Title));
    }
}
