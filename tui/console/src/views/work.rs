//! The graph of the overview: completed jobs as an area, submitted ones as a line, and failed attempts as crosses.
//!
//! While the workers keep up, the line lies on the area. A gap between them is a backlog that grows.

use ratatui::layout::{Position, Rect};

use super::{
    braille::{self, DOTS},
    canvas::{Canvas, Line, Span},
    timeline,
};
use crate::{
    model::{Model, range::Range},
    style::{
        text::{count, rate},
        theme::Tone,
    },
    world::{
        queues::{Queue, failed},
        throughput::Work,
    },
};

const TITLE: &str = "Jobs/s";

/// The cells at the left for the numbers of the vertical axis.
const LABEL_CELLS: u16 = 5;

/// A narrower pane has shorter words in its title.
const WIDTH_WORDY: usize = 62;

const DOT_COLUMNS: usize = DOTS.len();
const DOT_ROWS: usize = DOTS[0].len();

pub(super) fn draw(model: &Model, queues: &[Queue<'_>], mut canvas: Canvas<'_>) {
    let world = model.shown();
    let range = Range::of_overview(world);
    // A few attempts fail in any healthy cluster.
    let is_failing =
        queues.iter().any(|queue| queue.problem.is_some() && queue.status.is_some_and(|status| failed(status) > 0));
    let failed_tone = if is_failing { Tone::Bad } else { Tone::Dim };

    let inside = canvas.frame(TITLE, Tone::Dim, "").area;
    let legend = legend(model, failed_tone, canvas.width() >= WIDTH_WORDY);
    canvas.part(Rect { y: canvas.area.y, height: 1, ..inside }).overlay(TITLE.len() + 2, 0, legend);

    let plot = Rect {
        x: inside.x + LABEL_CELLS,
        width: inside.width.saturating_sub(LABEL_CELLS + 1),
        height: inside.height.saturating_sub(1),
        ..inside
    };
    if plot.is_empty() {
        return;
    }
    let series = world.work_series(range.ms / 1000, usize::from(plot.width) * DOT_COLUMNS);
    let peak =
        series.iter().flatten().map(|work| work.submitted.max(work.completed).max(work.failed)).fold(0.0, f64::max);
    if peak > 0.0 {
        let top = scale(peak);
        canvas.text_at(1, plot.height.into(), Tone::Dim, "   0");
        canvas.text_at(1, 1, Tone::Dim, &format!("{:>4}", count(top)));
        draw_series(model, &series, top as f64, failed_tone, canvas.part(plot));
    } else if series.iter().any(Option::is_some) {
        canvas.part(plot).text(usize::from(plot.height) / 2, Tone::Dim, &format!("no work in the last {}", range.name));
    }

    let mut axis = canvas.part(Rect { y: plot.bottom(), height: 1, ..plot });
    axis.text(0, Tone::Dim, &model.skin.glyphs.shaft.repeat(plot.width.into()));
    let now_ms = world.now.unix_ms;
    timeline::draw_marks(model, &world.timeline, &(now_ms.saturating_sub(range.ms)..=now_ms), axis);
    canvas.text_at(1, inside.height.into(), Tone::Dim, &format!("{:>4}", format!("-{}", range.name)));
}

/// Rounds a rate up to a number with one significant digit.
fn scale(peak: f64) -> u64 {
    let peak = (peak.ceil() as u64).max(1);
    let decade = 10_u64.pow(peak.ilog10());
    peak.div_ceil(decade).saturating_mul(decade)
}

/// Draws the jobs of each point in time. `top` is the rate at the upper edge.
fn draw_series(model: &Model, series: &[Option<Work>], top: f64, failed_tone: Tone, mut canvas: Canvas<'_>) {
    let glyphs = &model.skin.glyphs;
    let rows = canvas.height();
    let height = |per_s: f64| ((per_s / top * (rows * DOT_ROWS) as f64).ceil() as usize).min(rows * DOT_ROWS);
    for (column, points) in series.chunks(DOT_COLUMNS).enumerate() {
        let mut area = vec![0; rows];
        let mut line = vec![0; rows];
        for (work, dots) in points.iter().zip(DOTS) {
            let Some(work) = work else { continue };
            let set = |cells: &mut [u8], level: usize| {
                cells[rows - 1 - level / DOT_ROWS] |= dots[DOT_ROWS - 1 - level % DOT_ROWS];
            };
            (0..height(work.completed)).for_each(|level| set(&mut area, level));
            set(&mut line, height(work.submitted).saturating_sub(1));
        }
        let keeps_up =
            points.iter().flatten().all(|work| height(work.submitted).abs_diff(height(work.completed)) < DOT_ROWS);
        for (row, (area, line)) in area.into_iter().zip(line).enumerate() {
            let (tone, dots, ascii) = match (area, line) {
                (0, 0) => continue,
                (_, 0) => (Tone::Good, area, ':'),
                // A cell has one colour, so a line that lies on the area is drawn as its edge.
                (1.., _) if keeps_up => (Tone::Good, area | line, ':'),
                _ => (Tone::Focus, area | line, '-'),
            };
            let position = Position::new(canvas.area.x + column as u16, canvas.area.y + row as u16);
            canvas.cell(position, tone, if glyphs.has_braille { braille::character(dots) } else { ascii });
        }
        let failed = points.iter().flatten().map(|work| work.failed).fold(0.0, f64::max);
        // A cross fills a cell, which would overstate a few failures among many jobs.
        let is_visible = failed_tone == Tone::Bad || height(failed) > DOT_ROWS / 2;
        if is_visible && let Some(level) = height(failed).checked_sub(1) {
            canvas.text_at(column, rows - 1 - level / DOT_ROWS, failed_tone, glyphs.cross);
        }
    }
}

/// Names the three series, each with its present rate.
fn legend(model: &Model, failed_tone: Tone, is_wordy: bool) -> Line<'static> {
    let skin = &model.skin;
    let Some(work) = model.shown().work_per_s().filter(|_| model.shown().live() > 0) else { return Line::default() };
    let [line, area] = if skin.glyphs.has_braille { ["⠒", "⣿"] } else { ["-", ":"] };
    let [submitted, completed] = if is_wordy { ["submitted ", "completed "] } else { ["in", "done"] };
    Line::from(vec![
        skin.span(Tone::Focus, format!(" {line}")),
        Span::raw(format!(" {} {submitted} ", rate(work.submitted))),
        skin.span(Tone::Good, area),
        Span::raw(format!(" {} {completed} ", rate(work.completed))),
        skin.span(failed_tone, skin.glyphs.cross),
        Span::raw(format!(" {} failed ", rate(work.failed))),
    ])
}
