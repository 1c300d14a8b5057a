//! A table of votes: a row for each candidate, a column for each voter.

use std::collections::BTreeMap;

use raftdeck_cluster::world::{messages::votes::Election, node::Node};
use raftdeck_shared::{describe::refusal, ids::NodeId, wire::VoteRefusal};
use raftdeck_text::{cells::natural_sort_key, tone::Tone};

use super::widgets::canvas::{Line, Span, wrap_with_label};
use crate::{
    model::Model,
    style::text::{fit, fit_name},
};

/// Returns a candidate's row: its name, the leader symbol if it won, and each voter's reply. `label` is the width of
/// the name, and `column` is the width of each reply.
pub(super) fn row(
    model: &Model,
    (election, candidate): (&Election, NodeId),
    voters: &[&Node],
    (label, column): (usize, usize),
) -> Vec<Span<'static>> {
    let world = model.shown();
    let skin = &model.skin;
    let name = format!(
        " {} {}",
        world.short_name(&world.name(candidate), label.saturating_sub(3).max(3)),
        if election.has_won(candidate) { skin.glyphs.leader } else { "" }
    );
    let answer = |voter: &&Node| {
        let vote = voter.id.and_then(|id| Some((id, election.answer(candidate, id)?)));
        let (mark, tone) = match vote {
            // A vote granted after the candidate had already won is shown in brackets.
            Some((id, vote)) if vote.refusal() == VoteRefusal::None => match election.is_late(candidate, id) {
                true => ("(yes)", Tone::Dim),
                false => ("yes", Tone::Good),
            },
            Some(_) => ("no", Tone::Warn),
            None if voter.failed => (skin.glyphs.down, Tone::Dim),
            None => (skin.glyphs.missing, Tone::Dim),
        };
        skin.span(tone, fit(mark, column - 1, true) + " ")
    };
    std::iter::once(skin.span(Tone::Title, fit(&name, label, false))).chain(voters.iter().map(answer)).collect()
}

pub(super) fn head(voters: &[&Node], column: usize) -> String {
    let names = Vec::from_iter(voters.iter().map(|voter| &voter.name));
    names.iter().map(|name| fit_name(name, &names, column - 1, true) + " ").collect()
}

/// Returns one wrapped line for each reason why votes were refused, naming the voters that gave that reason.
pub(super) fn refusals(model: &Model, election: &Election, width: usize) -> Vec<Line<'static>> {
    let world = model.shown();
    let mut reasons: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for (at, vote) in &election.cast {
        if let Some(why) = refusal(vote.refusal(), vote.refused_for, &|id| world.name(id)) {
            let voters = reasons.entry(why).or_default();
            let name = world.name(NodeId(at.node));
            if !voters.contains(&name) {
                voters.push(name);
            }
        }
    }
    let line = |(why, mut voters): (String, Vec<String>)| {
        voters.sort_by_key(|name| natural_sort_key(name));
        let text = model.skin.span(Tone::Warn, format!("no from {}: {why}", voters.join(" ")));
        wrap_with_label(" ".into(), &text, width.saturating_sub(1))
    };
    reasons.into_iter().flat_map(line).collect()
}
