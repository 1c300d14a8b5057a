//! Log compaction: which entries are removed from the log, and the replica's side of snapshots.
//!
//! When the state database has the result of an entry on disk, this node no longer needs the entry. Only followers that
//! lag do. So the newest entries are kept for them ([`Retention`]), and a follower that needs older ones gets
//! the state database as a snapshot.
//!
//! A snapshot may be as large as the disk. So the log grows for a follower that answers and is merely behind, and for one that
//! will continue from a snapshot.
//!
//! Invariants:
//! - an entry is removed only when the state database has its result on disk;
//! - what is kept for followers has a bound, whatever they do: see [`Retention::held_bytes_max`]. It never counts against the
//!   memory limit, so it refuses no client.

use raftdeck_raft::{Entry, Index, LogStart, PeerView, Raft, Sending, SnapshotId, SnapshotMeta};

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
    /// The state database is *behind* when its next write would have this many bytes. At twice as many, no entry is applied.
    pub behind_bytes: usize,
    /// The state database has everything up to this index on disk.
    pub(super) persisted: Index,
    pub(super) hold: LogHold,
    /// By how much the log is too long without what is kept for followers.
    unwritten_excess: u64,
}

/// What the scheduler knows about the followers that depend on a snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LogHold {
    /// They need the entries after this one.
    pub after: Option<Index>,
    /// The size of their snapshot; 0 if there is none.
    pub snapshot_bytes: u64,
    /// The disk space that this node can use before it is low.
    pub spare_disk_bytes: u64,
}

impl LogHold {
    pub const NONE: LogHold = LogHold { after: None, snapshot_bytes: 0, spare_disk_bytes: u64::MAX };
}

impl Retention {
    #[must_use]
    pub fn new(entries: u64, bytes: usize) -> Retention {
        let behind_bytes = (bytes / 4).max(BEHIND_BYTES_MIN);
        Retention {
            entries,
            bytes,
            warm_bytes: bytes as u64 / 4,
            behind_bytes,
            persisted: Index(0),
            hold: LogHold::NONE,
            unwritten_excess: 0,
        }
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
    fn shorten(&mut self, raft: &mut Raft, free_bytes: u64, most_bytes: usize) {
        let log = raft.log();
        let (start, last) = (log.start().index, log.last().0);
        let (entries, bytes) = (last.0 - start.0, log.bytes());
        let unwritten = if bytes > 2 * self.bytes { log.range(self.persisted.next(), last) } else { &[] };
        self.unwritten_excess =
            unwritten.iter().map(Entry::weight_bytes).sum::<usize>().saturating_sub(2 * self.bytes) as u64;
        if entries < 2 * self.entries && bytes < 2 * self.bytes {
            return;
        }
        let kept_entries = 2 * self.entries - self.entries.min(STEP_ENTRIES);
        let kept_bytes = 2 * self.bytes - self.bytes.min(STEP_BYTES);
        let by_entries = Index(last.0.saturating_sub(kept_entries));
        let mut by_bytes = log.first_within(kept_bytes);
        let held_bytes = self.held_bytes_max(free_bytes);
        let is_served = |follower: &PeerView| follower.matched >= start && is_heard(follower);
        let needed = raft.followers().map(|(_, follower)| follower).filter(is_served).map(|follower| follower.matched);
        if let Some(needed) = needed.min().filter(|needed| *needed < by_bytes) {
            by_bytes = needed.max(log.first_within(kept_bytes + held_bytes));
        }
        let step = log.first_within(bytes.saturating_sub(most_bytes));
        let compactable =
            if self.excess_bytes(raft) <= held_bytes as u64 { self.compactable(raft) } else { self.persisted };
        raft.compact(by_entries.max(by_bytes).min(step).min(compactable));
    }

    /// By how much the log may grow for followers. More than the size of their snapshot would not be worth sending. It leaves half
    /// of the free memory, and most of the spare disk space, to clients.
    fn held_bytes_max(&self, free_bytes: u64) -> usize {
        let useful = ((HELD_TIMES * self.bytes) as u64).max(self.hold.snapshot_bytes);
        useful.min(free_bytes / 2).min(self.hold.spare_disk_bytes / 4) as usize
    }

    /// The bytes of the log that count against the memory limit.
    pub(super) fn counted_bytes(&self, raft: &Raft) -> u64 {
        self.excess_bytes(raft).min(self.unwritten_excess)
    }

    /// How much longer the log is than it should be.
    pub(super) fn excess_bytes(&self, raft: &Raft) -> u64 {
        raft.log().bytes().saturating_sub(self.bytes.saturating_mul(2)) as u64
    }

    /// Compacts a log that a snapshot or a follower has held back. There may be no further write.
    pub(super) fn trim_excess(&mut self, raft: &mut Raft, free_bytes: u64) {
        self.shorten(raft, free_bytes, STEP_BYTES);
    }

    /// The last entry that may be removed without giving up a follower that depends on a snapshot.
    fn compactable(&self, raft: &Raft) -> Index {
        let start = raft.log().start().index;
        let is_waited_for = |p: &PeerView| p.sending == Sending::Snapshot && p.heard_ticks_ago.is_some();
        let is_sent = raft.followers().any(|(_, p)| (p.next <= start && is_heard(&p)) || is_waited_for(&p));
        let sent = raft.snapshot().map(|meta| meta.start.index).filter(|index| is_sent && *index >= start);
        let bound =
            sent.into_iter().chain(self.hold.after.filter(|index| *index >= start)).min().unwrap_or(Index(u64::MAX));
        self.persisted.min(bound)
    }

    /// Compacts the log as far as possible.
    pub(super) fn compact_now(&self, raft: &mut Raft, ticket: Ticket, answers: &mut Answers) {
        let upto = self.compactable(raft);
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
pub(super) fn snapshot_taken(raft: &mut Raft, SnapshotId { index, checksum }: SnapshotId, bytes: u64) {
    // The log may have reached its bound meanwhile.
    let Some(term) = raft.log().term_at(index) else { return raft.snapshot_failed() };
    let membership = raft.log().membership_at(index).clone();
    raft.snapshot_taken(SnapshotMeta { start: LogStart { index, term, membership }, bytes, checksum });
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
