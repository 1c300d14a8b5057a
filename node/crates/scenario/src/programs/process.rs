//! A running program. It follows its *recipe* (the algorithm that it was spawned with) while it can renew its lease,
//! and starts over with a new lease when it cannot.

use std::{
    future::pending,
    pin::pin,
    sync::{Arc, Mutex},
};

use futures_util::future::{Either, select, select_all};
use raftdeck_keys::{KeyValue, LeaseId, Span};

use super::{Belief, Changes, Host, Program, Recipe, SharedState, locked};

const TTL_S: i64 = 3;
const TTL_US: u64 = TTL_S.unsigned_abs() * 1_000_000;

/// The delay before a failed request is retried.
const RETRY_US: u64 = 100_000;

/// Lease ids are a1, a2 and so on in hex, which is short and easy to tell from tokens.
const LEASE_ID_BASE: i64 = 0xa0;

pub(super) struct Process<H> {
    pub(super) host: H,
    pub(super) program: Program,
    pub(super) state: Arc<Mutex<SharedState>>,
}

impl<H: Host> Process<H> {
    pub(super) async fn run(self) {
        match self.program.recipe {
            Recipe::Lock(_) | Recipe::Herd => self.with_leases(|lease| self.hold(lease)).await,
            Recipe::Master => self.with_leases(|lease| self.master(lease)).await,
            Recipe::Worker => self.with_leases(|lease| self.worker(lease)).await,
            Recipe::Flood => self.flood().await,
        }
    }

    /// Acquires the lock and holds it forever.
    async fn hold(&self, lease: LeaseId) {
        self.acquire(lease).await;
        pending::<()>().await;
    }

    /// Runs `work` with a lease. Whenever the lease may have expired, cancels the work and restarts it with a new
    /// lease.
    async fn with_leases<F: Future<Output = ()>>(&self, work: impl Fn(LeaseId) -> F) {
        loop {
            let (lease, granted_us) = self.retry(|| self.grant()).await;
            self.update_belief(|belief| belief.lease = Some(lease));
            select(pin!(self.keep_alive(lease, granted_us)), pin!(work(lease))).await;
            self.update_belief(|belief| *belief = Belief::default());
        }
    }

    /// Requests a lease, and returns it with the time of the request. Each attempt uses a new id, because another
    /// client may have taken the last one.
    async fn grant(&self) -> Option<(LeaseId, u64)> {
        let lease = {
            let mut state = locked(&self.state);
            state.leases += 1;
            LeaseId(LEASE_ID_BASE + state.leases)
        };
        let sent_us = self.host.now_us();
        self.host.grant(lease, TTL_S).await.map(|()| (lease, sent_us))
    }

    /// Keeps renewing a lease, and returns once it may have expired. We count from when the request was sent, so that
    /// the program gives up before the cluster does.
    async fn keep_alive(&self, lease: LeaseId, mut renewed_us: u64) {
        loop {
            self.host.sleep_until(renewed_us + TTL_US / 6).await;
            let renewal = self.retry(|| async {
                let sent_us = self.host.now_us();
                self.host.renew(lease).await.map(|()| sent_us)
            });
            match select(pin!(self.host.sleep_until(renewed_us + TTL_US)), pin!(renewal)).await {
                Either::Left(_) => return,
                Either::Right((sent_us, _)) => renewed_us = sent_us,
            }
        }
    }

    pub(super) async fn retry<T, F: Future<Output = Option<T>>>(&self, request: impl Fn() -> F) -> T {
        loop {
            if let Some(reply) = request().await {
                return reply;
            }
            self.sleep(RETRY_US).await;
        }
    }

    pub(super) async fn sleep(&self, us: u64) {
        self.host.sleep_until(self.host.now_us() + us).await;
    }

    pub(super) async fn list(&self, span: &Span) -> (i64, Vec<KeyValue>) {
        self.retry(|| self.host.list(span.clone())).await
    }

    /// Waits until one of the ranges changes after a revision, or until a watch breaks.
    pub(super) async fn wait(&self, spans: Vec<Span>, after: i64, changes: Changes) {
        let watches = select_all(spans.into_iter().map(|span| Box::pin(self.host.watch(span, after, changes))));
        match watches.await.0 {
            Some(()) => self.update_belief(|belief| belief.wakeups += 1),
            None => self.sleep(RETRY_US).await,
        }
    }

    /// Updates what this program believes about itself, which is what the scenario's expectations check.
    pub(super) fn update_belief(&self, change: impl FnOnce(&mut Belief)) {
        if let Some(own) = locked(&self.state).running.iter_mut().find(|entry| entry.program == self.program) {
            change(&mut own.belief);
        }
    }
}
