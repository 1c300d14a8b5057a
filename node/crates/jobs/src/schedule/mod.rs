//! Schedules: jobs that are submitted at the times of a cron expression.
//!
//! A schedule fires when a tick comes to its next time. The same log entry submits the job, notes the time in the history
//! and moves the schedule on, so that no change of leader can lose or repeat a time. A time that comes up to
//! [`LATE_MS_MAX`] late is only late: electing a leader takes less. After a longer interruption it counts as missed, and the
//! schedule says what to make up ([`CatchUp`]).
//!
//! # Invariants
//!
//! - A time of a schedule is in its history at most once, with the job that it submitted or the reason why there is none.
//! - The rules of time zones are part of the log (`zone.rs`), so the next time of a schedule is the same on every node.

mod cron;
mod extras;
mod timing;
mod zone;

use jiff::tz::TimeZone;
use raftdeck_state_machine::{Footprint, Map, Set, Table, Tracked, digest, footprint};
use raftdeck_types::{
    JobId, Name, Subject,
    validation::{Invalid, at_most},
};
use serde::{Deserialize, Deserializer, Serialize};

use self::extras::Stored;
use crate::{choice::choice, job::new_job::NewJob, limits::*};

pub use self::{
    cron::Cron,
    extras::Extras,
    timing::Timing,
    zone::{ClockChange, Zone},
};

/// What a schedule does, and when.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Schedule {
    /// The expression as it was given, to be shown.
    pub expression: String,
    pub cron: Cron,
    pub zone: Zone,
    pub clock_change: ClockChange,
    /// What it submits. The run-at time is set when it fires.
    pub job: NewJob,
    pub overlap: Overlap,
    pub catch_up: CatchUp,
    /// Missed times that are longer ago are not made up.
    pub catch_up_ms: u64,
    /// Each job waits for a part of this time, which follows from the schedule and its time.
    pub jitter_ms: u64,
    pub start_ms: Option<u64>,
    pub end_ms: Option<u64>,
    /// Written after whatever holds the schedule, so that the formats of release 0.2.0 stay as they are.
    #[serde(skip)]
    pub extras: Extras,
}

choice! {
    /// What a schedule does when its last job has not finished.
    Overlap, Overlap {
        /// Leaves the time out.
        #[default]
        Skip = "skip",
        /// Submits the next job all the same.
        Allow = "allow",
        /// Cancels the last job and submits the next.
        Cancel = "cancel",
    }
}

choice! {
    /// Which missed times are made up.
    CatchUp, CatchUp {
        /// The last one, unless a newer one is due.
        #[default]
        Last = "last",
        None = "none",
        /// In turn, unless its jobs may overlap.
        All = "all",
    }
}

/// Where a schedule is.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ScheduleState {
    /// When it fires next. `None` while it is paused, and after its last time.
    pub next_ms: Option<u64>,
    /// Why it is paused, if it is; may be empty.
    pub paused: Option<String>,
    pub last_job: Option<JobId>,
    /// The length of its history.
    pub(crate) fires: u32,
    /// The definition has changed since the last job was submitted. A row without this flag ends before it.
    #[serde(skip_serializing_if = "std::ops::Not::not", deserialize_with = "read_last_flag")]
    pub(crate) is_last_job_outdated: bool,
}

fn read_last_flag<'de, D: Deserializer<'de>>(deserializer: D) -> Result<bool, D::Error> {
    Ok(bool::deserialize(deserializer).unwrap_or_default())
}

/// What came of a time of a schedule.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Fire {
    Submitted(JobId),
    /// The last job had not finished.
    Overlapped,
    /// Nothing could run then. It stands for all missed times up to the next one in the history.
    Missed,
    /// There were too many jobs.
    Full,
    /// Another job had its unique key.
    Duplicate,
    /// The batch for which its job waits was unknown.
    Refused,
}

impl Fire {
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Submitted(_) => "submitted",
            Self::Overlapped => "overlapped",
            Self::Missed => "missed",
            Self::Full => "full",
            Self::Duplicate => "duplicate",
            Self::Refused => "refused",
        }
    }
}

#[derive(Clone, Debug)]
pub(crate) struct ScheduleTable;

impl Table for ScheduleTable {
    const NAME: &'static str = "schedules";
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

/// The history. A key is the name of the schedule and the time, see [`fire_key`].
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

/// The schedules and their history.
#[derive(Clone, Debug, Default)]
pub(crate) struct Schedules {
    pub(crate) table: Tracked<ScheduleTable>,
    pub(crate) states: Tracked<StateTable>,
    pub(crate) fires: Tracked<FireTable>,
    /// By their next times.
    pub(crate) due: Set<(u64, Name)>,
    /// The rules of their time zones, ready for use.
    zones: Map<Name, LoadedZone>,
}

footprint!(Schedules { table, states, fires, due, zones });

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
    /// A parsed transition has its civil times too.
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
        at_most(Subject::StartTime, self.start_ms.unwrap_or(0), RUN_AT_MS_MAX, " ms")?;
        at_most(Subject::EndTime, self.end_ms.unwrap_or(0), RUN_AT_MS_MAX, " ms")?;
        let wrong = |what, value, limit: &str| Err(Invalid { what, value, limit: limit.into() });
        self.extras.validate()?;
        if self.job.idempotency_key.is_some() || self.job.run_at_ms.is_some() {
            return wrong(Subject::JobOfSchedule, "with a time or an idempotency key".into(), "the schedule sets both");
        }
        if self.next_ms(&self.zone.load(), 0).is_none() {
            return wrong(Subject::CronExpression, format!("{:?}", self.expression), "no such time ever comes");
        }
        Ok(())
    }

    /// Its first time after a moment.
    fn next_ms(&self, zone: &TimeZone, after_ms: u64) -> Option<u64> {
        let after_ms = after_ms.max(self.start_ms.unwrap_or(0).saturating_sub(1));
        let next_s = match self.extras.every_s {
            Some(every_s) => {
                let first_s = self.start_ms.unwrap_or(0).div_ceil(1000);
                let passed = (after_ms / 1000).checked_sub(first_s).map_or(0, |since_s| since_s / every_s.get() + 1);
                first_s.saturating_add(passed.saturating_mul(every_s.get()))
            }
            None => {
                let next_s = zone::next(&self.cron, zone, self.clock_change, i64::try_from(after_ms / 1000).ok()?)?;
                u64::try_from(next_s).ok()?
            }
        };
        Some(next_s.saturating_mul(1000)).filter(|next_ms| self.end_ms.is_none_or(|end_ms| *next_ms <= end_ms))
    }
}

impl ScheduleState {
    fn new() -> Self {
        Self { next_ms: None, paused: None, last_job: None, fires: 0, is_last_job_outdated: false }
    }
}

impl Schedules {
    /// Completes tables that have been loaded.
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
        self.table.digest().wrapping_add(self.states.digest()).wrapping_add(self.fires.digest())
    }

    pub(crate) fn due_ms(&self) -> Option<u64> {
        self.due.first().map(|(due_ms, _)| *due_ms)
    }

    /// Adds a schedule, or replaces one. Its history stays.
    pub(crate) fn set(&mut self, name: &Name, schedule: Schedule, now_ms: u64) {
        self.zones.insert(name.clone(), LoadedZone::of(&schedule));
        self.table.insert(name.clone(), Stored(schedule));
        if self.states.get(name).is_none() {
            self.states.insert(name.clone(), ScheduleState::new());
        }
        self.plan(name, now_ms);
    }

    /// Gives a schedule whose state is lost a new one. Its history stays.
    pub(crate) fn add_paused_state(&mut self, name: &Name, note: &str) {
        let fires = self.fires_of(name).count() as u32;
        self.states
            .insert(name.clone(), ScheduleState { paused: Some(note.to_owned()), fires, ..ScheduleState::new() });
    }

    pub(crate) fn pause(&mut self, name: &Name, note: Option<String>, now_ms: u64) {
        if let Some(state) = self.states.get_mut(name) {
            state.paused = note;
        }
        self.plan(name, now_ms);
    }

    pub(crate) fn remove(&mut self, name: &Name) {
        self.set_next(name, None);
        self.table.remove(name);
        self.states.remove(name);
        self.zones.remove(name);
        let fires: Vec<Name> = self.fires_of(name).map(|(key, _)| key.clone()).collect();
        for key in &fires {
            self.fires.remove(key);
        }
    }

    /// The times of a schedule in `from_ms..=until_ms`.
    pub(crate) fn times(&self, name: &Name, from_ms: u64, until_ms: u64) -> impl Iterator<Item = u64> {
        let first = self.next_after(name, from_ms.saturating_sub(1));
        let times = std::iter::successors(first, |time_ms| self.next_after(name, *time_ms));
        times.take_while(move |time_ms| *time_ms <= until_ms)
    }

    /// The history of a schedule, the earliest time first.
    pub(crate) fn fires_of(&self, name: &str) -> impl Iterator<Item = (&Name, &Fire)> {
        let start = format!("{name} ");
        let of_schedule = start.clone();
        self.fires.after(start.as_str()).take_while(move |(key, _)| key.starts_with(&of_schedule))
    }

    /// What came of a time of a schedule, as far as its history goes back.
    pub(crate) fn fire_at(&self, name: &str, time_ms: u64) -> Option<&Fire> {
        self.fires.get(&fire_key(name, time_ms))
    }

    pub(crate) fn next_after(&self, name: &Name, after_ms: u64) -> Option<u64> {
        self.get(name)?.next_ms(&self.zones.get(name)?.zone, after_ms)
    }

    /// Sets the first time after a moment as the next one.
    pub(crate) fn plan(&mut self, name: &Name, after_ms: u64) {
        let is_paused = self.states.get(name).is_none_or(|state| state.paused.is_some());
        let next_ms = if is_paused { None } else { self.next_after(name, after_ms) };
        self.set_next(name, next_ms);
    }

    /// After a replacement, keeps a time that is overdue if the new definition has that time too. Otherwise editing the payload of a
    /// schedule would drop the runs that it has yet to make up.
    pub(crate) fn keep_next(&mut self, name: &Name, next_ms: u64, now_ms: u64) {
        if next_ms <= now_ms && self.next_after(name, next_ms.saturating_sub(1)) == Some(next_ms) {
            self.set_next(name, Some(next_ms));
        }
    }

    fn set_next(&mut self, name: &Name, next_ms: Option<u64>) {
        let Some(state) = self.states.get_mut(name) else { return };
        if let Some(before_ms) = std::mem::replace(&mut state.next_ms, next_ms) {
            self.due.remove(&(before_ms, name.clone()));
        }
        self.due.extend(next_ms.map(|next_ms| (next_ms, name.clone())));
    }
}

/// Sorted by time: the year 9999 has 15 digits.
pub(crate) fn fire_key(name: &str, time_ms: u64) -> Name {
    format!("{name} {time_ms:015}").into()
}

/// The time in a key of the history.
pub(crate) fn time_of(key: &str) -> u64 {
    key.rsplit(' ').next().and_then(|time_ms| time_ms.parse().ok()).unwrap_or(0)
}
