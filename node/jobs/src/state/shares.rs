//! Shares: how much one user may hold in a group, and which requests are refused beyond that.
//!
//! A user at its share must still be able to finish its jobs. So what workers need has allowances of its own.

use std::{cmp::Reverse, collections::BTreeSet};

use raftdeck_machine::Table;
use raftdeck_types::{Name, size};
use serde::{Deserialize, Serialize};

use super::{
    Jobs,
    ledger::{Holding, Ledger, Usage, user_of_worker},
};
use crate::{ChangeSchedule, JobOption, NewJob, Op, Resume, ScheduleChange, Unique, Until};

/// Leases, registrations and steps may each take one part in so many beyond a share.
const ALLOWANCE: u64 = 4;

/// The histories of a user's schedules get one part in so many of its share.
const HISTORIES_PART: u64 = 4;

/// How many kinds of holdings a refusal names.
const NAMED_MAX: usize = 3;

/// What a user may hold; `None` is no limit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Share {
    pub memory_bytes: Option<u64>,
    /// Unfinished jobs.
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
    /// Such as `user shop holds 9.1 MB of memory (idempotency keys: 35000, jobs: 12)`.
    pub(super) fn describe(&self, user: &str) -> String {
        let mut held = Vec::from_iter(Holding::ALL.into_iter().filter(|holding| self.of(*holding).count > 0));
        held.sort_by_key(|holding| Reverse(self.of(*holding).bytes));
        let parts = held.into_iter().take(NAMED_MAX).map(|kind| format!("{}: {}", kind.as_str(), self.of(kind).count));
        format!("user {user} holds {} of memory ({})", size::format(self.bytes()), Vec::from_iter(parts).join(", "))
    }
}

impl Ledger {
    /// Why a user may add no data with so many new jobs.
    pub(crate) fn refusal(&self, user: &str, new_jobs: u64) -> Option<String> {
        let limit = self.shares.get(user)?.jobs.unwrap_or(u64::MAX);
        let jobs = self.usage(user).of(Holding::Jobs).count + new_jobs;
        if new_jobs > 0 && jobs > limit {
            return Some(format!("user {user} would have {jobs} unfinished jobs, its share is {limit}"));
        }
        self.memory_refusal(user, |_, _| true)
    }

    /// Whether the histories of a user's schedules must become shorter, so that they leave room for its jobs.
    pub(super) fn has_long_histories(&self, user: &str) -> bool {
        let share = self.shares.get(user).and_then(|share| share.memory_bytes);
        share.is_some_and(|share| self.usage(user).of(Holding::ScheduleHistories).bytes > share / HISTORIES_PART)
    }

    /// Refuses a user that is at its share of memory, if `is_spent` says the same of its allowance.
    fn memory_refusal(&self, user: &str, is_spent: impl Fn(&Usage, u64) -> bool) -> Option<String> {
        let share = self.shares.get(user)?.memory_bytes?;
        let usage = self.usage(user);
        let is_refused = usage.bytes() >= share && is_spent(&usage, share);
        is_refused.then(|| format!("{}, its share is {}", usage.describe(user), size::format(share)))
    }
}

impl Jobs {
    pub fn share(&self, user: &str) -> Share {
        self.ledger.shares.get(user).copied().unwrap_or_default()
    }

    pub fn usage(&self, user: &str) -> Usage {
        self.ledger.usage(user)
    }

    /// The users that have a share or hold anything.
    pub fn holders(&self) -> BTreeSet<&Name> {
        let with_share = self.ledger.shares.iter().map(|(user, _)| user);
        with_share.chain(self.ledger.accounts.iter().map(|(user, _)| user)).collect()
    }

    /// Why an operation is beyond the share of the user that would pay for it.
    pub(crate) fn share_refusal(&self, op: &Op) -> Option<String> {
        if self.ledger.shares.is_empty() {
            return None;
        }
        if let Some(refusal) = self.table_refusal(op) {
            return Some(refusal);
        }
        match op {
            Op::Owned(owned) => self.refusal_for(&owned.user, &owned.op),
            Op::Requeue(requeue) | Op::Resume(Resume { requeue, .. }) => {
                self.ledger.refusal(requeue.job.options.owner()?, 1)
            }
            Op::ChangeSchedule(ChangeSchedule { name, change: ScheduleChange::Backfill { .. } }) => {
                self.ledger.refusal(self.ledger.payer(Holding::Schedules, name)?, 1)
            }
            Op::Claim(claim) | Op::ClaimInTurn(claim) => {
                self.ledger.memory_refusal(user_of_worker(&claim.worker)?, |usage, share| {
                    usage.of(Holding::Leases).bytes > share / ALLOWANCE
                })
            }
            Op::Register(register) if register.grows(self) => {
                self.ledger.memory_refusal(user_of_worker(&register.worker)?, |usage, share| {
                    usage.of(Holding::Workers).bytes > share / ALLOWANCE
                })
            }
            Op::Report(report) if !report.progress.steps.is_empty() => {
                let owner = self.live.unpacked(report.lease.job)?.options.owner()?;
                self.ledger.memory_refusal(owner, |usage, share| {
                    usage.of(Holding::Jobs).bytes > share.saturating_add(share / ALLOWANCE)
                })
            }
            _ => None,
        }
    }

    /// Why the share of a user has no room for a submit or a schedule. A submit that is only repeated needs none.
    pub fn refusal_for(&self, user: &str, op: &Op) -> Option<String> {
        self.ledger.shares.get(user)?;
        if let Op::SetSchedule(set) | Op::SetScheduleWith(set) = op.unowned() {
            return self.ledger.refusal(user, 0).filter(|_| set.grows(self, user));
        }
        let new_jobs = op.new_jobs().filter(|job| !self.is_repeated(job)).count() as u64;
        self.ledger.refusal(user, new_jobs).filter(|_| new_jobs > 0).or_else(|| self.results_refusal(user, op))
    }

    /// One bulk can name parents with gigabytes of results, so the room for those may not cross the share.
    fn results_refusal(&self, user: &str, op: &Op) -> Option<String> {
        let share = self.share(user).memory_bytes?;
        let new = op.jobs_with_options().filter(|(job, _)| !self.is_repeated(job));
        let parents = new.flat_map(|(_, options)| options).filter_map(JobOption::awaited_parent);
        let unreserved = BTreeSet::from_iter(parents.filter(|parent| !self.ledger.has_reserved_result(user, *parent)));
        let needed = unreserved.len() as u64 * Holding::ResultRoom.price(0);
        let held = self.usage(user).bytes();
        (needed > 0 && held + needed > share).then(|| {
            let [held, needed, share] = [held, needed, share].map(size::format);
            format!("user {user} holds {held} and needs {needed} for results of parents, its share is {share}")
        })
    }

    /// Why a user may add no key and no key lease. Keys have no owner, so all `key_bytes` of the group count against its share, and
    /// against half of the memory `limit`.
    pub fn keys_refusal(&self, user: &str, key_bytes: u64, limit: u64) -> Option<String> {
        let share = self.share(user).memory_bytes?.min(limit / 2);
        (key_bytes >= share).then(|| {
            let [held, share] = [key_bytes, share].map(size::format);
            format!("user {user} may add no keys: all keys and their history hold {held}, its share is {share}")
        })
    }

    fn is_repeated(&self, job: &NewJob) -> bool {
        job.idempotency_key.as_deref().is_some_and(|key| self.keys.table.get(key).is_some())
    }

    /// Keys outlive their jobs by up to a day. So those of a user without a share get only half of the memory `limit`.
    pub(crate) fn default_share_refusal(&self, op: &Op, limit: u64) -> Option<String> {
        let Op::Owned(owned) = op else { return None };
        let usage = self.usage(&owned.user).without_reserved();
        let kept_bytes = usage.of(Holding::IdempotencyKeys).bytes + usage.of(Holding::UniqueKeys).bytes;
        if kept_bytes < limit / 2 || self.share(&owned.user).memory_bytes.is_some() {
            return None;
        }
        let is_period =
            |option: &JobOption| matches!(option, JobOption::Unique(Unique { until: Until::Time { .. }, .. }));
        let mut new = op.jobs_with_options().filter(|(job, _)| !self.is_repeated(job));
        let adds_key = new.any(|(job, options)| job.idempotency_key.is_some() || options.iter().any(is_period));
        adds_key.then(|| {
            format!(
                "{}, the limit for the keys of a user without a share is {}",
                usage.describe(&owned.user),
                size::format(limit / 2)
            )
        })
    }
}
