//! Draws the job that the picture follows, above the cluster: its card with the lease, and the timeline of its attempts.

use raftdeck_cluster::world::work::story::Story;
use raftdeck_shared::{states, wire::JobState};
use raftdeck_text::{cells::width, format_span_ms, tone::Tone};
use ratatui::layout::{Margin, Rect};

use super::{card::gauge, job_timeline};
use crate::{
    model::Model,
    style::{
        text::{fit, shorten},
        theme::Skin,
    },
    update::job::SLEEP,
    views::widgets::canvas::{Canvas, Line, Span},
};

/// The rows that the job takes, with its upper border.
pub(in crate::views) const JOB_ROWS: usize = 5;
pub(in crate::views) const JOB_ROWS_TALL: usize = 11;

/// Minimum height of a picture in which the job is tall.
const TALL_FROM_ROWS: u16 = 26;

const CARD_CELLS: u16 = 23;
const CARD_CELLS_TALL: u16 = 28;

/// Returns what is left of the picture's pane below the job.
pub(super) fn cluster_pane(pane: Rect) -> Rect {
    let rows = (if pane.height >= TALL_FROM_ROWS { JOB_ROWS_TALL } else { JOB_ROWS } as u16).min(pane.height);
    Rect { y: pane.y + rows, height: pane.height - rows, ..pane }
}

pub(super) fn draw(model: &Model, story: Option<&Story<'_>>, mut canvas: Canvas<'_>) {
    let Some(story) = story else {
        let why = model.job_poll.error.as_deref().unwrap_or("no node has reported it at this moment");
        let text = format!(" job {}: {why}", model.followed_job().unwrap_or_default());
        return canvas.frame("Job", Tone::Dim, "").text(0, Tone::Dim, &text);
    };
    let is_tall = canvas.height() > JOB_ROWS_TALL;
    let age = format_span_ms(story.now_ms.saturating_sub(story.job.submitted_at_ms) / 1000 * 1000);
    let closes = if model.is_live() && model.lesson.is_none() { "; esc closes" } else { "" };
    let inside = canvas.frame("Job", Tone::Dim, &format!("submitted {age} ago{closes}")).area;
    let (inside, card_cells, gap) = match is_tall {
        true => (inside.inner(Margin::new(2, 1)), CARD_CELLS_TALL, 5),
        false => (inside.inner(Margin::new(1, 0)), CARD_CELLS, 1),
    };
    draw_card(&model.skin, story, canvas.region(Rect { width: card_cells, ..inside }));
    let timeline =
        Rect { x: inside.x + card_cells + gap, width: inside.width.saturating_sub(card_cells + gap), ..inside };
    job_timeline::draw(story, canvas.region(timeline));
}

fn draw_card(skin: &Skin, story: &Story<'_>, mut canvas: Canvas<'_>) {
    let job = story.job;
    let (tone, mark) = match job.state() {
        JobState::Running => (Tone::Focus, skin.glyphs.live),
        JobState::Completed => (Tone::Good, skin.glyphs.good),
        JobState::Discarded => (Tone::Bad, skin.glyphs.down),
        _ => (Tone::Dim, skin.glyphs.waiting),
    };
    let is_tall = canvas.height() > 4;
    let margin = if is_tall { 2 } else { 1 };
    let cells = canvas.width().saturating_sub(2 * margin);
    canvas.fill(skin.tint(tone, 16));
    canvas.row(0).fill(skin.solid(tone));
    let title = format!("JOB {}", job.id);
    let state = format!("{mark} {}", states::from_number(job.state).map_or("", |state| state.as_str()));
    canvas.overlay(margin, 0, Span::styled(title.clone(), skin.solid(tone)).into());
    if title.len() + width(&state) < cells {
        canvas.overlay_right(margin, 0, Span::styled(state, skin.solid(tone)).into());
    }

    let labelled = |label: &'static str, value: &str| {
        Line::from(vec![skin.span(Tone::Dim, label), Span::raw(shorten(value, cells.saturating_sub(label.len())))])
    };
    let duration = str::from_utf8(&job.payload).ok().and_then(|ms| ms.parse().ok()).filter(|_| job.handler == SLEEP);
    let work = duration.map_or_else(|| job.handler.clone(), |ms| format!("{SLEEP} {}", format_span_ms(ms)));
    let work = Line::from(skin.span(Tone::Title, shorten(&work, cells)));
    let attempt = labelled("attempt ", &format!("{} of {}", job.attempt, job.attempts_granted()));
    let holder = match story.running() {
        Some(attempt) => labelled("held by ", &format!("{}, token {}", attempt.worker, attempt.token)),
        None => labelled("held by ", "nobody"),
    };
    let lines = match is_tall {
        true => vec![Line::default(), work, attempt, holder, Line::default(), lease(skin, story, cells)],
        false => vec![work, holder, lease(skin, story, cells)],
    };
    for (row, line) in (1..).zip(lines) {
        canvas.overlay(margin, row, line);
    }
}

/// Returns the lease as a bar that drains, with the time that is left.
fn lease(skin: &Skin, story: &Story<'_>, cells: usize) -> Line<'static> {
    const LABEL: &str = "lease ";
    const TIME_CELLS: usize = 7;
    let Some((left_ms, length_ms)) = story.lease() else { return skin.span(Tone::Dim, "no lease").into() };
    let bar_cells = cells.saturating_sub(LABEL.len() + TIME_CELLS);
    let filled = left_ms.saturating_mul(bar_cells as u64).div_ceil(length_ms) as usize;
    let tone = if left_ms < length_ms / 4 { Tone::Warn } else { Tone::Focus };
    let mut line = Line::from(skin.span(Tone::Dim, LABEL));
    line.extend(gauge(skin, tone, filled, bar_cells));
    let left = if left_ms == 0 { "over".to_owned() } else { format_span_ms(left_ms.div_ceil(100) * 100) };
    line.push_span(fit(&left, TIME_CELLS, true));
    line
}
