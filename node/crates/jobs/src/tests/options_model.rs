//! The part of the reference model that covers unique jobs and dependencies.

use std::collections::BTreeMap;

use super::{
    model::{Model, ModelJob},
    *,
};

#[derive(Clone, Default)]
pub(crate) struct Options {
    /// Unique keys that are held for a fixed period. The last entry for a key wins.
    periods: Vec<(Name, Name, u64, Submitted)>,
    /// Pending signals, each with the parent's final state and the id bound of the jobs that it applies to.
    pub(crate) signals: BTreeMap<String, (Option<JobState>, JobId)>,
    /// The number of jobs that existed before the current submit.
    pub(super) known_jobs: usize,
}

fn unique(options: &[JobOption]) -> Option<&Unique> {
    options.iter().find_map(|option| if let JobOption::Unique(unique) = option { Some(unique) } else { None })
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

impl ModelJob {
    fn waits_for_start(&self) -> bool {
        self.attempt == 0
            && matches!(self.state, JobState::Scheduled | JobState::Available | JobState::Blocked | JobState::Suspended)
    }

    fn has_key(&self, queue: &Name, key: &Name) -> bool {
        let has = unique(&self.options).filter(|unique| unique.key == key && self.new.queue == queue);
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
        let periods = self.options.periods.iter().rev();
        let period = periods.into_iter().find(|(queue, key, ..)| (queue, key) == (&new.queue, &unique.key));
        let period = period.filter(|(_, _, until_ms, _)| *until_ms > now_ms).map(|(.., first)| *first);
        let held = self.jobs.iter().find(|row| row.has_key(&new.queue, &unique.key)).map(|row| row.id);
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
        if replaces {
            let run_at_ms = new.run_at_ms.unwrap_or(0).max(now_ms) + new.delay_ms;
            row.new = NewJob { queue: row.new.queue.clone(), ..new.clone() };
            if unique.if_exists == IfExists::Debounce {
                row.run_at_ms = run_at_ms;
                let state = if run_at_ms > now_ms { JobState::Scheduled } else { JobState::Available };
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
                        row.options.push(JobOption::Expires { after_ms: now_ms + after_ms - row.submitted_at_ms });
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

    /// Returns a new job's options, without the parents that have already finished.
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
                    if forbids(option, state) {
                        return Err(SubmitRefusal::ParentFailed { job, state });
                    }
                }
                if state.is_final() {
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

    pub(super) fn keep_unique(&mut self, queue: &Name, options: &[JobOption], first: Submitted) {
        if let Some(Unique { key, until: Until::Time { period_ms }, .. }) = unique(options) {
            self.options.periods.push((queue.clone(), key.clone(), self.now_ms + period_ms, first));
        }
    }

    pub(super) fn signal_event(&mut self, event: &Name) -> u64 {
        let what = format!("event {event}");
        let waiting = self.jobs.iter().filter(|row| row.waits_for(&what)).count() as u64;
        self.signal(what, None);
        waiting
    }

    pub(super) fn job_finished(&mut self, job: JobId, state: JobState) {
        self.signal(format!("job {job}"), Some(state));
        let row = self.row(job).expect("it has finished").clone();
        for option in &row.options {
            if let JobOption::Batch(batch) = option {
                self.signal_batch(&row.new.queue, batch);
            }
        }
    }

    fn states_of(&self, queue: &Name, batch: &Name) -> Vec<JobState> {
        let belongs =
            |row: &&ModelJob| row.new.queue == queue && row.options.contains(&JobOption::Batch(batch.clone()));
        self.jobs.iter().filter(belongs).map(|row| row.state).collect()
    }

    pub(super) fn signal_batch(&mut self, queue: &Name, batch: &Name) {
        let states = self.states_of(queue, batch);
        if states.iter().all(|state| state.is_final()) {
            let failed = states.into_iter().find(|state| *state != JobState::Completed);
            self.signal(format!("batch {batch} of queue {queue}"), failed.or(Some(JobState::Completed)));
        }
    }

    fn signal(&mut self, what: String, state: Option<JobState>) {
        if self.jobs.iter().any(|row| row.waits_for(&what)) {
            let before = JobId(self.jobs.len() as u64 + 1);
            self.options.signals.insert(what, (state, before));
        }
    }

    pub(super) fn deliver_signals(&mut self, maximum: u32) -> u32 {
        let (mut moved, now_ms) = (0, self.now_ms);
        while moved < maximum
            && let Some((what, (state, before))) = self.options.signals.first_key_value()
        {
            let (what, state, before) = (what.clone(), *state, *before);
            let Some(row) = self.jobs.iter_mut().find(|row| row.id < before && row.waits_for(&what)) else {
                self.options.signals.remove(&what);
                continue;
            };
            let id = row.id;
            let is_met = |option: &JobOption| condition(&row.new.queue, option).as_deref() == Some(&what);
            if state.is_some_and(|state| row.options.iter().any(|option| is_met(option) && forbids(option, state))) {
                row.state = JobState::Cancelled;
            } else {
                row.options.retain(|option| !is_met(option));
                if !row.options.iter().any(JobOption::is_condition) {
                    row.run_at_ms = row.run_at_ms.max(now_ms);
                    row.state = if row.run_at_ms > now_ms { JobState::Scheduled } else { JobState::Available };
                }
            }
            self.state_changed(id);
            moved += 1;
        }
        moved
    }
}
