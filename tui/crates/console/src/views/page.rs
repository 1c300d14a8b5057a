//! Draws one row of a list as a full-screen *page*, which shows every field in full and can be scrolled and filtered.

use std::sync::Arc;

use raftdeck_text::tone::Tone;

use super::{
    list::{data_notice, title},
    widgets::canvas::{Canvas, Line},
};
use crate::{
    lists::{declaration::List, row::Row},
    model::{Model, listing::FeedKind},
    style::text::{fit, hard_wrap},
};

/// The width of a label, including its padding.
const LABEL: usize = 14;

/// A field of the row, or a notice, which has no label.
struct Field {
    label: &'static str,
    tone: Tone,
    lines: Arc<Vec<String>>,
    /// The column at which the lines begin.
    indent: usize,
}

pub(super) fn draw(model: &Model, mut canvas: Canvas<'_>) {
    let Some(page) = &model.browse.page else { return };
    let skin = &model.skin;
    let row = model.row();
    let mut fields = Vec::from_iter(notice(model, page.list, row.is_some()));
    if let Some(row) = &row {
        fields.extend(fields_of(model, page.list, row));
    }
    let width = canvas.width().saturating_sub(2);
    let height = canvas.height().saturating_sub(2);

    // Stop scrolling once the last line is visible.
    let all: usize = fields.iter().map(|field| field.lines.len()).sum();
    let top_max = all.saturating_sub(lines_that_fit_at_end(&fields, width, height).max(1));
    let top = page.top.min(top_max);
    canvas.drawn.top_max = Some(top_max);

    let mut footer = model.filter().map_or(String::new(), |filter| format!("/{}  ", filter.text));
    if top_max > 0 {
        footer += &format!("line {} of {all}{}", top + 1, if top < top_max { ", more below" } else { "" });
    }
    let name = match row.as_ref().and_then(|row| row.fields.first()) {
        Some((_, value, _)) => value.brief(skin.zone, model.shown().now.unix_ms),
        None => page.id.clone(),
    };
    let name = format!("{}: {}", title(model, page.list, page.list.name), fit(&name, 40, false).trim_end());
    let lines = fields.iter().flat_map(|field| (0..field.lines.len()).map(move |index| (field, index)));
    let rows = lines.skip(top).flat_map(|(field, index)| field.draw_line(model, index, width));
    canvas.frame(&name, Tone::Dim, &footer).lines(rows);
}

fn notice(model: &Model, list: &List, has_row: bool) -> Option<Field> {
    let kind = if list.read_details.is_some() { FeedKind::Details } else { FeedKind::Rows };
    let (tone, text) = match data_notice(model, list, kind) {
        // A dim notice such as "loading" is only worth showing while we have no row.
        Some((Tone::Dim, _)) | None if has_row => return None,
        Some(notice) => notice,
        None => (Tone::Warn, format!("it is not among the {} of this moment", list.name)),
    };
    Some(Field { label: "", tone, lines: Arc::new(vec![text]), indent: LABEL })
}

/// Returns a row's fields, with only the lines that match the filter.
fn fields_of(model: &Model, list: &List, row: &Row) -> Vec<Field> {
    let mut fields = Vec::new();
    for (label, value, tone) in &row.fields {
        let mut lines = value.detail_lines(model.skin.zone, model.shown().now.unix_ms);
        if let Some(filter) = model.filter() {
            let matching = lines.iter().filter(|line| filter.matches(&format!("{label} {line}"), |_| None));
            lines = Arc::new(matching.cloned().collect());
        }
        // Do not indent a command's output, which is formatted for the full width.
        let indent = if *label == "output" && list.name == "commands" { 0 } else { LABEL };
        fields.push(Field { label, tone: *tone, lines, indent });
    }
    // Move the error to the top, since it is usually what the user is looking for.
    if let Some(index) = fields.iter().position(|field| field.label == "error") {
        fields[..=index].rotate_right(1);
    }
    fields
}

/// Counts the last lines that fit into `height` rows. Lines may wrap, so we count back from the end.
fn lines_that_fit_at_end(fields: &[Field], width: usize, height: usize) -> usize {
    let mut rows = 0;
    let mut fitting = 0;
    for field in fields.iter().rev() {
        for line in field.lines.iter().rev() {
            rows += hard_wrap(line, width.saturating_sub(field.indent)).len();
            if rows > height {
                return fitting;
            }
            fitting += 1;
        }
    }
    fitting
}

impl Field {
    /// Returns the rows that one of the lines wraps into. The first row of the field shows the label.
    fn draw_line(&self, model: &Model, index: usize, width: usize) -> Vec<Line<'static>> {
        let skin = &model.skin;
        let mut rows = Vec::new();
        for text in hard_wrap(&self.lines[index], width.saturating_sub(self.indent)) {
            let label = if index == 0 && rows.is_empty() { format!(" {}", self.label) } else { String::new() };
            let label = skin.span(Tone::Dim, fit(&label, self.indent, false));
            rows.push(Line::from(vec![label, skin.span(self.tone, text.to_owned())]));
        }
        rows
    }
}
