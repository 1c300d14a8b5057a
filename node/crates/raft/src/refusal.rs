//! Messages that no correct node of this group sends.
//!
//! They come from another group with the same ids, from a disk that was replaced by an old copy, from a faulty program
//! or from an attacker. The node treats them as lost, and reports them. Any message may be lost, so this is always safe.

#[cfg(test)]
mod tests;

use crate::{Body, Envelope, Index, NodeId, Observation, Raft, Term};

/// A message may raise the term by at most this much. A node that was away for years needs less, and it takes 2^32 such
/// messages, each followed by a write to disk, to use up all terms.
const TERM_STEP_MAX: u64 = 1 << 32;

/// Why a message was refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum MessageRefusal {
    /// Elections cannot have taken the group to this term.
    TermTooHigh(Term),
    /// The sender acts as the leader of a term that another node leads.
    SecondLeader { leader: NodeId },
    /// The sender has another entry at this index than the committed one, or one that cannot be in the same log.
    Contradiction(Index),
    /// This program cannot read the entry at this index.
    Unreadable(Index),
    /// The sender's log descends from another founding of the group.
    OtherOrigin,
}

impl Raft {
    /// Reports a message that is not delivered. The state machine calls this for entries that it cannot read.
    pub fn refuse(&mut self, from: NodeId, message: u64, why: MessageRefusal) {
        self.node.observe(Observation::MessageRefused { from, why, message });
    }

    /// Why no correct node of this group can have sent a message; `None` if one can.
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

    /// Whether an entry with this index and term cannot be in a log that has all entries committed here. Terms never
    /// fall from one entry to the next, so that entries before and after the known ones can be judged, too.
    fn contradicts(&self, (index, term): (Index, Term)) -> bool {
        let (log, commit) = (&self.node.log, self.node.commit);
        if index > commit {
            return log.term_at(commit).is_some_and(|committed| term < committed);
        }
        match log.term_at(index) {
            Some(committed) => term != committed,
            None => term > log.start().term,
        }
    }
}
