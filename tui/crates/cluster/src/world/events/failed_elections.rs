//! Writes the caption that says why an election or a pre-vote has failed, from the answers that its candidate got.

use std::collections::BTreeMap;

use raftdeck_shared::{
    ids::NodeId,
    wire::{Observation, Reason, Role, VoteRefusal, observation::What},
};
use raftdeck_text::tone::Tone;

use super::caption::Sentence;
use crate::world::{World, overview::Overview};

impl World {
    /// Returns a sentence if this change of role ends a campaign that its node has not won.
    pub(super) fn explain_failed_election(&self, overview: &Overview, end: &Observation) -> Option<Sentence> {
        let Some(What::RoleChanged(changed)) = &end.what else { return None };
        let cause = changed.cause.unwrap_or_default();
        let (start, answers) = self.campaign_before(end)?;
        let node = self.name(NodeId(end.node));
        let term = start.term;
        let why = || self.explain_answers(overview, NodeId(end.node), &answers);
        let text = match (start.new_role()?, changed.role(), cause.reason()) {
            (Role::PreCandidate, Role::Follower, Reason::ElectionLost) => {
                format!("{node} loses the pre-vote: {}.", why())
            }
            (Role::Candidate, Role::Follower, Reason::ElectionLost) => format!("{node} loses term {term}: {}.", why()),
            (Role::Candidate, Role::Follower, Reason::OtherLeader) => {
                format!("{node} loses term {term}: {} has reached a majority first.", self.name(NodeId(cause.node)))
            }
            (Role::Candidate, Role::PreCandidate, _) => format!("{node} got no majority in term {term}: {}.", why()),
            _ => return None,
        };
        Some((Tone::Warn, text))
    }

    /// Returns a node's previous change of role, and the answers that it has received since then.
    fn campaign_before(&self, end: &Observation) -> Option<(&Observation, BTreeMap<NodeId, VoteRefusal>)> {
        let is_earlier = |o: &Observation| o.node == end.node && o.seq < end.seq && o.at_ms <= end.at_ms;
        let mut answers = BTreeMap::new();
        for o in self.events.rare().rev().filter(|o| is_earlier(o)) {
            match &o.what {
                Some(What::VoteReceived(vote)) => _ = answers.insert(NodeId(vote.voter), vote.refusal()),
                Some(What::RoleChanged(_)) => return Some((o, answers)),
                Some(What::NodeStarted(_)) => return None,
                _ => {}
            }
        }
        None
    }

    /// Lists the voters that have refused, by their reason, and then those that have not answered.
    fn explain_answers(
        &self,
        overview: &Overview,
        candidate: NodeId,
        answers: &BTreeMap<NodeId, VoteRefusal>,
    ) -> String {
        const SILENT: &str = "did not answer";
        let mut by_reason: BTreeMap<(bool, &str), Vec<String>> = BTreeMap::new();
        for voter in overview.network.voters.all().into_iter().filter(|voter| *voter != candidate) {
            let reason = match answers.get(&voter) {
                Some(VoteRefusal::None) => continue,
                Some(VoteRefusal::AlreadyVoted) => "voted for a rival",
                Some(VoteRefusal::LogBehind) => "found its log too old",
                Some(VoteRefusal::LeaderAlive) => "still heard the leader",
                Some(VoteRefusal::StaleTerm) => "knew a newer term",
                Some(VoteRefusal::Damaged) => "had lost data",
                None => SILENT,
            };
            by_reason.entry((reason == SILENT, reason)).or_default().push(self.name(voter));
        }
        Vec::from_iter(by_reason.iter().map(|((_, reason), names)| format!("{} {reason}", names.join(" ")))).join("; ")
    }
}
