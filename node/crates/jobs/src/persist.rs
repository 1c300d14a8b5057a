//! Between memory and the state database: what is written, what may leave memory, and how a service is restored.
//!
//! Small tables are declared where they are used and listed in [`Jobs::tables`]. Jobs have tables of their own in
//! storage, because they are large, and because finished ones are listed there. A test proves that writing and
//! restoring changes no reply and no hash.

use std::{collections::BTreeMap, sync::Arc};

use raftdeck_state_machine::{At, Feature, LogFormat, Persisted, digest};
use raftdeck_types::{JobId, JobState, Name};
use serde::{Deserialize, Serialize};

use crate::{
    Expiry,
    index::{counts::QueueCounts, recent::MissingRecent},
    job::{FinishedJobs, Job},
    limits::{ERROR_BYTES_MAX, PAYLOAD_ROW_BYTES_MIN},
    state::{
        Jobs,
        block::Block,
        withdrawn::{FinishedNumbers, Withdrawn},
    },
};

/// Memory for the jobs that keep their payloads in a restore.
const RESTORED_WARM_BYTES: u64 = 1 << 20;

/// About what the fixed fields of a record take in the state database, and those of an event in its history.
const RECORD_BYTES: usize = 100;
const EVENT_BYTES: usize = 12;

/// What changed in the tables of jobs.
#[derive(Clone, Debug, Default)]
pub struct JobRecords {
    /// To insert or replace.
    pub jobs: Vec<Arc<Job>>,
    /// The digest of each.
    pub digests: Vec<u64>,
    /// To insert, after those of the jobs above and of `withdrawn` were deleted.
    pub blocks: Vec<Block>,
    /// Says which rows every member can read.
    pub format: LogFormat,
    /// Finished jobs to delete, after the others were written.
    pub deleted: Vec<FinishedJobs>,
    pub expiries: Vec<Expiry>,
    /// Finished records that are no longer true, to delete before the others are written.
    pub withdrawn: Withdrawn,
}

/// Live jobs as the state database has them.
#[derive(Clone, Debug)]
pub enum Stored {
    Job(Job),
    /// Stands for the records of its ids.
    Block(Block),
}

/// The numbers that belong to no table.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Meta {
    /// The id of the next job.
    pub next_id: JobId,
    /// The log time.
    pub now_ms: u64,
    /// Jobs finished so far.
    pub finish_seq: u64,
    /// Sum of the digests of all finished jobs.
    pub finished_digest: u64,
    /// The state hash that a restored machine must have.
    pub state_hash: u64,
}

impl raftdeck_state_machine::Meta for Meta {
    fn now_ms(&self) -> u64 {
        self.now_ms
    }

    fn state_hash(&self) -> u64 {
        self.state_hash
    }
}

/// Why the state in the database is not one that was written.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RestoreError {
    #[error("job {job} is {state}, which is not the state of a live job")]
    NotLive { job: JobId, state: JobState },
    #[error("job {job} is beyond the last job made, {last}")]
    BeyondNext { job: JobId, last: u64 },
    #[error("queue {queue:?} counts {counted} {state} jobs, the state database has {found}")]
    Counts { queue: String, state: JobState, counted: u64, found: u64 },
    #[error("the queues count {counted} finished jobs, there are {finished}")]
    Finished { counted: u64, finished: u64 },
    #[error(transparent)]
    Recent(#[from] MissingRecent),
}

/// What a check needs of the live jobs in a database, which it reads one at a time.
#[derive(Clone, Debug, Default)]
pub struct LiveSummary {
    digest: u64,
    counts: BTreeMap<Name, QueueCounts>,
}

impl LiveSummary {
    /// Adds a job, and returns its digest.
    pub fn add(&mut self, job: &Job) -> u64 {
        let digest = job.digest();
        self.digest = self.digest.wrapping_add(digest);
        *self.counts.entry(job.queue.clone()).or_default().get_mut(job.state) += 1;
        digest
    }
}

impl Job {
    /// About what its record takes in the state database, without the payload and the result.
    pub fn head_bytes(&self) -> usize {
        let history_bytes: usize = self.history.iter().map(|event| EVENT_BYTES + event.note.len()).sum();
        // Texts that are absent are taken for one long error.
        let absent_bytes = if self.lacks_notes() { ERROR_BYTES_MAX } else { 0 };
        RECORD_BYTES + absent_bytes + history_bytes + self.end.error.as_deref().map_or(0, str::len)
    }
}

impl Jobs {
    /// Every small table. Schema, writing, snapshots and restoring follow from this list.
    pub(crate) fn tables(&mut self) -> Vec<&mut dyn Persisted> {
        let Self {
            counts,
            keys,
            paused,
            recents,
            schedules,
            withdrawals,
            uniques,
            blocked,
            limited,
            batches,
            turns,
            workers,
            outbox,
            locks,
            results,
            rotations,
            ledger,
            ..
        } = self;
        vec![
            &mut counts.queues,
            &mut counts.idle,
            &mut keys.table,
            &mut paused.queues,
            recents,
            &mut schedules.table,
            &mut schedules.states,
            &mut schedules.fires,
            &mut withdrawals.numbers,
            &mut uniques.periods,
            &mut blocked.signals,
            &mut limited.table,
            &mut limited.starts,
            &mut batches.table,
            turns,
            &mut workers.table,
            &mut workers.handlers,
            &mut outbox.messages,
            &mut outbox.watched,
            &mut outbox.events,
            locks,
            &mut results.table,
            &mut limited.sweeps,
            &mut rotations.table,
            &mut ledger.shares,
            &mut ledger.charges,
        ]
    }

    /// Deletes finished jobs, also those that only the state database has. They stay in the counts and in the state
    /// hash, and the answers to repeated calls do not change.
    pub fn delete_finished(&mut self, which: FinishedJobs, at: At) {
        self.statistics.dismiss_all(&which);
        // Jobs that finish from now on stay, whenever this is written.
        self.deleted.push(FinishedJobs { before_ms: which.before_ms.min(at.now_ms), ..which });
        self.note_deletion(at);
    }

    /// Finished jobs are deleted on request: what was read before is outdated.
    pub(crate) fn note_deletion(&mut self, at: At) {
        let numbers = self.withdrawals.numbers();
        self.withdrawals.set_numbers(FinishedNumbers { deleted_at: at.index, ..numbers });
    }

    /// Records that storage must write a job.
    pub(crate) fn note_change(&mut self, job: &Job) {
        if !self.changed.insert(job.id) {
            return;
        }
        let has_own_row = job.payload_bytes() >= PAYLOAD_ROW_BYTES_MIN && self.format.has(Feature::PayloadStoredOnce);
        let payload_bytes = if has_own_row { 0 } else { job.payload_bytes() };
        self.changed_bytes += (job.head_bytes() + payload_bytes) as u64;
    }

    /// Takes the changes since the last call, and adds the changed jobs to the sums of the digests. So a job that
    /// changes often between two calls is digested once.
    pub(crate) fn take_changed(&mut self) -> JobRecords {
        self.backpressure.taken();
        self.changed_bytes = 0;
        let changed = std::mem::take(&mut self.changed);
        let take = |id: JobId| {
            self.live.take_changed(id).unwrap_or_else(|| {
                let job = self.finished.get(&id).expect("a changed job is live or finished");
                let digest = job.digest();
                self.finished_digest = self.finished_digest.wrapping_add(digest);
                (Arc::clone(job), digest)
            })
        };
        let (jobs, digests) = changed.into_iter().map(take).unzip();
        let (deleted, withdrawn) = (self.deleted.clone(), self.withdrawals.take());
        let mut blocks = self.live.take_blocks(self.next_id);
        // An earlier release would change jobs without deleting their blocks.
        blocks.retain(|_| self.format.has(Feature::PayloadRows));
        let expiries = std::mem::take(&mut self.expiries);
        JobRecords { jobs, digests, blocks, format: self.format, deleted, expiries, withdrawn }
    }

    /// The state database has these changes.
    pub(crate) fn persisted(&mut self, records: &JobRecords) {
        self.backpressure.written();
        self.drop_finished(&records.jobs);
        self.deleted.retain(|which| !records.deleted.contains(which));
        self.withdrawals.persisted(&records.withdrawn);
    }

    /// Makes the newest of the jobs that were written cold, while the others take more than `warm_bytes`. Half of that is reserved for jobs
    /// that can be claimed.
    pub(crate) fn cool(&mut self, written: &JobRecords, warm_bytes: u64) {
        for job in written.jobs.iter().rev().filter(|job| !job.state.is_final() && job.lease.is_none()) {
            if self.live.warm_bytes() > warm_bytes / if job.state == JobState::Available { 1 } else { 2 } {
                self.live.cool(job);
            }
        }
    }

    /// Finished jobs that were deleted, and that the state database may still have.
    pub fn deleted(&self) -> &[FinishedJobs] {
        &self.deleted
    }

    /// Finished jobs leave memory when the state database has them. One that was retried meanwhile may have finished again.
    fn drop_finished(&mut self, written: &[Arc<Job>]) {
        for job in written.iter().filter(|job| job.state.is_final()) {
            if self.finished.get(&job.id).is_some_and(|held| held.end.finish_seq == job.end.finish_seq) {
                self.finished.remove(&job.id);
            }
        }
        let gone = self.blocked.cancelled.iter().filter(|(_, job)| self.finished.get(job).is_none());
        for entry in Vec::from_iter(gone.cloned()) {
            self.blocked.cancelled.remove(&entry);
        }
    }

    /// See [`raftdeck_state_machine::Service::state_hash`].
    pub(crate) fn hash(&self, now_ms: u64, sessions_digest: u64) -> u64 {
        let changed = self.changed.iter().filter_map(|id| self.job(*id)).map(|job| job.digest());
        let jobs_digest = changed.fold(self.live.digest().wrapping_add(self.finished_digest), u64::wrapping_add);
        // One sum for all small tables: a table that is empty leaves the hash what it was before there was such a
        // table.
        let tables = [
            self.keys.table.digest(),
            self.paused.queues.digest(),
            self.schedules.digest(),
            self.uniques.periods.digest(),
            self.blocked.signals.digest(),
            self.limited.table.digest(),
            self.limited.starts.digest(),
            self.batches.table.digest(),
            self.turns.digest(),
            self.workers.table.digest(),
            self.workers.handlers.digest(),
            self.outbox.messages.digest(),
            self.outbox.watched.digest(),
            self.outbox.events.digest(),
            self.locks.digest(),
            self.results.table.digest(),
            self.limited.sweeps.digest(),
            self.rotations.table.digest(),
            self.ledger.shares.digest(),
            self.ledger.charges.digest(),
        ];
        let tables_digest = tables.into_iter().fold(sessions_digest, u64::wrapping_add);
        digest(&(jobs_digest, tables_digest, self.next_id, now_ms, self.finish_seq))
    }

    /// Completes a service whose tables have been loaded. All but the first jobs are cold.
    ///
    /// # Errors
    /// The tables do not match each other or the jobs.
    pub fn complete(&mut self, meta: &Meta, live: impl Iterator<Item = Stored>) -> Result<(), RestoreError> {
        self.take_meta(meta)?;
        self.keys.restore(&mut self.ledger);
        self.schedules.restore();
        self.uniques.restore();
        self.limited.restore();
        self.batches.restore();
        self.workers.restore(&mut self.ledger);
        self.ledger.restore();
        let mut found = LiveSummary::default();
        for stored in live {
            let job = match stored {
                Stored::Job(job) => job,
                Stored::Block(block) => {
                    self.load_block(block, &mut found);
                    continue;
                }
            };
            if job.state.is_final() {
                return Err(RestoreError::NotLive { job: job.id, state: job.state });
            }
            if !self.was_made(job.id) {
                return Err(RestoreError::BeyondNext { job: job.id, last: self.next_id.0.saturating_sub(1) });
            }
            let digest = found.add(&job);
            self.index(&job);
            self.setbacks.insert(&job, None);
            if self.live.warm_bytes() < RESTORED_WARM_BYTES {
                self.live.insert(Arc::new(job), digest);
            } else {
                self.live.insert_cold(job, digest);
            }
        }
        self.reopen_all();
        self.recount(&found.counts)
    }

    fn load_block(&mut self, block: Block, found: &mut LiveSummary) {
        for (place, kind) in block.summary.kinds.iter().enumerate() {
            let jobs = block.jobs(kind);
            if let Some(owner) = block.summary.owners.get(&place) {
                self.ledger.count_jobs(owner, [&kind.handler, &kind.queue], 0, 0, jobs.len() as i64);
            }
            *found.counts.entry(kind.queue.clone()).or_default().get_mut(kind.state) += jobs.len() as u64;
            if kind.state == JobState::Available {
                self.ready.insert_all([&kind.handler, &kind.queue], kind.priority, jobs);
            } else {
                self.due.insert_all(&kind.queue, jobs);
            }
        }
        self.live.insert_block(block);
    }

    /// Like a restore without the live jobs: afterwards the service has the state hash of the database, and is of no other use.
    ///
    /// # Errors
    /// The tables do not match each other or the jobs.
    pub fn check_stored(&mut self, meta: &Meta, live: &LiveSummary) -> Result<(), RestoreError> {
        self.take_meta(meta)?;
        self.live.set_digest(live.digest);
        self.recount(&live.counts)
    }

    fn take_meta(&mut self, meta: &Meta) -> Result<(), RestoreError> {
        self.next_id = meta.next_id;
        self.finish_seq = meta.finish_seq;
        self.finished_digest = meta.finished_digest;
        self.counts.restore(meta.now_ms);
        Ok(self.recents.restore(meta.finish_seq, self.bounds.recent_max)?)
    }

    /// Checks that the counts of live states are those of the live jobs, and that those of finished states add up.
    fn recount(&self, found: &BTreeMap<Name, QueueCounts>) -> Result<(), RestoreError> {
        let counted: BTreeMap<&str, &QueueCounts> = self.queues().collect();
        for queue in counted.keys().copied().chain(found.keys().map(Name::as_str)) {
            for state in JobState::ALL.into_iter().filter(|state| !state.is_final()) {
                let counted = counted.get(queue).map_or(0, |counts| counts.get(state));
                let found = found.get(queue).map_or(0, |counts| counts.get(state));
                if counted != found {
                    return Err(RestoreError::Counts { queue: queue.into(), state, counted, found });
                }
            }
        }
        let counted = self.counts.total.finished() + self.withdrawals.numbers().requeued;
        if counted != self.finish_seq {
            return Err(RestoreError::Finished { counted, finished: self.finish_seq });
        }
        Ok(())
    }
}
