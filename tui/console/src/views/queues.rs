//! The queues of the overview, the worst first: their backlog with its trend, their throughput, and what is wrong.

use raftdeck_control::text::span_ms;
use raftdeck_shared::wire::{HandlerFigures, QueueStatus};
use raftdeck_types::JobState;
use ratatui::layout::Margin;

use super::canvas::{Canvas, Line, Span};
use crate::{
    lists::{self, problems},
    model::{Hit, Model, range::Range},
    style::{
        text::{clean, count, fit, fit_name, rate, width, wrap},
        theme::Tone,
    },
    world::{
        figures::Metric,
        queues::{Condition, Queue, fails_often, longest_wait_ms, waiting, waits_long},
    },
};

/// The titles of the numbers, each as wide as its column.
const TITLES: [&str; 5] = [" waiting", "  oldest", "  running", "  done/s", "  failed/s"];

const STATE_CELLS: usize = 16;
const NAME_CELLS_MIN: usize = 9;
const TREND_CELLS_MAX: usize = 40;

/// The margin before the name, and the gaps before and after the state.
const SPACE_CELLS: usize = 5;

/// A backlog that has never reached this size has no graph.
const TREND_FROM_JOBS: u64 = 10;

/// The highest bar leaves a gap to the graph above it.
const RISE_MAX: u128 = 6;

pub(super) fn draw(model: &Model, queues: &[Queue<'_>], mut canvas: Canvas<'_>) {
    let (shown, hidden) = queues.split_at(queues.len().min(canvas.height().saturating_sub(2)));
    let (tone, more) = match hidden.iter().filter(|queue| queue.condition < Condition::Strained).count() {
        _ if hidden.is_empty() => (Tone::Dim, String::new()),
        0 => (Tone::Plain, format!("{} more: press {}", hidden.len(), model.keys.label("queues"))),
        troubled => (Tone::Warn, format!("{} more, {troubled} not ok", hidden.len())),
    };
    canvas.frame("Queues", tone, &more);

    // The titles of the columns are in the border, which saves a row.
    let mut canvas = canvas.part(canvas.area.inner(Margin::new(1, 0)));
    let titles = TITLES.concat();
    let room = canvas.width().saturating_sub(titles.len() + STATE_CELLS + SPACE_CELLS);
    let names = Vec::from_iter(queues.iter().map(|queue| queue.name));
    let name_cells = names.iter().map(|name| width(name)).max().unwrap_or(0).min(room).max(NAME_CELLS_MIN);
    let trend_cells = room.saturating_sub(name_cells).min(TREND_CELLS_MAX);
    canvas.text_at(name_cells + 2, 0, Tone::Plain, &format!("{titles} "));
    if queues.is_empty() {
        let world = model.shown();
        let why = match world.refusal() {
            Some(refusal) => format!("the nodes refuse these credentials: {}", clean(refusal)),
            None if world.live() == 0 => {
                "no node answers yet, retrying; `raftdeck up` starts a local cluster".to_owned()
            }
            None => "no jobs yet".to_owned(),
        };
        let lines = wrap(&why, canvas.width().saturating_sub(SPACE_CELLS));
        for (row, line) in (1..canvas.height().saturating_sub(1)).zip(lines) {
            canvas.text(row, Tone::Dim, &format!("  {line}"));
        }
    }

    for (at, queue) in shown.iter().enumerate() {
        let (tone, state) = state(model, queue);
        let name_tone = if tone == Tone::Dim && queue.condition != Condition::Idle { Tone::Plain } else { tone };
        let mut line =
            Line::from(model.skin.span(name_tone, format!("  {}", fit_name(queue.name, &names, name_cells, false))));
        for (number, title) in numbers(model, queue).into_iter().zip(TITLES) {
            let tone = if matches!(&*number, "0" | "-") { Tone::Dim } else { Tone::Plain };
            line.push_span(model.skin.span(tone, fit(&number, title.len(), true)));
        }
        line.extend([Span::raw("  "), model.skin.span(tone, fit(&state, STATE_CELLS, false))]);
        line.extend(queue.status.map(|status| model.skin.span(tone, trend(model, status, trend_cells))));
        canvas.line(1 + at, line);
        canvas.hit(1 + at, 0..usize::MAX, Hit::Row(&lists::queues::LIST, queue.name.to_owned()));
    }
}

/// Returns the cells below [`TITLES`].
fn numbers(model: &Model, queue: &Queue<'_>) -> [String; TITLES.len()] {
    let unknown = || "-".to_owned();
    let Some(status) = queue.status else { return TITLES.map(|_| unknown()) };
    let now_ms = model.shown().now.unix_ms;
    let per_s = |events: fn(&HandlerFigures) -> u64| {
        // Only a leader measures rates, so the last ones no longer hold.
        if !queue.group.state.can_commit() {
            return unknown();
        }
        let seconds = |figures: &HandlerFigures| (now_ms.saturating_sub(figures.since_ms) as f64 / 1000.0).max(1.0);
        rate(status.handlers.iter().map(|figures| events(figures) as f64 / seconds(figures)).sum())
    };
    [
        count(waiting(status)),
        longest_wait_ms(status, now_ms).map_or_else(unknown, span_ms),
        count(status.count(JobState::Running)),
        per_s(|figures| figures.completed),
        per_s(|figures| figures.failed),
    ]
}

fn state(model: &Model, queue: &Queue<'_>) -> (Tone, String) {
    let world = model.shown();
    // Without any node, nothing is known about the quorum.
    if world.live() == 0 {
        return (Tone::Dim, "unknown".into());
    }
    if queue.condition == Condition::Down {
        let group = if world.has_groups() { format!("{}: ", queue.group.id) } else { String::new() };
        return (Tone::Bad, format!("{group}{}", queue.group.state));
    }
    if let Some(problem) = queue.problem {
        return (problems::tone(problem), problem.kind.name().replace('_', " "));
    }
    let (tone, word) = match queue.status {
        Some(status) if status.paused => (Tone::Plain, "paused"),
        Some(status) if fails_often(status) => (Tone::Plain, "many failures"),
        Some(status) if waits_long(status, world.now.unix_ms) => (Tone::Plain, "jobs wait"),
        _ if queue.group.leader.is_none() => (Tone::Dim, "-"),
        _ if queue.condition == Condition::Idle => (Tone::Dim, "idle"),
        _ => (Tone::Dim, "ok"),
    };
    (tone, word.to_owned())
}

/// Draws the greatest backlog in each part of the range. The last cell is the present.
fn trend(model: &Model, queue: &QueueStatus, cells: usize) -> String {
    let world = model.shown();
    let mut values =
        world.series(Metric::QueueDepth(&queue.name), Range::of_overview(world).ms, cells.saturating_sub(1));
    values.push(Some(queue.count(JobState::Available)));
    let peak = values.iter().flatten().copied().max().unwrap_or(0);
    if peak < TREND_FROM_JOBS || values.iter().flatten().count() < 2 {
        return String::new();
    }
    let rise = |value: u64| model.skin.glyphs.rises[(u128::from(value) * RISE_MAX).div_ceil(peak.into()) as usize];
    values.into_iter().take(cells).map(|value| value.map_or(" ", rise)).collect()
}
