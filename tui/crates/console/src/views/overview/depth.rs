//! Graphs of the whole cluster: available jobs, throughput and commit latency.

use raftdeck_cluster::world::figures::{MINUTE_MS, Metric};
use raftdeck_text::tone::Tone;
use ratatui::layout::{Constraint, Layout, Rect};

use crate::{
    model::Model,
    style::text::{count, span_us},
    views::widgets::{
        canvas::Canvas,
        graph::{self, Growth},
    },
};

/// The minimum height of a view that shows the large graphs, and the minimum width of each graph.
const HEIGHT_MIN: usize = 16;
const WIDTH_MIN: usize = 38;

/// The width of the vertical axis's labels, and the minimum distance between labels on the time axis.
const LABEL: usize = 6;
const TICK_MIN: usize = 15;

struct Graph {
    title: &'static str,
    metric: Metric<'static>,
    /// The top of the scale is a round multiple of this.
    unit: u64,
    label: fn(u64) -> String,
    tone: Tone,
}

const GRAPHS: [Graph; 4] = [
    Graph { title: "Available jobs", metric: Metric::Depth, unit: 10, label: count, tone: Tone::Focus },
    Graph {
        title: "Finished jobs/s",
        metric: Metric::FinishedPerMinute,
        unit: 60,
        label: |value| count(value / 60),
        tone: Tone::Good,
    },
    Graph { title: "Discarded/min", metric: Metric::DiscardedPerMinute, unit: 5, label: count, tone: Tone::Warn },
    Graph { title: "Commit p99", metric: Metric::CommitP99Us, unit: 1000, label: span_us, tone: Tone::Dim },
];

/// Draws as many graphs as fit side by side, and returns the number of rows used.
pub(crate) fn draw(model: &Model, mut canvas: Canvas<'_>) -> usize {
    if canvas.height() < HEIGHT_MIN {
        return 0;
    }
    let rows = canvas.height() / 5;
    // The frame and the time axis take three more rows.
    let area = Rect { height: rows as u16 + 3, ..canvas.area };
    // The other metrics come from the nodes' journals. Without those, as in a recording, we can only graph waiting
    // jobs.
    let mut graphs =
        Vec::from_iter(GRAPHS.iter().take(if model.shown().figures.is_empty() { 1 } else { GRAPHS.len() }));
    // Hide the graph of discarded jobs if there were none. Otherwise move it up to second place.
    if model.shown().series(Metric::DiscardedPerMinute, model.range.ms, 1)[0].unwrap_or(0) == 0 {
        graphs.retain(|graph| graph.metric != Metric::DiscardedPerMinute);
    } else {
        graphs.swap(1, 2);
    }
    let shown = (canvas.width() / WIDTH_MIN).clamp(1, graphs.len());
    let parts = Layout::horizontal(vec![Constraint::Fill(1); shown]).split(area);
    for (graph, region) in graphs.into_iter().zip(parts.iter()) {
        draw_one(model, graph, rows, canvas.region(*region));
    }
    area.height.into()
}

fn draw_one(model: &Model, graph: &Graph, rows: usize, mut canvas: Canvas<'_>) {
    let key = model.keys.label("range");
    let hint = if key.is_empty() { String::new() } else { format!(" ({key})") };
    let mut canvas = canvas.frame(graph.title, Tone::Dim, &format!("last {}{hint}", model.range.name));
    let cells = canvas.width().saturating_sub(LABEL + 1);
    let values = model.shown().series(graph.metric, model.range.ms, cells);
    let values = Vec::from_iter(values.into_iter().map(|value| value.map(|value| value as f64)));
    let top = round_up(graph::ceiling(values.iter().flatten().copied()) as u64, graph.unit);
    for (row, label) in [(rows - 1, "0".to_owned()), (0, (graph.label)(top))] {
        canvas.text(row, Tone::Dim, &format!("{label:>LABEL$}"));
    }
    // Draw zero as the lowest bar, to distinguish it from a missing value.
    let values = values.into_iter().map(|value| value.map(|value| value.max(f64::MIN_POSITIVE)));
    let plot = Rect { x: canvas.area.x + LABEL as u16 + 1, height: rows as u16, ..canvas.area };
    graph::draw_area(values, top as f64, graph.tone, Growth::Up, canvas.region(plot));
    time_axis(model, cells, canvas.below(rows));
}

/// Draws the time axis. Each label is centred on its column, except that the last one is kept inside the right edge.
fn time_axis(model: &Model, cells: usize, mut canvas: Canvas<'_>) {
    let ticks = (cells / TICK_MIN).max(1);
    for tick in 0..=ticks {
        let ago_ms = model.range.ms * (ticks - tick) as u64 / ticks as u64;
        let Some(at_ms) = model.shown().now.unix_ms.checked_sub(ago_ms) else { continue };
        let mut time = model.skin.zone.clock(at_ms);
        if model.range.ms > MINUTE_MS {
            time.truncate("HH:MM".len());
        }
        let column = (LABEL + 1 + cells * tick / ticks).saturating_sub(time.len() / 2);
        canvas.text_at(column.min(canvas.width().saturating_sub(time.len())), 0, Tone::Dim, &time);
    }
}

/// Rounds `value` up to 1, 2, 5, 10, 20, ... times `unit`.
fn round_up(value: u64, unit: u64) -> u64 {
    let decades = std::iter::successors(Some(unit), |decade| decade.checked_mul(10));
    let mut steps = decades.flat_map(|decade| [1, 2, 5].map(|factor| decade.saturating_mul(factor)));
    steps.find(|step| *step >= value).unwrap_or(u64::MAX)
}
