//! Writes the console's *caption*: one sentence that explains what just happened in Raft, and why. With two-letter node
//! names, each caption fits in 76 columns.

use raftdeck_shared::{
    ids::{NodeId, Term},
    wire::{Cause, Observation, Reason, Role, VoteCast, VoteRefusal, fault_spec::Fault, observation::What},
};
use raftdeck_text::tone::Tone;

use super::event_text;
use crate::{
    faults,
    world::{World, node::Node, overview::Overview},
};

/// After this time, the caption describes the cluster's state rather than the last event.
const RECENT_MS: u64 = 12_000;

/// The time that we allow for reading a caption. Pre-votes do not replace it sooner, because a cut-off node requests
/// them constantly.
const READING_MS: u64 = 2_500;

/// Events this close together were probably caused by one message. Among them, a job's progress has the lowest
/// priority.
const SAME_CAUSE_MS: u64 = 50;

pub type Caption = (Tone, String);

impl World {
    /// Chooses the caption to show now. Describes a recent event if there is one, and otherwise the cluster's state.
    pub fn caption(&self, overview: &Overview) -> Caption {
        let missing = Vec::from_iter(self.missing_initial_members(overview).into_iter().map(|node| self.name(node)));
        if self.live() > 0 && !missing.is_empty() {
            return (
                Tone::Warn,
                format!("Only the first election needs all members. It waits for {}.", missing.join(" ")),
            );
        }
        if let Some(split) = self.split_vote(overview) {
            return split;
        }
        // Only describe an event if it is recent, and no node has gone down since.
        let down = self.nodes.iter().filter(|node| self.is_down(overview, node)).max_by_key(|node| last_heard_ms(node));
        let is_recent = |at_ms| at_ms >= down.map_or(0, last_heard_ms) && self.age_ms(at_ms) <= RECENT_MS;
        let recent = || self.events.rare().rev().take_while(|o| is_recent(o.at_ms));
        let has_been_read = |o: &Observation| self.age_ms(o.at_ms) > READING_MS;
        let is_beyond_pre_votes =
            overview.leader.is_some() || self.live_statuses().any(|status| status.role() == Role::Candidate);
        let unread = recent().take_while(|o| !has_been_read(o)).filter(|o| !is_pre_vote_step(o) && is_beyond_pre_votes);
        // When pre-votes keep failing, show why they were refused rather than each new attempt.
        let is_pre_vote_or_uncaptioned = |o: &Observation| is_pre_vote_step(o) || self.explain(overview, o).is_none();
        let is_progress = |o: &Observation| match &o.what {
            Some(What::VoteCast(vote)) => vote.refusal() == VoteRefusal::None && self.explain(overview, o).is_some(),
            _ => false,
        };
        let refusals =
            recent().take_while(|o| is_pre_vote_or_uncaptioned(o) && !is_progress(o)).filter(|o| refuses_stale_log(o));
        // In order of preference: an event that is still being read, a refused pre-vote, or the newest event.
        let mut by_preference = unread.chain(refusals).chain(recent());
        let event = by_preference.find_map(|o| Some((o.at_ms, self.explain(overview, o)?)));
        let (event_ms, caption) = event.unwrap_or_else(|| (0, self.state_caption(overview)));
        self.log_caption(|at_ms| is_recent(at_ms) && at_ms > event_ms.saturating_add(SAME_CAUSE_MS)).unwrap_or(caption)
    }

    /// Describes a term with several candidates and no winner. Returns `None` once a node tries for the next term.
    fn split_vote(&self, overview: &Overview) -> Option<Caption> {
        let term = self.live_statuses().map(|status| status.term).max()?;
        let in_term = || self.live_statuses().filter(|status| status.term == term);
        let candidates = Vec::from_iter(in_term().filter(|status| status.role() == Role::Candidate));
        let is_over = in_term().any(|status| matches!(status.role(), Role::Leader | Role::PreCandidate));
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

    /// Returns true if a member is down: neither the console nor any other node is connected to it.
    pub fn is_down(&self, overview: &Overview, node: &Node) -> bool {
        node.failed && !self.has_left(node) && !node.id.is_some_and(|id| overview.up(id))
    }

    fn state_caption(&self, overview: &Overview) -> Caption {
        if self.live() == 0 {
            return (Tone::Warn, "No node reports to this console.".into());
        }
        let reached = overview.network.best_connected_voters().len();
        let needed = overview.network.voters.count(|_| true).needed();
        let names = |matches: &dyn Fn(&Node) -> bool| {
            Vec::from_iter(self.nodes.iter().filter(|node| matches(node)).map(|node| &*node.name)).join(" ")
        };
        let down = names(&|node| self.is_down(overview, node));
        let down = if down.is_empty() { down } else { format!("Down: {down}. ") };
        let stale = overview.stale.iter().find_map(|slot| self.node(*slot));
        let leader = overview.leader.and_then(|slot| self.node(slot));
        match (leader, stale) {
            _ if !overview.network.has_quorum() => {
                (Tone::Bad, format!("{down}No quorum: a commit needs {needed} nodes, and can get only {reached}."))
            }
            (Some(leader), _) if !down.is_empty() => {
                (Tone::Warn, format!("{down}{} leads term {}, and still has a majority.", leader.name, overview.term.0))
            }
            (Some(leader), _) if self.members() == 1 => (
                Tone::Plain,
                format!("{} leads term {}. As the only node, it commits alone.", leader.name, overview.term.0),
            ),
            (Some(leader), _) => {
                let term = overview.term.0;
                (
                    Tone::Plain,
                    format!(
                        "{} leads term {term}. Its heartbeats restart the election timers of the others.",
                        leader.name
                    ),
                )
            }
            (None, Some(stale)) => {
                (Tone::Bad, format!("{} believes that it leads, but cannot commit without a majority.", stale.name))
            }
            (None, None) => (Tone::Warn, format!("{down}No leader sends heartbeats, so the election timers run down.")),
        }
    }

    /// Returns the caption for an observation, or `None` if it does not deserve one.
    fn explain(&self, overview: &Overview, o: &Observation) -> Option<Caption> {
        let node = self.name(NodeId(o.node));
        Some(match o.what.as_ref()? {
            What::RoleChanged(new) => self.explain_role(overview, o, new.role(), new.cause.unwrap_or_default())?,
            What::VoteCast(vote) => self.explain_vote(overview, o, vote)?,
            What::Discarded(old) => (
                Tone::Bad,
                format!("{node} overwrites its log from entry {} on: that part was never committed.", old.from),
            ),
            What::FaultStarted(started) => match faults::kind(started)? {
                Fault::ElectionTimeout(_) | Fault::Kill(_) => return None,
                Fault::Pause(_) => (Tone::Bad, format!("{node} is frozen. To the others it looks dead.")),
                Fault::Cut(_) | Fault::OneWayCut(_) if overview.leader.is_none() => self.state_caption(overview),
                Fault::Cut(_) | Fault::OneWayCut(_) => {
                    (Tone::Warn, "Messages are lost at the cut, but the leader still has a majority.".into())
                }
                _ => (Tone::Warn, event_text::text(o, &|id| self.name(id))),
            },
            What::FaultEnded(ended) if matches!(faults::kind(ended)?, Fault::ElectionTimeout(_)) => return None,
            What::FaultEnded(_) if overview.leader.is_none() => self.state_caption(overview),
            What::FaultEnded(_) if self.faults() == (0, 0) => (Tone::Plain, "The last fault is healed.".into()),
            What::NodeStarted(_) if overview.term == Term(0) => return None,
            What::NodeStarted(_) => {
                (Tone::Plain, format!("{node} starts as a follower, with the log that is on its disk."))
            }
            What::MembershipChanged(_) if !overview.network.voters.outgoing.is_empty() => {
                (Tone::Warn, "The members change: a commit needs a majority of the old and of the new.".into())
            }
            What::SnapshotInstalled(snapshot) => (
                Tone::Good,
                format!("{node} takes the leader's snapshot in place of all entries up to {}.", snapshot.index),
            ),
            What::TransferStarted(_) | What::DiskDamaged(_) | What::DiskRepaired(_) => {
                (Tone::Plain, event_text::text(o, &|id| self.name(id)))
            }
            _ => return None,
        })
    }

    fn explain_role(&self, overview: &Overview, o: &Observation, role: Role, cause: Cause) -> Option<Caption> {
        let node = self.name(NodeId(o.node));
        let other = self.name(NodeId(cause.node));
        let term = format!("term {}", o.term);
        let needed = overview.network.voters.count(|_| true).needed();
        let text = match (role, cause.reason()) {
            (Role::Leader, _) if overview.leader.is_none() => return Some(self.state_caption(overview)),
            (Role::Leader, _) => {
                let voters = Vec::from_iter(self.votes(NodeId(o.node)).into_iter().map(|voter| self.name(voter)));
                let voter_list = if voters.len() == cause.votes as usize {
                    format!(": {}", voters.join(" "))
                } else {
                    String::new()
                };
                let all = overview.network.voters.all().len();
                return Some((
                    Tone::Good,
                    format!("{node} wins {term} with a majority, {} of {all} votes{voter_list}.", cause.votes),
                ));
            }
            // A node that campaigns although its vote does not count can only be one with an empty log.
            (Role::PreCandidate, _) if overview.network.resyncing.contains(&NodeId(o.node)) => {
                let all = overview.network.voters.all().len();
                format!("{node} has an empty log, so it needs the pre-votes of all {all} nodes.")
            }
            (Role::PreCandidate, _) if !overview.network.can_lead(NodeId(o.node)) => {
                let reached = overview.network.reachable_votes(NodeId(o.node)).have;
                format!("{node} asks for pre-votes in vain: it needs {needed}, and can get only {reached}.")
            }
            (Role::PreCandidate, Reason::LeaderGone) => {
                format!("The process of {other} has ended, so {node} asks for pre-votes.")
            }
            (Role::PreCandidate, _) => {
                format!("The timer of {node} ran out. It asks who would vote for it: a pre-vote.")
            }
            (Role::Candidate, Reason::Transfer) => {
                format!("{other} hands over, so {node} begins {term} and asks for votes.")
            }
            (Role::Candidate, _) => {
                format!("{node} won the pre-vote. It begins {term}, votes for itself and asks for votes.")
            }
            (Role::Follower, Reason::MajoritySilent) => {
                format!("{node} steps down, because no majority has answered it.")
            }
            (Role::Follower, Reason::HigherTerm) if let Some(winner) = self.checks.leaders.get(&Term(o.term)) => {
                format!(
                    "{} has won {term}. {node} learns of that newer term, and becomes a follower.",
                    self.name(*winner)
                )
            }
            (Role::Follower, Reason::HigherTerm) => {
                format!("{node} learns of the newer {term} from {other}, and becomes a follower.")
            }
            (Role::Follower | Role::Unspecified, _) => return None,
        };
        Some((Tone::Warn, text))
    }

    fn explain_vote(&self, overview: &Overview, o: &Observation, vote: &VoteCast) -> Option<Caption> {
        let is_decided = self.checks.leaders.contains_key(&Term(vote.asked_term));
        let node = self.name(NodeId(o.node));
        let candidate = self.name(NodeId(vote.candidate));
        let other = self.name(NodeId(vote.refused_for));
        let why = match vote.refusal() {
            VoteRefusal::None if vote.pre && self.may_win_pre_vote(overview, NodeId(vote.candidate)) => {
                return Some((Tone::Warn, format!("{node} hears no leader either, and would vote for {candidate}.")));
            }
            VoteRefusal::None | VoteRefusal::AlreadyVoted | VoteRefusal::StaleTerm if vote.pre || is_decided => {
                return None;
            }
            VoteRefusal::None => {
                let needed = overview.network.voters.count(|_| true).needed();
                let text = format!(
                    "{node} votes for {candidate}, whose log is at least as new. {candidate} needs {needed} votes."
                );
                return Some((Tone::Good, text));
            }
            VoteRefusal::AlreadyVoted if vote.refused_for == o.node => "it is a candidate itself".to_owned(),
            VoteRefusal::AlreadyVoted => format!("it has voted for {other} in term {}", vote.asked_term),
            VoteRefusal::LogBehind => format!("the log of {candidate} is behind its own"),
            VoteRefusal::LeaderAlive if vote.refused_for == o.node => "it is the leader".to_owned(),
            VoteRefusal::LeaderAlive => format!("it has just heard the leader {other}"),
            VoteRefusal::StaleTerm => format!("it is in term {} already", o.term),
            VoteRefusal::Damaged => "its own disk has lost data".to_owned(),
        };
        Some((Tone::Warn, format!("{node} refuses to vote for {candidate}: {why}.")))
    }

    fn may_win_pre_vote(&self, overview: &Overview, candidate: NodeId) -> bool {
        let status = self.by_id(candidate).and_then(Node::live_status);
        let is_asking = status.is_some_and(|status| status.role() == Role::PreCandidate);
        is_asking && overview.leader.is_none() && overview.network.can_lead(candidate)
    }

    /// Returns the voters that a candidate counted in its last election or pre-vote, starting with itself.
    pub fn votes(&self, candidate: NodeId) -> Vec<NodeId> {
        let own = self.events.rare().rev().filter(|o| o.node == candidate.0);
        let mut voters = Vec::new();
        for o in own.take_while(|o| !matches!(o.new_role(), Some(Role::Candidate | Role::PreCandidate))) {
            match &o.what {
                // We iterate backwards, so this discards the votes that arrived after the outcome.
                Some(What::RoleChanged(_)) => voters.clear(),
                Some(What::VoteReceived(vote)) if vote.refusal() == VoteRefusal::None => voters.push(vote),
                _ => {}
            }
        }
        let status = self.by_id(candidate).and_then(Node::last_status);
        let is_pre_vote = status.is_some_and(|status| status.role() == Role::PreCandidate);
        let mut counted = vec![candidate];
        for vote in voters.iter().rev().filter(|vote| vote.pre == is_pre_vote) {
            if !counted.contains(&NodeId(vote.voter)) {
                counted.push(NodeId(vote.voter));
            }
        }
        counted
    }
}

fn is_pre_vote_step(o: &Observation) -> bool {
    o.new_role() == Some(Role::PreCandidate) || matches!(&o.what, Some(What::VoteCast(vote)) if vote.pre)
}

fn refuses_stale_log(o: &Observation) -> bool {
    matches!(&o.what, Some(What::VoteCast(vote)) if vote.refusal() == VoteRefusal::LogBehind)
}

/// Returns the time of the node's last status or observation.
fn last_heard_ms(node: &Node) -> u64 {
    node.last_status().map_or(0, |status| status.at_ms).max(node.seen_at_ms)
}
