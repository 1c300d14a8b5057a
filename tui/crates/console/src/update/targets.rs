//! Determines the targets of an action in any list or pane: the marked rows, or else the row under the cursor.

use std::sync::Arc;

use raftdeck_admin::list::object::ObjectId;
use raftdeck_cluster::world::{fact::Slot, node::Node};
use raftdeck_text::tone::Tone;
use raftdeck_types::JobState;

use crate::{
    lists::{
        self,
        declaration::List,
        row::{self, Row, Table},
    },
    model::{Model, listing::FeedKind, view::View},
};

/// Maximum number of marked rows. Each one may become a separate command.
const MARKS_MAX: usize = 10_000;

/// Returns the target rows, of which there is at least one. If all jobs of a query are marked, they form a single row.
pub(crate) fn rows(model: &Model) -> Result<Vec<Row>, String> {
    let Some(list) = model.list() else {
        let rows = Vec::from_iter(nodes(model).into_iter().map(|node| lists::nodes::row(&model.live, node)));
        return if rows.is_empty() { Err("no node under the cursor".into()) } else { Ok(rows) };
    };
    let listing = model.listing(list);
    // A row's page shows no marks, so its actions apply only to that row.
    if model.view == View::Page || !has_marks(model, list) {
        return Ok(vec![model.row().ok_or_else(|| format!("no row of {} under the cursor", list.name))?]);
    }
    if listing.marking.is_some() {
        return Err("the other pages are still being marked".into());
    }
    if listing.is_all_marked {
        let query = model.filter().ok_or("the filter of the marked jobs is gone")?.query.clone();
        return Ok(vec![
            Row::default().paused(query.states() == [JobState::Suspended]).with_object(ObjectId::Jobs(query)),
        ]);
    }
    // Refresh the marked rows, since their objects may have changed since they were marked.
    let mut marks = listing.marks.clone();
    for row in &model.listed(list).table.rows {
        if let Some(marked) = marks.get_mut(&row.id) {
            marked.clone_from(row);
        }
    }
    Ok(marks.into_values().collect())
}

/// Returns the target nodes of the cluster view.
pub(crate) fn nodes(model: &Model) -> Vec<&Node> {
    let slots = if model.marked.is_empty() { vec![Slot(model.cursor)] } else { model.marked.iter().copied().collect() };
    slots.into_iter().filter_map(|slot| model.live.node(slot)).collect()
}

fn has_marks(model: &Model, list: &List) -> bool {
    let listing = model.listing(list);
    listing.is_all_marked || listing.marking.is_some() || !listing.marks.is_empty()
}

pub(crate) fn toggle_mark(model: &mut Model, list: &List) -> Result<(), String> {
    let Some(row) = model.row() else { return Ok(()) };
    let listing = model.listing_mut(list);
    if listing.is_all_marked {
        return Err(format!("all matching jobs are marked; to leave this one out, add !id:{} to the filter", row.id));
    }
    if listing.marking.is_some() {
        return Err("the other pages are still being marked".into());
    }
    if listing.marks.remove(&row.id).is_none() {
        listing.marks.insert(row.id.clone(), row);
    }
    Ok(())
}

/// Marks all rows that match the filter, on every page. If they are marked, removes the marks.
pub(crate) fn mark_all(model: &mut Model, list: &List) -> Result<(), String> {
    let listed = model.listed(list);
    let listing = model.listing(list);
    // The nodes can act on all jobs of a query themselves, so we need not fetch every page.
    let is_by_query = list.has_query && list.count.is_some();
    // Guess whether everything is already marked. On a list with several pages, that takes marks beyond this page.
    let is_page_marked = !listing.marks.is_empty() && listed.rows().all(|row| listing.marks.contains_key(&row.id));
    let was_all = listing.is_all_marked
        || (!is_by_query && is_page_marked && (listed.is_single_page || listing.marks.len() > listed.len()));
    // We can only mark the rows directly if those on screen are current and complete. Otherwise we fetch every page.
    let has_answer = listing.feeds.get(&FeedKind::Rows).is_some_and(|feed| feed.answer.is_some());
    let is_outdated = has_answer && model.answer(list, FeedKind::Rows).is_none();
    let has_all =
        listed.is_single_page && !is_outdated && !listed.table.is_partial && listed.table.partial_reply.is_none();
    if is_by_query && model.filter().is_none() {
        return Err("filter the jobs first: press / or f".into());
    }
    model.unmark();
    if was_all {
        return Ok(());
    }
    if is_by_query {
        model.listing_mut(list).is_all_marked = true;
    } else if has_all {
        model.listing_mut(list).marks = listed.rows().map(|row| (row.id.clone(), row.clone())).collect();
    } else if list.read.is_some() && model.is_live() {
        model.listing_mut(list).marking = Some(String::new());
    } else {
        return Err("nothing is marked: not all rows are known".into());
    }
    Ok(())
}

/// Handles a page that was fetched in order to mark all rows. If the page cannot be marked, clears all marks.
pub(crate) fn mark_page(model: &mut Model, list: &List, page: Result<Arc<Table>, String>) {
    if model.listing(list).marking.is_some()
        && let Err(why) = page.and_then(|page| add_marks(model, list, &page))
    {
        model.unmark();
        model.notify(Tone::Bad, format!("nothing is marked: {why}"));
    }
}

/// Marks the page's rows that match the filter, and notes which page to fetch next.
fn add_marks(model: &mut Model, list: &List, page: &Table) -> Result<(), String> {
    if page.is_partial || page.partial_reply.is_some() {
        return Err("not all rows can be listed; narrow the filter, or mark rows with space".into());
    }
    let filter = model.query(list, FeedKind::Marks).filter;
    let listing = model.listing_mut(list);
    listing
        .marks
        .extend(page.rows.iter().filter(|row| row::matches(row, &filter)).map(|row| (row.id.clone(), row.clone())));
    listing.marking.clone_from(&page.next);
    if listing.marks.len() > MARKS_MAX {
        return Err(format!(
            "at least {} rows match, the limit is {MARKS_MAX}; narrow the filter",
            listing.marks.len()
        ));
    }
    Ok(())
}
