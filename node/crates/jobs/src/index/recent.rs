//! A bounded record of the most recently finished jobs.
//!
//! A finished job is evicted from memory once it has been written, which happens at a different time on each replica.
//! But all replicas must give the same reply to a repeated ack, a stale lease or a late cancel. These replies therefore
//! only use this table, whose content is determined by the log. A job that has dropped out of the table is reported as
//! "finished long ago".

use std::collections::{BTreeMap, VecDeque};

use raftdeck_state_machine::{
    DecodeError, Footprint, Key, KeyKind, Persisted, Schema, TableChanges, decode_record, encode_record,
};
use raftdeck_types::{JobId, JobState};
use serde::{Deserialize, Serialize};

use crate::job::{Job, end::Settlement};

/// What we remember about a finished job.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Recent {
    /// The job's position in the order in which jobs finished.
    pub finish_seq: u64,
    pub job: JobId,
    /// The job's final state.
    pub state: JobState,
    /// The last ack or fail that was accepted.
    pub settled: Option<Settlement>,
}

impl Recent {
    pub fn of(job: &Job) -> Option<Self> {
        Some(Self { finish_seq: job.end.finish_seq?, job: job.id, state: job.state, settled: job.end.settled })
    }

    /// See [`Settlement::state_for_dependents`].
    pub(crate) fn state_for_dependents(&self) -> JobState {
        Settlement::state_for_dependents(self.settled, self.state)
    }
}

/// Some of the last finished jobs are not in the state database.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the state database has {found} of the last {needed} finished jobs")]
pub struct MissingRecent {
    pub needed: usize,
    pub found: usize,
}

/// The recently finished jobs. Rows are only added at the back and removed at the front, so unlike other tables this
/// one needs no set of changed keys.
#[derive(Clone, Debug, Default)]
pub(crate) struct Recents {
    /// Ordered by `finish_seq`, without gaps. A job that was retried may appear more than once.
    rows: VecDeque<Recent>,
    /// The latest `finish_seq` of each job.
    by_job: BTreeMap<JobId, u64>,
    /// The number of rows at the back that storage has not taken yet.
    unwritten: usize,
}

impl Footprint for Recents {
    fn heap_bytes(&self) -> u64 {
        let Self { rows, by_job, unwritten: _ } = self;
        (rows.len().next_power_of_two() * size_of::<Recent>()) as u64 + by_job.heap_bytes()
    }
}

impl Recents {
    /// Sorts and indexes the rows after loading. Fails if any are missing.
    pub(crate) fn restore(&mut self, finish_seq: u64, recent_max: usize) -> Result<(), MissingRecent> {
        let needed = usize::try_from(finish_seq).map_or(recent_max, |finished| finished.min(recent_max));
        // We need exactly the last `needed` finished jobs. Older rows may still have been stored, so drop them.
        let kept = finish_seq - needed as u64 + 1..=finish_seq;
        let rows = std::mem::take(&mut self.rows).into_iter().filter(|recent| kept.contains(&recent.finish_seq));
        let by_seq: BTreeMap<u64, Recent> = rows.map(|recent| (recent.finish_seq, recent)).collect();
        if by_seq.len() != needed {
            return Err(MissingRecent { needed, found: by_seq.len() });
        }
        self.by_job = by_seq.values().map(|recent| (recent.job, recent.finish_seq)).collect();
        self.rows = by_seq.into_values().collect();
        Ok(())
    }

    /// Inserts placeholders for lost rows, whose jobs then count as finished long ago. Call before
    /// [`Recents::restore`].
    pub(crate) fn fill_gaps(&mut self, finish_seq: u64, recent_max: usize) {
        let found: BTreeMap<u64, Recent> = self.rows.iter().map(|recent| (recent.finish_seq, *recent)).collect();
        let kept = finish_seq.saturating_sub(recent_max as u64) + 1..=finish_seq;
        let unknown = |finish_seq| Recent { finish_seq, job: JobId(0), state: JobState::Cancelled, settled: None };
        self.rows = kept.map(|seq| found.get(&seq).copied().unwrap_or(unknown(seq))).collect();
        self.unwritten = self.rows.len();
    }

    /// Returns the latest row for a job.
    pub(crate) fn get(&self, job: JobId) -> Option<&Recent> {
        // The rows have consecutive sequence numbers, so the distance from the first row is the position.
        let position = self.by_job.get(&job)? - self.rows.front()?.finish_seq;
        self.rows.get(usize::try_from(position).ok()?)
    }

    /// Records a finished job, and evicts the oldest rows beyond `recent_max`.
    pub(crate) fn push(&mut self, recent: Recent, recent_max: usize) {
        self.by_job.insert(recent.job, recent.finish_seq);
        self.rows.push_back(recent);
        self.unwritten += 1;
        while self.rows.len() > recent_max {
            // If the evicted job has finished again since, `by_job` points to its newer row and must stay.
            if let Some(oldest) = self.rows.pop_front()
                && self.by_job.get(&oldest.job) == Some(&oldest.finish_seq)
            {
                self.by_job.remove(&oldest.job);
            }
        }
        self.unwritten = self.unwritten.min(self.rows.len());
    }
}

impl Persisted for Recents {
    fn schema(&self) -> Schema {
        Schema { table: "recent", key: "finish_seq", key_kind: KeyKind::Number, has_record: true }
    }

    fn take_changes(&mut self) -> TableChanges {
        let first = self.rows.len() - std::mem::take(&mut self.unwritten);
        let unwritten = self.rows.range(first..);
        let put = unwritten.map(|recent| (Key::Number(recent.finish_seq), encode_record(recent))).collect();
        let delete_below = self.rows.front().map_or(0, |recent| recent.finish_seq);
        TableChanges { schema: self.schema(), put, delete: Vec::new(), delete_below }
    }

    fn load(&mut self, _: Key, record: &[u8]) -> Result<(), DecodeError> {
        self.rows.push_back(decode_record(record)?);
        Ok(())
    }
}
