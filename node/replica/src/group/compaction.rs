//! Log compaction: which entries are removed from the log, and the replica's side of snapshots.
//!
//! When the state database has the result of an entry on disk, this node no longer needs the entry. Only followers that
//! lag do. So the newest entries are kept for them ([`Retention`]), and a follower that needs older ones gets a copy of
//! the state database as a snapshot.
//!
//! Law: an entry is removed only when the state database has its result on disk, and never while a snapshot from before
//! this entry is being made or sent. Otherwise the follower could not continue from that snapshot and would need another one,
//! for ever. A follower that falls silent during its snapshot is waited for only while memory is free.
//!
//! A snapshot may be as large as the disk. So while memory is free, the log grows for a follower that answers and is merely behind.

use raftdeck_raft::{Index, LogStart, PeerView, Raft, Sending, SnapshotMeta};

use super::{
    effects::{Answers, Refused},
    input::Ticket,
};

/// A compaction shortens the log to twice its [`Retention`], less this step. The step is small because the log's thread reads
/// every page that it deletes, at about 64 MiB a second without the cache, and writes nothing meanwhile.
const STEP_ENTRIES: u64 = 1_000;
const STEP_BYTES: usize = 1 << 20;

/// For a follower that is behind, a log grows by at most this many times its `bytes`.
const HELD_TIMES: usize = 6;

/// A follower that has been silent for longer is not waited for.
const SILENT_TICKS: u64 = 100;

/// A smaller write of the state database holds up no other write.
const BEHIND_BYTES_MIN: usize = 4 << 20;

/// How much of the log and of the backlog is kept.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Retention {
    /// The log is compacted when it has twice this many entries, and keeps at least this many unless `bytes` is reached first.
    pub entries: u64,
    /// The log is also compacted when it has twice this many bytes.
    pub bytes: usize,
    /// Memory for waiting jobs with their payloads, and as much for the values of keys. Further ones are left to the state database.
    pub warm_bytes: u64,
    /// The state database is *behind* when it has not taken the results of entries with this many bytes.
    pub(super) behind_bytes: usize,
    /// The state database has everything up to this index on disk.
    pub(super) persisted: Index,
    /// A snapshot is being made, as of this index or a later one.
    pub(super) taking_from: Option<Index>,
}

impl Retention {
    #[must_use]
    pub fn new(entries: u64, bytes: usize) -> Retention {
        let behind_bytes = (bytes / 4).max(BEHIND_BYTES_MIN);
        Retention { entries, bytes, warm_bytes: bytes as u64 / 4, behind_bytes, persisted: Index(0), taking_from: None }
    }

    /// Without memory for payloads and values, and with little for results that are not written.
    #[must_use]
    pub fn cold(self) -> Retention {
        Retention { warm_bytes: 0, behind_bytes: 200, ..self }
    }

    /// Records that the state database has everything up to `index` on disk, and compacts the log if it is long
    /// enough. `free_bytes` is the memory that the state leaves.
    pub(super) fn state_persisted(&mut self, raft: &mut Raft, index: Index, free_bytes: u64) {
        self.persisted = index;
        self.shorten(raft, free_bytes, 2 * self.behind_bytes);
    }

    /// Removes about `most_bytes` at a time of a log that is too long.
    fn shorten(&self, raft: &mut Raft, free_bytes: u64, most_bytes: usize) {
        let log = raft.log();
        let (start, last) = (log.start().index, log.last().0);
        let (entries, bytes) = (last.0 - start.0, log.bytes());
        if entries < 2 * self.entries && bytes < 2 * self.bytes {
            return;
        }
        let kept_entries = 2 * self.entries - self.entries.min(STEP_ENTRIES);
        let kept_bytes = 2 * self.bytes - self.bytes.min(STEP_BYTES);
        let by_entries = Index(last.0.saturating_sub(kept_entries));
        let mut by_bytes = log.first_within(kept_bytes);
        // Half of what is free, so that one follower never makes the leader refuse a write.
        let held_bytes = (HELD_TIMES * self.bytes).min((free_bytes / 2).try_into().unwrap_or(usize::MAX));
        let is_served = |follower: &PeerView| follower.matched >= start && is_heard(follower);
        let needed = raft.followers().map(|(_, follower)| follower).filter(is_served).map(|follower| follower.matched);
        if let Some(needed) = needed.min().filter(|needed| *needed < by_bytes) {
            by_bytes = needed.max(log.first_within(kept_bytes + held_bytes));
        }
        let step = log.first_within(bytes.saturating_sub(most_bytes));
        let compactable = self.compactable(raft, self.excess_bytes(raft) <= held_bytes as u64);
        raft.compact(by_entries.max(by_bytes).min(step).min(compactable));
    }

    /// How much longer the log is than it should be.
    pub(super) fn excess_bytes(&self, raft: &Raft) -> u64 {
        raft.log().bytes().saturating_sub(self.bytes.saturating_mul(2)) as u64
    }

    /// Compacts a log that a snapshot or a follower has held back. There may be no further write, because its length refuses them.
    pub(super) fn tick(&self, raft: &mut Raft, free_bytes: u64) {
        if self.excess_bytes(raft) > 0 {
            self.shorten(raft, free_bytes, STEP_BYTES);
        }
    }

    /// The last entry that may be removed.
    fn compactable(&self, raft: &Raft, waits_for_silent: bool) -> Index {
        let start = raft.log().start().index;
        let is_waited_for =
            |p: &PeerView| waits_for_silent && p.sending == Sending::Snapshot && p.heard_ticks_ago.is_some();
        let is_sent = raft.followers().any(|(_, p)| (p.next <= start && is_heard(&p)) || is_waited_for(&p));
        let sent = raft.snapshot().map(|meta| meta.start.index).filter(|index| is_sent && *index >= start);
        let bound = sent.into_iter().chain(self.taking_from).min().unwrap_or(Index(u64::MAX));
        self.persisted.min(bound)
    }

    /// Compacts the log as far as possible.
    pub(super) fn compact_now(&self, raft: &mut Raft, ticket: Ticket, answers: &mut Answers) {
        let upto = self.compactable(raft, true);
        if upto > raft.log().start().index {
            raft.compact(upto);
            answers.push((ticket, Ok(raft.log().start().index)));
        } else {
            let start = raft.log().start().index;
            answers.push((ticket, Err(Refused::NotNow(format!("the log begins after {start} already")))));
        }
    }
}

fn is_heard(follower: &PeerView) -> bool {
    follower.heard_ticks_ago.is_some_and(|ticks| ticks < SILENT_TICKS)
}

impl Default for Retention {
    fn default() -> Retention {
        Retention::new(10_000, 64 << 20)
    }
}

/// A snapshot of the state database was made.
pub(super) fn snapshot_taken(raft: &mut Raft, taken: Option<(Index, u64, u128)>) {
    let meta = taken.and_then(|(index, bytes, checksum)| {
        let log = raft.log();
        let term = log.term_at(index)?;
        let membership = log.membership_at(index).clone();
        Some(SnapshotMeta { start: LogStart { index, term, membership }, bytes, checksum })
    });
    match meta {
        Some(meta) => raft.snapshot_taken(meta),
        None => raft.snapshot_failed(),
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use raftdeck_raft::{Config, Membership, NodeId, Restart, RoleKind, StorageId};

    use super::*;

    /// Commits entries one by one on a single node, and returns how many each compaction removes.
    fn removed(mut retention: Retention, entries: usize, entry_bytes: usize) -> Vec<u64> {
        let config = Config::new(NodeId(1), StorageId(1), Membership::of([NodeId(1)]), 1);
        let (mut raft, payload) = (Raft::new(config, Restart::default()), Bytes::from(vec![0; entry_bytes]));
        let store = |raft: &mut Raft| {
            while let Some(write) = raft.take_output().write {
                raft.persisted(write.seq);
            }
        };
        while raft.role() != RoleKind::Leader {
            raft.tick();
            store(&mut raft);
        }
        let append = |_| {
            raft.propose(vec![payload.clone()]).unwrap();
            store(&mut raft);
            let (start, commit) = (raft.log().start().index, raft.commit());
            retention.state_persisted(&mut raft, commit, u64::MAX);
            raft.log().start().index.0 - start.0
        };
        (0..entries).map(append).filter(|removed| *removed > 0).collect()
    }

    #[test]
    fn a_long_log_is_compacted_in_small_steps() {
        assert_eq!(removed(Retention::default(), 22_000, 1), [1_000; 3]);
        let large = removed(Retention::default(), 1_400, 100 << 10);
        assert!(large.len() > 5 && large.iter().all(|entries| *entries <= 12), "{large:?}");
    }

    #[test]
    fn a_short_log_keeps_as_many_entries_as_configured() {
        assert_eq!(removed(Retention::new(10, 1 << 20), 40, 1), [10; 3]);
    }
}
