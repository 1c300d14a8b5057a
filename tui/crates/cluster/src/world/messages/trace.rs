//! Reconstructs the rows of the messages view from *observations*: the events that nodes report, such as a vote.
//!
//! A node observes what it receives, not what it sends, so [`lost`](super::lost) has to infer the messages that never
//! arrived. An observation does not name the sender of an append or the client of a job. We derive both from the leader
//! of its term.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use raftdeck_shared::{
    describe::kind,
    ids::{NodeId, Term},
    wire::{
        JobIds, JobsChanged, Observation, Role, RoleChanged, Topic, VoteRefusal, jobs_changed::Event, observation::What,
    },
};
use raftdeck_text::cells::clean;

use super::{lost::Lost, votes::Election};
use crate::world::events::{Events, Stamp, hidden::Hidden};

/// A sender may stamp its observation up to this much later than the receiver stamps the receipt.
const LATE_MS: u64 = 50;

/// A new leader appends its first entry within this time.
const FIRST_ENTRY_MS: u64 = 1_000;

/// How long after an election we look for the new leader's first commit.
const COMMIT_MS: u64 = 5_000;

/// A row in the messages view.
#[derive(Clone, Copy, Debug)]
pub enum TraceStep<'a> {
    Heard(&'a Arc<Observation>),
    /// The acknowledgements that allowed the leader to make this commit.
    Acks(&'a Arc<Observation>),
    Lost(&'a Lost),
}

impl TraceStep<'_> {
    pub fn stamp(self) -> Stamp {
        match self {
            TraceStep::Heard(o) => Stamp::of(o),
            // Sort directly before the commit's row.
            TraceStep::Acks(o) => Stamp { seq: o.seq.saturating_sub(1), ..Stamp::of(o) },
            TraceStep::Lost(lost) => lost.stamp,
        }
    }
}

/// Who the leader replied to when a job changed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ReplyRecipient {
    Client,
    /// A worker's name and the jobs it claimed. A node's built-in executor uses the node's name.
    Worker(String, JobIds),
}

#[derive(Clone, Copy, Debug)]
pub struct Trace<'a> {
    pub events: &'a Events,
    pub leaders: &'a BTreeMap<Term, NodeId>,
}

/// Returns an observation's row, preceded by a row for its acknowledgements if it has any.
pub fn with_acks(o: &Arc<Observation>) -> impl Iterator<Item = TraceStep<'_>> {
    (!acks(o).is_empty()).then_some(TraceStep::Acks(o)).into_iter().chain([TraceStep::Heard(o)])
}

/// For a leader's commit, returns the nodes that acknowledged the entry, possibly including the leader. Empty if no
/// other node did.
pub fn acks(o: &Observation) -> &[u64] {
    match &o.what {
        Some(What::Committed(committed)) if committed.on_disk.iter().any(|node| *node != o.node) => &committed.on_disk,
        _ => &[],
    }
}

/// Returns whether the observation has a row, given the categories that the operator has hidden.
fn is_shown(o: &Observation, hidden: &BTreeSet<Hidden>) -> bool {
    let Some(what) = &o.what else { return false };
    match kind(what).1 {
        Topic::Entries | Topic::Replication => !hidden.contains(&Hidden::Appends),
        Topic::Votes => !hidden.contains(&Hidden::Votes),
        Topic::Jobs => !hidden.contains(&Hidden::Jobs),
        Topic::Leadership => !matches!(what, What::TermChanged(_)),
        Topic::Membership | Topic::Node | Topic::Faults => true,
        Topic::Links | Topic::Unspecified => false,
    }
}

impl<'a> Trace<'a> {
    /// Returns the observations that have a row, oldest first, leaving out the `hidden` categories.
    pub fn rows(self, hidden: &BTreeSet<Hidden>) -> impl Iterator<Item = &'a Arc<Observation>> {
        self.events.observations().filter(|o| is_shown(o, hidden))
    }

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
            rows.extend(with_acks(o));
            if ends_election(o) {
                break;
            }
        }
        rows
    }

    fn leader(self, o: &Observation) -> Option<NodeId> {
        self.leaders.get(&Term(o.term)).copied()
    }

    /// Returns the sender of the message behind an observation, or `None` if the node acted on its own.
    pub fn sender(self, o: &Observation) -> Option<NodeId> {
        let sender = match o.what.as_ref()? {
            What::VoteCast(vote) => Some(NodeId(vote.candidate)),
            What::VoteReceived(vote) => Some(NodeId(vote.voter)),
            What::LeaderFound(found) => Some(NodeId(found.leader)),
            What::Appended(_) | What::Discarded(_) if o.message_id != 0 => self.leader(o),
            What::RoleChanged(RoleChanged { cause: Some(cause), .. }) if o.message_id != 0 => Some(NodeId(cause.node)),
            _ => None,
        };
        sender.filter(|sender| sender.0 != o.node)
    }

    /// Returns the voters that have already answered a request. A voter's stream may be ahead of the candidate's.
    pub fn voted(self, request: &Observation) -> BTreeSet<NodeId> {
        let pre = request.new_role() == Some(Role::PreCandidate);
        let later = self.events.observations().skip_while(|o| Stamp::of(o) <= Stamp::of(request));
        later.filter(|o| is_vote(o, request.node, pre)).map(|o| NodeId(o.node)).collect()
    }

    /// Returns the client or worker that the leader replies to, if `o` is a job change on the leader.
    pub fn answered(self, o: &Observation) -> Option<ReplyRecipient> {
        let Some(What::Job(JobsChanged { event: Some(event), .. })) = &o.what else { return None };
        if self.leader(o) != Some(NodeId(o.node)) {
            return None;
        }
        match event {
            Event::Claimed(claim) => Some(ReplyRecipient::Worker(clean(&claim.worker), claim.jobs.unwrap_or_default())),
            Event::Submitted(_) | Event::Cancelled(_) | Event::CancelRequested(_) => Some(ReplyRecipient::Client),
            _ => None,
        }
    }

    /// Returns the observation that caused `o`, if known. This is normally the last matching one before `o`. But a
    /// leader observes an append after sending it, so a fast follower may have the earlier stamp. We then take the
    /// first match shortly after `o`.
    pub fn cause(self, o: &Observation) -> Option<&'a Arc<Observation>> {
        let at = Stamp::of(o);
        let before = |matches: &dyn Fn(&Observation) -> bool| {
            self.events.observations().take_while(|other| Stamp::of(other) < at).filter(|other| matches(other)).last()
        };
        let near = |matches: &dyn Fn(&Observation) -> bool| {
            let after = self.events.observations().skip_while(|other| Stamp::of(other) <= at);
            let mut soon = after.take_while(|other| other.at_ms <= at.at_ms.saturating_add(LATE_MS));
            before(matches).or_else(|| soon.find(|other| matches(other)))
        };
        let became = |node: u64, role: Role| before(&|other| other.node == node && other.new_role() == Some(role));
        let won = |pre: bool| {
            before(&|other| {
                let Some(What::VoteReceived(vote)) = &other.what else { return false };
                other.node == o.node && vote.pre == pre && vote.refusal() == VoteRefusal::None
            })
        };
        match o.what.as_ref()? {
            What::VoteCast(vote) => became(vote.candidate, if vote.pre { Role::PreCandidate } else { Role::Candidate }),
            What::VoteReceived(vote) => before(&|other| other.node == vote.voter && is_vote(other, o.node, vote.pre)),
            What::RoleChanged(changed) if changed.role() == Role::Leader => won(false),
            What::RoleChanged(changed) if changed.role() == Role::Candidate => won(true),
            What::LeaderFound(found) => became(found.leader, Role::Leader),
            What::Appended(new) if o.message_id != 0 => {
                let from = self.sender(o)?.0;
                near(&|other| {
                    matches!(&other.what, Some(What::Appended(e)) if e.first <= new.last && e.last >= new.first)
                        && other.node == from
                })
            }
            What::Committed(new) => match self.leader(o).filter(|leader| leader.0 != o.node) {
                Some(leader) => near(&|other| other.node == leader.0 && has_committed(other, new.index)),
                // For the leader's own commit, the cause is the follower's append that completed the majority.
                None => before(&|other| {
                    matches!(&other.what, Some(What::Appended(e)) if e.last >= new.index) && other.node != o.node
                }),
            },
            What::Job(event) => before(&|other| other.node == o.node && has_committed(other, event.index)),
            _ => None,
        }
    }
}

/// Returns the log index that an observation is about, if any.
pub fn index(o: &Observation) -> Option<u64> {
    Some(match o.what.as_ref()? {
        What::Appended(new) => new.first,
        What::Discarded(old) => old.from,
        What::Committed(committed) => committed.index,
        What::Compacted(log) => log.index,
        What::SnapshotInstalled(snapshot) => snapshot.index,
        What::MembershipChanged(changed) => changed.index,
        What::Job(event) => event.index,
        _ => return None,
    })
}

fn is_vote(o: &Observation, candidate: u64, pre: bool) -> bool {
    matches!(&o.what, Some(What::VoteCast(vote)) if (vote.candidate, vote.pre) == (candidate, pre))
}

fn has_committed(o: &Observation, index: u64) -> bool {
    matches!(&o.what, Some(What::Committed(committed)) if committed.index >= index)
}

#[cfg(test)]
mod tests {
    use raftdeck_shared::wire;

    use super::*;
    use crate::world::events::event_text::Event;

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
    fn an_election_is_a_chain_of_causes() {
        let mut trace = Observed::default();
        let chain = [
            seen(1, 2, 0, role(Role::Candidate)),
            seen(2, 3, 9, What::VoteCast(wire::VoteCast { candidate: 2, asked_term: 7, ..Default::default() })),
            seen(3, 2, 4, What::VoteReceived(wire::VoteReceived { voter: 3, ..Default::default() })),
            seen(4, 2, 0, role(Role::Leader)),
            seen(5, 1, 11, What::LeaderFound(wire::LeaderFound { leader: 2 })),
        ];
        // Observations arrive in any order.
        for at in [4, 2, 0, 1, 3] {
            trace.observed(&chain[at]);
        }
        let mut at = &chain[4];
        let mut chain_of_seqs = vec![at.seq];
        while let Some(cause) = trace.trace().cause(at) {
            chain_of_seqs.push(cause.seq);
            at = cause;
        }
        assert_eq!(chain_of_seqs, [5, 4, 3, 2, 1]);
        assert_eq!([1, 2, 4].map(|i| trace.trace().sender(&chain[i]).map(|n| n.0)), [Some(2), Some(3), Some(2)]);
        assert_eq!(trace.trace().sender(&chain[0]), None);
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
        let elections = crate::world::messages::votes::elections(trace.events.observations().map(|o| &**o));
        let rows = |rows: Vec<TraceStep<'_>>| rows.iter().map(|row| row.stamp().at_ms).collect::<Vec<_>>();
        assert_eq!(rows(trace.trace().election(&elections[0])), [2, 3, 4, 5, 6, 7, 8, 10, 10]);
    }

    #[test]
    fn an_append_is_caused_by_the_leader_of_its_term() {
        let mut trace = Observed::default();
        trace.observed(&seen(1, 2, 0, role(Role::Leader)));
        let first_index = seen(2, 2, 0, appended(8, 9));
        let far = seen(3, 3, 5, appended(9, 9));
        let commit = seen(4, 2, 0, What::Committed(wire::EntriesCommitted { index: 9, on_disk: Vec::new() }));
        for o in [&first_index, &far, &commit] {
            trace.observed(o);
        }
        assert_eq!((trace.trace().sender(&first_index), trace.trace().sender(&far)), (None, Some(NodeId(2))));
        assert_eq!(trace.trace().cause(&far).map(|c| c.seq), Some(2));
        assert_eq!(trace.trace().cause(&commit).map(|c| c.seq), Some(3));
        assert_eq!(trace.trace().rows(&BTreeSet::from([Hidden::Appends])).count(), 1);
        let early = seen(6, 3, 6, appended(10, 10));
        trace.observed(&early);
        assert_eq!(trace.trace().cause(&early), None);
        trace.observed(&seen(7, 2, 0, appended(10, 10)));
        assert_eq!(
            trace.trace().cause(&early).map(|c| c.seq),
            Some(7),
            "the leader recorded its append after the follower"
        );
    }
}
