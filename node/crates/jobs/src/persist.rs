//! Persistence: what we write to the state database, what we evict from memory, and how the service is restored.
//!
//! Small tables are declared where they are used, and listed in [`Jobs::tables`]. Jobs have dedicated tables in
//! storage, because they are large and because finished jobs are listed from there. A test checks that writing and
//! restoring the state changes neither the replies nor the state hash.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use raftdeck_state_machine::{At, LogFormat, Persisted, Skipped, digest};
use raftdeck_types::{JobId, JobState, LogTime, Name};
use serde::{Deserialize, Serialize};

use crate::{
    Expiry,
    index::{counts::QueueCounts, recent::MissingRecent},
    job::{FinishedJobs, Job},
    limits::{ERROR_BYTES_MAX, PAYLOAD_ROW_BYTES_MIN},
    state::dependencies::Affected,
    state::{
        Jobs,
        block::Block,
        failed_inputs::Input,
        withdrawn::{FinishedCounters, Withdrawn},
    },
};

/// During a restore, jobs stay *warm* (fully in memory) until they use this many bytes. Later jobs become *cold*, i.e.
/// their payloads stay in the state database. See `state/live.rs`.
const RESTORED_WARM_BYTES: u64 = 1 << 20;

/// Approximate stored size of a record's fixed fields, and of each event in its history.
const RECORD_BYTES: usize = 100;
const EVENT_BYTES: usize = 12;

/// Pending changes to the job tables.
#[derive(Clone, Debug, Default)]
pub struct JobRecords {
    /// The jobs to insert or replace.
    pub jobs: Vec<Arc<Job>>,
    /// The digest of each job in `jobs`.
    pub digests: Vec<u64>,
    /// The blocks to insert. Storage first deletes any blocks that cover an id in `jobs` or `withdrawn`.
    pub blocks: Vec<Block>,
    /// The current log format, which determines the row formats that all members can read.
    pub format: LogFormat,
    /// The time skipped so far, from which storage learns that log time has stepped.
    pub skipped: Skipped,
    /// The finished jobs to delete, after `jobs` have been written.
    pub deleted: Vec<FinishedJobs>,
    pub expiries: Vec<Expiry>,
    /// Obsolete finished records, to delete before `jobs` are written.
    pub withdrawn: Withdrawn,
    /// The parents whose results are written along with these records, as rows of their table.
    pub results: BTreeSet<JobId>,
    /// The inputs to keep if a failed job has that parent.
    pub inputs: BTreeMap<JobId, Input>,
}

/// Live jobs as they are read from the state database.
#[derive(Clone, Debug)]
pub enum Stored {
    Job(Job),
    /// Replaces the individual records in its id range.
    Block(Block),
}

/// Persistent state that is not part of any table.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Meta {
    pub next_id: JobId,
    /// The log time.
    pub now: LogTime,
    /// The number of jobs that have finished so far.
    pub finish_seq: u64,
    /// Sum of the digests of all finished jobs.
    pub finished_digest: u64,
    /// The state hash that a restored machine must have.
    pub state_hash: u64,
}

impl raftdeck_state_machine::Meta for Meta {
    fn now(&self) -> LogTime {
        self.now
    }

    fn state_hash(&self) -> u64 {
        self.state_hash
    }
}

/// An inconsistency found in the state database during a restore.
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

/// The digest and counts of a database's live jobs. A check builds this one job at a time, without keeping the jobs.
#[derive(Clone, Debug, Default)]
pub struct LiveSummary {
    digest: u64,
    counts: BTreeMap<Name, QueueCounts>,
}

impl LiveSummary {
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.counts.is_empty()
    }

    /// Adds a job, and returns its digest.
    pub fn add(&mut self, job: &Job) -> u64 {
        let digest = job.digest();
        self.digest = self.digest.wrapping_add(digest);
        *self.counts.entry(job.queue.clone()).or_default().get_mut(job.state) += 1;
        digest
    }
}

impl Job {
    /// Estimates the size of the job's record in the state database, excluding the payload and the result.
    pub fn head_bytes(&self) -> usize {
        let history_bytes: usize = self.history.iter().map(|event| EVENT_BYTES + event.note.len()).sum();
        // If the texts have been evicted, assume that they are as long as one maximum-length error.
        let absent_bytes = if self.has_evicted_notes() { ERROR_BYTES_MAX } else { 0 };
        RECORD_BYTES + absent_bytes + history_bytes + self.end.error.as_deref().map_or(0, str::len)
    }
}

impl Jobs {
    /// Returns all small tables. The schema, writes, snapshots and restores are all driven by this list.
    pub(crate) fn tables(&mut self) -> Vec<&mut dyn Persisted> {
        vec![
            &mut self.counts.queues,
            &mut self.counts.idle,
            &mut self.keys.table,
            &mut self.paused.queues,
            &mut self.recents,
            &mut self.schedules.table,
            &mut self.schedules.states,
            &mut self.schedules.fires,
            &mut self.withdrawals.counters,
            &mut self.uniques.periods,
            &mut self.blocked.signals,
            &mut self.limited.table,
            &mut self.limited.starts,
            &mut self.batches.table,
            &mut self.turns,
            &mut self.workers.table,
            &mut self.workers.handlers,
            &mut self.outbox.messages,
            &mut self.outbox.watched,
            &mut self.outbox.events,
            &mut self.locks,
            &mut self.results.table,
            &mut self.limited.sweeps,
            &mut self.rotations.table,
            &mut self.rewinds.table,
            &mut self.rewinds.jumps,
            &mut self.schedules.runs,
            &mut self.imports,
            &mut self.tasks,
            &mut self.workers.task_queues,
            &mut self.ledger.shares,
            &mut self.ledger.charges,
        ]
    }

    /// Deletes finished jobs, including those that are only in the state database. They remain in the counts and in the
    /// state hash, and repeated calls still get the same replies.
    pub fn delete_finished(&mut self, which: FinishedJobs, at: At) {
        self.statistics.dismiss_all(&which);
        // Cap the bounds, so that jobs that finish from now on are kept however late storage applies the deletion.
        let before_ms = which.before_ms.min(at.now);
        self.deleted.push(FinishedJobs { before_ms, through_seq: self.finish_seq, ..which });
        self.record_deletion(at);
    }

    /// Records that finished jobs were deleted on request. This invalidates any record that the leader read earlier.
    pub(crate) fn record_deletion(&mut self, at: At) {
        let counters = self.withdrawals.counters();
        self.withdrawals.set_counters(FinishedCounters { deleted_at: at.index, ..counters });
    }

    /// Records that storage must write a job.
    pub(crate) fn mark_changed(&mut self, job: &Job) {
        if !self.changed.insert(job.id) {
            return;
        }
        // Estimate the bytes to write. A payload that has its own row is not rewritten with the job.
        let has_own_row = job.payload_bytes() >= PAYLOAD_ROW_BYTES_MIN;
        let payload_bytes = if has_own_row { 0 } else { job.payload_bytes() };
        self.changed_bytes += (job.head_bytes() + payload_bytes) as u64;
    }

    /// Takes the changes since the last call, and adds the changed jobs to the digest sums. Deferring the digest to
    /// this point means that a job is hashed once per write, however often it changed.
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
        let deleted = self.deleted.clone();
        let withdrawn = self.withdrawals.take();
        let blocks = self.live.take_blocks(self.next_id);
        let expiries = std::mem::take(&mut self.expiries);
        let results = self.results.take_added();
        JobRecords {
            jobs,
            digests,
            blocks,
            format: self.format,
            skipped: self.skipped,
            deleted,
            expiries,
            withdrawn,
            results,
            inputs: self.failed_inputs.take(),
        }
    }

    /// Called once storage has written these changes.
    pub(crate) fn persisted(&mut self, records: &JobRecords) {
        self.backpressure.written();
        self.drop_finished(&records.jobs);
        self.deleted.retain(|which| !records.deleted.contains(which));
        self.withdrawals.persisted(&records.withdrawn);
        self.failed_inputs.persisted(&records.inputs);
    }

    /// Makes written jobs cold, newest first, while warm jobs use more than `warm_bytes`. For jobs that are not
    /// available the limit is half of that, which reserves room for the jobs that workers will need first. The results
    /// of parents get another half.
    pub(crate) fn cool(&mut self, written: &JobRecords, warm_bytes: u64) {
        self.results.cool(&written.results, warm_bytes / 2);
        for job in written.jobs.iter().rev().filter(|job| !job.state.is_final() && job.lease.is_none()) {
            let limit = if job.state == JobState::Available { warm_bytes } else { warm_bytes / 2 };
            if self.live.warm_bytes() > limit {
                self.live.cool(job);
            }
        }
    }

    /// Returns the sets of finished jobs that were deleted but may still be in the state database.
    pub fn deleted(&self) -> &[FinishedJobs] {
        &self.deleted
    }

    /// Evicts finished jobs that have been written. A job that was retried and has finished again since is kept.
    fn drop_finished(&mut self, written: &[Arc<Job>]) {
        for job in written.iter().filter(|job| job.state.is_final()) {
            if self.finished.get(&job.id).is_some_and(|held| held.end.finish_seq == job.end.finish_seq) {
                self.finished.remove(&job.id);
            }
        }
        // Drop the evicted jobs from the index of jobs that a parent has cancelled.
        let gone = self.blocked.cancelled.iter().filter(|(_, job)| self.finished.get(job).is_none());
        for entry in Vec::from_iter(gone.cloned()) {
            self.blocked.cancelled.remove(&entry);
        }
    }

    /// See [`raftdeck_state_machine::Service::state_hash`].
    pub(crate) fn hash(&self, now: LogTime, sessions_digest: u64) -> u64 {
        let changed = self.changed.iter().filter_map(|id| self.job(*id)).map(|job| job.digest());
        let jobs_digest = changed.fold(self.live.digest().wrapping_add(self.finished_digest), u64::wrapping_add);
        // Sum the digests of the small tables. An empty table adds 0, so introducing one does not change the hash.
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
            self.rewinds.table.digest(),
            self.rewinds.jumps.digest(),
            self.imports.digest(),
            self.tasks.digest(),
            self.workers.task_queues.digest(),
            self.ledger.shares.digest(),
            self.ledger.charges.digest(),
        ];
        let tables_digest = tables.into_iter().fold(sessions_digest, u64::wrapping_add);
        digest(&(jobs_digest, tables_digest, self.next_id, now, self.finish_seq))
    }

    /// Finishes a restore after the tables have been loaded, by adding the live jobs. All but the first few are cold.
    ///
    /// # Errors
    /// The tables do not match each other or the jobs.
    pub fn complete(&mut self, meta: &Meta, live: impl Iterator<Item = Stored>) -> Result<(), RestoreError> {
        self.restore_meta(meta)?;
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
            if !self.was_submitted(job.id) {
                return Err(RestoreError::BeyondNext { job: job.id, last: self.next_id.0.saturating_sub(1) });
            }
            let digest = found.add(&job);
            self.index(&job, Affected::All);
            self.setbacks.insert(&job, None);
            if self.live.warm_bytes() < RESTORED_WARM_BYTES {
                self.live.insert(Arc::new(job), digest);
            } else {
                self.live.insert_cold(job, digest);
            }
        }
        self.refresh_all();
        self.check_counts(&found.counts)
    }

    /// Adds a block of cold jobs to the indexes and counts, using only the block's summary.
    fn load_block(&mut self, block: Block, found: &mut LiveSummary) {
        for (position, kind) in block.summary.kinds.iter().enumerate() {
            let jobs = block.jobs(kind);
            if let Some(owner) = block.summary.owners.get(&position) {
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

    /// Checks the stored state like a restore, but without loading the live jobs. Afterwards the service has the
    /// database's state hash, but cannot be used for anything else.
    ///
    /// # Errors
    /// The tables do not match each other or the jobs.
    pub fn check_stored(&mut self, meta: &Meta, live: &LiveSummary) -> Result<(), RestoreError> {
        self.restore_meta(meta)?;
        self.live.set_digest(live.digest);
        self.check_counts(&live.counts)
    }

    /// Restores the counters from `meta`, and rebuilds the indexes that depend on them.
    fn restore_meta(&mut self, meta: &Meta) -> Result<(), RestoreError> {
        self.next_id = meta.next_id;
        self.finish_seq = meta.finish_seq;
        self.finished_digest = meta.finished_digest;
        self.counts.restore(meta.now);
        Ok(self.recents.restore(meta.finish_seq, self.bounds.recent_max)?)
    }

    /// Checks that the stored counts match the live jobs that we found, and the total number of finished jobs.
    fn check_counts(&self, found: &BTreeMap<Name, QueueCounts>) -> Result<(), RestoreError> {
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
        // A requeued job used up a sequence number, but is no longer counted as finished.
        let counted = self.counts.total.finished() + self.withdrawals.counters().requeued;
        if counted != self.finish_seq {
            return Err(RestoreError::Finished { counted, finished: self.finish_seq });
        }
        Ok(())
    }
}
