//! Polls the cluster for the data on screen, and handles the replies.
//!
//! A list requests its rows, its count and a row's details separately. Each has a *feed*, which holds its last request
//! and reply.
//!
//! Invariants:
//! - each feed has at most one request in flight, so requests do not pile up on a slow cluster;
//! - the cursor stays on its row. If new rows would push that row off the page, we keep the page starting where it did.

use std::sync::Arc;

use raftdeck_cluster::world::fact::{Fact, Slot};
use raftdeck_shared::ids::GroupId;

use super::targets;
use crate::{
    lists::{
        self,
        declaration::List,
        row::Table,
        source::{Query, Request},
    },
    model::{Dialog, LogText, Model, listing::FeedKind, msg::Effect, view::View},
};

const POLL_EVERY_MS: u64 = 750;

/// Details are polled less often, because they may include a large payload.
const DETAILS_EVERY_MS: u64 = 1_500;

/// We wait at least this many times a search's duration before starting it again, to limit the load on the nodes.
const SEARCH_PAUSE_FACTOR: u64 = 3;

/// Counting is polled rarely, because the leaders must scan all jobs.
const COUNT_EVERY_MS: u64 = 10_000;

pub(crate) fn request(model: &mut Model) -> Vec<Effect> {
    if model.view == View::Log && model.browse.log.node != Some(Slot(model.cursor)) {
        model.browse.log = LogText { node: Some(Slot(model.cursor)), ..LogText::default() };
    }
    stop_hidden_searches(model);
    if !model.is_live() {
        return Vec::new();
    }
    // A details page needs only its details. A list needs its rows and, if it is filtered, the number of matches.
    let mut feeds = Vec::new();
    for list in model.lists_shown() {
        match model.view {
            View::Page if list.read_details.is_some() => feeds.push((list, FeedKind::Details)),
            _ if model.filters.get(list.name).is_none_or(|filter| filter.is_empty()) => {
                feeds.push((list, FeedKind::Rows));
            }
            _ => feeds.extend([(list, FeedKind::Rows), (list, FeedKind::Count)]),
        }
    }
    let mut effects = Vec::new();
    for (list, kind) in feeds {
        effects.extend(request_if_due(model, list, kind, POLL_EVERY_MS));
    }
    if let Some(list) = model.list() {
        if model.listing(list).marking.is_some() {
            effects.extend(request_if_due(model, list, FeedKind::Marks, 0));
        }
        if model.view != View::Page && list.read_details.is_some() && model.row().is_some() {
            effects.extend(request_if_due(model, list, FeedKind::Details, DETAILS_EVERY_MS));
        }
    }
    effects.extend(request_log(model));
    effects
}

/// Abandons the unfinished searches of lists that are no longer shown.
fn stop_hidden_searches(model: &mut Model) {
    let shown = if model.is_live() && model.view != View::Page { model.lists_shown() } else { Vec::new() };
    let hidden = model.browse.listings.iter_mut().filter(|(name, _)| shown.iter().all(|list| list.name != **name));
    for feed in hidden.flat_map(|(_, listing)| listing.feeds.values_mut()) {
        if feed.partial_reply.take().is_some() {
            feed.last_request = None;
        }
    }
}

/// Requests the names used for completion while the operator types, and the queue counts used to preview a remedy.
pub(crate) fn request_names(model: &mut Model) -> Vec<Effect> {
    let is_typing = matches!(model.dialog, Some(Dialog::Form(_) | Dialog::Palette(_))) && model.is_live();
    let offers_remedies = model.view == View::Problems || model.selected_problem().is_some();
    if offers_remedies && model.is_live() && !is_typing {
        return Vec::from_iter(request_if_due(model, &lists::queues::LIST, FeedKind::Rows, COUNT_EVERY_MS));
    }
    let mut effects = Vec::new();
    if is_typing {
        for list in [&lists::queues::LIST, &lists::workers::LIST, &lists::schedules::LIST, &lists::tasks::LIST] {
            effects.extend(request_if_due(model, list, FeedKind::Rows, COUNT_EVERY_MS));
        }
    }
    effects
}

/// Requests one kind of data for a list, unless a request is in flight or the same query was sent recently.
fn request_if_due(model: &mut Model, list: &'static List, kind: FeedKind, every_ms: u64) -> Option<Effect> {
    // Choose the polling interval. Return if the list has no way to read this kind of data.
    let every_ms = match kind {
        FeedKind::Rows if list.is_expensive => Some(COUNT_EVERY_MS),
        FeedKind::Rows | FeedKind::Marks => list.read.map(|_| every_ms),
        FeedKind::Count => list.count.map(|_| COUNT_EVERY_MS),
        FeedKind::Details => list.read_details.map(|_| every_ms),
    }?;
    model.check_role("", list.roles).ok()?;
    let query = model.query(list, kind);
    let now_ms = model.now.run_ms;
    let feed = model.listing_mut(list).feeds.entry(kind).or_default();
    // A query with a filter is a search. Its duration is the time from the request to the answer.
    let answered_ms = match &feed.answer {
        Some((.., at_ms)) if !query.filter.is_empty() => *at_ms,
        _ => 0,
    };
    let is_recent = feed.last_request.as_ref().is_some_and(|(sent, at_ms)| {
        let pause_ms = every_ms.max(SEARCH_PAUSE_FACTOR * answered_ms.saturating_sub(*at_ms));
        *sent == query && now_ms.saturating_sub(*at_ms) < pause_ms
    });
    // An unfinished search continues immediately, from where it stopped.
    let is_same_query = feed.last_request.as_ref().is_some_and(|(sent, _)| *sent == query);
    let partial_reply = if is_same_query { feed.partial_reply.clone() } else { None };
    if feed.is_in_flight || (is_recent && partial_reply.is_none()) {
        return None;
    }
    // An error from a different query no longer applies.
    if feed.last_request.is_some() && !is_same_query {
        feed.error = None;
    }
    if partial_reply.is_none() {
        feed.last_request = Some((query.clone(), now_ms));
    }
    feed.is_in_flight = true;
    Some(Effect::ReadList(
        list,
        kind,
        Box::new(Request { query, snapshot: Arc::clone(model.live.snapshot()), partial_reply }),
    ))
}

/// Requests the selected node's log, if the log view is following new lines and a refresh is due.
fn request_log(model: &mut Model) -> Option<Effect> {
    let slot = Slot(model.cursor);
    let log = &mut model.browse.log;
    let now_ms = model.now.run_ms;
    let is_due = log.asked_run_ms.is_none_or(|at_ms| now_ms.saturating_sub(at_ms) >= POLL_EVERY_MS);
    if model.view != View::Log || log.selected_line.is_some() || !is_due {
        return None;
    }
    let node = model.live.node(slot)?;
    log.asked_run_ms = Some(now_ms);
    Some(Effect::ReadLog { slot, id: node.id?, api: node.api.clone() })
}

/// Makes every feed due immediately. Called after a command, which may have changed the data.
pub(crate) fn expire(model: &mut Model) {
    let feeds = model.browse.listings.values_mut().flat_map(|listing| listing.feeds.values_mut());
    feeds.for_each(|feed| feed.last_request = None);
}

/// Handles the reply to a request for the list `name`. The reply is only shown if the list still has the same query.
pub(crate) fn handle_reply(
    model: &mut Model,
    name: &str,
    kind: FeedKind,
    query: Query,
    answer: Result<Arc<Table>, String>,
) {
    let Some(list) = lists::named(name) else { return };
    let is_wanted = query == model.query(list, kind);
    let now_ms = model.now.run_ms;
    if kind == FeedKind::Marks {
        model.listing_mut(list).feeds.remove(&kind);
        if is_wanted {
            targets::mark_page(model, list, answer);
        }
        return;
    }
    // A payload only enters the history, and thus a recording, if the operator opens its page.
    let is_recorded = is_wanted && (kind != FeedKind::Details || model.view == View::Page);
    let pinned_start = match &answer {
        Ok(table) if is_wanted && kind == FeedKind::Rows => page_start_to_pin(model, list, table),
        _ => None,
    };
    // Add the reply to the history, unless it repeats what the history already has.
    if is_recorded
        && pinned_start.is_none()
        && let Ok(table) = &answer
    {
        match table.fact.clone() {
            Some(Fact::Jobs(page)) if model.live.jobs.as_ref() == Some(&page) => {}
            Some(Fact::Job(job)) if model.live.job.as_ref() == Some(&job) => {}
            Some(fact) => model.add_fact(fact),
            None => {}
        }
    }
    let listing = model.listing_mut(list);
    let feed = listing.feeds.entry(kind).or_default();
    feed.is_in_flight = false;
    feed.partial_reply = answer.as_ref().ok().and_then(|table| table.partial_reply.clone());
    let has_complete_answer =
        feed.answer.as_ref().is_some_and(|(sent, table, _)| *sent == query && table.partial_reply.is_none());
    match (answer, pinned_start) {
        _ if !is_wanted => {}
        // While a search is being repeated, keep showing its previous result.
        _ if has_complete_answer && feed.partial_reply.is_some() => {}
        // The cursor's row was pushed off the page. Discard the reply, and request the page from its old first row.
        (_, Some(first)) => listing.pages.push(first),
        (Ok(table), None) => (feed.answer, feed.error) = (Some((query, table, now_ms)), None),
        (Err(why), None) => feed.error = Some(why),
    }
}

/// Detects that new rows have pushed the cursor's row off the end of the first page. If so, returns the id of the first
/// row now on screen, so that the caller can pin the page there.
fn page_start_to_pin(model: &Model, list: &List, new: &Table) -> Option<String> {
    let listing = model.listing(list);
    let (old, _) = model.answer(list, FeedKind::Rows)?;
    if new.next.is_none() || !listing.pages.is_empty() {
        return None;
    }
    let cursor = listing.cursor.as_ref()?;
    let from_cursor = &old.rows[old.rows.iter().position(|row| row.id == *cursor)?..];
    let has_grown = new.rows.first().is_some_and(|first| old.rows.iter().all(|row| row.id != first.id));
    let is_pushed_off = from_cursor.iter().all(|row| new.rows.iter().all(|kept| kept.id != row.id));
    if has_grown && is_pushed_off { Some(old.rows[0].id.clone()) } else { None }
}

/// Returns the group to pass as an option to the list's commands, if the list depends on the selected group.
pub(crate) fn group(model: &Model, list: &List) -> Option<GroupId> {
    model.query(list, FeedKind::Rows).group
}
