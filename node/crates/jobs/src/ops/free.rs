//! Frees what a user holds, one bounded step at a time. We free idle handlers and idempotency keys first, then
//! time-limited unique keys, and finally (if requested) unfinished jobs.

use raftdeck_state_machine::At;
use raftdeck_types::{JobId, Name};
use serde::{Deserialize, Serialize};

use super::{JobChange, job_op::JobOp};
use crate::{
    job::event::{JobEvent, JobSpan},
    limits::WORKER_TTL_MS,
    state::{Jobs, ledger::ResourceKind},
};

/// One step of freeing a user's resources. The caller repeats it with the returned cursor until there is none.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Free {
    pub user: Name,
    pub terminates_jobs: bool,
    pub from: FreeCursor,
}

/// Where the next step resumes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum FreeCursor {
    #[default]
    IdempotencyKeys,
    UniqueKeysAfter(Name),
    JobsBefore(JobId),
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Freed {
    pub keys: u64,
    pub jobs: u64,
    /// `None` after the last step.
    pub next: Option<FreeCursor>,
}

impl JobOp for Free {
    type Reply = Freed;

    fn describe(&self) -> String {
        format!("free what user {} holds", self.user)
    }

    fn apply(&self, jobs: &mut Jobs, at: At, events: &mut Vec<JobEvent>) -> Freed {
        let maximum = jobs.moves_max() as usize;
        match &self.from {
            FreeCursor::IdempotencyKeys => {
                self.forget_idle_handlers(jobs, at);
                let keys = jobs.keys.drop_for_user(&self.user, maximum, &mut jobs.ledger);
                // A full step may have left more keys, so repeat this phase. Otherwise move on to the unique keys.
                let next =
                    if keys == maximum { self.from.clone() } else { FreeCursor::UniqueKeysAfter(Name::default()) };
                Freed { keys: keys as u64, jobs: 0, next: Some(next) }
            }
            FreeCursor::UniqueKeysAfter(after) => self.free_unique_keys(jobs, after, maximum),
            FreeCursor::JobsBefore(before) if self.terminates_jobs => {
                self.terminate(jobs, *before, maximum, at, events)
            }
            FreeCursor::JobsBefore(_) => Freed::default(),
        }
    }
}

impl Free {
    /// Forgets the user's handlers and tasks that no worker has registered lately. The tables are small enough for a single step.
    fn forget_idle_handlers(&self, jobs: &mut Jobs, at: At) {
        if !self.holds(jobs, ResourceKind::RegisteredHandlers) {
            return;
        }
        let now = jobs.skipped.to_steady(at.now);
        let idle = jobs.workers.handlers.iter().filter(|(_, seen_ms)| now - **seen_ms >= WORKER_TTL_MS);
        for name in Vec::from_iter(idle.map(|(name, _)| name.clone())) {
            if jobs.ledger.payer(ResourceKind::RegisteredHandlers, &name) == Some(&self.user) {
                jobs.forget_handler(&name);
            }
        }
        // The user may also have declared a task whose name another user had registered first.
        let is_idle = |worker: &Name| jobs.workers.table.get(worker).is_none();
        let idle = jobs.tasks.iter().filter(|(_, declaration)| is_idle(&declaration.worker));
        for key in Vec::from_iter(idle.map(|(key, _)| key.clone())) {
            if jobs.ledger.payer(ResourceKind::RegisteredHandlers, &key) == Some(&self.user) {
                jobs.forget_task(&key);
            }
        }
    }

    /// Scans up to `maximum` time-limited unique keys after `after`, and frees those that are charged to the user.
    fn free_unique_keys(&self, jobs: &mut Jobs, after: &Name, maximum: usize) -> Freed {
        let mut scanned = Vec::from_iter(jobs.uniques.periods.after(after).take(maximum).map(|(key, _)| key.clone()));
        let mut keys = 0;
        for key in &scanned {
            if jobs.ledger.payer(ResourceKind::UniqueKeys, key) == Some(&self.user) {
                jobs.uniques.forget(key, &mut jobs.ledger);
                keys += 1;
            }
        }
        // Move on to the jobs once the scan is complete, or the user has no unique keys left.
        let next = match scanned.pop() {
            Some(last) if self.holds(jobs, ResourceKind::UniqueKeys) => Some(FreeCursor::UniqueKeysAfter(last)),
            _ if self.terminates_jobs => Some(FreeCursor::JobsBefore(jobs.next_id)),
            _ => None,
        };
        Freed { keys, jobs: 0, next }
    }

    /// Scans up to `maximum` live jobs with ids below `before`, newest first, and terminates those that the user owns.
    fn terminate(&self, jobs: &mut Jobs, before: JobId, maximum: usize, at: At, events: &mut Vec<JobEvent>) -> Freed {
        let mut owned = Vec::new();
        let mut last = None;
        for job in jobs.live.before(before).take(maximum) {
            last = Some(job.id);
            if job.options.owner() == Some(&self.user) {
                owned.push(job.id);
            }
        }
        owned.reverse();
        for id in &owned {
            jobs.change(*id, at, |job| job.terminate(at));
        }
        let count = owned.len() as u64;
        events.extend(JobSpan::of(owned).map(|jobs| JobEvent::ChangedTogether { jobs, change: JobChange::Terminate }));
        let next = if self.holds(jobs, ResourceKind::Jobs) { last.map(FreeCursor::JobsBefore) } else { None };
        Freed { keys: 0, jobs: count, next }
    }

    /// Returns whether the user is still charged for anything of this kind.
    fn holds(&self, jobs: &Jobs, holding: ResourceKind) -> bool {
        jobs.usage(&self.user).of(holding).count > 0
    }
}
