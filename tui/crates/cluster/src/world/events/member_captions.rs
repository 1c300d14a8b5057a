//! Writes the captions about a change of members: the learner, the two majorities, and the end.

use raftdeck_shared::wire::{Observation, observation::What};
use raftdeck_text::tone::Tone;

use super::caption::Sentence;
use crate::{
    health::quorum::Nodes,
    world::{World, overview::Overview},
};

impl World {
    /// Describes the step that a change of members has reached, if one is under way.
    pub(super) fn changing_members(&self, overview: &Overview) -> Option<Sentence> {
        let network = &overview.network;
        let names = |nodes: &Nodes| Vec::from_iter(nodes.iter().map(|node| self.name(*node))).join(" ");
        if network.voters.outgoing.is_empty() {
            let learners = names(&(&network.awaited & &network.up));
            let text = format!("{learners} is a learner: it gets the log, but no vote until it has caught up.");
            return (!learners.is_empty()).then_some((Tone::Warn, text));
        }
        let joining = names(&(&network.voters.current - &network.voters.outgoing));
        let leaving = names(&(&network.voters.outgoing - &network.voters.current));
        let change = match (joining.is_empty(), leaving.is_empty()) {
            (false, true) => format!("{joining} joins"),
            (true, false) => format!("{leaving} leaves"),
            (false, false) => format!("{joining} replaces {leaving}"),
            (true, true) => return None,
        };
        Some((Tone::Warn, format!("While {change}, a commit needs a majority of the old and of the new voters.")))
    }

    /// Explains that a node has switched to another membership. The first membership of a cluster changes nothing.
    pub(super) fn explain_membership(&self, overview: &Overview, o: &Observation) -> Option<Sentence> {
        if let Some(sentence) = self.changing_members(overview) {
            return Some(sentence);
        }
        let mut earlier = self.events.rare().rev().filter(|earlier| earlier.node == o.node && earlier.seq < o.seq);
        let was_joint = earlier.find_map(|earlier| is_joint(earlier))?;
        let voters = overview.network.voters.count(|_| true);
        let text = format!("The change is complete: a commit now needs {} of {} voters.", voters.needed(), voters.of);
        (was_joint && !is_joint(o)?).then_some((Tone::Good, text))
    }
}

/// Returns whether the membership of an observation has both old and new voters, or `None` if it has no membership.
fn is_joint(o: &Observation) -> Option<bool> {
    let Some(What::MembershipChanged(changed)) = &o.what else { return None };
    Some(!changed.membership.as_ref()?.outgoing.is_empty())
}
