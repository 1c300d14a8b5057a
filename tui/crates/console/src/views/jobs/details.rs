//! Draws the selected job below or beside the list: its error, its attempts, and its payload and output.

use raftdeck_shared::{states, wire::Job};
use raftdeck_text::{
    cells::{clean, width},
    tone::Tone,
    values,
    zone::age,
};
use raftdeck_types::JobState;
use ratatui::layout::{Constraint, Layout, Margin};

use super::attempts;
use crate::{
    lists::row::{Row, Value},
    model::Model,
    style::{
        text::{fit, hard_wrap},
        theme::Surface,
    },
    views::widgets::{
        canvas::{Canvas, Line, Span},
        phrase::key_hint,
    },
};

/// Minimum width for putting the payload beside the attempts.
const TWO_COLUMNS_FROM: usize = 70;

/// Minimum height for a margin around the error, and the most lines that we show of it.
const MARGINS_FROM_ROWS: usize = 12;
const ERROR_LINES_MAX: usize = 3;

/// Draws the job, with `note` at the right of its title. `row` has its payload and output as lines.
pub(in crate::views) fn draw(model: &Model, job: &Job, row: &Row, note: Line<'_>, mut canvas: Canvas<'_>) {
    let name = format!("Job {}", job.id);
    let room = canvas.width().saturating_sub(name.len() + note.width() + 11);
    canvas.panel(&name, note);
    let mut summary = summary(model, job);
    while summary.width() > room && summary.spans.pop().is_some() {}
    summary.push_span(" ");
    canvas.overlay(name.len() + 4, 0, summary);

    let mut canvas = canvas.region(canvas.area.inner(Margin::new(1, 1)));
    let used = draw_notice(model, job, canvas.below(0));
    let area = canvas.below(used).area.inner(Margin::new(2, 0));
    let attempts = attempts::of_job(job, model.shown().now.unix_ms);
    let data = ["payload", "output"].into_iter().filter_map(|name| match row.get(name)? {
        (Value::Lines(lines), tone) => Some((name, tone, &lines[..])),
        _ => None,
    });
    let data = Vec::from_iter(data);
    let is_wide = canvas.width() >= TWO_COLUMNS_FROM;
    let [left, right] = match (attempts.is_empty(), data.is_empty()) {
        (true, _) | (_, true) => [area; 2],
        _ if is_wide => Layout::horizontal([5, 3].map(Constraint::Fill)).spacing(4).areas(area),
        _ => Layout::vertical([Constraint::Max(attempts.len() as u16 + 5), Constraint::Min(3)]).spacing(1).areas(area),
    };
    attempts::draw(model, job, &attempts, canvas.region(left));
    let parts = Layout::vertical(vec![Constraint::Fill(1); data.len()]).split(right);
    for ((name, tone, lines), part) in data.into_iter().zip(parts.iter()) {
        let (title, bytes) = if name == "payload" { ("Payload", Some(job.payload_bytes)) } else { ("Output", None) };
        draw_data(model, (title, bytes), tone, lines, canvas.region(*part));
    }
}

/// Returns the job's state, and since when it has had it. The later spans matter less.
fn summary(model: &Model, job: &Job) -> Line<'static> {
    let skin = &model.skin;
    let mut line = Line::from_iter(states::from_number(job.state).map(|state| super::state(skin, state)));
    if let Some(at_ms) = job.finished_at_ms {
        line.push_span(skin.span(Tone::Dim, format!(" {} ago", age(at_ms, model.shown().now.unix_ms))));
    }
    if job.attempt > 0 {
        let attempts = format!("{} of {}", job.attempt, values::count(job.attempts_granted() as usize, "attempt"));
        let text =
            if job.token.is_some() { format!(", in attempt {}", job.attempt) } else { format!(", after {attempts}") };
        line.push_span(skin.span(Tone::Dim, text));
    }
    line
}

/// Draws the job's error, or else why it waits. Returns the number of rows used.
fn draw_notice(model: &Model, job: &Job, mut canvas: Canvas<'_>) -> usize {
    let skin = &model.skin;
    let state = states::from_number(job.state);
    let (tone, text) = match state {
        _ if job.error.is_empty() => (Tone::Plain, clean(&job.wait_reason)),
        Some(JobState::Discarded) => (Tone::Bad, job.error.clone()),
        _ => (Tone::Warn, job.error.clone()),
    };
    let retry = (state == Some(JobState::Discarded) && model.is_live() && !model.read_only)
        .then(|| key_hint(skin, &model.keys.label("retry"), "retries it"));
    let cells = canvas.width().saturating_sub(6 + retry.as_ref().map_or(0, |hint| hint.width() + 2));
    let mut lines = Vec::from_iter(text.lines().flat_map(|line| hard_wrap(line, cells)));
    let margin = usize::from(canvas.height() >= MARGINS_FROM_ROWS);
    let rows = lines.len().min(ERROR_LINES_MAX).min(canvas.height().div_ceil(3));
    if rows == 0 {
        return 0;
    }
    // A program's error begins with its exit code, and ends with its last words.
    let end = lines.split_off(lines.len() - (rows - 1));
    let mut band = canvas.above(canvas.height() - rows - 2 * margin);
    let background = if tone == Tone::Plain { skin.surface(Surface::Bar) } else { skin.wash(tone, 20) };
    if margin > 0 {
        band.fill_rounded(background);
    } else {
        band.fill(background);
    }
    let mark = match tone {
        Tone::Bad => skin.glyphs.down,
        Tone::Warn => "!",
        _ => skin.glyphs.waiting,
    };
    band.text_at(2, margin, tone, mark);
    band.text_at(4, margin, Tone::Title, lines[0]);
    for (row, line) in end.into_iter().enumerate() {
        band.text_at(4, margin + 1 + row, Tone::Plain, line);
    }
    if let Some(hint) = retry {
        band.overlay_right(2, margin, hint);
    }
    rows + 2 * margin
}

/// Draws a payload or an output below its title and size.
fn draw_data(model: &Model, (title, bytes): (&str, Option<u64>), tone: Tone, lines: &[String], mut canvas: Canvas<'_>) {
    const MORE: &str = " ...";
    let skin = &model.skin;
    // A single row has only room for the beginning, after the title.
    if canvas.height() == 1 {
        let text = fit(&packed(lines), canvas.width().saturating_sub(title.len() + 1), false);
        return canvas.line(0, vec![skin.span(Tone::Title, format!("{title} ")), skin.span(tone, text)]);
    }
    canvas.text(0, Tone::Title, title);
    if let Some(bytes) = bytes {
        canvas.overlay_right(0, 0, skin.span(Tone::Dim, values::count(bytes as usize, "byte")).into());
    }
    let mut canvas = canvas.below(1);
    let cells = canvas.width().saturating_sub(2);
    let wrapped = |lines: &[String]| {
        let rows = lines.iter().flat_map(|line| hard_wrap(line, cells)).take(canvas.height() + 1);
        Vec::from_iter(rows.map(str::to_owned))
    };
    let mut rows = wrapped(lines);
    // Indented JSON has little on each line, so pack it if it does not fit.
    if rows.len() > canvas.height() && lines[0].starts_with(['{', '[']) {
        rows = wrapped(&[packed(lines)]);
    }
    if rows.len() > canvas.height() {
        rows.truncate(canvas.height());
        if let Some(last) = rows.last_mut() {
            *last = fit(last, width(last).min(cells.saturating_sub(MORE.len())), false) + MORE;
        }
    }
    canvas.above(canvas.height() - rows.len()).fill(skin.surface(Surface::Bar));
    for (index, row) in rows.into_iter().enumerate() {
        // The name of a JSON field is dim.
        let name_end = row.find("\": ").filter(|_| row.trim_start().starts_with('"')).map_or(0, |end| end + 2);
        let (name, value) = row.split_at(name_end);
        canvas.overlay(1, index, Line::from(vec![skin.span(Tone::Dim, name), Span::styled(value, skin.style(tone))]));
    }
}

/// Joins the first lines into one.
fn packed(lines: &[String]) -> String {
    const LINES_MAX: usize = 200;
    Vec::from_iter(lines.iter().take(LINES_MAX).map(|line| line.trim())).join(" ")
}
