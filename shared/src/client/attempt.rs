//! A single attempt to send a request to the presumed leader, which we call the *guess*. If that node is slow, the
//! attempt starts a search for the leader. The outcome of the attempt updates the guess.

use std::{sync::Arc, time::Duration};

use tokio::time::{Instant, timeout};
use tonic::Status;

use super::{
    Channel, LEADER_HEADER,
    guess::ProbeTargets,
    is_from_other_cluster, never_sent,
    routes::{Route, Routes, header},
    search,
};
use crate::cluster_time;

/// How often an attempt checks whether the search has found another leader.
const CHECK_EVERY: Duration = Duration::from_millis(20);

pub(super) struct Attempt {
    pub(super) routes: Routes,
    pub(super) address: Arc<str>,
    /// In real time, by which we judge whether a node responds.
    pub(super) started: Instant,
    /// In cluster time, like `limit`.
    pub(super) started_in_cluster: Instant,
    /// The attempt's timeout.
    pub(super) limit: Duration,
    /// How long the request asks the node to wait, as in a long poll.
    pub(super) wait: Duration,
    /// Whether to abandon the attempt if its node is silent and another node is found to be the leader.
    pub(super) may_abandon: bool,
    /// Whether the attempt was abandoned in that way.
    pub(super) is_abandoned: bool,
}

impl Attempt {
    pub(super) fn new(routes: &Routes, route: &Route, limit: Duration) -> Attempt {
        Attempt {
            routes: routes.clone(),
            address: Arc::clone(&route.address),
            started: Instant::now(),
            started_in_cluster: cluster_time::now(),
            limit,
            wait: Duration::ZERO,
            may_abandon: false,
            is_abandoned: false,
        }
    }

    pub(super) fn elapsed(&self) -> Duration {
        cluster_time::since(self.started_in_cluster)
    }

    /// Waits for the node's reply.
    pub(super) async fn reply<T>(
        &mut self,
        mut reply: impl Future<Output = Result<T, Status>> + Unpin,
    ) -> Result<T, Status> {
        loop {
            if let Ok(reply) = timeout(self.check()?, &mut reply).await {
                return reply;
            }
        }
    }

    /// Checks that the node responds, by asking it who the leader is. We do this before a request that cannot be
    /// retried elsewhere, because the kernel accepts connections and data even for a suspended process.
    pub(super) async fn probe(&mut self, channel: Channel) -> Result<(), Status> {
        let routes = self.routes.clone();
        self.may_abandon = true;
        self.reply(search::probe(&routes, channel)).await?;
        self.record_reply();
        Ok(())
    }

    /// Returns the time until the next check, or an error if the attempt has timed out or is abandoned.
    fn check(&mut self) -> Result<Duration, Status> {
        let now = Instant::now();
        let left = self.limit.saturating_sub(self.elapsed());
        if left.is_zero() {
            return Err(Status::deadline_exceeded(format!("no reply within {} ms", self.limit.as_millis())));
        }
        if !self.routes.searches() {
            return Ok(left);
        }
        let mut known = self.routes.lock();
        // The node is silent if it has not answered any of the search's probes since this attempt began.
        let is_silent = known.probe_answered_at.get(&self.address).is_none_or(|at| *at <= self.started);
        let guess = known.guess(self.routes.group);
        // The search has confirmed another leader, so there is nothing left to search for.
        if guess.is_confirmed() && guess.address != self.address {
            if self.may_abandon && is_silent {
                self.is_abandoned = true;
                return Err(Status::deadline_exceeded(format!("no reply, and {} leads", guess.address)));
            }
            return Ok(left);
        }
        // Allow for a long poll's wait, but only if the node has already been confirmed as the leader.
        let due_at = if guess.is_confirmed() { now.max(self.started + self.wait) } else { now };
        let slow_at = guess.await_reply(due_at);
        // Sleep until the node counts as slow. If a search is already running, check often for its result instead.
        if now < slow_at && !guess.is_searching(now) {
            return Ok(left.min(slow_at - now));
        }
        drop(known);
        if now >= slow_at {
            search::begin(&self.routes, ProbeTargets::Guess);
        }
        Ok(left.min(CHECK_EVERY))
    }

    /// Records that the node has executed or refused the request.
    pub(super) fn record_reply(&self) {
        let now = Instant::now();
        let mut known = self.routes.lock();
        let guess = known.guess(self.routes.group);
        if guess.address != self.address {
            return;
        }
        // A long poll is slow on purpose, so it says nothing about the node's latency.
        if self.wait.is_zero() {
            guess.record_latency(now - self.started);
        }
        guess.record_reply(now);
        known.last_confirmed = Some(Arc::clone(&self.address));
    }

    /// Records that the node is not the leader. Returns true if it named another node, which we can try immediately.
    pub(super) fn record_redirect(&self, status: &Status) -> bool {
        self.routes.learn_members(status);
        let Some(leader) = header(status, LEADER_HEADER).filter(|leader| **leader != *self.address) else {
            self.record_failure(status);
            return false;
        };
        self.routes.lock().guess(self.routes.group).record_redirect(&self.address, leader, self.started);
        true
    }

    /// Records that the node has neither executed nor refused the request, as far as we know.
    pub(super) fn record_failure(&self, status: &Status) {
        let was_guess = self.routes.guessed() == self.address;
        self.routes.move_guess_from(&self.address);
        if is_from_other_cluster(status) {
            self.routes.record_foreign(&self.address, status);
        }
        // We could not reach the presumed leader at all, so probe all nodes right away.
        if was_guess && never_sent(status) {
            search::begin(&self.routes, ProbeTargets::All);
        }
    }
}
