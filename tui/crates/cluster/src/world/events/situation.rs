//! Writes the captions that tell the cluster's situation, rather than an event.

use raftdeck_shared::{
    ids::{NodeId, Term},
    wire::{MessageKind, Role},
};
use raftdeck_text::{format_span_ms, tone::Tone};

use super::caption::{Caption, Sentence, Subject};
use crate::world::{World, log::replication::difference, node::Node, overview::Overview};

impl World {
    /// Describes an election that waits for a first member, or whose votes are split. No event matters more than that.
    pub(super) fn undecided_election(&self, overview: &Overview) -> Option<Caption> {
        let missing = Vec::from_iter(self.missing_initial_members(overview).into_iter().map(|node| self.name(node)));
        if self.live() > 0 && !missing.is_empty() {
            let text = format!("Only the first election needs all members. It waits for {}.", missing.join(" "));
            return Some((Tone::Warn, text).into());
        }
        let subject = Subject::of(&[MessageKind::VoteRequest, MessageKind::Vote], None);
        Some(Caption::about(subject, self.split_vote(overview)?))
    }

    /// Describes a term with several candidates and no winner. Returns `None` once a node tries for the next term.
    fn split_vote(&self, overview: &Overview) -> Option<Sentence> {
        let term = self.live_statuses().map(|status| status.term).max()?;
        let in_term = || self.live_statuses().filter(|status| status.term == term);
        let candidates = Vec::from_iter(in_term().filter(|status| status.voted_for == status.node));
        let is_over = self.checks.leaders.contains_key(&Term(term))
            || in_term().any(|status| status.role() == Role::PreCandidate);
        if candidates.len() < 2 || is_over {
            return None;
        }
        let votes_for = |node| in_term().filter(|status| status.voted_for == node).count();
        let most_votes = candidates.iter().map(|candidate| votes_for(candidate.node)).max()?;
        // A candidate can still win if the nodes that have not voted yet would give it a majority.
        let undecided = self.live_statuses().filter(|status| status.term < term || status.voted_for == 0).count();
        let needed = overview.network.voters.count(|_| true).needed();
        if most_votes >= needed {
            None
        } else if most_votes + undecided >= needed {
            let names = Vec::from_iter(candidates.iter().map(|candidate| &*candidate.name)).join(" and ");
            Some((Tone::Warn, format!("{names} are candidates in term {term}, and each node has only one vote.")))
        } else {
            let tallies =
                candidates.iter().map(|candidate| format!("{} has {}", candidate.name, votes_for(candidate.node)));
            let tallies = Vec::from_iter(tallies).join(", ");
            Some((Tone::Bad, format!("Split vote: {tallies}. Nobody gets {needed} votes in term {term}.")))
        }
    }

    fn missing_initial_members(&self, overview: &Overview) -> Vec<NodeId> {
        if self.live_statuses().any(|status| status.term > 0) {
            return Vec::new();
        }
        overview.network.voters.all().into_iter().filter(|voter| !overview.up(*voter)).collect()
    }

    /// Returns true if a first leader was elected, but has committed nothing, and logs are still empty.
    fn has_lost_first_leader(&self) -> bool {
        self.live_statuses().any(|status| status.term > 0 && status.last == 0)
            && self.live_statuses().all(|status| status.commit == 0)
    }

    /// Returns true if a member is down: neither the console nor any other node is connected to it.
    pub fn is_down(&self, overview: &Overview, node: &Node) -> bool {
        node.failed && !self.has_left(node) && !node.id.is_some_and(|id| overview.up(id))
    }

    pub(super) fn situation(&self, overview: &Overview) -> Caption {
        if self.live() == 0 {
            return (Tone::Warn, "No node reports to this console.".to_owned()).into();
        }
        if let Some(caption) = self.waiting_call_caption(overview) {
            return caption;
        }
        let reached = overview.network.best_connected_voters().len();
        let needed = overview.network.voters.count(|_| true).needed();
        let down = self.names_of(|node| self.is_down(overview, node));
        let down = if down.is_empty() { down } else { format!("Down: {down}. ") };
        let stale = overview.stale.iter().find_map(|slot| self.node(*slot));
        let leader = overview.leader.and_then(|slot| self.node(slot));
        let term = overview.term.0;
        match (leader, stale) {
            _ if !overview.network.has_quorum() && self.has_lost_first_leader() => {
                (Tone::Warn, "Until the first entry has reached a majority, an election needs all members.".to_owned())
            }
            _ if !overview.network.has_quorum() => {
                (Tone::Bad, format!("{down}No quorum: a commit needs {needed} nodes, and can get only {reached}."))
            }
            (Some(leader), _) if let Some(sentence) = self.divided(overview, leader, stale) => sentence,
            (Some(_), _) if let Some(sentence) = self.changing_members(overview) => sentence,
            (Some(leader), _) if !down.is_empty() => {
                (Tone::Warn, format!("{down}{} leads term {term}, and still has a majority.", leader.name))
            }
            (Some(leader), _) if self.members() == 1 => {
                (Tone::Plain, format!("{} leads term {term}. As the only node, it commits alone.", leader.name))
            }
            (Some(leader), _) => {
                let text = format!(
                    "{} leads term {term}. Its heartbeats restart the election timers of the others.",
                    leader.name
                );
                return Caption::about(Subject::of(&[MessageKind::Heartbeat], leader.id), (Tone::Plain, text));
            }
            (None, Some(stale)) => {
                (Tone::Bad, format!("{} believes that it leads, but cannot commit without a majority.", stale.name))
            }
            (None, None) => (Tone::Warn, format!("{down}No leader sends heartbeats, so the election timers run down.")),
        }
        .into()
    }

    /// Describes a cluster that commits while some of its nodes are cut off, or have entries that cannot commit.
    fn divided(&self, overview: &Overview, leader: &Node, stale: Option<&Node>) -> Option<Sentence> {
        let lost =
            |node: &Node| difference(self, overview, node).filter(|own| own.is_lost).map_or(0, |own| own.conflicting);
        let doomed = self.nodes.iter().filter(|node| node.live()).map(lost).max().unwrap_or(0);
        let cut_off = self.names_of(|node| overview.side(node).is_some_and(|side| Some(side) != overview.side(leader)));
        let others = if doomed > 0 {
            let holders = self.names_of(|node| node.live() && lost(node) > 0);
            let entries = if doomed == 1 { "entry".to_owned() } else { format!("{doomed} entries") };
            format!("the {entries} that only {holders} stored will be overwritten")
        } else if let Some(stale) = stale {
            format!("{} believes that it still leads, but cannot commit", stale.name)
        } else if !cut_off.is_empty() {
            format!("{cut_off} cannot get a majority")
        } else {
            return None;
        };
        let takeover = self.leadership.takeover.filter(|(term, _)| *term == overview.term);
        let takeover = takeover.map(|(_, ms)| format!(" {} took over in {}.", leader.name, format_span_ms(ms)));
        Some((
            Tone::Warn,
            format!("{} leads term {}; {others}.{}", leader.name, overview.term.0, takeover.unwrap_or_default()),
        ))
    }

    fn names_of(&self, matches: impl Fn(&Node) -> bool) -> String {
        Vec::from_iter(self.nodes.iter().filter(|node| matches(node)).map(|node| &*node.name)).join(" ")
    }
}
