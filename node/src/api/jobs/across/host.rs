//! Implements the [`raftdeck_cross_group`] host for the server. It provides I/O and time, and makes no decisions.

use std::{collections::BTreeSet, time::Duration};

use futures_util::TryFutureExt as _;
use raftdeck_cross_group::{
    Host, LocalGroup as _, PeerError, PeerRequest, VolatileState, at_leader, call_leader, requests::AddToAudit,
};
use raftdeck_jobs::Name;
use raftdeck_raft::GroupId;
use raftdeck_replica::group::Prediction;
use raftdeck_shared::{
    client::Forwarded,
    cluster_time,
    query::Query,
    task,
    wire::{self, call::Request, forward_request::Method},
};
use raftdeck_types::LogTime;
use raftdeck_users::audit::Outcome;

use super::{
    encoding::{self, pack},
    forward::Forwarder,
};
use crate::{
    access::Caller,
    api::{
        call::{AuditRecord, audit::RECORD_TIMEOUT, peer_error::from_status, scope},
        jobs::group::Group,
    },
    net::transport::Timeouts,
};

/// How long a waiting claim searches for a group's leader.
const FIND_LEADER_TIMEOUT: Duration = Duration::from_millis(200);

impl Host for Forwarder {
    type Group = Group;
    type Caller = Caller;

    fn group_count(&self) -> usize {
        self.router.count()
    }

    fn group(&self, group: GroupId) -> Result<&Group, PeerError> {
        Ok(self.router.group(group).map_err(from_status)?)
    }

    fn volatile_state(&self) -> &VolatileState {
        &self.volatile_state
    }

    fn now(&self) -> Duration {
        self.router.first().context.started.elapsed()
    }

    fn unix_ms(&self) -> LogTime {
        cluster_time::unix_ms()
    }

    fn scaled(&self, default: Duration) -> Duration {
        self.router.first().scaled(default)
    }

    async fn sleep(&self, time: Duration) {
        tokio::time::sleep(time).await;
    }

    fn spawn(&self, work: impl Future<Output = ()> + Send + 'static) {
        task::spawn(work);
    }

    async fn transmit<R: PeerRequest>(
        &self,
        group: GroupId,
        caller: Option<&Caller>,
        request: &R,
        timeout: Duration,
    ) -> Result<R::Reply, PeerError> {
        let request = self.request(group, caller, Method::Inquiry, &pack(&(R::KIND, request)));
        encoding::reply(self.read(group, Forwarded::LargeRead(&request), Timeouts::within(timeout)).await)
    }

    async fn send(&self, group: GroupId, caller: &Caller, call: Request) -> Result<wire::answer::Outcome, PeerError> {
        Forwarder::send(self, group, call, caller).await.map_err(from_status)
    }

    async fn predict(
        &self,
        group: GroupId,
        caller: &Caller,
        call: &Request,
        timeout: Duration,
    ) -> Result<Prediction, PeerError> {
        // `at_leader` runs `local` if we lead the group, and otherwise `remote` with the time that is left.
        let local =
            async { Box::pin(self.local_leader(group)?.predict(call.clone(), caller)).await }.map_err(from_status);
        let remote = |remaining| async move {
            let call = wire::Call { number: 0, group: group.0, request: Some(call.clone()) };
            let request =
                wire::ForwardRequest { predict: true, ..self.request(group, Some(caller), Method::Call, &call) };
            encoding::reply(self.read(group, Forwarded::SmallRead(&request), Timeouts::within(remaining)).await)
        };
        at_leader(self, group, timeout, local, remote).await
    }

    async fn await_jobs(
        &self,
        group: GroupId,
        caller: &Caller,
        request: wire::AwaitJobsRequest,
    ) -> Result<bool, PeerError> {
        let local_group = self.router.group(group).map_err(from_status)?;
        if local_group.leads() {
            return local_group.until_claimable(request, caller).await.map_err(from_status);
        }
        let wait = Duration::from_millis(request.claim.as_ref().map_or(0, |claim| claim.wait_ms));
        let request = self.request(group, Some(caller), Method::AwaitJobs, &request);
        let timeouts = Timeouts { wait, ..Timeouts::within(FIND_LEADER_TIMEOUT) };
        let reply = self.read(group, Forwarded::SmallRead(&request), timeouts).await;
        Ok(reply.and_then(encoding::message::<wire::AwaitJobsReply>).map_err(from_status)?.available)
    }

    async fn audit(&self, group: GroupId, caller: &Caller, details: wire::OperatorRequest, outcome: Outcome) {
        let context = &self.router.first().context;
        let record = AuditRecord::new(context, caller, details);
        // Try to store the entry in the group's replicated audit log. If that fails, write it to our local file.
        if call_leader(self, group, None, &AddToAudit(record.note(context), outcome.clone()), 2 * RECORD_TIMEOUT)
            .await
            .is_ok()
        {
            record.announce(context, outcome);
        } else {
            record.end(context, Some(outcome));
            context.audit.flush().await;
        }
    }
}

impl raftdeck_cross_group::Caller for Caller {
    fn check_current(&self) -> Result<(), PeerError> {
        Caller::check_current(self).map_err(from_status)
    }

    fn queues(&self) -> Option<&BTreeSet<Name>> {
        self.principal.queues()
    }

    fn confine(&self, query: Query) -> Result<Query, PeerError> {
        self.log_if_refused(scope::confine_query(query, &self.principal)).map_err(from_status)
    }
}
