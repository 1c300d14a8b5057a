//! Lays out the cluster view for demonstrations. From top to bottom, it has a large picture of the cluster, the nodes'
//! Raft logs, and the events if they fit.
//!
//! The layout depends only on the size of the screen and of the cluster, so faults do not move the panes. Only the client,
//! a job and the repair of a log need rows of their own.

use ratatui::layout::Rect;

use super::{
    logs,
    panes::{Panes, SpareRows},
    picture::{CLIENT_ROWS, CLIENT_ROWS_TALL, JOB_ROWS, JOB_ROWS_TALL, Picture},
    widgets::canvas::Canvas,
};
use crate::model::view::Pane;

/// The picture's height, including its upper border and caption, for four card sizes: small cards, three-row cards in
/// three tiers, large cards, and the largest cards.
const PICTURE_ROWS: [usize; 4] = [9, 13, 22, 34];

/// With fewer rows, a lesson about the logs has only those.
const CARDS_ABOVE_LOGS_ROWS_MIN: usize = 22;

const EVENT_ROWS: usize = 9;

pub(super) fn draw(panes: Panes<'_>, mut canvas: Canvas<'_>) {
    let Panes { model, overview, .. } = panes;
    let world = model.shown();
    if model.focus == Pane::Groups && model.lesson.is_some() {
        return panes.draw(Pane::Groups, canvas);
    }
    if model.is_lesson_about_logs() && canvas.height() < CARDS_ABOVE_LOGS_ROWS_MIN {
        return panes.draw(Pane::Logs, canvas);
    }
    let replicas = world.nodes.iter().filter(|node| world.has_replica(node) && !world.has_left(node)).count();
    // The rows that the logs pane needs besides the logs: its upper border, and perhaps a line that tracks a job.
    let around_logs = 1 + usize::from(panes.has_job_line());
    let [small, tall] = match (model.followed_job(), model.has_client()) {
        (Some(_), _) => [JOB_ROWS, JOB_ROWS_TALL],
        (None, true) => [CLIENT_ROWS, CLIENT_ROWS_TALL],
        (None, false) => [0; 2],
    };
    let picture_rows: [usize; 4] = std::array::from_fn(|size| PICTURE_ROWS[size] + [small, small, tall, tall][size]);
    let repair_rows = if world.repair().is_some_and(|repair| !repair.is_snapshot()) { logs::repair::ROWS } else { 0 };
    // Hand out rows in order of priority. `grow` takes what is available, and `grow_fully` takes all or nothing.
    let [mut picture, mut logs, mut events] = [0; 3];
    let mut spare = SpareRows(canvas.height().saturating_sub(1));
    // A lesson's long question may take a row from the logs, most of which are identical anyway.
    let log_rows_min = if model.lesson.is_some() && replicas > 3 { 2 } else { 3 };
    spare.grow(&mut logs, around_logs + replicas.min(log_rows_min));
    spare.grow(&mut picture, picture_rows[0]);
    if replicas > 5 || model.has_client() {
        spare.grow(&mut picture, picture_rows[1]);
    }
    // Space between the picture's nodes matters more than a row for every log, since identical logs can share a row.
    spare.grow(&mut picture, picture_rows[0] + 2);
    spare.grow_fully(&mut logs, around_logs + replicas);
    spare.grow(&mut logs, around_logs + replicas.min(4));
    spare.grow(&mut picture, picture_rows[1]);
    spare.grow_fully(&mut logs, around_logs + replicas + 1);
    spare.grow_fully(&mut logs, around_logs + replicas + 1 + repair_rows);
    // If the cluster is too large for the picture, the nodes table replaces it and needs no more rows.
    if Picture::new(model, overview, canvas.area).is_none() {
        spare.grow_fully(&mut events, EVENT_ROWS);
    }
    spare.grow(&mut picture, picture_rows[2]);
    spare.grow_fully(&mut logs, around_logs + logs::spaced_rows(replicas) + repair_rows.saturating_sub(2));
    spare.grow(&mut picture, picture_rows[3]);
    spare.grow_fully(&mut events, EVENT_ROWS);
    picture += spare.0;

    // A pane without its own area borrows another pane's while it has the focus.
    let upper = if model.focus == Pane::Groups { model.focus } else { Pane::Nodes };
    let middle = if model.focus == Pane::Events && events == 0 { model.focus } else { Pane::Logs };
    let mut top = canvas.area.y;
    for (pane, rows) in [(upper, picture), (middle, logs), (Pane::Events, events)] {
        if rows == 0 {
            continue;
        }
        // The lower border of a pane is the upper one of the next.
        let area = Rect { y: top, height: rows as u16 + 1, ..canvas.area };
        panes.draw(pane, canvas.region(area));
        if top > canvas.area.y {
            canvas.region(area).join_to_frame_above();
        }
        top += rows as u16;
    }
}
