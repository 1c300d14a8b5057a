//! The replica's side of the state database: hands over the changes to write, measures how far the database is behind,
//! and takes back key values that were evicted from memory.

use bytes::Bytes;
use raftdeck_jobs::{JobId, limits::PAYLOAD_ROW_BYTES_MIN};
use raftdeck_raft::{Database, Entry, EntryKind, Index, LogStart};
use raftdeck_state_machine::{Feature, Service};

use super::Replica;
use crate::{
    group::{Changes, Command},
    storage::segments::Source,
};

impl Replica {
    /// Takes the changes that the state database lacks, together with the start of a log that continues from them.
    /// Returns `None` if there are no changes, or if their entries are not durable in the log yet.
    pub fn take_changes(&mut self, persisted: Index) -> Option<(Changes, LogStart)> {
        let applied = Index(self.machine.applied());
        let log = self.raft.log();
        if applied <= persisted || log.durable() < applied {
            return None;
        }
        let start = log.start_at(applied).expect("what is applied and not persisted is in the log");
        self.unwritten_entry_bytes = 0;
        Some((self.machine.take_changes(), start))
    }

    /// Remembers an entry that was just applied, if it may have a long payload of the jobs from `first_job` on.
    pub(super) fn note_source(&mut self, entry: &Entry, first_job: JobId) {
        let jobs = first_job..self.machine.service().jobs.next_id();
        if let EntryKind::Command(command) = &entry.kind
            && command.len() > PAYLOAD_ROW_BYTES_MIN
            && !jobs.is_empty()
        {
            self.sources.push(Source { index: entry.index, command: command.clone(), jobs });
        }
    }

    /// Takes the entries to whose bytes the changes that were just taken may refer.
    ///
    /// Returns no entries if this replica is the only voter. No peer could repair a payload, so the state and the log
    /// each keep a copy.
    pub fn take_sources(&mut self) -> Vec<Source> {
        let sources = std::mem::take(&mut self.sources);
        if !self.is_only_voter() && self.machine.format().has(Feature::PayloadsInSegments) {
            sources
        } else {
            Vec::new()
        }
    }

    /// Returns whether this replica forms a majority on its own.
    #[must_use]
    pub fn is_only_voter(&self) -> bool {
        self.raft.membership().majority_of(|node| node == self.raft.id())
    }

    /// Records that these changes are in the state database.
    pub fn persisted(&mut self, changes: &Changes) {
        self.machine.persisted(changes);
        self.machine.evict(changes, self.compaction.warm_bytes);
        self.keep_values(&[]);
    }

    /// Returns whether the unwritten changes are so large that further entries should wait for the state database.
    #[must_use]
    pub fn is_state_behind(&self) -> bool {
        self.next_write_bytes() > self.compaction.behind_bytes
    }

    /// Returns whether the committed entries waiting for the state database would fill more than one further write.
    #[must_use]
    pub fn has_apply_backlog(&self) -> bool {
        if !self.is_state_behind() {
            return false;
        }
        let mut waiting_bytes = 0;
        for entry in &self.unapplied {
            if waiting_bytes > 2 * self.compaction.behind_bytes {
                return true;
            }
            waiting_bytes += entry.weight_bytes();
        }
        false
    }

    /// Returns whether a bulk action may take its next step. Bulk actions stay well below the size at which
    /// backpressure would delay other requests.
    #[must_use]
    pub fn has_room_for_bulk_step(&self) -> bool {
        const WRITE_BYTES_MAX: u64 = 6 << 20;
        self.machine.service().changed_bytes() <= WRITE_BYTES_MAX.min(self.compaction.behind_bytes as u64 / 2)
    }

    /// Estimates the size of the next state database write. A small entry may change large records.
    pub(crate) fn next_write_bytes(&self) -> usize {
        if self.database != Database::Failed {
            self.unwritten_entry_bytes.max(self.machine.service().changed_bytes() as usize)
        } else {
            0
        }
    }

    /// Records what the scheduler has found out about the state database. Only a snapshot ends a failure.
    pub fn set_database(&mut self, database: Database) {
        if self.database != Database::Failed {
            self.database = database;
        }
    }

    /// The values that must be read from the state database before the next entry is applied.
    #[must_use]
    pub fn awaited(&self) -> &[u64] {
        &self.awaited
    }

    /// Loads the values that were read for `row_ids`. Returns false if the next entry still lacks a value, which means
    /// that the state database is damaged.
    #[must_use]
    pub fn take_awaited(&mut self, row_ids: &[u64], values: &[(u64, Bytes)]) -> bool {
        self.machine.load_values(values, u64::MAX);
        // If the next entry no longer waits for these rows, the read is outdated and shows no damage.
        if self.awaited != row_ids {
            return true;
        }
        let Some(Entry { kind: EntryKind::Command(bytes), .. }) = self.unapplied.front() else { return true };
        self.awaited = self.machine.absent(&Command::decode(bytes).expect("it was decoded before"));
        self.awaited.is_empty()
    }

    /// Caches values that were read for a client, evicting older values.
    pub fn keep_values(&mut self, values: &[(u64, Bytes)]) {
        self.machine.load_values(values, self.warm_bytes());
    }

    /// Returns the cache size. We evict nothing while an entry waits for values, because it also needs cached ones.
    fn warm_bytes(&self) -> u64 {
        if self.awaited.is_empty() { self.compaction.warm_bytes } else { u64::MAX }
    }
}
