//! Writes and reads the key `x` (the *register*) on the selected node of a cluster in slow motion.

use raftdeck_admin::{
    command::operation::only,
    keys::register::{Answer, Call},
};
use raftdeck_cluster::world::{fact::Fact, node::Node};
use raftdeck_text::{cells::clean, tone::Tone};

use super::{commands, picture, targets};
use crate::model::{
    Model,
    msg::{CommandId, Effect},
    register::Request,
};

/// Sends the next value to the selected node. A follower forwards it to its leader, as it does for any client.
pub(super) fn write(model: &mut Model) -> Result<Vec<Effect>, String> {
    let node = selected_node(model, "write-x")?;
    let api = node.api.clone();
    let receiver = node.name.clone();
    // Continue after the values of other consoles too, so that the audience can tell all writes apart.
    let reported = model.live.values_of_x().filter_map(|value| value.parse().ok());
    let value = reported.fold(model.register.written, u64::max).saturating_add(1);
    model.register.written = value;
    if let Some(lesson) = &mut model.lesson {
        lesson.reader_has_changed_cluster();
    }
    let command_id = begin(model, Request::Write { value, receiver, answer: None });
    Ok(vec![Effect::Register { command_id, api, group: model.live.selected, call: Call::Write(value) }])
}

/// Reads `x` both locally and linearizably, so that the two results can be compared.
pub(super) fn read(model: &mut Model) -> Result<Vec<Effect>, String> {
    let node = selected_node(model, "read-x")?;
    let api = node.api.clone();
    let command_id = begin(model, Request::Read { node: node.name.clone(), local: None, linearizable: None });
    Ok([Call::LocalRead, Call::LinearizableRead]
        .map(|call| Effect::Register { command_id, api: api.clone(), group: model.live.selected, call })
        .into())
}

/// Returns the selected node. Fails unless the nodes report `x`, while the past is shown, or if the node is down.
fn selected_node<'a>(model: &'a Model, action: &str) -> Result<&'a Node, String> {
    if !model.live.has_clock() {
        return Err(format!("{action} needs a cluster in slow motion with faults enabled"));
    }
    commands::check_live(model, action)?;
    let node = *only(action, &targets::nodes(model))?;
    if node.connected() { Ok(node) } else { Err(format!("{} is down", node.name)) }
}

/// Registers a new request, and opens the picture to show it.
fn begin(model: &mut Model, request: Request) -> CommandId {
    picture::open(model);
    model.unmark();
    let command_id = model.next_command_id();
    model.register.shown = Some((command_id.0, request.clone()));
    model.register.pending.push((command_id.0, request));
    command_id
}

/// Handles a node's answer. Once the request has all its answers, adds its outcome to the events.
pub(super) fn handle_answer(model: &mut Model, command_id: CommandId, call: Call, new: Answer) {
    let register = &mut model.register;
    let Some(index) = register.pending.iter().position(|(number, _)| *number == command_id.0) else { return };
    let (_, request) = &mut register.pending[index];
    match (&mut *request, call) {
        (Request::Write { answer, .. }, _) => *answer = Some(new),
        (Request::Read { local, .. }, Call::LocalRead) => *local = Some(new),
        (Request::Read { linearizable, .. }, _) => *linearizable = Some(new),
    }
    let shown = register.shown.as_mut().filter(|(number, _)| *number == command_id.0);
    let is_shown = shown.is_some();
    if let Some((_, shown)) = shown {
        shown.clone_from(request);
    }
    if !request.is_answered() {
        return;
    }
    let sentence = register.pending.remove(index).1.sentence();
    let text = clean(&Vec::from_iter(sentence.iter().map(|(_, text)| text.as_str())).join(" "));
    let tone = sentence.last().map_or(Tone::Plain, |(tone, _)| *tone);
    // Use a toast if a newer request is on screen. Do so in a lesson too, whose text may leave no room for the logs.
    if !is_shown || model.lesson.is_some() {
        model.notify(tone, text.clone());
    }
    model.add_fact(Fact::Own(tone, text));
}
