//! Elections: paper 5.2 and 5.4.1, with pre-votes (thesis 9.6).
//!
//! A node that hears no leader for its election timeout first asks, without entering a new term, whether the others
//! would vote for it. Only when a majority grants such a pre-vote does it raise the term and campaign. So a node that
//! was cut off, or whose log is behind, comes back without having raised the term, and does not disturb the leader.
//!
//! Invariants:
//! - a node votes once a term, for one candidate, and only if the candidate's log is at least as complete as its own;
//! - a node does not vote while it has heard a leader within the shortest election timeout;
//! - a request for votes leaves only when the candidate's whole log is on disk. Otherwise the candidate could crash,
//!   lose the end of its log, campaign again in the same term, and be elected by votes that were given to the log it
//!   has lost;
//! - a candidate's vote for itself counts only when it is on disk;
//! - a node with an empty log campaigns only if every member would vote for it, and so has an empty log, too. Otherwise
//!   members that all lost their disks would begin a second log beside the one that the others still have. The first
//!   entry answers this question for good. A witness ([`Config::bootstrap_peers`](crate::Config)) can prevent it as well, but
//!   is not awaited for ever: it may never have run.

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

/// The first election waits for a silent witness for so many of the longest election timeouts.
const BOOTSTRAP_WAIT_TIMEOUTS: u64 = 10;

impl Node {
    /// Whether this node may ask for votes: it is a voter, with this data directory, and its disk is whole. It may
    /// still be needed when an uncommitted entry removes it: the other nodes may be no majority of the membership
    /// before, and this one may be the only one with all committed entries (thesis 4.2.2).
    pub(crate) fn may_campaign(&self) -> bool {
        let memberships = [self.membership(), self.log.membership_at(self.commit)];
        let is_voter = memberships.iter().any(|m| m.counts(self.id(), self.config.storage));
        self.damage().is_none() && !self.is_installing() && !self.is_halted() && is_voter && !self.lacks_state
    }

    /// The nodes that are asked before the first election; none if the log has entries.
    fn asked_first(&self) -> BTreeSet<NodeId> {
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

    /// The first node that must still grant its pre-vote, although a majority has: see the last invariant above.
    fn missing_founder(&self, votes: &BTreeMap<NodeId, bool>) -> Option<NodeId> {
        let awaits_all = self.now < BOOTSTRAP_WAIT_TIMEOUTS * u64::from(self.config.election_ticks_max);
        let is_needed = |node| awaits_all || self.membership().contains(node) || self.peers_with_log.contains(&node);
        self.asked_first().into_iter().find(|node| is_needed(*node) && votes.get(node) != Some(&true))
    }

    /// A node has shown that it has a log. Its silence no longer counts as consent to a first election.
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
    /// Whether this node waits for the others to campaign when its election timer expires. It still takes over when its
    /// leader asks it to.
    pub fn let_others_campaign(&mut self, lets: bool) {
        self.node.lets_others_campaign = lets;
    }

    /// The election timer has expired.
    pub(crate) fn start_election(&mut self) {
        if self.node.may_campaign() && !self.node.lets_others_campaign && !self.waits_for_fitter_node() {
            self.start_pre_vote();
        } else {
            // This node can only wait, but the leader that it knew is not to be relied on.
            self.role = Role::Follower { leader: None };
            self.node.restart_election_timer();
        }
    }

    /// A timeout below the usual range was set because the leader's process is gone, see [`Raft::peer_gone`].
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
        self.role = Role::PreCandidate { votes: BTreeMap::from([(self.id(), true)]) };
        self.node.receiving = None;
        self.node.last_leader_contact_at = None;
        self.node.restart_election_timer();
        self.node.observe(Observation::Became { role: RoleKind::PreCandidate, cause });
        let (term, last) = (self.term().next(), self.node.log.last());
        let mut asked = self.node.asked_first();
        asked.extend(self.node.other_voters());
        asked.remove(&self.id());
        for peer in asked {
            self.node.ask_about_term(peer, term, Body::RequestVote { pre: true, transfer: false, last });
        }
        self.count_votes();
    }

    /// Reports the voter for which the last campaign has waited in vain, if it had a majority without it.
    fn report_missing_founder(&mut self) {
        let Role::PreCandidate { votes } = &self.role else { return };
        if self.node.membership().tally(votes) == Tally::Won
            && let Some(founder) = self.node.missing_founder(votes)
        {
            let has_entries = votes.contains_key(&founder);
            self.node.observe(Observation::FounderMissing { founder, has_entries });
        }
    }

    /// Enters the next term and asks for votes: a majority would vote for this node, or the leader asked it to take
    /// over.
    pub(crate) fn start_campaign(&mut self, cause: Cause, transfer: bool) {
        self.node.enter_term(self.term().next(), Some(self.id()), cause);
        self.role = Role::Candidate { votes: BTreeMap::new(), own_vote: None };
        self.node.receiving = None;
        self.node.restart_election_timer();
        self.node.observe(Observation::Became { role: RoleKind::Candidate, cause });
        let last = self.node.log.last();
        for peer in self.node.other_voters() {
            self.node.send_durable(peer, Body::RequestVote { pre: false, transfer, last });
        }
    }

    /// This candidate's vote for itself is on disk.
    pub(crate) fn count_own_vote(&mut self) {
        let own = self.id();
        if let Role::Candidate { votes, .. } = &mut self.role {
            votes.insert(own, true);
        }
        self.count_votes();
    }

    /// A candidate asks for this node's vote.
    pub(crate) fn handle_request_vote(&mut self, request: VoteRequest, message: u64) {
        let VoteRequest { candidate, term: asked, pre, .. } = request;
        let refused = self.refusal(request);
        if refused.is_none() && !pre {
            self.node.vote_for(candidate);
            self.node.restart_election_timer();
        }
        self.node.observe(Observation::VoteCast { candidate, asked, pre, refused, message });
        // A refusal waits for the disk too: it may show a term that is not on disk yet.
        self.node.send_durable(candidate, Body::Vote { pre, asked, refused });
    }

    /// Why this node refuses its vote; `None` if it grants it. This node answers even if it is only a learner in its
    /// own log: its promotion may be in entries that it does not have yet (etcd 10998).
    fn refusal(&self, request: VoteRequest) -> Option<VoteRefusal> {
        let VoteRequest { candidate, term, pre, transfer, last: (index, last_term) } = request;
        if self.node.damage().is_some() || self.node.is_installing() {
            return Some(VoteRefusal::Damaged);
        }
        if let Some(leader) = self.live_leader(candidate).filter(|_| !transfer) {
            return Some(VoteRefusal::LeaderAlive(leader));
        }
        if term < self.term() || (pre && term == self.term()) {
            return Some(VoteRefusal::StaleTerm);
        }
        if let Some(other) = self.node.voted_for().filter(|vote| !pre && *vote != candidate) {
            return Some(VoteRefusal::AlreadyVoted(other));
        }
        let (own_index, own_last_term) = self.node.log.last();
        if (last_term, index) < (own_last_term, own_index) {
            return Some(VoteRefusal::LogBehind);
        }
        None
    }

    /// The leader that this node has heard within the shortest election timeout, or this node itself if it leads. A
    /// leader that asks for votes has stepped down and does not count.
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

    /// A voter answers this candidate.
    pub(crate) fn handle_vote(
        &mut self,
        (voter, storage): (NodeId, StorageId),
        message: u64,
        pre: bool,
        asked: Term,
        refused: Option<VoteRefusal>,
    ) {
        let is_bootstrap_peer =
            pre && !self.node.membership().is_voter(voter) && self.node.asked_first().contains(&voter);
        if is_bootstrap_peer && refused.is_some() {
            self.node.note_peer_with_log(voter);
        }
        if !is_bootstrap_peer && !self.node.membership().counts(voter, storage) {
            return; // The sender is no voter, or not with this data directory.
        }
        let term = self.term();
        let votes = match &mut self.role {
            Role::PreCandidate { votes } if pre && asked == term.next() => votes,
            Role::Candidate { votes, .. } if !pre && asked == term => votes,
            // The campaign is over.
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
            Tally::Won if pre && self.node.missing_founder(votes).is_some() => {}
            Tally::Won if pre => self.start_campaign(Cause::PreVoteWon { votes: granted }, false),
            Tally::Won => self.become_leader(granted),
            Tally::Lost => self.become_follower(None, Cause::CampaignLost),
            Tally::Open => {}
        }
    }

    /// Leads, beginning with an entry of this term.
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
