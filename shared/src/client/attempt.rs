//! One attempt at the node that the client guesses. It searches while that node is slow, and records the outcome in the guess.

use std::{sync::Arc, time::Duration};

use tokio::time::{Instant, timeout};
use tonic::Status;

use super::{
    Channel, LEADER_HEADER,
    guess::Ask,
    is_from_other_cluster, never_sent,
    routes::{Route, Routes, header},
    search,
};

/// How often an attempt looks at the result of a search.
const CHECK_EVERY: Duration = Duration::from_millis(20);

pub(super) struct Attempt {
    pub(super) routes: Routes,
    pub(super) address: Arc<str>,
    pub(super) started: Instant,
    pub(super) limit: Duration,
    /// The time for which the request asks the node to wait.
    pub(super) wait: Duration,
    /// The attempt fails once its node is silent and another one leads.
    pub(super) may_leave: bool,
    pub(super) has_left: bool,
}

impl Attempt {
    pub(super) fn new(routes: &Routes, route: &Route, limit: Duration) -> Attempt {
        Attempt {
            routes: routes.clone(),
            address: Arc::clone(&route.address),
            started: Instant::now(),
            limit,
            wait: Duration::ZERO,
            may_leave: false,
            has_left: false,
        }
    }

    /// Waits for the reply of the node.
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

    /// Waits for any answer to the question who leads. This precedes a request that cannot be repeated at another node, because the
    /// system accepts connections and bytes also for a suspended process.
    pub(super) async fn ask_who_leads(&mut self, channel: Channel) -> Result<(), Status> {
        let routes = self.routes.clone();
        self.may_leave = true;
        self.reply(search::ask(&routes, channel)).await?;
        self.record_reply();
        Ok(())
    }

    /// Returns the time until the next check, unless the attempt is over.
    fn check(&mut self) -> Result<Duration, Status> {
        let now = Instant::now();
        let left = self.limit.saturating_sub(now - self.started);
        if left.is_zero() {
            return Err(Status::deadline_exceeded(format!("no reply within {} ms", self.limit.as_millis())));
        }
        if !self.routes.searches() {
            return Ok(left);
        }
        let mut known = self.routes.lock();
        let is_silent = known.answered_question_at.get(&self.address).is_none_or(|at| *at <= self.started);
        let guess = known.guess(self.routes.group);
        if guess.is_confirmed() && guess.address != self.address {
            if self.may_leave && is_silent {
                self.has_left = true;
                return Err(Status::deadline_exceeded(format!("no reply, and {} leads", guess.address)));
            }
            return Ok(left);
        }
        // A request may ask the node to wait, but that does not excuse a node that has not replied yet.
        let due_at = if guess.is_confirmed() { now.max(self.started + self.wait) } else { now };
        let slow_at = guess.await_reply(due_at);
        if now < slow_at && !guess.is_searching(now) {
            return Ok(left.min(slow_at - now));
        }
        drop(known);
        if now >= slow_at {
            search::begin(&self.routes, Ask::Guess);
        }
        Ok(left.min(CHECK_EVERY))
    }

    /// Records that the node has decided the request.
    pub(super) fn record_reply(&self) {
        let now = Instant::now();
        let mut known = self.routes.lock();
        let guess = known.guess(self.routes.group);
        if guess.address != self.address {
            return;
        }
        if self.wait.is_zero() {
            guess.record_latency(now - self.started);
        }
        guess.record_reply(now);
        known.last_confirmed = Some(Arc::clone(&self.address));
    }

    /// Records that the node is not the leader. Returns true if it has named another one, which can be asked at once.
    pub(super) fn record_redirect(&self, status: &Status) -> bool {
        self.routes.learn_members(status);
        let Some(leader) = header(status, LEADER_HEADER).filter(|leader| **leader != *self.address) else {
            self.record_failure(status);
            return false;
        };
        self.routes.lock().guess(self.routes.group).record_redirect(&self.address, leader, self.started);
        true
    }

    /// Records that the node has not decided the request.
    pub(super) fn record_failure(&self, status: &Status) {
        let was_guess = self.routes.guessed() == self.address;
        self.routes.leave(&self.address);
        if is_from_other_cluster(status) {
            self.routes.record_foreign(&self.address, status);
        }
        if was_guess && never_sent(status) {
            search::begin(&self.routes, Ask::All);
        }
    }
}
