//! Draws the overview's throughput graph. Completed jobs are plotted upwards and submitted jobs downwards, on the same
//! scale. A one-row strip below them shows failures.
//!
//! While the workers keep up, the two areas mirror each other. If the graph has few rows, it omits the submitted jobs.

use raftdeck_cluster::world::work::{
    queues::{Queue, failed},
    throughput::Work,
};
use raftdeck_look::font;
use raftdeck_text::tone::Tone;
use ratatui::layout::{Constraint::Length, Margin, Rect};

use super::bands;
use crate::{
    model::{Model, range::Range},
    style::text::{count, fit, rate},
    views::{
        FILL,
        bars::tally,
        split_rows,
        widgets::{
            canvas::{Canvas, Line, Span},
            graph::{self, Growth},
        },
    },
};

const TITLE: &str = "Jobs per second";

/// The widths of the legend with the current rates, and of the vertical axis's labels.
const LEGEND_CELLS: u16 = 17;
const AXIS_CELLS: u16 = 5;

/// The minimum heights for showing submitted jobs, and for using large digits in the legend.
const ROWS_MIRRORED: u16 = 9;
const ROWS_LARGE_DIGITS: u16 = 11;

/// We say that the backlog grows if submissions exceed completions by this factor, and by more than one job per second.
const GROWTH_FACTOR: f64 = 1.3;

pub(crate) fn draw(model: &Model, queues: &[Queue<'_>], mut canvas: Canvas<'_>) {
    let world = model.shown();
    let present = if world.live() > 0 { world.work_per_s() } else { None };
    let inside = canvas.area.inner(Margin::new(1, 1));
    if inside.is_empty() {
        return;
    }
    canvas.drawn.has_graph = true;
    let is_mirrored = inside.height >= ROWS_MIRRORED;
    let note = match (&model.tally, present) {
        (Some(tally), _) => tally::line(model, tally, canvas.width().saturating_sub(TITLE.len() + 9)),
        (None, Some(work)) if !is_mirrored => submitted_note(model, work),
        (None, _) => Line::default(),
    };
    canvas.panel(TITLE, note);

    // A graph that is tall enough to show submitted jobs reserves its first row for the labels of elections and faults.
    let labels_height = u16::from(is_mirrored);
    let submitted_height = if is_mirrored { (inside.height - 2) / 2 } else { 0 };
    let [_, completed, submitted, failures] =
        split_rows(inside, [Length(labels_height), FILL, Length(submitted_height), Length(1)]);
    // A few attempts fail in any healthy cluster, so only warn if the queue also has a problem.
    let is_failing =
        queues.iter().any(|queue| queue.problem.is_some() && queue.status.is_some_and(|status| failed(status) > 0));
    if let Some(work) = present {
        let legend = |area: Rect| Rect { x: area.x + 2, width: LEGEND_CELLS - 2, ..area };
        let is_large = inside.height >= ROWS_LARGE_DIGITS;
        draw_rate("completed", work.completed, Tone::Good, is_large, canvas.region(legend(completed)));
        draw_rate("submitted", work.submitted, Tone::Dim, is_large, canvas.region(legend(submitted)));
        let tone = if is_failing { Tone::Warn } else { Tone::Dim };
        draw_rate("failed", work.failed, tone, false, canvas.region(legend(failures)));
    }

    let left = LEGEND_CELLS + AXIS_CELLS;
    let plot = |area: Rect| Rect { x: area.x + left, width: area.width.saturating_sub(left + 1), ..area };
    let range = Range::of_overview(world);
    let series = world.work_series(range.ms / 1000, 0, plot(inside).width.into());
    let values = |metric: fn(&Work) -> f64| series.iter().map(move |work| work.as_ref().map(metric));
    let highest = |work: &Work| if is_mirrored { work.completed.max(work.submitted) } else { work.completed };
    let top = scale(graph::ceiling(series.iter().flatten().map(highest)));

    let bands = bands::Bands::new(model, range, plot(inside));
    bands.draw_faults(&mut canvas);
    graph::draw_area(values(|work| work.completed), top, Tone::Good, Growth::Up, canvas.region(plot(completed)));
    graph::draw_area(values(|work| work.submitted), top, Tone::Dim, Growth::Down, canvas.region(plot(submitted)));
    // Failures have their own scale. It is at least half of the main scale, so that a few failures look small.
    let failures_top = values(|work| work.failed).flatten().fold(top / 2.0, f64::max);
    graph::draw_area(values(|work| work.failed), failures_top, Tone::Warn, Growth::Up, canvas.region(plot(failures)));
    bands.draw_elections(&mut canvas);
    bands.draw_labels(is_mirrored, &mut canvas);

    // Label the vertical axis, or say that there was no work.
    if series.iter().flatten().any(|work| *work != Work::default()) {
        let top = count(top as u64);
        let mut ticks = vec![(completed.bottom().saturating_sub(1), "0"), (completed.y, &*top)];
        if is_mirrored {
            ticks.push((submitted.bottom() - 1, &*top));
        }
        for (y, text) in ticks {
            let rect = Rect { x: inside.x + LEGEND_CELLS, y, width: AXIS_CELLS - 1, height: 1 };
            canvas.region(rect).text(0, Tone::Dim, &fit(text, rect.width.into(), true));
        }
    } else if series.iter().any(Option::is_some) {
        let text = model.skin.span(Tone::Dim, format!("no work in the last {}", range.name));
        canvas.region(plot(completed)).overlay_centred(usize::from(completed.height) / 2, text.into());
    }
}

/// Returns the submission rate as a note for the title, for a graph that is too short to plot it.
fn submitted_note(model: &Model, work: Work) -> Line<'static> {
    let skin = &model.skin;
    let mut note = Line::from(vec![skin.span(Tone::Title, rate(work.submitted)), skin.span(Tone::Dim, " submitted")]);
    if work.submitted > (work.completed * GROWTH_FACTOR).max(work.completed + 1.0) {
        note.push_span(skin.span(Tone::Warn, ", so the backlog grows"));
    }
    note
}

/// Draws a current rate and its name, centred vertically.
fn draw_rate(name: &'static str, per_s: f64, tone: Tone, is_large: bool, mut canvas: Canvas<'_>) {
    let skin = canvas.skin;
    let number = rate(per_s);
    let digits = font::large(&number, 1).filter(|_| is_large && skin.glyphs.has_blocks);
    let lines = match digits {
        Some(digits) => {
            let digits = digits.into_iter().map(|row| Span::styled(row, skin.shade(tone, 100)).into());
            Vec::from_iter(std::iter::once(skin.span(tone, name).into()).chain(digits))
        }
        None => {
            let number = fit(&number, canvas.width().saturating_sub(name.len() + 1), true);
            vec![Line::from(vec![skin.span(tone, name), skin.strong(tone, number)])]
        }
    };
    let top = canvas.height().saturating_sub(lines.len()) / 2;
    canvas.below(top).lines(lines);
}

/// Rounds a rate up to a whole number with at most two significant digits.
fn scale(ceiling: f64) -> f64 {
    let ceiling = (ceiling.ceil() as u64).max(1);
    let decade = 10_u64.pow(ceiling.ilog10().saturating_sub(1));
    ceiling.div_ceil(decade).saturating_mul(decade) as f64
}
