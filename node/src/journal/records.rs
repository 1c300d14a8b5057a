//! The journal's in-memory records. Each class of record has its own limits, so a flood of records in one class cannot
//! evict those of another. A record with `figures` is a periodic *sample* of statistics.

use std::collections::VecDeque;

use bytes::Bytes;
use prost::Message as _;
use raftdeck_shared::wire::JournalRecord;
use raftdeck_types::{Millis, WallTime};

/// The overhead charged per record, on top of its encoded size. It exceeds the size of a record header in the file.
const OVERHEAD_BYTES: usize = 64;

#[derive(Clone, Copy, Debug)]
enum Class {
    Events,
    Problems,
    /// The first sample of each minute.
    MinuteSamples,
    OtherSamples,
}

impl Class {
    fn bytes_max(self) -> usize {
        match self {
            Class::Events => 1 << 20,
            Class::Problems => 256 << 10,
            Class::MinuteSamples => 9 << 20,
            Class::OtherSamples => 2 << 20,
        }
    }

    fn retention_ms(self) -> Millis {
        match self {
            Class::Events | Class::Problems => 7 * Millis::DAY,
            Class::MinuteSamples => Millis::DAY,
            Class::OtherSamples => Millis::HOUR,
        }
    }
}

#[derive(Debug)]
struct Stored {
    position: u64,
    at_ms: WallTime,
    encoded: Bytes,
}

impl Stored {
    fn bytes(&self) -> usize {
        self.encoded.len() + OVERHEAD_BYTES
    }
}

#[derive(Debug, Default)]
struct Ring {
    records: VecDeque<Stored>,
    bytes: usize,
}

#[derive(Debug, Default)]
pub(super) struct Records {
    /// One ring buffer per [`Class`].
    rings: [Ring; 4],
    /// The position of the newest record. Positions are only valid until the process restarts.
    last: u64,
}

#[derive(Debug)]
pub(super) struct Batch {
    pub(super) encoded: Vec<Bytes>,
    /// The position to resume from for the next batch.
    pub(super) last: u64,
    pub(super) has_more: bool,
}

impl Records {
    pub(super) fn add(&mut self, record: &JournalRecord) {
        self.last += 1;
        let class = self.class_of(record);
        let ring = &mut self.rings[class as usize];
        let stored =
            Stored { position: self.last, at_ms: WallTime(record.at_ms), encoded: record.encode_to_vec().into() };
        ring.bytes += stored.bytes();
        ring.records.push_back(stored);
        // Evict the oldest records while the class exceeds its size or age limit.
        while let Some(oldest) = ring.records.front()
            && (ring.bytes > class.bytes_max() || WallTime(record.at_ms) - oldest.at_ms > class.retention_ms())
        {
            ring.bytes -= oldest.bytes();
            ring.records.pop_front();
        }
    }

    fn class_of(&self, record: &JournalRecord) -> Class {
        let last_minute =
            self.rings[Class::MinuteSamples as usize].records.back().map(|last| last.at_ms.0 / Millis::MINUTE.0);
        if record.problem.is_some() {
            Class::Problems
        } else if record.figures.is_none() {
            Class::Events
        } else if last_minute == Some(record.at_ms / Millis::MINUTE.0) {
            Class::OtherSamples
        } else {
            Class::MinuteSamples
        }
    }

    /// Inserts older records before the existing ones. All records get new, higher positions, so that a reader that has
    /// already started still sees the older records.
    pub(super) fn prepend(&mut self, mut earlier: Records) {
        for stored in earlier.rings.iter_mut().flat_map(|ring| &mut ring.records) {
            stored.position += self.last;
        }
        earlier.last += self.last;
        let later = std::mem::replace(self, earlier).batch_after(0, usize::MAX);
        for record in later.encoded.into_iter().filter_map(|bytes| JournalRecord::decode(bytes).ok()) {
            self.add(&record);
        }
    }

    pub(super) fn without_samples(&self) -> impl Iterator<Item = &[u8]> {
        let rings = [Class::Events, Class::Problems].into_iter().map(|class| &self.rings[class as usize]);
        rings.flat_map(|ring| &ring.records).map(|stored| &stored.encoded[..])
    }

    pub(super) fn bytes(&self) -> usize {
        self.rings.iter().map(|ring| ring.bytes).sum()
    }

    /// Returns the records after `position`, in order. The last record may push the total over `bytes_max`.
    pub(super) fn batch_after(&self, position: u64, bytes_max: usize) -> Batch {
        let mut newer = Vec::new();
        for Ring { records, .. } in &self.rings {
            newer.extend(records.range(records.partition_point(|stored| stored.position <= position)..));
        }
        newer.sort_by_key(|stored| stored.position);
        let mut batch = Batch { encoded: Vec::new(), last: position, has_more: false };
        let mut bytes = 0;
        for stored in newer {
            if bytes >= bytes_max {
                batch.has_more = true;
                break;
            }
            bytes += stored.bytes();
            batch.last = stored.position;
            batch.encoded.push(stored.encoded.clone());
        }
        batch
    }
}
