//! Why an entry is committed: the leader that appended it, and the acknowledgements of a majority.

use super::{canvas::Canvas, chart::Chart};
use crate::{model::Model, style::theme::Tone, world::overview::Overview};

/// While jobs are running, another entry is shown after this time, so that one can read the chart.
const CHANGES_EVERY_MS: u64 = 3_000;

/// Jobs a second from which there is too much to read.
const BUSY: u64 = 2;

pub(super) fn draw(model: &Model, overview: &Overview, mut canvas: Canvas<'_>) {
    let world = model.shown();
    let is_busy = world.throughput.jobs_per_s(world.now.run_ms) >= Some(BUSY);
    let before_ms = match is_busy && model.playback.is_none() {
        true => world.now.unix_ms / CHANGES_EVERY_MS * CHANGES_EVERY_MS,
        false => u64::MAX,
    };
    let Some((entry, rows)) = world.trace().commit(before_ms) else {
        let mut canvas = canvas.frame("Commit", Tone::Dim, "");
        canvas.text(0, Tone::Dim, " no entry was committed since this console started");
        return;
    };
    let mut canvas = canvas.frame(&format!("How entry {entry} was committed"), Tone::Dim, "");
    let chart = Chart::new(model, overview, &rows, false, canvas.width());
    canvas.line(0, chart.head(model, overview));
    let room = canvas.height().saturating_sub(1);
    for (at, row) in rows[rows.len().saturating_sub(room)..].iter().enumerate() {
        chart.row(model, *row, &mut canvas.below(1 + at));
    }
}
