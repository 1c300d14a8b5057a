//! The room of a worker for jobs, which the claims in all groups share.

use std::{collections::BTreeMap, pin::pin, sync::Arc, time::Duration};

use futures_util::future::join;
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore, SemaphorePermit},
    time::timeout,
};

use super::Options;
use crate::wire::ClaimedJob;

/// How long a job that has ended keeps a shared slot while its group does not answer.
const SETTLING_MAX: Duration = Duration::from_secs(1);

pub(super) struct Slots {
    /// Whether jobs come from several groups.
    pub(super) are_shared: bool,
    free: Arc<Semaphore>,
    /// Room for as many jobs again that have ended, and wait for the answer to that.
    settling: Arc<Semaphore>,
    claim_max: usize,
    /// The capacities of labels. A group counts only its own jobs against them.
    labels: BTreeMap<String, Arc<Semaphore>>,
}

/// The room for one job.
pub(super) struct Slot {
    is_shared: bool,
    _permit: OwnedSemaphorePermit,
    settling: Arc<Semaphore>,
    /// By name, so that no two jobs wait for each other.
    labels: Vec<Arc<Semaphore>>,
}

impl Slots {
    pub(super) fn new(options: &Options, are_shared: bool) -> Slots {
        let room = |count: u32| Arc::new(Semaphore::new(count as usize));
        let limited = options.labels.iter().filter(|(_, capacity)| are_shared && **capacity > 0);
        Slots {
            are_shared,
            free: room(options.concurrency),
            settling: room(options.concurrency),
            // A claim in a group that has just lost its quorum holds its slots for seconds.
            claim_max: options.concurrency.div_ceil(if are_shared { 2 } else { 1 }) as usize,
            labels: limited.map(|(name, capacity)| (name.clone(), room(*capacity))).collect(),
        }
    }

    /// Waits until a slot is free, then takes the slots for one claim. The groups take turns.
    pub(super) async fn take(&self) -> OwnedSemaphorePermit {
        let mut slots = Arc::clone(&self.free).acquire_owned().await.expect("the semaphore is never closed");
        while slots.num_permits() < self.claim_max
            && let Ok(slot) = Arc::clone(&self.free).try_acquire_owned()
        {
            slots.merge(slot);
        }
        slots
    }

    /// Gives a job one of the slots of its claim.
    pub(super) fn assign(&self, taken: &mut OwnedSemaphorePermit, job: &ClaimedJob) -> Option<Slot> {
        let labels = self.labels.iter().filter(|(name, _)| job.needs.contains(name)).map(|(_, room)| Arc::clone(room));
        Some(Slot {
            is_shared: self.are_shared,
            _permit: taken.split(1)?,
            settling: Arc::clone(&self.settling),
            labels: labels.collect(),
        })
    }
}

impl Slot {
    /// Waits until each label of the job has room for it.
    pub(super) async fn labels(&self) -> Vec<SemaphorePermit<'_>> {
        let mut permits = Vec::new();
        for label in &self.labels {
            permits.extend(label.acquire().await);
        }
        permits
    }

    /// Frees the slot as soon as the job begins to settle, so that the next claim shares its round. If too many ends have no answer yet, it
    /// waits for this one's, unless that takes long and other groups may need the slot.
    pub(super) async fn free_after(self, settling: impl Future<Output = ()>) {
        let mut settling = pin!(settling);
        if let Ok(_room) = Arc::clone(&self.settling).try_acquire_owned() {
            join(settling, async { drop(self) }).await;
        } else if !self.is_shared {
            settling.await;
        } else if timeout(SETTLING_MAX, &mut settling).await.is_err() {
            drop(self);
            settling.await;
        }
    }
}
