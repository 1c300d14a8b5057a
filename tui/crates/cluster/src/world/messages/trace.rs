//! Reconstructs the messages of an election from *observations*: the events that nodes report, such as a vote.
//!
//! An observation does not name the sender of an append. We take the leader of its term.

use std::{collections::BTreeMap, sync::Arc};

use raftdeck_shared::{
    ids::{NodeId, Term},
    wire::{Observation, Role, RoleChanged, observation::What},
};

use super::votes::Election;
use crate::world::events::Events;

/// A new leader appends its first entry within this time.
const FIRST_ENTRY_MS: u64 = 1_000;

/// How long after an election we look for the new leader's first commit.
const COMMIT_MS: u64 = 5_000;

/// A row in the chart of an election.
#[derive(Clone, Copy, Debug)]
pub enum TraceStep<'a> {
    Heard(&'a Observation),
    /// The acknowledgements that allowed the leader to make this commit.
    Acks(&'a Observation),
}

impl<'a> TraceStep<'a> {
    pub fn observation(self) -> &'a Observation {
        match self {
            TraceStep::Heard(o) | TraceStep::Acks(o) => o,
        }
    }
}

#[derive(Clone, Copy, Debug)]
pub struct Trace<'a> {
    pub events: &'a Events,
    pub leaders: &'a BTreeMap<Term, NodeId>,
}

/// For a leader's commit, returns the nodes that acknowledged the entry, possibly including the leader. Empty if no
/// other node did.
pub fn acks(o: &Observation) -> &[u64] {
    match &o.what {
        Some(What::Committed(committed)) if committed.on_disk.iter().any(|node| *node != o.node) => &committed.on_disk,
        _ => &[],
    }
}

impl<'a> Trace<'a> {
    /// Returns the rows of an election, from the first pre-vote to the winner's first commit. That commit ends the
    /// election, because a leader does not know what is committed until it commits an entry of its own term.
    pub fn election(self, election: &Election) -> Vec<TraceStep<'a>> {
        let term = election.term.0;
        let until_ms = election.won.map_or(u64::MAX, |(_, at_ms)| at_ms.saturating_add(COMMIT_MS));
        let later = || self.events.since(election.begun()).take_while(move |o| o.at_ms <= until_ms);
        // The index of the first entry that the winner appended in its new term.
        let first_index = election.won.and_then(|(leader, at_ms)| {
            let mut soon = later().take_while(|o| o.at_ms <= at_ms.saturating_add(FIRST_ENTRY_MS));
            soon.find_map(|o| match &o.what {
                Some(What::Appended(new)) if (o.node, o.term) == (leader.0, term) => Some(new.first),
                _ => None,
            })
        });
        let ends_election = |o: &Observation| {
            election.has_won(NodeId(o.node)) && first_index.is_some_and(|first_index| has_committed(o, first_index))
        };
        let has_row = |o: &&Arc<Observation>| match &o.what {
            Some(What::RoleChanged(new)) => match new.role() {
                Role::PreCandidate => o.term.checked_add(1) == Some(term),
                Role::Candidate | Role::Leader => o.term == term && !election.pre,
                Role::Follower | Role::Unspecified => false,
            },
            Some(What::VoteCast(vote)) => vote.asked_term == term && (vote.pre || !election.pre),
            Some(What::Appended(new)) => {
                o.term == term && first_index.is_some_and(|first_index| (new.first..=new.last).contains(&first_index))
            }
            Some(What::Committed(_)) => ends_election(o),
            _ => false,
        };
        let mut rows = Vec::new();
        for o in later().filter(has_row) {
            if !acks(o).is_empty() {
                rows.push(TraceStep::Acks(o));
            }
            rows.push(TraceStep::Heard(o));
            if ends_election(o) {
                break;
            }
        }
        rows
    }

    /// Returns the sender of the message behind a row, or `None` if the node acted on its own.
    pub fn sender(self, o: &Observation) -> Option<NodeId> {
        let sender = match o.what.as_ref()? {
            What::VoteCast(vote) => Some(NodeId(vote.candidate)),
            What::Appended(_) if o.message_id != 0 => self.leaders.get(&Term(o.term)).copied(),
            What::RoleChanged(RoleChanged { cause: Some(cause), .. }) if o.message_id != 0 => Some(NodeId(cause.node)),
            _ => None,
        };
        sender.filter(|sender| sender.0 != o.node)
    }
}

fn has_committed(o: &Observation, index: u64) -> bool {
    matches!(&o.what, Some(What::Committed(committed)) if committed.index >= index)
}

#[cfg(test)]
mod tests {
    use raftdeck_shared::wire;

    use super::*;
    use crate::world::events::{Stamp, event_text::Event};

    /// Observations, and the leader of each term.
    #[derive(Default)]
    struct Observed {
        events: Events,
        leaders: BTreeMap<Term, NodeId>,
    }

    impl Observed {
        fn observed(&mut self, o: &Arc<Observation>) {
            if o.new_role() == Some(Role::Leader) {
                self.leaders.insert(Term(o.term), NodeId(o.node));
            }
            self.events.insert(Stamp::of(o), Event::of(o, false));
        }

        fn trace(&self) -> Trace<'_> {
            Trace { events: &self.events, leaders: &self.leaders }
        }
    }

    fn seen(at_ms: u64, node: u64, message_id: u64, what: What) -> Arc<Observation> {
        let what = Some(what);
        Arc::new(Observation { seq: at_ms, at_ms, node, term: 7, message_id, what, ..Default::default() })
    }

    fn role(role: Role) -> What {
        What::RoleChanged(RoleChanged { role: role.into(), cause: None })
    }

    fn appended(first: u64, last: u64) -> What {
        What::Appended(wire::EntriesAppended { first, last })
    }

    #[test]
    fn an_election_ends_with_the_first_commit_of_the_new_leader() {
        let vote = |pre| What::VoteCast(wire::VoteCast { candidate: 2, asked_term: 7, pre, ..Default::default() });
        let commit = |index| What::Committed(wire::EntriesCommitted { index, on_disk: vec![2, 3] });
        let asks = Observation { term: 6, ..(*seen(2, 2, 0, role(Role::PreCandidate))).clone() };
        let mut trace = Observed::default();
        trace.observed(&Arc::new(Observation { seq: 1, at_ms: 1, ..asks.clone() }));
        trace.observed(&Arc::new(asks));
        for (at, node, what) in [
            (3, 3, vote(true)),
            (4, 2, role(Role::Candidate)),
            (5, 3, vote(false)),
            (6, 2, role(Role::Leader)),
            (7, 2, appended(9, 9)),
            (8, 3, appended(8, 9)),
            (9, 1, appended(7, 7)),
            (10, 2, commit(9)),
            (11, 2, appended(10, 10)),
            (12, 2, commit(10)),
        ] {
            trace.observed(&seen(at, node, 0, what));
        }
        let elections = crate::world::messages::votes::elections(trace.events.rare().map(|o| &**o));
        let rows = |rows: Vec<TraceStep<'_>>| rows.iter().map(|row| row.observation().at_ms).collect::<Vec<_>>();
        assert_eq!(rows(trace.trace().election(&elections[0])), [2, 3, 4, 5, 6, 7, 8, 10, 10]);
    }

    #[test]
    fn a_vote_request_comes_from_the_candidate_and_an_append_from_the_leader_of_its_term() {
        let mut observed = Observed::default();
        let vote = What::VoteCast(wire::VoteCast { candidate: 2, asked_term: 7, ..Default::default() });
        for (o, sender) in [
            (seen(1, 2, 0, role(Role::Candidate)), None),
            (seen(2, 3, 9, vote), Some(NodeId(2))),
            (seen(3, 2, 0, role(Role::Leader)), None),
            (seen(4, 2, 0, appended(8, 9)), None),
            (seen(5, 3, 10, appended(9, 9)), Some(NodeId(2))),
        ] {
            observed.observed(&o);
            assert_eq!(observed.trace().sender(&o), sender, "{o:?}");
        }
    }
}
