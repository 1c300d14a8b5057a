//! Draws the details of the selected row, beside or below its list. Fields that the row already shows in full are
//! omitted.

use std::sync::Arc;

use raftdeck_cluster::world::fact::Fact;
use raftdeck_shared::wire::Job;
use raftdeck_text::{
    cells::{clean, width},
    tone::Tone,
};

use super::{
    jobs,
    widgets::canvas::{Canvas, Line},
};
use crate::{
    lists::{self, declaration::List, row::Row},
    model::{Model, listing::FeedKind},
    style::text::{fit, hard_wrap},
};

/// Minimum width of a label, including its padding.
const LABEL_CELLS_MIN: usize = 14;

/// Appended to a field whose remaining lines are cut off.
const MORE: &str = " ...";

struct Field {
    label: &'static str,
    tone: Tone,
    lines: Vec<String>,
    /// True if the list declares this field in its `details`, which gives it priority.
    is_leading: bool,
    /// How many of the field's lines are drawn.
    shown: usize,
}

pub(super) struct Details<'a> {
    model: &'a Model,
    pub(super) list: &'static List,
    title: String,
    row: Row,
    /// The job that the row is about, once its details have been read.
    job: Option<Arc<Job>>,
}

impl<'a> Details<'a> {
    /// Collects the details for the row `listed`. `in_row` names the fields that the list already shows in full.
    /// Returns `None` if there is nothing more to show or to fetch.
    pub(super) fn new(model: &'a Model, list: &'static List, listed: &Row, in_row: &[&str]) -> Option<Details<'a>> {
        // A cursor that follows the newest row may move faster than details arrive. Keep showing the last details, with
        // their id in the title.
        let listing = model.listing(list);
        let last_answer = listing.feeds.get(&FeedKind::Details).and_then(|feed| feed.answer.as_ref());
        let last_read = last_answer.filter(|_| listing.cursor.is_none() && model.is_live()).map(|(_, table, _)| table);
        let read = model.answer(list, FeedKind::Details).map(|(table, _)| table).or(last_read);
        let mut row = read.and_then(|table| table.rows.first()).unwrap_or(listed).clone();
        let title = if row.id == listed.id { "Details".to_owned() } else { format!("Details of {}", clean(&row.id)) };
        // Keep the list's declared detail fields, such as an error, because a table cell shows only one line of them.
        row.fields.retain(|(label, ..)| list.details.contains(label) || !in_row.contains(label));
        let job = match read.and_then(|table| table.fact.as_ref()) {
            Some(Fact::Job(job)) => Some(Arc::clone(job)),
            _ => model.shown().job.clone().filter(|job| *list == lists::jobs::LIST && job.id.to_string() == row.id),
        };
        (!row.fields.is_empty() || list.read_details.is_some()).then_some(Details { model, list, title, row, job })
    }

    pub(super) fn draw(&self, mut canvas: Canvas<'_>) {
        let Details { model, list, row, .. } = self;
        let skin = &model.skin;
        let error = model.listing(list).feeds.get(&FeedKind::Details).and_then(|feed| feed.error.clone());
        let (tone, state) = match error {
            Some(why) if model.is_live() => (Tone::Warn, why),
            _ => (Tone::Dim, format!("{} all fields", model.keys.label("details"))),
        };
        if let Some(job) = &self.job {
            let state = fit(&state, width(&state).min(canvas.width() / 2), false);
            return jobs::details::draw(model, job, row, skin.span(tone, state).into(), canvas);
        }
        let mut canvas = canvas.frame(&self.title, tone, &state);
        let label_cells = row.fields.iter().map(|(label, ..)| width(label) + 2).fold(LABEL_CELLS_MIN, usize::max);
        let value_width = canvas.width().saturating_sub(label_cells);
        let mut fields = wrap_fields(model, list, row, value_width, canvas.height());
        // The declared detail fields come first, and get their rows first. The other fields share what is left.
        let leading = fields.partition_point(|field| field.is_leading);
        let left = share_rows(&mut fields[..leading], canvas.height());
        share_rows(&mut fields[leading..], left);
        let mut lines = Vec::new();
        for field in &fields {
            for index in 0..field.shown {
                let label = if index == 0 { format!(" {}", field.label) } else { String::new() };
                let mut text = field.lines[index].clone();
                if index + 1 == field.shown && field.shown < field.lines.len() {
                    text = fit(&text, value_width.saturating_sub(MORE.len()), false).trim_end().to_owned() + MORE;
                }
                let label = skin.span(Tone::Dim, fit(&label, label_cells, false));
                lines.push(Line::from(vec![label, skin.span(field.tone, text)]));
            }
        }
        if lines.is_empty() {
            canvas.text(0, Tone::Dim, if model.is_live() { " loading" } else { " only a running cluster has more" });
        }
        canvas.lines(lines);
    }
}

/// Wraps each field's value to `value_width` cells, and sorts the list's declared detail fields to the front.
fn wrap_fields(model: &Model, list: &List, row: &Row, value_width: usize, height: usize) -> Vec<Field> {
    let mut fields = Vec::new();
    for (label, value, tone) in &row.fields {
        let full_value = value.detail_lines(model.skin.zone, model.shown().now.unix_ms);
        let lines = full_value
            .iter()
            .flat_map(|line| hard_wrap(line, value_width))
            .take(height + 1)
            .map(str::to_owned)
            .collect();
        fields.push(Field { label, tone: *tone, lines, is_leading: list.details.contains(label), shown: 0 });
    }
    fields.sort_by_key(|field| list.details.iter().position(|label| *label == field.label).unwrap_or(usize::MAX));
    fields
}

/// Hands out rows to the fields round-robin, so that a long field cannot hide the others. Returns the number of rows
/// left.
fn share_rows(fields: &mut [Field], mut rows: usize) -> usize {
    while rows > 0
        && let Some(field) =
            fields.iter_mut().filter(|field| field.shown < field.lines.len()).min_by_key(|field| field.shown)
    {
        field.shown += 1;
        rows -= 1;
    }
    rows
}
