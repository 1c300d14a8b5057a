//! Looks up a job whose record may only be in the state database.
//!
//! `apply` never reads the database. Instead, the leader gets a [`Lookup`] from the state machine, loads the stored
//! record if necessary, and proposes what it found together with the request. If the reply [is
//! outdated](crate::ops::Reply::is_outdated), the leader starts over.

use std::sync::Arc;

use bytes::Bytes;
use raftdeck_types::{JobId, JobState};

use crate::{
    Retry,
    index::recent::Recent,
    job::{FinishedJobs, Job, options::Parent},
    ops::{ReadAt, Requeue},
    state::{
        Jobs,
        results::{AbsentResult, KeptResult, Parents},
    },
};

/// What we know about one job as of a particular log entry.
#[derive(Clone, Debug)]
pub struct Lookup {
    id: JobId,
    record: Option<Arc<Job>>,
    /// Whether we still have to read the state database, for the whole record or for its payload or notes.
    needs_database: bool,
    /// Whether the caller only needs the job's state and result.
    is_parent: bool,
    /// Sets of finished jobs that were deleted, but may still be in the state database.
    deleted: Vec<FinishedJobs>,
    /// The job's final state, if it is among the recently finished jobs.
    recent_state: Option<JobState>,
    /// The final state for the jobs that were waiting for this one. See `Settlement::state_for_dependents`.
    state_for_dependents: Option<JobState>,
    /// The job's result, if we keep a copy of it for the jobs that depend on it.
    result: Option<Bytes>,
    /// Set in place of `result` if that copy is only in the state database.
    absent_result: Option<AbsentResult>,
    /// Whether a job with this id was ever created.
    was_submitted: bool,
    /// The point in the log at which the lookup started.
    read: ReadAt,
}

impl Jobs {
    /// Starts a lookup of a job. `applied` is the index of the last applied entry.
    pub fn look_up(&self, id: JobId, applied: u64) -> Lookup {
        let record = self.job(id);
        let was_submitted = self.was_submitted(id);
        let needs_database = match &record {
            // Parts of an in-memory job may have been evicted.
            Some(job) => job.absent_bytes > 0 || job.has_evicted_notes(),
            // The stored record of a withdrawn job is obsolete, and about to be removed.
            None => was_submitted && !self.withdrawn().contains(&id),
        };
        Lookup {
            id,
            needs_database,
            record,
            is_parent: false,
            deleted: self.deleted.clone(),
            recent_state: self.recents.get(id).map(|recent| recent.state),
            state_for_dependents: self.recents.get(id).map(Recent::state_for_dependents),
            result: self.results.get(id).and_then(KeptResult::in_memory),
            absent_result: self.results.get(id).and_then(KeptResult::absent),
            was_submitted,
            read: self.read_at(applied),
        }
    }

    /// Like [`Jobs::look_up`], for a job that is only needed for [`Parents`]. This can often skip the state database.
    pub fn look_up_parent(&self, id: JobId, applied: u64) -> Lookup {
        let lookup = self.look_up(id, applied);
        // The final state is all we need, except that for a completed parent we also need its result.
        let is_known = lookup.recent_state.is_some_and(|state| state != JobState::Completed || lookup.result.is_some());
        Lookup {
            needs_database: lookup.needs_database && lookup.record.is_none() && !is_known,
            is_parent: true,
            ..lookup
        }
    }
}

/// Fills in an in-memory job's absent payload and notes from its stored record. Returns `None` if the stored record is
/// newer and no longer matches.
fn merge_stored(in_memory: &Job, stored: &Job) -> Option<Job> {
    if in_memory.has_evicted_notes() && stored.event_count() > in_memory.event_count() {
        return None;
    }
    let in_memory = if in_memory.absent_bytes > 0 { in_memory.with_payload_of(stored)? } else { in_memory.clone() };
    Some(in_memory.with_notes_of(stored))
}

impl Lookup {
    /// Reads the record from the state database, if necessary. For a deleted parent, reads the result that we keep.
    pub fn complete<E>(
        &mut self,
        read_job: impl FnOnce(JobId) -> Result<Option<Job>, E>,
        read_result: impl FnOnce(JobId) -> Result<Option<Bytes>, E>,
    ) -> Result<(), E> {
        if self.needs_database {
            match read_job(self.id)? {
                Some(job) if self.is_parent => {
                    self.recent_state = Some(job.state);
                    self.state_for_dependents = Some(job.state_for_dependents());
                    self.result = job.result().cloned();
                }
                Some(job) => {
                    self.record = Some(Arc::new(
                        self.record.as_ref().and_then(|in_memory| merge_stored(in_memory, &job)).unwrap_or(job),
                    ));
                }
                None => {
                    self.record = None;
                    if let Some(absent) = self.absent_result.filter(|_| self.is_parent) {
                        self.result = absent.verify(self.id, read_result(self.id)?.as_ref());
                    }
                }
            }
            self.needs_database = false;
        }
        Ok(())
    }

    pub fn is_complete(&self) -> bool {
        !self.needs_database
    }

    pub fn id(&self) -> JobId {
        self.id
    }

    /// Returns the index of the last entry that was applied when the lookup started.
    pub fn index(&self) -> u64 {
        self.read.index
    }

    /// Returns the job as a client sees it, unless it was deleted.
    pub fn job(&self) -> Option<&Job> {
        self.record.as_deref().filter(|job| !self.deleted.iter().any(|deleted| deleted.contains(job)))
    }

    /// Builds the operation that retries the job. If the operation carries a record, the leader then adds the parents.
    pub fn retry(&self) -> Retry {
        match self.job().filter(|job| matches!(job.state, JobState::Cancelled | JobState::Discarded)) {
            Some(job) => Requeue { job: Box::new(job.clone()), read: self.read }.into(),
            None => Retry::of(self.id),
        }
    }

    /// Like [`Lookup::retry`], but a blocked job keeps waiting, because [`Resume`](crate::ops::Resume) leaves it alone.
    pub fn retry_unless_blocked(&self) -> Retry {
        match self.job().filter(|job| job.state == JobState::Blocked) {
            Some(job) => Requeue { job: Box::new(job.clone()), read: self.read }.into(),
            None => self.retry(),
        }
    }

    /// Like [`Lookup::retry`], for a retry that is forced. Only an operation with a record can say so, which matters for
    /// a live job if it has parents.
    pub fn forced_retry(&self) -> Retry {
        match self.job().filter(|job| !job.state.is_final() && job.options.parents().next().is_some()) {
            Some(job) => Requeue { job: Box::new(job.clone()), read: self.read }.into(),
            None => self.retry(),
        }
    }

    /// Returns the result, if the job has completed with one and was not deleted.
    pub(super) fn result(&self) -> Option<&Bytes> {
        if self.parent() != Parent::Finished(JobState::Completed) {
            return None;
        }
        self.record.as_deref().map_or(self.result.as_ref(), Job::result)
    }

    /// Like [`Lookup::parent`], for a job that was already waiting when this one finished.
    pub fn awaited_parent(&self) -> Parent {
        match self.parent() {
            Parent::Finished(state) => {
                let known = self.job().map(Job::state_for_dependents).or(self.state_for_dependents);
                Parent::Finished(known.unwrap_or(state))
            }
            other => other,
        }
    }

    /// Returns the job's status as a parent, i.e. as a job that other jobs wait for.
    pub fn parent(&self) -> Parent {
        match self.job().map(|job| job.state).or(self.recent_state) {
            Some(state) if state.is_final() => Parent::Finished(state),
            Some(_) => Parent::Live,
            None if self.was_submitted => Parent::Deleted,
            None => Parent::Unknown,
        }
    }
}

impl<'a> FromIterator<&'a Lookup> for Parents {
    fn from_iter<I: IntoIterator<Item = &'a Lookup>>(lookups: I) -> Self {
        let read = |lookup: &Lookup| Parents {
            states: [(lookup.id, lookup.parent())].into(),
            results: lookup.result().map(|result| (lookup.id, result.clone())).into_iter().collect(),
        };
        let mut parents = Parents::default();
        parents.extend(lookups.into_iter().map(read));
        parents
    }
}
