//! The queues: how many jobs wait in each, how many ended in which state, and which queues are paused. Below, how long the jobs of
//! the queue under the cursor wait and run.

use raftdeck_control::text::span_ms;
use raftdeck_shared::wire::QueueStatus;
use raftdeck_types::JobState;

use super::{
    canvas::{Canvas, Span},
    in_group,
};
use crate::{
    model::{Model, view::View},
    style::{
        text::{count, fit},
        theme::Tone,
    },
};

/// The width from which states have their full names.
const WIDE: usize = 110;

/// Cells of the bar.
const BAR: u64 = 10;

pub(super) fn draw(model: &Model, mut canvas: Canvas<'_>) {
    let queues = model.shown().queues();
    let cursor = model.browse.row(View::Queues).min(queues.len().saturating_sub(1));
    let handlers = queues.get(cursor).map_or(&[][..], |queue| &queue.handlers);
    let rows = if handlers.is_empty() { 0 } else { (handlers.len() + 3).min(canvas.height() / 2) };
    let top = canvas.height() - rows;
    list(model, queues, cursor, canvas.above(rows));
    if rows > 0 {
        lately(model, &queues[cursor], canvas.below(top));
    }
}

/// What happened lately to the jobs of a queue, by handler.
fn lately(model: &Model, queue: &QueueStatus, mut canvas: Canvas<'_>) {
    let skin = &model.skin;
    let now_ms = model.shown().now.unix_ms;
    let mut canvas = canvas.frame(&format!("Handlers of {}", queue.name), Tone::Dim, "in the last 1 to 2 minutes");
    let head = ["waits", "jobs/s", "failed", "wait p50", "p99", "run p50", "p99"];
    let head: String = head.iter().map(|name| format!(" {name:>8}")).collect();
    let name = canvas.width().saturating_sub(head.len() + 2).clamp(7, 16);
    canvas.text(0, Tone::Dim, &format!("  {:<name$}{head}", "handler"));
    canvas.below(1).list(queue.handlers.len(), None, |at| {
        let figures = &queue.handlers[at];
        let time = |ms: u64| format!(" {:>8}", span_ms(ms));
        let waits =
            figures.waiting_since_ms.map_or_else(|| " ".repeat(9), |since_ms| time(now_ms.saturating_sub(since_ms)));
        let failed = if figures.failed == 0 { Tone::Dim } else { Tone::Bad };
        let times = [figures.wait_p50_ms, figures.wait_p99_ms, figures.run_p50_ms, figures.run_p99_ms].map(time);
        vec![
            Span::raw(" "),
            skin.span(Tone::Title, fit(&figures.handler, name, false)),
            skin.span(Tone::Warn, waits),
            Span::raw(format!(" {:>8}", figures.completed_per_s(now_ms))),
            skin.span(failed, format!(" {:>8}", count(figures.failed))),
            Span::raw(times.concat()),
        ]
    });
}

fn list(model: &Model, queues: &[QueueStatus], cursor: usize, mut canvas: Canvas<'_>) {
    let skin = &model.skin;
    let mut canvas = canvas.frame(&in_group(model, "Queues"), Tone::Dim, "enter show its jobs");
    if queues.is_empty() {
        let text = match model.shown().has_groups() {
            true => format!(" no queues in this group ({} selects the next)", model.keys.label("group-down")),
            false => " no queues yet (a queue starts with its first job)".into(),
        };
        canvas.text(0, Tone::Dim, &text);
        return;
    }
    let long = ["scheduled", "available", "running", "retryable", "completed", "cancelled", "discarded"];
    let short = ["sched", "avail", "run", "retry", "done", "cancel", "dead"];
    let (names, wide) = if canvas.width() < WIDE { (short, 6) } else { (long, 9) };
    let titles: String = names.iter().map(|name| format!(" {name:>wide$}")).collect();
    canvas.text(0, Tone::Dim, &format!("  {:<16}{titles}  waiting", "queue"));
    let most = queues.iter().map(|q| q.waiting()).max().unwrap_or(0).max(1);
    canvas.below(1).list(queues.len(), Some(cursor), |at| {
        let queue = &queues[at];
        let number = |state, tone| {
            let jobs = queue.count(state);
            skin.span(if jobs == 0 { Tone::Dim } else { tone }, format!(" {:>wide$}", count(jobs)))
        };
        let held = [JobState::Blocked, JobState::Suspended].into_iter().filter(|state| queue.count(*state) > 0);
        let filled = queue.waiting().saturating_mul(BAR).div_ceil(most).min(BAR) as usize;
        vec![
            Span::raw(" "),
            skin.span(Tone::Title, fit(&queue.name, 16, false)),
            number(JobState::Scheduled, Tone::Plain),
            number(JobState::Available, Tone::Plain),
            number(JobState::Running, Tone::Focus),
            number(JobState::Retryable, Tone::Warn),
            number(JobState::Completed, Tone::Good),
            number(JobState::Cancelled, Tone::Plain),
            number(JobState::Discarded, Tone::Bad),
            skin.span(Tone::Bad, if queue.paused { "  paused " } else { "  " }),
            Span::raw(held.map(|state| format!("{} {state} ", count(queue.count(state)))).collect::<String>()),
            skin.span(Tone::Warn, skin.glyphs.eighths[8].repeat(filled)),
        ]
    });
}
