//! Fires schedules, when their time has come or when a run is requested.
//!
//! If a run is more than 10 s late, the schedule's catch-up policy decides whether it still runs or is recorded as
//! missed. A manual run has no jitter or delay. Like any other run, it enters the history and obeys the overlap policy.
//!
//! After log time has gone back, a schedule passes over the times that have already run. See `schedule/runs.rs`.

use raftdeck_state_machine::{At, Feature};
use raftdeck_types::{JobId, JobState, LogTime, Millis, Name};
use xxhash_rust::xxh3::xxh3_64;

use super::{Jobs, ledger::ResourceKind};
use crate::{
    job::{
        new_job::NewJob,
        options::{IfFailed, JobOption, JobOptions},
    },
    limits::{LATE_MS_MAX, MANY_JOBS, SHORT_QUEUE_JOBS, SMALL_REWIND_MS},
    schedule::{CatchUp, Fire, Overlap, Schedules, fire_key, time_of},
};

/// The bytes charged for one history entry, excluding the schedule's name.
const FIRE_BYTES: usize = 100;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Trigger {
    Clock,
    /// The jobs of a backfill may overlap, regardless of the schedule's policy.
    Backfill,
    /// The job of a manual run has neither jitter nor a delay.
    Manual,
}

/// What a run is going to do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RunPlan {
    Submit,
    SubmitAfter(JobId),
    CancelAndSubmit(JobId),
    /// The new job replaces this job, and takes over its unique key.
    Supersede(JobId),
    /// The run is skipped, because this job has not finished.
    Overlapped(JobId),
    /// The run is skipped, because the group is full or the schedule's owner has used up their quota (share).
    Full,
}

impl Jobs {
    /// Fires the most overdue schedule, and adds its job (if any) to `submitted`. Returns false if no schedule is due.
    pub(crate) fn fire_due(&mut self, at: At, submitted: &mut Vec<JobId>) -> bool {
        let Some((due_ms, name)) = self.schedules.due.first().filter(|(due_ms, _)| *due_ms <= at.now).cloned() else {
            return false;
        };
        if let Some(until_ms) = self.schedules.has_run_until(&name, due_ms) {
            self.schedules.plan(&name, until_ms);
            return true;
        }
        let from_ms = self.schedules.runs_from_ms(&name, due_ms, at.now);
        let has_run = self.has_run_before_rewind(&name, due_ms, at.now);
        if due_ms < from_ms {
            if !has_run {
                self.record_fire(&name, due_ms, Fire::Missed, at);
            }
            self.schedules.plan(&name, from_ms - Millis(1));
        } else {
            if !has_run {
                submitted.extend(self.fire(&name, due_ms, Trigger::Clock, at));
            }
            if self.format.has(Feature::SettledSteps) {
                self.schedules.record_run(&name, due_ms);
            }
            self.schedules.plan(&name, due_ms);
        }
        true
    }

    /// Returns whether the history shows that a due time had its run before log time went back across it. This covers
    /// backfills, and the runs of a log before [`Feature::SettledSteps`].
    fn has_run_before_rewind(&self, name: &Name, due_ms: LogTime, now: LogTime) -> bool {
        let Some(rewind) = self.rewinds.last_across(due_ms) else { return false };
        let is_far_behind = rewind.by_ms >= SMALL_REWIND_MS && now < rewind.left_at_ms();
        match self.schedules.fire_at(name, due_ms) {
            Some(fire) => *fire != Fire::Missed && (!is_far_behind || self.format.has(Feature::SettledSteps)),
            None => !is_far_behind && self.may_have_left_history(name, due_ms),
        }
    }

    /// Returns whether a time is older than a schedule's history, and that history is at a limit.
    fn may_have_left_history(&self, name: &Name, time_ms: LogTime) -> bool {
        let is_older = self.schedules.history_of(name).next().is_some_and(|(key, _)| time_ms < time_of(key));
        // A full history loses two entries at a time.
        is_older && self.exceeds_history_limit(name, 2)
    }

    /// Returns whether a schedule's history would exceed a limit if it had `more` further entries.
    fn exceeds_history_limit(&self, name: &Name, more: u32) -> bool {
        let own = self.schedules.states.get(name).map_or(0, |state| state.fires) + more;
        let all = self.schedules.fires.len() + more as usize;
        let payer = self.ledger.payer(ResourceKind::Schedules, name);
        own > self.bounds.fires_kept
            || (all > self.bounds.fires_max && own > 1)
            || payer.is_some_and(|payer| self.ledger.has_long_histories(payer))
    }

    /// Returns the job that the next run will cancel, if any. After a schedule is redefined, the last job of the old
    /// definition may be stuck retrying or waiting for a worker. If that job would block the next run, we cancel it.
    ///
    /// We cannot simply run alongside that job, because its next attempt could overlap with ours, and because it holds
    /// on to its unique and ordering keys.
    pub fn superseded_job(&self, name: &str) -> Option<JobId> {
        let (schedule, state) = self.schedule(name).filter(|(_, state)| state.is_last_job_outdated)?;
        let last = self.live.get(&state.last_job?)?;
        let has_key = last.options.unique().is_some() || last.options.key().is_some();
        let blocks = schedule.overlap != Overlap::Allow || has_key;
        let runs_every_time = schedule.overlap == Overlap::Allow || schedule.catch_up == CatchUp::All;
        let is_stuck = match last.state {
            JobState::Retryable => true,
            // Either the job's backoff has just ended, or there may be no worker for the old queue or handler.
            JobState::Available => last.attempt > 0 || !runs_every_time,
            _ => false,
        };
        (blocks && is_stuck).then_some(last.id)
    }

    /// Decides what a run should do. Returns `None` if there is no such schedule.
    pub(crate) fn plan_run(&self, name: &Name, time_ms: LogTime, trigger: Trigger, at: At) -> Option<RunPlan> {
        let (schedule, state) = self.schedule(name)?;
        // A group with too many live jobs skips runs. With `LargeBacklog`, schedules whose own queue is short are
        // exempt, so that one queue's backlog does not stop them.
        let is_short = self.queue_counts(&schedule.job.queue).live() < SHORT_QUEUE_JOBS;
        let is_full = self.live.len() >= MANY_JOBS && !(self.format.has(Feature::LargeBacklog) && is_short);
        let owner = self.ledger.payer(ResourceKind::Schedules, name);
        let superseded = self.superseded_job(name).filter(|job| {
            trigger != Trigger::Backfill && self.check_run(schedule, RunPlan::Supersede(*job), at).is_ok()
        });
        // Cancelling the superseded job frees room in the owner's share for its successor.
        let frees_share = superseded.and_then(|id| self.live.get(&id)).is_some_and(|job| job.options.owner() == owner);
        let new_jobs = if frees_share { 0 } else { 1 };
        if is_full || owner.is_some_and(|owner| self.ledger.refusal(owner, new_jobs).is_some()) {
            return Some(RunPlan::Full);
        }
        if let Some(superseded) = superseded {
            return Some(RunPlan::Supersede(superseded));
        }
        let may_overlap = trigger == Trigger::Backfill || schedule.overlap == Overlap::Allow;
        let last = match state.last_job.and_then(|last| self.live.get(&last)) {
            Some(last) if !may_overlap => last,
            _ => return Some(RunPlan::Submit),
        };

        // While we catch up, runs queue behind each other instead of counting as overlaps.
        if self.format.has(Feature::ScheduleTimes) && schedule.catch_up == CatchUp::All {
            let is_late = time_ms + LATE_MS_MAX < at.now || time_ms <= last.submitted_at_ms;
            let last_was_late =
                last.options.scheduled().is_some_and(|(_, at_ms)| at_ms + LATE_MS_MAX < last.submitted_at_ms);
            let last_was_queued = last.options.parents().next().is_some();
            if is_late || last_was_late || last_was_queued {
                return Some(RunPlan::SubmitAfter(last.id));
            }
        }
        let skips = schedule.overlap == Overlap::Skip;
        Some(if skips { RunPlan::Overlapped(last.id) } else { RunPlan::CancelAndSubmit(last.id) })
    }

    /// Runs a schedule for one of its times, and records the outcome in the history. Returns the new job, if any.
    pub(crate) fn fire(&mut self, name: &Name, time_ms: LogTime, trigger: Trigger, at: At) -> Option<JobId> {
        let plan = self.plan_run(name, time_ms, trigger, at)?;
        let schedule = self.schedules.get(name)?;
        let mut options = schedule.extras.options.clone();
        let job = if trigger == Trigger::Manual {
            NewJob { delay_ms: Millis::ZERO, ..schedule.job.clone() }
        } else {
            let run_at_ms = time_ms + run_jitter_ms(name, time_ms, schedule.jitter_ms);
            NewJob { run_at_ms: Some(run_at_ms), ..schedule.job.clone() }
        };
        let owner = self.ledger.payer(ResourceKind::Schedules, name).cloned();
        // Submit on behalf of the schedule's owner. We restore the original caller below.
        let caller = std::mem::replace(&mut self.ledger.caller, owner);
        let fire = match plan {
            RunPlan::Full => Fire::Full,
            RunPlan::Overlapped(_) => Fire::Overlapped,
            RunPlan::Submit => self.submit_scheduled(name, time_ms, &job, options, at),
            RunPlan::SubmitAfter(last) => {
                // A suspended job waits for an operator instead of for the last job.
                if !options.contains(&JobOption::Suspended) {
                    options.push(JobOption::After { job: last, if_failed: IfFailed::Run });
                }
                self.submit_scheduled(name, time_ms, &job, options, at)
            }
            RunPlan::Supersede(last) => {
                // End the uniqueness period of the old job's key, so that the new job is not treated as a duplicate.
                self.end_period_of(&self.live.expect(last));
                self.change(last, at, |job| job.cancel(at));
                self.submit_scheduled(name, time_ms, &job, options, at)
            }
            RunPlan::CancelAndSubmit(last) => {
                self.change(last, at, |job| job.cancel(at));
                self.submit_scheduled(name, time_ms, &job, options, at)
            }
        };
        self.ledger.caller = caller;
        self.record_fire(name, time_ms, fire, at);
        let Fire::Submitted(id) = fire else { return None };
        let state = self.schedules.states.get_mut(name)?;
        state.last_job = Some(id);
        state.is_last_job_outdated = false;
        Some(id)
    }

    fn submit_scheduled(
        &mut self,
        name: &Name,
        time_ms: LogTime,
        job: &NewJob,
        mut options: Vec<JobOption>,
        at: At,
    ) -> Fire {
        if self.check_awaited_batches(&job.queue, &options, &mut Vec::new()).is_err() {
            return Fire::Refused;
        }
        let submitted = if self.format.has(Feature::ScheduleTimes) {
            options.push(JobOption::Scheduled { schedule: name.clone(), at_ms: time_ms });
            self.add_unless_duplicate(job, &options, None, at)
        } else {
            self.add(job, JobOptions::default(), at)
        };
        if submitted.duplicate {
            return Fire::Duplicate;
        }
        self.change(submitted.id, at, |job| job.note_origin(&format!("schedule {name}")));
        Fire::Submitted(submitted.id)
    }

    /// Adds an entry to a schedule's history, and drops the oldest entries if the history exceeds a limit.
    fn record_fire(&mut self, name: &Name, time_ms: LogTime, fire: Fire, at: At) {
        let Schedules { states, fires, .. } = &mut self.schedules;
        let Some(state) = states.get_mut(name) else { return };
        let key = fire_key(name, time_ms);
        state.fires += u32::from(fires.get(&key).is_none());
        fires.insert(key, fire);
        // Drop up to two entries, so that a table over its limit shrinks.
        let dropped_max = if self.exceeds_history_limit(name, 0) { 2 } else { 0 };
        let Some(state) = self.schedules.states.get_mut(name) else { return };
        let dropped = (state.fires - 1).min(dropped_max);
        state.fires -= dropped;
        let data_bytes = state.fires as usize * (FIRE_BYTES + name.len());
        let payer = self.ledger.payer(ResourceKind::Schedules, name).cloned();
        self.ledger.charge(payer.as_ref(), ResourceKind::ScheduleHistories, name, data_bytes);
        // Entries that a large correction has left in the future go first, or they would push out every new entry.
        let future_ms = at.now + SMALL_REWIND_MS;
        let in_future = self.schedules.history_after(name, future_ms);
        let oldest = self.schedules.history_of(name).take_while(|(key, _)| time_of(key) <= future_ms);
        let dropped: Vec<Name> = in_future.chain(oldest).take(dropped as usize).map(|(key, _)| key.clone()).collect();
        for key in &dropped {
            self.schedules.fires.remove(key);
        }
    }
}

impl Schedules {
    /// Returns the earliest scheduled time that the catch-up policy still allows to run. The caller skips the runs that
    /// were due before that time.
    fn runs_from_ms(&self, name: &Name, due_ms: LogTime, now: LogTime) -> LogTime {
        let on_time_ms = now - LATE_MS_MAX;
        let Some(schedule) = self.get(name) else { return due_ms };
        if due_ms >= on_time_ms {
            return due_ms;
        }
        let not_before_ms = (now - schedule.catch_up_ms).min(on_time_ms);
        match schedule.catch_up {
            CatchUp::None => on_time_ms,
            CatchUp::All => not_before_ms,
            CatchUp::Last => {
                let last_ms = self.last_before(name, due_ms, on_time_ms);
                let is_newest = self.next_after(name, last_ms).is_none_or(|next_ms| next_ms > now);
                if is_newest && last_ms >= not_before_ms { last_ms } else { on_time_ms }
            }
        }
    }

    /// Returns a schedule's last time before `before_ms`. `first_ms` must be one of its times. There may be millions of
    /// times in between, so we use a binary search.
    fn last_before(&self, name: &Name, first_ms: LogTime, before_ms: LogTime) -> LogTime {
        let mut last_s = first_ms.0 / 1000;
        let mut end_s = before_ms.0.div_ceil(1000);
        while last_s + 1 < end_s {
            let middle_s = last_s.midpoint(end_s);
            match self.next_after(name, LogTime(middle_s * 1000 - 1)).filter(|next_ms| next_ms.0 < end_s * 1000) {
                Some(next_ms) => last_s = next_ms.0 / 1000,
                None => end_s = middle_s,
            }
        }
        LogTime(last_s * 1000)
    }
}

/// Returns the jitter for one run. It is a hash of the schedule's name and time, so every replica gets the same value.
fn run_jitter_ms(name: &str, time_ms: LogTime, jitter_ms: Millis) -> Millis {
    Millis(xxh3_64(fire_key(name, time_ms).as_bytes()) % jitter_ms.0.saturating_add(1))
}
