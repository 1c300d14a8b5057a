//! The slow replay of an election or a fault.
//!
//! At normal speed, nodes wait for a third of a second and then elect a leader in three milliseconds, so no single speed shows
//! both. A replay plays the waits as they were, and holds time still at each new kind of message while that travels.

use std::collections::BTreeSet;

use raftdeck_shared::wire::{MessageKind, Role, SentMessage, observation::What};

use super::{facts::History, significance::Significance, simulation::observed};
use crate::world::{
    fact::{Fact, NodeMsg},
    messages::traffic::{self, Stretched},
};

/// Time stands still for so long at each stop.
const HOLD_MS: u64 = 900;

/// Messages arrive before the end of a stop, so that they can be read.
const TRAVEL_MS: u64 = 600;

/// The reports of all nodes about one fault come within this time.
const SAME_FAULT_MS: u64 = 500;

#[derive(Clone, Debug)]
pub struct Replay {
    /// Times of the run.
    pub from_ms: u64,
    pub(super) until_ms: u64,
    /// Each of these makes a stop only once, or a load would make hundreds.
    seen: BTreeSet<Novelty>,
    hold: Option<Hold>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Novelty {
    from: u64,
    to: u64,
    term: u64,
    kind: MessageKind,
    refusal: i32,
}

#[derive(Clone, Copy, Debug)]
struct Hold {
    /// The first of the messages that travel, if the stop is for messages.
    first: Option<SentMessage>,
    passed_ms: u64,
}

impl Replay {
    /// Finds the last election or fault before a position. An election begins with the fault that has caused it.
    pub fn of_last(history: &History, before: u64, election_timeout_ms: u64) -> Option<Replay> {
        let time = |position: u64| history.place(position).map_or(0, |(time, _)| time.run_ms);
        let wall_ms = |position: u64| history.place(position).map_or(0, |(time, _)| time.unix_ms);
        let between_ms = |from: u64, until: u64| history.clock.span_ms(wall_ms(from), wall_ms(until));
        let is_part = |fact: &Fact, _| is_fault(fact) || matches!(new_role(fact), Some(Role::Candidate | Role::Leader));
        // The timeout is drawn at random, and a leader that hears nobody waits as long again before it steps down.
        let gap_max_ms = 5 * election_timeout_ms;

        let mut first = history.find(before, true, is_part)?;
        while let Some(earlier) = history.find(first, true, is_part) {
            let gap_ms = between_ms(earlier, first);
            let belongs = if is_fault(history.fact(first)?.0) {
                gap_ms <= SAME_FAULT_MS
            } else {
                gap_ms <= gap_max_ms && new_role(history.fact(earlier)?.0) != Some(Role::Leader)
            };
            if !belongs {
                break;
            }
            first = earlier;
        }
        let mut last = first;
        while new_role(history.fact(last)?.0) != Some(Role::Leader)
            && let Some(later) = history.find(last + 1, false, |fact, mark| is_part(fact, mark) && !is_fault(fact))
            && between_ms(last, later) <= gap_max_ms
        {
            last = later;
        }
        // Without a fault, the pre-vote is the beginning.
        let lead_in_ms = if is_fault(history.fact(first)?.0) { 1 } else { election_timeout_ms / 2 };
        let aftermath_ms = if last == first { 2 * election_timeout_ms } else { election_timeout_ms / 2 };
        Some(Replay {
            from_ms: time(first).saturating_sub(lead_in_ms),
            until_ms: time(last).saturating_add(aftermath_ms),
            seen: BTreeSet::new(),
            hold: None,
        })
    }

    pub(super) fn stretched(&self) -> Option<Stretched> {
        let Hold { first, passed_ms } = self.hold?;
        Some(Stretched { first: traffic::stamp(&first?), progress: (passed_ms as f32 / TRAVEL_MS as f32).min(1.0) })
    }

    /// Lets time pass at a stop. Returns whether it still stands there.
    pub(super) fn holds(&mut self, ms: u64) -> bool {
        self.hold = self
            .hold
            .map(|hold| Hold { passed_ms: hold.passed_ms + ms, ..hold })
            .filter(|hold| hold.passed_ms < HOLD_MS);
        self.hold.is_some()
    }

    /// Begins the next stop among these positions, and returns the last record that belongs to it. Messages of one kind that follow
    /// each other travel together. Older nodes report no messages, so without any, each vote is a stop.
    pub(super) fn stop(
        &mut self,
        history: &History,
        positions: std::ops::Range<u64>,
        has_messages: bool,
    ) -> Option<u64> {
        let mut last = None;
        for position in positions {
            let (fact, mark) = history.fact(position)?;
            let message = match fact {
                Fact::Node(_, NodeMsg::Sent(message)) if self.is_new(message) => Some(*message),
                _ if mark >= Significance::Turn && !is_fault(fact) => None,
                _ if !has_messages && matches!(observed(fact), Some(What::VoteCast(vote)) if !vote.pre) => None,
                _ => continue,
            };
            let hold = self.hold.get_or_insert(Hold { first: message, passed_ms: 0 });
            if last.is_some()
                && (message.is_none() || hold.first.map(|first| first.kind) != message.map(|next| next.kind))
            {
                break;
            }
            self.seen.extend(message.as_ref().map(novelty));
            last = Some(position);
        }
        last
    }

    fn is_new(&self, message: &SentMessage) -> bool {
        // What an old leader sends is news only if it is lost.
        let is_of_new_leader =
            || self.seen.iter().any(|seen| seen.kind == MessageKind::Vote && seen.term == message.term);
        let matters =
            traffic::is_of_election(message) || message.lost || (!traffic::is_heartbeat(message) && is_of_new_leader());
        matters && !traffic::is_slow(message) && !self.seen.contains(&novelty(message))
    }
}

fn novelty(message: &SentMessage) -> Novelty {
    let SentMessage { from, to, term, refusal, .. } = *message;
    Novelty { from, to, term, kind: message.kind(), refusal }
}

fn new_role(fact: &Fact) -> Option<Role> {
    if let What::RoleChanged(changed) = observed(fact)? { Some(changed.role()) } else { None }
}

fn is_fault(fact: &Fact) -> bool {
    match fact {
        Fact::Did { action, .. } | Fact::Script { action, .. } => action.is_fault(),
        _ => matches!(observed(fact), Some(What::FaultStarted(_) | What::PeerDisconnected(_))),
    }
}
