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
mod election;
mod events;
mod faults;
mod footer;
mod form;
mod groups;
mod header;
mod lesson;
mod links;
mod list;
mod log_columns;
mod log_entries;
mod log_file;
mod messages;
mod nodes;
mod page;
mod palette;
mod placement;
mod problems;
mod queues;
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

use self::canvas::Canvas;
use crate::{
    model::{
        COLUMNS_MIN, Dialog, Drawn, Hit, Model, ROWS_MIN, Source, is_too_small,
        view::{Pane, View},
    },
    style::theme::Tone,
    world::{node::Node, overview::Overview},
};

/// The width from which links and events are side by side.
const WIDTH_WIDE: u16 = 110;

/// The width from which the election is between them.
const WIDTH_LARGE: u16 = 170;

/// A commit or a write of a disk that takes longer is slow. Nodes send heartbeats more often.
const SLOW_US: u64 = 100_000;

/// The height from which the timeline is always shown.
const HEIGHT_TIMELINE: u16 = 36;

/// The height from which the timeline shows latencies, and there are more panes.
const HEIGHT_LARGE: u16 = 50;

/// The height from which a lesson leaves the layout as it is.
const HEIGHT_LESSON: u16 = 20;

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
    let body = lesson::draw(model, canvas.part(body));
    match (model.view, &findings) {
        (View::Cluster, Some(findings)) if !model.zoom => {
            dashboard::draw(model, &overview, findings, canvas.part(body));
        }
        (View::Cluster, _) => cluster(model, &overview, canvas.part(body)),
        (view, _) => single(view, model, &overview, canvas.part(body)),
    }
    footer::tabs(model, canvas.part(tabs));
    footer::keys(model, canvas.part(bottom));
    match &model.dialog {
        Some(Dialog::Palette(palette)) => palette::draw(model, palette, canvas.part(body)),
        Some(Dialog::Confirm(confirm)) => confirm::draw(model, confirm, canvas.part(body)),
        Some(Dialog::Form(form)) => form::draw(model, form, canvas.part(body)),
        Some(Dialog::Filter(_)) | None => {}
    }
    // A message covers the lower edge of the panes, where there is nothing to read.
    let timeline = if timeline_height(model, body.height) == TIMELINE_BARE { TIMELINE_BARE } else { 0 };
    footer::toast(model, canvas.part(Rect { y: body.y, height: body.height - timeline, ..body }));
}

/// The height of a timeline without a frame.
const TIMELINE_BARE: u16 = 2;

/// Returns the height of the timeline below a view. It is always shown while the past is.
fn timeline_height(model: &Model, height: u16) -> u16 {
    let is_cluster = model.view == View::Cluster && !model.zoom;
    match height {
        _ if is_cluster && is_low(model, height) => 0,
        HEIGHT_LARGE.. if is_cluster => 6,
        HEIGHT_TIMELINE.. if is_cluster => 5,
        _ if model.playback.is_some() && !model.zoom => TIMELINE_BARE,
        _ => 0,
    }
}

/// Whether a lesson leaves little room for the cluster view. It points at nodes, so all of them have to be there.
fn is_low(model: &Model, height: u16) -> bool {
    model.lesson.is_some() && height < HEIGHT_LESSON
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
    let (quorum, tone) =
        if all && overview.network.has_quorum() { ("quorum OK", good) } else { ("quorum LOST", Tone::Bad) };
    let world = model.shown();
    let leader = overview.leader.and_then(|slot| world.node(slot)).map_or("no leader", |n| &n.name);
    let (width, height) = (canvas.width(), canvas.height());
    canvas.text(0, Tone::Warn, &format!("too small: {COLUMNS_MIN}x{ROWS_MIN} needed, now {width}x{height}"));
    canvas.text(1, tone, &format!("{leader} {} {quorum} {}/{} live", overview.term, world.live(), world.members()));
    canvas.text(2, Tone::Dim, "q quit");
}

/// Draws the cluster view of a lesson or a simulation, or one enlarged pane.
fn cluster(model: &Model, overview: &Overview, mut canvas: Canvas<'_>) {
    let area = canvas.area;
    if model.zoom || (model.focus == Pane::Groups && is_low(model, area.height)) {
        pane(model.focus, model, overview, canvas);
        return;
    }
    let timeline = timeline_height(model, area.height);
    let groups = if is_low(model, area.height) { 0 } else { groups::height(model, overview, area.height - timeline) };
    let height = area.height - timeline - groups;
    let count = u16::try_from(model.shown().nodes.len()).unwrap_or(u16::MAX / 2);
    let nodes = (count + 3).min(area.height * if is_low(model, area.height) { 3 } else { 2 } / 5).max(5).min(height);
    // Below the groups, the replicas of the selected one come first.
    let replicas = model.shown().nodes.iter().filter(|node| model.shown().has_replica(node)).count() as u16;
    let nodes = if groups > 0 { nodes.min((height * 2 / 5).max(6)) } else { nodes };
    // The links that a lesson points at need a row for each node.
    let hides_links = is_low(model, area.height) && model.focus == Pane::Links && height - nodes < count + 3;
    if hides_links {
        return pane(Pane::Links, model, overview, canvas);
    }
    let rest = height - nodes;
    let ruler = u16::from(height >= 26);
    let logs = (replicas + 2 + ruler).min(rest / 2 + 1);
    // If there is not enough room for both, only the focused one is shown.
    let logs = match (rest >= logs + 5, model.focus) {
        (true, _) => logs,
        (false, Pane::Logs) => rest,
        (false, Pane::Nodes | Pane::Links | Pane::Events | Pane::Groups) => 0,
    };
    let [first, top, middle, lower, last] =
        rows(area, [Length(groups), Length(nodes), Length(logs), FILL, Length(timeline)]);
    if groups > 0 {
        pane(Pane::Groups, model, overview, canvas.part(first));
    }
    pane(Pane::Nodes, model, overview, canvas.part(top));
    pane(Pane::Logs, model, overview, canvas.part(middle));
    timeline::draw(model, canvas.part(last));
    lower_panes(model, overview, canvas.part(lower));
}

/// Draws the events: alone on a narrow screen, beside the links on a wide one, and with the election between them on a large one. If there
/// are many rows, the costs of faults and the last commit are shown as well.
fn lower_panes(model: &Model, overview: &Overview, mut canvas: Canvas<'_>) {
    let area = canvas.area;
    let count = u16::try_from(model.shown().nodes.len()).unwrap_or(u16::MAX / 4);
    if area.width < WIDTH_WIDE {
        let which = if model.focus == Pane::Links { Pane::Links } else { Pane::Events };
        pane(which, model, overview, canvas);
        return;
    }
    let links = links::width(model).min(area.width / 2);
    let votes = if area.width >= WIDTH_LARGE { (area.width - links) * 2 / 5 } else { 0 };
    let [left, middle, right] = Layout::horizontal([Length(links), Length(votes), FILL]).areas(area);
    pane(Pane::Events, model, overview, canvas.part(right));
    if votes == 0 {
        return pane(Pane::Links, model, overview, canvas.part(left));
    }
    // The last commit takes a row for each node, one for the acknowledgements and one for the commit.
    let (links, commit) = match area.height >= 2 * count + 20 {
        true => (Length(count + 5), count + 5),
        false => (FILL, 0),
    };
    let [left, faults] = rows(left, [links, if commit > 0 { FILL } else { Length(0) }]);
    let [middle, last] = rows(middle, [FILL, Length(commit)]);
    pane(Pane::Links, model, overview, canvas.part(left));
    election::draw(model, overview, canvas.part(middle));
    if commit > 0 {
        faults::brief(model, canvas.part(faults).with_frames(Tone::Dim, Tone::Title));
        commit::draw(model, overview, canvas.part(last).with_frames(Tone::Dim, Tone::Title));
    }
}

/// Draws any other view. While the past is shown, the timeline is below it.
fn single(view: View, model: &Model, overview: &Overview, mut canvas: Canvas<'_>) {
    let [upper, lower] = rows(canvas.area, [FILL, Length(timeline_height(model, canvas.area.height))]);
    timeline::draw(model, canvas.part(lower));
    let canvas = canvas.part(upper);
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

fn pane(which: Pane, model: &Model, overview: &Overview, canvas: Canvas<'_>) {
    let (frame, title) = if model.focus == which { (Tone::Focus, Tone::Focus) } else { (Tone::Dim, Tone::Title) };
    let canvas = canvas.with_frames(frame, title);
    canvas.drawn.hits.push((canvas.area, Hit::Pane(which)));
    let has_election = canvas.screen_width() >= WIDTH_LARGE && !model.zoom;
    match which {
        Pane::Nodes => nodes::draw(model, overview, canvas),
        Pane::Logs => log_entries::draw(model, overview, canvas),
        Pane::Links => links::draw(model, overview, !has_election, canvas),
        Pane::Groups => groups::draw(model, overview, canvas),
        Pane::Events => events::draw(model, canvas),
    }
}
