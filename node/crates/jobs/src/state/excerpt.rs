//! A copy of the in-memory jobs in an id range, so that a search can scan them on another thread.
//!
//! Taking an excerpt is cheap for the replica. *Warm* jobs, which are fully in memory, are shared by reference. *Cold*
//! jobs stay packed in their pages (see `live.rs`).

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
    sync::Arc,
};

use raftdeck_state_machine::Skipped;
use raftdeck_types::{JobId, JobState};

use super::{
    Jobs, has_begun,
    live::unpack_from,
    page::{PAGE_SLOTS, Page},
};
use crate::job::{FinishedJobs, Job};

/// Maximum number of jobs that an excerpt takes from each table.
const JOBS_MAX: usize = 4096;

#[derive(Clone, Debug)]
pub struct Excerpt {
    /// The id range covered. The excerpt has every in-memory job in this range that may be in a requested state.
    pub ids: Range<JobId>,
    /// Finished jobs that were deleted, although the state database or this excerpt may still have them.
    pub deleted: Vec<FinishedJobs>,
    /// Jobs whose finished record in the state database is obsolete.
    pub withdrawn: BTreeSet<JobId>,
    /// Converts the times of leases to log time.
    pub skipped: Skipped,
    warm: BTreeMap<JobId, Arc<Job>>,
    pages: BTreeMap<u64, Page>,
}

impl Jobs {
    /// Copies the newest jobs with an id below `before`.
    pub fn excerpt(&self, before: JobId, states: &[JobState]) -> Excerpt {
        let before = before.min(self.next_id);
        let wants = |is: fn(JobState) -> bool| states.iter().any(|state| is(*state));
        let mut live = Vec::new();
        let mut pages = Vec::new();
        // Waiting jobs can be anywhere among the live jobs. Running and retryable ("begun") jobs have their own index,
        // which is cheaper if we need no other live jobs.
        if wants(|state| !state.is_final() && !has_begun(state)) {
            live.extend(self.live.warm_before(before).take(JOBS_MAX));
            pages.extend(self.live.pages_before(before).take(JOBS_MAX / PAGE_SLOTS as usize));
        } else if wants(has_begun) {
            live.extend(self.begun.range(..before).rev().take(JOBS_MAX).map(|id| self.live.expect(*id)));
        }
        let mut finished = Vec::new();
        let mut withdrawn = Vec::new();
        if wants(JobState::is_final) {
            finished.extend(self.finished.range(..before).rev().take(JOBS_MAX).map(|(_, job)| Arc::clone(job)));
            withdrawn.extend(self.withdrawn().range(..before).rev().take(JOBS_MAX));
        }
        // If we truncated any table, the excerpt is only complete down to the highest id at which that happened.
        let truncated_at = [
            live.get(JOBS_MAX - 1).map(|job| job.id),
            pages.get(JOBS_MAX / PAGE_SLOTS as usize - 1).map(|(number, _)| JobId(number * PAGE_SLOTS)),
            finished.get(JOBS_MAX - 1).map(|job| job.id),
            withdrawn.get(JOBS_MAX - 1).copied(),
        ];
        Excerpt {
            ids: truncated_at.into_iter().flatten().max().unwrap_or(JobId(0))..before,
            deleted: self.deleted.clone(),
            withdrawn: withdrawn.into_iter().collect(),
            skipped: self.skipped,
            warm: live.into_iter().chain(finished).map(|job| (job.id, job)).collect(),
            pages: pages.into_iter().collect(),
        }
    }
}

impl Excerpt {
    /// Returns the ids of the excerpt's jobs, oldest first.
    pub fn job_ids(&self) -> Vec<JobId> {
        let cold = self.pages.iter().flat_map(|(number, page)| {
            (0..PAGE_SLOTS).filter(|slot| page.has(*slot)).map(move |slot| JobId(number * PAGE_SLOTS + slot))
        });
        let mut ids = Vec::from_iter(self.warm.keys().copied().chain(cold).filter(|id| self.ids.contains(id)));
        ids.sort();
        ids
    }

    /// Returns a job from the excerpt. Its payload may be absent.
    pub fn job(&self, id: JobId) -> Option<Arc<Job>> {
        self.warm.get(&id).cloned().or_else(|| unpack_from(self.pages.get(&(id.0 / PAGE_SLOTS))?, id))
    }

    /// Returns whether a job of the excerpt is cold, which means that its record in the state database is current.
    pub fn is_cold(&self, id: JobId) -> bool {
        !self.warm.contains_key(&id)
    }
}
