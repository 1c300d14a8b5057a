//! Draws the lesson pane below the view. A lesson is a series of steps, whose text is shown one page at a time.

use raftdeck_text::tone::Tone;
use ratatui::layout::Margin;

use super::widgets::canvas::{Canvas, Line, Span, wrap_with_label};
use crate::{
    model::{
        Model,
        lesson::{LessonState, Text},
    },
    style::theme::Surface,
};

/// Minimum number of text lines, so that the view above keeps its size from page to page.
const LINES_MIN: usize = 4;

/// Returns the height of the pane including its borders, or 0 if there is no lesson.
pub(super) fn height(model: &Model, width: u16) -> u16 {
    let Some(lesson) = &model.lesson else { return 0 };
    let lines = lines(model, lesson, usize::from(width).saturating_sub(4)).len();
    u16::try_from(lines.max(if lesson.is_exploring { 1 } else { LINES_MIN }) + 2).unwrap_or(u16::MAX)
}

pub(super) fn draw(model: &Model, canvas: Canvas<'_>) {
    let Some(lesson) = &model.lesson else { return };
    let lines = lines(model, lesson, canvas.width().saturating_sub(4));
    let step = lesson.step().min(lesson.steps.len());
    let title = format!("{}  step {step} of {}: {}", lesson.title, lesson.steps.len(), lesson.steps[step - 1]);
    let state = match (lesson.is_waiting(), lesson.is_replaying()) {
        (true, _) => "the cluster runs ...".to_owned(),
        (false, true) => "event by event".into(),
        (false, false) => String::new(),
    };
    let mut region = canvas.with_focus(true);
    region.region(region.area.inner(Margin::new(1, 1))).fill(model.skin.surface(Surface::Bar));
    region.frame(&title, Tone::Dim, &state).lines(lines.into_iter().map(|line| {
        let mut spans = vec![Span::raw(" ")];
        spans.extend(line.spans);
        Line::from(spans)
    }));
    region.join_to_frame_above();
}

/// Returns the current page's lines, plus a warning if the reader has changed the cluster since the step began.
fn lines(model: &Model, lesson: &LessonState, max_width: usize) -> Vec<Line<'static>> {
    let mut lines = page_lines(model, lesson, max_width);
    if lesson.is_altered && !lesson.is_exploring && lesson.failure().is_none() {
        lines.push(
            model.skin.span(Tone::Warn, "You changed the cluster, so this may not match. r repeats the step.").into(),
        );
    }
    lines
}

/// Returns the current page, wrapped to `max_width` cells.
fn page_lines(model: &Model, lesson: &LessonState, max_width: usize) -> Vec<Line<'static>> {
    let skin = &model.skin;
    let text = |label: &str, tone, text: &str| {
        wrap_with_label(skin.span(Tone::Focus, label.to_owned()), &skin.span(tone, text), max_width)
    };
    if let Some(why) = lesson.failure() {
        let why = text("", Tone::Bad, &format!("The cluster is not as this step needs it: {why}."));
        return [why, text("", Tone::Plain, "Press r to put it right and to start the step again.")].concat();
    }
    let Some(page) = lesson.page() else { return text("", Tone::Dim, "The cluster starts ...") };
    match &page.text {
        Text::Try(what) if lesson.is_simulated => text("Try it on real nodes: ", Tone::Plain, what),
        Text::Try(what) => text("Try it yourself: ", Tone::Plain, what),
        _ if lesson.is_exploring && lesson.is_simulated => {
            text("", Tone::Plain, "Look at any view and any moment. esc leads back to the lesson.")
        }
        _ if lesson.is_exploring => {
            text("", Tone::Plain, "The cluster is yours: all keys work. esc leads back to the lesson.")
        }
        Text::Say(say) => text("", Tone::Plain, say),
        Text::Ask(question, choices) => {
            let mut lines = text("? ", Tone::Title, question);
            for (letter, choice) in choices {
                let is_guess = lesson.guess() == Some(*letter);
                let mark = if is_guess { skin.glyphs.cursor } else { " " };
                let tone = if is_guess { Tone::Title } else { Tone::Plain };
                lines.extend(text(&format!("{mark} {letter}) "), tone, choice));
            }
            lines
        }
        Text::Answer(right, why, guess) => {
            let (tone, verdict) = match guess {
                Some(guess) if guess == right => (Tone::Good, format!("{right}) is right. ")),
                Some(guess) => (Tone::Warn, format!("You chose {guess}); the answer is {right}). ")),
                None => (Tone::Title, format!("{right}) is right. ")),
            };
            wrap_after_label(skin.span(tone, verdict), why, max_width, |part| skin.span(Tone::Plain, part))
        }
    }
}

/// Like [`wrap_with_label`], but does not indent the lines after the first.
fn wrap_after_label(
    label: Span<'static>,
    text: &str,
    max_width: usize,
    span: impl Fn(String) -> Span<'static>,
) -> Vec<Line<'static>> {
    let label_width = label.width();
    // Non-breaking spaces reserve the width of the label while the text is wrapped.
    let parts = crate::style::text::wrap(&format!("{}{text}", "\u{a0}".repeat(label_width)), max_width);
    let mut label = Some(label);
    let line = |part: String| match label.take() {
        Some(label) => Line::from(vec![label, span(part.chars().skip(label_width).collect())]),
        None => Line::from(span(part)),
    };
    parts.into_iter().map(line).collect()
}
