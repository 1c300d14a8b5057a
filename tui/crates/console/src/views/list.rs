//! Draws a view's lists (jobs, queues and so on), either stacked vertically or one at a time.
//!
//! A list fetches its rows, its total count and a row's details in separate requests. [`FeedKind`] names them.

use std::collections::BTreeMap;

use raftdeck_text::{
    cells::{clean, width},
    count, format_span_ms,
    tone::Tone,
};
use ratatui::layout::Rect;

use super::{
    details::Details,
    in_group, jobs,
    overview::depth,
    widgets::{
        canvas::{Canvas, Line, Span, scroll_offset},
        table::{self, Column, MARGIN, Table},
    },
};
use crate::{
    lists::{
        self,
        declaration::{List, Scope},
        row::{Row, Value},
    },
    model::{
        Hit, Model, Source,
        bindings::Action,
        listing::{FeedKind, Listed, STALE_AFTER_MS},
        view::View,
    },
    style::text::{fit, fit_name},
};

/// Maximum column widths when space is short. The last column usually holds long text, of which we can show less. On a
/// wide screen it may have more, at the cost of the least important columns.
const COLUMN_MAX: usize = 28;
const LAST_COLUMN_MAX: usize = 20;
const OTHER_COLUMNS_MIN: usize = 75;

/// From this width on, columns are always two cells apart.
const WIDE_GAPS_FROM: usize = 110;

/// How many rows around the cursor we measure to choose the column widths.
const MEASURED_MAX: usize = 200;

/// Minimum width for showing the selected row's details beside the lists rather than below them.
const WIDTH_DETAILS: u16 = 160;

/// Minimum height of the details below the lists, including their title.
const DETAILS_ROWS_MIN: usize = 3;

pub(super) fn draw(model: &Model, mut canvas: Canvas<'_>) {
    let area = canvas.area;
    let beside = Rect { width: area.width - area.width / 3, ..area };
    let is_wide = area.width >= WIDTH_DETAILS && !model.zoom;
    // The details omit fields that the table shows in full, so they depend on how wide the table is.
    let details = |lists: Rect| {
        let (list, row) = model.list().zip(model.row())?;
        let table = fit_table(model, list, &model.listed(list), lists.width.saturating_sub(2).into());
        let is_shown_in_full = |column: &&Column<usize>| width(&cell(model, list, &row, column.key).0) <= column.width;
        let in_row =
            Vec::from_iter(table.columns.iter().filter(is_shown_in_full).map(|column| list.columns[column.key].field));
        Details::new(model, list, &row, &in_row)
    };
    if is_wide && let Some(details) = details(beside) {
        details.draw(canvas.region(Rect { x: beside.right(), ..area }));
        return draw_lists(model, None, canvas.region(beside));
    }
    draw_lists(model, details(area), canvas);
}

/// Draws the lists, and the selected row's details in any rows left over.
fn draw_lists(model: &Model, selected: Option<Details<'_>>, mut canvas: Canvas<'_>) {
    let shown = model.lists_shown();
    let focus = model.list();
    let mut top = if model.view == View::Queues { depth::draw(model, canvas.below(0)) } else { 0 };
    if model.view.lists().count() > shown.len() {
        top = draw_list_names(model, canvas.below(0));
    }
    let lists = Vec::from_iter(shown.into_iter().map(|list| (list, model.listed(list))));
    // Each list gets a row for its title. The other rows are handed out round-robin, favouring the focused list. The
    // last list gets any rows that no list wants.
    let wanted = Vec::from_iter(lists.iter().map(|(list, listed)| {
        // The jobs keep their room, so that the chips and the details stay in place as jobs come and go.
        let rows = if **list == lists::jobs::LIST { canvas.height() } else { listed.len() };
        1 + notes(model, list, listed).len() + rows + usize::from(listed.len() > 0)
    }));
    let total_rows = canvas.height().saturating_sub(top + 1);
    let free = total_rows.saturating_sub(wanted.iter().sum());
    let details_rows = match &selected {
        // If the list declares extra details, reserve two fifths of the height for them, unless zoomed.
        Some(details) if !details.list.details.is_empty() && !model.zoom => free.max(total_rows * 2 / 5),
        Some(_) => free,
        None => 0,
    };
    let details_rows = if details_rows < DETAILS_ROWS_MIN { 0 } else { details_rows };
    let mut heights = vec![1; lists.len()];
    let mut left = total_rows.saturating_sub(details_rows + lists.len());
    while left > 0 {
        let too_short = (0..lists.len()).filter(|index| heights[*index] < wanted[*index]);
        // The list with the lowest score gets the next row. An unfocused list's score grows twice as fast, so the
        // focused list ends up about twice as tall.
        let score = |index: &usize| {
            if Some(lists[*index].0) == focus { heights[*index] } else { 2 * heights[*index].max(2) - 3 }
        };
        let next = too_short.min_by_key(score).unwrap_or(lists.len() - 1);
        heights[next] += 1;
        left -= 1;
    }
    for (index, ((list, listed), height)) in lists.iter().zip(heights).enumerate() {
        let area = Rect { height: height as u16 + 1, ..canvas.below(top).area };
        let is_focused = Some(*list) == focus;
        let mut region = canvas.region(area).with_focus(is_focused && lists.len() > 1);
        region.drawn.hits.push((area, Hit::Action(Action::List(list))));
        draw_list(model, list, listed, is_focused, region.below(0));
        if index > 0 {
            region.join_to_frame_above();
        }
        top += height;
    }
    if let Some(details) = selected
        && details_rows > 0
    {
        details.draw(canvas.below(top));
        canvas.below(top).join_to_frame_above();
    }
}

/// Draws the names of all lists, for a view that shows only one at a time. Returns the number of rows used.
fn draw_list_names(model: &Model, mut canvas: Canvas<'_>) -> usize {
    let mut line = Line::default();
    for list in model.view.lists().filter(|list| model.allows(Action::List(list))) {
        let style = if model.list() == Some(list) { model.skin.selection() } else { model.skin.style(Tone::Dim) };
        canvas.hit(0, line.width() + 1..line.width() + 1 + list.name.len(), Hit::Action(Action::List(list)));
        line.extend([Span::raw(" "), Span::styled(list.name, style)]);
    }
    canvas.line(0, line);
    1
}

/// Returns a notice if the requested data is unavailable, was refused, is still loading or is stale.
pub(super) fn data_notice(model: &Model, list: &List, kind: FeedKind) -> Option<(Tone, String)> {
    if !model.is_live() {
        let when = if matches!(model.source, Source::Cluster) {
            "the past does not have them (L shows now)"
        } else {
            "only a running cluster has them"
        };
        if list.has_query
            && kind == FeedKind::Rows
            && model.filters.get(list.name).is_some_and(|filter| !filter.is_empty())
        {
            return Some((
                Tone::Warn,
                "the page as it was shown then: only a running cluster applies the filter".into(),
            ));
        }
        return list.local_rows.is_none().then(|| (Tone::Dim, when.into()));
    }
    if let Err(why) = model.check_role(list.name, list.roles) {
        return Some((Tone::Warn, why));
    }
    let feed = model.listing(list).feeds.get(&kind)?;
    if model.is_time_stopped() && (feed.error.is_some() || feed.answer.is_none()) {
        // A leader serves a read only after its followers confirm its leadership, which needs time to run.
        return Some((
            Tone::Warn,
            format!("this read waits while time is stopped; {} lets it run", model.keys.label("pause")),
        ));
    }
    if list.has_query && kind == FeedKind::Rows && feed.error.is_none() && model.answer(list, kind).is_none() {
        return Some((Tone::Dim, "loading".into()));
    }
    // If the current query has no reply yet, use the age of the last rows that we received.
    let last_ms = feed.answer.as_ref().map(|(.., at_ms)| model.now.run_ms.saturating_sub(*at_ms));
    let age_ms = model.answer(list, kind).map(|(_, age_ms)| age_ms).or(last_ms.filter(|_| kind == FeedKind::Rows));
    // An expensive list is refreshed less often, so its data may be older before we call it stale.
    let fresh_ms = if list.is_expensive { 10 * STALE_AFTER_MS } else { STALE_AFTER_MS };
    let old = age_ms.filter(|age_ms| *age_ms > fresh_ms).map(|age_ms| format!("{} old", format_span_ms(age_ms)));
    let is_long_search =
        list.has_query && model.filter().is_some() && (!feed.is_in_flight || feed.partial_reply.is_some());
    match (old, &feed.error) {
        (Some(old), Some(why)) => Some((Tone::Bad, format!("{old}: {why}"))),
        (Some(old), None) if is_long_search => {
            Some((Tone::Plain, format!("{old}: a long search is repeated less often")))
        }
        (Some(old), None) => Some((Tone::Warn, format!("{old}: waiting for the cluster"))),
        (None, Some(why)) => Some((Tone::Bad, why.clone())),
        (None, None) => age_ms.is_none().then(|| (Tone::Dim, "loading".into())),
    }
}

/// Returns the notes to show above the rows. Dim notices such as "loading" are shown in place of the rows instead.
fn notes(model: &Model, list: &List, listed: &Listed) -> Vec<(Tone, String)> {
    let notice = data_notice(model, list, FeedKind::Rows).filter(|(tone, _)| *tone != Tone::Dim);
    let counted = model.answer(list, FeedKind::Count).into_iter().flat_map(|(table, _)| &table.notes);
    let is_order_refused =
        !listed.is_single_page && (model.listing(list).sort.is_some() || model.listing(list).is_reversed);
    let unsorted =
        is_order_refused.then(|| (Tone::Warn, "not sorted: there are other pages; narrow the filter (/) first".into()));
    notice
        .into_iter()
        .chain(unsorted)
        .chain(listed.table.notes.iter().chain(counted).map(|(tone, text)| (*tone, clean(text))))
        .collect()
}

/// Returns the title of a list or of a row's full-screen page, including the group and node that it refers to.
pub(super) fn title(model: &Model, list: &List, name: &str) -> String {
    let name = format!("{}{}", name[..1].to_uppercase(), &name[1..]);
    match list.scope {
        Scope::Cluster => name,
        Scope::Group => in_group(model, &name),
        Scope::Replica => in_group(model, &format!("{name} of {}", model.query(list, FeedKind::Rows).node)),
    }
}

fn draw_list(model: &Model, list: &'static List, listed: &Listed, is_focused: bool, mut canvas: Canvas<'_>) {
    let listing = model.listing(list);
    let filter = model.filters.get(list.name).filter(|filter| !filter.is_empty());
    let notes = notes(model, list, listed);
    let empty = match data_notice(model, list, FeedKind::Rows) {
        _ if listed.len() > 0 => String::new(),
        Some((Tone::Dim, text)) => text,
        Some(_) => String::new(),
        None if listed.table.partial_reply.is_some() => "no match so far".into(),
        None if listed.table.next.is_some() => "no match so far (down looks further)".into(),
        None if filter.is_some() => format!("no matching {} (esc clears the filter)", list.name),
        None => list.empty.into(),
    };
    let more = if listed.table.next.is_some() { "+" } else { "" };
    let is_single_page = listed.table.next.is_none() && listing.pages.is_empty();
    // Build the status text in the frame's upper border: the filter, row count, paging and sort order.
    let mut parts = Vec::new();
    if let Some(filter) = filter {
        parts.push(format!("/{}", filter.text));
    }
    if canvas.height() < 3 {
        parts.push(empty.clone());
    }
    if listed.len() > 0 {
        parts.push(count(listed.len(), "row").replacen(' ', &format!("{more} "), 1));
    }
    if !is_single_page && let Some((total, _)) = model.answer(list, FeedKind::Count) {
        parts.push(total.state.clone());
    }
    if !listing.pages.is_empty() {
        parts.push("further down (g: top)".into());
    }
    if listed.is_single_page
        && let Some(column) = listing.sort
    {
        parts.push(format!("by {}", list.columns[column].field));
    }
    if listed.is_single_page && listing.is_reversed {
        parts.push("reversed".into());
    }
    parts.push(clean(&listed.table.state));
    parts.retain(|part| !part.is_empty());
    let state = parts.join("  ");
    let mut inside = canvas.frame(&title(model, list, list.name), Tone::Dim, &state);
    let chip_rows =
        if *list == lists::jobs::LIST && inside.height() > 4 { jobs::chips::draw(model, inside.below(0)) } else { 0 };
    let mut inside = inside.below(chip_rows);
    // Notes may take at most half of the height, unless there are no rows to show.
    let note_rows = notes.len().min(if listed.len() > 0 { inside.height() / 2 } else { usize::MAX });
    let max_width = inside.width().saturating_sub(1);
    let note_line =
        |(tone, text): &(Tone, String)| model.skin.span(*tone, format!(" {}", fit(text, max_width, false))).into();
    inside.lines(notes.iter().take(note_rows).map(note_line));
    if listed.len() == 0 {
        return inside.below(note_rows).text(0, Tone::Dim, &format!(" {empty}"));
    }
    let rows = inside.below(note_rows).area;
    // The titles of the columns are on a rule, if something is above them.
    let has_rule = chip_rows + note_rows > 0 && rows.height > 1;
    if has_rule {
        canvas.below(1 + chip_rows + note_rows).divide();
    }
    draw_table(model, list, listed, is_focused, canvas.region(rows));
}

fn cell(model: &Model, list: &List, row: &Row, column: usize) -> (String, Tone) {
    let (value, tone) = row.get(list.columns[column].field).unwrap_or((&Value::None, Tone::Plain));
    match value {
        Value::State(state) => (jobs::state(&model.skin, *state).content.into_owned(), tone),
        _ => (value.brief(model.skin.zone, model.shown().now.unix_ms), tone),
    }
}

fn draw_table(model: &Model, list: &'static List, listed: &Listed, is_focused: bool, mut canvas: Canvas<'_>) {
    let skin = &model.skin;
    let listing = model.listing(list);
    let table = fit_table(model, list, listed, canvas.width());
    let has_head = canvas.height() > 1;
    if has_head {
        for (start, column) in table.column_offsets() {
            let tone = if listing.sort == Some(column.key) { Tone::Focus } else { Tone::Dim };
            let title = fit(&column.title, width(&column.title).min(column.width), false);
            let indent = if column.is_number { column.width - width(&title) } else { 0 };
            canvas.text_at(start + indent - 1, 0, tone, &format!(" {title} "));
            canvas.hit(0, start..start + column.width, Hit::Column(list, column.key));
        }
    }
    let mut canvas = canvas.below(has_head.into());
    let start = scroll_offset(listed.len(), canvas.height(), listed.cursor);
    let rows = Vec::from_iter(listed.rows().skip(start).take(canvas.height()));
    let texts = |column: usize| Vec::from_iter(rows.iter().map(|row| cell(model, list, row, column).0));
    // Collect each column's visible texts, so that abbreviated names stay distinct from each other.
    let neighbours = BTreeMap::from_iter(table.columns.iter().map(|column| (column.key, texts(column.key))));
    for (line, row) in rows.iter().enumerate() {
        let is_selected = is_focused && start + line == listed.cursor;
        let is_marked = listing.is_all_marked || listing.marks.contains_key(&row.id);
        let own_cell = |column: &Column<usize>| {
            if let Some((Value::Progress(percent, text), _)) = row.get(list.columns[column.key].field) {
                return jobs::progress(skin, *percent, text, column.width);
            }
            let (text, tone) = cell(model, list, row, column.key);
            skin.span(tone, fit_name(&text, &neighbours[&column.key], column.width, column.is_number)).into()
        };
        canvas.line(line, table.row(table::margin(skin, is_selected, is_marked), own_cell));
        canvas.hit(line, 0..usize::MAX, Hit::Row(list, row.id.clone()));
        if is_selected {
            canvas.cursor(line);
        }
    }
}

/// Returns the columns that fit, keyed by their index in the list's columns. Long texts share any leftover width.
fn fit_table(model: &Model, list: &List, listed: &Listed, max_width: usize) -> Table<usize> {
    let measured = listed.rows().skip(scroll_offset(listed.len(), MEASURED_MAX, listed.cursor)).take(MEASURED_MAX);
    let mut wanted = BTreeMap::new();
    let mut columns = Vec::new();
    for (key, column) in list.columns.iter().enumerate() {
        let name = column.field;
        let bar = |row: &Row| if let Some((Value::Progress(..), _)) = row.get(name) { jobs::PROGRESS_CELLS } else { 0 };
        let widest = measured.clone().map(|row| bar(row) + width(&cell(model, list, row, key).0)).max().unwrap_or(0);
        // Skip an empty column, unless it has weight 0, which means that it is always shown.
        if widest == 0 && column.weight > 0 {
            continue;
        }
        let is_number = measured.clone().filter_map(|row| row.get(name)).any(|(value, _)| value.is_number());
        let limit = if key + 1 == list.columns.len() {
            LAST_COLUMN_MAX.max(max_width.saturating_sub(OTHER_COLUMNS_MIN))
        } else {
            COLUMN_MAX
        };
        wanted.insert(key, widest.max(name.len()));
        columns.push(Column {
            key,
            title: name.to_owned(),
            width: wanted[&key].min(limit),
            is_number,
            weight: column.weight,
        });
    }
    // `Table` keeps a row's last cell empty. We want to use that cell, so we offer one more.
    let gap = if max_width >= WIDE_GAPS_FROM { 2 } else { 1 };
    let mut table = Table::new(columns, gap, max_width + 1);
    let cells = |table: &Table<usize>| {
        MARGIN + 1 + table.columns.iter().map(|column| column.width + gap).sum::<usize>().saturating_sub(gap)
    };
    // If the table is still too wide, shrink the widest column, one cell at a time.
    for _ in max_width + 1..cells(&table) {
        if let Some(widest) = table.columns.iter_mut().max_by_key(|column| column.width) {
            widest.width -= 1;
        }
    }
    // Hand any spare cells to the truncated columns, narrowest first.
    for _ in 0..table.spare() {
        let cut = table.columns.iter_mut().filter(|column| column.width < wanted[&column.key]);
        if let Some(narrowest) = cut.min_by_key(|column| column.width) {
            narrowest.width += 1;
        }
    }
    if table.spare() >= table.columns.len() {
        table.gap = 2;
    }
    table
}
