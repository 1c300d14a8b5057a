//! A leader's record of one follower's replication progress, and the flow control for that follower.
//!
//! The leader first *probes* the follower to find where their logs match, sending one batch at a time. It then
//! *replicates*: it pipelines batches as long as the window of batches in flight is within its count and size limits.
//! If a response times out or the link breaks, the leader goes back to probing from the match index, or repeats its
//! current probe. A follower that needs compacted entries gets a *snapshot*, and requests it chunk by chunk.
//!
//! Chunks are large and links can be slow, so their timeout adapts to the round-trip time, as in TCP (RFC 6298). A
//! chunk times out after twice the time that the previous chunk took, and the timeout doubles with each retry. We do
//! not measure a chunk that was sent more than once, because the response could belong to either copy (Karn's
//! algorithm).
//!
//! Invariants:
//! - `matched < next`, and `matched` never decreases during a term, so a late rejection cannot undo an acknowledgement.
//!   The exceptions are a follower that reports a damaged disk and a follower with a new data directory. Neither counts
//!   towards a majority until it has caught up again.
//! - While probing, at most one batch is in flight.
//! - While replicating, a batch is sent only if the window is below both of its limits.

#[cfg(test)]
mod tests;

use std::collections::VecDeque;

use crate::{Index, ReadRound, StorageId, snapshot::window::ChunkWindow};

/// How a leader sends to a follower.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Sending {
    /// One batch at a time, until the leader knows where the logs match.
    Probing,
    /// Pipelined batches, limited by the window.
    Replicating,
    /// A snapshot in chunks.
    Snapshot,
}

/// A batch of entries in flight.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct Batch {
    last: Index,
    bytes: usize,
    sent_at: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
enum Mode {
    Probing {
        /// When the probe in flight was sent.
        sent_at: Option<u64>,
    },
    Replicating {
        window: VecDeque<Batch>,
        bytes: usize,
    },
    Snapshot {
        /// When the offer was sent, or the follower last requested a chunk.
        sent_at: Option<u64>,
        /// The number of bytes that the follower has stored, which is where the chunks in flight start.
        offset: u64,
        /// Whether the offer or chunk in flight is a retry.
        is_retry: bool,
        /// The adaptive timeout for a chunk. It only applies if it exceeds the normal response timeout.
        timeout_ticks: u64,
        chunks: Box<ChunkWindow>,
    },
}

/// The maximum timeout for a chunk, as a multiple of the normal response timeout. A slower link counts as broken.
const TIMEOUT_FACTOR_MAX: u64 = 100;

/// Limits on the batches in flight to one follower.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Window {
    pub(crate) batches: usize,
    pub(crate) bytes: usize,
}

/// A learner's catch-up round. Its goal is the leader's last index at the time the round began (thesis 4.2.1).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct CatchUpRound {
    goal: Index,
    since: u64,
}

/// How far a follower must catch up if it was rolled back. See `witness`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Resync {
    /// Our last index when we learned of the follower's damage.
    pub(crate) index: Index,
    /// The heartbeat round in which a majority must confirm that we still led at that time.
    pub(crate) round: ReadRound,
}

/// A leader's view of a follower.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Progress {
    matched: Index,
    next: Index,
    /// The last entry that was sent from the archive.
    pub(crate) last_archived: Index,
    /// When we last heard from the follower, initially when we started tracking it. `None` after we were suspended.
    last_contact_at: Option<u64>,
    /// The follower's data directory. `None` until its first message.
    storage: Option<StorageId>,
    /// The follower's disk has lost entries that it acknowledged.
    damaged: bool,
    /// Only set while the follower is damaged.
    pub(crate) resync: Option<Resync>,
    /// If set, the follower accepts only a snapshot at this index or later.
    wanted_snapshot: Option<Index>,
    /// The latest round of reads that the follower has confirmed.
    read_round: ReadRound,
    /// The highest commit index that was sent to the follower.
    commit_sent: Index,
    /// The current catch-up round, if the follower is a learner.
    round: Option<CatchUpRound>,
    caught_up: bool,
    /// Set for a removed member. We keep sending to it until this tick, so that it learns of its removal.
    removed_until: Option<u64>,
    mode: Mode,
}

impl Progress {
    /// Creates the progress of a follower that we know nothing about. The first probe tries the end of our log.
    pub(crate) fn new(last: Index, now: u64) -> Progress {
        Progress {
            matched: Index(0),
            next: last.next(),
            last_archived: Index(0),
            last_contact_at: Some(now),
            storage: None,
            damaged: false,
            resync: None,
            wanted_snapshot: None,
            read_round: ReadRound(0),
            commit_sent: Index(0),
            round: None,
            caught_up: false,
            removed_until: None,
            mode: Mode::Probing { sent_at: None },
        }
    }

    /// Returns the index up to which the follower's log matches ours and is on its disk.
    pub(crate) fn matched(&self) -> Index {
        self.matched
    }

    /// Records a message from the follower. If its data directory has changed, we forget what we knew about its log.
    pub(crate) fn record_contact(&mut self, storage: StorageId, last: Index, now: u64) {
        if self.storage.is_some_and(|known| known != storage) {
            *self = Progress { removed_until: self.removed_until, ..Progress::new(last, now) };
        }
        self.storage = Some(storage);
        self.last_contact_at = Some(now);
    }

    /// Forgets the follower's last message, which is too old to show that the follower is alive.
    pub(crate) fn forget_contact(&mut self) {
        self.last_contact_at = None;
    }

    pub(crate) fn last_contact_at(&self) -> Option<u64> {
        self.last_contact_at
    }

    pub(crate) fn storage(&self) -> Option<StorageId> {
        self.storage
    }

    pub(crate) fn is_damaged(&self) -> bool {
        self.damaged
    }

    pub(crate) fn set_damaged(&mut self, damaged: bool) {
        self.damaged = damaged;
        if !damaged {
            self.resync = None;
        }
    }

    pub(crate) fn wanted_snapshot(&self) -> Option<Index> {
        self.wanted_snapshot
    }

    /// Records that the follower accepts only a snapshot at `at_least` or later. On the first such request we give up
    /// on the batches in flight, so that we can offer the snapshot at once.
    pub(crate) fn wants_snapshot(&mut self, at_least: Index) {
        if self.wanted_snapshot.is_none() {
            self.probe_again();
        }
        self.wanted_snapshot = Some(at_least);
    }

    pub(crate) fn read_round(&self) -> ReadRound {
        self.read_round
    }

    pub(crate) fn confirm_read_round(&mut self, round: ReadRound) {
        self.read_round = self.read_round.max(round);
    }

    /// Marks the follower as removed, to be dropped at tick `until`. `None` marks it as a member. A node that is added
    /// back must catch up again.
    pub(crate) fn set_removed(&mut self, until: Option<u64>) {
        if self.removed_until.is_some() && until.is_none() {
            self.round = None;
            self.caught_up = false;
        }
        // If the follower was already marked as removed, keep the original deadline.
        if self.removed_until.is_none() || until.is_none() {
            self.removed_until = until;
        }
    }

    pub(crate) fn removed_until(&self) -> Option<u64> {
        self.removed_until
    }

    /// Caps the commit index at the last entry that the follower is known to have.
    pub(crate) fn known_commit(&self, commit: Index) -> Index {
        self.matched.min(commit)
    }

    /// Returns whether we could tell the follower a higher commit index than we last did.
    pub(crate) fn lacks_commit(&self, commit: Index) -> bool {
        self.commit_sent < self.known_commit(commit)
    }

    /// Records that we have sent this commit index to the follower.
    pub(crate) fn sent_commit(&mut self, commit: Index) {
        self.commit_sent = self.commit_sent.max(commit);
    }

    /// Returns the index of the next entry to send.
    pub(crate) fn next(&self) -> Index {
        self.next
    }

    pub(crate) fn sending(&self) -> Sending {
        match self.mode {
            Mode::Probing { .. } => Sending::Probing,
            Mode::Replicating { .. } => Sending::Replicating,
            Mode::Snapshot { .. } => Sending::Snapshot,
        }
    }

    /// Returns how many bytes of a snapshot the follower has stored, if it is receiving one.
    pub(crate) fn snapshot_offset(&self) -> Option<u64> {
        match self.mode {
            Mode::Snapshot { offset, .. } => Some(offset),
            Mode::Probing { .. } | Mode::Replicating { .. } => None,
        }
    }

    /// Returns the number of batches in flight.
    pub(crate) fn in_flight(&self) -> usize {
        match &self.mode {
            Mode::Probing { sent_at } | Mode::Snapshot { sent_at, .. } => usize::from(sent_at.is_some()),
            Mode::Replicating { window, .. } => window.len(),
        }
    }

    /// Returns whether we may send another batch now. A probe may be empty, but replicating requires new entries. A
    /// snapshot offer counts as a batch.
    pub(crate) fn may_send(&self, last: Index, limit: Window) -> bool {
        match &self.mode {
            Mode::Probing { sent_at } | Mode::Snapshot { sent_at, .. } => sent_at.is_none(),
            Mode::Replicating { window, bytes } => {
                self.next <= last && window.len() < limit.batches && *bytes < limit.bytes
            }
        }
    }

    /// Records that we sent a batch ending at `last`. An empty probe ends at `next - 1`.
    pub(crate) fn sent(&mut self, last: Index, bytes: usize, now: u64) {
        match &mut self.mode {
            Mode::Probing { sent_at } => *sent_at = Some(now),
            Mode::Replicating { window, bytes: total } => {
                window.push_back(Batch { last, bytes, sent_at: now });
                *total += bytes;
                self.next = last.next();
            }
            Mode::Snapshot { .. } => self.mode = Mode::Probing { sent_at: Some(now) },
        }
    }

    /// Records that we offered a snapshot. Returns whether this was the first offer.
    pub(crate) fn offered_snapshot(&mut self, now: u64) -> bool {
        match &mut self.mode {
            Mode::Snapshot { sent_at, is_retry, .. } => {
                *sent_at = Some(now);
                *is_retry = true;
                false
            }
            Mode::Probing { .. } | Mode::Replicating { .. } => {
                self.mode = Mode::Snapshot {
                    sent_at: Some(now),
                    offset: 0,
                    is_retry: false,
                    timeout_ticks: 0,
                    chunks: Box::default(),
                };
                true
            }
        }
    }

    /// Records that we are sending the chunk at offset `at`, and updates the timeout from the previous round trip.
    pub(crate) fn sent_chunk(&mut self, at: u64, now: u64) {
        if let Mode::Snapshot { sent_at, offset, is_retry, timeout_ticks, .. } = &mut self.mode {
            // A request for a later offset acknowledges the previous chunk. Measure its round trip, unless it was
            // resent.
            if at > *offset
                && !*is_retry
                && let Some(since) = *sent_at
            {
                *timeout_ticks = 2 * (now - since);
            }
            // The retry flag only carries over if the follower asks for the same chunk again.
            *is_retry &= at == *offset;
            *sent_at = Some(now);
            *offset = at;
        }
    }

    /// Returns the chunks in flight, if the follower is receiving a snapshot.
    pub(crate) fn chunk_window(&mut self) -> Option<&mut ChunkWindow> {
        if let Mode::Snapshot { chunks, .. } = &mut self.mode { Some(chunks) } else { None }
    }

    /// Allows a new offer, because the snapshot that the follower was receiving no longer exists.
    pub(crate) fn offer_again(&mut self) {
        if let Mode::Snapshot { sent_at, .. } = &mut self.mode {
            *sent_at = None;
        }
    }

    /// Records an acknowledgement up to `index`. Returns whether this switched the follower to replicating.
    pub(crate) fn acknowledged(&mut self, index: Index) -> bool {
        // A snapshot that the follower asked for may have replaced later entries, or it may have lost those before.
        if self.wanted_snapshot.take().is_some() && self.damaged {
            self.matched = index;
        }
        self.matched = self.matched.max(index);
        self.next = self.next.max(self.matched.next());
        match &mut self.mode {
            Mode::Probing { .. } | Mode::Snapshot { .. } => {
                self.next = self.matched.next();
                self.mode = Mode::Replicating { window: VecDeque::new(), bytes: 0 };
                true
            }
            Mode::Replicating { window, bytes } => {
                while let Some(done) = window.pop_front_if(|batch| batch.last <= index) {
                    *bytes -= done.bytes;
                    // On a narrow link, a batch waits behind the earlier ones. That is no sign that it was lost.
                    if let (Some(next), Some(now)) = (window.front_mut(), self.last_contact_at) {
                        next.sent_at = next.sent_at.max(now);
                    }
                }
                false
            }
        }
    }

    /// Handles the rejection of the append after `prev`, where `at` is the last index at which the logs may match.
    /// Returns whether to probe at `at`.
    pub(crate) fn rejected(&mut self, prev: Index, at: Index) -> bool {
        self.wanted_snapshot = None;
        // A damaged follower may have lost entries that it acknowledged, so its match index can go back.
        if self.damaged && prev <= self.matched {
            self.matched = at.min(prev.prev());
        }
        // Ignore a rejection that a later response has overtaken. Also ignore a rejection of acknowledged entries: the
        // follower has lost its log, and an immediate retry would loop, so we let the probe time out.
        let overtaken = matches!(self.mode, Mode::Probing { .. }) && prev != self.next.prev();
        if overtaken || prev <= self.matched {
            return false;
        }
        // Probe at the hint, but always before the rejected index and never before the match index.
        self.next = at.min(prev.prev()).max(self.matched).next();
        self.mode = Mode::Probing { sent_at: None };
        true
    }

    /// Presumes that everything in flight is lost, and goes back to probing at the match index. If we are already
    /// probing, we repeat the same probe: a new leader's match index is 0, and starting there could force a snapshot.
    pub(crate) fn probe_again(&mut self) {
        match &mut self.mode {
            Mode::Probing { sent_at } | Mode::Snapshot { sent_at, .. } => *sent_at = None,
            Mode::Replicating { .. } => {
                self.next = self.matched.next();
                self.mode = Mode::Probing { sent_at: None };
            }
        }
    }

    /// Returns whether a response has timed out, given the normal timeout `limit`. Doubles the timeout of an overdue
    /// chunk for its retry.
    pub(crate) fn is_overdue(&mut self, now: u64, limit: u64) -> bool {
        let Some(waited) = self.unanswered_since().map(|at| now - at) else { return false };
        let Mode::Snapshot { timeout_ticks, .. } = &mut self.mode else { return waited >= limit };
        let allowed = (*timeout_ticks).clamp(limit, TIMEOUT_FACTOR_MAX * limit);
        let is_overdue = waited >= allowed;
        if is_overdue {
            *timeout_ticks = 2 * allowed;
        }
        is_overdue
    }

    /// Returns when the oldest batch in flight was sent or, if that is later, when the one before it was acknowledged.
    pub(crate) fn unanswered_since(&self) -> Option<u64> {
        match &self.mode {
            Mode::Probing { sent_at } | Mode::Snapshot { sent_at, .. } => *sent_at,
            Mode::Replicating { window, .. } => window.front().map(|b| b.sent_at),
        }
    }

    /// Updates whether a learner has caught up. In each *round*, the learner must reach the index that was our last
    /// when the round began. It has caught up if its latest round took less than `timeout` ticks and it has all
    /// committed entries.
    pub(crate) fn update_catch_up(&mut self, last: Index, commit: Index, now: u64, timeout: u64) {
        let round = *self.round.get_or_insert(CatchUpRound { goal: last, since: now });
        if self.matched >= round.goal {
            self.caught_up = now - round.since < timeout && self.matched >= commit;
            self.round = Some(CatchUpRound { goal: last, since: now });
        } else if now - round.since >= timeout {
            self.caught_up = false;
        }
    }

    /// Returns whether a learner has caught up enough to become a voter.
    pub(crate) fn is_caught_up(&self) -> bool {
        self.caught_up
    }
}

#[cfg(test)]
impl Progress {
    /// Resets all timestamps, for the model checker.
    pub(crate) fn reset_times(&mut self, removed_until: u64) {
        self.last_contact_at = self.last_contact_at.map(|_| 0);
        self.removed_until = self.removed_until.map(|_| removed_until);
        if let Some(round) = &mut self.round {
            round.since = 0;
        }
        match &mut self.mode {
            Mode::Probing { sent_at } => *sent_at = sent_at.map(|_| 0),
            Mode::Snapshot { sent_at, timeout_ticks, .. } => (*sent_at, *timeout_ticks) = (sent_at.map(|_| 0), 0),
            Mode::Replicating { window, .. } => window.iter_mut().for_each(|batch| batch.sent_at = 0),
        }
    }
}
