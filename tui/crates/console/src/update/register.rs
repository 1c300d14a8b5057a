//! Writes and reads the key `x` (the *register*) on the selected node, in `raftdeck demo --slow`.

use raftdeck_admin::{
    command::operation::only,
    keys::register::{Answer, Call},
};
use raftdeck_cluster::world::{fact::Fact, log::entries::EntryId, node::Node};
use raftdeck_shared::{
    client::ClientError,
    ids::{Index, NodeId, Term},
    wire::Role,
};
use raftdeck_text::{cells::clean, tone::Tone};

use super::{commands, picture, targets};
use crate::model::{
    Model,
    msg::{CommandId, Effect},
    register::{Request, SentWrite},
};

/// Writes the next value. If the selected node is a follower, the write goes to its leader, as after a redirect.
pub(super) fn write(model: &mut Model) -> Result<Vec<Effect>, String> {
    let node = selected_node(model, "write-x")?;
    let leader = node.live_status().and_then(|status| model.live.by_id(NodeId(status.leader)));
    let (receiver, api) = match leader {
        Some(leader) if leader.id != node.id => (format!("{} (which {} follows)", leader.name, node.name), &leader.api),
        _ => (node.name.clone(), &node.api),
    };
    let api = api.clone();
    let knows_leader = leader.is_some();
    // Remember where the leader's log ends, so that the picture can label the write's entry with its value.
    let leading = leader.and_then(Node::live_status).filter(|status| status.role() == Role::Leader);
    let after = leading.map(|status| EntryId { term: Term(status.term), index: Index(status.last) });
    let register = model.register.get_or_insert_default();
    register.written += 1;
    let value = register.written;
    register.sent.extend(after.map(|after| SentWrite { value, after }));
    let command_id = begin(model, Request::Write { value, receiver, answer: None });
    if !knows_leader {
        // Refuse the write here. If the node found a leader while the write was in flight, it would forward the write
        // and keep retrying it while time is stopped.
        handle_answer(model, command_id, Call::Write(value), Err(ClientError::NotDone("it knows no leader".into())));
        return Ok(Vec::new());
    }
    Ok(vec![Effect::Register { command_id, api, call: Call::Write(value) }])
}

/// Reads `x` both locally and linearizably, so that the two results can be compared.
pub(super) fn read(model: &mut Model) -> Result<Vec<Effect>, String> {
    let node = selected_node(model, "read-x")?;
    let api = node.api.clone();
    let command_id = begin(model, Request::Read { node: node.name.clone(), local: None, linearizable: None });
    Ok([Call::LocalRead, Call::LinearizableRead]
        .map(|call| Effect::Register { command_id, api: api.clone(), call })
        .into())
}

/// Returns the selected node. Fails outside the slow demo, while the past is shown, or if the node is down.
fn selected_node<'a>(model: &'a Model, action: &str) -> Result<&'a Node, String> {
    if model.register.is_none() {
        return Err(format!("{action} works only in `raftdeck demo --slow`"));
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
    let register = model.register.get_or_insert_default();
    register.shown = Some((command_id.0, request.clone()));
    register.pending.push((command_id.0, request));
    command_id
}

/// Handles a node's answer. Once the request has all its answers, adds its outcome to the events.
pub(super) fn handle_answer(model: &mut Model, command_id: CommandId, call: Call, new: Answer) {
    let Some(register) = &mut model.register else { return };
    let Some(index) = register.pending.iter().position(|(number, _)| *number == command_id.0) else { return };
    let (_, request) = &mut register.pending[index];
    match (&mut *request, call) {
        (Request::Write { answer, value, .. }, _) => {
            // A refused write never reaches the log, so it must not be matched to an entry.
            if matches!(new, Err(ClientError::NotDone(_) | ClientError::Refused { .. })) {
                register.sent.retain(|write| write.value != *value);
            }
            *answer = Some(new);
        }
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
    // If a newer request is on screen, show this late answer as a toast instead.
    if !is_shown {
        model.notify(tone, text.clone());
    }
    model.add_fact(Fact::Own(tone, text));
}
