//! Draws the command palette that `:` opens. It lists the matching actions and commands, or completes a command's
//! arguments.

use raftdeck_text::{cells::clean, tone::Tone};

use crate::{
    model::{Model, Palette},
    style::text::fit,
    update::{command_line, palette},
    views::widgets::canvas::{Canvas, Line, Span, field_spans, scroll_offset, wrap_with_label},
};

pub(crate) fn draw(model: &Model, palette: &Palette, mut canvas: Canvas<'_>) {
    let skin = &model.skin;
    let line = palette.field.text();
    let mut canvas = canvas.popup("Command (tab completes, up recalls)", 110, 16);
    let width = canvas.width();
    let height = canvas.height();
    let [before, cursor, after] = field_spans(skin, &palette.field, width.saturating_sub(1));
    canvas.line(0, vec![skin.span(Tone::Key, ":"), before, cursor, after]);
    // After a space, the user is typing arguments, so show the command's usage and possible completions.
    if line.contains(' ') {
        let hints = command_line::hints(model, &line);
        let usage =
            hints.usage.iter().flat_map(|text| wrap_with_label(Span::raw(""), &skin.span(Tone::Dim, text), width));
        let words = hints.words.iter().map(|(word, meaning)| {
            Line::from(vec![skin.span(Tone::Title, format!("{:<19} ", clean(word))), meaning.clone().into()])
        });
        return canvas.below(1).lines(usage.chain(words));
    }
    let entries = palette::entries(model, palette);
    let max_rows = height.saturating_sub(1);
    let highlighted = palette::highlighted(palette, &entries);
    let start = scroll_offset(entries.len(), max_rows, highlighted.unwrap_or(palette.selected));
    for (index, entry) in entries.iter().enumerate().skip(start).take(max_rows) {
        let label = entry.row.map(|row| row.label()).unwrap_or_default();
        canvas.line(
            1 + index - start,
            vec![
                skin.span(Tone::Key, fit(&label, 10, false)),
                skin.span(Tone::Title, fit(entry.name, 16, false)),
                fit(&entry.help, width.saturating_sub(26), false).into(),
            ],
        );
        if highlighted == Some(index) {
            canvas.cursor(1 + index - start);
        }
    }
}
