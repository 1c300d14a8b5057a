//! Keeps the results of completed parents for their children.
//!
//! A finished job is evicted from memory, may be deleted, and may belong to another group. We therefore keep one copy
//! of its result here for all its children, until the last child has finished and all other groups have received it.
//! A child that fails keeps it beyond that, see `failed_inputs.rs`.
//!
//! No operation reads a result, so each replica evicts long results on its own once they are in the state database.
//! Memory then holds only their size and digest. The leader reads a result back when it answers a claim, or sends the
//! result to another group.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use raftdeck_state_machine::{Feature, Footprint as _, LogFormat, Table, Tracked, digest, footprint};
use raftdeck_types::{JobId, JobState};
use serde::{Deserialize, Serialize, Serializer};

use super::{Jobs, ledger::ResourceKind};
use crate::{
    job::{
        Job,
        options::{Condition, JobOption, Parent},
    },
    limits::PARENT_RESULTS_BYTES_MAX,
};

/// The table of the state database that holds the results, by the id of the parent.
pub const RESULT_TABLE: &str = "parent_results";

/// Results of up to this size always stay in memory, because the savings are not worth a database read.
const SHORT_BYTES_MAX: usize = 64;

/// A result that we keep for the children of its job.
#[derive(Clone, Debug, Deserialize)]
#[serde(from = "Bytes")]
pub(crate) enum KeptResult {
    InMemory(Bytes),
    OnDisk(AbsentResult),
}

/// What memory holds of a result that is only in the state database.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AbsentResult {
    bytes: usize,
    /// The digest of the row, which covers the parent's id and the result.
    digest: u64,
}

impl KeptResult {
    pub(crate) fn len(&self) -> usize {
        match self {
            KeptResult::InMemory(result) => result.len(),
            KeptResult::OnDisk(absent) => absent.bytes,
        }
    }

    pub(crate) fn in_memory(&self) -> Option<Bytes> {
        if let KeptResult::InMemory(result) = self { Some(result.clone()) } else { None }
    }

    pub(crate) fn absent(&self) -> Option<AbsentResult> {
        if let KeptResult::OnDisk(absent) = self { Some(*absent) } else { None }
    }
}

impl From<Bytes> for KeptResult {
    fn from(result: Bytes) -> Self {
        KeptResult::InMemory(result)
    }
}

impl Serialize for KeptResult {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.in_memory().expect("a result is only evicted after it was written").serialize(serializer)
    }
}

impl AbsentResult {
    /// Returns the result that was read from the state database, if it is the one that we evicted.
    pub(crate) fn verify(self, parent: JobId, stored: Option<&Bytes>) -> Option<Bytes> {
        stored.filter(|result| row_digest(parent.0, result) == self.digest).cloned()
    }
}

fn row_digest(parent: u64, result: &Bytes) -> u64 {
    digest(&(parent, result))
}

#[derive(Clone, Debug)]
pub(crate) struct ResultTable;

impl Table for ResultTable {
    const NAME: &'static str = RESULT_TABLE;
    const IS_LARGE: bool = true;
    type Key = u64;
    type Value = KeptResult;

    fn heap_bytes(kept: &KeptResult) -> u64 {
        match kept {
            KeptResult::InMemory(result) => result.len() as u64,
            KeptResult::OnDisk(_) => 0,
        }
    }

    fn digest(parent: &u64, kept: &KeptResult) -> u64 {
        match kept {
            KeptResult::InMemory(result) => row_digest(*parent, result),
            KeptResult::OnDisk(absent) => absent.digest,
        }
    }

    fn evicted(parent: &u64, kept: &KeptResult) -> Option<KeptResult> {
        let is_long = kept.len() > SHORT_BYTES_MAX;
        is_long.then(|| KeptResult::OnDisk(AbsentResult { bytes: kept.len(), digest: Self::digest(parent, kept) }))
    }
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Results {
    pub(crate) table: Tracked<ResultTable>,
    /// Pairs of a finished parent and one of its live children.
    pub(super) readers: BTreeSet<(JobId, JobId)>,
    /// The parents whose results were added since storage last took the changes.
    added: BTreeSet<JobId>,
}

footprint!(Results { table, readers, added });

/// A finished parent, as it is sent to the child's worker.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FinishedParent {
    pub id: JobId,
    /// `None` if the parent was deleted before its state could be read.
    pub state: Option<JobState>,
    /// `None` if the parent did not complete, or the result is withheld or missing.
    pub result: Option<Bytes>,
    /// The child should get a result, but the parent has none, was deleted with it, or the results of all parents
    /// exceed [`PARENT_RESULTS_BYTES_MAX`].
    #[serde(skip)]
    pub is_result_missing: bool,
    /// The child starts even without this result.
    #[serde(skip)]
    pub is_optional: bool,
    /// Set in place of `result` if that is only in the state database. The node then
    /// [loads it](crate::ClaimedJob::take_results).
    #[serde(skip)]
    pub absent: Option<AbsentResult>,
}

impl FinishedParent {
    /// Returns the size of the result that the child gets, whether or not it is in memory.
    pub(crate) fn result_bytes(&self) -> usize {
        self.absent.map_or_else(|| self.result.as_ref().map_or(0, Bytes::len), |absent| absent.bytes)
    }
}

/// The states and results of parents that the leader has looked up. A parent is missing if its group did not answer.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Parents {
    pub states: BTreeMap<JobId, Parent>,
    pub results: BTreeMap<JobId, Bytes>,
}

impl Parents {
    /// Merges in other lookups. Results that would not fit into a log entry are omitted.
    pub fn extend(&mut self, readings: impl IntoIterator<Item = Parents>) {
        let mut bytes: usize = self.results.values().map(Bytes::len).sum();
        for Parents { states, results } in readings {
            self.states.extend(states);
            for (job, result) in results {
                if bytes + result.len() <= PARENT_RESULTS_BYTES_MAX {
                    bytes += result.len();
                    self.results.insert(job, result);
                }
            }
        }
    }

    pub(crate) fn weight_bytes(&self) -> usize {
        16 * self.states.len() + self.results.values().map(Bytes::len).sum::<usize>()
    }
}

impl Results {
    /// Returns the oldest live child that has recorded this parent as finished.
    fn first_reader(&self, parent: JobId) -> Option<JobId> {
        self.readers.range((parent, JobId(0))..=(parent, JobId(u64::MAX))).next().map(|(_, child)| *child)
    }

    pub(crate) fn get(&self, parent: JobId) -> Option<&KeptResult> {
        self.table.get(&parent.0)
    }

    /// Returns the parents whose results were added since the last call.
    pub(crate) fn take_added(&mut self) -> BTreeSet<JobId> {
        std::mem::take(&mut self.added)
    }

    /// Evicts these written results, newest first, while the table uses more than `warm_bytes`.
    pub(crate) fn cool(&mut self, written: &BTreeSet<JobId>, warm_bytes: u64) {
        for parent in written.iter().rev() {
            if self.table.heap_bytes() > warm_bytes {
                self.table.evict(&parent.0);
            }
        }
    }

    /// Returns the parents of a job that is being claimed.
    pub(crate) fn parents_of(&self, child: &Job, format: LogFormat) -> Vec<FinishedParent> {
        // A schedule's job only has a parent in order to wait for the previous run, so don't report that parent.
        if child.options.is_empty() || child.options.scheduled().is_some() {
            return Vec::new();
        }
        let needed = child.options.needed_parents();
        let mut bytes_left = PARENT_RESULTS_BYTES_MAX;
        // The other results only get the room that the needed ones leave.
        let reserved = needed.iter().filter(|_| format.has(Feature::RequiredInputs)).filter_map(|id| self.get(*id));
        let mut optional_bytes_left = bytes_left.saturating_sub(reserved.map(KeptResult::len).sum());
        let parent = |(id, state): (JobId, Option<JobState>)| {
            let is_optional = !needed.contains(&id);
            let room = if is_optional { bytes_left.min(optional_bytes_left) } else { bytes_left };
            let is_hidden = child.options.iter().any(|option| *option == JobOption::WithoutResult(id));
            // We may have the result of a later attempt of a failed parent, for the children that waited for its retry.
            let has_failed = state.is_some_and(|state| state != JobState::Completed);
            let is_withheld = is_hidden || (has_failed && format.has(Feature::NoResultOfFailedParent));
            let kept = self.get(id).filter(|kept| kept.len() <= room && !is_withheld);
            let bytes = kept.map_or(0, KeptResult::len);
            bytes_left -= bytes;
            if is_optional {
                optional_bytes_left -= bytes;
            }
            let result = kept.and_then(KeptResult::in_memory);
            let is_result_missing = state == Some(JobState::Completed) && kept.is_none() && !is_hidden;
            FinishedParent {
                id,
                state,
                result,
                is_result_missing,
                is_optional,
                absent: kept.and_then(KeptResult::absent),
            }
        };
        child.options.finished_parents().map(parent).collect()
    }
}

impl Jobs {
    pub fn kept_results(&self) -> impl Iterator<Item = JobId> {
        self.results.table.iter().map(|(parent, _)| JobId(*parent))
    }

    /// Keeps the result of a completed job, if a job or the outbox needs it.
    pub(crate) fn keep_result(&mut self, parent: JobId, result: &Bytes) {
        if self.format.has(Feature::ParentResults) && self.results.get(parent).is_none() && self.needs_result(parent) {
            // Charge the result to the owner of one of the children.
            let reader = self.children(parent).next().or_else(|| self.job(self.results.first_reader(parent)?));
            let owner = reader.as_ref().and_then(|reader| reader.options.owner());
            self.ledger.charge(owner, ResourceKind::Results, &parent, result.len());
            // Copy the result, because the original may keep a whole log entry's buffer alive.
            self.results.table.insert(parent.0, Bytes::copy_from_slice(result).into());
            self.results.added.insert(parent);
        }
    }

    /// Drops the result of a job, unless a job or the outbox still needs it.
    pub(crate) fn release_result(&mut self, parent: JobId) {
        if self.results.get(parent).is_some() && !self.needs_result(parent) {
            self.results.table.remove(&parent.0);
            self.ledger.refund(ResourceKind::Results, &parent);
        }
    }

    /// Returns whether a child still waits for the parent or may read its result, or another group has yet to get it.
    fn needs_result(&self, parent: JobId) -> bool {
        self.blocked.waiting_for(&Condition::Finished(parent), self.next_id).next().is_some()
            || self.results.first_reader(parent).is_some()
            || self.outbox.has_answer(parent)
    }

    /// Finds a parent in this group that completed after the leader looked it up. The leader must then read its result.
    pub(crate) fn outdated_parent(&self, read: &Parents) -> Option<JobId> {
        let unfinished = read.states.iter().filter(|(_, read)| **read != Parent::Finished(JobState::Completed));
        unfinished.map(|(job, _)| *job).find(|job| self.is_result_missing(*job))
    }

    /// Returns whether a job has recently completed and its result is not kept here.
    pub(super) fn is_result_missing(&self, job: JobId) -> bool {
        let has_completed = self.recents.get(job).is_some_and(|recent| recent.state == JobState::Completed);
        self.format.has(Feature::ParentResults) && has_completed && self.results.get(job).is_none()
    }
}
