//! Remembers the steps of log time backwards, and adjusts the state to each of them.
//!
//! | what | after a step back |
//! | -- | -- |
//! | schedules | are planned again from the corrected time, and pass over the times that have run |
//! | delays, backoffs, expiries | are moved if they began later than the corrected time (`job/time_rewind.rs`) |
//! | rate windows, unique periods | keep their length, because they use [`Rewinds::to_forward`] |
//! | leases, timeouts, registrations, idempotency keys | keep their length, because they use steady time |
//!
//! A later jump forwards of a similar length *reverses* a step back. It does not count as time that has passed. A step
//! back that has itself corrected a jump is over, and no jump reverses it.
//!
//! There may be millions of jobs, so each tick *sweeps* over a bounded number of schedules and jobs.

use raftdeck_state_machine::{At, Feature, Rewind, Skipped, Table, Tracked, footprint};
use raftdeck_types::{ForwardTime, JobId, LogTime, Millis, Name, SteadyTime};
use serde::{Deserialize, Serialize};

use super::{Jobs, dependencies::Affected};
use crate::{
    job::{Job, time_rewind::is_reversed},
    limits::REWINDS_KEPT,
};

/// A longer step discards the statistics, like a restart. They cover the last minutes, which now lie in the future.
const STATISTICS_SURVIVE_MS: Millis = Millis(60_000);

/// A shorter jump comes from an election, and not from a clock.
const JUMP_MS_MIN: Millis = Millis(2_000);

/// A step back within this time of a longer jump corrects a part of it, as after a boot with the clock ahead.
const CORRECTION_WITHIN_MS: Millis = Millis::HOUR;

/// The only row of [`JumpTable`].
const JUMPS_ROW: u64 = 1;

/// A step back, and how far the state has been adjusted to it.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct RewindRow {
    /// Its skipped time is that of [`Jobs::skipped_for_moves`].
    rewind: Rewind,
    /// The sum of this step and all earlier ones, less their reversals. Only that of the last row is kept up to date.
    total_ms: Millis,
    /// Its length is zero if the step was a correction.
    reversal: Option<Reversal>,
    /// The jobs below this id were submitted before the step.
    next_id: JobId,
    /// The schedules after this name are still to be planned.
    schedules_after: Option<Name>,
    /// The jobs below this id are still to be adjusted. The newest go first, since they are most likely to need it.
    jobs_before: Option<JobId>,
}

/// A jump forwards that has shown a step back to be the error.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct Reversal {
    /// The first entry that had the wrong time.
    pub(crate) since_index: u64,
    /// The first entry that has the right time again.
    pub(crate) index: u64,
    pub(crate) by_ms: Millis,
}

#[derive(Clone, Debug)]
pub(crate) struct RewindTable;

impl Table for RewindTable {
    const NAME: &'static str = "rewinds";
    /// The index of the step's entry.
    type Key = u64;
    type Value = RewindRow;
}

/// What we remember of the jumps forwards.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Jumps {
    /// When the last one happened and how long it was, until the next step back.
    last: Option<(SteadyTime, Millis)>,
    /// The sum of those that have reversed nothing, since the first step back.
    passed_ms: Millis,
}

#[derive(Clone, Debug)]
pub(crate) struct JumpTable;

impl Table for JumpTable {
    const NAME: &'static str = "jumps";
    type Key = u64;
    type Value = Jumps;
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Rewinds {
    pub(crate) table: Tracked<RewindTable>,
    pub(crate) jumps: Tracked<JumpTable>,
}

footprint!(Rewinds { table, jumps });

/// Gives each job a time that never decreases with its id. That is its submit time, unless log time went back below it.
#[derive(Clone, Debug)]
pub struct SubmitOrder {
    /// For each step back, the first job after it and the corrected time.
    steps: Vec<(JobId, LogTime)>,
}

impl SubmitOrder {
    /// Returns whether every job's time is its submit time.
    #[must_use]
    pub fn is_by_submit_time(&self) -> bool {
        self.steps.is_empty()
    }

    #[must_use]
    pub fn time_ms(&self, job: JobId, submitted_at_ms: LogTime) -> LogTime {
        let later = self.steps.iter().filter(|(next_id, _)| job < *next_id);
        later.map(|(_, to_ms)| *to_ms).fold(submitted_at_ms, LogTime::min)
    }
}

impl Rewinds {
    fn rows(&self) -> impl Iterator<Item = &RewindRow> {
        self.table.iter().map(|(_, row)| row)
    }

    fn total_ms(&self) -> Millis {
        self.rows().last().map_or(Millis::ZERO, |row| row.total_ms)
    }

    pub(crate) fn reversals(&self) -> impl Iterator<Item = Reversal> {
        self.rows().filter_map(|row| row.reversal)
    }

    fn jumps(&self) -> Jumps {
        self.jumps.get(&JUMPS_ROW).copied().unwrap_or_default()
    }

    fn set_jumps(&mut self, jumps: Jumps) {
        if jumps != self.jumps() {
            self.jumps.insert(JUMPS_ROW, jumps);
        }
    }

    /// Returns the open steps back that a jump forwards is long enough to reverse, newest first.
    fn reversible(&self, index: u64, jump_ms: Millis) -> Vec<Reversal> {
        let open = Vec::from_iter(self.rows().filter(|row| row.reversal.is_none()).map(|row| row.rewind));
        let mut left_ms = jump_ms;
        let mut reversals = Vec::new();
        for rewind in open.iter().rev() {
            if is_reversed(rewind.by_ms, left_ms) {
                let by_ms = rewind.by_ms.min(left_ms);
                left_ms -= by_ms;
                reversals.push(Reversal { since_index: rewind.index, index, by_ms });
            }
        }
        reversals
    }

    fn record(&mut self, reversal: Reversal) {
        let last = self.rows().last().expect("a step was reversed").rewind.index;
        self.table.get_mut(&reversal.since_index).expect("the step is open").reversal = Some(reversal);
        self.table.get_mut(&last).expect("found above").total_ms -= reversal.by_ms;
    }

    /// Returns whether a step back corrects the last jump forwards, and forgets that jump.
    fn settle_jump(&mut self, rewind: &Rewind) -> bool {
        let jumps = self.jumps();
        let Some((jumped_at_ms, jump_ms)) = jumps.last else { return false };
        self.set_jumps(Jumps { last: None, ..jumps });
        let is_prompt = rewind.skipped.to_steady(rewind.to_ms) - jumped_at_ms <= CORRECTION_WITHIN_MS;
        is_reversed(rewind.by_ms, jump_ms) && (is_prompt || is_reversed(jump_ms, rewind.by_ms))
    }

    /// Converts log time to *forward time*, which follows the clocks forwards, but neither backwards nor on their
    /// return.
    pub(crate) fn to_forward(&self, log_ms: LogTime) -> ForwardTime {
        ForwardTime(log_ms.0) + self.total_ms()
    }

    /// Converts forward time to log time.
    pub(crate) fn to_log(&self, forward_ms: ForwardTime) -> LogTime {
        LogTime(forward_ms.0) - self.total_ms()
    }

    /// Returns the last step that went back across a time.
    pub(crate) fn last_across(&self, time_ms: LogTime) -> Option<Rewind> {
        let all = self.rows().map(|row| row.rewind);
        all.filter(|rewind| rewind.to_ms < time_ms && time_ms <= rewind.left_at_ms()).last()
    }

    pub(crate) fn has_unplanned_schedules(&self) -> bool {
        self.rows().any(|row| row.schedules_after.is_some())
    }

    pub(crate) fn has_unadjusted_jobs(&self) -> bool {
        self.rows().any(|row| row.jobs_before.is_some())
    }
}

impl Jobs {
    /// Returns the recent steps of log time backwards, oldest first.
    pub fn rewinds(&self) -> impl Iterator<Item = Rewind> {
        self.rewinds.rows().map(|row| row.rewind)
    }

    pub fn submit_order(&self) -> SubmitOrder {
        SubmitOrder { steps: self.rewinds.rows().map(|row| (row.next_id, row.rewind.to_ms)).collect() }
    }

    /// Returns the skipped time without the jumps that have reversed nothing. Only the others give moved jobs their
    /// times back.
    pub(crate) fn skipped_for_moves(&self) -> Skipped {
        Skipped(self.skipped.0.saturating_sub_unsigned(self.rewinds.jumps().passed_ms.0))
    }

    /// Records a jump forwards, and the steps back that it reverses.
    pub(crate) fn follow_jump(&mut self, at: At, jump_ms: Millis) {
        let mut reversals = self.rewinds.reversible(at.index, jump_ms);
        if self.format.has(Feature::SettledSteps) {
            let mut reversed_ms = reversals.iter().fold(Millis::ZERO, |sum, reversal| sum + reversal.by_ms);
            // A much longer jump is time that has passed, such as a night with the machines off.
            if jump_ms > reversed_ms.times(2) {
                reversals.clear();
                reversed_ms = Millis::ZERO;
            }
            let mut jumps = self.rewinds.jumps();
            if jump_ms >= JUMP_MS_MIN {
                jumps.last = Some((self.skipped.to_steady(at.now), jump_ms));
            }
            if !self.rewinds.table.is_empty() {
                jumps.passed_ms += jump_ms - reversed_ms;
            }
            self.rewinds.set_jumps(jumps);
        }
        reversals.into_iter().for_each(|reversal| self.rewinds.record(reversal));
    }

    /// Records a step back. The following ticks adjust the state to it.
    pub(crate) fn begin_rewind(&mut self, rewind: Rewind) {
        let is_correction = self.rewinds.settle_jump(&rewind);
        let over = Reversal { since_index: rewind.index, index: rewind.index, by_ms: Millis::ZERO };
        let row = RewindRow {
            rewind: Rewind { skipped: self.skipped_for_moves(), ..rewind },
            total_ms: self.rewinds.total_ms() + rewind.by_ms,
            reversal: is_correction.then_some(over),
            next_id: self.next_id,
            schedules_after: (!self.schedules.table.is_empty()).then(Name::default),
            jobs_before: (self.live.len() > 0).then_some(self.next_id),
        };
        self.rewinds.table.insert(rewind.index, row);
        let oldest = self.rewinds().next().filter(|_| self.rewinds.table.len() > REWINDS_KEPT);
        if let Some(oldest) = oldest {
            self.rewinds.table.remove(&oldest.index);
        }
        if rewind.by_ms > STATISTICS_SURVIVE_MS {
            self.statistics = Default::default();
        }
    }

    /// Takes one step of the oldest sweep over the schedules, and one of the oldest sweep over the jobs.
    pub(crate) fn continue_rewinds(&mut self, at: At) {
        let unplanned = self.rewinds.rows().find_map(|row| Some((row.rewind, row.schedules_after.clone()?)));
        if let Some((rewind, after)) = unplanned {
            let rest = self.rewind_schedules(&rewind, &after);
            self.rewinds.table.get_mut(&rewind.index).expect("found above").schedules_after = rest;
        }
        let unadjusted = self.rewinds.rows().find_map(|row| Some((row.rewind, row.jobs_before?)));
        if let Some((rewind, before)) = unadjusted {
            let rest = self.rewind_jobs(&rewind, before, at);
            self.rewinds.table.get_mut(&rewind.index).expect("found above").jobs_before = rest;
        }
    }

    /// Plans the next schedules from the corrected time. Returns where to continue, if more may follow.
    fn rewind_schedules(&mut self, rewind: &Rewind, after: &Name) -> Option<Name> {
        let maximum = self.moves_max() as usize;
        let states = self.schedules.states.after(after).take(maximum);
        let states = Vec::from_iter(states.map(|(name, state)| (name.clone(), state.next_ms)));
        for (name, next_ms) in &states {
            // A schedule without a next time may have reached its end in the time that was taken back.
            if next_ms.is_none_or(|next_ms| next_ms > rewind.to_ms) {
                self.schedules.plan(name, rewind.to_ms);
            }
        }
        states.get(maximum - 1).map(|(name, _)| name.clone())
    }

    /// Adjusts the next jobs. Returns where to continue, if more may follow.
    fn rewind_jobs(&mut self, rewind: &Rewind, before: JobId, at: At) -> Option<JobId> {
        let maximum = self.moves_max() as usize;
        let needs_rewind = |job: &Job| job.needs_rewind(rewind) || job.must_follow(self.rewinds.reversals());
        let jobs = Vec::from_iter(self.live.before(before).take(maximum).map(|job| (job.id, needs_rewind(&job))));
        for &(id, needs_rewind) in &jobs {
            if !self.tick_has_budget() {
                return Some(JobId(id.0 + 1));
            }
            if needs_rewind {
                self.change_in_tick(id, Affected::All, at, |job| job.rewind(rewind));
            }
        }
        jobs.get(maximum - 1).map(|(id, _)| *id)
    }
}
