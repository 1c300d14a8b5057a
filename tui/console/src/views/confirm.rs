//! The question before a command runs: what the command does to the quorum, before and after.

use raftdeck_control::commands::Command;

use super::canvas::{Canvas, Line, Span, labelled};
use crate::{
    model::{Button, Confirm, Hit, Model},
    style::{text::clean, theme::Tone},
    update::commands,
};

pub(super) fn draw(model: &Model, confirm: &Confirm, mut canvas: Canvas<'_>) {
    let preview = commands::preview(model, &confirm.command);
    let skin = &model.skin;
    let width = canvas.width().min(84).saturating_sub(4);
    let text = |label: &str, tone, text: &str| match text {
        "" => Vec::new(),
        text => labelled(skin.span(Tone::Dim, label.to_owned()), &skin.span(tone, clean(text)), width),
    };
    if confirm.binding.is_some() {
        let lines = [
            text("", Tone::Title, &confirm.command.title()),
            text("", Tone::Dim, "reading what it would affect ...  esc cancels"),
        ]
        .concat();
        canvas.popup("Confirm", width + 4, lines.len() + 2).lines(lines);
        return;
    }
    let other = |command: &Command| match command.bound() {
        Some(bound) => format!("{} (now {})", command.title(), bound.now),
        None => command.title(),
    };
    let others = Vec::from_iter(confirm.more.iter().map(other)).join("; ");
    let others = if others.is_empty() { others } else { format!("And {} more: {others}", confirm.more.len()) };
    let after = if preview.needs_phrase() { Tone::Bad } else { Tone::Good };
    let note = if preview.hits_leader && !preview.needs_phrase() { Tone::Warn } else { after };
    let mut lines = [
        vec![Line::default()],
        text("", Tone::Title, &preview.question),
        text("", Tone::Title, &others),
        vec![Line::default()],
        text("now    ", Tone::Plain, &preview.now),
        text("after  ", after, &preview.after),
        text("       ", note, &preview.note),
        text("undo   ", Tone::Dim, &preview.undo),
        vec![Line::default()],
        text("same as: ", Tone::Dim, &confirm.command.line(&model.flags)),
    ]
    .concat();
    if confirm.command.duration().is_some() {
        lines.extend(text("", Tone::Dim, "up, down: change how long it lasts"));
    }
    lines.push(Line::default());
    let chosen = confirm.chosen(&preview);
    let button = |button, text| skin.span(if chosen == Some(button) { Tone::Cursor } else { Tone::Plain }, text);
    let buttons = [button(Button::Cancel, "[ Cancel ]"), " ".into(), button(Button::Go, "[ Do it ]"), " ".into()];
    let mut last = Line::default();
    if preview.needs_phrase() {
        last.extend([
            Span::raw("type "),
            skin.span(Tone::Bad, confirm.command.phrase()),
            Span::raw(" to continue: "),
            skin.span(Tone::Title, confirm.typed.text()),
            skin.span(Tone::Cursor, " "),
            Span::raw("  "),
        ]);
    } else {
        for (key, word) in [("y", "yes  "), ("n", "no  "), ("c", "copy the command")] {
            last.extend([skin.span(Tone::Key, key), Span::raw(format!(" {word}"))]);
        }
    }
    let gap = width.saturating_sub(last.width() + buttons.iter().map(Span::width).sum::<usize>());
    last.push_span(" ".repeat(gap));
    let start = last.width();
    last.extend(buttons);
    lines.push(last);
    let mut canvas = canvas.popup("Confirm", width + 4, lines.len() + 2);
    // If not all lines fit, the last one with the buttons is kept.
    let cut = lines.len().saturating_sub(canvas.height());
    canvas.lines(lines.into_iter().skip(cut));
    let row = canvas.height().saturating_sub(1);
    canvas.hit(row, start..start + 10, Hit::Button(Button::Cancel));
    canvas.hit(row, start + 11..start + 20, Hit::Button(Button::Go));
}
