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

use self::actions::{act, is_elsewhere};
use crate::model::{
    Model, Source,
    bindings::{Action, When},
    is_too_small,
    keymap::{self, BoundKeys},
    msg::{ActId, Body, Effect, Msg},
    view::View,
};

/// Applies one message to the model, and returns the effects for the event loop to run.
pub(crate) fn update(model: &mut Model, msg: Msg) -> Vec<Effect> {
    // Note the state before the message, so that we can tell afterwards what the message changed.
    let (is_news, is_tick) = (matches!(msg.body, Body::Node(..) | Body::Stretch(_)), matches!(msg.body, Body::Tick));
    let followed = commands::followed(model);
    let binding = commands::binding(model);
    let is_answer = matches!(msg.body, Body::Bound(..));
    let warning_in_past = model.toast.clone().filter(|toast| toast.tone == Tone::Warn && model.playback.is_some());
    let mut effects = take(model, msg);
    // Clear a warning such as "press L first" when the operator returns to the present.
    if model.playback.is_none() && model.toast == warning_in_past {
        model.toast = None;
    }
    model.is_replay_shown &= model.playback.is_some();
    // Stop work that is no longer wanted: the lookup for a confirmation that was closed, and a streaming command whose
    // page was left.
    if !is_answer && commands::binding(model) != binding {
        effects.extend(binding.map(Effect::Stop));
    }
    let is_left = |act: &ActId| commands::followed(model) != Some(*act) && model.pending.contains_key(&act.0);
    effects.extend(followed.filter(is_left).map(Effect::Stop));
    // Update the cursors, the cluster's clock and the polling. Messages from nodes and the simulator are too frequent
    // for this.
    if !is_news {
        rows::settle(model);
        effects.extend(clock::follow(model));
        effects.extend(feeds::request(model));
    }
    if leaving::is_over(model) {
        effects.push(Effect::Quit);
    }
    if is_tick {
        effects.extend(feeds::request_names(model));
    }
    if model.view == View::Placement
        && let Some(new) = model.browse.placement.renewed(model.shown())
    {
        model.browse.placement = new;
    }
    effects
}

/// Advances the model to the message's time, and passes the message to its handler.
fn take(model: &mut Model, msg: Msg) -> Vec<Effect> {
    // Senders timestamp their own messages, so one may be slightly older than the last. Never move time backwards.
    if msg.at.run_ms >= model.now.run_ms {
        model.now = msg.at;
    }
    if matches!(model.source, Source::Cluster) {
        model.live.advance(model.now);
    }
    model.toast.take_if(|toast| toast.until_run_ms <= model.now.run_ms);
    if model.toast.is_none() && !model.notices.is_empty() {
        let next = model.notices.remove(0);
        model.notify(Tone::Bad, next);
    }
    playback::advance(model);
    if !model.is_cursor_placed
        && let Some(leader) = model.shown().leader()
    {
        (model.cursor, model.is_cursor_placed) = (leader.0, true);
    }
    lesson::turn(model);
    match msg.body {
        Body::Key(event) => return key(model, &event),
        Body::Tick => {}
        Body::Node(slot, news) => return node(model, slot, news),
        // The terminal is too small to show what these would change.
        Body::Wheel(_) | Body::Click(..) | Body::Paste(_) if model.is_cramped => {}
        Body::Click(column, row) => return mouse::click(model, column, row),
        Body::Wheel(by) if model.dialog.is_none() => navigation::vertical(model, by),
        Body::Wheel(_) => {}
        Body::Paste(text) => dialog::paste(model, &text),
        // Growing only takes effect once a frame has been drawn at the new size.
        Body::Resize(columns, rows) => model.is_cramped |= is_too_small(columns, rows),
        Body::Table(list, part, query, answer) => feeds::take(model, list, part, query, answer),
        Body::Edited(text) => dialog::edited(model, &text),
        // Ignore the journal in a lesson, which should show only what its text talks about.
        Body::Journal(_) if model.lesson.is_some() => {}
        Body::Journal(page) => model.add_fact(Fact::Journal(page)),
        Body::Keys(slot, read) => model.add_fact(Fact::Keys(slot, read)),
        Body::Log(slot, read) => navigation::read(model, slot, read),
        Body::Lesson(news) => lesson::take(model, news),
        Body::Stretch(stretch) => playback::take(model, *stretch),
        Body::ClockRefused(why) => clock::refused(model, &why),
        Body::Notice(Ok(text)) => model.notify(Tone::Good, text),
        Body::Notice(Err(why)) => model.notify(Tone::Bad, why),
        Body::Output(act, bytes) => commands::output(model, act).into_iter().for_each(|output| output.add(&bytes)),
        Body::Progress(act, text) => {
            if let Some(output) = commands::output(model, act) {
                output.progress = clean(&text);
            }
        }
        Body::Submit(act, step) => {
            if let Some(register) = &mut model.register {
                register.shown = None;
            }
            model.add_fact(Fact::Submit(act.0, step));
        }
        Body::Tally(tally) => model.tally = Some(tally),
        Body::Register(act, call, answer) => register::answered(model, act, call, answer),
        Body::Bound(act, bound) => commands::bound(model, act, bound),
        Body::Done(act, outcome) => commands::done(model, act, outcome),
    }
    Vec::new()
}

/// Handles a message about a node. A status may reveal members that the console does not know yet.
fn node(model: &mut Model, slot: Slot, mut news: NodeMsg) -> Vec<Effect> {
    if model.live.node(slot).is_none() {
        return Vec::new();
    }
    let is_first = matches!(news, NodeMsg::Snapshot(_));
    if is_first {
        model.killed.remove(&slot);
    }
    let mut caller = None;
    let status = match &mut news {
        NodeMsg::Snapshot(status) | NodeMsg::Status(status) => {
            // Strip the member addresses before storing the status, since they would take up much of the history.
            let known = Arc::make_mut(status).take_known(is_first);
            caller = Arc::make_mut(status).take_caller();
            Some((Arc::clone(status), known))
        }
        _ => None,
    };
    model.add_fact(Fact::Node(slot, news));
    // The status also says which user and roles the node has authenticated us as.
    if let Some(caller) = caller.filter(|_| model.live.nodes[slot.0].live()) {
        let roles: Option<Vec<_>> = caller.all_roles().iter().map(|role| role.parse().ok()).collect();
        model.user = roles.map(|roles| (clean(&caller.user), roles));
    }
    status.map_or_else(Vec::new, |(status, known)| members::update(model, (slot, is_first), &status, known))
}

/// Terminals report Esc followed quickly by another key as Alt plus that key. Returns that second key, unless the Alt
/// combination is a text-editing key.
fn after_escape(model: &Model, event: &KeyEvent) -> Option<KeyEvent> {
    let edits_words = model.dialog.is_some() && matches!(event.code, KeyCode::Char('b' | 'f' | 'd'));
    let is_single_byte = matches!(event.code, KeyCode::Char(_) | KeyCode::Tab);
    let second = KeyEvent::new(event.code, event.modifiers.difference(KeyModifiers::ALT));
    (event.modifiers.contains(KeyModifiers::ALT) && is_single_byte && !edits_words).then_some(second)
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
    model.is_cursor_placed = true;
    match keymap::always(event) {
        // In a dialog, Ctrl-C only closes the dialog.
        Some(Action::Quit) if model.dialog.is_some() && !model.is_cramped => {
            return dialog::key(model, &KeyCode::Esc.into());
        }
        Some(action) => return act(model, action),
        None => {}
    }
    if model.is_cramped {
        let quits = model.keys.find(event, model.place()).is_some_and(|row| row.binding.action == Action::Quit);
        return if quits { leaving::quit(model) } else { Vec::new() };
    }
    if model.dialog.is_some() {
        return dialog::key(model, event);
    }
    if let Some(effects) = lesson::key(model, event) {
        return effects;
    }
    let place = model.place();
    if let Some(row) = model.keys.find(event, place) {
        return act(model, row.binding.action);
    }
    // The key is not bound here, so tell the operator where it is. Prefer a binding in this view, then one for nodes.
    let far = |row: &&BoundKeys| (!row.binding.when.meets(When::In(place.view)), row.binding.when != When::Node);
    if let Some(binding) = model.keys.of(event).min_by_key(far).map(|row| row.binding) {
        is_elsewhere(model, binding.name, binding.when);
    }
    Vec::new()
}
