//! Moving the cursor, selecting, and what Enter and Esc mean in each view.
//!
//! A list that grows at its end follows the newest row until the operator scrolls up. It then stays in place and counts
//! the new rows, until `G` makes it follow again.

use std::collections::BTreeSet;

use raftdeck_cluster::world::{
    events::{filter::Filter, scrolled},
    fact::Slot,
};
use raftdeck_shared::ids::Index;
use raftdeck_text::tone::Tone;
use ratatui::layout::Rect;

use super::{groups, playback, rows};
use crate::{
    lists::{
        self,
        problems::{Destination, row_id},
    },
    model::{
        Model, Source,
        bindings::Direction,
        msg::Effect,
        view::{Pane, View},
    },
};

/// In the cluster picture, an arrow key selects the nearest node's box (its *card*). Distance sideways from the arrow's
/// direction counts this many times as much as distance along it.
const ASIDE_WEIGHT: isize = 2;

/// Sets the view's filter. An empty filter shows everything. If the text is invalid, the previous filter stays active.
pub(crate) fn set_filter(model: &mut Model, text: &str) -> Result<(), String> {
    let (name, fields) = model.filter_target().ok_or("this view has nothing to filter")?;
    model.filters.insert(name, Filter::new(text, &fields)?);
    model.events_pane_end = None;
    match (model.list(), &mut model.browse.page) {
        (_, Some(page)) if model.view == View::Page => page.top = 0,
        (Some(list), _) => {
            // Clear the marks, so that an action cannot affect rows that the filter hides.
            model.unmark();
            rows::rewind(model, list);
        }
        (None, _) => {}
    }
    Ok(())
}

/// Moves the cursor down by `by` rows, or up if negative. [`isize::MIN`] and [`isize::MAX`] go to the first and last
/// row.
pub(crate) fn move_vertically(model: &mut Model, by: isize) {
    let count = match model.view {
        View::Cluster if model.focus == Pane::Events => {
            let lines = model.shown().filtered_events(model.shows_all_events, model.filter());
            model.events_pane_end = scrolled(&lines, model.events_pane_end, by, |line| line.stamp);
            return;
        }
        View::Cluster if model.focus == Pane::Problems => {
            let findings = model.findings();
            let to = model.problem_cursor(&findings).saturating_add_signed(by);
            model.listing_mut(&lists::problems::LIST).cursor = findings.get(to).or(findings.last()).map(row_id);
            return;
        }
        View::Cluster if model.focus == Pane::Groups => {
            return groups::step(model, by).unwrap_or_else(|why| model.notify(Tone::Warn, why));
        }
        View::Cluster if model.is_picture_layout() && matches!(by, -1 | 1) => return move_among_cards(model, 0, by),
        View::Cluster => return move_among_nodes(model, by),
        View::Log => {
            let log = &mut model.browse.log;
            let last = log.lines.len().saturating_sub(1);
            let to = log.selected_line.unwrap_or(last).saturating_add_signed(by).min(last);
            log.selected_line = (to < last).then_some(to);
            return;
        }
        View::Page => {
            let last = model.last_frame.top_max.unwrap_or(usize::MAX);
            if let Some(page) = &mut model.browse.page {
                let top = page.top.min(last).saturating_add_signed(by);
                // Scrolling to the end makes the page follow new output.
                page.top = if top >= last && by > 0 { usize::MAX } else { top };
            }
            return;
        }
        View::History => return super::history::step(model, by),
        View::Election => model.shown().elections().len(),
        View::Jobs | View::Queues | View::Faults | View::Flow | View::Keys | View::Admin | View::Problems => {
            if let Some(list) = model.list() {
                rows::step(model, list, by);
            }
            return;
        }
    };
    let last = count.saturating_sub(1);
    model.browse.election = model.browse.election.min(last).saturating_add_signed(by).min(last);
}

/// Moves the cursor through the nodes in their sort order. In the picture, skips nodes that have no card.
fn move_among_nodes(model: &mut Model, by: isize) {
    let world = model.shown();
    let mut slots = model.order.of(world, &world.overview());
    if model.is_picture_layout() {
        let cards = &model.last_frame.cards;
        let is_drawn = |slot: &Slot| cards.is_empty() || cards.iter().any(|(_, own)| own == slot);
        slots.retain(|slot| world.has_replica(&world.nodes[slot.0]) && is_drawn(slot));
    }
    let index = slots.iter().position(|slot| slot.0 == model.cursor).unwrap_or_default();
    let to = index.saturating_add_signed(by).min(slots.len().saturating_sub(1));
    model.cursor = slots.get(to).map_or(0, |slot| slot.0);
}

/// Selects the nearest card in the direction of an arrow key. One of `right` and `down` is 1 or -1, and the other is 0.
fn move_among_cards(model: &mut Model, right: isize, down: isize) {
    let cards = &model.last_frame.cards;
    let Some((from, _)) = cards.iter().find(|(_, slot)| slot.0 == model.cursor) else {
        return move_among_nodes(model, right + down);
    };
    let distance = |card: &Rect| {
        let x = card.x as isize - from.x as isize;
        // A row is about as high as two columns are wide.
        let y = 2 * (card.y as isize - from.y as isize);
        // Split the offset into its parts along and across the direction. Only cards that lie ahead are candidates.
        let ahead = x * right + y * down;
        let aside = (x * down + y * right).abs();
        (ahead > 0).then_some(ahead + ASIDE_WEIGHT * aside)
    };
    let nearest = cards.iter().filter_map(|(card, slot)| Some((distance(card)?, *slot))).min();
    model.cursor = nearest.map_or(model.cursor, |(_, slot)| slot.0);
}

/// Moves by `by` rows or, in the logs pane, by twice as many entries.
pub(crate) fn scroll(model: &mut Model, by: isize) {
    match (model.view, model.focus) {
        (View::Cluster, Pane::Logs) => scroll_logs(model, by.saturating_mul(2)),
        _ => move_vertically(model, by),
    }
}

/// Handles the left and right keys. They step through time while the past is shown, move between the cards in the
/// picture, and otherwise scroll the logs pane.
pub(crate) fn move_sideways(model: &mut Model, direction: Direction) {
    if model.playback.is_some() && (model.view, model.focus) != (View::Cluster, Pane::Logs) {
        playback::step(model, direction);
    } else if model.view == View::Cluster && model.focus == Pane::Nodes && model.is_picture_layout() {
        move_among_cards(model, if direction == Direction::Back { -1 } else { 1 }, 0);
    } else if model.view == View::Cluster {
        scroll_logs(model, if direction == Direction::Back { -1 } else { 1 });
    }
}

/// Scrolls the logs pane by `by` entries. On reaching the end of the log, the pane follows new entries again.
fn scroll_logs(model: &mut Model, by: isize) {
    let first = model.shown().first_index().0;
    let last = model.shown().last_index().0;
    let from = model.logs_pane_end.map_or(last, |selected| selected.0);
    let to = from.saturating_add_signed(by as i64).max(first.min(last));
    model.logs_pane_end = (to < last).then_some(Index(to));
}

/// Moves to the next or previous line that matches the search in the log view.
pub(crate) fn go_to_match(model: &mut Model, direction: Direction) -> Result<(), String> {
    let filter = model.filter().ok_or("no search text: press / first")?;
    let log = &model.browse.log;
    let is_match = |index: &usize| filter.matches(&log.lines[*index], |_| None);
    let index = log.selected_line.unwrap_or(log.lines.len().saturating_sub(1));
    let next = match direction {
        Direction::Back => (0..index.min(log.lines.len())).rev().find(is_match),
        Direction::Forward => (index + 1..log.lines.len()).find(is_match),
    };
    model.browse.log.selected_line = Some(next.ok_or_else(|| format!("no further match for {:?}", filter.text))?);
    Ok(())
}

/// Handles Enter, which opens the item under the cursor.
pub(crate) fn open(model: &mut Model) -> Result<Vec<Effect>, String> {
    match (model.view, model.list()) {
        (View::Page, _) => {}
        (_, Some(list)) => match list.open {
            Some(action) => return rows::run_action(model, list, action),
            None => rows::open_details(model, list),
        },
        (View::Cluster, _) if model.focus == Pane::Problems => {
            let finding = model.selected_problem().ok_or("no problems")?;
            rows::jump(model, Destination::for_problem(&finding));
        }
        (View::Cluster, _) if model.focus == Pane::Groups => {
            rows::open_page(model, &lists::groups::LIST, model.shown().group().to_string());
        }
        (View::Cluster, _) if model.focus == Pane::Logs => {
            // Open the list of log entries, starting at the entry that the pane is scrolled to.
            let list = &lists::entries::LIST;
            let selected = model.logs_pane_end;
            rows::rewind(model, list);
            model.listing_mut(list).pages.extend(selected.map(|index| index.0.to_string()));
            rows::show(model, list);
        }
        (View::Cluster, _) => open_view(model, View::Log),
        _ => {}
    }
    Ok(Vec::new())
}

/// Opens a view, and remembers the current one so that [`back`] can return to it.
pub(crate) fn open_view(model: &mut Model, view: View) {
    if view != model.view {
        let before = model.view;
        model.views_before.retain(|known| *known != view && *known != before);
        model.views_before.push(before);
    }
    show(model, view);
}

fn show(model: &mut Model, view: View) {
    // Marks and zoom survive a visit to a row's page.
    if view != model.view && ![view, model.view].contains(&View::Page) {
        model.unmark();
    }
    model.zoom &= [view, model.view].contains(&View::Page);
    model.view = view;
}

/// Handles Esc. Closes whatever is open in the view, resumes following new rows, and clears the filter and the marks.
/// If there is nothing to close, returns to the previous view, and from the cluster view to the present.
pub(crate) fn back(model: &mut Model) {
    model.toast = None;
    if model.opened_flight().is_some() {
        model.opened_message = None;
        return;
    }
    // We use `|` rather than `||`, so that a single Esc resets all of these.
    let has_closed_something = match (model.view, model.list()) {
        (View::Page, _) => false,
        (_, Some(list)) => model.unmark() | std::mem::take(&mut model.zoom) | rows::rewind(model, list),
        (View::Cluster, _) => {
            let was_scrolled = model.events_pane_end.take().is_some() | model.logs_pane_end.take().is_some();
            (model.unmark() | std::mem::take(&mut model.zoom) | was_scrolled) || super::job::leave(model)
        }
        (View::Log, _) => model.browse.log.selected_line.take().is_some(),
        _ => false,
    };
    let filter = model.filter_target().and_then(|(name, _)| model.filters.remove(name));
    if has_closed_something || filter.is_some_and(|filter| !filter.is_empty()) {
        return;
    }
    match model.views_before.pop() {
        Some(view) => show(model, view),
        None if model.view != View::Cluster => show(model, View::Cluster),
        None if matches!(model.source, Source::Cluster) => playback::go_to_end(model),
        None => {}
    }
}

pub(crate) fn store_log(model: &mut Model, slot: Slot, read: Result<Vec<String>, String>) {
    let log = &mut model.browse.log;
    if log.node == Some(slot) && log.selected_line.is_none() {
        match read {
            Ok(lines) => (log.lines, log.error, log.read_run_ms) = (lines, String::new(), Some(model.now.run_ms)),
            Err(why) => log.error = why,
        }
    }
}

pub(crate) fn toggle<T: Ord>(set: &mut BTreeSet<T>, item: T) {
    if !set.remove(&item) {
        set.insert(item);
    }
}

pub(crate) fn next_node(model: &mut Model) {
    model.cursor = (model.cursor + 1) % model.live.nodes.len().max(1);
    open_view(model, View::Log);
}
