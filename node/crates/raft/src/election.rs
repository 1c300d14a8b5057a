//! Elections: paper 5.2 and 5.4.1, with pre-votes (thesis 9.6).
//!
//! When a node has not heard from a leader for its election timeout, it first asks the others whether they would vote
//! for it, without entering a new term. Only if a majority grants this *pre-vote* does it increment its term and
//! campaign. A node that was cut off, or whose log is behind, therefore rejoins without disturbing the leader.
//!
//! Invariants:
//! - A node votes for at most one candidate per term, and only if that candidate's log is at least as up to date.
//! - A node does not vote if it has heard from a leader within the minimum election timeout, unless the leader or an
//!   operator has ordered the election.
//! - A vote request is sent only once the candidate's whole log is on disk. Otherwise the candidate could crash, lose
//!   the end of its log, campaign again in the same term, and win with votes that were granted for the longer log.
//! - A candidate's vote for itself counts only once it is on disk.
//! - A node with an empty log campaigns only if *every* member grants its pre-vote, which shows that all their logs are
//!   empty. Otherwise members that have lost their disks could start a second log while the others still have the
//!   first. The rule no longer applies once the log has an entry. The [`Config::bootstrap_peers`](crate::Config) can
//!   veto the first election too, but we only wait a limited time for them, since they may never have been started.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use crate::{
    Body, Cause, EntryKind, Index, NodeId, Observation, Raft, RoleKind, Sending, StorageId, Term, VoteRefusal,
    message::VoteRequest,
    node::Node,
    quorum::Tally,
    role::{Leader, Role},
};

/// How long the first election waits for a non-member that may already have the log, in maximum election timeouts.
const BOOTSTRAP_WAIT_TIMEOUTS: u64 = 10;

/// A campaign asks its late voters after this fraction of the minimum election timeout.
const LATE_DIVISOR: u64 = 20;

/// The requests for votes that a candidate has yet to send.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct LateRequests {
    due_at: u64,
    voters: Vec<NodeId>,
}

impl Node {
    /// Returns whether this node may ask for votes. It must be a voter with this data directory, and its data must be
    /// intact. A node still counts as a voter while its removal is uncommitted: the others may not form a majority of
    /// the previous membership, and it may be the only node with all committed entries (thesis 4.2.2).
    pub(crate) fn may_campaign(&self) -> bool {
        let memberships = [self.membership(), self.log.membership_at(self.commit)];
        let is_voter = memberships.iter().any(|m| m.counts(self.id(), self.config.storage));
        self.damage().is_none() && !self.is_installing() && !self.is_halted() && is_voter && !self.lacks_state
    }

    /// Returns the nodes to ask before the group's first election. Empty once the log has entries.
    fn bootstrap_nodes(&self) -> BTreeSet<NodeId> {
        if self.log.last().0 > Index(0) {
            return BTreeSet::new();
        }
        self.membership()
            .members()
            .iter()
            .chain(&self.config.bootstrap_peers)
            .chain(&self.peers_with_log)
            .copied()
            .collect()
    }

    /// Returns a node that blocks the group's first election because it has not granted its pre-vote.
    fn missing_founder(&self, votes: &BTreeMap<NodeId, bool>) -> Option<NodeId> {
        // We always wait for members and for nodes known to have a log. Other bootstrap peers only get a limited time.
        let awaits_all = self.now < BOOTSTRAP_WAIT_TIMEOUTS * u64::from(self.config.election_ticks_max);
        let is_needed = |node| awaits_all || self.membership().contains(node) || self.peers_with_log.contains(&node);
        self.bootstrap_nodes().into_iter().find(|node| is_needed(*node) && votes.get(node) != Some(&true))
    }

    /// Records that a non-member has a log. From now on, the first election waits for its pre-vote indefinitely.
    pub(crate) fn note_peer_with_log(&mut self, node: NodeId) {
        let membership = self.membership();
        if self.log.last().0 == Index(0) && membership.is_voter(self.id()) && !membership.contains(node) {
            self.peers_with_log.insert(node);
        }
    }

    fn other_voters(&self) -> Vec<NodeId> {
        let membership = self.membership();
        membership.members().into_iter().filter(|node| *node != self.id() && membership.is_voter(*node)).collect()
    }
}

impl Raft {
    /// Sets whether this node leaves campaigning to the others when its election timer expires. It still takes over if
    /// the leader asks it to.
    pub fn let_others_campaign(&mut self, lets: bool) {
        self.node.lets_others_campaign = lets;
    }

    /// Begins a new term now, as a timeout does in the paper: without a pre-vote, and even if a leader is alive. The
    /// voters that match `is_late` are asked a moment after the others, so that rivals can split the vote.
    pub fn campaign(&mut self, is_late: impl Fn(NodeId) -> bool) {
        match self.role {
            Role::Leader(_) => {}
            // Only a pre-vote shows that all logs are empty.
            _ if self.node.log.last().0 == Index(0) => self.start_election(),
            _ if self.node.may_campaign() => self.start_campaign_with(Cause::Ordered, true, is_late),
            _ => {}
        }
    }

    /// Sends the requests that [`Raft::campaign`] has held back, once they are due.
    pub(crate) fn ask_late_voters(&mut self) {
        let Role::Candidate { late, .. } = &mut self.role else { return };
        let Some(late) = late.take_if(|late| late.due_at <= self.node.now) else { return };
        self.request_votes(late.voters, true);
    }

    /// Handles the expiry of the election timer.
    pub(crate) fn start_election(&mut self) {
        if self.node.may_campaign() && !self.node.lets_others_campaign && !self.waits_for_fitter_node() {
            self.start_pre_vote();
        } else {
            // We cannot campaign, so forget the silent leader and keep waiting.
            self.role = Role::Follower { leader: None };
            self.node.restart_election_timer();
        }
    }

    /// Returns why the timer expired. Only [`Raft::peer_gone`] sets a timeout below the configured minimum.
    fn cause_of_election(&self) -> Cause {
        let ticks = self.node.election_timer.timeout();
        match &self.role {
            Role::Follower { leader: Some(leader) } if ticks < self.node.config.election_ticks_min => {
                Cause::LeaderGone { leader: *leader }
            }
            Role::Follower { .. } | Role::PreCandidate { .. } | Role::Candidate { .. } | Role::Leader(_) => {
                Cause::ElectionTimeout { ticks }
            }
        }
    }

    /// Asks the other voters whether they would vote for this node in the next term.
    fn start_pre_vote(&mut self) {
        let cause = self.cause_of_election();
        self.report_missing_founder();
        // Become a pre-candidate and grant our own pre-vote. The term does not change, so there is nothing to persist.
        self.role = Role::PreCandidate { votes: BTreeMap::from([(self.id(), true)]) };
        self.node.receiving = None;
        self.node.last_leader_contact_at = None;
        self.node.restart_election_timer();
        self.node.observe(Observation::Became { role: RoleKind::PreCandidate, cause });
        let term = self.term().next();
        let last = self.node.log.last();
        let mut asked = self.node.bootstrap_nodes();
        asked.extend(self.node.other_voters());
        asked.remove(&self.id());
        for peer in asked {
            self.node.send_in_future_term(peer, term, Body::RequestVote { pre: true, transfer: false, last });
        }
        // If we are the only voter, our own pre-vote may already decide the round.
        self.count_votes();
    }

    /// Reports the node that blocked the previous pre-vote round, if that round had otherwise won a majority.
    fn report_missing_founder(&mut self) {
        let Role::PreCandidate { votes } = &self.role else { return };
        if self.node.membership().tally(votes) == Tally::Won
            && let Some(founder) = self.node.missing_founder(votes)
        {
            let has_entries = votes.contains_key(&founder);
            self.node.observe(Observation::FounderMissing { founder, has_entries });
        }
    }

    /// Enters the next term and asks for votes, after we win the pre-vote or the leader asks us to take over.
    pub(crate) fn start_campaign(&mut self, cause: Cause, transfer: bool) {
        self.start_campaign_with(cause, transfer, |_| false);
    }

    fn start_campaign_with(&mut self, cause: Cause, transfer: bool, is_late: impl Fn(NodeId) -> bool) {
        let (voters, prompt_voters): (Vec<_>, Vec<_>) =
            self.node.other_voters().into_iter().partition(|id| is_late(*id));
        let due_at = self.node.now + u64::from(self.node.config.election_ticks_min).div_ceil(LATE_DIVISOR);
        let late = if voters.is_empty() { None } else { Some(LateRequests { due_at, voters }) };
        self.node.enter_term(self.term().next(), Some(self.id()), cause);
        self.role = Role::Candidate { votes: BTreeMap::new(), own_vote: None, late };
        self.node.receiving = None;
        self.node.restart_election_timer();
        self.node.observe(Observation::Became { role: RoleKind::Candidate, cause });
        self.request_votes(prompt_voters, transfer);
    }

    fn request_votes(&mut self, voters: Vec<NodeId>, transfer: bool) {
        let last = self.node.log.last();
        for peer in voters {
            self.node.send_durable(peer, Body::RequestVote { pre: false, transfer, last });
        }
    }

    /// Counts this candidate's vote for itself, now that the vote is on disk.
    pub(crate) fn count_own_vote(&mut self) {
        let own = self.id();
        if let Role::Candidate { votes, .. } = &mut self.role {
            votes.insert(own, true);
        }
        self.count_votes();
    }

    /// Grants or refuses a candidate's request for a vote or pre-vote.
    pub(crate) fn handle_request_vote(&mut self, request: VoteRequest, message: u64) {
        let VoteRequest { candidate, term: asked, pre, .. } = request;
        let refused = self.vote_refusal(request);
        if refused.is_none() && !pre {
            self.node.vote_for(candidate);
            self.node.restart_election_timer();
        }
        self.node.observe(Observation::VoteCast { candidate, asked, pre, refused, message });
        // Even a refusal waits for the disk, because it may carry a term that is not durable yet.
        self.node.send_durable(candidate, Body::Vote { pre, asked, refused });
    }

    /// Returns the reason to refuse the vote, or `None` to grant it. We vote even if our own log says that we are a
    /// learner, because our promotion may be in entries that we have not received yet.
    fn vote_refusal(&self, request: VoteRequest) -> Option<VoteRefusal> {
        let VoteRequest { candidate, term, pre, transfer, last: (index, last_term) } = request;
        if self.node.damage().is_some() || self.node.is_installing() {
            return Some(VoteRefusal::Damaged);
        }
        if let Some(leader) = self.live_leader(candidate).filter(|_| !transfer) {
            return Some(VoteRefusal::LeaderAlive(leader));
        }
        // A pre-vote asks about a future term, so that term must be higher than ours.
        if term < self.term() || (pre && term == self.term()) {
            return Some(VoteRefusal::StaleTerm);
        }
        // We vote only once per term. Pre-votes are not binding, so they are exempt.
        if let Some(other) = self.node.voted_for().filter(|vote| !pre && *vote != candidate) {
            return Some(VoteRefusal::AlreadyVoted(other));
        }
        // The candidate's log must be at least as up to date as ours: compare the last terms, then the indexes.
        let (own_index, own_last_term) = self.node.log.last();
        if (last_term, index) < (own_last_term, own_index) {
            return Some(VoteRefusal::LogBehind);
        }
        None
    }

    /// Returns the leader if we have heard from it within the minimum election timeout, or our own id if we lead. If
    /// the leader is itself the `candidate`, it has evidently stepped down and does not count.
    pub(crate) fn live_leader(&self, candidate: NodeId) -> Option<NodeId> {
        match self.role {
            Role::Leader(_) => Some(self.id()),
            Role::Follower { leader } => {
                let heard = self.last_leader_contact_ticks_ago()?;
                leader.filter(|l| *l != candidate && heard < u64::from(self.node.config.election_ticks_min))
            }
            Role::PreCandidate { .. } | Role::Candidate { .. } => None,
        }
    }

    /// Records a voter's response to our request for a vote or pre-vote.
    pub(crate) fn handle_vote(
        &mut self,
        (voter, storage): (NodeId, StorageId),
        message: u64,
        pre: bool,
        asked: Term,
        refused: Option<VoteRefusal>,
    ) {
        // Before the first election we also ask non-voters. We take a refusal from one of them to mean that it has a
        // log.
        let is_bootstrap_peer =
            pre && !self.node.membership().is_voter(voter) && self.node.bootstrap_nodes().contains(&voter);
        if is_bootstrap_peer && refused.is_some() {
            self.node.note_peer_with_log(voter);
        }
        if !is_bootstrap_peer && !self.node.membership().counts(voter, storage) {
            return; // The sender is not a voter, or is using a different data directory.
        }
        let term = self.term();
        let votes = match &mut self.role {
            Role::PreCandidate { votes } if pre && asked == term.next() => votes,
            Role::Candidate { votes, .. } if !pre && asked == term => votes,
            // The response belongs to a campaign that has ended.
            Role::PreCandidate { .. } | Role::Candidate { .. } | Role::Follower { .. } | Role::Leader(_) => return,
        };
        votes.insert(voter, refused.is_none());
        self.node.observe(Observation::VoteReceived { voter, pre, refused, message });
        self.count_votes();
    }

    /// Changes the role if the votes so far decide the election.
    fn count_votes(&mut self) {
        let (votes, pre) = match &self.role {
            Role::PreCandidate { votes } => (votes, true),
            Role::Candidate { votes, .. } => (votes, false),
            Role::Follower { .. } | Role::Leader(_) => return,
        };
        let granted = votes.iter().filter(|(node, vote)| **vote && self.node.membership().is_voter(**node)).count();
        match self.node.membership().tally(votes) {
            // A majority is not enough for the group's first election. Keep waiting for the remaining nodes.
            Tally::Won if pre && self.node.missing_founder(votes).is_some() => {}
            Tally::Won if pre => self.start_campaign(Cause::PreVoteWon { votes: granted }, false),
            Tally::Won => self.become_leader(granted),
            Tally::Lost => self.become_follower(None, Cause::CampaignLost),
            Tally::Open => {}
        }
    }

    /// Becomes the leader and appends a no-op entry for the new term.
    fn become_leader(&mut self, votes: usize) {
        let Raft { node, role } = self;
        assert_eq!(node.voted_for(), Some(node.id()), "a leader that did not vote for itself");
        let mut leader = Leader::new(node);
        node.observe(Observation::Became { role: RoleKind::Leader, cause: Cause::ElectionWon { votes } });
        for peer in leader.followers.keys() {
            node.observe(Observation::Sending { peer: *peer, how: Sending::Probing, cause: Cause::NewLeader });
        }
        node.end_transfer_to(node.id());
        leader.append(node, [EntryKind::Noop]);
        *role = Role::Leader(leader);
    }
}
