//! The part of the reference model that covers unique jobs and dependencies.

use std::collections::{BTreeMap, BTreeSet};

use raftdeck_types::{LogTime, Millis};

use super::{
    model::{Model, ModelJob},
    *,
};
use crate::{Condition, FinishedParent};

/// How long after the end of a unique key's period a tick is due to drop it.
const DROP_DELAY_MS: u64 = 5_000;

#[derive(Clone, Default)]
pub(crate) struct Options {
    /// Unique keys that are held for a fixed period, by queue, handler and key, each with its end and its first reply.
    periods: BTreeMap<(Name, Name), (u64, Submitted)>,
    /// The results of completed jobs that a live child can still receive.
    pub(super) results: BTreeMap<JobId, Bytes>,
    /// Pending signals, each with the parent's final state and the id bound of the jobs that it applies to.
    pub(crate) signals: BTreeMap<String, (Option<JobState>, JobId)>,
    /// The number of jobs that existed before the current submit.
    pub(super) known_jobs: usize,
    /// The runs of batches whose failure a waiting job has learnt of, and that no new job has joined since.
    reported_runs: BTreeSet<(Name, Name)>,
}

impl Options {
    /// Returns the finished parents that a worker gets with this job.
    pub(super) fn parents_of(&self, child: &ModelJob, format: LogFormat) -> Vec<FinishedParent> {
        // The job of a schedule only waits for the previous run, which is none of its worker's business.
        if child.scheduled().is_some() {
            return Vec::new();
        }
        let parent = |option: &JobOption| {
            let JobOption::Parent { job, state, .. } = option else { return None };
            let has_failed = matches!(state, Some(JobState::Cancelled | JobState::Discarded));
            let is_given = !has_failed || !format.has(Feature::NoResultOfFailedParent);
            let result = self.results.get(job).filter(|_| is_given).cloned();
            let is_result_missing = *state == Some(JobState::Completed) && result.is_none();
            let is_optional = !child.needs_result_of(*job);
            Some(FinishedParent { id: *job, state: *state, result, is_result_missing, is_optional, absent: None })
        };
        child.options.iter().filter_map(parent).collect()
    }
}

fn unique(options: &[JobOption]) -> Option<&Unique> {
    options.iter().find_map(|option| if let JobOption::Unique(unique) = option { Some(unique) } else { None })
}

fn scope_of_key(job: &NewJob, format: LogFormat) -> Name {
    if format.has(Feature::KeysOfHandlers) {
        format!("{}\n{}", job.queue, job.handler).into()
    } else {
        job.queue.clone()
    }
}

/// Describes what an option waits for.
fn condition(queue: &str, option: &JobOption) -> Option<String> {
    match option {
        JobOption::AfterBatch { batch, .. } => Some(format!("batch {batch} of queue {queue}")),
        JobOption::After { job, .. } => Some(format!("job {job}")),
        JobOption::Event(event) => Some(format!("event {event}")),
        _ => None,
    }
}

/// Returns whether this option forbids running after a parent that finished in the given state.
fn forbids(option: &JobOption, state: JobState) -> bool {
    let (JobOption::After { if_failed, .. } | JobOption::AfterBatch { if_failed, .. }) = option else { return false };
    *if_failed == if state == JobState::Completed { IfFailed::Only } else { IfFailed::Cancel }
}

/// Returns what a job keeps of a condition that is met. `state` is the parent's final state, if it is known.
fn record_of_met(option: &JobOption, state: Option<JobState>) -> Option<JobOption> {
    match option.clone() {
        JobOption::After { job, if_failed } => Some(JobOption::Parent { job, if_failed, state }),
        JobOption::AfterBatch { batch, if_failed } => Some(JobOption::BatchEnded { batch, if_failed }),
        _ => None,
    }
}

/// Returns what a job records when the outcome of this condition cancels it.
fn record_of_cancellation(queue: &str, option: &JobOption) -> JobOption {
    JobOption::CancelledBy(match option {
        JobOption::After { job, .. } => Condition::Finished(*job),
        JobOption::AfterBatch { batch, .. } => Condition::Batch(format!("{queue} {batch}").into()),
        _ => unreachable!("only jobs and batches have an outcome"),
    })
}

impl ModelJob {
    /// Returns the jobs that this job waits for or has waited for.
    pub(super) fn parents(&self) -> impl Iterator<Item = JobId> {
        self.options.iter().filter_map(|option| match option {
            JobOption::After { job, .. } | JobOption::Parent { job, .. } => Some(*job),
            _ => None,
        })
    }

    pub(super) fn needs_result_of(&self, parent: JobId) -> bool {
        let reads = |option: &JobOption| match option {
            JobOption::After { job, if_failed } | JobOption::Parent { job, if_failed, .. } => {
                *job == parent && *if_failed == IfFailed::Cancel
            }
            _ => false,
        };
        self.scheduled().is_none() && self.options.iter().any(reads)
    }

    /// Returns the state that the jobs which wait for this one see.
    fn outcome(&self) -> JobState {
        if self.has_outrun_cancel { JobState::Cancelled } else { self.state }
    }

    fn waits_for_start(&self) -> bool {
        self.attempt == 0
            && matches!(self.state, JobState::Scheduled | JobState::Available | JobState::Blocked | JobState::Suspended)
    }

    fn has_key(&self, scope: &Name, key: &Name, format: LogFormat) -> bool {
        let is_released = self.cancel_requested && format.has(Feature::KeysOfHandlers);
        let is_in_scope = scope_of_key(&self.new, format) == scope && !is_released;
        let has = unique(&self.options).filter(|unique| unique.key == key && is_in_scope);
        has.is_some_and(|unique| match unique.until {
            Until::Finished => !self.state.is_final(),
            Until::Started => self.waits_for_start(),
            Until::Time { .. } => false,
        })
    }

    fn waits_for(&self, what: &str) -> bool {
        self.state == JobState::Blocked
            && self.options.iter().any(|option| condition(&self.new.queue, option).as_deref() == Some(what))
    }
}

impl Model {
    /// Returns the job that holds the unique key, if any, and replaces its work if requested.
    pub(super) fn join_other(
        &mut self,
        index: u64,
        new: &NewJob,
        options: &[JobOption],
    ) -> Result<Option<Submitted>, SubmitRefusal> {
        let now_ms = self.now_ms;
        let Some(unique) = unique(options) else { return Ok(None) };
        let format = self.format;
        let scope = scope_of_key(new, format);
        let period = self.options.periods.get(&(scope.clone(), unique.key.clone()));
        let period = period.filter(|(until_ms, _)| *until_ms > now_ms).map(|(_, first)| *first);
        let held = self.jobs.iter().find(|row| row.has_key(&scope, &unique.key, format)).map(|row| row.id);
        let Some(job) = held.or_else(|| Some(period?.id)) else { return Ok(None) };
        let key = unique.key.clone();
        let replaces = matches!(unique.if_exists, IfExists::Replace | IfExists::Debounce);
        let row = self.row(job).expect("it has the key");
        let first_index = row.submit_index;
        if unique.if_exists == IfExists::Reject {
            return Err(SubmitRefusal::NotUnique { key, job });
        }
        if replaces && !row.waits_for_start() {
            return Err(SubmitRefusal::NotReplaceable { key, job });
        }
        if replaces && format.has(Feature::KeysOfHandlers) {
            let holder = crate::JobOptions::new(row.options.clone());
            if let Some(part) = crate::FixedPart::that_differs(&holder, row.state == JobState::Suspended, options) {
                return Err(SubmitRefusal::ReplacementDiffers { key, job, part });
            }
        }
        if replaces {
            let run_at_ms = new.run_at_ms.unwrap_or(LogTime::ZERO).max(LogTime(now_ms)) + new.delay_ms;
            row.new = NewJob { queue: row.new.queue.clone(), ..new.clone() };
            if unique.if_exists == IfExists::Debounce {
                row.run_at_ms = run_at_ms.0;
                let state = if run_at_ms > LogTime(now_ms) { JobState::Scheduled } else { JobState::Available };
                row.state =
                    if matches!(row.state, JobState::Blocked | JobState::Suspended) { row.state } else { state };
            }
            row.options.retain(|option| {
                !matches!(option, JobOption::Progress(_) | JobOption::Needs(_) | JobOption::Expires { .. })
            });
            for option in options {
                match option {
                    JobOption::Needs(_) => row.options.push(option.clone()),
                    JobOption::Expires { after_ms } => {
                        row.options
                            .push(JobOption::Expires { after_ms: Millis(now_ms + after_ms.0 - row.submitted_at_ms) });
                    }
                    _ => {}
                }
            }
            return Ok(Some(Submitted { id: job, state: self.state_changed(job), index, duplicate: true }));
        }
        match row.state.is_final() {
            true => Ok(period.map(|first| Submitted { duplicate: true, ..first })),
            false => Ok(Some(Submitted { id: job, state: row.state, index: first_index, duplicate: true })),
        }
    }

    /// Returns a new job's options. The job does not wait for parents that have already finished.
    pub(super) fn open_options(&self, queue: &Name, options: &[JobOption]) -> Result<Vec<JobOption>, SubmitRefusal> {
        let mut open = Vec::new();
        for option in options {
            if let JobOption::After { job, if_failed } = option {
                let job = *job;
                let mut known = self.jobs.iter().take(self.options.known_jobs);
                let parent = known.find(|row| row.id == job).ok_or(SubmitRefusal::UnknownParent { job })?;
                let state = parent.state;
                if state.is_final() && *if_failed != IfFailed::Run {
                    if self.forgotten(job) {
                        return Err(SubmitRefusal::ParentForgotten { job });
                    }
                    if forbids(option, state) && !self.format.has(Feature::CancelsReachDependents) {
                        return Err(SubmitRefusal::ParentFailed { job, state });
                    }
                }
                if state.is_final() && !forbids(option, state) {
                    if self.format.has(Feature::ParentResults) {
                        open.extend(record_of_met(option, Some(state).filter(|_| !self.forgotten(job))));
                    }
                    continue;
                }
            }
            if let JobOption::AfterBatch { batch, .. } = option
                && self.states_of(queue, batch).is_empty()
            {
                return Err(SubmitRefusal::UnknownBatch { queue: queue.clone(), batch: batch.clone() });
            }
            open.push(option.clone());
        }
        Ok(open)
    }

    /// Cancels a new job that still waits for a finished parent, and then returns its state.
    pub(super) fn meet_finished_parent(&mut self, job: JobId) -> Option<JobState> {
        let options = self.row(job)?.options.clone();
        let mut parents = options.iter().filter_map(JobOption::awaited_parent);
        let parent = parents.find_map(|id| self.jobs.iter().find(|row| row.id == id && row.state.is_final()))?;
        self.meet(job, &format!("job {}", parent.id), Some(parent.state));
        Some(JobState::Cancelled)
    }

    pub(super) fn keep_unique(&mut self, new: &NewJob, options: &[JobOption], first: Submitted) {
        if let Some(Unique { key, until: Until::Time { period_ms }, .. }) = unique(options) {
            self.options
                .periods
                .insert((scope_of_key(new, self.format), key.clone()), (self.now_ms + period_ms.0, first));
        }
    }

    /// Ends the period of a job's key, because the job is being cancelled.
    pub(super) fn release_period(&mut self, job: JobId) {
        if self.format.has(Feature::KeysOfHandlers) {
            self.options.periods.retain(|_, (_, first)| first.id != job);
        }
    }

    pub(super) fn drop_ended_periods(&mut self, maximum: u32) {
        let periods = self.options.periods.iter().map(|(key, (until_ms, _))| (*until_ms, key.clone()));
        let mut ended: Vec<_> = periods.filter(|(until_ms, _)| *until_ms <= self.now_ms).collect();
        ended.sort();
        for (_, key) in ended.iter().take(maximum as usize) {
            self.options.periods.remove(key);
        }
    }

    /// Returns when a tick is due to drop a period. In older formats, only submits drop them.
    pub(super) fn periods_due_ms(&self) -> Option<u64> {
        let due_ms = self.options.periods.values().map(|(until_ms, _)| until_ms + DROP_DELAY_MS).min();
        due_ms.filter(|_| self.format.has(Feature::FairSteps))
    }

    /// Keeps the result of a job that completes while a child waits for it.
    pub(super) fn keep_result(&mut self, job: JobId, result: &Bytes) {
        let is_awaited = self.jobs.iter().any(|row| row.waits_for(&format!("job {job}")));
        if is_awaited && self.format.has(Feature::ParentResults) {
            self.options.results.insert(job, result.clone());
        }
    }

    pub(super) fn drop_unused_results(&mut self) {
        let live = || self.jobs.iter().filter(|row| !row.state.is_final());
        self.options.results.retain(|job, _| live().flat_map(ModelJob::parents).any(|parent| parent == *job));
    }

    pub(super) fn signal_event(&mut self, event: &Name) -> u64 {
        let what = format!("event {event}");
        let waiting = self.jobs.iter().filter(|row| row.waits_for(&what)).count() as u64;
        self.signal(what, None);
        waiting
    }

    pub(super) fn job_finished(&mut self, job: JobId) {
        let row = self.row(job).expect("it has finished").clone();
        self.signal(format!("job {job}"), Some(row.outcome()));
        for option in &row.options {
            if let JobOption::Batch(batch) = option {
                self.signal_batch(&row.new.queue, batch);
            }
        }
    }

    fn states_of(&self, queue: &Name, batch: &Name) -> Vec<JobState> {
        let belongs =
            |row: &&ModelJob| row.new.queue == queue && row.options.contains(&JobOption::Batch(batch.clone()));
        self.jobs.iter().filter(belongs).map(ModelJob::outcome).collect()
    }

    pub(super) fn signal_batch(&mut self, queue: &Name, batch: &Name) {
        let states = self.states_of(queue, batch);
        if states.iter().all(|state| state.is_final()) {
            let failed = states.into_iter().find(|state| *state != JobState::Completed);
            let what = format!("batch {batch} of queue {queue}");
            if failed.is_some()
                && self.format.has(Feature::BatchRuns)
                && self.jobs.iter().any(|row| row.waits_for(&what))
            {
                self.options.reported_runs.insert((queue.clone(), batch.clone()));
            }
            self.signal(what, failed.or(Some(JobState::Completed)));
        }
    }

    /// Names the runs that a new job joins and waits for. The logs have only one batch in each queue.
    pub(super) fn choose_runs(&mut self, id: JobId, queue: &Name, options: &mut [JobOption]) {
        let of_queue = self.jobs.iter().filter(|row| row.new.queue == queue).flat_map(|row| &row.options);
        let mut runs = of_queue.filter_map(|option| if let JobOption::Batch(run) = option { Some(run) } else { None });
        let Some(newest) = runs.next_back().cloned() else { return };
        let states = self.states_of(queue, &newest);
        let has_failed =
            states.iter().all(|state| state.is_final()) && states.iter().any(|it| *it != JobState::Completed);
        for option in options {
            match option {
                JobOption::Batch(batch) => {
                    let was_reported = self.options.reported_runs.remove(&(queue.clone(), newest.clone()));
                    *batch = if was_reported && has_failed {
                        format!("{batch}#{:020}", id.0).into()
                    } else {
                        newest.clone()
                    };
                }
                JobOption::AfterBatch { batch, .. } => batch.clone_from(&newest),
                _ => {}
            }
        }
    }

    fn signal(&mut self, what: String, state: Option<JobState>) {
        if self.jobs.iter().any(|row| row.waits_for(&what)) {
            let before = JobId(self.jobs.len() as u64 + 1);
            self.options.signals.insert(what, (state, before));
        }
    }

    /// With fair steps, the signals take turns. Otherwise each signal reaches all its jobs before the next one begins.
    pub(super) fn deliver_signals(&mut self, maximum: u32) -> u32 {
        let mut moved = 0;
        let mut last = String::new();
        while moved < maximum {
            let signals = &self.options.signals;
            let next = signals.iter().find(|(what, _)| **what > last).or(signals.first_key_value());
            let Some((what, &(state, before))) = next else { break };
            let what = what.clone();
            let Some(job) = self.first_waiting(&what, before) else {
                self.options.signals.remove(&what);
                continue;
            };
            self.meet(job, &what, state);
            moved += 1;
            if self.format.has(Feature::FairSteps) {
                let is_replaced = self.options.signals[&what] != (state, before);
                if !is_replaced && self.first_waiting(&what, before).is_none() {
                    self.options.signals.remove(&what);
                }
                last = what;
            }
        }
        moved
    }

    fn first_waiting(&self, what: &str, before: JobId) -> Option<JobId> {
        self.jobs.iter().find(|row| row.id < before && row.waits_for(what)).map(|row| row.id)
    }

    /// Tells a blocked job that one of its conditions is met. `state` is the outcome of a job or a batch.
    fn meet(&mut self, job: JobId, what: &str, state: Option<JobState>) {
        let (now_ms, format) = (self.now_ms, self.format);
        let row = self.row(job).expect("it waits");
        let is_met = |option: &JobOption| condition(&row.new.queue, option).as_deref() == Some(what);
        let cancels = |option: &&JobOption| is_met(option) && state.is_some_and(|state| forbids(option, state));
        if let Some(cause) = row.options.iter().find(cancels) {
            row.state = JobState::Cancelled;
            if format.has(Feature::CancelCauses) {
                row.options.push(record_of_cancellation(&row.new.queue, cause));
            }
        } else {
            for option in std::mem::take(&mut row.options) {
                if !is_met(&option) {
                    row.options.push(option);
                } else if format.has(Feature::ParentResults) {
                    row.options.extend(record_of_met(&option, state));
                }
            }
            if !row.options.iter().any(JobOption::is_condition) {
                row.run_at_ms = row.run_at_ms.max(now_ms);
                row.state = if row.run_at_ms > now_ms { JobState::Scheduled } else { JobState::Available };
            }
        }
        self.state_changed(job);
    }
}
