//! Moving the cursor, selecting, and what Enter and Esc mean in each view.
//!
//! A list that grows at its end follows the newest row until the operator moves up. Then it stays, and the rows that arrive
//! are counted; `G` follows again.

use std::collections::BTreeSet;

use raftdeck_control::text::job_details;
use raftdeck_shared::{ids::Index, wire};

use super::{groups, playback};
use crate::{
    model::{
        LogText, Model, Source,
        bindings::Direction,
        lists,
        msg::Effect,
        view::{Pane, View},
    },
    style::theme::Tone,
    world::{
        events::{Stamp, scrolled},
        fact::{Slot, Time},
        filter::Filter,
        jobs, key_tables,
        lost::{Loss, Lost},
        trace::Row,
    },
};

/// The interval at which the shown jobs or log are requested again.
const ASK_EVERY_MS: u64 = 1_000;

/// The interval at which jobs are counted again: the leader looks at all of them.
const COUNT_EVERY_MS: u64 = 10_000;

/// The filter for jobs that have failed for good.
const FAILED: &str = "state:discarded";

/// Sets the filter of the view; an empty one shows everything. If the text is not a filter, the last one stays in force.
pub(crate) fn set_filter(model: &mut Model, text: &str) -> Result<(), String> {
    let filter = Filter::new(text, lists::fields(model.view))?;
    model.filters.insert(model.view, filter);
    model.reading = None;
    // The leader filters the jobs.
    model.browse.restart_jobs();
    Ok(())
}

/// Moves up or down by rows: to the first with [`isize::MIN`], to the last with [`isize::MAX`].
pub(crate) fn vertical(model: &mut Model, by: isize) {
    let view = model.view;
    let count = match view {
        View::Cluster if model.focus == Pane::Events => {
            let lines = model.shown().wanted(model.every, model.filter());
            model.reading = scrolled(&lines, model.reading, by, |line| line.stamp);
            return;
        }
        View::Cluster if model.focus == Pane::Groups => {
            return groups::step(model, by).unwrap_or_else(|why| model.notify(Tone::Warn, why));
        }
        View::Cluster => {
            let rows = model.order.of(model.shown(), &model.shown().overview());
            let at = rows.iter().position(|slot| slot.0 == model.cursor).unwrap_or_default();
            let to = at.saturating_add_signed(by).min(rows.len().saturating_sub(1));
            model.cursor = rows.get(to).map_or(0, |slot| slot.0);
            return;
        }
        View::Messages => {
            let held = scrolled(&lists::messages(model), model.browse.message, by, |row| row.stamp());
            model.browse.message = held;
            return;
        }
        View::Log => {
            let log = &mut model.browse.log;
            let last = log.lines.len().saturating_sub(1);
            let to = log.held.unwrap_or(last).saturating_add_signed(by).min(last);
            log.held = (to < last).then_some(to);
            return;
        }
        View::Election => model.shown().elections().len(),
        View::Jobs => lists::jobs(model).len(),
        View::Queues => model.shown().queues().len(),
        View::Faults => lists::faults(model.shown()).len() + model.shown().outages.newest().count(),
        View::Job => 4 + model.shown().job.as_ref().map_or(0, |job| job.history.len() + job_details(job).len()),
        View::Keys => key_tables::lines(model.shown(), usize::MAX).len(),
        View::Placement => model.browse.placement.text.lines().count(),
        View::Flow => model.browse.flow.as_ref().map_or(0, |flow| flow.lines(None).len()),
    };
    let last = count.saturating_sub(1);
    let row = model.browse.row(view).min(last).saturating_add_signed(by).min(last);
    model.browse.rows.insert(view, row);
}

/// Moves by some rows. Beyond the last job of a page is the next page, and above the first the one before.
pub(crate) fn rows(model: &mut Model, by: isize) -> Vec<Effect> {
    let last = lists::jobs(model).len().saturating_sub(1);
    let row = model.browse.row(View::Jobs).min(last);
    let next = model.shown().jobs.as_ref().filter(|page| page.more).map(|page| page.next_before);
    if model.view != View::Jobs || model.playback.is_some() {
        page(model, by);
        return Vec::new();
    }
    match next {
        Some(next) if by > 0 && row == last && next > 0 => {
            model.browse.jobs_pages.push(next);
            model.browse.rows.insert(View::Jobs, 0);
        }
        _ if by < 0 && row == 0 && model.browse.jobs_pages.pop().is_some() => {
            model.browse.rows.insert(View::Jobs, usize::MAX);
        }
        _ => {
            vertical(model, by);
            return Vec::new();
        }
    }
    model.browse.requested_run_ms = None;
    request_data(model)
}

/// Moves by rows; in the logs pane, by twice as many entries.
pub(crate) fn page(model: &mut Model, by: isize) {
    match (model.view, model.focus) {
        (View::Cluster, Pane::Logs) => horizontal(model, by.saturating_mul(2)),
        _ => vertical(model, by),
    }
}

/// Moves left and right through the log, or through time while the past is shown.
pub(crate) fn sideways(model: &mut Model, way: Direction) {
    if model.playback.is_some() && (model.view, model.focus) != (View::Cluster, Pane::Logs) {
        playback::step(model, way);
    } else if model.view == View::Cluster {
        horizontal(model, if way == Direction::Back { -1 } else { 1 });
    }
}

/// Moves the newest index of the logs pane. At the end of the log, the pane follows it again.
fn horizontal(model: &mut Model, by: isize) {
    let (first, last) = (model.shown().first_index().0, model.shown().last_index().0);
    let from = model.log_held.map_or(last, |held| held.0);
    let to = from.saturating_add_signed(by as i64).max(first.min(last));
    model.log_held = (to < last).then_some(Index(to));
}

/// Moves to the next match of the search in a log.
pub(crate) fn found(model: &mut Model, way: Direction) -> Result<(), String> {
    let filter = model.filter().ok_or("no search text: press / first")?;
    let log = &model.browse.log;
    let hits = |at: &usize| filter.wants(&log.lines[*at], |_| None);
    let at = log.held.unwrap_or(log.lines.len().saturating_sub(1));
    let next = match way {
        Direction::Back => (0..at.min(log.lines.len())).rev().find(hits),
        Direction::Forward => (at + 1..log.lines.len()).find(hits),
    };
    model.browse.log.held = Some(next.ok_or_else(|| format!("no further match for {:?}", filter.text))?);
    Ok(())
}

pub(crate) fn open(model: &mut Model) -> Result<Vec<Effect>, String> {
    match model.view {
        View::Cluster => return Ok(go(model, View::Log)),
        View::Messages => cause(model)?,
        View::Jobs => {
            if let Some(id) = lists::job_under_cursor(model).map(|job| job.id) {
                return Ok(job(model, id));
            }
        }
        View::Queues => {
            if let Some(queue) = lists::queue_under_cursor(model) {
                go(model, View::Jobs);
                set_filter(model, &format!("queue:{}", queue.name))?;
                return Ok(request_data(model));
            }
        }
        View::Faults => {
            let row = model.browse.row(View::Faults).checked_sub(lists::faults(model.shown()).len());
            let at = row.and_then(|row| model.shown().outages.newest().nth(row)).map(|i| i.at_ms);
            let end = model.history.span().map(|(_, last)| last);
            if let (Some(at_ms), Some(Time { run_ms, unix_ms })) = (at, end) {
                playback::to(model, run_ms.saturating_sub(unix_ms.saturating_sub(at_ms)));
                return Ok(go(model, View::Cluster));
            }
        }
        View::Election | View::Flow | View::Keys | View::Placement | View::Job | View::Log => {}
    }
    Ok(Vec::new())
}

/// Moves to the cause of the message under the cursor.
fn cause(model: &mut Model) -> Result<(), String> {
    let rows = lists::messages(model);
    let chosen = match model.browse.message {
        Some(held) => rows.iter().rev().find(|row| row.stamp() <= held),
        None => rows.last(),
    };
    let cause = chosen.and_then(|row| match row {
        Row::Heard(o) | Row::Acks(o) => model.shown().trace().cause(o),
        Row::Lost(Lost { what: Loss::Request(asked), .. }) => Some(asked),
        Row::Lost(_) => None,
    });
    let cause = cause.map(|cause| Stamp::of(cause)).ok_or("no cause was observed for this message")?;
    model.browse.hidden.clear();
    model.browse.message = Some(cause);
    Ok(())
}

pub(crate) fn job(model: &mut Model, id: u64) -> Vec<Effect> {
    model.browse.job = id;
    model.browse.rows.insert(View::Job, 0);
    go(model, View::Job)
}

/// Opens a view, and requests what it shows. [`back`] returns from it.
pub(crate) fn go(model: &mut Model, view: View) -> Vec<Effect> {
    if view != model.view {
        let before = model.view;
        model.views_before.retain(|known| *known != view && *known != before);
        model.views_before.push(before);
    }
    show(model, view)
}

fn show(model: &mut Model, view: View) -> Vec<Effect> {
    if view != model.view {
        model.marked.clear();
    }
    if !matches!(view, View::Jobs | View::Job) {
        model.browse.unmark_jobs();
        model.browse.restart_jobs();
    }
    model.view = view;
    model.zoom = false;
    if view == View::Log && model.browse.log.of != Some(Slot(model.cursor)) {
        model.browse.log = LogText { of: Some(Slot(model.cursor)), ..LogText::default() };
    }
    model.browse.requested_run_ms = None;
    request_data(model)
}

/// Closes what is open in the view, follows the newest rows again, and clears the filter and the marks. If there is nothing to close, goes
/// back to the view before; from the first one, to the present.
pub(crate) fn back(model: &mut Model) -> Vec<Effect> {
    model.toast = None;
    let browse = &mut model.browse;
    let is_open = match model.view {
        View::Cluster => {
            let is_held = model.reading.take().is_some() | model.log_held.take().is_some();
            std::mem::take(&mut model.zoom) | is_held
        }
        View::Messages => browse.message.take().is_some(),
        View::Log => browse.log.held.take().is_some(),
        View::Jobs => {
            let is_open = browse.jobs_all || !browse.jobs_marked.is_empty() || !browse.jobs_pages.is_empty();
            browse.unmark_jobs();
            browse.restart_jobs();
            is_open
        }
        View::Election | View::Queues | View::Faults | View::Flow | View::Keys | View::Placement | View::Job => false,
    };
    let is_filtered = model.filters.remove(&model.view).is_some_and(|filter| !filter.is_empty());
    if is_open | is_filtered | !std::mem::take(&mut model.marked).is_empty() {
        return Vec::new();
    }
    match model.views_before.pop() {
        Some(view) => show(model, view),
        None if model.view != View::Cluster => show(model, View::Cluster),
        None => {
            if matches!(model.source, Source::Cluster) {
                playback::end(model);
            }
            Vec::new()
        }
    }
}

/// Requests the shown jobs or log again, if it is time.
pub(crate) fn request_data(model: &mut Model) -> Vec<Effect> {
    let now = model.now.run_ms;
    let is_soon = model.browse.requested_run_ms.is_some_and(|at| now.saturating_sub(at) < ASK_EVERY_MS);
    if is_soon || !model.needs_data() {
        return Vec::new();
    }
    model.browse.requested_run_ms = Some(now);
    let slot = Slot(model.cursor);
    let request = match model.view {
        View::Jobs => {
            let request = lists::wanted(model).request;
            let before_id = model.browse.jobs_pages.last().copied().unwrap_or_default();
            let list = wire::ListRequest { limit: jobs::PAGE_MAX, before_id, ..request.clone() };
            return [Some(Effect::List(list)), count(model, request)].into_iter().flatten().collect();
        }
        View::Flow => Some(Effect::ReadFlow),
        View::Job => Some(Effect::Get(model.browse.job)),
        View::Log if model.browse.log.held.is_none() => {
            model.live.node(slot).and_then(|node| node.id).map(|id| Effect::ReadLog { slot, id })
        }
        _ => None,
    };
    request.into_iter().collect()
}

/// Counts the jobs that match a filter, from time to time.
fn count(model: &mut Model, request: wire::ListRequest) -> Option<Effect> {
    let now = model.now.run_ms;
    let is_soon = model.browse.counted_run_ms.is_some_and(|at| now.saturating_sub(at) < COUNT_EVERY_MS);
    if is_soon || request == wire::ListRequest::default() {
        return None;
    }
    model.browse.counted_run_ms = Some(now);
    Some(Effect::Count(request))
}

/// Marks all jobs that match the filter, or removes the marks.
pub(crate) fn mark_all(model: &mut Model) -> Result<(), String> {
    let is_marked = model.browse.jobs_all;
    jobs::selection(&lists::wanted(model))?;
    model.browse.unmark_jobs();
    model.browse.jobs_all = !is_marked;
    Ok(())
}

/// Shows the jobs that have failed for good, or all jobs again.
pub(crate) fn failed(model: &mut Model) -> Result<Vec<Effect>, String> {
    let is_shown = model.filter().is_some_and(|filter| filter.text == FAILED);
    list_jobs(model, if is_shown { "" } else { FAILED })
}

/// Shows the jobs that have the state and the handler of the one under the cursor.
pub(crate) fn similar(model: &mut Model) -> Result<Vec<Effect>, String> {
    let job = lists::job_under_cursor(model).ok_or("no job under the cursor")?;
    let filter = format!("state:{} handler:{}", jobs::state(job), job.handler);
    list_jobs(model, &filter)
}

fn list_jobs(model: &mut Model, filter: &str) -> Result<Vec<Effect>, String> {
    set_filter(model, filter)?;
    model.browse.rows.insert(View::Jobs, 0);
    Ok(request_data(model))
}

/// Takes the lines of a log, or why they could not be read.
pub(crate) fn read(model: &mut Model, slot: Slot, read: Result<Vec<String>, String>) {
    let log = &mut model.browse.log;
    if log.of == Some(slot) && log.held.is_none() {
        log.why = read.as_ref().err().cloned().unwrap_or_default();
        log.lines = read.unwrap_or_default();
    }
}

/// Marks the job or the node under the cursor, or removes its mark. In the list of jobs, moves to the next.
pub(crate) fn mark(model: &mut Model) {
    let slot = Slot(model.cursor);
    if model.view == View::Jobs {
        model.browse.jobs_all = false;
        if let Some(id) = lists::job_under_cursor(model).map(|job| job.id) {
            toggle(&mut model.browse.jobs_marked, id);
            vertical(model, 1);
        }
    } else if model.shown().node(slot).is_some() {
        toggle(&mut model.marked, slot);
    }
}

/// Adds an item to a set, or removes it.
pub(crate) fn toggle<T: Ord>(set: &mut BTreeSet<T>, item: T) {
    if !set.remove(&item) {
        set.insert(item);
    }
}

pub(crate) fn next_node(model: &mut Model) -> Vec<Effect> {
    model.cursor = (model.cursor + 1) % model.live.nodes.len().max(1);
    go(model, View::Log)
}
