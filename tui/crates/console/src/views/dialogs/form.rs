//! Draws a form: its fields, any error, and the equivalent command line.

use raftdeck_text::{
    cells::{clean, width},
    tone::Tone,
};

use crate::{
    model::{Model, form::Form},
    style::text::fit,
    views::widgets::canvas::{Canvas, Line, Span, field_spans, scroll_offset, wrap_with_label},
};

const LABEL: usize = 16;

pub(crate) fn draw(model: &Model, form: &Form, mut canvas: Canvas<'_>) {
    let count = form.entries.len();
    // Besides the fields, we need two rows for the frame, two empty rows, two for a note and one for the keys.
    let mut canvas = canvas.popup(form.spec.title, 74, count + 7);
    let width = canvas.width();
    // If not all fields fit, scroll to keep the current field in view.
    let max_rows = canvas.height().saturating_sub(2).min(count);
    let start = scroll_offset(count, max_rows, form.focused);
    canvas
        .below(1)
        .lines((start..start + max_rows).map(|index| field(model, form, index, width.saturating_sub(LABEL))));
    let names = model.names(&form.entries[form.focused].kind);
    // The note below the fields shows an error, or else the names to choose from, or else the command line.
    let (tone, note) = if !form.error.is_empty() {
        (Tone::Bad, form.error.clone())
    } else if !names.is_empty() {
        (Tone::Dim, clean(&format!("known: {}", names.join(" "))))
    } else {
        let command = form.command(&model.verbs).ok();
        (Tone::Dim, command.map_or(String::new(), |command| clean(&format!("same as: {}", command.line(&model.flags)))))
    };
    let note = wrap_with_label(Span::raw(""), &model.skin.span(tone, note), width);
    canvas.below(2 + count).lines(note.into_iter().take(2));
    let keys = match &form.entries[form.focused] {
        entry if entry.is_flag => "space set or clear   ",
        entry if entry.is_verbatim => "ctrl-o $EDITOR   ",
        _ => "",
    };
    canvas.text(4 + count, Tone::Dim, &format!("{keys}enter continue   tab next field   esc close"));
}

/// Returns a field's row: its label, its text, and a suggested completion or a hint.
fn field(model: &Model, form: &Form, index: usize, max_width: usize) -> Line<'static> {
    let skin = &model.skin;
    let entry = &form.entries[index];
    let is_current = index == form.focused;
    let label = skin.span(if is_current { Tone::Focus } else { Tone::Dim }, format!("{:<LABEL$}", entry.label));
    let [before, mut cursor, after] = field_spans(skin, &entry.text, max_width);
    if !is_current {
        cursor = Span::raw(cursor.content);
    }
    let used = before.width() + cursor.width() + after.width();
    let completion = if is_current { entry.completion(&model.names(&entry.kind)) } else { None };
    let hint = match completion {
        Some(completion) => clean(&format!("  {completion} (right arrow completes)")),
        _ if entry.value().is_empty() => format!(" {}", entry.hint),
        _ => String::new(),
    };
    let hint = fit(&hint, width(&hint).min(max_width.saturating_sub(used)), false);
    Line::from(vec![label, before, cursor, after, skin.span(Tone::Dim, hint)])
}
