//! The drawing: a function of the model, and of nothing else.
//!
//! The text of a cell carries the fact; its colour only repeats it. Each view is a file that draws on the [`Canvas`] that it is
//! given, however small that is.

mod canvas;
mod chart;
mod commit;
mod confirm;
mod dashboard;
mod depth;
mod details;
mod election;
mod events;
mod faults;
mod footer;
mod form;
mod groups;
mod header;
mod leaving;
mod lesson;
mod links;
mod list;
mod log_columns;
mod log_entries;
mod log_file;
mod messages;
mod node_state;
mod nodes;
mod page;
mod palette;
mod panes;
mod picture;
mod placement;
mod problems;
mod queues;
mod stage;
mod timeline;
mod votes;

use ratatui::{
    Frame,
    buffer::Buffer,
    layout::{
        Constraint::{self, Length},
        Layout, Rect,
    },
};

use self::{canvas::Canvas, panes::Panes};
use crate::{
    model::{COLUMNS_MIN, Dialog, Drawn, Model, ROWS_MIN, Source, is_too_small, view::View},
    style::theme::Tone,
    world::{node::Node, overview::Overview},
};

/// The width from which the picture and the events are side by side.
const WIDTH_WIDE: u16 = 110;

/// The width from which the election is between them.
const WIDTH_LARGE: u16 = 170;

/// A commit or a write of a disk that takes longer is slow. Nodes send heartbeats more often.
const SLOW_US: u64 = 100_000;

/// The height from which the timeline is always shown.
const HEIGHT_TIMELINE: u16 = 36;

/// The height from which the timeline shows latencies, and there are more panes.
const HEIGHT_LARGE: u16 = 50;

pub(crate) fn draw(model: &Model, frame: &mut Frame<'_>) -> Drawn {
    render(model, frame.area(), frame.buffer_mut())
}

pub(crate) fn render(model: &Model, area: Rect, buf: &mut Buffer) -> Drawn {
    let mut drawn = Drawn::default();
    screen(model, Canvas::new(&model.skin, area, buf, &mut drawn));
    drawn
}

fn screen(model: &Model, mut canvas: Canvas<'_>) {
    let overview = model.shown().overview();
    let area = canvas.area;
    if is_too_small(area.width, area.height) {
        essentials(model, &overview, canvas);
        return;
    }
    let [top, body, tabs, bottom] = rows(area, [Length(header::height(model, area)), FILL, Length(1), Length(1)]);
    // Lessons and simulations are about Raft itself, and their faults are intended.
    let is_teaching = model.lesson.is_some() || matches!(model.source, Source::Simulation(_));
    let findings = (!is_teaching).then(|| model.shown().problems());
    header::draw(model, &overview, findings.as_deref(), canvas.part(top));
    let [view, lesson] = rows(body, [FILL, Length(lesson::height(model, body.width))]);
    // The upper border of a lesson is the lower one of the view.
    let view = Rect { height: (view.height + 1).min(body.height), ..view };
    let [panes, timeline] = rows(view, [FILL, Length(timeline_height(model, view.height))]);
    timeline::draw(model, canvas.part(timeline));
    let cluster = Panes { model, overview: &overview, findings: findings.as_deref() };
    match model.view {
        View::Cluster if model.zoom => cluster.draw(model.focus, canvas.part(panes)),
        View::Cluster if model.is_stage() => stage::draw(cluster, canvas.part(panes)),
        View::Cluster => dashboard::draw(cluster, canvas.part(panes)),
        view => single(view, model, &overview, canvas.part(panes)),
    }
    lesson::draw(model, canvas.part(lesson));
    // A pause must not move the panes, so a small screen has its timeline in place of the lower border and the tabs.
    if model.playback.is_some() && timeline.is_empty() && model.lesson.is_none() && !model.zoom {
        let mut bare = canvas.part(Rect { y: tabs.y - 1, height: 2, ..tabs });
        bare.clear();
        timeline::draw(model, bare);
    } else {
        footer::tabs(model, canvas.part(tabs));
    }
    if let Some(flight) = model.opened_flight() {
        picture::message::draw_details(model, &flight, canvas.part(body));
    }
    let body = view;
    footer::keys(model, canvas.part(bottom));
    match &model.dialog {
        Some(Dialog::Palette(palette)) => palette::draw(model, palette, canvas.part(body)),
        Some(Dialog::Confirm(confirm)) => confirm::draw(model, confirm, canvas.part(body)),
        Some(Dialog::Form(form)) => form::draw(model, form, canvas.part(body)),
        Some(Dialog::Leaving(_)) => leaving::draw(model, canvas.part(body)),
        Some(Dialog::Filter(_)) | None => {}
    }
    // A message covers the lower edge of the panes, where there is nothing to read.
    footer::toast(model, canvas.part(panes));
}

/// Returns the height of the timeline below the cluster view.
fn timeline_height(model: &Model, height: u16) -> u16 {
    match height {
        _ if model.view != View::Cluster || model.zoom => 0,
        HEIGHT_LARGE.. => 6,
        HEIGHT_TIMELINE.. => 2,
        _ => 0,
    }
}

const FILL: Constraint = Constraint::Fill(1);

/// Cuts an area into rows.
fn rows<const N: usize>(area: Rect, heights: [Constraint; N]) -> [Rect; N] {
    Layout::vertical(heights).areas(area)
}

/// Adds the selected group to the title of a pane, if there are several.
fn in_group(model: &Model, title: &str) -> String {
    if model.shown().has_groups() { format!("{}: {title}", model.shown().group()) } else { title.to_owned() }
}

/// Whether the page of a lesson points at a node.
fn is_lit(model: &Model, node: &Node) -> bool {
    model.lesson.as_ref().is_some_and(|lesson| lesson.lights(node.id))
}

/// Draws the two facts that matter, and how much room is missing.
fn essentials(model: &Model, overview: &Overview, mut canvas: Canvas<'_>) {
    let all = overview.groups.iter().all(|group| group.network.has_quorum());
    let good = if overview.network.has_spare_vote() { Tone::Good } else { Tone::Warn };
    let (quorum, tone) = if !all || !overview.network.has_quorum() {
        ("quorum LOST", Tone::Bad)
    } else if overview.is_stalled || overview.groups.iter().any(|group| group.stalled_ms.is_some()) {
        ("NO COMMITS", Tone::Bad)
    } else if overview.leader.and_then(|slot| model.shown().node(slot)).is_some_and(|node| !node.live()) {
        ("UNREACHABLE", Tone::Bad)
    } else {
        ("quorum OK", good)
    };
    let world = model.shown();
    let leader = overview.leader.and_then(|slot| world.node(slot)).map_or("no leader", |n| &n.name);
    let (width, height) = (canvas.width(), canvas.height());
    canvas.text(0, Tone::Warn, &format!("too small: {COLUMNS_MIN}x{ROWS_MIN} needed, now {width}x{height}"));
    canvas.text(1, tone, &format!("{leader} {} {quorum} {}/{} live", overview.term, world.live(), world.members()));
    canvas.text(
        2,
        Tone::Dim,
        if matches!(model.dialog, Some(Dialog::Leaving(_))) { "quits when its commands end" } else { "q quit" },
    );
}

/// Draws any view but that of the cluster.
fn single(view: View, model: &Model, overview: &Overview, canvas: Canvas<'_>) {
    match view {
        View::Messages => messages::draw(model, overview, canvas),
        View::Election => election::draw(model, overview, canvas),
        View::Jobs | View::Queues | View::Faults | View::Flow | View::Keys | View::Admin | View::Problems => {
            list::draw(model, canvas);
        }
        View::Page => page::draw(model, canvas),
        View::Log => log_file::draw(model, canvas),
        View::Placement => placement::draw(model, canvas),
        View::Cluster => {}
    }
}
