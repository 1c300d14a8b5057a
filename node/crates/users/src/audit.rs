//! The replicated audit log. An entry is added atomically with the change that it describes.
//!
//! The log is divided into *trails* by kind of action. Entries live in the state database, and stay in memory only
//! until they have been written. An entry's key is its *position*: the total size of all earlier entries in its trail.
//! This lets us drop the oldest entries by size without reading them.

use std::collections::BTreeMap;

use raftdeck_state_machine::{
    At, DecodeError, Key, KeyKind, Persisted, Schema, Table, TableChanges, Tracked, encode_record,
};
use raftdeck_types::LogTime;
use serde::{Deserialize, Serialize};

/// Maximum size of each trail.
pub const TRAIL_BYTES_MAX: u64 = 16 << 20;

/// An entry's fixed size, in addition to its request. We do not measure the outcome, whose wording varies by release.
const ENTRY_BYTES: u64 = 64;

/// A section of the audit log with its own size limit, so that frequent entries cannot push out rare ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Trail {
    /// Changes to queues and the cluster.
    Administration,
    /// Actions that both operators and programs take, such as cancelling one job.
    Routine,
    /// Application traffic, such as events.
    Applications,
    /// Actions of users who are limited to certain queues or keys.
    Teams,
    /// Changes to users and their quotas (shares).
    Access,
}

impl Trail {
    pub const ALL: [Trail; 5] =
        [Trail::Administration, Trail::Routine, Trail::Applications, Trail::Teams, Trail::Access];

    pub fn table(self) -> &'static str {
        match self {
            Trail::Administration => "audit_administration",
            Trail::Routine => "audit_routine",
            Trail::Applications => "audit_applications",
            Trail::Teams => "audit_teams",
            Trail::Access => "audit_access",
        }
    }
}

/// The data that an operation carries for the audit log.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Note {
    pub trail: Trail,
    /// The user, the address and the arguments, as an encoded `Observation`.
    pub request: Vec<u8>,
    /// Whether to add an entry even if the operation is refused.
    pub records_refusal: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Outcome {
    /// The operation succeeded. The text says what it did, if the request does not already show that.
    Done(String),
    Refused(String),
    /// The operation continues in later log entries.
    Begun,
    Unknown,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Entry {
    /// The log time.
    pub at_ms: LogTime,
    pub request: Vec<u8>,
    pub outcome: Outcome,
}

#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
struct End {
    /// The position of the next entry.
    position: u64,
    /// The log index of the last entry.
    index: u64,
}

/// Records the end of each trail that has been used.
#[derive(Clone, Debug)]
struct EndTable;

impl Table for EndTable {
    const NAME: &'static str = "audit_ends";
    type Key = u64;
    type Value = End;
}

#[derive(Clone, Debug)]
pub struct AuditLog {
    ends: Tracked<EndTable>,
    trails: [Unwritten; Trail::ALL.len()],
}

/// The entries of a trail that may not be in the state database yet.
#[derive(Clone, Debug)]
struct Unwritten {
    trail: Trail,
    entries: BTreeMap<u64, Entry>,
    /// Storage has taken the entries before this position.
    taken: u64,
    /// The entries before this position have been dropped.
    first: u64,
}

impl Default for AuditLog {
    fn default() -> AuditLog {
        let trails = Trail::ALL.map(|trail| Unwritten { trail, entries: BTreeMap::new(), taken: 0, first: 0 });
        AuditLog { ends: Tracked::default(), trails }
    }
}

impl AuditLog {
    /// Appends an entry to the note's trail, and drops the oldest entries if the trail is then too large.
    pub fn add(&mut self, note: &Note, outcome: Outcome, at: At) {
        if matches!(outcome, Outcome::Refused(_)) && !note.records_refusal {
            return;
        }
        let position = self.ends.get(&(note.trail as u64)).map_or(0, |end| end.position);
        let next = position + ENTRY_BYTES + note.request.len() as u64;
        self.ends.insert(note.trail as u64, End { position: next, index: at.index });
        let trail = &mut self.trails[note.trail as usize];
        trail.entries.insert(position, Entry { at_ms: at.now, request: note.request.clone(), outcome });
        trail.first = next.saturating_sub(TRAIL_BYTES_MAX);
        trail.evict_before(trail.first);
    }

    /// Iterates over the in-memory entries before a position, newest first. Older entries are in the state database.
    pub fn unwritten(&self, trail: Trail, before: u64) -> impl Iterator<Item = (u64, Entry)> {
        self.trails[trail as usize].entries.range(..before).rev().map(|(position, entry)| (*position, entry.clone()))
    }

    /// Returns the log index of the newest entry, or 0 if there is none.
    pub fn last_index(&self) -> u64 {
        self.ends.iter().map(|(_, end)| end.index).max().unwrap_or(0)
    }

    /// Drops the entries that storage has taken from memory, now that they are durable.
    pub fn persisted(&mut self) {
        self.trails.iter_mut().for_each(|trail| trail.evict_before(trail.taken));
    }

    /// Returns the audit log's contribution to the state hash, which is 0 if it is empty.
    pub fn digest(&self) -> u64 {
        self.ends.digest()
    }

    pub fn tables(&mut self) -> [&mut dyn Persisted; 6] {
        let [administration, routine, applications, teams, access] = &mut self.trails;
        [&mut self.ends, administration, routine, applications, teams, access]
    }
}

impl Unwritten {
    fn evict_before(&mut self, position: u64) {
        while let Some(oldest) = self.entries.first_entry().filter(|oldest| *oldest.key() < position) {
            oldest.remove();
        }
    }
}

impl Persisted for Unwritten {
    fn schema(&self) -> Schema {
        Schema { table: self.trail.table(), key: "id", key_kind: KeyKind::Number, has_record: true }
    }

    fn take_changes(&mut self) -> TableChanges {
        let mut put = Vec::new();
        for (position, entry) in self.entries.range(self.taken..) {
            put.push((Key::Number(*position), encode_record(entry)));
            self.taken = position + 1;
        }
        TableChanges { schema: self.schema(), put, delete: Vec::new(), delete_below: self.first }
    }

    fn is_loaded(&self) -> bool {
        false
    }

    fn load(&mut self, _: Key, record: &[u8]) -> Result<(), DecodeError> {
        // Entries are not kept in memory, so we only check that the record decodes.
        raftdeck_state_machine::decode_record::<Entry>(record).map(drop)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn add(log: &mut AuditLog, trail: Trail, bytes: usize) {
        let note = Note { trail, request: vec![0; bytes], records_refusal: true };
        log.add(&note, Outcome::Begun, At { index: 1, now: LogTime(1) });
    }

    #[test]
    fn a_full_trail_drops_only_its_own_entries() {
        let log = &mut AuditLog::default();
        add(log, Trail::Administration, 1);
        (0..20).for_each(|_| add(log, Trail::Applications, (1 << 20) - ENTRY_BYTES as usize));
        assert_eq!(Trail::ALL.map(|trail| log.unwritten(trail, u64::MAX).count()), [1, 0, 16, 0, 0]);
        assert_eq!(log.trails.each_ref().map(|trail| trail.first), [0, 0, 4 << 20, 0, 0]);
    }

    #[test]
    fn an_entry_stays_in_memory_until_its_own_write_is_durable() {
        let log = &mut AuditLog::default();
        add(log, Trail::Administration, 1);
        assert_eq!(log.trails[0].take_changes().put.len(), 1);
        add(log, Trail::Administration, 1);
        assert_eq!(log.unwritten(Trail::Administration, u64::MAX).count(), 2);
        log.persisted();
        assert_eq!(Vec::from_iter(log.unwritten(Trail::Administration, u64::MAX).map(|(position, _)| position)), [65]);
    }
}
