//! Writes the captions about a change of members: the learner, the two majorities, and the end.

use raftdeck_shared::wire::{MessageKind, Observation, observation::What};
use raftdeck_text::tone::Tone;

use super::caption::{Caption, Sentence, Subject};
use crate::{
    health::quorum::{Nodes, Voters},
    world::{World, joint::Joint, overview::Overview},
};

impl World {
    /// Tells how far a leader that can commit is from the two majorities of a joint membership.
    pub(super) fn joint_caption(&self, overview: &Overview) -> Option<Caption> {
        overview.leader?;
        let joint = self.joint()?;
        let Voters { current: new, outgoing: old } = &joint.voters;
        let subject = |kinds| Subject::of(kinds, joint.leader);
        let (agreed, waiting) = match (joint.count(old).is_majority(), joint.count(new).is_majority()) {
            (true, false) => ("old", "new"),
            (false, true) => ("new", "old"),
            _ if self.is_acknowledging(&joint) => {
                let text = "The followers store old+new, and reply. The leader counts each group apart.";
                return Some(Caption::about(subject(&[MessageKind::AppendAccepted]), (Tone::Warn, text.into())));
            }
            _ => return Some(Caption::about(subject(&[MessageKind::Append]), self.changing_members(overview)?)),
        };
        let text = format!(
            "The {agreed} voters have a majority, but the {waiting} voters do not. So old+new is not committed yet."
        );
        Some(Caption::about(subject(&[MessageKind::AppendAccepted]), (Tone::Warn, text)))
    }

    /// Returns true if a follower has the joint membership.
    fn is_acknowledging(&self, joint: &Joint) -> bool {
        self.live_statuses().any(|status| status.id() != joint.leader && Voters::of_status(status) == joint.voters)
    }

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
