//! Chooses the console's *caption*, which explains what is happening in Raft, and why. An event is explained for a
//! moment, and then the caption tells the situation again. With two-letter node names, the first sentence of each
//! caption fits in 76 columns.

use raftdeck_shared::{
    ids::{NodeId, Term},
    wire::{
        Cause, MessageKind, Observation, Reason, Replication, Role, SentMessage, VoteCast, VoteRefusal,
        fault_spec::Fault, observation::What,
    },
};
use raftdeck_text::tone::Tone;

use super::event_text;
use crate::{
    faults,
    world::{
        World,
        log::repair::{self, RepairStep},
        node::Node,
        overview::Overview,
    },
};

/// How long an event stays in the caption. Pre-votes do not replace it sooner.
pub(super) const READING_MS: u64 = 2_500;

/// How long a refusal of a stale log explains why there is no leader. The candidate tries again within this time.
const REFUSAL_MS: u64 = 12_000;

/// Events this close together were probably caused by one message. Among them, a job's progress has the lowest
/// priority.
const SAME_CAUSE_MS: u64 = 50;

pub type Sentence = (Tone, String);

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Caption {
    pub tone: Tone,
    pub text: String,
    pub subject: Subject,
}

/// The messages that a caption is about: those of these kinds, from or to this node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Subject {
    kinds: &'static [MessageKind],
    /// `None` stands for any node.
    node: Option<NodeId>,
}

impl Subject {
    pub(crate) fn of(kinds: &'static [MessageKind], node: impl Into<Option<NodeId>>) -> Subject {
        Subject { kinds, node: node.into() }
    }

    pub fn includes(&self, message: &SentMessage) -> bool {
        self.kinds.contains(&message.kind())
            && self.node.is_none_or(|node| [message.from, message.to].contains(&node.0))
    }

    /// Returns the messages that an observation has caused.
    fn of_event(o: &Observation) -> Subject {
        let node = NodeId(o.node);
        match &o.what {
            _ if o.new_role() == Some(Role::PreCandidate) => Subject::of(&[MessageKind::PreVoteRequest], node),
            _ if o.new_role() == Some(Role::Candidate) => Subject::of(&[MessageKind::VoteRequest], node),
            Some(What::VoteCast(vote)) if vote.pre => Subject::of(&[MessageKind::PreVote], NodeId(vote.candidate)),
            Some(What::VoteCast(vote)) => Subject::of(&[MessageKind::Vote], NodeId(vote.candidate)),
            Some(What::TransferStarted(_)) => Subject::of(&[MessageKind::TimeoutNow], node),
            Some(What::ReplicationChanged(_)) => Subject::of(&[MessageKind::Snapshot], node),
            _ => Subject::default(),
        }
    }
}

impl Caption {
    pub(crate) fn about(subject: Subject, (tone, text): Sentence) -> Caption {
        Caption { tone, text, subject }
    }
}

impl From<Sentence> for Caption {
    fn from(sentence: Sentence) -> Caption {
        Caption::about(Subject::default(), sentence)
    }
}

impl World {
    /// Chooses the caption to show now.
    pub fn caption(&self, overview: &Overview) -> Caption {
        self.caption_with_job(overview, self.following.job)
    }

    /// Like [`World::caption`], for a picture that follows `job`.
    pub fn caption_with_job(&self, overview: &Overview, job: Option<u64>) -> Caption {
        let story = job.and_then(|job| self.story(job));
        let urgent = self.undecided_election(overview);
        let urgent = urgent.or_else(|| self.job_step_caption(overview, story.as_ref()?));
        if let Some(caption) = urgent.or_else(|| self.joint_caption(overview)).or_else(|| self.repair_caption()) {
            return caption;
        }
        // Only describe an event if it is recent, and no node has gone down since.
        let down = self.nodes.iter().filter(|node| self.is_down(overview, node)).map(last_heard_ms).max();
        let is_within = |at_ms, span_ms| at_ms >= down.unwrap_or(0) && self.age_ms(at_ms) <= span_ms;
        let within = |span_ms| self.events.rare().rev().take_while(move |o| is_within(o.at_ms, span_ms));
        // Say why an election has failed, until the next one begins or is won.
        let since_last_campaign =
            within(READING_MS).take_while(|o| !matches!(o.new_role(), Some(Role::Candidate | Role::Leader)));
        let mut news = since_last_campaign.filter(|o| o.new_role().is_some() && !self.is_futile_again(overview, o));
        if let Some(failure) = news.find_map(|o| self.explain_failed_election(overview, o)) {
            return failure.into();
        }
        let is_beyond_pre_votes =
            overview.leader.is_some() || self.live_statuses().any(|status| status.role() == Role::Candidate);
        let unread = within(READING_MS).filter(|o| !is_pre_vote_step(o) && is_beyond_pre_votes);
        // When pre-votes keep failing, show why they were refused rather than each new attempt.
        let is_pre_vote_or_uncaptioned = |o: &Observation| is_pre_vote_step(o) || self.explain(overview, o).is_none();
        let is_progress = |o: &Observation| match &o.what {
            Some(What::VoteCast(vote)) => vote.refusal() == VoteRefusal::None && self.explain(overview, o).is_some(),
            _ => false,
        };
        let refusals = within(REFUSAL_MS)
            .take_while(|o| overview.leader.is_none() && is_pre_vote_or_uncaptioned(o) && !is_progress(o))
            .filter(|o| refuses_stale_log(o));
        // In order of preference: an event that is still being read, a refused pre-vote, or the newest event.
        let mut by_preference = unread.chain(refusals).chain(within(READING_MS));
        let event = by_preference
            .find_map(|o| Some((o.at_ms, Caption::about(Subject::of_event(o), self.explain(overview, o)?))));

        let event_ms = event.as_ref().map_or(0, |(at_ms, _)| at_ms.saturating_add(SAME_CAUSE_MS));
        let is_newer = |at_ms| is_within(at_ms, READING_MS) && at_ms > event_ms;
        let work = [self.log_caption(is_newer), self.call_caption(overview, is_newer)];
        let newest = work.into_iter().flatten().max_by_key(|(at_ms, _)| *at_ms).or(event);
        let caption = newest.map(|(_, caption)| caption);
        caption.or_else(|| self.job_caption(overview, story.as_ref()?)).unwrap_or_else(|| self.situation(overview))
    }

    fn repair_caption(&self) -> Option<Caption> {
        let repair = self.repair()?;
        let kinds: &[MessageKind] = match self.repair_step(repair) {
            RepairStep::Request => &[MessageKind::Append],
            RepairStep::FailedCheck => &[],
            RepairStep::Rejection => &[MessageKind::AppendRejected],
            RepairStep::SnapshotOffer | RepairStep::SnapshotContent => &[MessageKind::Snapshot],
            RepairStep::SnapshotWanted => &[MessageKind::SnapshotWanted],
            RepairStep::Success => &[MessageKind::AppendAccepted],
        };
        Some(Caption::about(Subject::of(kinds, repair.follower()), self.explain_repair(repair)))
    }

    /// Returns the caption for an observation, or `None` if it does not deserve one.
    fn explain(&self, overview: &Overview, o: &Observation) -> Option<Sentence> {
        let node = self.name(NodeId(o.node));
        Some(match o.what.as_ref()? {
            _ if self.is_futile_again(overview, o) => return None,
            What::RoleChanged(new) => self.explain_role(overview, o, new.role(), new.cause.unwrap_or_default())?,
            What::VoteCast(vote) => self.explain_vote(overview, o, vote)?,
            What::ReplicationChanged(changed) if changed.replication() == Replication::Snapshot => {
                repair::explain_offer(&node, &self.name(NodeId(changed.peer)))
            }
            What::Discarded(old) => (
                Tone::Bad,
                format!("{node} overwrites its log from entry {} on: that part was not committed.", old.from),
            ),
            What::FaultStarted(started) => match faults::kind(started)? {
                Fault::ElectionTimeout(_) | Fault::Kill(_) => return None,
                Fault::Pause(_) => (Tone::Bad, format!("{node} is frozen. To the others it looks dead.")),
                Fault::Cut(_) | Fault::OneWayCut(_) if overview.leader.is_none() => return None,
                Fault::Cut(_) | Fault::OneWayCut(_) => {
                    (Tone::Warn, "Messages are lost at the cut, but the leader still has a majority.".into())
                }
                _ => (Tone::Warn, event_text::text(o, &|id| self.name(id))),
            },
            What::FaultEnded(ended) if matches!(faults::kind(ended)?, Fault::ElectionTimeout(_)) => return None,
            What::FaultEnded(_) if overview.leader.is_none() => return None,
            What::FaultEnded(_) if self.faults() == (0, 0) => (Tone::Plain, "The last fault is healed.".into()),
            What::NodeStarted(_) if overview.term == Term(0) => return None,
            What::NodeStarted(_) => {
                (Tone::Plain, format!("{node} starts as a follower, with the log that is on its disk."))
            }
            What::MembershipChanged(_) => self.explain_membership(overview, o)?,
            What::SnapshotInstalled(snapshot) => repair::explain_installed(&node, snapshot.index),
            What::TransferStarted(transfer) => (
                Tone::Plain,
                format!(
                    "{node} hands over: it tells {} to start an election at once.",
                    self.name(NodeId(transfer.target))
                ),
            ),
            What::DiskDamaged(_) | What::DiskRepaired(_) => (Tone::Plain, event_text::text(o, &|id| self.name(id))),
            _ => return None,
        })
    }

    /// Returns true for a step of a pre-vote that changes nothing, if its node has tried before in this term. A node
    /// that is cut off tries for ever.
    fn is_futile_again(&self, overview: &Overview, o: &Observation) -> bool {
        let candidate = match &o.what {
            _ if o.new_role() == Some(Role::PreCandidate) => o.node,
            Some(What::RoleChanged(new)) if new.cause.unwrap_or_default().reason() == Reason::ElectionLost => o.node,
            Some(What::VoteCast(vote)) if vote.pre => vote.candidate,
            _ => return false,
        };
        if overview.leader.is_none() && (overview.network.can_lead(NodeId(candidate)) || refuses_stale_log(o)) {
            return false;
        }
        let own = self.events.rare().rev().filter(|earlier| earlier.node == candidate && earlier.at_ms <= o.at_ms);
        // The streak ends where the node had a leader, or was a candidate or the leader itself.
        let is_in_streak = |earlier: &Observation| {
            !matches!(earlier.what, Some(What::LeaderFound(_)))
                && !matches!(earlier.new_role(), Some(Role::Candidate | Role::Leader))
        };
        let streak = own.take_while(|earlier| is_in_streak(earlier));
        streak.filter(|earlier| earlier.new_role() == Some(Role::PreCandidate)).nth(1).is_some()
    }

    fn explain_role(&self, overview: &Overview, o: &Observation, role: Role, cause: Cause) -> Option<Sentence> {
        let node = self.name(NodeId(o.node));
        let other = self.name(NodeId(cause.node));
        let term = format!("term {}", o.term);
        let needed = overview.network.voters.count(|_| true).needed();
        let text = match (role, cause.reason()) {
            (Role::Leader, _) if overview.leader.is_none() => return None,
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
            (Role::Candidate, Reason::Fault) => {
                format!("{node} begins {term} without a pre-vote, votes for itself and asks for votes.")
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

    fn explain_vote(&self, overview: &Overview, o: &Observation, vote: &VoteCast) -> Option<Sentence> {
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
        let refuses = if vote.pre { "would not vote" } else { "refuses to vote" };
        Some((Tone::Warn, format!("{node} {refuses} for {candidate}: {why}.")))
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
