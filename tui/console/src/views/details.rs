//! The object under the cursor, beside or below its list. What the columns do not show comes first.

use raftdeck_types::ordered::Order as _;

use super::canvas::{Canvas, Line};
use crate::{
    lists::{declaration::List, row::Row},
    model::{Model, listing::Part},
    style::{
        text::{fit, fold, width},
        theme::Tone,
    },
};

/// Cells of a label, with the spaces around it.
const LABEL_CELLS_MIN: usize = 14;

/// Ends a field of which further lines are left out.
const MORE: &str = " ...";

struct Field {
    label: &'static str,
    tone: Tone,
    lines: Vec<String>,
    /// The list names it among its details.
    is_leading: bool,
    /// The number of its lines that are drawn.
    shown: usize,
}

pub(super) fn draw(model: &Model, list: &List, listed: &Row, canvas: Canvas<'_>) {
    let skin = &model.skin;
    let read = model.answer(list, Part::Details).and_then(|(table, _)| table.rows.first());
    let error = model.listing(list).feeds.get(&Part::Details).and_then(|feed| feed.error.clone());
    let (tone, state) = match error {
        Some(why) if model.is_live() => (Tone::Warn, why),
        _ => (Tone::Dim, format!("{} opens the page", model.keys.label("details"))),
    };
    let mut canvas = canvas.with_frames(Tone::Dim, Tone::Title);
    let mut canvas = canvas.frame("Details", tone, &state);
    let row = read.unwrap_or(listed);
    let label_cells = row.fields.iter().map(|(label, ..)| width(label) + 2).fold(LABEL_CELLS_MIN, usize::max);
    let room = canvas.width().saturating_sub(label_cells);
    let mut fields = fields(model, list, row, room, canvas.height());
    let leading = fields.partition_point(|field| field.is_leading);
    let left = share(&mut fields[..leading], canvas.height());
    share(&mut fields[leading..], left);
    let mut lines = Vec::new();
    for field in &fields {
        for at in 0..field.shown {
            let label = if at == 0 { format!(" {}", field.label) } else { String::new() };
            let mut text = field.lines[at].clone();
            if at + 1 == field.shown && field.shown < field.lines.len() {
                // The last row takes what fits of the rest, because indented JSON begins with a lone bracket.
                text.extend(field.lines[field.shown..].iter().map(|line| format!(" {}", line.trim())));
                text = fit(&text, room.saturating_sub(MORE.len()), false).trim_end().to_owned() + MORE;
            }
            lines.push(Line::from(vec![
                skin.span(Tone::Title, fit(&label, label_cells, false)),
                skin.span(field.tone, text),
            ]));
        }
    }
    canvas.lines(lines);
}

fn fields(model: &Model, list: &List, row: &Row, room: usize, height: usize) -> Vec<Field> {
    let mut fields = Vec::new();
    for (label, value, tone) in &row.fields {
        let whole = value.whole(model.skin.zone, model.shown().now.unix_ms);
        let lines = whole.iter().flat_map(|line| fold(line, room)).take(2 * height).map(str::to_owned).collect();
        fields.push(Field { label, tone: *tone, lines, is_leading: list.details.contains(label), shown: 0 });
    }
    fields.order_by_key(|field| {
        let place = list.details.iter().position(|label| *label == field.label);
        (place.unwrap_or(usize::MAX), list.columns.iter().any(|(label, _)| *label == field.label))
    });
    fields
}

/// Gives rows to the fields in turn, so that a long one hides no other. Returns the rows that are left.
fn share(fields: &mut [Field], mut rows: usize) -> usize {
    while rows > 0
        && let Some(field) =
            fields.iter_mut().filter(|field| field.shown < field.lines.len()).min_by_key(|field| field.shown)
    {
        field.shown += 1;
        rows -= 1;
    }
    rows
}
