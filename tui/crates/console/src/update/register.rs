//! Writes and reads the key `x` (the *register*) on the selected node of a cluster in slow motion.

use raftdeck_admin::command::operation::only;
use raftdeck_cluster::world::{
    calls::{CallStep, Outcome, Request},
    fact::{Fact, Slot},
};

use super::{commands, picture, targets};
use crate::model::{
    Model,
    msg::{CommandId, Effect},
};

/// Sends the next value to the selected node. A follower forwards it to its leader, as it does for any client.
pub(super) fn write(model: &mut Model) -> Result<Vec<Effect>, String> {
    let slot = selected_node(model, "write-x")?;
    // Continue after the values of other consoles too, so that the audience can tell all writes apart.
    let reported = model.live.values_of_x().filter_map(|value| value.parse().ok());
    let value = reported.fold(model.live.calls.highest_written, u64::max).saturating_add(1);
    if let Some(lesson) = &mut model.lesson {
        lesson.reader_has_changed_cluster();
    }
    Ok(vec![send(model, slot, Request::Write(value))])
}

/// Reads `x` both locally and linearizably, so that the two results can be compared.
pub(super) fn read(model: &mut Model) -> Result<Vec<Effect>, String> {
    let slot = selected_node(model, "read-x")?;
    Ok(vec![send(model, slot, Request::LocalRead), send(model, slot, Request::Read)])
}

/// Returns the selected node. Fails unless the nodes report `x`, while the past is shown, or if the node is down.
fn selected_node(model: &Model, action: &str) -> Result<Slot, String> {
    if !model.live.has_clock() {
        return Err(format!("{action} needs a cluster in slow motion with faults enabled"));
    }
    commands::check_live(model, action)?;
    let node = *only(action, &targets::nodes(model))?;
    let slot = model.live.slots().find(|(_, known)| known.api == node.api && known.connected());
    slot.map(|(slot, _)| slot).ok_or_else(|| format!("{} is down", node.name))
}

/// Starts a call, and opens the picture to show it.
fn send(model: &mut Model, slot: Slot, call: Request) -> Effect {
    picture::open(model);
    model.unmark();
    let command_id = model.next_command_id();
    model.add_fact(Fact::Call(command_id.0, CallStep::Sent(call, slot)));
    Effect::Register { command_id, api: model.live.nodes[slot.0].api.clone(), group: model.live.selected, call }
}

/// Ends a call. If the screen has no room for the calls, a toast tells the outcome.
pub(super) fn handle_outcome(model: &mut Model, command_id: CommandId, outcome: Outcome) {
    model.add_fact(Fact::Call(command_id.0, CallStep::Ended(outcome)));
    let call = model.live.calls.iter().find(|call| call.id == command_id.0);
    if let Some((tone, text)) = call.map(|call| model.live.describe_call(call))
        && model.last_frame.calls.is_empty()
    {
        model.notify(tone, text);
    }
}
