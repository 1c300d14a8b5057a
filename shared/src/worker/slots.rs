//! The slots that limit a worker's concurrency. Each running job occupies a slot, and all groups draw on the same
//! slots. To *settle* a job is to report its outcome to the cluster.

use std::{collections::BTreeMap, pin::pin, sync::Arc, time::Duration};

use futures_util::future::join;
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore, SemaphorePermit},
    time::timeout,
};

use super::Options;
use crate::wire::ClaimedJob;

/// How long a finished job keeps a shared slot while its group is not answering.
const SETTLING_MAX: Duration = Duration::from_secs(1);

pub(super) struct Slots {
    /// Whether jobs come from several groups.
    pub(super) are_shared: bool,
    free: Arc<Semaphore>,
    /// Permits for finished jobs whose settlement is still in flight. There are as many as there are slots.
    settling: Arc<Semaphore>,
    /// Maximum number of slots that one claim may take.
    claim_max: usize,
    /// The capacity of each label. We enforce it here because a group only counts its own jobs.
    labels: BTreeMap<String, Arc<Semaphore>>,
}

/// The slot of one job.
pub(super) struct Slot {
    is_shared: bool,
    _permit: OwnedSemaphorePermit,
    settling: Arc<Semaphore>,
    /// Sorted by label name, so that jobs acquire them in the same order and cannot deadlock.
    labels: Vec<Arc<Semaphore>>,
}

impl Slots {
    pub(super) fn new(options: &Options, are_shared: bool) -> Slots {
        let semaphore = |count: u32| Arc::new(Semaphore::new(count as usize));
        let limited = options.labels.iter().filter(|(_, capacity)| are_shared && **capacity > 0);
        Slots {
            are_shared,
            free: semaphore(options.concurrency),
            settling: semaphore(options.concurrency),
            // Give a claim at most half of any shared slots. If its group has just lost quorum, it holds them for
            // seconds.
            claim_max: options.concurrency.div_ceil(if are_shared { 2 } else { 1 }) as usize,
            labels: limited.map(|(name, capacity)| (name.clone(), semaphore(*capacity))).collect(),
        }
    }

    /// Waits for a free slot, then takes as many as one claim may use. Groups are served in turn.
    pub(super) async fn take(&self) -> OwnedSemaphorePermit {
        let mut slots = Arc::clone(&self.free).acquire_owned().await.expect("the semaphore is never closed");
        while slots.num_permits() < self.claim_max
            && let Ok(slot) = Arc::clone(&self.free).try_acquire_owned()
        {
            slots.merge(slot);
        }
        slots
    }

    /// Assigns a job one of the slots taken for its claim.
    pub(super) fn assign(&self, taken: &mut OwnedSemaphorePermit, job: &ClaimedJob) -> Option<Slot> {
        let labels =
            self.labels.iter().filter(|(name, _)| job.needs.contains(name)).map(|(_, semaphore)| Arc::clone(semaphore));
        Some(Slot {
            is_shared: self.are_shared,
            _permit: taken.split(1)?,
            settling: Arc::clone(&self.settling),
            labels: labels.collect(),
        })
    }
}

impl Slot {
    /// Waits until each label that the job needs has spare capacity.
    pub(super) async fn labels(&self) -> Vec<SemaphorePermit<'_>> {
        let mut permits = Vec::new();
        for label in &self.labels {
            permits.extend(label.acquire().await);
        }
        permits
    }

    /// Runs `settling` and frees the slot. Normally the slot is freed right away, so that the next claim can share a
    /// Raft round with the settlement. If too many settlements are in flight, the slot is kept until this one
    /// completes, but a shared slot for no longer than `SETTLING_MAX`.
    pub(super) async fn free_after(self, settling: impl Future<Output = ()>) {
        let mut settling = pin!(settling);
        if let Ok(_settling_permit) = Arc::clone(&self.settling).try_acquire_owned() {
            join(settling, async { drop(self) }).await;
        } else if !self.is_shared {
            settling.await;
        } else if timeout(SETTLING_MAX, &mut settling).await.is_err() {
            drop(self);
            settling.await;
        }
    }
}
