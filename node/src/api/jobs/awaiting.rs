//! Waits until a claim would get a job. The answer is only a hint, so it needs no log entry or quorum check.

use std::{sync::Arc, time::Duration};

use raftdeck_cross_group::LocalGroup as _;
use raftdeck_jobs::{Claim, Op};
use raftdeck_replica::group::Refused;
use raftdeck_shared::wire;
use tokio::{
    task::JoinSet,
    time::{Instant, sleep_until, timeout_at},
};
use tonic::Status;

use super::{group::Group, operations};
use crate::{
    access::Caller,
    api::call::{peer_error::to_status, refusal::stopping},
};

/// Minimum interval between checks of the replica, so that idle workers put little load on a busy group.
const POLL_INTERVAL: Duration = Duration::from_millis(10);

impl Group {
    /// Waits until the claim would get a job. Returns false if its wait time runs out first.
    pub(super) async fn until_claimable(
        self: &Arc<Self>,
        request: wire::AwaitJobsRequest,
        caller: &Caller,
    ) -> Result<bool, Status> {
        let wire::AwaitJobsRequest { claim, after_index } = request;
        let claim = claim.ok_or_else(|| Status::invalid_argument("the request has no claim"))?;
        let operations::Prepared { details, proposal, .. } = operations::prepare(self, claim, caller)?;
        let Op::Claim(claim) = proposal.op else { unreachable!("the request is a claim") };
        let claim = Arc::new(claim);
        let deadline = Instant::now() + details.wait.unwrap_or_default();
        let mut replica_state = self.handle().replica_state();
        loop {
            let state = *replica_state.borrow_and_update();
            let next_poll = Instant::now() + POLL_INTERVAL;
            if !state.leads || !state.in_touch {
                let refused =
                    if state.leads { Refused::NoMajority } else { Refused::NotLeader { leader: state.leader } };
                return Err(self.status(&refused.into()));
            }
            // Only look at the jobs once we have applied something newer than the caller has already seen.
            if state.applied > after_index && self.is_claimable(Arc::clone(&claim)).await? {
                return Ok(true);
            }
            match timeout_at(deadline, replica_state.changed()).await {
                Ok(Err(_)) => return Err(stopping()),
                Ok(Ok(())) if Instant::now() < deadline => sleep_until(next_poll).await,
                _ => return Ok(false),
            }
        }
    }

    /// Returns whether the claim would get a job now. The check runs in its own task, cancelled on drop: a stalled
    /// client's call is no longer polled, and would otherwise hold its semaphore permit forever.
    async fn is_claimable(self: &Arc<Self>, claim: Arc<Claim>) -> Result<bool, Status> {
        let group = Arc::clone(self);
        let mut task = JoinSet::new();
        task.spawn(async move {
            let _permit = group.poll_permits.acquire().await;
            group.read_jobs(move |jobs, _| jobs.claimable(&claim)).await.map_err(to_status)
        });
        task.join_next().await.and_then(Result::ok).unwrap_or_else(|| Err(stopping()))
    }
}
