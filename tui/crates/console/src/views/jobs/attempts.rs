//! Draws the attempts of a job from its history: a timeline to scale, and a table.

use raftdeck_cluster::world::work::attempts::{self, Outcome};
use raftdeck_shared::wire::Job;
use raftdeck_text::{cells::width, format_span_ms, tone::Tone};

use crate::{
    model::Model,
    style::text::fit,
    views::widgets::{
        canvas::{Canvas, Line, Span},
        log_cell::centred,
    },
};

/// Minimum width of an attempt's block in the timeline.
const BLOCK_CELLS_MIN: usize = 3;

const WORKER_CELLS_MAX: usize = 14;

pub(super) struct Attempt<'a> {
    number: u32,
    worker: &'a str,
    start_ms: u64,
    end_ms: u64,
    tone: Tone,
    outcome: String,
}

/// Returns the attempts that the job's history still has, oldest first.
pub(super) fn of_job(job: &Job, now_ms: u64) -> Vec<Attempt<'_>> {
    let mut all = Vec::new();
    for attempts::Attempt { number, worker, start_ms, end, .. } in attempts::of_history(job) {
        let tone = match end {
            None => Tone::Focus,
            Some(end) if end.outcome == Outcome::Completed => Tone::Good,
            Some(end) if end.was_last => Tone::Bad,
            Some(end) if end.outcome == Outcome::Withdrawn => Tone::Dim,
            Some(_) => Tone::Warn,
        };
        let outcome = match end.and_then(|end| end.event) {
            None => "running".to_owned(),
            Some(event) if event.note.is_empty() => event.what.replace('_', " "),
            Some(event) => event.note.clone(),
        };
        let end_ms = end.map_or(now_ms, |end| end.at_ms).max(start_ms);
        all.push(Attempt { number, worker, start_ms, end_ms, tone, outcome });
    }
    all
}

/// Draws the newest attempts that fit. The timeline and the column titles are left out first.
pub(super) fn draw(model: &Model, job: &Job, attempts: &[Attempt<'_>], mut canvas: Canvas<'_>) {
    let skin = &model.skin;
    let (Some(first), Some(last)) = (attempts.first(), attempts.last()) else { return };
    canvas.text(0, Tone::Title, "Attempts");
    let period = format!("{} to {}", skin.zone.clock(first.start_ms), skin.zone.clock(last.end_ms));
    canvas.overlay_right(0, 0, skin.span(Tone::Dim, period).into());
    let spare = canvas.height().saturating_sub(1 + attempts.len());
    // The first row of the table, below the timeline and its margins. A single attempt needs no timeline.
    let top = match spare {
        _ if attempts.len() == 1 => 1,
        4.. => 4,
        2.. => 2,
        _ if canvas.height() > 5 => 2,
        _ => 1,
    };
    if top > 1 {
        canvas.line(top / 2, timeline(model, attempts, canvas.width()));
    }
    let mut canvas = canvas.below(top);

    let worker_cells = attempts.iter().map(|attempt| width(attempt.worker)).fold("worker".len(), usize::max);
    let worker_cells = worker_cells.min(WORKER_CELLS_MAX);
    let columns =
        |start: &str, ran: &str, worker: &str| format!("{start:>6}  {ran:>5}  {}  ", fit(worker, worker_cells, false));
    let mut lines = Vec::new();
    if canvas.height() > attempts.len().min(2) {
        lines.push(Line::from(skin.span(Tone::Dim, format!("#  {}outcome", columns("start", "ran", "worker")))));
    }
    for attempt in &attempts[attempts.len().saturating_sub(canvas.height() - lines.len())..] {
        let start = format!("+{}", format_span_ms(attempt.start_ms.saturating_sub(job.submitted_at_ms)));
        let mut line = Line::from(vec![
            skin.strong(attempt.tone, format!("{:<3}", attempt.number)),
            Span::raw(columns(&start, &format_span_ms(attempt.end_ms - attempt.start_ms), attempt.worker)),
        ]);
        let outcome = fit(&attempt.outcome, canvas.width().saturating_sub(line.width()), false);
        line.push_span(Span::styled(outcome, skin.shade(attempt.tone, 100)));
        lines.push(line);
    }
    canvas.lines(lines);
}

/// Returns a block for each attempt, and a line for each wait between two. Beyond its minimum, each is to scale.
fn timeline(model: &Model, attempts: &[Attempt<'_>], cells: usize) -> Line<'static> {
    let skin = &model.skin;
    let attempts = &attempts[attempts.len().saturating_sub((cells + 1) / (BLOCK_CELLS_MIN + 1))..];
    let (Some(first), Some(last)) = (attempts.first(), attempts.last()) else { return Line::default() };
    let spare = (cells + 1 - attempts.len() * (BLOCK_CELLS_MIN + 1)) as u128;
    let total_ms = u128::from(last.end_ms.saturating_sub(first.start_ms).max(1));
    let offset = |at_ms: u64| (spare * u128::from(at_ms.saturating_sub(first.start_ms)) / total_ms).min(spare) as usize;
    let share = |from_ms, until_ms| offset(until_ms).saturating_sub(offset(from_ms));
    let mut line = Line::default();
    for (index, attempt) in attempts.iter().enumerate() {
        let block = centred(&attempt.number.to_string(), BLOCK_CELLS_MIN + share(attempt.start_ms, attempt.end_ms));
        line.push_span(Span::styled(block, skin.solid(attempt.tone)));
        let Some(next) = attempts.get(index + 1) else { break };
        let cells = 1 + share(attempt.end_ms, next.start_ms);
        let wait = format!(" {} ", format_span_ms(next.start_ms.saturating_sub(attempt.end_ms)));
        let wait = if wait.len() + 2 <= cells { wait } else { String::new() };
        let shaft = |cells: usize| Span::styled(skin.glyphs.shaft.repeat(cells), skin.faint());
        let free = cells - wait.len();
        line.extend([shaft(free / 2), skin.span(Tone::Dim, wait), shaft(free - free / 2)]);
    }
    line
}
