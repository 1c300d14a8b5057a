//! Log compaction: decides which entries to remove from the log.
//!
//! Once an entry's result is on disk in the state database, only lagging followers need the entry. We keep the newest
//! entries for them ([`LogCompaction`]). A follower that needs older entries gets the state database as a snapshot.
//!
//! A snapshot may be as large as the disk, so we avoid sending one. Compacted entries stay in `log.db`, in the
//! [archive](raftdeck_raft::Archive), while a live follower needs them to catch up or to continue from a snapshot.
//!
//! Invariants:
//! - an entry is removed only when the state database has its result on disk;
//! - the data kept for followers is bounded, whatever they do: see [`LogCompaction::is_archive_full`]. It never counts
//!   against the memory limit, so it never causes a client to be refused.

use raftdeck_raft::{Archive, Entry, Index, PeerView, Raft};

use super::{
    effects::{Answers, Refused},
    input::Ticket,
};

/// How far a compaction shortens the log below the size that triggers it. The step is small because the log thread
/// reads every page that it deletes (about 64 MiB/s uncached), and cannot write meanwhile.
const STEP_ENTRIES: u64 = 1_000;
const STEP_BYTES: usize = 1 << 20;

/// Maximum size of the archive for a lagging follower, as a multiple of [`LogCompaction::bytes`].
const ARCHIVE_SIZE_FACTOR: usize = 6;

/// The memory that one archived entry may use, in the core and in storage together.
const ARCHIVED_ENTRY_BYTES: u64 = 64;

/// We stop keeping entries for a follower that has been silent for this long.
const SILENT_TICKS: u64 = 100;

/// State database writes smaller than this do not delay other writes.
const BEHIND_BYTES_MIN: usize = 4 << 20;

const DELETED_BYTES_MAX: usize = 16 << 20;

/// How much of the log and of the backlog is kept.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LogCompaction {
    /// The log is compacted at twice this many entries. It keeps at least this many, unless `bytes` is reached first.
    pub entries: u64,
    /// The log is also compacted when it has twice this many bytes.
    pub bytes: usize,
    /// Memory for waiting jobs and their payloads. Key values get the same amount. The rest is evicted to disk.
    pub warm_bytes: u64,
    /// The state database is *behind* when its next write exceeds this size. At twice the size, we apply no entries.
    pub behind_bytes: usize,
    /// Maximum bytes that one state database write deletes, on top of the size of the jobs that just finished. Also
    /// limits how much it writes to return free pages.
    pub deleted_bytes_max: usize,
    /// The state database has everything up to this index on disk.
    pub(super) persisted: Index,
    pub(super) hold: LogHold,
    /// How far the log exceeds its size limit, counting only entries that the state database does not have yet.
    unwritten_excess: u64,
}

/// What the scheduler knows about the followers that depend on a snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LogHold {
    /// The followers need the entries after this index.
    pub after: Option<Index>,
    /// The size of their snapshot; 0 if there is none.
    pub snapshot_bytes: u64,
    /// The disk space that this node can use before it is low.
    pub spare_disk_bytes: u64,
}

impl LogHold {
    pub const NONE: LogHold = LogHold { after: None, snapshot_bytes: 0, spare_disk_bytes: u64::MAX };
}

impl LogCompaction {
    #[must_use]
    pub fn new(entries: u64, bytes: usize) -> LogCompaction {
        let behind_bytes = (bytes / 4).max(BEHIND_BYTES_MIN);
        LogCompaction {
            entries,
            bytes,
            warm_bytes: bytes as u64 / 4,
            behind_bytes,
            deleted_bytes_max: DELETED_BYTES_MAX,
            persisted: Index(0),
            hold: LogHold::NONE,
            unwritten_excess: 0,
        }
    }

    /// Returns a copy that caches no payloads or values, and allows very few unwritten changes.
    #[must_use]
    pub fn cold(self) -> LogCompaction {
        LogCompaction { warm_bytes: 0, behind_bytes: 200, ..self }
    }

    /// Records that the state database has everything up to `index` on disk, and compacts the log if it is long enough.
    /// `free_bytes` is the memory not used by the state.
    pub(super) fn state_persisted(&mut self, raft: &mut Raft, index: Index, free_bytes: u64) {
        self.persisted = index;
        self.shorten(raft, free_bytes, 2 * self.behind_bytes);
    }

    /// Shortens the log if it is too long, by at most about `bytes_max` per call.
    fn shorten(&mut self, raft: &mut Raft, free_bytes: u64, bytes_max: usize) {
        let log = raft.log();
        let start = log.start().index;
        let last = log.last().0;
        let entries = last.0 - start.0;
        let bytes = log.bytes();
        // Only the entries that the state database lacks count against the memory limit. We can compact the others.
        let unwritten = if bytes > 2 * self.bytes { log.range(self.persisted.next(), last) } else { &[] };
        self.unwritten_excess =
            unwritten.iter().map(Entry::weight_bytes).sum::<usize>().saturating_sub(2 * self.bytes) as u64;
        // Work out how much to keep: one step less than the size that triggers a compaction.
        let kept_entries = 2 * self.entries - self.entries.min(STEP_ENTRIES);
        let kept_bytes = 2 * self.bytes - self.bytes.min(STEP_BYTES);
        let by_entries = Index(last.0.saturating_sub(kept_entries));
        self.trim_archive(raft, by_entries, free_bytes, bytes_max);
        if entries < 2 * self.entries && bytes < 2 * self.bytes {
            return;
        }
        // Compact far enough to satisfy both limits, but by no more than `bytes_max`, and never beyond what the state
        // database has on disk.
        let by_bytes = raft.log().first_within(kept_bytes);
        let step = raft.log().first_within(bytes.saturating_sub(bytes_max));
        raft.compact(by_entries.max(by_bytes).min(step).min(self.persisted));
        assert!(raft.log().start().index <= start.max(self.persisted), "the state database lacks a removed entry");
    }

    /// Trims the archive to what followers need. A follower that is behind `by_entries` only counts if it is continuing
    /// from a snapshot.
    fn trim_archive(&self, raft: &mut Raft, by_entries: Index, free_bytes: u64, bytes_max: usize) {
        let archive = raft.log().archive();
        // Find the oldest position that a live follower still needs, and that the archive still reaches back to.
        let live_followers =
            raft.followers().filter(|(_, follower)| is_in_contact(follower) && !follower.needs_snapshot);
        let behind = live_followers.map(|(_, follower)| follower.matched).filter(|matched| *matched >= by_entries);
        let needed = behind.chain(self.hold.after).filter(|index| *index >= archive.after()).min();
        let wanted = if self.is_archive_full(archive, free_bytes) { None } else { needed };
        // Remove at most about `bytes_max` per call, even if nobody needs the remaining entries.
        let step = archive.end_of_oldest(bytes_max);
        raft.archive_after(wanted.into_iter().chain(step).min().unwrap_or(Index(u64::MAX)));
    }

    /// Returns whether the archive has reached its limit. A follower whose backlog is much larger than its snapshot
    /// will not catch up. Half of the free memory and half of the spare disk space are reserved for clients.
    fn is_archive_full(&self, archive: &Archive, free_bytes: u64) -> bool {
        let useful_bytes_max = ((ARCHIVE_SIZE_FACTOR * self.bytes) as u64).max(2 * self.hold.snapshot_bytes);
        archive.bytes() as u64 > useful_bytes_max.min(self.hold.spare_disk_bytes)
            || archive.count() as u64 * ARCHIVED_ENTRY_BYTES > free_bytes / 2
    }

    /// The bytes of the log that count against the memory limit.
    pub(super) fn counted_bytes(&self, raft: &Raft) -> u64 {
        self.excess_bytes(raft).min(self.unwritten_excess)
    }

    /// Returns how many bytes the log exceeds its size limit by.
    pub(super) fn excess_bytes(&self, raft: &Raft) -> u64 {
        raft.log().bytes().saturating_sub(self.bytes.saturating_mul(2)) as u64
    }

    /// Shortens the log and its archive by another step, in case no further write triggers a compaction.
    pub(super) fn trim_excess(&mut self, raft: &mut Raft, free_bytes: u64) {
        self.shorten(raft, free_bytes, STEP_BYTES);
    }

    /// Compacts the log as far as possible.
    pub(super) fn compact_now(&self, raft: &mut Raft, ticket: Ticket, answers: &mut Answers) {
        let upto = self.persisted;
        if upto > raft.log().start().index {
            if raft.log().archive().count() == 0 {
                raft.archive_after(self.hold.after.unwrap_or(upto));
            }
            raft.compact(upto);
            answers.push((ticket, Ok(raft.log().start().index)));
        } else {
            let start = raft.log().start().index;
            answers.push((ticket, Err(Refused::NotNow(format!("the log begins after {start} already")))));
        }
    }
}

fn is_in_contact(follower: &PeerView) -> bool {
    follower.last_contact_ticks_ago.is_some_and(|ticks| ticks < SILENT_TICKS)
}

impl Default for LogCompaction {
    fn default() -> LogCompaction {
        LogCompaction::new(10_000, 64 << 20)
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use raftdeck_raft::{Config, Membership, NodeId, Restart, RoleKind, StorageId};

    use super::*;

    /// Commits entries one by one on a single node, and returns how many each compaction removes.
    fn removed(mut compaction: LogCompaction, entries: usize, entry_bytes: usize) -> Vec<u64> {
        let config = Config::new(NodeId(1), StorageId(1), Membership::from_voters([NodeId(1)]), 1);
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
            compaction.state_persisted(&mut raft, commit, u64::MAX);
            raft.log().start().index.0 - start.0
        };
        (0..entries).map(append).filter(|removed| *removed > 0).collect()
    }

    #[test]
    fn a_long_log_is_compacted_in_small_steps() {
        assert_eq!(removed(LogCompaction::default(), 22_000, 1), [1_000; 3]);
        let large = removed(LogCompaction::default(), 1_400, 100 << 10);
        assert!(large.len() > 5 && large.iter().all(|entries| *entries <= 12), "{large:?}");
    }

    #[test]
    fn a_short_log_keeps_as_many_entries_as_configured() {
        assert_eq!(removed(LogCompaction::new(10, 1 << 20), 40, 1), [10; 3]);
    }
}
