//! The part of the reference model that covers schedules. Every schedule here has a fixed interval in seconds, so we
//! can compute its times with a division.

use std::collections::BTreeMap;

use raftdeck_types::LogTime;

use super::{
    model::{Model, ModelJob},
    *,
};

pub(crate) struct Planned {
    pub(crate) name: Name,
    schedule: Schedule,
    paused: Option<String>,
    pub(crate) next_ms: Option<u64>,
    last_job: Option<JobId>,
    /// Whether the schedule was replaced after it had submitted its last job.
    is_last_job_outdated: bool,
    pub(crate) fires: BTreeMap<u64, Fire>,
}

/// What a run does about the schedule's last job.
#[derive(Clone, Copy)]
enum Plan {
    Submit,
    WaitFor(JobId),
    Cancel(JobId),
    SkipFor(JobId, JobState),
}

impl ModelJob {
    /// Returns the schedule that submitted the job, and the time of the run.
    pub(super) fn scheduled(&self) -> Option<(Name, LogTime)> {
        self.options.iter().find_map(|option| match option {
            JobOption::Scheduled { schedule, at_ms } => Some((schedule.clone(), *at_ms)),
            _ => None,
        })
    }
}

impl Planned {
    fn next_after(&self, after_ms: u64) -> Option<u64> {
        let step = self.schedule.expression.trim_start_matches("*/").split(' ').next().unwrap();
        let step_ms = step.parse::<u64>().unwrap() * 1000;
        let from_ms = (after_ms + 1).max(self.schedule.start_ms.unwrap_or(LogTime::ZERO).0);
        Some(from_ms.div_ceil(step_ms) * step_ms)
            .filter(|time_ms| *time_ms <= self.schedule.end_ms.unwrap_or(LogTime::MAX).0)
    }

    fn times(&self, from_ms: u64, until_ms: u64) -> Vec<u64> {
        let mut times = Vec::new();
        let mut next_ms = if from_ms == 0 { self.next_after(0) } else { self.next_after(from_ms - 1) };
        while let Some(time_ms) = next_ms.filter(|time_ms| *time_ms <= until_ms) {
            times.push(time_ms);
            next_ms = self.next_after(time_ms);
        }
        times
    }

    fn plan(&mut self, after_ms: u64) {
        self.next_ms = if self.paused.is_some() { None } else { self.next_after(after_ms) };
    }

    /// Returns the earliest time that still runs, if the schedule has been due since `due_ms`.
    fn runs_from_ms(&self, due_ms: u64, now_ms: u64) -> u64 {
        let on_time_ms = now_ms.saturating_sub(LATE_MS_MAX.0);
        if due_ms >= on_time_ms {
            return due_ms;
        }
        let not_before_ms = on_time_ms.min(now_ms.saturating_sub(self.schedule.catch_up_ms.0));
        let last_ms = *self.times(due_ms, on_time_ms - 1).last().unwrap();
        match self.schedule.catch_up {
            CatchUp::All => not_before_ms,
            CatchUp::Last if last_ms >= not_before_ms && self.times(last_ms + 1, now_ms).is_empty() => last_ms,
            CatchUp::Last | CatchUp::None => on_time_ms,
        }
    }
}

impl Model {
    pub(super) fn set_schedule(&mut self, request: &SetSchedule) -> Result<ScheduleOutcome, ScheduleRefusal> {
        let SetSchedule { name, schedule, replace } = request;
        let (now_ms, limit) = (self.now_ms, self.bounds.schedules_max);
        let place = self.schedules.iter().position(|known| known.name == *name);
        let changed = place.is_none_or(|place| self.schedules[place].schedule != **schedule);
        let place = match place {
            Some(_) if changed && !replace => return Err(ScheduleRefusal::Exists { name: name.clone() }),
            Some(place) => place,
            None if self.schedules.len() == limit => return Err(ScheduleRefusal::TooMany { limit: limit as u64 }),
            None => {
                let (name, schedule) = (name.clone(), (**schedule).clone());
                let fires = BTreeMap::new();
                self.schedules.push(Planned {
                    name,
                    schedule,
                    paused: None,
                    next_ms: None,
                    last_job: None,
                    is_last_job_outdated: false,
                    fires,
                });
                self.schedules.len() - 1
            }
        };
        let known = &mut self.schedules[place];
        if changed {
            let overdue_ms = known.next_ms.filter(|next_ms| *next_ms <= now_ms);
            known.schedule = (**schedule).clone();
            known.plan(now_ms);
            // An overdue run stays due if the new definition also has that time.
            if self.format.has(Feature::NarrowChanges)
                && let Some(overdue_ms) = overdue_ms
                && known.times(overdue_ms, overdue_ms) == [overdue_ms]
            {
                known.next_ms = Some(overdue_ms);
            }
            known.is_last_job_outdated = self.format.has(Feature::SupersededJobs) && known.last_job.is_some();
        }
        Ok(ScheduleOutcome { changed, next_ms: known.next_ms.map(LogTime), submitted: 0 })
    }

    pub(super) fn change_schedule(&mut self, request: &ChangeSchedule) -> Result<ScheduleOutcome, ScheduleRefusal> {
        let ChangeSchedule { name, change } = request;
        let now_ms = self.now_ms;
        let place = self.schedules.iter().position(|known| known.name == *name);
        let place = place.ok_or_else(|| ScheduleRefusal::Unknown { name: name.clone() })?;
        let known = &mut self.schedules[place];
        let paused = match change {
            ScheduleChange::Pause { note } => Some(note.clone()),
            ScheduleChange::Resume => None,
            ScheduleChange::Remove => {
                self.schedules.remove(place);
                return Ok(ScheduleOutcome { changed: true, next_ms: None, submitted: 0 });
            }
            ScheduleChange::Backfill { from_ms, until_ms } => {
                let until_ms = now_ms.min(until_ms.0).min(known.next_ms.unwrap_or(u64::MAX) - 1);
                let mut times = known.times(from_ms.0, until_ms);
                times.retain(|time_ms| !matches!(known.fires.get(time_ms), Some(Fire::Submitted(_))));
                if times.len() > BACKFILL_MAX {
                    return Err(ScheduleRefusal::TooManyTimes { limit: BACKFILL_MAX as u64 });
                }
                times.iter().for_each(|time_ms| self.fire(place, *time_ms, Plan::Submit));
                let (next_ms, submitted) = (self.schedules[place].next_ms, times.len() as u64);
                return Ok(ScheduleOutcome { changed: submitted > 0, next_ms: next_ms.map(LogTime), submitted });
            }
        };
        let changed = known.paused != paused;
        if changed {
            known.paused = paused;
            known.plan(now_ms);
        }
        Ok(ScheduleOutcome { changed, next_ms: known.next_ms.map(LogTime), submitted: 0 })
    }

    pub(super) fn run_schedule(&mut self, RunSchedule { name }: &RunSchedule) -> Reply {
        let Some(place) = self.schedules.iter().position(|known| known.name == *name) else {
            return Reply::ScheduleRan(Err(RunRefusal::Unknown { name: name.clone() }));
        };
        let known = &self.schedules[place];
        let next_ms = known.next_ms;
        if self.format.has(Feature::RunRetries)
            && known.schedule.overlap == Overlap::Skip
            && !known.is_last_job_outdated
            && let Some(last) = self.live_last_job(place).filter(|last| last.state == JobState::Retryable)
        {
            let job = last.id;
            self.retry(job).expect("a job in its backoff can be retried");
            return Reply::ScheduleRetried(RunOutcome { job, next_ms: next_ms.map(LogTime) });
        }
        let is_free = |time_ms: &u64| !time_ms.is_multiple_of(1000) && !known.fires.contains_key(time_ms);
        let time_ms = (self.now_ms..u64::MAX).find(is_free).unwrap();
        let plan = self.plan_run(place, time_ms);
        if let Plan::SkipFor(job, state) = plan {
            return Reply::ScheduleRan(Err(RunRefusal::Overlapped { job, state }));
        }
        self.fire(place, time_ms, plan);
        Reply::ScheduleRan(Ok(RunOutcome {
            job: self.schedules[place].last_job.unwrap(),
            next_ms: next_ms.map(LogTime),
        }))
    }

    /// Handles the next time that is due.
    pub(super) fn fire_due(&mut self) -> bool {
        let now_ms = self.now_ms;
        let due = (0..self.schedules.len()).filter_map(|place| Some((self.schedules[place].next_ms?, place)));
        let next = due.min_by_key(|(due_ms, place)| (*due_ms, &self.schedules[*place].name));
        let Some((due_ms, place)) = next.filter(|(due_ms, _)| *due_ms <= now_ms) else { return false };
        let from_ms = self.schedules[place].runs_from_ms(due_ms, now_ms);
        if due_ms < from_ms {
            self.record_fire(place, due_ms, Fire::Missed);
            self.schedules[place].plan(from_ms - 1);
        } else {
            self.fire(place, due_ms, self.plan_run(place, due_ms));
            self.schedules[place].plan(due_ms);
        }
        true
    }

    fn live_last_job(&self, place: usize) -> Option<&ModelJob> {
        self.jobs.iter().find(|row| Some(row.id) == self.schedules[place].last_job && !row.state.is_final())
    }

    fn plan_run(&self, place: usize, time_ms: u64) -> Plan {
        let Planned { schedule, is_last_job_outdated, .. } = &self.schedules[place];
        let Some(last) = self.live_last_job(place).filter(|_| schedule.overlap != Overlap::Allow) else {
            return Plan::Submit;
        };
        let runs_every_time = schedule.catch_up == CatchUp::All;
        // The run supersedes a job of an earlier definition that is stuck.
        let is_stuck = match last.state {
            JobState::Retryable => true,
            JobState::Available => last.attempt > 0 || !runs_every_time,
            _ => false,
        };
        if *is_last_job_outdated && is_stuck {
            return Plan::Cancel(last.id);
        }
        // While the schedule catches up, each run waits for the one before it.
        if runs_every_time && self.format.has(Feature::ScheduleTimes) {
            let (_, LogTime(last_ms)) = last.scheduled().expect("the schedule has submitted it");
            let is_late = time_ms + LATE_MS_MAX.0 < self.now_ms || time_ms <= last.submitted_at_ms;
            let last_was_late = last_ms + LATE_MS_MAX.0 < last.submitted_at_ms;
            if is_late || last_was_late || last.parents().next().is_some() {
                return Plan::WaitFor(last.id);
            }
        }
        if schedule.overlap == Overlap::Skip { Plan::SkipFor(last.id, last.state) } else { Plan::Cancel(last.id) }
    }

    fn fire(&mut self, place: usize, time_ms: u64, plan: Plan) {
        let mut options = Vec::new();
        match plan {
            Plan::Submit => {}
            Plan::WaitFor(job) => options.push(JobOption::After { job, if_failed: IfFailed::Run }),
            Plan::Cancel(job) => drop(self.cancel(job)),
            Plan::SkipFor(..) => return self.record_fire(place, time_ms, Fire::Overlapped),
        }
        if self.format.has(Feature::ScheduleTimes) {
            options
                .push(JobOption::Scheduled { schedule: self.schedules[place].name.clone(), at_ms: LogTime(time_ms) });
            self.drop_ended_periods(self.extra_moves());
        }
        let job =
            NewJob { run_at_ms: Some(LogTime(time_ms.min(self.now_ms))), ..self.schedules[place].schedule.job.clone() };
        let (id, _) = self.add(&job, options);
        self.schedules[place].last_job = Some(id);
        self.schedules[place].is_last_job_outdated = false;
        self.record_fire(place, time_ms, Fire::Submitted(id));
    }

    fn record_fire(&mut self, place: usize, time_ms: u64, fire: Fire) {
        self.schedules[place].fires.insert(time_ms, fire);
        let all: usize = self.schedules.iter().map(|known| known.fires.len()).sum();
        let fires = &mut self.schedules[place].fires;
        if fires.len() > self.bounds.fires_kept as usize || all > self.bounds.fires_max {
            for _ in 0..2.min(fires.len() - 1) {
                fires.pop_first();
            }
        }
    }
}
