//! Shares (per-user quotas): how much a user may hold in a group, and which requests are refused beyond that.
//!
//! A user who has reached their share must still be able to finish their jobs, so workers get separate allowances.
//!
//! - A user's leases and worker registrations may each exceed the share by a quarter.
//! - Reports of finished steps are refused once the user's jobs exceed the share by a quarter.
//! - A schedule is charged to the user who last defined it.
//! - A user with a share may register half of the workers, handlers and schedules that other users leave free, but at
//!   least 100.

use std::{cmp::Reverse, collections::BTreeSet};

use raftdeck_state_machine::{Feature, Table};
use raftdeck_types::{Name, size};
use serde::{Deserialize, Serialize};

use super::{
    Jobs,
    ledger::{Ledger, ResourceKind, Usage, user_of_worker},
    limit_reached::Limit,
};
use crate::{ChangeSchedule, JobOption, NewJob, Op, Retry, ScheduleChange, Unique, Until};

/// Leases, registrations and steps may each exceed a share by 1/`ALLOWANCE` of the share.
const ALLOWANCE: u64 = 4;

/// A user's schedule histories may use 1/`HISTORY_DIVISOR` of the user's share.
const HISTORY_DIVISOR: u64 = 4;

/// Maximum number of resource kinds that a refusal lists.
const LISTED_KINDS_MAX: usize = 3;

/// What a user may hold. `None` means unlimited.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Share {
    pub memory_bytes: Option<u64>,
    /// Maximum number of unfinished jobs.
    pub jobs: Option<u64>,
}

#[derive(Clone, Debug)]
pub(crate) struct ShareTable;

impl Table for ShareTable {
    const NAME: &'static str = "shares";
    type Key = Name;
    type Value = Share;
}

impl Usage {
    /// Formats the usage, e.g. `user shop holds 9.1 MB of memory (idempotency keys: 35000, jobs: 12)`.
    pub(super) fn describe(&self, user: &str) -> String {
        let mut held = Vec::from_iter(ResourceKind::ALL.into_iter().filter(|holding| self.of(*holding).count > 0));
        held.sort_by_key(|holding| Reverse(self.of(*holding).bytes));
        let parts =
            held.into_iter().take(LISTED_KINDS_MAX).map(|kind| format!("{}: {}", kind.as_str(), self.of(kind).count));
        format!("user {user} holds {} of memory ({})", size::format(self.bytes()), Vec::from_iter(parts).join(", "))
    }
}

impl Ledger {
    /// Returns the limit that prevents a user from adding more data, including `new_jobs` jobs.
    pub(crate) fn refusal(&self, user: &str, new_jobs: u64) -> Option<Limit> {
        let limit = self.shares.get(user)?.jobs.unwrap_or(u64::MAX);
        let jobs = self.usage(user).of(ResourceKind::Jobs).count + new_jobs;
        if new_jobs > 0 && jobs > limit {
            return Some(Limit::ShareOfJobs { user: user.into(), jobs, share: limit });
        }
        self.memory_refusal(user, |_, _| true)
    }

    /// Returns whether a user's schedule histories must be trimmed to leave room for the user's jobs.
    pub(super) fn has_long_histories(&self, user: &str) -> bool {
        let share = self.shares.get(user).and_then(|share| share.memory_bytes);
        share.is_some_and(|share| self.usage(user).of(ResourceKind::ScheduleHistories).bytes > share / HISTORY_DIVISOR)
    }

    /// Returns a refusal if a user has reached their memory share and has also used up any extra allowance. `is_spent`
    /// decides the latter, given the user's usage and share.
    fn memory_refusal(&self, user: &str, is_spent: impl Fn(&Usage, u64) -> bool) -> Option<Limit> {
        let share = self.shares.get(user)?.memory_bytes?;
        let usage = self.usage(user);
        let is_refused = usage.bytes() >= share && is_spent(&usage, share);
        is_refused.then(|| Limit::ShareOfMemory { user: user.into(), usage: usage.into(), share })
    }
}

impl Jobs {
    pub fn share(&self, user: &str) -> Share {
        self.ledger.shares.get(user).copied().unwrap_or_default()
    }

    pub fn usage(&self, user: &str) -> Usage {
        self.ledger.usage(user)
    }

    /// Returns the users who have a share or hold anything.
    pub fn holders(&self) -> BTreeSet<&Name> {
        let with_share = self.ledger.shares.iter().map(|(user, _)| user);
        with_share.chain(self.ledger.users()).collect()
    }

    /// Returns the limit that an operation would exceed in the share of the user who would pay for it.
    pub(crate) fn share_refusal(&self, op: &Op, user: Option<&str>) -> Option<Limit> {
        if self.ledger.shares.is_empty() {
            return None;
        }
        if let Some(refusal) = self.table_refusal(op, user) {
            return Some(refusal);
        }
        match op {
            Op::Submit(_) | Op::SetSchedule(_) => self.new_jobs_refusal(user?, op),
            Op::Retry(Retry { record: Some(requeue), .. }) => self.ledger.refusal(requeue.job.options.owner()?, 1),
            Op::ChangeSchedule(ChangeSchedule { name, change: ScheduleChange::Backfill { .. } }) => {
                self.ledger.refusal(self.ledger.payer(ResourceKind::Schedules, name)?, 1)
            }
            Op::RunSchedule(run) if self.job_retried_by_run(&run.name).is_none() => {
                // A run that replaces a stuck job does not increase the number of jobs.
                let adds_job = self.superseded_job(&run.name).is_none();
                self.ledger.refusal(self.ledger.payer(ResourceKind::Schedules, &run.name)?, adds_job.into())
            }
            Op::Claim(claim) => self.ledger.memory_refusal(user_of_worker(&claim.worker)?, |usage, share| {
                usage.of(ResourceKind::Leases).bytes > share / ALLOWANCE
            }),
            Op::Register(register) if register.grows(self) => {
                self.ledger.memory_refusal(user_of_worker(&register.worker)?, |usage, share| {
                    usage.of(ResourceKind::Workers).bytes > share / ALLOWANCE
                })
            }
            Op::Report(report) if !report.progress.steps.is_empty() => {
                let owner = self.live.unpacked(report.lease.job)?.options.owner()?;
                self.ledger.memory_refusal(owner, |usage, share| {
                    usage.of(ResourceKind::Jobs).bytes > share.saturating_add(share / ALLOWANCE)
                })
            }
            _ => None,
        }
    }

    /// Returns the limit that a submit or schedule would exceed in a user's share. Repeated submits are always allowed.
    pub(crate) fn new_jobs_refusal(&self, user: &str, op: &Op) -> Option<Limit> {
        self.ledger.shares.get(user)?;
        if let Op::SetSchedule(set) = op {
            let refusal = self.ledger.refusal(user, 0)?;
            return set.grows(self, user).then_some(refusal);
        }
        let new_jobs = op.new_jobs().filter(|job| !self.is_repeated(job)).count() as u64;
        let refusal = if new_jobs > 0 { self.ledger.refusal(user, new_jobs) } else { None };
        refusal.or_else(|| self.results_refusal(user, op))
    }

    /// Checks that the space reserved for parent results fits into the share. Only older log formats reserve any.
    fn results_refusal(&self, user: &str, op: &Op) -> Option<Limit> {
        if self.format.has(Feature::LowerCharges) {
            return None;
        }
        let share = self.share(user).memory_bytes?;
        let new = op.jobs_with_options().filter(|(job, _)| !self.is_repeated(job));
        let parents = new.flat_map(|(_, options)| options).filter_map(JobOption::awaited_parent);
        let unreserved =
            parents.filter(|parent| !self.ledger.has_reserved_result(user, *parent)).collect::<BTreeSet<_>>();
        let needed = ResourceKind::ResultRoom.amount(unreserved.len() as u64, 0, self.format).bytes;
        let held = self.usage(user).bytes();
        (needed > 0 && held + needed > share).then(|| Limit::ShareForResults { user: user.into(), held, needed, share })
    }

    /// Returns whether a job's idempotency key is in the table, in which case we expect the submit to add nothing.
    fn is_repeated(&self, job: &NewJob) -> bool {
        job.idempotency_key.as_deref().is_some_and(|key| self.keys.table.get(key).is_some())
    }

    /// Returns whether an operation only repeats earlier submits, and so needs no memory.
    pub fn is_repeated_submit(&self, op: &Op) -> bool {
        matches!(op, Op::Submit(_)) && op.new_jobs().all(|job| self.is_repeated(job))
    }

    /// For a user without a share of memory, returns what the user's idempotency keys and time-limited unique keys are
    /// charged, and how much of the group's `memory_bytes` they may take.
    pub fn keys_without_share(&self, user: &str, memory_bytes: u64) -> Option<(u64, u64)> {
        let usage = self.usage(user);
        let kept_bytes = usage.of(ResourceKind::IdempotencyKeys).bytes + usage.of(ResourceKind::UniqueKeys).bytes;
        self.share(user).memory_bytes.is_none().then_some((kept_bytes, memory_bytes / 2))
    }

    /// Limits the keys of a user without a share, because keys can outlive their jobs by a day.
    pub(crate) fn default_share_refusal(&self, user: &str, op: &Op, memory_bytes: u64) -> Option<Limit> {
        op.new_jobs().next()?;
        let (kept_bytes, limit) = self.keys_without_share(user, memory_bytes)?;
        if kept_bytes < limit {
            return None;
        }
        // The user is over the limit. Refuse only requests that add an idempotency key or a time-limited unique key.
        let is_period =
            |option: &JobOption| matches!(option, JobOption::Unique(Unique { until: Until::Time { .. }, .. }));
        let mut new = op.jobs_with_options().filter(|(job, _)| !self.is_repeated(job));
        let adds_key = new.any(|(job, options)| job.idempotency_key.is_some() || options.iter().any(is_period));
        let usage = self.usage(user).without_reserved();
        adds_key.then(|| Limit::KeysWithoutShare { user: user.into(), usage: usage.into(), limit })
    }
}
