//! Lays out History: the timeline, the episodes below it, and the details of the selected episode.

mod details;
mod episodes;
mod labels;
mod lanes;
mod timeline;

use raftdeck_cluster::world::{node::Node, overview::Overview};
use raftdeck_text::tone::Tone;
use ratatui::layout::Rect;

use self::{details::Details, timeline::Heights};
use super::{
    in_group,
    widgets::canvas::{Canvas, Line},
};
use crate::model::{
    Hit, Model, Source,
    history::{HistoryView, RANGES},
};

/// The rows of the upper and the lower border, and of the titles of the episodes and the details.
const FRAME_ROWS: usize = 4;

/// Minimum width for listing all ranges.
const WIDTH_WITH_RANGES: usize = 100;

/// The rows of each part, without its title.
#[derive(Default)]
struct Rows {
    timeline: Heights,
    episodes: usize,
    details: usize,
}

impl Rows {
    /// Hands out the rows in rounds, so that each part gets its minimum before any gets more. The result does not
    /// depend on the selected episode, so nothing moves with the cursor.
    fn new(total: usize, nodes: usize) -> Rows {
        let mut rows = Rows::default();
        let mut spare = total.saturating_sub(FRAME_ROWS + rows.timeline.total());
        let mut grow = |height: &mut usize, wanted: usize| {
            let more = wanted.saturating_sub(*height).min(spare);
            *height += more;
            spare -= more;
        };
        grow(&mut rows.episodes, 2);
        grow(&mut rows.timeline.lanes, nodes.min(9));
        grow(&mut rows.details, 2);
        grow(&mut rows.timeline.graph, 1);
        grow(&mut rows.episodes, 4);
        grow(&mut rows.timeline.graph, 2);
        grow(&mut rows.episodes, 5);
        grow(&mut rows.details, 4);
        grow(&mut rows.timeline.lanes, nodes);
        grow(&mut rows.episodes, 7);
        grow(&mut rows.timeline.graph, 4);
        grow(&mut rows.details, 5);
        let left = total.saturating_sub(FRAME_ROWS + rows.timeline.total() + rows.episodes + rows.details);
        rows.timeline.is_spaced = left >= rows.timeline.lanes + 3;
        rows.episodes = total.saturating_sub(FRAME_ROWS + rows.timeline.total() + rows.details);
        rows
    }
}

pub(super) fn draw(model: &Model, overview: &Overview, mut canvas: Canvas<'_>) {
    let view = model.history_view();
    let rows = Rows::new(canvas.height(), model.live.members());
    let has_ranges = canvas.width() >= WIDTH_WITH_RANGES;
    let is_present = view.window.end > model.live.now.unix_ms;
    let range = format!("{}{}", if is_present { "last " } else { "" }, RANGES[view.zoom].1);
    let inside = canvas.frame(&in_group(model, "History"), Tone::Dim, if has_ranges { "" } else { &range }).area;
    if has_ranges {
        draw_ranges(model, &view, canvas.row(0));
    }
    let area = Rect { height: rows.timeline.total() as u16, ..inside };
    timeline::draw(model, overview, &view, rows.timeline, canvas.region(area));

    let mut below = canvas.below(1 + rows.timeline.total());
    let filter = model.filter().map_or(String::new(), |filter| format!("/{}  ", filter.text));
    let (tone, note) = gaps(model).map_or((Tone::Dim, "oldest first".to_owned()), |gaps| (Tone::Warn, gaps));
    let inside = below.frame("Episodes", tone, &format!("{filter}{note}"));
    let area = Rect { height: rows.episodes as u16, ..inside.area };
    episodes::draw(model, &view, below.region(area));
    below.join_to_frame_above();

    if let Some(episode) = view.episode() {
        let mut last = below.below(1 + rows.episodes);
        Details { model, episode }.draw(last.below(0));
        last.join_to_frame_above();
    }
}

/// Says which nodes' past is only known from what the others saw, if any.
fn gaps(model: &Model) -> Option<String> {
    let world = &model.live;
    if !matches!(model.source, Source::Cluster) || model.lesson.is_some() {
        return None;
    }
    if !world.journal.is_loaded() {
        return Some("no journal has been read".into());
    }
    let is_missing = |node: &&Node| !world.has_left(node) && !node.id.is_some_and(|id| world.journal.has(id));
    let names = Vec::from_iter(world.nodes.iter().filter(is_missing).map(|node| &*node.name));
    (!names.is_empty()).then(|| format!("incomplete: no journal from {}", names.join(" ")))
}

/// Draws the names of the ranges into the upper border.
fn draw_ranges(model: &Model, view: &HistoryView<'_>, mut canvas: Canvas<'_>) {
    let skin = &model.skin;
    let cells: usize = RANGES.iter().map(|(_, name)| name.len() + 3).sum();
    let start = canvas.width().saturating_sub(cells + 2);
    let mut line = Line::default();
    for (zoom, (_, name)) in RANGES.iter().enumerate() {
        let from = start + line.width();
        let text = format!(" {name} ");
        line.push_span(" ");
        if zoom == view.zoom {
            line.push_span(skin.span(Tone::Title, text).patch_style(skin.selection()));
        } else {
            line.push_span(skin.span(Tone::Dim, text));
        }
        canvas.hit(0, from..start + line.width(), Hit::Zoom(zoom));
    }
    canvas.overlay(start, 0, line);
}
