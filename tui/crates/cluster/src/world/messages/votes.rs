//! Reconstructs elections from the nodes' observations: which candidates asked for votes, and how each voter answered.
//!
//! We attribute a vote to its candidate's newest request. This is safe because observations are in causal order, so a
//! request always comes before its answers.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
};

use raftdeck_shared::{
    ids::{NodeId, Term},
    wire::{Observation, Role, VoteCast, VoteRefusal, observation::What},
};

use crate::world::events::Stamp;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Election {
    pub term: Term,
    /// True if this is a pre-vote.
    pub pre: bool,
    /// The time of the newest request.
    pub at_ms: u64,
    /// The start of each candidate's newest campaign, including the pre-vote that led to it.
    pub candidates: BTreeMap<NodeId, Stamp>,
    /// The winner, and when it became the leader.
    pub won: Option<(NodeId, u64)>,
    /// The (candidate, voter) pairs whose replies arrived before the election was won.
    received: BTreeSet<(NodeId, NodeId)>,
    /// The answers in order. A candidate's own vote is not among them.
    pub cast: Vec<(Stamp, VoteCast)>,
}

/// Groups observations into elections, the highest term first. A term's pre-vote is listed after its election.
pub fn elections<'a>(observations: impl Iterator<Item = &'a Observation>) -> Vec<Election> {
    let mut elections: BTreeMap<(Reverse<Term>, bool), Election> = BTreeMap::new();
    // For each candidate: the election of its latest request, and when its campaign began.
    let mut newest: BTreeMap<u64, ((Reverse<Term>, bool), Stamp)> = BTreeMap::new();
    for o in observations {
        match &o.what {
            Some(What::RoleChanged(changed)) => {
                let (term, pre) = match changed.role() {
                    Role::PreCandidate => (Term(o.term.saturating_add(1)), true),
                    Role::Candidate => (Term(o.term), false),
                    Role::Leader => {
                        if let Some(election) = elections.get_mut(&(Reverse(Term(o.term)), false)) {
                            election.won.get_or_insert((NodeId(o.node), o.at_ms));
                        }
                        continue;
                    }
                    Role::Follower | Role::Unspecified => continue,
                };
                // If this election follows the node's pre-vote for the same term, the campaign began with that
                // pre-vote.
                let asked_before = newest.get(&o.node).filter(|(key, _)| !pre && *key == (Reverse(term), true));
                let begun = asked_before.map_or(Stamp::of(o), |(_, begun)| *begun);
                newest.insert(o.node, ((Reverse(term), pre), begun));
                let election = elections.entry((Reverse(term), pre)).or_insert_with(|| Election::new(term, pre));
                election.at_ms = o.at_ms;
                election.candidates.insert(NodeId(o.node), begun);
                election.cast.retain(|(_, vote)| vote.candidate != o.node);
            }
            Some(What::VoteCast(vote)) if vote.candidate != o.node => {
                let election = newest.get(&vote.candidate).filter(|((_, pre), _)| *pre == vote.pre);
                if let Some(election) = election.and_then(|(key, _)| elections.get_mut(key)) {
                    election.cast.push((Stamp::of(o), *vote));
                }
            }
            Some(What::VoteReceived(vote)) if !vote.pre => {
                let election = elections.get_mut(&(Reverse(Term(o.term)), false));
                if let Some(election) = election.filter(|election| election.won.is_none()) {
                    election.received.insert((NodeId(o.node), NodeId(vote.voter)));
                }
            }
            _ => {}
        }
    }
    elections.into_values().collect()
}

impl Election {
    fn new(term: Term, pre: bool) -> Election {
        Election {
            term,
            pre,
            at_ms: 0,
            candidates: BTreeMap::new(),
            won: None,
            received: BTreeSet::new(),
            cast: Vec::new(),
        }
    }

    /// Returns when the first candidate began its campaign.
    pub fn begun(&self) -> Stamp {
        self.candidates.values().min().copied().unwrap_or_default()
    }

    pub fn has_won(&self, candidate: NodeId) -> bool {
        self.won.is_some_and(|(winner, _)| winner == candidate)
    }

    /// Returns true if the candidate won before this voter's reply arrived.
    pub fn is_late(&self, candidate: NodeId, voter: NodeId) -> bool {
        let is_counted = |voter| voter == candidate || self.received.contains(&(candidate, voter));
        let has_reported = self.received.iter().any(|(key, _)| *key == candidate);
        self.has_won(candidate) && has_reported && !is_counted(voter)
    }

    /// Returns a voter's last answer to a candidate. A candidate always grants its own vote.
    pub fn answer(&self, candidate: NodeId, voter: NodeId) -> Option<VoteCast> {
        if candidate == voter {
            return self.candidates.contains_key(&candidate).then(VoteCast::default);
        }
        let mut cast = self.cast.iter().rev();
        cast.find(|(at, vote)| (vote.candidate, at.node) == (candidate.0, voter.0)).map(|(_, vote)| *vote)
    }

    /// Returns the voters that granted their vote in time, including the candidate itself.
    pub fn granted(&self, candidate: NodeId) -> BTreeSet<NodeId> {
        let granted = |vote: &VoteCast| vote.candidate == candidate.0 && vote.refusal() == VoteRefusal::None;
        let voters = self.cast.iter().filter(|(_, vote)| granted(vote)).map(|(at, _)| NodeId(at.node));
        voters.chain([candidate]).filter(|voter| !self.is_late(candidate, *voter)).collect()
    }
}

#[cfg(test)]
mod tests {
    use raftdeck_shared::wire;

    use super::*;

    /// Observations in the order of their stamps.
    #[derive(Default)]
    struct Votes(BTreeMap<Stamp, Observation>);

    impl Votes {
        fn elections(&self) -> Vec<Election> {
            elections(self.0.values())
        }

        fn newest(&self) -> Option<Election> {
            self.elections().into_iter().next()
        }
    }

    fn observation(at_ms: u64, node: u64, what: What) -> wire::Observation {
        wire::Observation { at_ms, node, term: 7, what: Some(what), ..Default::default() }
    }

    fn add(votes: &mut Votes, o: &wire::Observation) {
        votes.0.insert(Stamp::of(o), o.clone());
    }

    fn campaign(at_ms: u64, node: u64, role: Role) -> wire::Observation {
        observation(at_ms, node, What::RoleChanged(wire::RoleChanged { role: role.into(), cause: None }))
    }

    fn cast(at_ms: u64, voter: u64, candidate: u64, granted: bool) -> wire::Observation {
        let refusal = if granted { VoteRefusal::None } else { VoteRefusal::LogBehind };
        let vote = wire::VoteCast { candidate, asked_term: 7, refusal: refusal.into(), ..Default::default() };
        observation(at_ms, voter, What::VoteCast(vote))
    }

    fn pre_vote(at_ms: u64, voter: u64, candidate: u64) -> wire::Observation {
        let vote = wire::VoteCast { candidate, asked_term: 8, pre: true, ..Default::default() };
        observation(at_ms, voter, What::VoteCast(vote))
    }

    /// Whether the voter granted its vote; `None` without an answer.
    fn granted(election: &Election, candidate: u64, voter: u64) -> Option<bool> {
        let vote = election.answer(NodeId(candidate), NodeId(voter))?;
        Some(vote.refusal() == VoteRefusal::None)
    }

    #[test]
    fn votes_count_for_the_campaign_in_which_they_were_cast() {
        let mut votes = Votes::default();
        assert_eq!(votes.newest(), None);
        add(&mut votes, &cast(12, 1, 2, true));
        add(&mut votes, &cast(9, 3, 2, true));
        add(&mut votes, &campaign(10, 2, Role::Candidate));
        add(&mut votes, &campaign(11, 4, Role::Candidate));
        add(&mut votes, &cast(13, 1, 4, false));
        let newest = votes.newest().unwrap();
        assert_eq!((newest.term, newest.pre, newest.at_ms), (Term(7), false, 11));
        assert_eq!(newest.candidates.keys().map(|n| n.0).collect::<Vec<_>>(), [2, 4]);
        let answer = |candidate, voter| granted(&newest, candidate, voter);
        assert_eq!(answer(2, 1), Some(true));
        assert_eq!(answer(2, 2), Some(true), "a candidate votes for itself");
        assert_eq!(answer(2, 3), None, "this vote was cast in an older campaign");
        assert_eq!(answer(4, 1), Some(false));
        assert_eq!(answer(4, 5), None, "n5 has not answered");
        assert_eq!(newest.granted(NodeId(2)), [1, 2].map(NodeId).into());
        assert_eq!(
            newest.cast.iter().map(|(at, _)| at.node).collect::<Vec<_>>(),
            [1, 1],
            "votes are in the order of their times"
        );
    }

    #[test]
    fn pre_votes_and_votes_are_counted_separately() {
        let mut votes = Votes::default();
        add(&mut votes, &campaign(10, 2, Role::PreCandidate));
        add(&mut votes, &pre_vote(11, 1, 2));
        let newest = votes.newest().unwrap();
        assert_eq!((newest.term, newest.pre), (Term(8), true));
        assert_eq!(granted(&newest, 2, 1), Some(true));
        add(&mut votes, &wire::Observation { term: 8, ..campaign(11, 2, Role::Candidate) });
        add(&mut votes, &pre_vote(12, 3, 2));
        let newest = votes.newest().unwrap();
        assert_eq!((newest.term, newest.pre), (Term(8), false));
        assert_eq!(granted(&newest, 2, 1), None);
        assert_eq!(granted(&newest, 2, 3), None, "a late pre-vote does not count as a vote");
        let all = votes.elections();
        assert_eq!(all.iter().map(|e| e.pre).collect::<Vec<_>>(), [false, true], "the pre-vote is listed separately");
        assert_eq!(granted(&all[1], 2, 1), Some(true), "the pre-votes are kept");
    }

    #[test]
    fn a_late_vote_counts_for_the_newer_campaign() {
        let mut votes = Votes::default();
        for (at, term) in [(10, 7), (20, 8)] {
            add(&mut votes, &wire::Observation { term, ..campaign(at, 2, Role::Candidate) });
        }
        add(&mut votes, &cast(25, 3, 2, true));
        let [second, first] = &votes.elections()[..] else { panic!("two elections") };
        assert_eq!(granted(second, 2, 3), Some(true));
        assert_eq!(granted(first, 2, 3), None);
    }

    #[test]
    fn the_highest_term_comes_first() {
        let mut votes = Votes::default();
        for at in 0..1_000 {
            add(&mut votes, &wire::Observation { term: at, ..campaign(at, 2, Role::Candidate) });
            add(&mut votes, &cast(at, 3, 2, true));
        }
        assert_eq!(votes.elections()[0].term, Term(999));
    }
}
