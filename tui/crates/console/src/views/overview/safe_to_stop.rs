//! Says whether a node is safe to stop, which means that submits would still succeed without it.

use raftdeck_cluster::world::{World, node::Node};
use raftdeck_text::{count, tone::Tone};

use crate::model::Model;

/// Returns the text of a node's cell.
pub(super) fn answer(model: &Model, node: &Node) -> (String, Tone) {
    let glyphs = &model.skin.glyphs;
    let world = model.shown();
    let health = world.health();
    let Some(id) = node.id.filter(|_| !world.has_left(node)) else { return ("-".into(), Tone::Dim) };
    let is_short =
        || health.groups().iter().flat_map(|group| group.network.short_voters()).any(|(short, _)| short == id);
    if world.live() == 0 {
        ("unknown".into(), Tone::Dim)
    } else if !health.is_up(id) {
        (format!("{} already down", glyphs.down), Tone::Bad)
    } else if health.is_safe_to_stop(id) {
        (format!("{} yes{}", glyphs.good, if is_short() { ": not ready anyway" } else { "" }), Tone::Good)
    } else if !health.takes_submits() {
        ("! no: submits fail now".into(), Tone::Warn)
    } else if !health.can_commit() {
        ("! no: wait for a leader".into(), Tone::Warn)
    } else {
        ("! no: submits would stop".into(), Tone::Warn)
    }
}

/// Returns the reasons, if a node that is up is not safe to stop.
pub(super) fn note(world: &World) -> Option<String> {
    let health = world.health();
    let members = || world.nodes.iter().filter(|node| !world.has_left(node)).filter_map(|node| node.id);
    let names = |nodes: &[_]| Vec::from_iter(nodes.iter().map(|node| world.name(*node))).join(" ");
    let needed = Vec::from_iter(members().filter(|node| health.needs(*node)));
    if world.live() == 0 || (needed.is_empty() && health.takes_submits()) {
        return None;
    }
    let rule = if health.has_several_groups() {
        "Submits need a ready majority in each group".to_owned()
    } else {
        format!("Submits need {}", count(health.first().network.voters.count(|_| true).needed(), "ready node"))
    };
    let down = Vec::from_iter(members().filter(|node| !health.is_up(*node)));
    let down = match down.len() {
        0 => None,
        1 => Some(format!("{} is down", names(&down))),
        _ => Some(format!("{} are down", names(&down))),
    };
    let reasons = Vec::from_iter(down.into_iter().chain(world.snapshot().shortfalls(health))).join(", and ");
    let reasons = if reasons.is_empty() { reasons } else { format!(". {reasons}") };
    let result =
        if health.takes_submits() { format!("{} must stay up", names(&needed)) } else { "submits fail".to_owned() };
    Some(format!("{rule}{reasons}, so {result}."))
}
