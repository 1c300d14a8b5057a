//! The state of the job service: the jobs and their indexes. Live jobs are only modified through [`Jobs::change`],
//! which keeps the indexes consistent.
//!
//! Most other files in this directory implement one feature, such as uniqueness or fairness. Each defines the feature's
//! table, which [`Jobs`] holds, and the methods that maintain it.

pub(crate) mod activity;
pub(crate) mod backlog;
mod backpressure;
pub(crate) mod batch_runs;
pub(crate) mod batches;
pub(crate) mod block;
pub(crate) mod dependencies;
mod dismissals;
pub(crate) mod excerpt;
pub(crate) mod failed_inputs;
mod fairness;
pub(crate) mod firing;
pub(crate) mod idempotency;
mod idempotency_table;
pub(crate) mod imports;
pub(crate) mod lease;
pub(crate) mod ledger;
pub(crate) mod limit_reached;
mod limit_sweep;
mod live;
pub(crate) mod losses;
mod memory;
pub(crate) mod outbox;
mod page;
pub(crate) mod queue_limits;
pub(crate) mod results;
pub(crate) mod shares;
pub(crate) mod statistics;
mod table_shares;
pub(crate) mod tasks;
pub(crate) mod time_rewinds;
pub(crate) mod unique;
pub(crate) mod withdrawn;
pub(crate) mod workers;

use std::{collections::BTreeSet, sync::Arc};

use raftdeck_state_machine::{At, Feature, LogFormat, Map, Skipped, Tracked};
use raftdeck_types::{JobId, JobState, LeaseToken, LogTime, Name};

use self::{
    backpressure::Backpressure,
    batches::Batches,
    dependencies::{Affected, Blocked},
    failed_inputs::FailedInputs,
    fairness::TurnTable,
    idempotency::IdempotencyKeys,
    ledger::Ledger,
    live::{Live, newest_first},
    outbox::Outbox,
    queue_limits::{Limited, QueueLimits},
    results::Results,
    statistics::Statistics,
    time_rewinds::Rewinds,
    unique::Uniques,
    withdrawn::Withdrawals,
    workers::Workers,
};
use crate::{
    Expiry,
    index::{
        counts::{Counts, QueueCounts},
        due::Due,
        fences::LockTable,
        ordering::{Line, Lines},
        paused::Paused,
        ready::Ready,
        recent::{Recent, Recents},
        rotations::Rotations,
        setbacks::Setbacks,
    },
    job::{FinishedJobs, Job, options::JobOption},
    limits::Bounds,
    schedule::{self, Fire, Schedule, ScheduleState, Schedules},
};

/// The state of the job service. Changes are collected until storage takes them.
#[derive(Clone, Debug)]
pub struct Jobs {
    pub(crate) bounds: Bounds,
    pub(crate) next_id: JobId,
    /// The number of jobs that have finished so far.
    pub(crate) finish_seq: u64,
    /// Converts between log time and steady time. Leases, timeouts, registrations and idempotency keys use steady time.
    pub(crate) skipped: Skipped,
    pub(crate) format: LogFormat,
    pub(crate) token_offset: u64,
    /// See [`raftdeck_state_machine::Service::changed_bytes`]. It differs between replicas.
    pub(crate) changed_bytes: u64,

    pub(crate) live: Live,
    /// Finished jobs that the state database may not have yet.
    pub(crate) finished: Map<JobId, Arc<Job>>,
    /// The sum of the digests of all finished jobs, including evicted jobs but excluding those in `changed`.
    pub(crate) finished_digest: u64,

    pub(crate) ready: Ready,
    pub(crate) due: Due,
    pub(crate) counts: Counts,
    pub(crate) keys: IdempotencyKeys,
    pub(crate) paused: Paused,
    pub(crate) recents: Recents,
    pub(crate) schedules: Schedules,
    /// The running and retryable jobs, so that listings can find them among millions of waiting jobs.
    begun: BTreeSet<JobId>,
    pub(crate) setbacks: Setbacks,
    pub(crate) withdrawals: Withdrawals,
    pub(crate) statistics: Statistics,
    pub(crate) uniques: Uniques,
    pub(crate) blocked: Blocked,
    pub(crate) results: Results,
    pub(crate) failed_inputs: FailedInputs,
    pub(crate) lines: Lines,
    pub(crate) limited: Limited,
    pub(crate) batches: Batches,
    pub(crate) turns: Tracked<TurnTable>,
    pub(crate) workers: Workers,
    pub(crate) outbox: Outbox,
    pub(crate) locks: Tracked<LockTable>,
    pub(crate) rotations: Rotations,
    pub(crate) rewinds: Rewinds,
    pub(crate) imports: Tracked<imports::ImportTable>,
    pub(crate) tasks: Tracked<tasks::TaskTable>,
    pub(crate) ledger: Ledger,
    pub(crate) backpressure: Backpressure,
    /// Jobs that changed since the last [`Jobs::take_changed`].
    pub(crate) changed: BTreeSet<JobId>,
    /// See [`Jobs::deleted`].
    pub(crate) deleted: Vec<FinishedJobs>,
    /// The retention deletions since the last [`Jobs::take_changed`].
    pub(crate) expiries: Vec<Expiry>,
}

impl Default for Jobs {
    fn default() -> Self {
        Self::with_bounds(Bounds::STANDARD)
    }
}

impl Jobs {
    pub(crate) fn with_bounds(bounds: Bounds) -> Self {
        Self {
            bounds,
            next_id: JobId(1),
            finish_seq: 0,
            skipped: Skipped::default(),
            format: LogFormat::default(),
            token_offset: 0,
            changed_bytes: 0,
            live: Live::default(),
            finished: Map::default(),
            finished_digest: 0,
            ready: Ready::default(),
            due: Due::default(),
            counts: Counts::default(),
            keys: IdempotencyKeys::default(),
            paused: Paused::default(),
            recents: Recents::default(),
            schedules: Schedules::default(),
            begun: BTreeSet::new(),
            setbacks: Setbacks::default(),
            withdrawals: Withdrawals::default(),
            statistics: Statistics::default(),
            uniques: Uniques::default(),
            blocked: Blocked::default(),
            results: Results::default(),
            failed_inputs: FailedInputs::default(),
            lines: Lines::default(),
            limited: Limited::default(),
            batches: Batches::default(),
            turns: Tracked::default(),
            workers: Workers::default(),
            outbox: Outbox::default(),
            locks: Tracked::default(),
            rotations: Rotations::default(),
            rewinds: Rewinds::default(),
            imports: Tracked::default(),
            tasks: Tracked::default(),
            ledger: Ledger::default(),
            backpressure: Backpressure::default(),
            changed: BTreeSet::new(),
            deleted: Vec::new(),
            expiries: Vec::new(),
        }
    }

    /// Edits a live job. The job is removed from all indexes before the edit, and added back afterwards.
    pub(crate) fn change(&mut self, id: JobId, at: At, edit: impl FnOnce(&mut Job)) -> Arc<Job> {
        self.change_affecting(id, Affected::All, at, edit)
    }

    /// Like [`Jobs::change`], but leaves the job's other dependencies in their indexes.
    fn change_affecting(&mut self, id: JobId, affected: Affected<'_>, at: At, edit: impl FnOnce(&mut Job)) -> Arc<Job> {
        let mut job = self.take(id);
        self.unindex_dependencies(&job, affected);
        // `setbacks` tracks since when a job has been failing or snoozing. That time only changes once an attempt ends.
        let while_running_ms = self.setbacks.find(id);
        let due_since_ms = self.setbacks.due_since_ms(&job, &self.limited, at.now);
        self.setbacks.remove(&job);
        let attempt = job
            .lease
            .as_ref()
            .map(|lease| activity::WorkerEvent { worker: lease.worker.clone(), at_ms: lease.claimed_at_ms });
        let parents = Vec::from_iter(affected.options(&job).filter_map(JobOption::parent));
        let record = Arc::make_mut(&mut job);
        record.restore_times(self.skipped_for_moves());
        record.follow_reversals(self.rewinds.reversals());
        edit(record);
        record.forget_ended_wait();
        if self.format.has(Feature::NotesOnDisk) {
            record.make_long_notes_evictable();
        }
        self.setbacks.insert(&job, if job.lease.is_some() { while_running_ms } else { Some(due_since_ms) });
        self.statistics.changed(&job, attempt.as_ref(), &self.limited, at);
        let job = self.put_affecting(job, affected, at);
        self.release_if_cancelled(&job);
        parents.into_iter().for_each(|parent| self.release_result(parent));
        job
    }

    /// If a new job is the retry of a running job, carries over the time since which that job has been due.
    pub(crate) fn link_retry(&mut self, job: &Job, at: At) {
        let Some(id) = job.options.retry_of() else { return };
        let earlier = self.running(id).filter(|earlier| earlier.flow() == job.flow());
        let due_since_ms = earlier.map(|earlier| self.setbacks.due_since_ms(earlier, &self.limited, at.now));
        if due_since_ms.is_some() {
            self.statistics.overall.continued.insert(id);
        }
        self.setbacks.insert(job, due_since_ms);
    }

    /// Takes a live job out of all indexes, except those of its dependencies.
    fn take(&mut self, id: JobId) -> Arc<Job> {
        let Some(job) = self.live.remove(id) else { panic!("job {id} must be live to change") };
        self.counts.remove(&job);
        self.due.remove(&job);
        self.ledger.count_job(&job, -1);
        if has_begun(job.state) {
            self.begun.remove(&id);
            self.workers.count(&job, -1);
        }
        if job.options.is_plain() {
            if job.state == JobState::Available {
                self.ready.remove(&job);
            }
        } else {
            self.remove_with_options(&job);
        }
        job
    }

    /// Adds a new or changed job to the indexes that its state belongs to.
    pub(crate) fn put(&mut self, job: Arc<Job>, at: At) -> Arc<Job> {
        self.put_affecting(job, Affected::All, at)
    }

    fn put_affecting(&mut self, mut job: Arc<Job>, affected: Affected<'_>, at: At) -> Arc<Job> {
        debug_assert!(!self.live.contains_key(&job.id), "job {} would be live twice", job.id);
        debug_assert!(job.end.finish_seq.is_none(), "the finished job {} has changed", job.id);
        debug_assert_eq!(job.lease.is_some(), job.state == JobState::Running, "the lease of job {}", job.id);
        self.counts.add(&job);
        self.mark_changed(&job);
        self.update_turn(&mut job);
        if job.state.is_final() {
            // The job has finished. Assign its sequence number, and notify everything that waits for it.
            self.finish_seq += 1;
            let record = Arc::make_mut(&mut job);
            record.end.finish_seq = Some(self.finish_seq);
            record.end.finished_at_ms = Some(at.now);
            if record.state != JobState::Completed {
                self.keep_inputs(record);
            }
            if let Some(recent) = Recent::of(&job) {
                self.recents.push(recent, self.bounds.recent_max);
            }
            self.finished.insert(job.id, job.clone());
            self.blocked.finished(&job, self.next_id);
            let state = job.state_for_dependents();
            let mut is_watched = self.outbox.finished(job.id, state);
            if state == JobState::Completed {
                is_watched |= self.answer_former_watchers(&job);
            }
            if let Some(result) = job.result()
                && state == JobState::Completed
                && (is_watched || self.children(job.id).next().is_some())
            {
                self.keep_result(job.id, result);
            }
            self.leave_batch(&job);
            self.counts.job_finished(&job.queue, at.now, &self.bounds);
        } else {
            self.index(&job, affected);
            self.live.insert(job.clone(), 0);
        }
        if !job.options.is_plain() || !self.limited.table.is_empty() || !self.paused.queues.is_empty() {
            self.refresh(&job);
        }
        job
    }

    /// Adds a live job to every index that it belongs to.
    pub(crate) fn index(&mut self, job: &Job, affected: Affected<'_>) {
        self.index_dependencies(job, affected);
        self.due.insert(job);
        self.ledger.count_job(job, 1);
        if has_begun(job.state) {
            self.begun.insert(job.id);
            self.workers.count(job, 1);
        }
        if !job.options.is_plain() {
            self.add_with_options(job);
        } else if job.state == JobState::Available {
            self.ready.insert(job);
        }
    }

    fn add_with_options(&mut self, job: &Job) {
        self.uniques.insert(job);
        let is_claimable = match job.line() {
            Some(line) => self.lines.insert(line, job),
            None => job.state == JobState::Available,
        };
        if is_claimable {
            self.ready.insert(job);
        }
    }

    fn remove_with_options(&mut self, job: &Job) {
        self.uniques.remove(job);
        let was_claimable = match job.line() {
            Some(line) => self.lines.remove(&line, job),
            None => job.state == JobState::Available,
        };
        if was_claimable {
            self.ready.remove(job);
        }
    }

    /// Recomputes which jobs can start in a job's queue and *line* (the jobs with its ordering key), after the job has
    /// changed.
    pub(crate) fn refresh(&mut self, job: &Job) {
        if let Some(line) = job.line() {
            self.refresh_line(&job.queue, &line);
        }
        self.refresh_queue(&job.queue);
    }

    /// Returns whether jobs can currently be claimed from a queue.
    pub(crate) fn is_open(&self, queue: &str) -> bool {
        !self.paused.has(queue) && !self.limited.is_full(queue)
    }

    /// Returns how many jobs can start now. These are the available jobs, except those held back by a pause, an
    /// ordering key or a queue limit.
    pub fn claimable_count(&self) -> u64 {
        let total = self.counts.total.get(JobState::Available);
        total - self.lines.hidden_total - self.paused.held_total - self.limited.withheld_total
    }

    /// Returns a job if it is in memory, i.e. live or finished but not yet evicted. Its payload may be absent.
    pub fn job(&self, id: JobId) -> Option<Arc<Job>> {
        self.live.get(&id).or_else(|| self.finished.get(&id).cloned())
    }

    /// Returns all live jobs in id order. Only meant for tests, since there may be millions.
    pub fn live(&self) -> impl Iterator<Item = Arc<Job>> + use<> {
        Vec::from_iter(self.live.before(JobId(u64::MAX))).into_iter().rev()
    }

    /// Returns the in-memory jobs below `id` that may be in one of `states` (any state if empty), newest first.
    pub fn in_memory_before(&self, id: JobId, states: &[JobState]) -> impl Iterator<Item = Arc<Job>> {
        let wants = |is: fn(JobState) -> bool| states.is_empty() || states.iter().any(|state| is(*state));
        let all = wants(|state| !state.is_final() && !has_begun(state)).then(|| self.live.before(id));
        let begun = (all.is_none() && wants(has_begun)).then(|| self.begun.range(..id).rev());
        let begun = begun.into_iter().flatten().map(|id| self.live.expect(*id));
        newest_first(
            all.into_iter().flatten().chain(begun),
            self.finished.range(..id).rev().map(|(_, job)| Arc::clone(job)),
        )
    }

    pub fn is_live(&self, id: JobId) -> bool {
        self.live.contains_key(&id)
    }

    /// Returns the id that the next job gets.
    pub fn next_id(&self) -> JobId {
        self.next_id
    }

    pub fn live_count(&self) -> usize {
        self.live.len()
    }

    /// Returns the queues that have jobs or recently had some, in name order. There may be millions, so callers should
    /// only visit a few between two log entries and resume with [`Jobs::queues_after`].
    pub fn queues(&self) -> impl Iterator<Item = (&str, &QueueCounts)> {
        self.queues_after("")
    }

    /// Like [`Jobs::queues`], but starts after the given name.
    pub fn queues_after(&self, name: &str) -> impl Iterator<Item = (&str, &QueueCounts)> {
        self.counts.after(name)
    }

    /// Returns the number of [`Jobs::queues`].
    pub fn queue_count(&self) -> usize {
        self.counts.known()
    }

    pub fn queue_counts(&self, queue: &str) -> QueueCounts {
        self.counts.queues.get(queue).copied().unwrap_or_default()
    }

    /// Returns the job counts of all queues by state. The counts of finished states are cumulative.
    pub fn total_counts(&self) -> QueueCounts {
        self.counts.total
    }

    pub fn is_paused(&self, queue: &str) -> bool {
        self.paused.has(queue)
    }

    /// Returns the paused queues in name order. Some may never have had a job.
    pub fn paused_queues(&self) -> impl Iterator<Item = &str> {
        self.paused.queues.iter().map(|(queue, ())| queue.as_str())
    }

    pub fn schedule(&self, name: &str) -> Option<(&Schedule, &ScheduleState)> {
        self.schedules.get(name).zip(self.schedules.states.get(name))
    }

    /// Returns the schedules after the given name, in name order.
    pub fn schedules_after(&self, name: &str) -> impl Iterator<Item = (&str, &Schedule, &ScheduleState)> {
        let all = self.schedules.table.after(name).zip(self.schedules.states.after(name));
        all.map(|((name, schedule), (_, state))| (name.as_str(), &schedule.0, state))
    }

    /// Returns a schedule's upcoming times, or nothing while it is paused.
    pub fn upcoming_ms<'a>(&'a self, name: &'a Name) -> impl Iterator<Item = LogTime> {
        let next_ms = self.schedules.states.get(name).and_then(|state| state.next_ms);
        std::iter::successors(next_ms, |time_ms| self.schedules.next_after(name, *time_ms))
    }

    /// Returns a schedule's history, oldest first.
    pub fn schedule_history(&self, name: &str) -> impl Iterator<Item = (LogTime, Fire)> {
        self.schedules.history_of(name).map(|(key, fire)| (schedule::time_of(key), *fire))
    }

    /// Returns a queue's limits, or the default if it has none.
    pub fn queue_limits(&self, queue: &str) -> QueueLimits {
        self.limited.get(queue).unwrap_or_default()
    }

    /// Returns the queues that have limits, in name order.
    pub fn limited_queues(&self) -> impl Iterator<Item = (&str, QueueLimits)> {
        self.limited.table.iter().map(|(queue, stored)| (queue.as_str(), stored.limits()))
    }

    /// Returns the line of each ordering key with its queue and key, in name order. There may be millions.
    pub fn lines(&self) -> impl Iterator<Item = (&str, &str, &Line)> {
        self.lines.iter()
    }

    /// Returns the fencing token for a claim in the log entry at `index`.
    pub fn token_at(&self, index: u64) -> LeaseToken {
        LeaseToken(index.wrapping_add(self.token_offset))
    }

    /// Returns whether a job with this id was ever submitted.
    pub fn was_submitted(&self, id: JobId) -> bool {
        id >= JobId(1) && id < self.next_id
    }
}

/// Returns whether a job in this state is running or waiting for its next attempt.
fn has_begun(state: JobState) -> bool {
    matches!(state, JobState::Running | JobState::Retryable)
}
