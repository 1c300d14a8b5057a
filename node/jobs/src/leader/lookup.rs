//! Looks up a job whose record may be in the state database alone, and decides what follows from it.
//!
//! `apply` reads no database. So the leader takes a [`Lookup`] from its machine, adds the stored record if one is missing, and
//! proposes what it found together with the request. If the reply [is outdated](crate::ops::Reply::is_outdated), it begins again.

use std::sync::Arc;

use raftdeck_types::{JobId, JobState};

use crate::{
    Retry,
    job::{FinishedJobs, Job, options::Parent},
    ops::{Op, ReadAt, Requeue},
    state::Jobs,
};

/// One job, as of one entry of the log.
#[derive(Clone, Debug)]
pub struct Lookup {
    id: JobId,
    record: Option<Arc<Job>>,
    /// Whether the state database may have the record.
    is_stored: bool,
    /// Whether only its state is wanted.
    is_parent: bool,
    deleted: Vec<FinishedJobs>,
    /// How it ended, if it is among the last finished jobs.
    remembered: Option<JobState>,
    was_made: bool,
    read: ReadAt,
}

impl Jobs {
    /// Begins to look up a job. `applied` is the last entry that was applied.
    pub fn look_up(&self, id: JobId, applied: u64) -> Lookup {
        let shown = |job: &Arc<Job>| if job.lease.is_some() { Arc::new(self.shown(job)) } else { Arc::clone(job) };
        let (record, was_made) = (self.shared(id).map(shown), self.was_made(id));
        Lookup {
            id,
            is_stored: was_made && record.is_none() && !self.withdrawn().contains(&id),
            record,
            is_parent: false,
            deleted: self.deleted.clone(),
            remembered: self.recents.get(id).map(|recent| recent.state),
            was_made,
            read: self.read_at(applied),
        }
    }

    /// As [`Jobs::look_up`], if only [`Lookup::parent`] is wanted. That seldom needs the state database.
    pub fn look_up_parent(&self, id: JobId, applied: u64) -> Lookup {
        let lookup = self.look_up(id, applied);
        Lookup { is_stored: lookup.is_stored && lookup.remembered.is_none(), is_parent: true, ..lookup }
    }
}

impl Lookup {
    /// Takes the record from the state database, if it is needed.
    pub fn complete<E>(&mut self, read: impl FnOnce(JobId) -> Result<Option<Job>, E>) -> Result<(), E> {
        if std::mem::take(&mut self.is_stored) {
            match read(self.id)? {
                Some(job) if self.is_parent => self.remembered = Some(job.state),
                job => self.record = job.map(Arc::new),
            }
        }
        Ok(())
    }

    pub fn is_complete(&self) -> bool {
        !self.is_stored
    }

    pub fn id(&self) -> JobId {
        self.id
    }

    /// The last entry that was applied.
    pub fn index(&self) -> u64 {
        self.read.index
    }

    /// The job as a client sees it, unless it was deleted.
    pub fn job(&self) -> Option<&Job> {
        self.record.as_deref().filter(|job| !self.deleted.iter().any(|deleted| deleted.contains(job)))
    }

    /// The operation that retries the job.
    pub fn retry(&self) -> Op {
        match self.job().filter(|job| matches!(job.state, JobState::Cancelled | JobState::Discarded)) {
            Some(job) => Op::Requeue(Requeue { job: Box::new(job.clone()), read: self.read }),
            None => Op::Retry(Retry { job: self.id }),
        }
    }

    pub fn parent(&self) -> Parent {
        match self.job().map(|job| job.state).or(self.remembered) {
            Some(state) if state.is_final() => Parent::Finished(state),
            Some(_) => Parent::Live,
            None if self.was_made => Parent::Deleted,
            None => Parent::Unknown,
        }
    }
}
