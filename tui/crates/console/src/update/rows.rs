//! Handles the keys common to all lists: cursor, paging, sorting, and the actions that each list declares.

use raftdeck_admin::command::operation::only;
use raftdeck_cluster::{
    diagnosis::Finding,
    world::{World, events::filter::Filter},
};
use raftdeck_shared::query::Query;

use super::{commands, feeds, navigation, targets};
use crate::{
    lists::{
        self,
        declaration::{List, ListAction},
        problems::Destination,
        row::Row,
    },
    model::{
        Model,
        listing::{FeedKind, Page},
        msg::{CommandId, Effect},
        view::View,
    },
};

/// Shows a list and gives it the focus.
pub(crate) fn show(model: &mut Model, list: &'static List) {
    // Clear the marks of the previous list, since the next action would not apply to them.
    if model.list() != Some(list) {
        model.unmark();
    }
    model.browse.focused.insert(View::containing(list), list);
    if model.view != View::containing(list) {
        navigation::open_view(model, View::containing(list));
    }
}

/// Moves the focus `by` lists forward in the view, wrapping around. Skips lists that the user may not read.
pub(crate) fn cycle_list(model: &mut Model, list: &List, by: isize) {
    let all =
        Vec::from_iter(model.view.lists().filter(|other| *other == list || model.check_role("", other.roles).is_ok()));
    let index = all.iter().position(|other| *other == list).unwrap_or_default();
    show(model, all[(index + all.len()).saturating_add_signed(by) % all.len()]);
}

/// Puts the cursor on the row at index `index`, or on the last row if the list is shorter.
pub(crate) fn select(model: &mut Model, list: &List, index: usize) {
    let listed = model.listed(list);
    let index = index.min(listed.len().saturating_sub(1));
    let listing = model.listing_mut(list);
    if let Some(row) = listed.get(index) {
        listing.cursor = Some(row.id.clone());
        listing.cursor_index = index;
        // In the list of nodes, also move the node cursor that the other views use.
        if list.open == Some(ListAction::Node)
            && let Some(slot) = row.argument_value("node").and_then(|name| model.live.slot_by_name(name))
        {
            model.cursor = slot.0;
        }
    }
}

/// Updates the cursors after the rows have changed. If a cursor's row is gone, it moves to the row now in its place.
pub(crate) fn update_cursors(model: &mut Model) {
    for list in model.lists_shown() {
        let is_loading = list.read.is_some() && model.is_live() && model.answer(list, FeedKind::Rows).is_none();
        if is_loading || model.view == View::Page {
            continue;
        }
        let listed = model.listed(list);
        match model.listing(list).cursor {
            Some(_) => select(model, list, listed.cursor),
            None => model.listing_mut(list).anchor = listed.get(listed.cursor).map(|row| row.id.clone()),
        }
    }
}

/// Moves the cursor by `by` rows. At the end of a page it moves on to the next page, and after the last page to the
/// next list on screen. The same applies backwards.
pub(crate) fn step(model: &mut Model, list: &'static List, by: isize) {
    let listed = model.listed(list);
    let shown = model.lists_shown();
    let is_at_end = if by < 0 { listed.cursor == 0 } else { listed.cursor + 1 >= listed.len() };
    let is_loaded = model.answer(list, FeedKind::Rows).is_some();
    let index = shown.iter().position(|other| *other == list).unwrap_or_default();
    let has_rows = |other: &&&List| model.listed(other).len() > 0;
    // The nearest non-empty list on screen in the direction of the move.
    let neighbour =
        if by < 0 { shown[..index].iter().rfind(has_rows) } else { shown[index + 1..].iter().find(has_rows) }.copied();
    let listing = model.listing_mut(list);
    // `isize::MAX` means the last row of this page, so it never moves on to another page or list.
    let is_beyond = is_at_end && by != isize::MAX;
    match (&listed.table.next, neighbour) {
        _ if by == isize::MIN => (listing.cursor, listing.anchor, listing.pages) = (None, None, Vec::new()),
        // The requested page has not arrived, so the rows on screen still belong to the previous page.
        _ if !is_loaded && by > 0 && listing.cursor.as_deref() == Some("") => {}
        (Some(next), _) if is_beyond && by > 0 => {
            if is_loaded {
                listing.pages.push(next.clone());
            }
            // No row has an empty id, so the cursor falls back to position 0 when the new page arrives.
            listing.cursor = Some(String::new());
            listing.cursor_index = 0;
        }
        _ if is_beyond && by < 0 && !listing.pages.is_empty() => {
            if is_loaded {
                listing.pages.pop();
            }
            listing.cursor_index = usize::MAX;
        }
        (_, Some(neighbour)) if is_beyond => {
            show(model, neighbour);
            select(model, neighbour, if by < 0 { usize::MAX } else { 0 });
        }
        _ => select(model, list, listed.cursor.saturating_add_signed(by)),
    }
}

/// Moves to the first row of the first page. Returns true if the list was on another page.
pub(crate) fn rewind(model: &mut Model, list: &List) -> bool {
    let listing = model.listing_mut(list);
    listing.cursor = None;
    listing.anchor = None;
    listing.is_all_marked = false;
    !std::mem::take(&mut listing.pages).is_empty()
}

/// Sorts by a column. `None` restores the source's order.
pub(crate) fn sort(model: &mut Model, list: &List, column: Option<usize>) {
    let listing = model.listing_mut(list);
    listing.sort = column.filter(|column| *column < list.columns.len());
    listing.is_reversed = false;
    listing.anchor = None;
}

/// Opens the details page of the row with the given id.
pub(crate) fn open_page(model: &mut Model, list: &'static List, id: String) {
    model.filters.remove(View::Page.name());
    // Request the details immediately, so that the history records what the page shows.
    if let Some(feed) = model.listing_mut(list).feeds.get_mut(&FeedKind::Details) {
        feed.last_request = None;
    }
    model.browse.page = Some(Page { list, id, top: 0 });
    navigation::open_view(model, View::Page);
}

/// Opens the details page of the row under the cursor, and keeps the cursor on that row.
pub(crate) fn open_details(model: &mut Model, list: &'static List) {
    if let Some(row) = model.row()
        && model.view != View::Page
    {
        select(model, list, model.listed(list).cursor);
        open_page(model, list, row.id);
    }
}

pub(crate) fn run_action(model: &mut Model, list: &'static List, action: ListAction) -> Result<Vec<Effect>, String> {
    let row = model.row();
    let no_row = || format!("no row of {} under the cursor", list.name);
    let argument = |name| row.as_ref().and_then(|row| row.argument_value(name)).ok_or_else(no_row);
    match action {
        ListAction::Run(verb) if model.view != View::Page && !model.listing(list).marks.is_empty() => {
            return Err(format!("{verb} applies to all {}, not to marked ones (esc removes the marks)", list.name));
        }
        ListAction::Run(verb) => return commands::confirm_or_start_words(model, &Vec::from_iter(verb.split(' '))),
        ListAction::Apply(operation) => return commands::apply(model, operation),
        ListAction::Form(spec) => {
            // A form that edits a row is prefilled from that row. The `group` field defaults to the selected group.
            let chosen = if spec.edits { Some(only("this form", &targets::rows(model)?)?.clone()) } else { None };
            let row = chosen.as_ref();
            if let Some(why) = row.and_then(|row| row.argument_value("not editable")) {
                return Err(format!("this cannot be edited here: {why}"));
            }
            let group = feeds::group(model, list).map(|group| group.0.to_string());
            let given = |name: &str| match row.and_then(|row| row.argument_value(name)) {
                Some(value) => Some(value.to_owned()),
                None if name == "group" => group.clone(),
                None => None,
            };
            commands::open_form(model, spec, given)?;
        }
        ListAction::JobsOfRow => {
            let jobs = row.ok_or_else(no_row)?.jobs.ok_or("no query selects exactly the jobs of this row")?;
            toggle_jobs(model, list, jobs);
        }
        ListAction::JobsInState(state) => toggle_jobs(model, list, Query::default().in_states(&[state])),
        ListAction::FailedJobs => toggle_jobs(model, list, "state:failed".parse().expect("it is a query")),
        ListAction::Follow => {
            let finding = finding(model.shown(), &row.ok_or_else(no_row)?)?;
            jump(model, Destination::for_problem(&finding));
        }
        ListAction::Node => {
            model.cursor = model.live.slot_by_name(argument("node")?).ok_or_else(no_row)?.0;
            navigation::open_view(model, View::Log);
        }
        ListAction::PictureOfJob => {
            super::job::follow(model, row.ok_or_else(no_row)?.id.parse().map_err(|_| no_row())?)?;
        }
        ListAction::Remedy => {
            let finding = finding(&model.live, only("a remedy", &targets::rows(model)?)?)?;
            return follow_remedy(model, &finding);
        }
        ListAction::Stop => {
            let stop = |row: &Row| commands::stop(model, CommandId(row.id.parse().map_err(|_| no_row())?));
            return targets::rows(model)?.iter().map(stop).collect();
        }
    }
    Ok(Vec::new())
}

/// Opens a list with the given filter, and puts the cursor on the given row.
pub(super) fn jump(model: &mut Model, Destination { list, filter, row }: Destination) {
    model.filters.insert(list.name, filter);
    model.unmark();
    rewind(model, list);
    model.listing_mut(list).cursor = row;
    show(model, list);
}

/// Filters the jobs list by `jobs`. If that filter is already active, clears it.
fn toggle_jobs(model: &mut Model, from: &List, jobs: Query) {
    let is_shown = *from == lists::jobs::LIST && model.filter().is_some_and(|filter| filter.query == jobs);
    let filter = if is_shown { Filter::default() } else { Filter::of_query(jobs) };
    jump(model, Destination::filtered(&lists::jobs::LIST, filter));
}

fn finding(world: &World, row: &Row) -> Result<Finding, String> {
    let problems = world.problems();
    let found = problems.iter().find(|finding| lists::problems::row_id(finding) == row.id);
    found.cloned().ok_or_else(|| "this problem has ended".to_owned())
}

/// Offers to run the command that fixes a problem. For failed jobs, opens the list of errors instead.
pub(super) fn follow_remedy(model: &mut Model, finding: &Finding) -> Result<Vec<Effect>, String> {
    if let Some(command) = finding.command() {
        return commands::confirm_remedy(model, &command.words());
    }
    let destination = Destination::for_problem(finding);
    if *destination.list != lists::errors::LIST {
        return Err(format!("no command does this: {}", finding.remedy()));
    }
    // Only the operator knows which errors have been fixed, so just show the list of errors.
    jump(model, destination);
    Ok(Vec::new())
}
