//! Unique jobs: while a job holds a key, a submit with the same key, queue and handler does not create a second job.
//!
//! This differs from idempotency keys (`idempotency.rs`), which let a client send the same request twice. Here, two
//! separate requests ask for the same work, such as rebuilding an index or syncing a customer. A job holds its key
//! until it starts, until it finishes, or for a fixed period. The first two cases are derived from the jobs themselves,
//! so only periods need a table. A cancellation releases the key in each case.

use std::collections::BTreeSet;

use raftdeck_state_machine::{At, Feature, Set, Table, Tracked, digest, footprint};
use raftdeck_types::{ForwardTime, JobId, JobState, LogTime, Millis, Name, scoped};
use serde::{Deserialize, Serialize};

use super::{
    Jobs,
    batch_runs::batch_of_run,
    ledger::{Ledger, ResourceKind},
};
use crate::job::{
    Job,
    ending::Ending,
    new_job::{NewJob, Submitted},
    options::{JobOption, JobOptions},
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

    /// Records a new job's key, if the job holds it for a fixed period. `key` comes from [`Jobs::period_key`].
    pub(crate) fn start_period(
        &mut self,
        key: Name,
        unique: &Unique,
        first: Submitted,
        now: ForwardTime,
        ledger: &mut Ledger,
    ) {
        if let Until::Time { period_ms } = unique.until {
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
    /// Returns the name under which a new period of a key is stored. No queue's name has a line break.
    pub(crate) fn period_key(&self, queue: &str, handler: &str, key: &str) -> Name {
        if self.format.has(Feature::KeysOfHandlers) {
            scoped(&format!("{queue}\n{handler}"), key)
        } else {
            scoped(queue, key)
        }
    }

    /// Returns the holder of a new job's key. A stored job or schedule of a Python task may have it as `TASK:KEY`.
    pub(crate) fn holder_for(
        &self,
        new: &NewJob,
        options: &[JobOption],
        unique: &Unique,
        now: LogTime,
    ) -> Option<Submitted> {
        self.holder(&new.queue, &new.handler, &unique.key, now).or_else(|| {
            let may_be_task = self.format.has(Feature::KeysOfHandlers) && options.contains(&JobOption::UnknownHandler);
            let stored_key = may_be_task.then(|| format!("{}:{}", new.handler, unique.key))?;
            self.holder(&new.queue, &new.handler, &stored_key, now)
        })
    }

    /// Returns the job that holds a key, as the reply that a duplicate submit gets.
    pub(crate) fn holder(&self, queue: &str, handler: &str, key: &str, now: LogTime) -> Option<Submitted> {
        let in_queue = scoped(queue, key);
        let counts = |id: JobId| {
            let is_other = |job: std::sync::Arc<Job>| job.handler != handler || job.cancel_requested;
            !self.format.has(Feature::KeysOfHandlers) || !self.live.get(&id).is_some_and(is_other)
        };
        // The key is held either by a live job because of its state, or by a period that has not ended.
        let held = self.uniques.held.range((in_queue.clone(), JobId(0))..).take_while(|(held, _)| *held == in_queue);
        let held = held.map(|(_, job)| *job).find(|job| counts(*job));
        // A period from before `KeysOfHandlers` names no handler.
        let mut periods = [self.period_key(queue, handler, key), in_queue]
            .into_iter()
            .filter_map(|key| self.uniques.periods.get(&key));
        let period = periods.find(|period| period.until_ms > self.rewinds.to_forward(now) && counts(period.first.id));
        let job = held.or_else(|| Some(period?.first.id))?;
        match self.live.get(&job) {
            Some(live) => Some(Submitted { id: job, state: live.state, index: live.submit_index, duplicate: true }),
            None => period.map(|period| Submitted { duplicate: true, ..period.first }),
        }
    }

    /// Ends the period of a job's key early.
    pub(crate) fn end_period_of(&mut self, job: &Job) {
        let Some(unique) = job.options.unique() else { return };
        for key in [self.period_key(&job.queue, &job.handler, &unique.key), scoped(&job.queue, &unique.key)] {
            if self.uniques.periods.get(&key).is_some_and(|period| period.first.id == job.id) {
                self.uniques.forget(&key, &mut self.ledger);
            }
        }
    }

    /// Ends the period of a job's key if the job was cancelled on purpose, or was asked to stop.
    pub(super) fn release_if_cancelled(&mut self, job: &Job) {
        if job.options.unique().is_none() {
            return;
        }
        let is_cancelled =
            job.cancel_requested || (job.ending() == Some(Ending::Cancelled) && job.cancelled_by().is_none());
        if is_cancelled && self.format.has(Feature::KeysOfHandlers) {
            self.end_period_of(job);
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
        let skipped = self.skipped_for_moves();
        let job = self.change(holder.id, at, |job| {
            job.replace(new, options, restart, at);
            if has_rewinds {
                job.forget_replaced_moves(new, restart, skipped, at);
            }
        });
        Submitted { state: job.state, index: at.index, ..holder }
    }
}

/// What a replacement cannot change about a job.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, strum::Display)]
pub enum FixedPart {
    #[strum(to_string = "other dependencies")]
    Dependencies,
    #[strum(to_string = "another ordering key")]
    OrderingKey,
    #[strum(to_string = "another batch")]
    Batch,
    #[strum(to_string = "no suspension")]
    Suspension,
}

impl FixedPart {
    /// Returns what a replacement with these options would lose, since the holder stays as it is in that respect.
    pub(crate) fn that_differs(holder: &JobOptions, is_suspended: bool, options: &[JobOption]) -> Option<FixedPart> {
        let new = JobOptions::new(options.to_vec());
        let differences = [
            (dependencies(holder) != dependencies(&new), FixedPart::Dependencies),
            (holder.key() != new.key(), FixedPart::OrderingKey),
            (holder.batch() != new.batch(), FixedPart::Batch),
            (options.contains(&JobOption::Suspended) && !is_suspended, FixedPart::Suspension),
        ];
        differences.into_iter().find_map(|(differs, part)| differs.then_some(part))
    }
}

/// Describes each thing that a job waits for or has waited for.
fn dependencies(options: &JobOptions) -> BTreeSet<String> {
    let describe = |option: &JobOption| match option.unmet() {
        JobOption::After { job, if_failed } => Some(format!("job {job} {}", if_failed.as_str())),
        JobOption::WithoutResult(job) => Some(format!("job {job} unread")),
        JobOption::AfterBatch { batch, if_failed } => {
            Some(format!("batch {} {}", batch_of_run(&batch), if_failed.as_str()))
        }
        JobOption::Event(event) => Some(format!("event {event}")),
        _ => None,
    };
    options.iter().filter_map(describe).collect()
}
