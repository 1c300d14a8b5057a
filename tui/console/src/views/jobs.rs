//! The jobs, the newest first or in another order; and one job with its history and its output.

use raftdeck_control::{
    commands::jobs::selection::describe_group,
    text::{clock as clock_ms, job_details, progress_bar, span_ms},
};
use raftdeck_shared::wire::{Job, JobSummary};

use super::canvas::{Canvas, Line, Span, labelled};
use crate::{
    model::{Model, Source, lists, view::View},
    style::{
        text::{clean, fit, minute_ms},
        theme::Tone,
    },
    world::jobs,
};

/// The width from which names have more room.
const WIDE: usize = 100;

pub(super) fn list(model: &Model, mut canvas: Canvas<'_>) {
    let skin = &model.skin;
    let browse = &model.browse;
    let page = model.shown().jobs.as_deref();
    let jobs = lists::jobs(model);
    let summary = summary(model);
    let mut canvas = canvas.frame("Jobs", Tone::Dim, &state(model, jobs.len(), summary));
    let mut lines: Vec<Line<'_>> = Vec::new();
    if let Some(failed) = page.map(|page| page.discarded).filter(|failed| *failed > 0) {
        let key = model.keys.label("failed");
        lines.push(skin.span(Tone::Bad, format!(" Failed ({failed})")).into());
        lines[0].push_span(skin.span(Tone::Dim, format!("   {key} shows only these")));
    }
    let room = canvas.width().saturating_sub(12);
    let groups = summary.iter().flat_map(|summary| &summary.groups).take(canvas.height() / 8);
    lines.extend(groups.map(|group| {
        let text = fit(&describe_group(group), room, false);
        vec![skin.span(Tone::Title, format!(" {:>7}  ", group.jobs)), Span::raw(text)].into()
    }));
    let above = lines.len();
    canvas.lines(lines);
    let mut canvas = canvas.below(above);
    if jobs.is_empty() {
        canvas.text(
            0,
            Tone::Dim,
            match (page, model.filter()) {
                (None, _) => unknown(model),
                (Some(page), Some(_)) if page.more => " no matching jobs so far (down looks further)",
                (Some(_), Some(_)) => " no matching jobs (esc clears the filter)",
                (Some(_), None) => " no jobs yet (s submits one)",
            },
        );
        return;
    }
    // On a narrow screen, the error has the room of the time.
    let (queue, handler, time) = if canvas.width() < WIDE { (9, 10, 0) } else { (14, 16, 11) };
    let id = jobs.iter().map(|job| job.id.to_string().len()).fold(7, usize::max);
    let head = format!(
        "  {:>id$} {:<10} {:<queue$} {:<handler$} {:>4} {:>7}  {}{:>5}  ",
        "id",
        "state",
        "queue",
        "handler",
        "prio",
        "attempt",
        fit("submitted", time, false),
        "ran"
    );
    let room = canvas.width().saturating_sub(head.len());
    canvas.text(0, Tone::Dim, &(head + "worker, error"));
    let cursor = browse.row(View::Jobs).min(jobs.len() - 1);
    canvas.below(1).list(jobs.len(), Some(cursor), |at| {
        let job = jobs[at];
        let attempt = format!("{}/{}", job.attempt, job.max_attempts);
        let is_marked = browse.jobs_all || browse.jobs_marked.contains(&job.id);
        vec![
            skin.span(Tone::You, if is_marked { skin.glyphs.marked } else { " " }),
            Span::raw(format!("{:>id$} ", job.id)),
            skin.span(tone(job), fit(jobs::state(job), 10, false)),
            Span::raw(format!(" {} {}", fit(&job.queue, queue, false), fit(&job.handler, handler, false))),
            Span::raw(format!(" {:>4} {attempt:>7}  ", job.priority)),
            skin.span(Tone::Dim, fit(&minute_ms(job.submitted_at_ms), time, false)),
            skin.span(tone(job), format!("{:>5}  ", ran(model, job))),
            Span::raw(fit(&remarks(job), room, false)),
        ]
    });
}

/// The last column of the list: how far a running job is and its worker, what a blocked job waits for, and the last error.
fn remarks(job: &Job) -> String {
    let progress = job.progress.clone().filter(|_| job.token.is_some()).unwrap_or_default();
    let after = match jobs::state(job) {
        "blocked" => format!("after {}", job.waits_for.join(", ")),
        "available" if !job.needs.is_empty() => format!("needs {}", job.needs.join(", ")),
        "available" if !job.key.is_empty() => format!("key {}", job.key),
        _ => String::new(),
    };
    let parts =
        [&progress_bar(progress.done, progress.total), &job.worker, &after, progress.log.last().unwrap_or(&job.error)];
    clean(&Vec::from_iter(parts.into_iter().map(String::as_str).filter(|part| !part.is_empty())).join(" "))
}

/// How many jobs match the filter, if they have been counted.
fn summary(model: &Model) -> Option<&JobSummary> {
    let (request, summary) = model.browse.counted.as_ref()?;
    (model.playback.is_none() && *request == lists::wanted(model).request).then_some(summary)
}

/// What is listed: the filter, how many jobs match, the page and the order.
fn state(model: &Model, listed: usize, summary: Option<&JobSummary>) -> String {
    let browse = &model.browse;
    let page = model.shown().jobs.as_deref();
    let filter = model.filter().map_or(String::new(), |f| format!("/{}  ", f.text));
    let marked = match (browse.jobs_all, browse.jobs_marked.len()) {
        (true, _) => "all marked  ".to_owned(),
        (false, 0) => String::new(),
        (false, marked) => format!("{marked} marked  "),
    };
    let newest = if page.is_some_and(|p| p.more) { "the newest " } else { "" };
    let all = match summary {
        Some(summary) => format!("{}{}", summary.jobs, if summary.incomplete { " or more" } else { "" }),
        None => format!("{newest}{}", page.map_or(0, |p| p.jobs.len())),
    };
    let number =
        if browse.jobs_pages.is_empty() { String::new() } else { format!(", page {}", browse.jobs_pages.len() + 1) };
    let (by, reversed) = (browse.jobs_by.name(), if browse.jobs_reversed { ", reversed" } else { "" });
    let at =
        page.filter(|_| !model.shown().has_groups()).map_or(String::new(), |p| format!("  as of entry {}", p.applied));
    format!("{marked}{filter}{listed} of {all}{number}, by {by}{reversed}{at}")
}

/// How long the last attempt ran, or has been running.
fn ran(model: &Model, job: &Job) -> String {
    let end_ms = job.ended_at_ms.unwrap_or(model.shown().now.unix_ms);
    job.started_at_ms.map_or(String::new(), |started_at_ms| span_ms(end_ms.saturating_sub(started_at_ms)))
}

fn tone(job: &Job) -> Tone {
    match jobs::state(job) {
        "running" => Tone::Focus,
        "completed" => Tone::Good,
        "retryable" => Tone::Warn,
        "cancelled" | "discarded" => Tone::Bad,
        _ => Tone::Plain,
    }
}

/// Says why there are no jobs to show.
fn unknown(model: &Model) -> &'static str {
    match model.source {
        Source::Cluster => " loading",
        Source::Recording => " the recording has no jobs at this time",
        Source::Simulation(_) => " a simulation shows queues, not single jobs",
    }
}

pub(super) fn detail(model: &Model, mut canvas: Canvas<'_>) {
    let id = model.browse.job;
    let hint = "esc: all jobs   y: copy the command";
    let mut canvas = canvas.frame(&format!("Job {id}"), Tone::Dim, hint);
    let Some(job) = model.shown().job.as_deref().filter(|job| job.id == id) else {
        canvas.text(0, Tone::Dim, unknown(model));
        return;
    };
    let lines = details(model, job, canvas.width().saturating_sub(2));
    let first = model.browse.row(View::Job).min(lines.len().saturating_sub(canvas.height()));
    canvas.lines(lines.into_iter().skip(first));
}

fn details(model: &Model, job: &Job, width: usize) -> Vec<Line<'static>> {
    let skin = &model.skin;
    let label = |text: &str| skin.span(Tone::Dim, format!(" {text:<10}"));
    let ran = match (ran(model, job), job.ended_at_ms) {
        (ran, _) if ran.is_empty() => ran,
        (ran, None) => format!(" for {ran}"),
        (ran, Some(_)) => format!(" (ran for {ran})"),
    };
    let attempts = format!("{ran}   attempt {} of {}   priority {}", job.attempt, job.max_attempts, job.priority);
    let token = job.token.or(job.completed_token).map_or(String::new(), |t| format!("   token {t}"));
    let worker = if job.worker.is_empty() { String::new() } else { format!("   worker {}", job.worker) };
    let submitted = format!("{} as entry {}{worker}{token}", clock_ms(job.submitted_at_ms), job.submit_index);
    let mut lines: Vec<Line<'_>> = vec![
        vec![label("state"), skin.span(tone(job), jobs::state(job)), attempts.into()].into(),
        vec![label("handler"), format!("{}   queue {}", job.handler, job.queue).into()].into(),
        vec![label("submitted"), submitted.into()].into(),
    ];
    lines.extend(job_details(job).into_iter().map(|(name, text)| Line::from(vec![label(name), text.into()])));
    for (name, said, tone) in [
        ("payload", jobs::text(&job.payload), Tone::Plain),
        ("output", jobs::text(&job.result), Tone::Good),
        ("error", job.error.clone(), Tone::Bad),
    ] {
        if !said.is_empty() {
            lines.extend(labelled(label(name), &skin.span(tone, said), width).into_iter().take(12));
        }
    }
    lines.extend([Line::default(), skin.span(Tone::Title, " history").into()]);
    let mut before = job.submitted_at_ms;
    for step in &job.history {
        let after = format!("+{}ms", step.at_ms.saturating_sub(before));
        before = step.at_ms;
        let (at, index, attempt, what) = (clock_ms(step.at_ms), step.index, step.attempt, &step.what);
        let text = format!(" {at} {after:>9}  entry {index:<7} attempt {attempt:<3} {what}");
        lines.push(vec![text.into(), skin.span(Tone::Dim, format!("  {}", step.note))].into());
    }
    lines
}
