//! Claims jobs, or waits for jobs without claiming them.

use std::time::Duration;

use tokio::sync::watch;
use tonic::{Response, Status};

use super::{
    CLAIM_WAIT_MAX, Client, ClientError, jobs, reply_to,
    requester::{ATTEMPT_TIMEOUT, Deadline, Repeat, is_outcome_unknown},
    routes::Route,
};
use crate::{
    groups::GroupSet,
    operations::OperationRequest as _,
    wire::{AwaitJobsRequest, ClaimReply, ClaimRequest},
};

impl Client {
    /// Leases jobs from one group to a worker. If there are none, waits for up to the request's `wait_ms`.
    ///
    /// The timeout leaves room for a second attempt if the reply is lost. That attempt receives the jobs that the first
    /// attempt leased, which would otherwise be stuck until their leases expire.
    pub async fn claim(&self, request: ClaimRequest) -> Result<ClaimReply, ClientError> {
        let base_timeout = poll_wait(&request) + ATTEMPT_TIMEOUT;
        if self.has_one_group() {
            let outcome = self.call_with(request.into_call(), 2 * base_timeout, base_timeout).await?;
            return reply_to::<ClaimRequest>(outcome);
        }
        Box::pin(self.claim_in_groups(&request, Deadline::after(2 * base_timeout))).await
    }

    /// Like [`Client::claim`] for a single group, but stops waiting once `stop` is true. Simply dropping a claim could
    /// strand freshly leased jobs until their leases expire, which would cost each job an attempt.
    pub(crate) async fn claim_until(
        &self,
        request: ClaimRequest,
        stop: &watch::Receiver<bool>,
    ) -> Result<ClaimReply, ClientError> {
        let base_timeout = poll_wait(&request) + ATTEMPT_TIMEOUT;
        let deadline = Deadline::after(2 * base_timeout).with_wait(poll_wait(&request));
        let stopped = async || drop(stop.clone().wait_for(|stop| *stop).await);
        // True while some attempt may have leased jobs that we have not yet received.
        let may_have_leased = watch::Sender::new(false);
        let request = &request;
        let attempt = |route: Route, session| {
            let may_have_leased = &may_have_leased;
            let stopped = &stopped;
            async move {
                let earlier_may_have_leased = may_have_leased.send_replace(true);
                let reply = tokio::select! {
                    biased;
                    reply = self.send(route.clone(), request.clone(), session) => reply,
                    // Resend the same session call with a minimal wait, which replaces the pending claim.
                    () = stopped(), if request.wait_ms > 1 => {
                        self.send(route, ClaimRequest { wait_ms: 1, ..request.clone() }, session).await
                    }
                };
                // Once an attempt has an unknown outcome, only a reply can tell us whether it leased jobs.
                let had_no_effect = |status: &Status| !is_outcome_unknown(status);
                may_have_leased.send_replace(earlier_may_have_leased || !reply.as_ref().is_err_and(had_no_effect));
                reply
            }
        };
        // After a stop, we can return without a reply as soon as no attempt can have leased jobs.
        let can_end = async {
            stopped().await;
            drop(may_have_leased.subscribe().wait_for(|is| !is).await);
        };
        tokio::select! {
            biased;
            reply = self.in_session(deadline, base_timeout, attempt) => reply,
            () = can_end => Ok(ClaimReply::default()),
        }
    }

    /// Sends a claim to the groups that hold its queues, in a cluster that may have several groups.
    pub(super) async fn claim_in_groups(
        &self,
        claim: &ClaimRequest,
        deadline: Deadline,
    ) -> Result<ClaimReply, ClientError> {
        let groups = GroupSet::of_queues(&claim.queues, self.group_count(deadline.timeout).await?);
        let client = self.client_for_groups(groups);
        let base_timeout = poll_wait(claim) + client.base_timeout();
        reply_to::<ClaimRequest>(client.call_with(claim.clone().into_call(), deadline.left(), base_timeout).await?)
    }

    /// Waits until a job can be claimed, as of a log index after `after_index`. Returns false if the wait expires.
    pub(crate) async fn await_jobs(
        &self,
        claim: ClaimRequest,
        after_index: u64,
        timeout: Duration,
    ) -> Result<bool, ClientError> {
        let end = Deadline::after(poll_wait(&claim));
        let attempt = |route: Route, limit| {
            let claim = Some(ClaimRequest { wait_ms: end.left().as_millis() as u64, ..claim.clone() });
            let request = self.request(AwaitJobsRequest { claim, after_index }, limit);
            async move { jobs(route.channel).await_jobs(request).await.map(Response::into_inner) }
        };
        let deadline = Deadline::after(timeout).with_wait(poll_wait(&claim));
        let reply = self.requester.attempt(deadline, timeout, Repeat::Allowed, attempt).await;
        reply.map(|reply| reply.available).map_err(|failed| ClientError::from(failed).before_sending())
    }
}

/// Returns how long the node may wait for a job before it answers this claim.
pub(super) fn poll_wait(claim: &ClaimRequest) -> Duration {
    Duration::from_millis(claim.wait_ms).min(CLAIM_WAIT_MAX)
}
