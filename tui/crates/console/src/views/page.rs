//! Draws one row of a list as a full-screen *page*, which shows every field in full and can be scrolled and filtered.

use std::sync::Arc;

use raftdeck_text::tone::Tone;

use super::{
    list::{data_notice, title},
    widgets::canvas::{Canvas, Line},
};
use crate::{
    model::{Model, listing::FeedKind},
    style::text::{fit, hard_wrap},
};

/// The width of a label, including its padding.
const LABEL: usize = 14;

pub(super) fn draw(model: &Model, mut canvas: Canvas<'_>) {
    let Some(page) = &model.browse.page else { return };
    let skin = &model.skin;
    let list = page.list;
    let row = model.row();
    let full_field = |(label, value, tone): &(&'static str, crate::lists::row::Value, Tone)| {
        (*label, *tone, value.detail_lines(skin.zone, model.shown().now.unix_ms))
    };
    let mut fields = Vec::from_iter(row.iter().flat_map(|row| &row.fields).map(full_field));
    // Move the error to the top, since it is usually what the user is looking for.
    if let Some(index) = fields.iter().position(|(label, ..)| *label == "error") {
        fields[..=index].rotate_right(1);
    }
    if let Some(filter) = model.filter() {
        for (label, _, lines) in &mut fields {
            *lines = Arc::new(
                lines.iter().filter(|line| filter.matches(&format!("{label} {line}"), |_| None)).cloned().collect(),
            );
        }
    }
    let kind = if list.read_details.is_some() { FeedKind::Details } else { FeedKind::Rows };
    let gone = row.is_none().then(|| (Tone::Warn, format!("it is not among the {} of this moment", list.name)));
    // Put any notice first. A dim notice such as "loading" is only worth showing while we have no row.
    let notice = data_notice(model, list, kind).or(gone).filter(|(tone, _)| row.is_none() || *tone != Tone::Dim);
    fields.splice(..0, notice.map(|(tone, text)| ("", tone, Arc::new(vec![text]))));

    // Do not indent a command's output, which is formatted for the full width.
    let indent = |label: &str| if label == "output" && list.name == "commands" { 0 } else { LABEL };
    let width = canvas.width().saturating_sub(2);
    let height = canvas.height().saturating_sub(2);
    let lines = || {
        fields.iter().flat_map(|(label, tone, lines)| {
            lines.iter().enumerate().map(move |(index, line)| (*label, index == 0, *tone, line))
        })
    };
    // Stop scrolling once the last line is visible. Lines may wrap, so count back from the end to see how many fit.
    let all: usize = fields.iter().map(|(.., lines)| lines.len()).sum();
    let mut used = 0;
    let mut fit_at_end = 0;
    for (label, .., line) in lines().rev() {
        used += hard_wrap(line, width.saturating_sub(indent(label))).len();
        if used > height {
            break;
        }
        fit_at_end += 1;
    }
    let top_max = all.saturating_sub(fit_at_end.max(1));
    let top = page.top.min(top_max);
    let filter = model.filter().map_or(String::new(), |filter| format!("/{}  ", filter.text));
    let position = if top_max == 0 {
        String::new()
    } else {
        format!("line {} of {all}{}", top + 1, if top < top_max { ", more below" } else { "" })
    };
    let name = row
        .as_ref()
        .and_then(|row| row.fields.first())
        .map_or(page.id.clone(), |(_, value, _)| value.brief(skin.zone, model.shown().now.unix_ms));
    let name = format!("{}: {}", title(model, list, list.name), fit(&name, 40, false).trim_end());
    canvas.drawn.top_max = Some(top_max);
    let rows = lines().skip(top).flat_map(|(label, is_first, tone, line)| {
        hard_wrap(line, width.saturating_sub(indent(label))).into_iter().enumerate().map(move |(index, text)| {
            let shown = if is_first && index == 0 { format!(" {label}") } else { String::new() };
            Line::from(vec![skin.span(Tone::Dim, fit(&shown, indent(label), false)), skin.span(tone, text)])
        })
    });
    canvas.frame(&name, Tone::Dim, &(filter + &position)).lines(rows);
}
