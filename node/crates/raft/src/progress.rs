//! What a leader knows of one follower, and how it sends to it.
//!
//! A leader *probes* a follower until it knows where their logs agree: it sends one batch and waits for the answer.
//! Then it *replicates*: it sends batches without waiting, as long as the window of unanswered ones has room in number
//! and in bytes. When an answer is overdue or the link breaks, the leader probes again from the last agreement, or
//! repeats its probe. A follower that needs compacted entries gets a *snapshot*, one chunk for each request.
//!
//! A chunk is large and a link may be slow, so the time that a chunk takes is measured, as TCP does it (RFC 6298). A
//! chunk is overdue after twice the time that the one before it took, and that limit doubles each time it is sent
//! again. A chunk that was sent more than once gives no measurement, because its answer may belong to either copy
//! (Karn's algorithm).
//!
//! Invariants:
//! - `matched < next`, and `matched` never falls while the leader leads: a late rejection cannot undo what the follower
//!   once had on disk. Exceptions are a follower that reports a damaged disk and one that speaks from another data
//!   directory; neither counts towards a majority before it has caught up again;
//! - while probing, at most one batch is unanswered;
//! - while replicating, the window never exceeds its limits, except for a single batch that is larger than the limit.

#[cfg(test)]
mod tests;

use std::collections::VecDeque;

use crate::{Index, ReadRound, StorageId};

/// How a leader sends to a follower.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Sending {
    /// One batch at a time, until the leader knows where the logs agree.
    Probing,
    /// Batch after batch, within the window.
    Replicating,
    /// A snapshot in chunks.
    Snapshot,
}

/// A batch of entries that was sent and not answered yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct Batch {
    last: Index,
    bytes: usize,
    sent_at: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
enum Mode {
    Probing {
        /// When the unanswered probe was sent.
        asked_at: Option<u64>,
    },
    Replicating {
        window: VecDeque<Batch>,
        bytes: usize,
    },
    Snapshot {
        /// When the unanswered offer or chunk was sent.
        asked_at: Option<u64>,
        offset: u64,
        /// The unanswered offer or chunk was sent before.
        is_repeated: bool,
        /// Ticks that a chunk may take, if that is more than any other answer may take.
        timeout_ticks: u64,
    },
}

/// A chunk may take this many times as long as any other answer. A slower link is treated as broken.
const TIMEOUT_FACTOR_MAX: u64 = 100;

/// Limits of the unanswered batches to one follower.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Window {
    pub(crate) batches: usize,
    pub(crate) bytes: usize,
}

/// A round in which a learner catches up with what was the end of the log when the round began (thesis 4.2.1).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct Round {
    goal: Index,
    since: u64,
}

/// A leader's view of a follower.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Progress {
    matched: Index,
    next: Index,
    /// The last entry that was sent from the archive.
    pub(crate) last_archived: Index,
    /// When the leader last received a message of the follower; at first, when the leader was elected. `None` after the
    /// leader's process did not run for a while.
    last_contact_at: Option<u64>,
    /// The data directory that the follower speaks from; `None` before its first message.
    storage: Option<StorageId>,
    /// The follower's disk has lost entries that it acknowledged.
    damaged: bool,
    /// It takes only a snapshot, as of this entry or a later one.
    wanted_snapshot: Option<Index>,
    /// The latest round of reads that the follower has confirmed.
    read_round: ReadRound,
    /// The highest commit index that was sent to the follower.
    commit_sent: Index,
    /// The round that a learner is in.
    round: Option<Round>,
    caught_up: bool,
    /// Set on a former member: the leader sends to it until this tick, so that it learns of its removal.
    removed_until: Option<u64>,
    mode: Mode,
}

impl Progress {
    /// The progress of a follower of which nothing is known yet: the first probe tries the end of the log.
    pub(crate) fn new(last: Index, now: u64) -> Progress {
        Progress {
            matched: Index(0),
            next: last.next(),
            last_archived: Index(0),
            last_contact_at: Some(now),
            storage: None,
            damaged: false,
            wanted_snapshot: None,
            read_round: ReadRound(0),
            commit_sent: Index(0),
            round: None,
            caught_up: false,
            removed_until: None,
            mode: Mode::Probing { asked_at: None },
        }
    }

    /// The logs agree up to this index, and the follower has the entries on disk.
    pub(crate) fn matched(&self) -> Index {
        self.matched
    }

    /// The follower sent a message from this data directory. Nothing is known of what a new directory holds.
    pub(crate) fn record_contact(&mut self, storage: StorageId, last: Index, now: u64) {
        if self.storage.is_some_and(|known| known != storage) {
            *self = Progress { removed_until: self.removed_until, ..Progress::new(last, now) };
        }
        self.storage = Some(storage);
        self.last_contact_at = Some(now);
    }

    /// The last message of the follower is too old to show that it is alive.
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
    }

    pub(crate) fn wanted_snapshot(&self) -> Option<Index> {
        self.wanted_snapshot
    }

    pub(crate) fn wants_snapshot(&mut self, at_least: Index) {
        if self.wanted_snapshot.replace(at_least).is_none() {
            self.probe_again();
        }
    }

    pub(crate) fn read_round(&self) -> ReadRound {
        self.read_round
    }

    pub(crate) fn confirm_read_round(&mut self, round: ReadRound) {
        self.read_round = self.read_round.max(round);
    }

    /// Marks a former member, which is sent to until a tick; or, with `None`, a member. A node that is added again has
    /// to catch up again.
    pub(crate) fn set_removed(&mut self, until: Option<u64>) {
        if self.removed_until.is_some() && until.is_none() {
            (self.round, self.caught_up) = (None, false);
        }
        self.removed_until = match (self.removed_until, until) {
            (Some(earlier), Some(_)) => Some(earlier),
            (Some(_) | None, until) => until,
        };
    }

    pub(crate) fn removed_until(&self) -> Option<u64> {
        self.removed_until
    }

    /// The commit index as this follower may learn it: not beyond the last entry that it is known to have.
    pub(crate) fn known_commit(&self, commit: Index) -> Index {
        self.matched.min(commit)
    }

    /// Whether the follower may learn a higher commit index than it was sent.
    pub(crate) fn lacks_commit(&self, commit: Index) -> bool {
        self.commit_sent < self.known_commit(commit)
    }

    /// A message with this commit index is on its way to the follower.
    pub(crate) fn sent_commit(&mut self, commit: Index) {
        self.commit_sent = self.commit_sent.max(commit);
    }

    /// The next entry to send.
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

    /// How much of a snapshot the follower has stored, if it is receiving one.
    pub(crate) fn snapshot_offset(&self) -> Option<u64> {
        match self.mode {
            Mode::Snapshot { offset, .. } => Some(offset),
            Mode::Probing { .. } | Mode::Replicating { .. } => None,
        }
    }

    /// The number of unanswered batches.
    pub(crate) fn in_flight(&self) -> usize {
        match &self.mode {
            Mode::Probing { asked_at } | Mode::Snapshot { asked_at, .. } => usize::from(asked_at.is_some()),
            Mode::Replicating { window, .. } => window.len(),
        }
    }

    /// Whether another batch may be sent now. A probe may be empty; otherwise there must be entries to send. The offer
    /// of a snapshot counts as a batch.
    pub(crate) fn may_send(&self, last: Index, limit: Window) -> bool {
        match &self.mode {
            Mode::Probing { asked_at } | Mode::Snapshot { asked_at, .. } => asked_at.is_none(),
            Mode::Replicating { window, bytes } => {
                self.next <= last && window.len() < limit.batches && *bytes < limit.bytes
            }
        }
    }

    /// A batch that ends at `last` was sent; an empty probe ends at `next - 1`.
    pub(crate) fn sent(&mut self, last: Index, bytes: usize, now: u64) {
        match &mut self.mode {
            Mode::Probing { asked_at } => *asked_at = Some(now),
            Mode::Replicating { window, bytes: total } => {
                window.push_back(Batch { last, bytes, sent_at: now });
                *total += bytes;
                self.next = last.next();
            }
            Mode::Snapshot { .. } => self.mode = Mode::Probing { asked_at: Some(now) },
        }
    }

    /// A snapshot was offered. Returns whether this is the first offer.
    pub(crate) fn offered_snapshot(&mut self, now: u64) -> bool {
        match &mut self.mode {
            Mode::Snapshot { asked_at, is_repeated, .. } => {
                *asked_at = Some(now);
                *is_repeated = true;
                false
            }
            Mode::Probing { .. } | Mode::Replicating { .. } => {
                self.mode = Mode::Snapshot { asked_at: Some(now), offset: 0, is_repeated: false, timeout_ticks: 0 };
                true
            }
        }
    }

    /// The follower asked for the chunk at an offset, which is being sent.
    pub(crate) fn sent_chunk(&mut self, at: u64, now: u64) {
        if let Mode::Snapshot { asked_at, offset, is_repeated, timeout_ticks } = &mut self.mode {
            if let Some(since) = asked_at.filter(|_| at > *offset && !*is_repeated) {
                *timeout_ticks = 2 * (now - since);
            }
            *is_repeated &= at == *offset;
            *asked_at = Some(now);
            *offset = at;
        }
    }

    /// The snapshot that the follower is receiving no longer exists: another one is to be offered.
    pub(crate) fn offer_again(&mut self) {
        if let Mode::Snapshot { asked_at, .. } = &mut self.mode {
            *asked_at = None;
        }
    }

    /// The follower has everything up to `index`. Returns whether replicating begins with this answer.
    pub(crate) fn acknowledged(&mut self, index: Index) -> bool {
        self.wanted_snapshot = None;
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
                }
                false
            }
        }
    }

    /// The follower rejected an append after `prev`; the logs may agree up to `at`. Returns whether to probe there. The
    /// answer is no if a later answer has overtaken the rejection. It is also no if the follower rejects what it once
    /// had on disk: it has lost its log, and asking again at once would go round in circles, so the next probe is sent
    /// when this one is overdue.
    pub(crate) fn rejected(&mut self, prev: Index, at: Index) -> bool {
        self.wanted_snapshot = None;
        if self.damaged && prev <= self.matched {
            self.matched = at.min(prev.prev());
        }
        let overtaken = matches!(self.mode, Mode::Probing { .. }) && prev != self.next.prev();
        if overtaken || prev <= self.matched {
            return false;
        }
        self.next = at.min(prev.prev()).max(self.matched).next();
        self.mode = Mode::Probing { asked_at: None };
        true
    }

    /// Takes everything unanswered for lost and goes back to the last agreement. A probe is only repeated: a new leader knows
    /// of no agreement, and to begin at the start of a compacted log would cost a snapshot.
    pub(crate) fn probe_again(&mut self) {
        match &mut self.mode {
            Mode::Probing { asked_at } | Mode::Snapshot { asked_at, .. } => *asked_at = None,
            Mode::Replicating { .. } => {
                self.next = self.matched.next();
                self.mode = Mode::Probing { asked_at: None };
            }
        }
    }

    /// Whether an answer is overdue, where one may take `limit` ticks. An overdue chunk gets more time when it is sent
    /// again.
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

    /// When the oldest unanswered batch was sent.
    pub(crate) fn unanswered_since(&self) -> Option<u64> {
        match &self.mode {
            Mode::Probing { asked_at } | Mode::Snapshot { asked_at, .. } => *asked_at,
            Mode::Replicating { window, .. } => window.front().map(|b| b.sent_at),
        }
    }

    /// Measures how well a learner keeps up. It has caught up if its last round took less than `timeout` ticks and it
    /// has everything that is committed.
    pub(crate) fn measure(&mut self, last: Index, commit: Index, now: u64, timeout: u64) {
        let round = *self.round.get_or_insert(Round { goal: last, since: now });
        if self.matched >= round.goal {
            self.caught_up = now - round.since < timeout && self.matched >= commit;
            self.round = Some(Round { goal: last, since: now });
        } else if now - round.since >= timeout {
            self.caught_up = false;
        }
    }

    /// Whether a learner may become a voter.
    pub(crate) fn is_caught_up(&self) -> bool {
        self.caught_up
    }
}

#[cfg(test)]
impl Progress {
    /// For the model: sets all times to now.
    pub(crate) fn forget_age(&mut self, removed_until: u64) {
        self.last_contact_at = self.last_contact_at.map(|_| 0);
        self.removed_until = self.removed_until.map(|_| removed_until);
        if let Some(round) = &mut self.round {
            round.since = 0;
        }
        match &mut self.mode {
            Mode::Probing { asked_at } => *asked_at = asked_at.map(|_| 0),
            Mode::Snapshot { asked_at, timeout_ticks, .. } => (*asked_at, *timeout_ticks) = (asked_at.map(|_| 0), 0),
            Mode::Replicating { window, .. } => window.iter_mut().for_each(|batch| batch.sent_at = 0),
        }
    }
}
