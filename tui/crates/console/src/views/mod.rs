//! Draws the screen, as a pure function of the model.
//!
//! Information must always be in the text; colour only reinforces it. Each view has its own file and must cope with
//! whatever [`Canvas`] it is given, however small.
//!
//! The views share these terms:
//! - The *world* is the console's knowledge of the cluster at one moment. `model.shown()` is the world on screen.
//! - The *picture* is the drawing of the nodes and the messages between them.
//! - The cluster view has two layouts: the *overview*, a dashboard, and the *picture layout*, with a large picture.
//! - A *tone* is the meaning of a text, such as a warning. The theme turns it into a colour.

mod bars;
mod chart;
mod details;
mod dialogs;
mod election;
mod events;
mod history;
mod jobs;
mod lesson;
mod links;
mod list;
mod log_file;
pub(crate) mod logs;
mod main_keys;
mod node_state;
mod overview;
mod page;
mod panes;
mod picture;
mod picture_layout;
mod timeline;
mod votes;
mod widgets;

use raftdeck_cluster::world::{node::Node, overview::Overview};
use raftdeck_text::tone::Tone;
use ratatui::{
    Frame,
    buffer::Buffer,
    layout::{
        Constraint::{self, Length},
        Layout, Margin, Rect,
    },
};

use self::{
    bars::{footer, header, tabs, tally, verdict},
    dialogs::{confirm, form, help, leaving, palette},
    panes::Panes,
    widgets::canvas::Canvas,
};
use crate::model::{COLUMNS_MIN, Dialog, Drawn, Model, ROWS_MIN, is_too_small, view::View};

/// A commit or disk write that takes longer than this counts as slow. The heartbeat interval is shorter than this.
const SLOW_US: u64 = 100_000;

pub(crate) fn draw(model: &Model, frame: &mut Frame<'_>) -> Drawn {
    render(model, frame.area(), frame.buffer_mut())
}

pub(crate) fn render(model: &Model, area: Rect, buf: &mut Buffer) -> Drawn {
    let mut drawn = Drawn::default();
    draw_screen(model, Canvas::new(&model.skin, area, buf, &mut drawn));
    model.skin.finish(buf);
    drawn
}

fn draw_screen(model: &Model, mut canvas: Canvas<'_>) {
    let overview = model.shown().overview();
    let area = canvas.area;
    if is_too_small(area.width, area.height) {
        draw_too_small(model, &overview, canvas);
        return;
    }
    let [top, tabs, body, bar, bottom] =
        split_rows(area, [Length(1), Length(tabs::height(model)), FILL, Length(1), Length(1)]);
    tabs::draw(model, canvas.region(tabs));
    tabs::draw_bar(model, canvas.region(bar));
    let findings = if model.is_teaching() { None } else { Some(model.findings()) };
    header::draw(model, &overview, findings.as_deref(), canvas.region(top));
    let with_tabs = tabs.union(body);
    let [view, lesson] = split_rows(body, [FILL, Length(lesson::height(model, body.width))]);
    // The view shares its lower border with the lesson pane.
    let panes = Rect { height: (view.height + 1).min(body.height), ..view };
    let cluster = Panes { model, overview: &overview, findings: findings.as_deref() };
    match model.view {
        View::Cluster if model.zoom => cluster.draw(model.focus, canvas.region(panes)),
        View::Cluster if model.is_picture_layout() => picture_layout::draw(cluster, canvas.region(panes)),
        View::Cluster => overview::draw(cluster, canvas.region(panes)),
        view => draw_other_view(view, model, &overview, canvas.region(panes)),
    }
    lesson::draw(model, canvas.region(lesson));
    // During playback, the time axis is on the panes' lower border, so that pausing does not move the panes. The
    // overview and History have their own.
    let has_time_axis =
        model.playback.is_some() && model.lesson.is_none() && !model.is_overview() && model.view != View::History;
    // The overview's graph has the demo's job counts (the tally) in its title. Elsewhere they are in the lower border.
    if let Some(tally) = model.tally.as_ref().filter(|_| !canvas.drawn.has_graph && !has_time_axis) {
        let mut line = tally::line(model, tally, usize::from(area.width) - 6);
        line.spans.insert(0, " ".into());
        line.push_span(" ");
        canvas.region(body).overlay_right(2, usize::from(body.height) - 1, line);
    }
    if has_time_axis {
        timeline::draw_position(model, canvas.region(Rect { y: body.bottom() - 1, ..bar }.inner(Margin::new(1, 0))));
    }
    if let Some(flight) = model.opened_flight() {
        picture::message::draw_details(model, &flight, canvas.region(body));
    }
    let body = tabs.union(panes);
    footer::keys(model, canvas.region(bottom));
    match &model.dialog {
        Some(Dialog::Palette(palette)) if palette.help => help::draw(model, palette, canvas.region(with_tabs)),
        Some(Dialog::Palette(palette)) => palette::draw(model, palette, canvas.region(body)),
        Some(Dialog::Confirm(confirm)) => confirm::draw(model, confirm, canvas.region(body)),
        Some(Dialog::Form(form)) => form::draw(model, form, canvas.region(with_tabs)),
        Some(Dialog::Leaving(_)) => leaving::draw(model, canvas.region(body)),
        Some(Dialog::Filter(_)) | None => {}
    }
    footer::toast(model, canvas.region(panes.union(bar)));
}

const FILL: Constraint = Constraint::Fill(1);

/// Splits an area vertically into areas of the given heights.
fn split_rows<const N: usize>(area: Rect, heights: [Constraint; N]) -> [Rect; N] {
    Layout::vertical(heights).areas(area)
}

/// Prefixes a pane's title with the selected Raft group, if the cluster has several groups.
fn in_group(model: &Model, title: &str) -> String {
    if model.shown().has_groups() { format!("{}: {title}", model.shown().group()) } else { title.to_owned() }
}

/// Returns true if the current page of a lesson highlights this node.
fn is_highlighted(model: &Model, node: &Node) -> bool {
    model.lesson.as_ref().is_some_and(|lesson| lesson.highlights(node.id))
}

/// Draws the fallback for a terminal that is too small: the required size, the verdict and the leader.
fn draw_too_small(model: &Model, overview: &Overview, mut canvas: Canvas<'_>) {
    let world = model.shown();
    let findings = if model.is_teaching() { Vec::new() } else { model.findings() };
    let (tone, verdict) = verdict::verdict(model, overview, &findings);
    let leader = overview.leader.and_then(|slot| world.node(slot));
    let leader = leader.map_or_else(|| "no leader in".to_owned(), |node| format!("{} leads", node.name));
    let width = canvas.width();
    let height = canvas.height();
    canvas.text(0, Tone::Warn, &format!("too small: {COLUMNS_MIN}x{ROWS_MIN} needed, now {width}x{height}"));
    canvas.text(1, tone, &format!("{verdict}, {leader} term {}", overview.term.0));
    canvas.text(
        2,
        Tone::Dim,
        if matches!(model.dialog, Some(Dialog::Leaving(_))) { "quits when its commands end" } else { "q quit" },
    );
}

fn draw_other_view(view: View, model: &Model, overview: &Overview, canvas: Canvas<'_>) {
    match view {
        View::History => history::draw(model, overview, canvas),
        View::Election => election::draw(model, overview, canvas),
        View::Jobs | View::Queues | View::Faults | View::Flow | View::Keys | View::Admin | View::Problems => {
            list::draw(model, canvas);
        }
        View::Page => page::draw(model, canvas),
        View::Log => log_file::draw(model, canvas),
        View::Cluster => {}
    }
}
