//! The first screen of a real cluster. It answers, in this order: is anything wrong, who leads, do the logs agree, is work flowing?
//!
//! Its panes share their borders. Each gets the rows that it cannot do without, and the rest goes to those that have content.

use raftdeck_control::cluster::diagnosis::Finding;
use ratatui::layout::{Constraint::Length, Rect};

use super::{
    FILL, HEIGHT_LARGE, WIDTH_WIDE, canvas::Canvas, depth, groups, log_entries, lower_panes, pane, problems, queues,
    rows, timeline, timeline_height,
};
use crate::{
    model::{Model, view::Pane},
    style::theme::Tone,
    world::overview::Overview,
};

/// With so many rows below the queues, the graphs of the cluster take some of them.
const GRAPHS_FROM_ROWS: usize = 26;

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

/// The rows that no pane has yet.
struct Spare(usize);

impl Spare {
    fn grow(&mut self, height: &mut usize, wanted: usize) {
        let more = wanted.saturating_sub(*height).min(self.0);
        // A border and column heads alone are of no use.
        if *height + more >= wanted.min(3) {
            *height += more;
            self.0 -= more;
        }
    }
}

pub(super) fn draw(model: &Model, overview: &Overview, findings: &[Finding], mut canvas: Canvas<'_>) {
    // Problems take the rows of the timeline, unless the past is shown.
    let is_crowded = !findings.is_empty() && model.playback.is_none() && canvas.area.height < HEIGHT_LARGE;
    let timeline = if is_crowded { 0 } else { timeline_height(model, canvas.area.height) };
    let [area, last] = rows(canvas.area, [FILL, Length(timeline)]);
    timeline::draw(model, canvas.part(last));
    let queues = model.shown().busiest_queues();
    let heights = heights(model, overview, findings, queues.len(), area);

    let mut top = area.y;
    let mut stack = |height: usize, draw: &dyn Fn(Canvas<'_>)| {
        if height == 0 {
            return;
        }
        let mut part =
            canvas.part(Rect { y: top, height: height as u16 + 1, ..area }).with_frames(Tone::Dim, Tone::Title);
        draw(part.below(0));
        if top > area.y {
            part.join_to_frame_above();
        }
        top += height as u16;
    };
    stack(heights.problems, &|canvas| problems::draw(model, findings, canvas));
    stack(heights.groups, &|canvas| pane(Pane::Groups, model, overview, canvas));
    stack(heights.nodes, &|canvas| pane(Pane::Nodes, model, overview, canvas));
    stack(heights.logs, &|canvas| pane(Pane::Logs, model, overview, canvas));
    stack(heights.queues, &|canvas| queues::draw(model, &queues, findings, canvas));
    if area.width < WIDTH_WIDE {
        stack(heights.lower, &|canvas| lower_panes(model, overview, canvas));
    } else {
        let mut rest = canvas.part(Rect { y: top + 1, height: heights.lower as u16, ..area });
        let has_graphs = heights.lower >= GRAPHS_FROM_ROWS && !model.shown().figures.is_empty();
        let graphs = if has_graphs { depth::draw(model, rest.below(0)) } else { 0 };
        lower_panes(model, overview, rest.below(graphs));
    }
}

fn heights(model: &Model, overview: &Overview, findings: &[Finding], queues: usize, area: Rect) -> Heights {
    let world = model.shown();
    let all = usize::from(area.height);
    let is_wide = area.width >= WIDTH_WIDE;
    let replicas = world.nodes.iter().filter(|node| world.has_replica(node)).count();
    let problems = problems::height(findings, area.width.into()).min(all / 2);
    let groups = usize::from(groups::height(model, overview, area.height)).saturating_sub(1);
    let nodes = (world.nodes.len() + 2).min(all * 2 / 5);
    let logs = (replicas + 1).min(all / 3);
    let queues = if queues == 0 { 0 } else { queues + 2 };
    let links = (world.nodes.len() + 3).min(all / 2);

    let mut heights = Heights::default();
    let mut spare = Spare(all.saturating_sub(1));
    spare.grow(&mut heights.problems, problems.min(2));
    spare.grow(&mut heights.nodes, nodes.min(5));
    match model.focus {
        Pane::Nodes => {}
        Pane::Groups => spare.grow(&mut heights.groups, groups),
        Pane::Logs => spare.grow(&mut heights.logs, logs),
        Pane::Links => spare.grow(&mut heights.lower, links),
        Pane::Events => spare.grow(&mut heights.lower, all / 4),
    }
    spare.grow(&mut heights.problems, problems.min(6));
    spare.grow(&mut heights.lower, if is_wide { 4 } else { 2 });
    spare.grow(&mut heights.groups, groups.min(5));
    spare.grow(&mut heights.nodes, nodes.min(replicas + 2));
    if !log_entries::agree(world, overview) {
        spare.grow(&mut heights.logs, logs);
    }
    if is_wide && !overview.sides.is_empty() {
        spare.grow(&mut heights.lower, links);
    }
    spare.grow(&mut heights.queues, queues.min(4));
    spare.grow(&mut heights.logs, 2);
    spare.grow(&mut heights.problems, problems);
    spare.grow(&mut heights.groups, groups);
    spare.grow(&mut heights.nodes, nodes);
    spare.grow(&mut heights.queues, queues.min(6));
    spare.grow(&mut heights.lower, if is_wide { links } else { 4 });
    spare.grow(&mut heights.queues, queues.min(10));
    if heights.logs + spare.0 >= logs {
        spare.grow(&mut heights.logs, logs + usize::from(is_wide));
    }
    spare.grow(&mut heights.lower, all / 3);
    spare.grow(&mut heights.queues, queues);
    heights.lower += spare.0;
    heights
}
