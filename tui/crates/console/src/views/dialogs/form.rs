//! Draws a form. Each field has a label, an input box, and beside it a hint or the field's error.

use raftdeck_shared::plain::escaped;
use raftdeck_text::{
    cells::{clean, width},
    tone::Tone,
};
use ratatui::{layout::Rect, style::Modifier};

use crate::{
    model::{
        Model,
        form::{Entry, Form, Part},
    },
    style::{
        text::{fit, shorten},
        theme::Surface,
    },
    views::widgets::canvas::{Canvas, Line, Span, field_spans, scroll_offset, wrap_within},
};

const WIDTH: usize = 80;
const LABEL_CELLS_MIN: usize = 12;
const LABEL_CELLS_MAX: usize = 20;
const BOX_CELLS: usize = 22;

/// The most rows that an error may take.
const ERROR_ROWS_MAX: usize = 3;

/// In a view with at most this many rows, a form fills it.
const FILLED_ROWS_MAX: usize = 22;

enum Row {
    Blank,
    Heading(&'static str),
    /// A field, and the first line of what is beside it.
    Field(usize, Line<'static>),
    /// A further line of a field's error or hint.
    Beside(Line<'static>),
}

/// Returns the keys for the footer.
pub(in crate::views) fn keys(model: &Model, form: &Form) -> Vec<(String, &'static str)> {
    let entry = &form.entries[form.focused];
    let own = match entry.completion(&model.names(&entry.kind)) {
        Some(_) => Some(("right", "complete")),
        None if entry.is_flag => Some(("space", "set or clear")),
        None if form.has_arguments() => Some(("ctrl-o", "edit as JSON")),
        None => entry.is_verbatim.then_some(("ctrl-o", "$EDITOR")),
    };
    let enter = if form.spec.verb() == "submit" { "submit" } else { "continue" };
    let keys = [("enter", enter), ("tab", "next field")].into_iter().chain(own).chain([("esc", "close")]);
    keys.map(|(key, word)| (key.to_owned(), word)).collect()
}

pub(crate) fn draw(model: &Model, form: &Form, mut canvas: Canvas<'_>) {
    let skin = &model.skin;
    let max_width = canvas.width().min(WIDTH).saturating_sub(4);
    let widest = form.entries.iter().map(|entry| width(&entry.label)).max().unwrap_or(0);
    let label_cells = widest.clamp(LABEL_CELLS_MIN, LABEL_CELLS_MAX) + 1;
    let box_cells = BOX_CELLS.min(max_width / 3);
    let beside_at = label_cells + 2 + box_cells + 2;
    let errors = form.field_errors(&model.verbs);
    let note = note(model, form, errors.iter().all(Option::is_none), max_width);

    // Blank rows are the first to go if the form does not fit.
    let max_rows = canvas.height().saturating_sub(2 + note.len().max(1));
    let mut rows = rows(model, form, &errors, max_width.saturating_sub(beside_at));
    if rows.len() > max_rows {
        rows.retain(|row| !matches!(row, Row::Blank));
    }
    let height = if canvas.height() <= FILLED_ROWS_MAX { usize::MAX } else { rows.len() + ERROR_ROWS_MAX + 2 };
    let mut inside = canvas.popup(form.spec.title, WIDTH, height);
    let focused = rows.iter().position(|row| matches!(row, Row::Field(index, _) if *index == form.focused));
    let first = scroll_offset(rows.len(), max_rows, focused.unwrap_or_default());
    let has_more = first + max_rows < rows.len();
    for (y, row) in rows.into_iter().skip(first).take(max_rows).enumerate() {
        match row {
            Row::Blank => {}
            Row::Heading(text) => {
                let rule = skin.glyphs.shaft.repeat(max_width.saturating_sub(text.len() + 1));
                inside.line(y, vec![skin.span(Tone::Dim, format!("{text} ")), Span::styled(rule, skin.frame())]);
            }
            Row::Field(index, beside) => {
                let entry = &form.entries[index];
                let is_wrong = shown_error(form, &errors, index).is_some();
                let is_focused = index == form.focused;
                let tone = match (is_wrong, is_focused) {
                    (true, _) => Tone::Bad,
                    (false, true) => Tone::You,
                    (false, false) => Tone::Plain,
                };
                let cursor = if is_focused { skin.glyphs.cursor } else { " " };
                inside.text(y, tone, &format!("{}{cursor}", fit(&entry.label, label_cells - 1, false) + " "));
                // A payload or a value takes the room of its hint.
                let is_wide = entry.is_verbatim && entry.part == Part::Word && !is_wrong;
                let cells = if is_wide { max_width.saturating_sub(label_cells + 2) } else { box_cells };
                let area =
                    Rect { x: inside.area.x + label_cells as u16 + 2, width: cells as u16, ..inside.row(y).area };
                draw_box(model, entry, tone, is_focused, inside.region(area));
                if !is_wide {
                    inside.overlay(beside_at, y, beside);
                }
            }
            Row::Beside(line) => inside.overlay(beside_at, y, line),
        }
    }
    inside.below(inside.height().saturating_sub(note.len())).lines(note);
    if has_more {
        let more = skin.span(Tone::Dim, format!(" {} more options ", skin.glyphs.below));
        canvas.overlay_right(2, canvas.height().saturating_sub(1), more.into());
    }
}

/// Returns a field's error, unless the operator has yet to finish the field.
fn shown_error<'a>(form: &Form, errors: &'a [Option<String>], index: usize) -> Option<&'a String> {
    let is_finished = index != form.focused && !form.entries[index].value().is_empty();
    errors[index].as_ref().filter(|_| form.is_checked || is_finished)
}

fn rows(model: &Model, form: &Form, errors: &[Option<String>], beside_cells: usize) -> Vec<Row> {
    let skin = &model.skin;
    let mut rows = vec![Row::Blank];
    for (index, entry) in form.entries.iter().enumerate() {
        let before = index.checked_sub(1).map(|before| form.entries[before].part);
        match (before, entry.part) {
            (Some(Part::Word), Part::Argument(_)) => rows.extend([Row::Heading("Its arguments"), Row::Blank]),
            (Some(Part::Word | Part::Argument(_)), Part::Option) => rows.extend([Row::Heading("Options"), Row::Blank]),
            _ => {}
        }
        let mut beside = match shown_error(form, errors, index) {
            Some(error) => {
                let mark = skin.span(Tone::Bad, format!("{} ", skin.glyphs.down));
                wrap_within(mark, &skin.span(Tone::Bad, clean(error)), beside_cells, ERROR_ROWS_MAX)
            }
            None => {
                let rows = if index == form.focused { 2 } else { 1 };
                wrap_within(Span::raw(""), &skin.span(Tone::Dim, hint(model, form, index)), beside_cells, rows)
            }
        }
        .into_iter();
        rows.push(Row::Field(index, beside.next().unwrap_or_default()));
        let further = Vec::from_iter(beside.map(Row::Beside));
        rows.extend(if further.is_empty() { vec![Row::Blank] } else { further });
    }
    rows
}

fn hint(model: &Model, form: &Form, index: usize) -> String {
    let entry = &form.entries[index];
    let completion = if index == form.focused { entry.completion(&model.names(&entry.kind)) } else { None };
    match (completion, &form.task) {
        (Some(completion), _) => clean(&format!("{} {completion}", model.skin.glyphs.leads_to)),
        (None, Some(task)) if index == 0 => clean(&format!("{} a task of {}", model.skin.glyphs.good, task.worker)),
        (None, _) if entry.part == Part::Option && !entry.declared.is_empty() && entry.value().is_empty() => {
            "as the task declares".into()
        }
        (None, _) => entry.hint.clone(),
    }
}

fn draw_box(model: &Model, entry: &Entry, tone: Tone, is_focused: bool, mut canvas: Canvas<'_>) {
    let skin = &model.skin;
    let cells = canvas.width().saturating_sub(2);
    let edge = if skin.glyphs.has_blocks { "▎" } else { skin.glyphs.bar };
    let mut line = Line::from(skin.span(if tone == Tone::Plain { Tone::Dim } else { tone }, format!("{edge} ")));
    let [before, cursor, after] = field_spans(skin, &entry.text, cells);
    if is_focused {
        line.extend([before, cursor, after]);
    } else {
        line.push_span(shorten(&escaped(entry.text.text().as_bytes()), cells));
    }
    if entry.text.text().is_empty() {
        let is_payload = entry.is_verbatim && entry.part == Part::Word;
        let grey = if is_payload { &entry.hint } else { &entry.declared };
        line.push_span(skin.span(Tone::Dim, shorten(grey, canvas.width().saturating_sub(line.width()))));
    }
    canvas.fill(match tone {
        _ if !skin.is_painted() => Modifier::UNDERLINED.into(),
        Tone::Bad => skin.wash(tone, 20),
        _ => skin.surface(if is_focused { Surface::Title } else { Surface::Card }),
    });
    canvas.line(0, line);
}

/// Returns the lines at the bottom: an error of the whole form, or else the names to choose from, or else the command.
fn note(model: &Model, form: &Form, is_complete: bool, max_width: usize) -> Vec<Line<'static>> {
    let names = model.names(&form.entries[form.focused].kind);
    let (tone, text, rows) = if !form.error.is_empty() {
        (Tone::Bad, form.error.clone(), ERROR_ROWS_MAX)
    } else if !names.is_empty() {
        (Tone::Dim, format!("known: {}", names.join(" ")), 1)
    } else if is_complete && let Ok(command) = form.command(&model.verbs) {
        (Tone::Dim, format!("same as: {}", command.line(&model.flags)), 1)
    } else {
        return Vec::new();
    };
    wrap_within(Span::raw(""), &model.skin.span(tone, clean(&text)), max_width, rows)
}
