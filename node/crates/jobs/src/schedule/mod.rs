//! Schedules, which submit jobs at the times given by a cron expression.
//!
//! A schedule fires when a tick reaches its next time. A single log entry submits the job, records the run in the
//! history and advances the schedule, so a leader change can neither lose nor repeat a run. A run may be up to
//! [`LATE_MS_MAX`] late, which is longer than a leader election. After a longer outage the run counts as missed, and
//! the schedule's [`CatchUp`] policy decides whether to make up for it.
//!
//! # Invariants
//!
//! - Each scheduled time appears in the history at most once, with its job or the reason why none was submitted.
//! - Time zone rules are stored in the log (`zone.rs`), so every node computes the same next time.

mod cron;
mod extras;
pub(crate) mod runs;
mod timing;
mod zone;

use jiff::tz::TimeZone;
use raftdeck_state_machine::{Footprint, Map, Set, Table, Tracked, digest, footprint};
use raftdeck_types::{
    JobId, LogTime, Millis, Name, Subject,
    validation::{Invalid, at_most},
};
use serde::{Deserialize, Serialize};

use self::extras::Stored;
use crate::{choice::choice, job::new_job::NewJob, limits::*};

pub use self::{
    cron::Cron,
    extras::Extras,
    timing::Timing,
    zone::{ClockChange, Zone},
};

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Schedule {
    /// The expression as the user entered it, for display.
    pub expression: String,
    pub cron: Cron,
    pub zone: Zone,
    pub clock_change: ClockChange,
    /// The job to submit. Its run-at time is set when the schedule fires.
    pub job: NewJob,
    pub overlap: Overlap,
    pub catch_up: CatchUp,
    /// Missed runs that are older than this are not made up.
    pub catch_up_ms: Millis,
    /// Maximum jitter for each job. The actual delay is a hash of the schedule's name and the scheduled time.
    pub jitter_ms: Millis,
    pub start_ms: Option<LogTime>,
    pub end_ms: Option<LogTime>,
    /// Serialized separately, after the enclosing value, so that the formats of release 0.2.0 stay unchanged.
    #[serde(skip)]
    pub extras: Extras,
}

choice! {
    /// What a schedule does when its last job has not finished.
    Overlap, Overlap {
        /// Skips the run.
        #[default]
        Skip = "skip",
        /// Submits the next job anyway.
        Allow = "allow",
        /// Cancels the last job and submits the next.
        Cancel = "cancel",
    }
}

choice! {
    /// Which missed runs are made up.
    CatchUp, CatchUp {
        /// Only the last missed run, and only if no newer run is due.
        #[default]
        Last = "last",
        None = "none",
        /// All missed runs. They run one after another, unless the schedule allows overlap.
        All = "all",
    }
}

/// The runtime state of a schedule.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ScheduleState {
    /// When the schedule fires next. `None` while it is paused, and after its last run.
    pub next_ms: Option<LogTime>,
    /// The reason for the pause, if the schedule is paused. May be empty.
    pub paused: Option<String>,
    pub last_job: Option<JobId>,
    /// The number of entries in the schedule's history.
    pub(crate) fires: u32,
    /// Whether the definition has changed since the last job was submitted. Omitted from the row if false.
    #[serde(
        skip_serializing_if = "std::ops::Not::not",
        deserialize_with = "raftdeck_state_machine::default_if_absent"
    )]
    pub(crate) is_last_job_outdated: bool,
}

/// The outcome of one scheduled time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, strum::IntoStaticStr)]
#[strum(serialize_all = "snake_case")]
pub enum Fire {
    Submitted(JobId),
    /// Skipped, because the previous job had not finished.
    Overlapped,
    /// The schedule could not fire in time. This entry covers all missed times up to the next entry in the history.
    Missed,
    /// Skipped, because there were too many jobs.
    Full,
    /// Another job held the unique key.
    Duplicate,
    /// The batch that the job would wait for was unknown.
    Refused,
}

impl Fire {
    pub fn as_str(self) -> &'static str {
        self.into()
    }
}

pub const SCHEDULE_TABLE: &str = "schedules";

#[derive(Clone, Debug)]
pub(crate) struct ScheduleTable;

impl Table for ScheduleTable {
    const NAME: &'static str = SCHEDULE_TABLE;
    const IS_LARGE: bool = true;
    type Key = Name;
    type Value = Stored;

    fn digest(name: &Name, schedule: &Stored) -> u64 {
        digest(&("schedule", name, schedule))
    }
}

#[derive(Clone, Debug)]
pub(crate) struct StateTable;

impl Table for StateTable {
    const NAME: &'static str = "schedule_states";
    type Key = Name;
    type Value = ScheduleState;

    fn digest(name: &Name, state: &ScheduleState) -> u64 {
        digest(&("schedule state", name, state))
    }
}

/// The history of all schedules, keyed by schedule name and time. See [`fire_key`].
#[derive(Clone, Debug)]
pub(crate) struct FireTable;

impl Table for FireTable {
    const NAME: &'static str = "schedule_fires";
    const IS_LARGE: bool = true;
    type Key = Name;
    type Value = Fire;

    fn digest(key: &Name, fire: &Fire) -> u64 {
        digest(&("fire", key, fire))
    }
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Schedules {
    pub(crate) table: Tracked<ScheduleTable>,
    pub(crate) states: Tracked<StateTable>,
    pub(crate) fires: Tracked<FireTable>,
    pub(crate) runs: Tracked<runs::RunTable>,
    /// The schedules, ordered by when they fire next.
    pub(crate) due: Set<(LogTime, Name)>,
    /// The parsed time zone of each schedule.
    zones: Map<Name, LoadedZone>,
}

footprint!(Schedules { table, states, fires, runs, due, zones });

#[derive(Clone, Debug)]
struct LoadedZone {
    zone: TimeZone,
    rule_bytes: u64,
}

impl LoadedZone {
    fn of(schedule: &Schedule) -> LoadedZone {
        LoadedZone { zone: schedule.zone.load(), rule_bytes: schedule.zone.rules.len() as u64 }
    }
}

impl Footprint for LoadedZone {
    /// Parsed rules are larger than the raw ones, because each transition also stores its civil times.
    fn heap_bytes(&self) -> u64 {
        3 * self.rule_bytes
    }
}

impl Schedule {
    pub(crate) fn validate(&self) -> Result<(), Invalid> {
        self.zone.validate()?;
        self.job.validate()?;
        at_most(Subject::PayloadOfSchedule, self.job.payload.len(), SCHEDULE_PAYLOAD_BYTES_MAX, " bytes")?;
        at_most(Subject::CronExpression, self.expression.len(), NAME_BYTES_MAX, " bytes")?;
        at_most(Subject::CatchUpTime, self.catch_up_ms, CATCH_UP_MS_MAX, " ms")?;
        at_most(Subject::Jitter, self.jitter_ms, JITTER_MS_MAX, " ms")?;
        at_most(Subject::StartTime, self.start_ms.unwrap_or(LogTime::ZERO), RUN_AT_MS_MAX, " ms")?;
        at_most(Subject::EndTime, self.end_ms.unwrap_or(LogTime::ZERO), RUN_AT_MS_MAX, " ms")?;
        let wrong = |what, value, limit: &str| Err(Invalid { what, value, limit: limit.into() });
        self.extras.validate()?;
        if self.job.idempotency_key.is_some() || self.job.run_at_ms.is_some() {
            return wrong(Subject::JobOfSchedule, "with a time or an idempotency key".into(), "the schedule sets both");
        }
        if self.next_ms(&self.zone.load(), LogTime::ZERO).is_none() {
            return wrong(Subject::CronExpression, format!("{:?}", self.expression), "no such time ever comes");
        }
        Ok(())
    }

    /// Returns the first scheduled time after `after_ms`.
    fn next_ms(&self, zone: &TimeZone, after_ms: LogTime) -> Option<LogTime> {
        let after_ms = after_ms.max(self.start_ms.unwrap_or(LogTime::ZERO) - Millis(1));
        let next_s = match self.extras.every_s {
            Some(every_s) => {
                // Runs are at `first_s` plus a multiple of the interval. `passed` counts those up to `after_ms`.
                let first_s = self.start_ms.unwrap_or(LogTime::ZERO).0.div_ceil(1000);
                let passed = (after_ms.0 / 1000).checked_sub(first_s).map_or(0, |since_s| since_s / every_s.get() + 1);
                first_s.saturating_add(passed.saturating_mul(every_s.get()))
            }
            None => {
                let next_s = zone::next(&self.cron, zone, self.clock_change, i64::try_from(after_ms.0 / 1000).ok()?)?;
                u64::try_from(next_s).ok()?
            }
        };
        Some(LogTime(next_s.saturating_mul(1000))).filter(|next_ms| self.end_ms.is_none_or(|end_ms| *next_ms <= end_ms))
    }
}

impl ScheduleState {
    fn new() -> Self {
        Self { next_ms: None, paused: None, last_job: None, fires: 0, is_last_job_outdated: false }
    }
}

impl Schedules {
    /// Rebuilds the indexes after the tables have been loaded.
    pub(crate) fn restore(&mut self) {
        for (name, schedule) in self.table.iter() {
            self.zones.insert(name.clone(), LoadedZone::of(&schedule.0));
        }
        self.due = self.states.iter().filter_map(|(name, state)| Some((state.next_ms?, name.clone()))).collect();
    }

    pub(crate) fn get(&self, name: &str) -> Option<&Schedule> {
        self.table.get(name).map(|stored| &stored.0)
    }

    pub(crate) fn digest(&self) -> u64 {
        let others = [self.states.digest(), self.fires.digest(), self.runs.digest()];
        others.into_iter().fold(self.table.digest(), u64::wrapping_add)
    }

    pub(crate) fn due_ms(&self) -> Option<LogTime> {
        self.due.first().map(|(due_ms, _)| *due_ms)
    }

    /// Adds or replaces a schedule, keeping its history.
    pub(crate) fn set(&mut self, name: &Name, schedule: Schedule, now: LogTime) {
        self.zones.insert(name.clone(), LoadedZone::of(&schedule));
        self.table.insert(name.clone(), Stored(schedule));
        if self.states.get(name).is_none() {
            self.states.insert(name.clone(), ScheduleState::new());
        }
        self.plan(name, now);
    }

    /// Creates a paused state for a schedule whose state was lost, keeping its history.
    pub(crate) fn add_paused_state(&mut self, name: &Name, note: &str) {
        let fires = self.history_of(name).count() as u32;
        self.states
            .insert(name.clone(), ScheduleState { paused: Some(note.to_owned()), fires, ..ScheduleState::new() });
    }

    /// Pauses a schedule with the given note, or resumes it if `note` is `None`.
    pub(crate) fn pause(&mut self, name: &Name, note: Option<String>, now: LogTime) {
        if let Some(state) = self.states.get_mut(name) {
            state.paused = note;
        }
        self.plan(name, now);
    }

    pub(crate) fn remove(&mut self, name: &Name) {
        self.set_next(name, None);
        self.table.remove(name);
        self.states.remove(name);
        self.runs.remove(name);
        self.zones.remove(name);
        let fires: Vec<Name> = self.history_of(name).map(|(key, _)| key.clone()).collect();
        for key in &fires {
            self.fires.remove(key);
        }
    }

    /// Returns the scheduled times in `from_ms..=until_ms`.
    pub(crate) fn times(&self, name: &Name, from_ms: LogTime, until_ms: LogTime) -> impl Iterator<Item = LogTime> {
        let first = self.next_after(name, from_ms - Millis(1));
        let times = std::iter::successors(first, |time_ms| self.next_after(name, *time_ms));
        times.take_while(move |time_ms| *time_ms <= until_ms)
    }

    /// Returns a schedule's history, oldest first.
    pub(crate) fn history_of(&self, name: &str) -> impl Iterator<Item = (&Name, &Fire)> {
        let start = format!("{name} ");
        let of_schedule = start.clone();
        self.fires.after(start.as_str()).take_while(move |(key, _)| key.starts_with(&of_schedule))
    }

    /// Returns the part of a schedule's history that is later than `after_ms`, oldest first.
    pub(crate) fn history_after(&self, name: &str, after_ms: LogTime) -> impl Iterator<Item = (&Name, &Fire)> {
        let of_schedule = format!("{name} ");
        self.fires.after(&fire_key(name, after_ms)).take_while(move |(key, _)| key.starts_with(&of_schedule))
    }

    /// Returns the outcome of a scheduled time, if it is still in the history.
    pub(crate) fn fire_at(&self, name: &str, time_ms: LogTime) -> Option<&Fire> {
        self.fires.get(&fire_key(name, time_ms))
    }

    pub(crate) fn next_after(&self, name: &Name, after_ms: LogTime) -> Option<LogTime> {
        self.get(name)?.next_ms(&self.zones.get(name)?.zone, after_ms)
    }

    /// Advances the schedule to its first time after `after_ms`. A paused schedule has no next time.
    pub(crate) fn plan(&mut self, name: &Name, after_ms: LogTime) {
        let is_paused = self.states.get(name).is_none_or(|state| state.paused.is_some());
        let next_ms = if is_paused { None } else { self.next_after(name, after_ms) };
        self.set_next(name, next_ms);
    }

    /// Keeps an overdue time when a schedule is replaced, if the new definition also has that time. Otherwise, editing
    /// a schedule's payload would drop the runs that it still has to make up.
    pub(crate) fn keep_next(&mut self, name: &Name, next_ms: LogTime, now: LogTime) {
        if next_ms <= now && self.next_after(name, next_ms - Millis(1)) == Some(next_ms) {
            self.set_next(name, Some(next_ms));
        }
    }

    /// Sets a schedule's next time, and keeps the `due` index up to date.
    fn set_next(&mut self, name: &Name, next_ms: Option<LogTime>) {
        let Some(state) = self.states.get_mut(name) else { return };
        if let Some(before_ms) = std::mem::replace(&mut state.next_ms, next_ms) {
            self.due.remove(&(before_ms, name.clone()));
        }
        self.due.extend(next_ms.map(|next_ms| (next_ms, name.clone())));
    }
}

/// Builds a history key. The time is padded to 15 digits, enough for the year 9999, so that keys sort by time.
pub(crate) fn fire_key(name: &str, time_ms: LogTime) -> Name {
    format!("{name} {time_ms:015}").into()
}

/// Extracts the time from a history key.
pub(crate) fn time_of(key: &str) -> LogTime {
    key.rsplit(' ').next().and_then(|time_ms| time_ms.parse().ok()).map_or(LogTime::ZERO, LogTime)
}
