//! Follows how a leader brings a follower's log up to date, from the messages that both have reported. This happens too
//! fast to watch unless the cluster runs in slow motion.
//!
//! The leader sends entries with the index and term of the *previous* entry. If the follower lacks that entry, it
//! rejects them, and the leader steps its *next index* back and tries again (section 5.3 of the Raft paper). If the
//! leader has compacted the entries that the follower lacks, it sends a snapshot instead (section 7).

use std::collections::BTreeMap;

use raftdeck_shared::{
    ids::{Index, NodeId, Term},
    wire::{MessageKind, SentMessage},
};
use raftdeck_text::tone::Tone;

use super::entries::differs;
use crate::world::{World, events::caption::Sentence, messages::traffic::is_slow, node::Node};

/// The part of a rejection's flight in which we explain the failed check, before we say what the leader will do.
const CHECK_PERCENT: u64 = 40;

/// How long a repair stays on screen after its last message has arrived.
const LINGER_MS: u64 = 900;

/// If no reply is reported this soon after a request has arrived, we no longer know how the repair stands.
const REPLY_MS: u64 = 300;

#[derive(Clone, Debug, Default)]
pub struct Repairs(BTreeMap<NodeId, Repair>);

/// The newest exchange of one repair.
#[derive(Clone, Copy, Debug)]
pub struct Repair {
    pub request: SentMessage,
    pub reply: Option<SentMessage>,
    /// The next index before the last rejection, if there was one.
    pub stepped_back_from: Option<u64>,
    /// The first entry of the follower that the request replaces.
    overwrites_from: Option<u64>,
    /// When the console saw the first exchange.
    pub began_run_ms: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum RepairStep {
    /// The request travels.
    Request,
    /// The follower has just found that it lacks the previous entry.
    FailedCheck,
    /// The rejection travels.
    Rejection,
    SnapshotOffer,
    /// The follower asks for the snapshot's file.
    SnapshotWanted,
    SnapshotContent,
    Success,
}

/// Returns the index of the entry before those of an append.
pub fn previous_index(append: &SentMessage) -> u64 {
    append.index.saturating_sub(append.entries.into())
}

impl Repair {
    pub fn leader(&self) -> NodeId {
        NodeId(self.request.from)
    }

    pub fn follower(&self) -> NodeId {
        NodeId(self.request.to)
    }

    pub fn is_snapshot(&self) -> bool {
        self.request.kind() == MessageKind::Snapshot
    }

    fn is_asking_for_snapshot(&self) -> bool {
        self.reply.is_some_and(|reply| reply.kind() == MessageKind::SnapshotWanted)
    }

    pub fn previous(&self) -> u64 {
        previous_index(&self.request)
    }

    pub fn rejection(&self) -> Option<SentMessage> {
        self.reply.filter(|reply| reply.kind() == MessageKind::AppendRejected)
    }

    /// Returns true if the follower only lacks entries, and the leader knows which.
    pub fn is_catching_up(&self) -> bool {
        self.overwrites_from.is_none() && self.stepped_back_from.is_none() && self.rejection().is_none()
    }

    pub fn newest_message(&self) -> SentMessage {
        self.reply.unwrap_or(self.request)
    }
}

impl World {
    pub(crate) fn track_repair(&mut self, message: &SentMessage) {
        if message.lost {
            self.repairs.0.retain(|_, repair| repair.newest_message() != SentMessage { lost: false, ..*message });
        }
        if message.lost || !is_slow(message) {
            return;
        }
        match message.kind() {
            // Recordings of 0.7.0 and earlier lack the previous term.
            MessageKind::Append if message.log_term > 0 || previous_index(message) == 0 => self.track_request(message),
            MessageKind::Snapshot => self.track_snapshot(message),
            MessageKind::AppendAccepted | MessageKind::AppendRejected | MessageKind::SnapshotWanted => {
                let Some(repair) = self.repairs.0.get_mut(&NodeId(message.from)) else { return };
                let is_answer = match message.kind() {
                    MessageKind::AppendAccepted => message.index >= repair.request.index,
                    MessageKind::AppendRejected => !repair.is_snapshot() && message.index == repair.previous(),
                    _ => repair.is_snapshot() && !repair.request.has_content && repair.reply.is_none(),
                };
                let is_open = repair.reply.is_none() || repair.is_asking_for_snapshot();
                if is_answer && is_open && message.term == repair.request.term {
                    repair.reply = Some(*message);
                }
            }
            _ => {}
        }
    }

    fn track_snapshot(&mut self, request: &SentMessage) {
        let before = self.repairs.0.get(&NodeId(request.to)).filter(|repair| self.is_current(repair));
        // The leader repeats its offer until it is answered, and a large file has many parts.
        let is_repeat = before.is_some_and(|repair| {
            repair.is_snapshot()
                && repair.request.index == request.index
                && (repair.request.has_content || !request.has_content)
        });
        if !is_repeat {
            let began_run_ms = before.map_or(self.now.run_ms, |repair| repair.began_run_ms);
            let repair =
                Repair { request: *request, reply: None, stepped_back_from: None, overwrites_from: None, began_run_ms };
            self.repairs.0.insert(repair.follower(), repair);
        }
    }

    fn track_request(&mut self, request: &SentMessage) {
        let Some((leader, follower)) = self.by_id(NodeId(request.from)).zip(self.by_id(NodeId(request.to))) else {
            return;
        };
        let previous = previous_index(request);
        let before = self.repairs.0.get(&NodeId(request.to)).filter(|repair| self.is_current(repair));
        let is_replaced = |index: &u64| follower.entry_at(Index(*index)).is_some_and(|entry| differs(entry, leader));
        let overwrites_from = (previous + 1..=request.index).find(is_replaced);
        let lags = leader.last_status().is_some_and(|status| previous < status.commit);
        let is_part = match before {
            // The leader keeps sending new entries until it learns of a rejection.
            Some(repair) if repair.reply.is_none() => false,
            Some(repair) if repair.rejection().is_some() => previous < repair.previous(),
            _ => lags || overwrites_from.is_some() || self.will_be_rejected(request, follower),
        };
        if is_part {
            let repair = Repair {
                request: *request,
                reply: None,
                stepped_back_from: before.and_then(Repair::rejection).map(|rejection| rejection.index + 1),
                overwrites_from,
                began_run_ms: before.map_or(self.now.run_ms, |repair| repair.began_run_ms),
            };
            self.repairs.0.insert(repair.follower(), repair);
        }
    }

    /// Returns true if the follower lacks the previous entry, and no earlier append is about to bring it.
    fn will_be_rejected(&self, request: &SentMessage, follower: &Node) -> bool {
        let previous = previous_index(request);
        let Some(status) = follower.last_status() else { return false };
        let differs = follower.log.term_at(Index(previous)).is_some_and(|term| term.0 != request.log_term);
        let brings_it = |earlier: &SentMessage| {
            (earlier.kind(), earlier.to, earlier.index) == (MessageKind::Append, request.to, previous)
                && earlier.entries > 0
                && !earlier.lost
                && self.age_ms(earlier.at_ms) <= u64::from(earlier.delay_ms) + LINGER_MS
        };
        (differs || previous > status.last) && !self.traffic.iter().any(brings_it)
    }

    fn is_current(&self, repair: &Repair) -> bool {
        let newest = repair.newest_message();
        let is_in_term =
            |id| self.by_id(id).and_then(Node::live_status).is_some_and(|status| status.term <= repair.request.term);
        // A follower takes a moment to install a snapshot.
        let linger_ms = if repair.reply.is_some() || repair.is_snapshot() { LINGER_MS } else { REPLY_MS };
        self.age_ms(newest.at_ms) <= u64::from(newest.delay_ms) + linger_ms
            && is_in_term(repair.leader())
            && is_in_term(repair.follower())
            && !self.is_cut(repair.leader(), repair.follower())
            && !self.is_cut(repair.follower(), repair.leader())
    }

    /// Returns the repair to show. Of several, we stay with the one that began first.
    pub fn repair(&self) -> Option<&Repair> {
        // A node that joins is still catching up, but the two majorities matter more.
        if self.joint_entry().is_some() {
            return None;
        }
        self.repairs.0.values().filter(|repair| self.is_current(repair)).min_by_key(|repair| repair.began_run_ms)
    }

    pub fn repair_step(&self, repair: &Repair) -> RepairStep {
        match repair.rejection() {
            Some(reply) if self.age_ms(reply.at_ms) * 100 < u64::from(reply.delay_ms) * CHECK_PERCENT => {
                RepairStep::FailedCheck
            }
            Some(_) => RepairStep::Rejection,
            None if repair.is_asking_for_snapshot() => RepairStep::SnapshotWanted,
            None if repair.reply.is_some() => RepairStep::Success,
            None if repair.request.has_content => RepairStep::SnapshotContent,
            None if repair.is_snapshot() => RepairStep::SnapshotOffer,
            None => RepairStep::Request,
        }
    }

    /// Returns the term of the follower's entry at the previous index, if it has one.
    pub fn follower_term(&self, repair: &Repair) -> Option<Term> {
        self.by_id(repair.follower())?.log.term_at(Index(repair.previous()))
    }

    /// Returns the next index that the leader will use once the rejection has arrived. It skips its own entries of
    /// terms that are newer than the follower's hint.
    pub fn next_index_after(&self, repair: &Repair) -> Option<u64> {
        let rejection = repair.rejection()?;
        let log = &self.by_id(repair.leader())?.log;
        let is_newer = |index: &u64| log.term_at(Index(*index)).is_some_and(|term| term.0 > rejection.log_term);
        let agreed = (0..=rejection.hint).rev().find(|index| !is_newer(index))?;
        Some(agreed.saturating_add(1).min(rejection.index))
    }

    pub(crate) fn explain_repair(&self, repair: &Repair) -> Sentence {
        let leader = self.name(repair.leader());
        let follower = self.name(repair.follower());
        let previous = repair.previous();
        let term = repair.request.log_term;
        let entries = match repair.request.entries {
            1 => format!("entry {}", previous + 1),
            _ => format!("entries {} to {}", previous + 1, repair.request.index),
        };
        let text = match (self.repair_step(repair), repair.stepped_back_from) {
            (RepairStep::Request, Some(before)) => format!(
                "{leader} has stepped next index back from {before} to {}, and asks {follower} again. The previous \
                 entry is now {previous}, of term {term}.",
                previous + 1
            ),
            (RepairStep::Request, None) if previous == 0 => {
                format!("{leader} sends {follower} its log from the start.")
            }
            (RepairStep::Request, None) => format!(
                "{leader} asks {follower} to check that it has entry {previous} of term {term}. Only then may it store \
                 what follows."
            ),
            (RepairStep::FailedCheck, _) => match self.follower_term(repair) {
                Some(own) => {
                    format!("The check fails: entry {previous} of {follower} is from term {}, not term {term}.", own.0)
                }
                None => format!("The check fails: {follower} has no entry {previous}."),
            },
            (RepairStep::Rejection, _) => format!(
                "{follower} rejects the entries, so {leader} will step next index back to {}. It looks for the last \
                 entry that they share.",
                self.next_index_after(repair).unwrap_or(previous)
            ),
            (RepairStep::SnapshotOffer, _) => return explain_offer(&leader, &follower),
            (RepairStep::SnapshotWanted, _) => {
                format!("{follower} does not have that snapshot yet, and asks for its data.")
            }
            (RepairStep::SnapshotContent, _) => {
                format!("The snapshot is the state after entry {}: all jobs, keys and members.", repair.request.index)
            }
            (RepairStep::Success, _) if repair.is_snapshot() => {
                return explain_installed(&follower, repair.request.index);
            }
            (RepairStep::Success, _) => {
                let outcome = match repair.overwrites_from {
                    Some(from) => format!("overwrites its log from entry {from} on. That part was not committed."),
                    None if repair.request.entries == 0 => format!("has the log of {leader} up to entry {previous}."),
                    None => format!("stores {entries}, which it had missed."),
                };
                return (Tone::Good, format!("The check passes: {follower} {outcome}"));
            }
        };
        (Tone::Warn, text)
    }
}

pub(crate) fn explain_offer(leader: &str, follower: &str) -> Sentence {
    (Tone::Warn, format!("{leader} no longer has the entries that {follower} lacks, so it sends a snapshot."))
}

pub(crate) fn explain_installed(follower: &str, index: u64) -> Sentence {
    (Tone::Good, format!("{follower} takes the leader's snapshot in place of all entries up to {index}."))
}
