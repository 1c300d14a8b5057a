//! Detects messages that no correct node of this group would send.
//!
//! Such a message can come from another group with the same ids, a disk restored from an old copy, a bug or an
//! attacker. We report the message and drop it. Dropping is always safe, because Raft tolerates the loss of any
//! message.

#[cfg(test)]
mod tests;

use crate::{Body, Envelope, Index, NodeId, Observation, Raft, Term};

/// The maximum amount by which one message may raise the term. Even a node that was offline for years needs less.
/// Exhausting the terms would take 2^32 such messages, each followed by a write to disk.
const TERM_STEP_MAX: u64 = 1 << 32;

/// Why a message was refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum MessageRefusal {
    /// The term is higher than elections could have reached.
    TermTooHigh(Term),
    /// The sender claims to lead a term that already has another leader.
    SecondLeader { leader: NodeId },
    /// The sender's entry at this index is incompatible with our committed entries.
    Contradiction(Index),
    /// This version cannot decode the entry at this index.
    Unreadable(Index),
    /// The sender's log descends from a different bootstrap of the group.
    OtherOrigin,
}

impl Raft {
    /// Reports that a message was dropped. The driver calls this for entries that the state machine cannot decode.
    pub fn refuse(&mut self, from: NodeId, message: u64, why: MessageRefusal) {
        self.node.observe(Observation::MessageRefused { from, why, message });
    }

    /// Returns the reason to refuse a message, or `None` if a correct node could have sent it.
    pub(crate) fn message_refusal(&self, envelope: &Envelope) -> Option<MessageRefusal> {
        let Envelope { from, term, body, .. } = envelope;
        if term.0 > self.term().0.saturating_add(TERM_STEP_MAX) {
            return Some(MessageRefusal::TermTooHigh(*term));
        }
        let is_from_leader =
            matches!(body, Body::Append(_) | Body::Heartbeat { .. } | Body::SnapshotOffer(_) | Body::SnapshotChunk(_));
        if !is_from_leader || *term < self.term() {
            return None;
        }
        if let Some(leader) = self.leader().filter(|leader| *term == self.term() && leader != from) {
            return Some(MessageRefusal::SecondLeader { leader });
        }
        // A real leader has all committed entries, so nothing that it sends can conflict with ours.
        let contradiction = match body {
            Body::Append(append) => {
                let entries = append.entries.iter().map(|entry| (entry.index, entry.term));
                std::iter::once(append.prev).chain(entries).find(|entry| self.contradicts(*entry))
            }
            Body::SnapshotOffer(meta) => {
                Some((meta.start.index, meta.start.term)).filter(|entry| self.contradicts(*entry))
            }
            _ => None,
        };
        contradiction.map(|(index, _)| MessageRefusal::Contradiction(index))
    }

    /// Returns whether an entry with this index and term is incompatible with our committed entries. Terms never
    /// decrease along a log, so we can also judge entries before our log's start and after our commit index.
    fn contradicts(&self, (index, term): (Index, Term)) -> bool {
        let log = &self.node.log;
        let commit = self.node.commit;
        if index > commit {
            return log.term_at(commit).is_some_and(|committed| term < committed);
        }
        match log.term_at(index) {
            Some(committed) => term != committed,
            // The entry was compacted, so we only know that its term cannot exceed the term at the log's start.
            None => term > log.start().term,
        }
    }
}
