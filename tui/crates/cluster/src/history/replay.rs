//! The slow replay of an election or a fault.
//!
//! At normal speed, nodes wait for a third of a second and then elect a leader in three milliseconds, so no single
//! speed can show both. A replay therefore plays the waits in real time, but stops at each new kind of message and
//! animates its journey.

use std::collections::BTreeSet;

use raftdeck_shared::wire::{MessageKind, Role, SentMessage, observation::What};

use super::{facts::History, significance::Significance, simulation::observed};
use crate::world::{
    fact::{Fact, NodeMsg},
    messages::traffic::{self, ReplayAnimation},
};

/// How long time stands still at each stop.
const STOP_MS: u64 = 900;

/// How long a message takes to travel. This is shorter than a stop, to leave time to read the message.
const TRAVEL_MS: u64 = 600;

/// All nodes' reports of one fault arrive within this time.
const SAME_FAULT_MS: u64 = 500;

#[derive(Clone, Debug)]
pub struct Replay {
    /// The start and end of the replay, as run time.
    pub from_ms: u64,
    pub(super) until_ms: u64,
    /// The kinds of message that have already caused a stop. Otherwise a busy cluster would stop hundreds of times.
    seen: BTreeSet<MessageKey>,
    stop: Option<ActiveStop>,
}

/// Identifies a kind of message on one link in one term. The replay stops only for the first message of each kind.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct MessageKey {
    from: u64,
    to: u64,
    term: u64,
    kind: MessageKind,
    refusal: i32,
}

/// A stop in progress, during which the cluster's time is frozen.
#[derive(Clone, Copy, Debug)]
struct ActiveStop {
    /// The first of the messages being animated. `None` if we stopped for another event, such as a role change.
    first: Option<SentMessage>,
    passed_ms: u64,
}

impl Replay {
    /// Finds the last election or fault before a position. An election's replay begins with the fault that caused it.
    pub fn of_last(history: &History, before: u64, election_timeout_ms: u64) -> Option<Replay> {
        let time = |position: u64| history.time_and_moment(position).map_or(0, |(time, _)| time.run_ms);
        let wall_ms = |position: u64| history.time_and_moment(position).map_or(0, |(time, _)| time.unix_ms);
        let between_ms = |from: u64, until: u64| history.clock.span_ms(wall_ms(from), wall_ms(until));
        let is_fault_or_election =
            |fact: &Fact, _| is_fault(fact) || matches!(new_role(fact), Some(Role::Candidate | Role::Leader));
        // Allow a generous gap: the timeout is random, and an isolated leader waits as long again before it steps down.
        let gap_max_ms = 5 * election_timeout_ms;

        // Walk back to the first related fault or candidacy, stopping at a long gap or at the previous leader's win.
        let mut first = history.find(before, true, is_fault_or_election)?;
        while let Some(earlier) = history.find(first, true, is_fault_or_election) {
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
        // Then walk forward until a leader is elected.
        let mut last = first;
        while new_role(history.fact(last)?.0) != Some(Role::Leader)
            && let Some(later) = history
                .find(last + 1, false, |fact, significance| is_fault_or_election(fact, significance) && !is_fault(fact))
            && between_ms(last, later) <= gap_max_ms
        {
            last = later;
        }
        // If no fault started it, begin early enough to include the pre-vote.
        let lead_in_ms = if is_fault(history.fact(first)?.0) { 1 } else { election_timeout_ms / 2 };
        // If no election followed, play on for long enough to show that none starts.
        let aftermath_ms = if last == first { 2 * election_timeout_ms } else { election_timeout_ms / 2 };
        Some(Replay::between(time(first).saturating_sub(lead_in_ms), time(last).saturating_add(aftermath_ms)))
    }

    pub fn between(from_ms: u64, until_ms: u64) -> Replay {
        Replay { from_ms, until_ms, seen: BTreeSet::new(), stop: None }
    }

    pub(super) fn animation(&self) -> Option<ReplayAnimation> {
        let ActiveStop { first, passed_ms } = self.stop?;
        Some(ReplayAnimation {
            first: traffic::stamp(&first?),
            progress: (passed_ms as f32 / TRAVEL_MS as f32).min(1.0),
        })
    }

    /// Lets `ms` pass at the current stop. Returns true if the stop is not over yet.
    pub(super) fn advance_stop(&mut self, ms: u64) -> bool {
        self.stop = self
            .stop
            .map(|stop| ActiveStop { passed_ms: stop.passed_ms + ms, ..stop })
            .filter(|stop| stop.passed_ms < STOP_MS);
        self.stop.is_some()
    }

    /// Begins the next stop within `positions`, and returns the position of its last record. Consecutive messages of
    /// one kind travel together. Older recordings have no messages, so if there are none we stop at each vote instead.
    pub(super) fn begin_next_stop(
        &mut self,
        history: &History,
        positions: std::ops::Range<u64>,
        has_messages: bool,
    ) -> Option<u64> {
        let mut last = None;
        for position in positions {
            let (fact, significance) = history.fact(position)?;
            let message = match fact {
                Fact::Node(_, NodeMsg::Sent(message)) if self.is_new(message) => Some(*message),
                _ if significance >= Significance::TurningPoint && !is_fault(fact) => None,
                _ if !has_messages && matches!(observed(fact), Some(What::VoteCast(vote)) if !vote.pre) => None,
                _ => continue,
            };
            let stop = self.stop.get_or_insert(ActiveStop { first: message, passed_ms: 0 });
            let is_same_kind = stop.first.zip(message).is_some_and(|(first, next)| first.kind == next.kind);
            if last.is_some() && !is_same_kind {
                break;
            }
            self.seen.extend(message.as_ref().map(message_key));
            last = Some(position);
        }
        last
    }

    /// Returns true if the message is worth a stop, and we have not stopped for one like it yet.
    fn is_new(&self, message: &SentMessage) -> bool {
        // An old leader's messages are only of interest if they are lost.
        let is_from_new_leader =
            || self.seen.iter().any(|seen| seen.kind == MessageKind::Vote && seen.term == message.term);
        let matters = traffic::is_election_message(message)
            || message.lost
            || (!traffic::is_heartbeat(message) && is_from_new_leader());
        matters && !traffic::is_slow(message) && !self.seen.contains(&message_key(message))
    }
}

fn message_key(message: &SentMessage) -> MessageKey {
    let SentMessage { from, to, term, refusal, .. } = *message;
    MessageKey { from, to, term, kind: message.kind(), refusal }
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
