//! Tracks and renews the worker's leases, and tells a job when it must stop.
//!
//! The renewal loop and the job tasks share the [`Leases`] table. A task sees only its own lease, and waits for
//! [`Lease::stopped`] while it works. The lease is renewed until the task drops its [`Renewal`].
//!
//! # Invariants
//!
//! - We measure a lease from the moment we *sent* the claim or renewal. The cluster measures from when it *received*
//!   the request, so a lease never lasts longer here than in the cluster.
//! - Leases run in cluster time, which a console can stop in slow motion.
//! - A job whose lease cannot be renewed is stopped early enough to kill its program before the deadline.
//! - All leases in a group are renewed together, as soon as any of them is a third of the way through.

use std::{
    collections::BTreeMap,
    convert::Infallible,
    pin::pin,
    sync::{
        Arc, Mutex, MutexGuard,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use raftdeck_types::limits::LEASES_MAX;
use tokio::{
    sync::{Notify, watch},
    time::Instant,
};

use super::backoff::Backoff;
use crate::{
    client::{Client, ClientError},
    cluster_time::{self, sleep_until},
    ids::{JobId, LeaseToken},
    wire,
};

/// Maximum time between SIGTERM and SIGKILL for a program that must stop.
pub(super) const GRACE: Duration = Duration::from_secs(1);

/// Maximum time reserved for stopping a job before its lease expires. A short lease reserves a quarter of its length.
const MARGIN_MAX: Duration = Duration::from_secs(2);

/// Why a job must stop.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stop {
    Cancelled,
    Shutdown,
    /// The cluster refused to renew the lease: the job may already run elsewhere.
    Lost,
    /// The cluster is not answering and the lease is about to expire, so the job may soon run elsewhere.
    Unrenewed,
}

impl Stop {
    pub(super) fn to_wire(self) -> wire::StopReason {
        match self {
            Stop::Cancelled => wire::StopReason::Cancelled,
            Stop::Shutdown => wire::StopReason::Shutdown,
            Stop::Lost => wire::StopReason::LeaseLost,
            Stop::Unrenewed => wire::StopReason::LeaseUnrenewed,
        }
    }
}

/// A job and its claim's token. The token alone is not unique, because one claim can lease several jobs.
type LeaseId = (JobId, LeaseToken);

#[derive(Clone, Copy, Debug)]
struct LeaseState {
    /// When the claim or the last successful renewal was sent.
    sent: Instant,
    length: Duration,
    stop: Option<Stop>,
}

impl LeaseState {
    fn deadline(&self) -> Instant {
        self.sent + self.length
    }

    /// Returns when the job must stop if the lease has not been renewed.
    fn stop_at(&self) -> Instant {
        self.deadline() - (self.length / 4).min(MARGIN_MAX)
    }

    /// Returns when the lease is due for renewal.
    fn renew_at(&self) -> Instant {
        self.sent + self.length / 3
    }
}

/// All leases that this worker holds in one group.
pub(super) struct Leases {
    /// The lease length to request in renewals.
    length: Duration,
    held: Mutex<BTreeMap<LeaseId, watch::Sender<LeaseState>>>,
    /// Wakes the renewal loop when a lease is added.
    added: Notify,
    /// The number of leases across all groups, shown in the node's status.
    count: Arc<AtomicU64>,
}

impl Leases {
    pub(super) fn new(length: Duration, count: Arc<AtomicU64>) -> Leases {
        Leases { length, held: Mutex::default(), added: Notify::new(), count }
    }

    /// Adds the lease of a job that was just claimed.
    pub(super) fn hold(
        self: &Arc<Self>,
        job: &wire::ClaimedJob,
        claim_sent: Instant,
        stop: Option<Stop>,
    ) -> (Lease, Renewal) {
        let id = (JobId(job.id), LeaseToken(job.token));
        let state = LeaseState { sent: claim_sent, length: Duration::from_millis(job.lease_ms), stop };
        let (sender, state) = watch::channel(state);
        self.change(|held| held.insert(id, sender));
        self.added.notify_one();
        (Lease { state }, Renewal { id, leases: Arc::clone(self) })
    }

    /// Asks every job to stop.
    pub(super) fn stop_all(&self, stop: Stop) {
        for state in self.lock().values() {
            state.send_modify(|state| state.stop = state.stop.or(Some(stop)));
        }
    }

    /// Renews the leases whenever one is due.
    pub(super) async fn renew_forever(&self, client: &Client) -> Infallible {
        let mut backoff = Backoff::new("renewing leases");
        loop {
            let Some(due) = self.live().into_iter().map(|(_, state)| state.renew_at()).min() else {
                self.added.notified().await;
                continue;
            };
            tokio::select! {
                () = sleep_until(due) => {}
                () = self.added.notified() => continue,
            }
            match self.renew(client).await {
                Ok(()) => backoff.succeeded(),
                Err(error) => backoff.failed(&error).await,
            }
        }
    }

    async fn renew(&self, client: &Client) -> Result<(), ClientError> {
        for batch in self.live().chunks(LEASES_MAX) {
            let leases = batch.iter().map(|((job, token), _)| wire::LeaseRef { job: job.0, token: token.0 }).collect();
            let request =
                wire::HeartbeatLeasesRequest { leases, lease_ms: self.length.as_millis() as u64, session: None };
            let sent = cluster_time::now();
            let reply = client.heartbeat(request, self.length / 3).await?;
            for ((id, _), renewal) in batch.iter().zip(&reply.renewals) {
                self.renewed(id, sent, renewal);
            }
        }
        Ok(())
    }

    /// Applies the cluster's answer to a renewal that was sent at `sent`.
    fn renewed(&self, id: &LeaseId, sent: Instant, renewal: &wire::LeaseRenewal) {
        // A job that ended during the renewal is no longer in the table.
        if let Some(state) = self.lock().get(id) {
            state.send_modify(|state| match &renewal.outcome {
                Some(wire::lease_renewal::Outcome::DeadlineMs(_)) => {
                    state.sent = sent;
                    if renewal.cancel_requested {
                        state.stop = state.stop.or(Some(Stop::Cancelled));
                    }
                }
                Some(wire::lease_renewal::Outcome::Refused(_)) => state.stop = Some(Stop::Lost),
                None => {}
            });
        }
    }

    /// Returns the leases that have not been lost.
    fn live(&self) -> Vec<(LeaseId, LeaseState)> {
        let held = self.lock();
        let all = held.iter().map(|(id, state)| (*id, *state.borrow()));
        all.filter(|(_, state)| state.stop != Some(Stop::Lost)).collect()
    }

    /// Modifies the table of leases, and keeps the shared count up to date.
    fn change<T>(&self, change: impl FnOnce(&mut BTreeMap<LeaseId, watch::Sender<LeaseState>>) -> T) {
        let mut held = self.lock();
        let before = held.len() as u64;
        change(&mut held);
        // If the table shrank, the wrapping addition subtracts from the count.
        self.count.fetch_add((held.len() as u64).wrapping_sub(before), Ordering::Relaxed);
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<LeaseId, watch::Sender<LeaseState>>> {
        self.held.lock().expect("no holder panics")
    }
}

/// The lease of one job.
#[derive(Debug)]
pub(super) struct Lease {
    state: watch::Receiver<LeaseState>,
}

impl Lease {
    /// Returns why the job must stop, or `None` if it may continue.
    pub(super) fn stop_reason(&self) -> Option<Stop> {
        let state = *self.state.borrow();
        state.stop.or_else(|| (cluster_time::now() >= state.stop_at()).then_some(Stop::Unrenewed))
    }

    /// Waits for a renewal if half of the lease has already been used.
    ///
    /// If a claim was retried during a failover, its lease can look used up to us although the cluster has only just
    /// granted it. Giving up on the job would cost it an attempt.
    pub(super) async fn wait_until_fresh(&self) {
        let mut state = self.state.clone();
        let length = state.borrow().length;
        let fresh = state.wait_for(|state| state.stop.is_some() || cluster_time::since(state.sent) < length / 2);
        // If no renewal arrives, the job runs with what is left of its lease.
        drop(cluster_time::timeout(length / 3, pin!(fresh)).await);
    }

    /// Waits until the job has to stop.
    pub(super) async fn stopped(&self) -> Stop {
        let mut state = self.state.clone();
        loop {
            let stop_at = state.borrow_and_update().stop_at();
            if let Some(stop) = self.stop_reason() {
                return stop;
            }
            tokio::select! {
                () = sleep_until(stop_at) => {}
                Ok(()) = state.changed() => {}
            }
        }
    }

    /// Returns how long a program gets to exit after SIGTERM. This is zero if the job may already be running elsewhere,
    /// and never more than half of the remaining lease.
    pub(super) fn grace(&self, stop: Option<Stop>) -> Duration {
        match stop {
            Some(Stop::Lost) => Duration::ZERO,
            Some(Stop::Cancelled | Stop::Shutdown | Stop::Unrenewed) | None => {
                GRACE.min(cluster_time::until(self.state.borrow().deadline()) / 2)
            }
        }
    }

    pub(super) fn deadline(&self) -> Instant {
        self.state.borrow().deadline()
    }
}

/// A guard that keeps a lease renewed until it is dropped.
pub(super) struct Renewal {
    id: LeaseId,
    leases: Arc<Leases>,
}

impl Drop for Renewal {
    fn drop(&mut self) {
        self.leases.change(|held| held.remove(&self.id));
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;

    use super::*;

    #[tokio::test]
    async fn a_job_whose_claim_took_most_of_its_lease_starts_after_a_renewal() {
        let length = Duration::from_secs(600);
        let leases = Arc::new(Leases::new(length, Arc::default()));
        let job = wire::ClaimedJob { lease_ms: length.as_millis() as u64, ..wire::ClaimedJob::default() };
        let (lease, renewal) = leases.hold(&job, Instant::now() - length, None);
        assert_eq!(lease.stop_reason(), Some(Stop::Unrenewed));
        let mut fresh = Box::pin(lease.wait_until_fresh());
        assert_eq!(fresh.as_mut().now_or_never(), None);

        leases.lock()[&renewal.id].send_modify(|state| state.sent = Instant::now());
        assert_eq!(fresh.now_or_never(), Some(()));
        assert_eq!(lease.stop_reason(), None);
    }
}
