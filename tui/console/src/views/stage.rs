//! The cluster view for a demonstration: the picture, the logs below it, and the events if there is room.
//!
//! The places of the panes follow from the size of the screen and of the cluster, and never from what happens.

use ratatui::layout::{Constraint::Length, Layout};

use super::{
    FILL, WIDTH_LARGE,
    canvas::Canvas,
    election,
    panes::{Panes, Spare, Stack},
    rows,
};
use crate::{model::view::Pane, style::theme::Tone};

/// The rows of the picture, with its border and its sentence: the fewest for small cards, for framed ones, and for ease.
const PICTURE_ROWS: [usize; 3] = [9, 12, 19];

/// The fewest rows in which five nodes have frames.
const FRAMED_FIVE_ROWS: usize = 11;

const EVENT_ROWS_MIN: usize = 5;
const EVENT_ROWS: usize = 9;

pub(super) fn draw(panes: Panes<'_>, mut canvas: Canvas<'_>) {
    if canvas.area.width < WIDTH_LARGE {
        return draw_stack(panes, true, canvas);
    }
    let [left, right] = Layout::horizontal([FILL, Length(canvas.area.width * 3 / 8)]).areas(canvas.area);
    let [upper, lower] = rows(right, [FILL, FILL]);
    draw_stack(panes, false, canvas.part(left));
    election::draw(panes.model, panes.overview, canvas.part(upper).with_frames(Tone::Dim, Tone::Title));
    panes.draw(Pane::Events, canvas.part(lower));
}

fn draw_stack(panes: Panes<'_>, with_events: bool, canvas: Canvas<'_>) {
    let world = panes.model.shown();
    let replicas = world.nodes.iter().filter(|node| world.has_replica(node) && !world.gone(node)).count();
    let around_logs = 1 + usize::from(panes.has_job_line());
    if panes.model.focus == Pane::Groups && panes.model.lesson.is_some() {
        return panes.draw(Pane::Groups, canvas);
    }
    let [mut picture, mut logs, mut events] = [0; 3];
    let mut spare = Spare(canvas.height().saturating_sub(1));
    // A long question of a lesson takes its row from the logs, which are mostly equal.
    let log_rows_min = if panes.model.lesson.is_some() && replicas > 3 { 2 } else { 3 };
    spare.grow(&mut logs, around_logs + replicas.min(log_rows_min));
    spare.grow(&mut picture, PICTURE_ROWS[0]);
    if replicas > 5 {
        spare.grow(&mut picture, PICTURE_ROWS[1]);
    }
    // Equal logs can share a row, so frames around the nodes come first.
    spare.grow_fully(&mut picture, FRAMED_FIVE_ROWS);
    spare.grow_fully(&mut logs, around_logs + replicas);
    spare.grow(&mut logs, around_logs + replicas.min(4));
    spare.grow(&mut picture, PICTURE_ROWS[1] + 1);
    if with_events {
        spare.grow_fully(&mut events, EVENT_ROWS_MIN);
    }
    spare.grow_fully(&mut logs, around_logs + replicas + 1);
    spare.grow(&mut picture, PICTURE_ROWS[2]);
    if events > 0 {
        spare.grow(&mut events, EVENT_ROWS);
    }
    picture += spare.0;

    // A pane without a place of its own takes another one while it has the focus.
    let focus = panes.model.focus;
    let upper = if focus == Pane::Groups { focus } else { Pane::Nodes };
    let middle = if focus == Pane::Events && with_events && events == 0 { focus } else { Pane::Logs };
    let mut stack = Stack::new(canvas);
    for (pane, height) in [(upper, picture), (middle, logs), (Pane::Events, events)] {
        stack.push(height, |canvas| panes.draw(pane, canvas));
    }
}
