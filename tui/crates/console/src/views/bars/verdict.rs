//! The *verdict*: a few words at the start of the header that sum up the cluster's health, such as "No quorum".
//!
//! A *finding* is a problem that the diagnosis has detected.

use raftdeck_cluster::{
    diagnosis::Finding,
    world::{World, log::replication::difference, node::Node, overview::Overview},
};
use raftdeck_text::{tone::Tone, values};

use crate::{
    model::{Model, production::tone, section::Tab},
    views::widgets::canvas::Span,
};

const NAME_CELLS_MAX: usize = 10;

/// Returns the verdict as a coloured badge.
pub(crate) fn chip(model: &Model, overview: &Overview, findings: Option<&[Finding]>) -> Span<'static> {
    let skin = &model.skin;
    let (tone, words) = verdict(model, overview, findings.unwrap_or_default());
    let (mark, style) = match tone {
        Tone::Good => (skin.glyphs.good, skin.strong(tone, "").style.patch(skin.tint(tone, 20))),
        Tone::Bad => (skin.glyphs.down, skin.solid(tone)),
        _ => ("!", skin.solid(tone)),
    };
    Span::styled(format!(" {mark} {words} "), style)
}

/// Returns the verdict's tone and text, checking for the most serious conditions first. Lessons and simulations have no
/// findings, so their verdict describes what the picture of the cluster shows.
pub(crate) fn verdict(model: &Model, overview: &Overview, findings: &[Finding]) -> (Tone, String) {
    let world = model.shown();
    let health = world.health();
    let is_leader_unreachable = |id| world.by_id(id).is_some_and(|leader| !leader.live());
    // A cluster that has never held an election has no quorum to lose.
    let is_new = overview.term.0 == 0;
    if !world.checks.broken.is_empty() {
        return (Tone::Bad, "BROKEN".into());
    }
    if world.refusal().is_some() {
        return (Tone::Bad, "Access refused".into());
    }
    if world.live() == 0 {
        return (Tone::Bad, "No node answers".into());
    }
    if !health.has_quorum() && !is_new {
        return (Tone::Bad, "No quorum".into());
    }
    if (model.tab() == Tab::Picture || model.is_teaching())
        && let Some(shown) = picture_verdict(model, overview)
    {
        return shown;
    }
    if health.groups().iter().any(|group| group.stalled_ms.is_some()) {
        return (Tone::Bad, "No commits".into());
    }
    // The other nodes only redirect to the leader, so if we cannot reach it, clients may not be able to either.
    if health.groups().iter().filter_map(|group| group.leader).any(is_leader_unreachable) {
        return (Tone::Bad, "Leader unreachable".into());
    }
    match findings.first() {
        Some(worst) => (tone(worst), values::count(findings.len(), "problem")),
        // An election only becomes a problem if it takes too long, but we should not claim that all is well.
        None if !health.can_commit() => (Tone::Warn, "No leader".into()),
        None if health.has_faults() => (Tone::Warn, "Fault".into()),
        None if world.nodes.iter().any(|node| node.live() && has_conflict(world, overview, node)) => {
            (Tone::Warn, "Logs differ".into())
        }
        None => (Tone::Good, "No problems".into()),
    }
}

/// Names the problem that is visible in the picture, if any: a partition, a missing leader, nodes that are down, or
/// a log that is being repaired.
fn picture_verdict(model: &Model, overview: &Overview) -> Option<(Tone, String)> {
    let world = model.shown();
    let down = Vec::from_iter(world.nodes.iter().filter(|node| world.is_down(overview, node)));
    match &down[..] {
        _ if !world.partition_layout.sides.is_empty() => Some((Tone::Bad, "Partition".into())),
        _ if overview.leader.is_none() => Some((Tone::Warn, "No leader".into())),
        [] => {
            let repair = world.repair()?;
            let follower = world.by_id(repair.follower())?;
            let name = world.short_name(&follower.name, NAME_CELLS_MAX);
            let only_lags = repair.is_catching_up() && !has_conflict(world, overview, follower);
            Some((Tone::Warn, if only_lags { format!("{name} catches up") } else { "Logs differ".into() }))
        }
        [node] => Some((Tone::Bad, format!("{} is down", world.short_name(&node.name, NAME_CELLS_MAX)))),
        all => Some((Tone::Bad, format!("{} nodes down", all.len()))),
    }
}

fn has_conflict(world: &World, overview: &Overview, node: &Node) -> bool {
    difference(world, overview, node).is_some_and(|own| own.conflicting > 0)
}
