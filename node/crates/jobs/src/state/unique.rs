//! Unique jobs: while a job holds a key, another submit with that key to the same queue does not create a second job.
//!
//! This differs from idempotency keys (`idempotency.rs`), which let a client send the same request twice. Here, two
//! separate requests ask for the same work, such as rebuilding an index or syncing a customer. A job holds its key
//! until it starts, until it finishes, or for a fixed period. The first two cases are derived from the jobs themselves,
//! so only periods need a table.

use raftdeck_state_machine::{At, Feature, Set, Table, Tracked, digest, footprint};
use raftdeck_types::{ForwardTime, JobId, JobState, LogTime, Millis, Name, scoped};
use serde::{Deserialize, Serialize};

use super::{
    Jobs,
    ledger::{Ledger, ResourceKind},
};
use crate::job::{
    Job,
    new_job::{NewJob, Submitted},
    options::JobOption,
    unique::{IfExists, Unique, Until},
};

/// How long a tick waits after a period has ended, see [`Uniques::due_ms`].
const DROP_DELAY_MS: Millis = Millis(5_000);

/// A unique key that is held for a fixed period.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Period {
    /// In forward time, like all times of this table (see `time_rewinds.rs`).
    until_ms: ForwardTime,
    /// The reply to the submit that took the key. Duplicates get this reply once the job has finished.
    first: Submitted,
}

#[derive(Clone, Debug)]
pub(crate) struct PeriodTable;

impl Table for PeriodTable {
    const NAME: &'static str = "unique_periods";
    const IS_LARGE: bool = true;
    type Key = Name;
    type Value = Period;

    fn digest(key: &Name, period: &Period) -> u64 {
        digest(&("unique", key, period))
    }
}

/// The unique keys that are currently held.
#[derive(Clone, Debug, Default)]
pub(crate) struct Uniques {
    /// The keys that live jobs hold because of their state, scoped by queue.
    held: Set<(Name, JobId)>,
    pub(crate) periods: Tracked<PeriodTable>,
    /// The periods, ordered by end time.
    ends: Set<(ForwardTime, Name)>,
}

footprint!(Uniques { held, periods, ends });

impl Job {
    /// Returns the key that the job holds because of its state, as opposed to a period.
    fn unique_key(&self) -> Option<Name> {
        let unique = self.options.unique()?;
        let holds_key = match unique.until {
            Until::Finished => !self.state.is_final(),
            Until::Started => self.waits_for_start(),
            Until::Time { .. } => false,
        };
        holds_key.then(|| scoped(&self.queue, &unique.key))
    }

    /// Returns whether the job has yet to start, so that its work can still be replaced.
    fn waits_for_start(&self) -> bool {
        self.attempt == 0 && !self.state.is_final() && self.state != JobState::Running
    }
}

impl Uniques {
    /// Rebuilds the index after the table has been loaded.
    pub(crate) fn restore(&mut self) {
        self.ends = self.periods.iter().map(|(key, period)| (period.until_ms, key.clone())).collect();
    }

    pub(crate) fn insert(&mut self, job: &Job) {
        self.held.extend(job.unique_key().map(|key| (key, job.id)));
    }

    pub(crate) fn remove(&mut self, job: &Job) {
        if let Some(key) = job.unique_key() {
            self.held.remove(&(key, job.id));
        }
    }

    /// Drops up to `maximum` periods that have ended, oldest first.
    pub(crate) fn drop_ended(&mut self, now: ForwardTime, maximum: u32, ledger: &mut Ledger) {
        for _ in 0..maximum {
            let Some((_, key)) = self.ends.first().filter(|(until_ms, _)| *until_ms <= now).cloned() else { return };
            self.forget(&key, ledger);
        }
    }

    pub(crate) fn forget(&mut self, key: &Name, ledger: &mut Ledger) {
        if let Some(period) = self.periods.remove(key) {
            self.ends.remove(&(period.until_ms, key.clone()));
            ledger.refund(ResourceKind::UniqueKeys, key);
        }
    }

    /// Returns when a tick should drop ended periods. We wait a little, so that one tick can drop many.
    pub(crate) fn due_ms(&self) -> Option<ForwardTime> {
        self.ends.first().map(|(until_ms, _)| *until_ms + DROP_DELAY_MS)
    }

    /// Records a new job's key, if the job holds it for a fixed period.
    pub(crate) fn start_period(
        &mut self,
        queue: &Name,
        unique: &Unique,
        first: Submitted,
        now: ForwardTime,
        ledger: &mut Ledger,
    ) {
        if let Until::Time { period_ms } = unique.until {
            let key = scoped(queue, &unique.key);
            let until_ms = now + period_ms;
            if let Some(before) = self.periods.get(&key) {
                self.ends.remove(&(before.until_ms, key.clone()));
            }
            self.ends.insert((until_ms, key.clone()));
            ledger.charge_caller(ResourceKind::UniqueKeys, &key, key.len());
            self.periods.insert(key, Period { until_ms, first });
        }
    }
}

impl Jobs {
    /// Returns the job that holds a key, as the reply that a duplicate submit gets.
    pub(crate) fn holder(&self, queue: &Name, unique: &Unique, now: LogTime) -> Option<Submitted> {
        let key = scoped(queue, &unique.key);
        // The key is held either by a live job because of its state, or by a period that has not ended.
        let held = self.uniques.held.range((key.clone(), JobId(0))..).next().filter(|(held, _)| *held == key);
        let period = self.uniques.periods.get(&key).filter(|period| period.until_ms > self.rewinds.to_forward(now));
        let job = held.map(|(_, job)| *job).or_else(|| Some(period?.first.id))?;
        match self.live.get(&job) {
            Some(live) => Some(Submitted { id: job, state: live.state, index: live.submit_index, duplicate: true }),
            None => period.map(|period| Submitted { duplicate: true, ..period.first }),
        }
    }

    /// Ends the period of a live job's key early.
    pub(crate) fn end_period_of(&mut self, job: JobId) {
        let key = self.live.get(&job).and_then(|live| Some(scoped(&live.queue, &live.options.unique()?.key)));
        if let Some(key) = key
            && self.uniques.periods.get(&key).is_some_and(|period| period.first.id == job)
        {
            self.uniques.forget(&key, &mut self.ledger);
        }
    }

    pub(crate) fn is_replaceable(&self, job: JobId) -> bool {
        self.live.get(&job).is_some_and(|live| live.waits_for_start())
    }

    /// Handles a submit whose key is held by another job. Replaces that job's work if `if_exists` asks for it.
    pub(crate) fn submit_duplicate(
        &mut self,
        holder: Submitted,
        new: &NewJob,
        options: &[JobOption],
        if_exists: IfExists,
        at: At,
    ) -> Submitted {
        if !if_exists.replaces() || !self.is_replaceable(holder.id) {
            return holder;
        }
        let restart = if_exists == IfExists::Debounce;
        let has_rewinds = self.format.has(Feature::Rewinds);
        let skipped = self.skipped;
        let job = self.change(holder.id, at, |job| {
            job.replace(new, options, restart, at);
            if has_rewinds {
                job.forget_replaced_moves(new, restart, skipped, at);
            }
        });
        Submitted { state: job.state, index: at.index, ..holder }
    }
}
