//! Applies a message to the model and returns the effects to run. It uses no clock, network or terminal.

pub(crate) mod actions;
pub(crate) mod clock;
pub(crate) mod command_line;
pub(crate) mod commands;
pub(crate) mod copy;
pub(crate) mod dialog;
pub(crate) mod feeds;
pub(crate) mod fuzzy;
pub(crate) mod groups;
mod history;
pub(crate) mod job;
pub(crate) mod leaving;
pub(crate) mod lesson;
pub(crate) mod members;
pub(crate) mod mouse;
pub(crate) mod navigation;
pub(crate) mod palette;
pub(crate) mod picture;
pub(crate) mod playback;
mod register;
pub(crate) mod rows;
pub(crate) mod targets;

use std::sync::Arc;

use crossterm::event::{KeyCode, KeyEvent, KeyEventKind, KeyModifiers};
use raftdeck_cluster::world::fact::{Fact, NodeMsg, Slot};
use raftdeck_text::{cells::clean, tone::Tone};

use self::actions::{run_action, show_unavailable_hint};
use crate::model::{
    Model, Source,
    bindings::{Action, When},
    is_too_small,
    keymap::{self, BoundKeys},
    msg::{Body, CommandId, Effect, Msg},
    view::{Pane, View},
};

/// Terminals report a held key as repeated presses. The first repeat follows within this time, and the others sooner.
const KEY_REPEAT_MS: u64 = 700;

/// Applies one message to the model, and returns the effects for the event loop to run.
pub(crate) fn update(model: &mut Model, msg: Msg) -> Vec<Effect> {
    // Note the state before the message, so that we can tell afterwards what the message changed.
    let is_from_cluster = matches!(msg.body, Body::Node(..) | Body::SimulationBatch(_));
    let is_tick = matches!(msg.body, Body::Tick);
    let streaming = commands::streaming_command(model);
    let lookup = commands::pending_lookup(model);
    let is_lookup_reply = matches!(msg.body, Body::Bound(..));
    let mut effects = dispatch(model, msg);
    model.is_replay_shown &= model.playback.is_some();
    if model.focus == Pane::Problems && model.view == View::Cluster && model.selected_problem().is_none() {
        model.focus = Pane::Nodes;
    }
    // Stop work that is no longer wanted: the lookup for a confirmation that was closed, and a streaming command whose
    // page was left.
    if !is_lookup_reply && commands::pending_lookup(model) != lookup {
        effects.extend(lookup.map(Effect::Stop));
    }
    let was_left = |command_id: &CommandId| {
        commands::streaming_command(model) != Some(*command_id) && model.pending.contains_key(&command_id.0)
    };
    effects.extend(streaming.filter(was_left).map(Effect::Stop));
    // Update the cursors, the cluster's clock and the polling. Messages from nodes and the simulator are too frequent
    // for this.
    if !is_from_cluster {
        rows::update_cursors(model);
        dialog::fit_form_to_task(model);
        effects.extend(clock::sync_nodes(model));
        effects.extend(feeds::request(model));
        effects.extend(job::request(model));
    }
    if leaving::is_over(model) {
        effects.push(Effect::Quit);
    }
    if is_tick {
        effects.extend(feeds::request_names(model));
        commands::explain_stopped_clock(model);
    }
    effects
}

/// Advances the model to the message's time, and passes the message to its handler.
fn dispatch(model: &mut Model, msg: Msg) -> Vec<Effect> {
    // Senders timestamp their own messages, so one may be slightly older than the last. Never move time backwards.
    if msg.at.run_ms >= model.now.run_ms {
        model.now = msg.at;
    }
    if matches!(model.source, Source::Cluster) {
        model.live.advance(model.now);
    }
    model.toast.take_if(|toast| toast.until_run_ms.is_some_and(|until_ms| until_ms <= model.now.run_ms));
    if model.toast.is_none() && !model.notices.is_empty() {
        let next = model.notices.remove(0);
        model.notify(Tone::Bad, next);
    }
    playback::advance(model);
    if !model.is_cursor_placed
        && let Some(leader) = model.shown().leader()
    {
        model.cursor = leader.0;
        model.is_cursor_placed = true;
    }
    lesson::turn_page_if_due(model);
    match msg.body {
        Body::Key(event) => return key(model, &event),
        Body::Tick => {}
        Body::Node(slot, node_msg) => return handle_node_msg(model, slot, node_msg),
        // The terminal is too small to show what these would change.
        Body::Wheel(_) | Body::Click(..) | Body::Paste(_) if model.is_terminal_too_small => {}
        Body::Click(column, row) => return mouse::click(model, column, row),
        Body::Wheel(by) if model.dialog.is_none() => navigation::move_vertically(model, by),
        Body::Wheel(_) => {}
        Body::Paste(text) => dialog::paste(model, &text),
        // Growing only takes effect once a frame has been drawn at the new size.
        Body::Resize(columns, rows) => model.is_terminal_too_small |= is_too_small(columns, rows),
        Body::Table(list, kind, query, answer) => feeds::handle_reply(model, list, kind, query, answer),
        Body::Edited(text) => dialog::set_edited_text(model, &text),
        // Ignore the journal in a lesson, which should show only what its text talks about.
        Body::Journal(_) if model.lesson.is_some() => {}
        Body::Journal(page) => model.add_fact(Fact::Journal(page)),
        Body::Keys(slot, read) => model.add_fact(Fact::Keys(slot, read)),
        Body::Log(slot, read) => navigation::store_log(model, slot, read),
        Body::Lesson(report) => lesson::handle_report(model, report),
        Body::SimulationBatch(batch) => playback::add_simulator_output(model, *batch),
        Body::ClockRefused(why) => clock::handle_refusal(model, &why),
        Body::Notice(Ok(text)) => model.notify(Tone::Good, text),
        Body::Notice(Err(why)) => model.notify(Tone::Bad, why),
        Body::Output(command_id, bytes) => {
            if let Some(output) = commands::output_mut(model, command_id) {
                output.add(&bytes);
            }
        }
        Body::Progress(command_id, text) => {
            if let Some(output) = commands::output_mut(model, command_id) {
                output.progress = clean(&text);
            }
        }
        Body::Submit(command_id, step) => job::handle_submit_step(model, command_id, step),
        Body::Job(reply) => job::handle_reply(model, reply),
        Body::Tally(tally) => model.tally = Some(tally),
        Body::Register(command_id, outcome) => register::handle_outcome(model, command_id, outcome),
        Body::Bound(command_id, bound) => commands::handle_lookup(model, command_id, bound),
        Body::Done(command_id, outcome) => commands::handle_done(model, command_id, outcome),
    }
    Vec::new()
}

/// Handles a message about a node. A status may reveal members that the console does not know yet.
fn handle_node_msg(model: &mut Model, slot: Slot, mut node_msg: NodeMsg) -> Vec<Effect> {
    if model.live.node(slot).is_none() {
        return Vec::new();
    }
    let is_first = matches!(node_msg, NodeMsg::Snapshot(_));
    if is_first {
        model.killed.remove(&slot);
    }
    let is_peer_back = members::finds_lost_node(model, &node_msg);
    let mut caller = None;
    let status = match &mut node_msg {
        NodeMsg::Snapshot(status) | NodeMsg::Status(status) => {
            // Strip the member addresses before storing the status, since they would take up much of the history.
            let known = Arc::make_mut(status).take_known(is_first);
            caller = Arc::make_mut(status).take_caller();
            Some((Arc::clone(status), known))
        }
        _ => None,
    };
    model.add_fact(Fact::Node(slot, node_msg));
    // The status also says which user and roles the node has authenticated us as.
    if let Some(caller) = caller
        && model.live.nodes[slot.0].live()
    {
        let roles: Option<Vec<_>> = caller.all_roles().iter().map(|role| role.parse().ok()).collect();
        model.user = roles.map(|roles| (clean(&caller.user), roles));
    }
    let mut effects =
        status.map_or_else(Vec::new, |(status, known)| members::discover(model, (slot, is_first), &status, known));
    if is_peer_back {
        effects.push(Effect::Reconnect);
    }
    // Nobody needs to select text in a demo or a lesson.
    if is_first && model.mouse.is_none() && model.live.is_throwaway() {
        model.mouse = Some(true);
        effects.push(Effect::Mouse(true));
    }
    effects
}

/// Terminals report Esc followed quickly by another key as Alt plus that key. Returns that second key, unless the Alt
/// combination is a text-editing key.
fn after_escape(model: &Model, event: &KeyEvent) -> Option<KeyEvent> {
    let edits_words = model.dialog.is_some() && matches!(event.code, KeyCode::Char('b' | 'f' | 'd'));
    let is_single_byte = matches!(event.code, KeyCode::Char(_) | KeyCode::Tab);
    let second = KeyEvent::new(event.code, event.modifiers.difference(KeyModifiers::ALT));
    (event.modifiers.contains(KeyModifiers::ALT) && is_single_byte && !edits_words).then_some(second)
}

/// Returns true if a key press only repeats the last one, because the operator is holding the key down.
fn is_held(model: &Model, event: &KeyEvent) -> bool {
    model.last_key.is_some_and(|(last, at_ms)| {
        (last.code, last.modifiers) == (event.code, event.modifiers) && model.now.run_ms < at_ms + KEY_REPEAT_MS
    })
}

/// Handles a key. In order of precedence, it goes to Ctrl-C and Ctrl-Z, the open dialog, the lesson, and the bindings.
fn key(model: &mut Model, event: &KeyEvent) -> Vec<Effect> {
    if event.kind == KeyEventKind::Release {
        return Vec::new();
    }
    if let Some(second) = after_escape(model, event) {
        let mut effects = key(model, &KeyCode::Esc.into());
        effects.extend(key(model, &second));
        return effects;
    }
    model.toast.take_if(|toast| toast.until_run_ms.is_none());
    model.is_cursor_placed = true;
    let is_held = is_held(model, event);
    model.last_key = Some((*event, model.now.run_ms));
    match keymap::fixed_action(event) {
        // In a dialog, Ctrl-C only closes the dialog.
        Some(Action::Quit) if model.dialog.is_some() && !model.is_terminal_too_small => {
            return dialog::key(model, &KeyCode::Esc.into());
        }
        Some(action) => return run_action(model, action),
        None => {}
    }
    if model.is_terminal_too_small {
        let quits = model.keys.find(event, model.key_context()).is_some_and(|row| row.binding.action == Action::Quit);
        return if quits { leaving::quit(model) } else { Vec::new() };
    }
    if model.dialog.is_some() {
        return dialog::key(model, event);
    }
    if let Some(effects) = lesson::key(model, event) {
        return effects;
    }
    let context = model.key_context();
    if let Some(row) = model.keys.find(event, context) {
        // A page closes first, so that leaving it cannot end a demo. Ctrl-C always quits.
        let closes_page = row.binding.action == Action::Quit && model.view == View::Page;
        let action = if closes_page { Action::Back } else { row.binding.action };
        // The first press has used up the marks, so a repeat would hit the node under the cursor.
        let acts_once = matches!(action, Action::OnNodes(_) | Action::Heal | Action::DropMessage);
        return if is_held && acts_once { Vec::new() } else { run_action(model, action) };
    }
    // The key is not bound here, so tell the operator where it is. Prefer a binding in this view, then one for nodes.
    let relevance_rank = |row: &&BoundKeys| {
        (
            !row.binding.when.overlaps(When::In(context.view)),
            !matches!(row.binding.when, When::Node | When::NodeWithoutProblems),
        )
    };
    if let Some(binding) = model.keys.bindings_of(event).min_by_key(relevance_rank).map(|row| row.binding) {
        show_unavailable_hint(model, binding.name, binding.when);
    }
    Vec::new()
}
