//! Draws the command palette that `:` opens. It lists the matching actions and commands, or completes a command's
//! arguments.

use raftdeck_text::{cells::clean, tone::Tone};

use crate::{
    model::{Model, Palette},
    style::text::fit,
    update::{command_line, palette},
    views::widgets::canvas::{Canvas, Line, Span, edited, labelled, window},
};

pub(crate) fn draw(model: &Model, palette: &Palette, mut canvas: Canvas<'_>) {
    let (skin, line) = (&model.skin, palette.field.text());
    let mut canvas = canvas.popup("Command (tab completes, up recalls)", 110, 16);
    let (width, height) = (canvas.width(), canvas.height());
    let [before, cursor, after] = edited(skin, &palette.field, width.saturating_sub(1));
    canvas.line(0, vec![skin.span(Tone::Key, ":"), before, cursor, after]);
    // After a space, the user is typing arguments, so show the command's usage and possible completions.
    if line.contains(' ') {
        let hints = command_line::hints(model, &line);
        let usage = hints.usage.iter().flat_map(|text| labelled(Span::raw(""), &skin.span(Tone::Dim, text), width));
        let words = hints.words.iter().map(|(word, meaning)| {
            Line::from(vec![skin.span(Tone::Title, format!("{:<19} ", clean(word))), meaning.clone().into()])
        });
        return canvas.below(1).lines(usage.chain(words));
    }
    let entries = palette::entries(model, palette);
    let (room, highlighted) = (height.saturating_sub(1), palette::highlighted(palette, &entries));
    let start = window(entries.len(), room, highlighted.unwrap_or(palette.at));
    for (at, entry) in entries.iter().enumerate().skip(start).take(room) {
        let label = entry.row.map(|row| row.label()).unwrap_or_default();
        canvas.line(
            1 + at - start,
            vec![
                skin.span(Tone::Key, fit(&label, 10, false)),
                skin.span(Tone::Title, fit(entry.name, 16, false)),
                fit(&entry.help, width.saturating_sub(26), false).into(),
            ],
        );
        if highlighted == Some(at) {
            canvas.cursor(1 + at - start);
        }
    }
}
