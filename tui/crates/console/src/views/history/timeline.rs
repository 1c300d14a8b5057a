//! Draws History's timeline. From the top, it has the commands, a lane for each node, the problems, the throughput and
//! the time axis.

use std::ops::Range;

use raftdeck_cluster::world::{
    chronicle::{
        Period,
        episodes::{Episode, Row},
        takeovers::Lack,
    },
    figures::{DAY_MS, HOUR_MS, MINUTE_MS},
    overview::Overview,
};
use raftdeck_text::{cells::width, format_span_ms, tone::Tone};
use ratatui::layout::{Position, Rect};

use super::{
    labels::{self, Label},
    lanes,
};
use crate::{
    model::{Model, history::HistoryView},
    style::text::{fit, fit_name, rate},
    views::{
        node_state,
        overview::nodes::visible_nodes,
        widgets::{
            canvas::Canvas,
            graph::{self, Growth},
        },
    },
};

/// From this width on, the legend has each node's role and the names of the rows.
const WIDTH_WITH_ROLES: usize = 100;

const NAME_CELLS_MAX: usize = 12;
const ROLE_CELLS: usize = 12;

/// The distances between two labels on the time axis. We take the first that leaves them enough room.
const TICKS_MS: [u64; 12] = [
    10_000,
    20_000,
    30_000,
    MINUTE_MS,
    2 * MINUTE_MS,
    5 * MINUTE_MS,
    15 * MINUTE_MS,
    HOUR_MS,
    2 * HOUR_MS,
    6 * HOUR_MS,
    DAY_MS,
    2 * DAY_MS,
];
const TICK_CELLS_MIN: u64 = 14;

#[derive(Clone, Copy, Default)]
pub(super) struct Heights {
    pub(super) lanes: usize,
    pub(super) graph: usize,
    /// Whether there are blank rows around the lanes.
    pub(super) is_spaced: bool,
}

impl Heights {
    fn commands_row(self) -> usize {
        usize::from(self.is_spaced)
    }

    fn lane_row(self, lane: usize) -> usize {
        self.commands_row() + (1 + lane) * (1 + usize::from(self.is_spaced))
    }

    fn problems_row(self) -> usize {
        self.lane_row(self.lanes)
    }

    fn axis_row(self) -> usize {
        self.problems_row() + 1 + self.graph
    }

    pub(super) fn total(self) -> usize {
        self.axis_row() + 1 + usize::from(self.is_spaced)
    }
}

pub(super) fn draw(
    model: &Model,
    overview: &Overview,
    view: &HistoryView<'_>,
    heights: Heights,
    mut canvas: Canvas<'_>,
) {
    let skin = &model.skin;
    let world = model.shown();
    let chronicle = model.live.chronicle();
    let nodes = Vec::from_iter(visible_nodes(model, overview, heights.lanes, |node| !world.has_left(node)));
    let names = Vec::from_iter(nodes.iter().map(|(_, node)| &node.name));
    let name_cells = names.iter().map(|name| width(name)).max().unwrap_or(0).clamp(2, NAME_CELLS_MAX);
    let has_roles = canvas.width() >= WIDTH_WITH_ROLES;
    let legend_cells = if has_roles { name_cells + ROLE_CELLS + 4 } else { name_cells.max(4) + 3 };
    let area = canvas.area;
    let plot =
        Rect { x: area.x + legend_cells as u16, width: area.width.saturating_sub(legend_cells as u16 + 2), ..area };
    let cells = usize::from(plot.width);
    canvas.drawn.lane_cells = cells;
    let window = &view.window;

    for (index, (slot, node)) in nodes.iter().enumerate() {
        let row = heights.lane_row(index);
        canvas.text_at(2, row, Tone::Title, &fit_name(&node.name, &names, name_cells, false));
        if has_roles {
            let (role, tone) = node_state::role(model, overview, *slot);
            let tone = if tone == Tone::Plain { Tone::Dim } else { tone };
            canvas.text_at(3 + name_cells, row, tone, &fit(&role, ROLE_CELLS, false));
        }
    }
    if has_roles {
        canvas.text_at(2, heights.commands_row(), Tone::Dim, "commands");
        canvas.text_at(2, heights.problems_row(), Tone::Dim, "problems");
    }
    let graph = Rect { y: area.y + heights.problems_row() as u16 + 1, height: heights.graph as u16, ..plot };
    draw_outages(
        model,
        window,
        canvas.region(plot).above(heights.total() - heights.axis_row()).below(heights.lane_row(0)),
    );
    draw_throughput(model, window, graph, canvas.region(Rect { x: area.x, width: area.width, ..graph }));

    let mut plot = canvas.region(plot);
    for (index, (_, node)) in nodes.iter().enumerate() {
        if let Some(lane) = node.id.and_then(|id| chronicle.lanes.get(&id)) {
            lanes::draw(&lane.columns(window, cells), plot.row(heights.lane_row(index)));
        }
    }
    labels::draw(episode_labels(view, Row::Commands, cells), skin.glyphs.below, plot.row(heights.commands_row()));
    let mut problems = episode_labels(view, Row::Problems, cells);
    problems.extend(outage_labels(model, window, cells));
    labels::draw(problems, "!", plot.row(heights.problems_row()));

    let cursor = view.cursor_ms.and_then(|at_ms| Some((column(at_ms, window, cells)?, at_ms)));
    draw_axis(model, window, cursor, plot.row(heights.axis_row()));
    if let Some((column, _)) = cursor {
        for row in heights.commands_row() + 1..heights.axis_row() {
            let position = Position::new(plot.area.x + column as u16, area.y + row as u16);
            if plot.is_blank_or_line(position) {
                plot.cell(position, skin.style(Tone::You), skin.glyphs.link[0b1010]);
            }
        }
    }
}

fn column(at_ms: u64, window: &Range<u64>, cells: usize) -> Option<usize> {
    Period { since_ms: at_ms, until_ms: Some(at_ms) }.columns(window, cells).next()
}

fn episode_labels<'a>(view: &HistoryView<'a>, row: Row, cells: usize) -> Vec<Label<'a>> {
    let selected_ms = view.episode().map(|episode| episode.at_ms);
    let label = |episode: &&'a Episode| {
        let is_command = row == Row::Commands;
        let until_ms = if is_command { Some(episode.at_ms) } else { episode.until_ms };
        let columns = Period { since_ms: episode.at_ms, until_ms }.columns(&view.window, cells);
        let tone = match is_command {
            true if selected_ms == Some(episode.at_ms) => Tone::You,
            true => Tone::Dim,
            false => episode.tone,
        };
        (!columns.is_empty()).then(|| Label {
            columns,
            text: episode.label.as_str().into(),
            tone,
            has_band: !is_command,
        })
    };
    view.episodes.iter().filter(|episode| episode.row == row).filter_map(label).collect()
}

fn outage_labels(model: &Model, window: &Range<u64>, cells: usize) -> Vec<Label<'static>> {
    let world = &model.live;
    let mut labels = Vec::new();
    for outage in &world.chronicle().outages {
        let columns = outage.period.columns(window, cells);
        if !columns.is_empty() {
            let length_ms =
                world.clock.span_ms(outage.period.since_ms, outage.period.until_ms.unwrap_or(world.now.unix_ms));
            let lack = if outage.lack == Lack::Quorum { "no quorum" } else { "no leader" };
            let text = format!("{lack}, {}", format_span_ms(length_ms)).into();
            labels.push(Label { columns, text, tone: Tone::Warn, has_band: false });
        }
    }
    labels
}

/// Draws an amber band for each period without a leader. An unpainted theme has only the label in the problems' row.
fn draw_outages(model: &Model, window: &Range<u64>, mut canvas: Canvas<'_>) {
    let area = canvas.area;
    let mut is_leaderless = vec![false; canvas.width()];
    for outage in &model.live.chronicle().outages {
        is_leaderless[outage.period.columns(window, area.width.into())].fill(true);
    }
    for (column, _) in area.columns().zip(is_leaderless).filter(|(_, is_leaderless)| *is_leaderless) {
        canvas.region(column).fill(model.skin.tint(Tone::Warn, 16));
    }
}

/// Draws the completed jobs in `plot`, and their legend to the left of it.
fn draw_throughput(model: &Model, window: &Range<u64>, plot: Rect, mut canvas: Canvas<'_>) {
    if plot.is_empty() {
        return;
    }
    let world = &model.live;
    let end_ago_s = world.now.unix_ms.saturating_sub(window.end) / 1000;
    let mut series = world.work_series((window.end - window.start) / 1000, end_ago_s, plot.width.into());
    // The rates are means over several seconds, but nothing completes while no group has a leader.
    let groups = world.listed_groups().len();
    for outage in world.chronicle().outages.iter().filter(|outage| outage.groups.len() >= groups) {
        let columns = outage.period.columns(window, series.len());
        if columns.len() > 2 {
            series[columns.start + 1..columns.end - 1].fill(None);
        }
    }
    let values = || series.iter().map(|work| work.map(|work| work.completed));
    let top = graph::ceiling(values().flatten());
    graph::draw_area(values(), top.max(f64::MIN_POSITIVE), Tone::Good, Growth::Up, canvas.region(plot));

    let legend_cells = usize::from(plot.x - canvas.area.x).saturating_sub(3);
    let peak = format!("{}/s", rate(top));
    let legend: &[&str] = match (legend_cells >= "jobs done".len(), canvas.height()) {
        (true, 1) => &["jobs done"],
        (true, _) => &["jobs done", &format!("up to {peak}")],
        (false, _) => &["jobs", "done"],
    };
    for (row, text) in legend.iter().enumerate() {
        canvas.text_at(
            2,
            canvas.height().saturating_sub(legend.len()) / 2 + row,
            Tone::Dim,
            &fit(text, legend_cells, false),
        );
    }
}

/// Draws the time of the cursor, and then the round times that have room beside it.
fn draw_axis(model: &Model, window: &Range<u64>, cursor: Option<(usize, u64)>, mut canvas: Canvas<'_>) {
    let skin = &model.skin;
    let now_ms = model.live.now.unix_ms;
    let cells = canvas.width();
    let mut taken: Vec<Range<usize>> = Vec::new();
    let mut place = |column: usize, text: &str, tone: Tone| {
        let start = column.saturating_sub(text.len() / 2).min(cells.saturating_sub(text.len()));
        let end = start + text.len();
        if taken.iter().all(|other| end < other.start || other.end < start) {
            taken.push(start..end);
            canvas.text_at(start, 0, tone, text);
        }
    };
    if let Some((column, at_ms)) = cursor {
        place(column, &format!(" {} ", skin.zone.brief(at_ms, now_ms)), Tone::Cursor);
    }
    if window.end > now_ms {
        place(cells, "now", Tone::Dim);
    }
    let range_ms = window.end - window.start;
    let has_room = |tick_ms: &u64| tick_ms * cells as u64 >= TICK_CELLS_MIN * range_ms;
    let Some(tick_ms) = TICKS_MS.into_iter().find(has_room) else { return };
    let past_tick_ms = window.start.saturating_add_signed(skin.zone.offset_ms(window.start)) % tick_ms;
    for at_ms in (window.start + tick_ms - past_tick_ms..window.end).step_by(tick_ms as usize) {
        let text = if tick_ms >= DAY_MS { skin.zone.date(at_ms) } else { skin.zone.clock(at_ms) };
        place(column(at_ms, window, cells).unwrap_or_default(), &text, Tone::Dim);
    }
}
