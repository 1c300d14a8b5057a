//! The queues on the first screen: their depth with its trend, their throughput, and whether they have a problem.

use raftdeck_control::{cluster::diagnosis::Finding, text::span_ms};
use raftdeck_shared::wire::QueueStatus;
use raftdeck_types::{JobState, ordered::Order as _};
use ratatui::layout::Margin;

use super::canvas::{Canvas, Line, Span};
use crate::{
    lists::{self, problems::tone},
    model::{Hit, Model},
    style::{
        text::{count, fit, fit_name, width},
        theme::Tone,
    },
    world::figures::{HOUR_MS, MINUTE_MS, Metric},
};

/// The cells of all columns but the name and the trend.
const FIXED_CELLS: usize = 64;
const STATUS_CELLS: usize = 17;
const NAME_CELLS_MIN: usize = 7;
const TREND_CELLS_MAX: usize = 120;

/// A job or two do not fill a graph.
const SCALE_MIN: u64 = 7;

/// The highest bar leaves a gap to the graph above it.
const RISE_MAX: u128 = 5;

struct Row<'a> {
    queue: &'a QueueStatus,
    problem: Option<&'a Finding>,
}

pub(super) fn draw(model: &Model, queues: &[QueueStatus], findings: &[Finding], mut canvas: Canvas<'_>) {
    let problem = |queue: &QueueStatus| findings.iter().find(|finding| finding.queue == queue.name);
    let mut rows: Vec<Row<'_>> = queues.iter().map(|queue| Row { queue, problem: problem(queue) }).collect();
    // Problems and depth decide which queues are shown. Those go by name, so that they do not jump.
    rows.order_by_key(|row| row.problem.is_none());
    rows.truncate(canvas.height().saturating_sub(2));
    rows.order_by_key(|row| (row.problem.is_none(), &row.queue.name));

    canvas.frame("Queues", Tone::Dim, "");
    // The heads of the columns are in the border, which saves a row.
    let mut canvas = canvas.part(canvas.area.inner(Margin::new(1, 0)));
    let room = canvas.width().saturating_sub(FIXED_CELLS);
    let names = rows.iter().map(|row| width(&row.queue.name)).max().unwrap_or(0).min(room * 2 / 3).max(NAME_CELLS_MIN);
    let trend = room.saturating_sub(names).min(TREND_CELLS_MAX);
    let (range_ms, title) = trend_range(model);
    canvas.text_at(names + 2, 0, Tone::Title, "  waiting  oldest  running  jobs/s  errors  status ");
    let state = match queues.len() - rows.len() {
        0 => format!(" {title} "),
        hidden => format!(" {hidden} more ({}) ", model.keys.label("queues")),
    };
    canvas.text_at(canvas.width().saturating_sub(state.len()), 0, Tone::Dim, &state);
    if queues.is_empty() && model.shown().live() > 0 {
        canvas.text(1, Tone::Dim, "  no jobs yet");
    }
    let all = Vec::from_iter(queues.iter().map(|queue| &queue.name));
    for (at, row) in rows.iter().enumerate() {
        canvas.line(1 + at, line(model, row, &fit_name(&row.queue.name, &all, names, false), trend, range_ms));
        canvas.hit(1 + at, 0..usize::MAX, Hit::Row(&lists::queues::LIST, row.queue.name.clone()));
    }
}

fn line(model: &Model, Row { queue, problem }: &Row<'_>, name: &str, trend: usize, range_ms: u64) -> Line<'static> {
    let skin = &model.skin;
    let now_ms = model.shown().now.unix_ms;
    let number = |value: u64, cells| {
        skin.span(if value == 0 { Tone::Dim } else { Tone::Plain }, fit(&count(value), cells, true))
    };
    let oldest = match queue.handlers.iter().filter_map(|figures| figures.waiting_since_ms).min() {
        Some(since_ms) => Span::raw(fit(&span_ms(now_ms.saturating_sub(since_ms)), 8, true)),
        None => skin.span(Tone::Dim, fit("-", 8, true)),
    };
    let rate: f64 = queue.handlers.iter().map(|figures| figures.completed_per_s(now_ms)).sum();
    let rate = if rate > 0.0 && rate < 10.0 { Span::raw(format!("{rate:>8.1}")) } else { number(rate as u64, 8) };
    let failed = queue.handlers.iter().fold(0, |sum: u64, figures| sum.saturating_add(figures.failed));
    let status = match problem {
        Some(finding) => skin.span(tone(finding), finding.kind.name().replace('_', " ")),
        None if queue.paused => Span::raw("paused"),
        // Only a leader examines queues.
        None if crate::world::overview::leader(&model.shown().nodes).is_none() => skin.span(Tone::Dim, "-"),
        None => skin.span(Tone::Good, "ok"),
    };
    Line::from(vec![
        Span::raw(format!("  {name}")),
        number(queue.count(JobState::Available), 9),
        oldest,
        number(queue.count(JobState::Running), 9),
        rate,
        number(failed, 8),
        Span::raw("  "),
        Span::styled(fit(&status.content, STATUS_CELLS, false), status.style),
        skin.span(problem.map_or(Tone::Focus, tone), sparkline(model, queue, trend, range_ms)),
    ])
}

/// Returns the range of the trends and its title. It is an hour, or less while the figures would fill little of that.
fn trend_range(model: &Model) -> (u64, &'static str) {
    let world = model.shown();
    let known_ms = world.figures.oldest_ms().map_or(0, |oldest_ms| world.now.unix_ms.saturating_sub(oldest_ms));
    let shorter = [(MINUTE_MS, "last 1m"), (10 * MINUTE_MS, "last 10m")];
    shorter.into_iter().find(|(range_ms, _)| known_ms <= 2 * range_ms).unwrap_or((HOUR_MS, "last 1h"))
}

/// Draws the greatest depth in each part of the range. The last cell is the present.
fn sparkline(model: &Model, queue: &QueueStatus, cells: usize, range_ms: u64) -> String {
    let mut values = model.shown().series(Metric::QueueDepth(&queue.name), range_ms, cells.saturating_sub(1));
    values.push(Some(queue.count(JobState::Available)));
    let scale = values.iter().flatten().copied().fold(SCALE_MIN, u64::max);
    let rise = |value: u64| model.skin.glyphs.rises[(u128::from(value) * RISE_MAX).div_ceil(scale.into()) as usize];
    let graph: String = values.into_iter().map(|value| value.map_or(" ", rise)).collect();
    fit(&graph, cells, false)
}
