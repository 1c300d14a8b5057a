//! What happens when the time of a schedule has come.

use raftdeck_machine::{At, Feature};
use raftdeck_types::{JobId, Name};
use xxhash_rust::xxh3::xxh3_64;

use super::{Jobs, ledger::Holding};
use crate::{
    job::{
        Job,
        new_job::NewJob,
        options::{IfFailed, JobOption, JobOptions},
    },
    limits::{LATE_MS_MAX, MANY_JOBS, SHORT_QUEUE_JOBS},
    schedule::{CatchUp, Fire, Overlap, Schedules, fire_key},
};

/// The price of a time in a history, without the name of its schedule.
const FIRE_BYTES: usize = 100;

impl Jobs {
    /// Handles the schedule that has been due for longest. Returns false if none is due, else adds the job that was submitted.
    pub(crate) fn fire_due(&mut self, at: At, submitted: &mut Vec<JobId>) -> bool {
        let Some((due_ms, name)) = self.schedules.due.first().filter(|(due_ms, _)| *due_ms <= at.now_ms).cloned()
        else {
            return false;
        };
        let from_ms = self.schedules.runs_from_ms(&name, due_ms, at.now_ms);
        if due_ms < from_ms {
            self.note_fire(&name, due_ms, Fire::Missed);
            self.schedules.plan(&name, from_ms - 1);
        } else {
            submitted.extend(self.fire(&name, due_ms, true, at));
            self.schedules.plan(&name, due_ms);
        }
        true
    }

    /// Submits the job of a schedule for one of its times, unless it must not overlap and would.
    pub(crate) fn fire(&mut self, name: &Name, time_ms: u64, may_not_overlap: bool, at: At) -> Option<JobId> {
        let schedule = self.schedules.get(name)?;
        let (overlap, mut options) = (schedule.overlap, schedule.extras.options.clone());
        let run_at_ms = time_ms.saturating_add(part(name, time_ms, schedule.jitter_ms));
        let job = NewJob { run_at_ms: Some(run_at_ms), ..schedule.job.clone() };
        let last = self.schedules.states.get(name)?.last_job.and_then(|last| self.live.get(&last));
        let last = last.as_deref().filter(|_| may_not_overlap && overlap != Overlap::Allow);
        // The last job is in the way only because this time was missed, or because that job was made up or had to wait for one that was.
        let is_made_up = |last: &Job| {
            let was_late =
                last.options.scheduled().is_some_and(|(_, at_ms)| at_ms + LATE_MS_MAX < last.submitted_at_ms);
            let has_waited = last.options.parents().next().is_some();
            time_ms + LATE_MS_MAX < at.now_ms || time_ms <= last.submitted_at_ms || was_late || has_waited
        };
        let in_turn = self.format.has(Feature::ScheduleTimes)
            && schedule.catch_up == CatchUp::All
            && last.is_some_and(is_made_up);
        let is_short = self.queue_counts(&job.queue).live() < SHORT_QUEUE_JOBS;
        let owner = self.ledger.payer(Holding::Schedules, name).cloned();
        let is_beyond_share = owner.as_ref().is_some_and(|owner| self.ledger.refusal(owner, 1).is_some());
        let caller = std::mem::replace(&mut self.ledger.caller, owner);
        let fire = match last.map(|last| last.id) {
            _ if is_beyond_share => Fire::Full,
            _ if self.live.len() >= MANY_JOBS && !(self.format.has(Feature::LargeBacklog) && is_short) => Fire::Full,
            Some(last) if in_turn => {
                // A suspended job waits for an operator instead.
                let waits = !options.contains(&JobOption::Suspended);
                options.extend(waits.then_some(JobOption::After { job: last, if_failed: IfFailed::Run }));
                self.submit_scheduled(name, time_ms, &job, options, at)
            }
            Some(_) if overlap == Overlap::Skip => Fire::Overlapped,
            last => {
                if let Some(last) = last {
                    self.change(last, at, |job| job.cancel(at));
                }
                self.submit_scheduled(name, time_ms, &job, options, at)
            }
        };
        self.ledger.caller = caller;
        self.note_fire(name, time_ms, fire);
        let Fire::Submitted(id) = fire else { return None };
        self.schedules.states.get_mut(name)?.last_job = Some(id);
        Some(id)
    }

    fn submit_scheduled(
        &mut self,
        name: &Name,
        time_ms: u64,
        job: &NewJob,
        mut options: Vec<JobOption>,
        at: At,
    ) -> Fire {
        if self.refuse_unknown_batches(&job.queue, &options, &mut Vec::new()).is_err() {
            return Fire::Refused;
        }
        let submitted = if self.format.has(Feature::ScheduleTimes) {
            options.push(JobOption::Scheduled { schedule: name.clone(), at_ms: time_ms });
            self.add_or_join(job, &options, None, at)
        } else {
            self.add(job, JobOptions::default(), at)
        };
        if submitted.duplicate {
            return Fire::Duplicate;
        }
        self.change(submitted.id, at, |job| job.note_origin(&format!("schedule {name}")));
        Fire::Submitted(submitted.id)
    }

    /// Adds a time to the history, and drops the earliest ones beyond the limit.
    fn note_fire(&mut self, name: &Name, time_ms: u64, fire: Fire) {
        let Schedules { states, fires, .. } = &mut self.schedules;
        let Some(state) = states.get_mut(name) else { return };
        let key = fire_key(name, time_ms);
        state.fires += u32::from(fires.get(&key).is_none());
        fires.insert(key, fire);
        let is_full = state.fires > self.bounds.fires_kept || fires.len() > self.bounds.fires_max && state.fires > 1;
        let payer = self.ledger.payer(Holding::Schedules, name).cloned();
        let is_beyond_share = payer.as_ref().is_some_and(|payer| self.ledger.has_long_histories(payer));
        // More than one, so that a table beyond its limit becomes smaller.
        let dropped = if is_full || is_beyond_share { (state.fires - 1).min(2) } else { 0 };
        state.fires -= dropped;
        let data_bytes = state.fires as usize * (FIRE_BYTES + name.len());
        self.ledger.charge(payer.as_ref(), Holding::ScheduleHistories, name, data_bytes);
        let dropped: Vec<Name> =
            self.schedules.fires_of(name).take(dropped as usize).map(|(key, _)| key.clone()).collect();
        for key in &dropped {
            self.schedules.fires.remove(key);
        }
    }
}

impl Schedules {
    /// The first moment from `due_ms` on whose times still run.
    fn runs_from_ms(&self, name: &Name, due_ms: u64, now_ms: u64) -> u64 {
        let on_time_ms = now_ms.saturating_sub(LATE_MS_MAX);
        let Some(schedule) = self.get(name).filter(|_| due_ms < on_time_ms) else { return due_ms };
        let not_before_ms = now_ms.saturating_sub(schedule.catch_up_ms).min(on_time_ms);
        match schedule.catch_up {
            CatchUp::None => on_time_ms,
            CatchUp::All => not_before_ms,
            CatchUp::Last => {
                let last_ms = self.last_before(name, due_ms, on_time_ms);
                let is_newest = self.next_after(name, last_ms).is_none_or(|next_ms| next_ms > now_ms);
                if is_newest && last_ms >= not_before_ms { last_ms } else { on_time_ms }
            }
        }
    }

    /// The last time of a schedule before a moment. `first_ms` is one of its times; there may be millions since then, so it is
    /// searched by halves.
    fn last_before(&self, name: &Name, first_ms: u64, before_ms: u64) -> u64 {
        let (mut last_s, mut end_s) = (first_ms / 1000, before_ms.div_ceil(1000));
        while last_s + 1 < end_s {
            let middle_s = last_s.midpoint(end_s);
            match self.next_after(name, middle_s * 1000 - 1).filter(|next_ms| *next_ms < end_s * 1000) {
                Some(next_ms) => last_s = next_ms / 1000,
                None => end_s = middle_s,
            }
        }
        last_s * 1000
    }
}

/// A part of the jitter that follows from schedule and time, so that it is the same on every replica.
fn part(name: &str, time_ms: u64, jitter_ms: u64) -> u64 {
    xxh3_64(fire_key(name, time_ms).as_bytes()) % jitter_ms.saturating_add(1)
}
