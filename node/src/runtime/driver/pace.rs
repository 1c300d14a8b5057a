//! When the state database is written, and what waits for it.
//!
//! A state database that is behind is written without a pause, and sets the pace: until its write has ended, a leader holds the requests that
//! add data, and a follower its log. Otherwise each write would be larger than the last, and would hold up the flushes of the log for seconds.
//! A leader does not hold claims, renewals and results, because their leases run on.

use std::time::Duration;

use raftdeck_machine::Operation as _;
use raftdeck_raft::RoleKind;
use tokio::time::Instant;

use super::{DEFERRED_MAX, Driver, Persisting};
use crate::handle::Request;

/// Pause between two writes to the state database.
const PERSIST_EVERY: Duration = Duration::from_millis(250);

/// With several groups: the pause between two looks of an idle group for finished jobs to delete.
const IDLE_PERSIST_EVERY: Duration = Duration::from_secs(3);

const HELD_BYTES_MAX: usize = 32 << 20;

/// What waits for a write of the state database.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Held {
    Requests,
    Log,
}

#[derive(Debug, Default)]
pub(super) struct Throttle {
    pub(super) holds: Option<Held>,
    requests: Vec<Request>,
    bytes: usize,
}

impl Throttle {
    /// Returns a request, or keeps it. Those that are kept enter the log together, and must leave room there for
    /// renewals. Further ones pass, and count towards the memory limit of the group.
    pub(super) fn pass(&mut self, request: Request, uncommitted_bytes_max: usize) -> Option<Request> {
        let bytes_max = (uncommitted_bytes_max / 2).min(HELD_BYTES_MAX);
        let has_room =
            self.holds == Some(Held::Requests) && self.requests.len() < DEFERRED_MAX && self.bytes < bytes_max;
        match &request {
            Request::Do(proposal, _) if has_room && proposal.op.free_space_percent() == 100 => {
                self.bytes += proposal.op.weight_bytes();
                self.requests.push(request);
                None
            }
            _ => Some(request),
        }
    }

    pub(super) fn can_release(&self) -> bool {
        self.holds != Some(Held::Requests) && !self.requests.is_empty()
    }

    /// Takes the requests that need wait no longer, without those whose callers have gone.
    pub(super) fn release(&mut self) -> Vec<Request> {
        if !self.can_release() {
            return Vec::new();
        }
        self.bytes = 0;
        self.requests.retain(|request| !matches!(request, Request::Do(_, caller) if caller.is_gone()));
        std::mem::take(&mut self.requests)
    }
}

impl Driver {
    /// Begins a write of the state database, if it is time for one.
    pub(super) fn persist(&mut self) -> Option<Persisting> {
        let pause = if self.is_idle() { IDLE_PERSIST_EVERY } else { PERSIST_EVERY };
        let is_due = self.persisted_at.elapsed() >= pause;
        let changes = (is_due || self.replica.is_state_behind()).then(|| self.replica.take_changes(self.persisted))?;
        (is_due || changes.is_some()).then(|| {
            self.persisted_at = Instant::now();
            self.disk.persist(changes)
        })
    }

    /// A write that waits for a copy of the database may take minutes, so entries then use the memory that is free.
    pub(super) fn to_hold(&self, is_persisting: bool) -> Option<Held> {
        if !is_persisting || !self.replica.is_state_behind() {
            return None;
        }
        let is_copying = self.disk.state.is_copying();
        match self.known_role {
            RoleKind::Leader => (!is_copying).then_some(Held::Requests),
            // Without a leader, the write may be a vote.
            RoleKind::Follower if self.replica.raft().in_touch() => {
                (!is_copying || self.replica.memory_use().reaches_percent(100)).then_some(Held::Log)
            }
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use raftdeck_jobs::{NewJob, Op, Submit};
    use raftdeck_replica::group::{Outcome, Reply};
    use tokio::sync::oneshot;

    use super::*;
    use crate::handle::{Proposal, Waiter};

    const UNCOMMITTED_BYTES_MAX: usize = 5_000;

    fn submit() -> Op {
        Op::Submit(Submit { jobs: vec![NewJob { payload: vec![0; 1_000].into(), ..NewJob::default() }] })
    }

    /// Returns the end of the caller if the request is held.
    fn held(throttle: &mut Throttle, op: Op) -> Option<oneshot::Receiver<Outcome<Reply>>> {
        let (answer, answered) = oneshot::channel();
        let request = Request::Do(Proposal::of(op.into()), Waiter::One(answer));
        throttle.pass(request, UNCOMMITTED_BYTES_MAX).is_none().then_some(answered)
    }

    #[test]
    fn only_requests_that_add_data_are_held_and_only_up_to_half_of_the_room_in_the_log() {
        let mut throttle = Throttle::default();
        assert!(held(&mut throttle, submit()).is_none());
        for _ in 0..2 {
            throttle.holds = Some(Held::Requests);
            assert!(held(&mut throttle, Op::Tick).is_none());
            let mut callers = Vec::from_iter((0..10).filter_map(|_| held(&mut throttle, submit())));
            assert_eq!(callers.len(), 3);
            assert!(throttle.release().is_empty());
            callers.pop();
            throttle.holds = None;
            assert_eq!(throttle.release().len(), 2, "the caller of the third has gone");
        }
    }
}
