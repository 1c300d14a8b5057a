//! Draws the overview's table of queues, least healthy first. It shows each queue's backlog, trend, throughput and
//! state.

use raftdeck_cluster::world::{
    figures::Metric,
    work::queues::{Condition, Queue, RECENT_STEPS, fails_often, longest_wait_ms, waits_long},
};
use raftdeck_shared::wire::HandlerFigures;
use raftdeck_text::{
    cells::{clean, width},
    format_span_ms,
    tone::Tone,
};
use raftdeck_types::JobState;
use ratatui::layout::Margin;

use crate::{
    lists,
    model::{Hit, Model, production, range::Range},
    style::text::{fit_name, rate, with_commas, wrap},
    views::widgets::{
        canvas::{Canvas, Line, Span},
        graph::sparkline,
        table::{Column, Table, tint_row},
    },
};

const TITLE: &str = "Queues";

const NAME_CELLS_MIN: usize = 8;
const NAME_CELLS_USUAL: usize = 12;
const STATE_CELLS_MAX: usize = 16;
const TREND_CELLS: usize = 8;
const TREND_CELLS_MAX: usize = 30;

/// Minimum backlog that a queue must have reached to get a trend graph.
const TREND_FROM_JOBS: u64 = 10;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Field {
    Name,
    Waiting,
    /// The backlog over the overview's time range.
    Trend,
    Oldest,
    Running,
    Done,
    LastMinute,
    Failed,
    State,
}

pub(crate) fn draw(model: &Model, queues: &[Queue<'_>], mut canvas: Canvas<'_>) {
    let skin = &model.skin;
    let (shown, hidden) = queues.split_at(queues.len().min(canvas.height().saturating_sub(2)));
    canvas.frame(TITLE, Tone::Dim, "");
    let mut canvas = canvas.region(canvas.area.inner(Margin::new(1, 0)));
    if queues.is_empty() {
        return draw_reason(model, canvas);
    }
    let table = table(model, shown, canvas.width());
    table.draw_titles_in_border(TITLE, "", &mut canvas);
    let names = Vec::from_iter(queues.iter().map(|queue| queue.name));
    // Conditions are ordered from worst to best, so "less than" means "worse than".
    let has_unhealthy = queues.iter().any(|queue| queue.condition < Condition::Strained);
    for (index, queue) in shown.iter().enumerate() {
        let (state_tone, state) = state(model, queue);
        let is_unhealthy = matches!(state_tone, Tone::Warn | Tone::Bad);
        // Dim the healthy queues while others have problems.
        let is_dimmed = queue.condition == Condition::Idle || (has_unhealthy && !is_unhealthy);
        let usual = if is_dimmed { Tone::Dim } else { Tone::Plain };
        let cell = |column: &Column<Field>| {
            Line::from(match column.key {
                Field::Name if is_unhealthy => {
                    skin.strong(state_tone, fit_name(queue.name, &names, column.width, false))
                }
                Field::Name => skin.span(usual, fit_name(queue.name, &names, column.width, false)),
                Field::State if is_unhealthy => skin.strong(state_tone, state.clone()),
                Field::State => skin.span(state_tone, state.clone()),
                Field::Trend => {
                    let tone = if is_unhealthy { state_tone } else { Tone::Dim };
                    sparkline(skin, &trend(model, queue, column.width), tone, column.width)
                }
                Field::LastMinute => sparkline(skin, &last_minute(queue), Tone::Good, column.width),
                field => match number(model, queue, field) {
                    nothing if matches!(&*nothing, "0" | "-") => Span::styled(nothing, skin.faint()),
                    number => skin.span(usual, number),
                },
            })
        };
        let mark = match state_tone {
            Tone::Bad => skin.glyphs.down,
            Tone::Warn => "!",
            _ => " ",
        };
        tint_row(&mut canvas, 1 + index, state_tone);
        canvas.line(1 + index, table.row([skin.strong(state_tone, mark), Span::raw(" ")], cell));
        canvas.hit(1 + index, 0..usize::MAX, Hit::Row(&lists::queues::LIST, queue.name.to_owned()));
    }
    let (tone, more) = match hidden.iter().filter(|queue| queue.condition < Condition::Strained).count() {
        _ if hidden.is_empty() => return,
        0 => (Tone::Dim, format!(" {} more: press {} ", hidden.len(), model.keys.label("queues"))),
        unhealthy => (Tone::Warn, format!(" {} more, {unhealthy} not ok ", hidden.len())),
    };
    canvas.overlay_right(1, canvas.height().saturating_sub(1), skin.span(tone, more).into());
}

fn draw_reason(model: &Model, mut canvas: Canvas<'_>) {
    let world = model.shown();
    let why = match world.refusal() {
        Some(refusal) => format!("the nodes refuse these credentials: {}", clean(refusal)),
        None if world.live() == 0 => "no node answers yet, retrying; `raftdeck up` starts a local cluster".to_owned(),
        None => "no jobs yet".to_owned(),
    };
    let lines = wrap(&why, canvas.width().saturating_sub(3));
    for (row, line) in (1..canvas.height().saturating_sub(1)).zip(lines) {
        canvas.text(row, Tone::Dim, &format!("  {line}"));
    }
}

fn table(model: &Model, queues: &[Queue<'_>], max_width: usize) -> Table<Field> {
    let widest = |text: &dyn Fn(&Queue<'_>) -> usize| queues.iter().map(text).max().unwrap_or(0);
    let text =
        |key, title: &str, weight, width| Column { key, title: title.to_owned(), width, is_number: false, weight };
    let figure = |key, title: &str, weight| {
        let cells = widest(&|queue| number(model, queue, key).len()).max(title.len());
        Column { is_number: true, ..text(key, title, weight, cells) }
    };
    // Columns with nothing of interest get the highest weight, so they are dropped first.
    let if_any =
        |is_notable: &dyn Fn(&Queue<'_>) -> bool, weight| if queues.iter().any(is_notable) { weight } else { 9 };
    let name_cells = widest(&|queue| width(queue.name));
    let state_cells = widest(&|queue| width(&state(model, queue).1)).min(STATE_CELLS_MAX);
    let is_strained = |queue: &Queue<'_>| queue.condition <= Condition::Strained;
    let mut columns = vec![
        text(Field::Name, "", 0, name_cells.clamp(NAME_CELLS_MIN, NAME_CELLS_USUAL)),
        figure(Field::Waiting, "waiting", 0),
        text(Field::Trend, "trend", 4, TREND_CELLS),
        figure(Field::Oldest, "oldest", if_any(&is_strained, 3)),
        figure(Field::Running, "running", 2),
        figure(Field::Done, "done/s", 1),
        text(Field::LastMinute, "last minute", 6, RECENT_STEPS),
        figure(Field::Failed, "failed/s", if_any(&is_strained, 5)),
        text(Field::State, if state_cells >= "state".len() { "state" } else { "" }, 0, state_cells),
    ];
    if queues.iter().all(|queue| trend(model, queue, TREND_CELLS).is_empty()) {
        columns.retain(|column| column.key != Field::Trend);
    }
    if queues.iter().all(|queue| last_minute(queue).iter().all(Option::is_none)) {
        columns.retain(|column| column.key != Field::LastMinute);
    }
    let mut table = Table::new(columns, 2, max_width);
    table.widen(|field| *field == Field::Name, name_cells);
    table.widen(|field| *field == Field::Trend, TREND_CELLS_MAX);
    table.widen(|field| *field == Field::Name, NAME_CELLS_USUAL);
    table
}

/// Formats the value of a numeric column, or returns `-` if it is unknown.
fn number(model: &Model, queue: &Queue<'_>, field: Field) -> String {
    let unknown = || "-".to_owned();
    let Some(status) = queue.status else { return unknown() };
    let now_ms = model.shown().now.unix_ms;
    let per_s = |events: fn(&HandlerFigures) -> u64| {
        // Only a leader measures rates, so without one the last figures are stale.
        if !queue.group.state.can_commit() {
            return unknown();
        }
        let seconds = |figures: &HandlerFigures| (now_ms.saturating_sub(figures.since_ms) as f64 / 1000.0).max(1.0);
        rate(status.handlers.iter().map(|figures| events(figures) as f64 / seconds(figures)).sum())
    };
    match field {
        Field::Waiting => with_commas(status.waiting()),
        Field::Oldest => longest_wait_ms(status, now_ms).map_or_else(unknown, format_span_ms),
        Field::Running => with_commas(status.count(JobState::Running)),
        Field::Done => per_s(|figures| figures.completed),
        Field::Failed => per_s(|figures| figures.failed),
        Field::Name | Field::Trend | Field::LastMinute | Field::State => unknown(),
    }
}

fn state(model: &Model, queue: &Queue<'_>) -> (Tone, String) {
    let world = model.shown();
    // If no node answers, we know nothing about the quorum.
    if world.live() == 0 {
        return (Tone::Dim, "unknown".into());
    }
    if queue.condition == Condition::Down {
        let group = if world.has_groups() { format!("{}: ", queue.group.id) } else { String::new() };
        return (Tone::Bad, format!("{group}{}", queue.group.state));
    }
    if let Some(problem) = queue.problem {
        return (production::tone(problem), problem.kind.name().replace('_', " "));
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

/// Returns the peak backlog in each slice of the time range, ending with the current value. Returns nothing if the
/// backlog was always small.
fn trend(model: &Model, queue: &Queue<'_>, cells: usize) -> Vec<Option<u64>> {
    let world = model.shown();
    let mut values = world.series(Metric::QueueDepth(queue.name), Range::of_overview(world).ms, cells - 1);
    values.push(queue.status.map(|status| status.count(JobState::Available)));
    let is_worth_showing =
        values.iter().flatten().any(|jobs| *jobs >= TREND_FROM_JOBS) && values.iter().flatten().count() > 1;
    if is_worth_showing { values } else { Vec::new() }
}

/// Returns the jobs completed in each interval of the last minute. All values are `None` if there were no such jobs.
fn last_minute(queue: &Queue<'_>) -> Vec<Option<u64>> {
    let has_worked = queue.recently_completed.iter().any(|jobs| *jobs > 0);
    queue.recently_completed.iter().map(|jobs| has_worked.then_some(*jobs)).collect()
}
