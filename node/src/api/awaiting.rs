//! Waits until a claim would get a job. The answer is only a hint, so it needs neither the log nor a majority.

use std::{sync::Arc, time::Duration};

use raftdeck_jobs::Op;
use raftdeck_shared::{groups::GroupSet, wire};
use tokio::time::{Instant, sleep_until, timeout_at};
use tonic::{Request, Status};

use super::{operations, refusal::stopping, service::JobsService};
use crate::{access::Caller, group::Refused};

/// Shortest time between two looks at the replica, so that idle workers cost a busy group little.
const LOOK_EVERY: Duration = Duration::from_millis(10);

impl JobsService {
    /// Returns false if the wait of the claim has ended.
    pub(super) async fn until_claimable(&self, request: Request<wire::AwaitJobsRequest>) -> Result<bool, Status> {
        let wire::AwaitJobsRequest { claim, after_index } = request.get_ref().clone();
        let claim = claim.ok_or_else(|| Status::invalid_argument("the request has no claim"))?;
        let service = self.for_groups(&request, GroupSet::of_queues(&claim.queues, self.groups.len()))?;
        let (terms, ask) = operations::prepare(&service, claim, &Caller::of(&request))?;
        let Op::Claim(claim) = ask.op else { unreachable!("the request is a claim") };
        let (claim, end) = (Arc::new(claim), Instant::now() + terms.wait.unwrap_or_default());
        let mut pulse = service.handle().pulse();
        loop {
            let (now, claim, next_look) = (*pulse.borrow_and_update(), Arc::clone(&claim), Instant::now() + LOOK_EVERY);
            if !now.leads || !now.in_touch {
                let refused = if now.leads { Refused::NoMajority } else { Refused::NotLeader { leader: now.leader } };
                return Err(service.status(&refused.into()));
            }
            let look = service.handle().look(move |replica, _| replica.machine().service().jobs.claimable(&claim));
            if now.applied > after_index && look.await.map_err(|_| stopping())? {
                return Ok(true);
            }
            match timeout_at(end, pulse.changed()).await {
                Ok(Err(_)) => return Err(stopping()),
                Ok(Ok(())) if Instant::now() < end => sleep_until(next_look).await,
                _ => return Ok(false),
            }
        }
    }
}
