//! Forwards a request to a group's leader on behalf of its caller. The `serve` module is the receiving side.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use futures_util::future::BoxFuture;
use prost::Message;
use raftdeck_cross_group::{Host as _, LEADER_TIMEOUT, LocalGroup as _, VolatileState};
use raftdeck_raft::GroupId;
use raftdeck_shared::{
    calls,
    client::{CLAIM_WAIT_MAX, ClientError, Forwarded},
    groups::GroupSet,
    operations::OperationRequest as _,
    wire::{self, answer::Outcome, call, forward_request::Method},
};
use tonic::Status;

use super::fan_out::KnownTasks;
use crate::{
    access::Caller,
    api::{
        call::{WRITE_TIMEOUT, peer_error::is_not_done},
        jobs::{leader::Leader, routing::Router, search::position::PageEnds},
    },
    net::transport::Timeouts,
};

const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// Forwards requests to group leaders. Clones share all state.
#[derive(Clone, Debug)]
pub(crate) struct Forwarder {
    pub(crate) router: Router,
    pub(super) volatile_state: Arc<VolatileState>,
    pub(super) page_ends: Arc<PageEnds>,
    pub(super) known_tasks: Arc<KnownTasks>,
}

impl Forwarder {
    pub(crate) fn new(router: Router) -> Forwarder {
        Forwarder { router, volatile_state: Arc::default(), page_ends: Arc::default(), known_tasks: Arc::default() }
    }

    /// Returns a [`Leader`] for the local replica of a group. It does not check that this node is actually the leader.
    pub(crate) fn local_leader(&self, group: GroupId) -> Result<Leader, Status> {
        Ok(Leader { group: Arc::clone(self.router.group(group)?), forwarder: self.clone() })
    }

    /// Executes an operation in one group, locally if we are its leader and otherwise by forwarding.
    pub(crate) fn send<'a>(
        &'a self,
        group: GroupId,
        request: call::Request,
        caller: &'a Caller,
    ) -> BoxFuture<'a, Result<Outcome, Status>> {
        Box::pin(async move {
            let leader = self.local_leader(group)?;
            // If we turn out to have lost the leadership, the call had no effect, and we forward it below.
            if leader.group.leads() {
                match Box::pin(leader.call(request.clone(), caller)).await {
                    Err(status) if is_not_done(&status) => {}
                    outcome => return outcome,
                }
            }
            let wait_ms = if let call::Request::Claim(claim) = &request { claim.wait_ms } else { 0 };
            let timeouts = Timeouts {
                leader: self.scaled(LEADER_TIMEOUT),
                answer: self.scaled(WRITE_TIMEOUT),
                wait: Duration::from_millis(wait_ms).min(CLAIM_WAIT_MAX),
            };
            let origin = self.origin_of(caller);
            match leader.group.context.forward(Forwarded::Operation(&request, &origin), timeouts).await {
                Ok(Outcome::Failure(failure)) => Err(calls::status(failure)),
                Ok(outcome) => Ok(outcome),
                Err(ClientError::Unknown(reason)) => Err(Status::unknown(format!("group {}: {reason}", group.0))),
                Err(error) => Err(not_done(error)),
            }
        })
    }

    /// Retries one job, waiting for an election in its group if necessary.
    pub(crate) async fn retry(&self, request: wire::RetryRequest, caller: &Caller) -> Result<wire::RetryReply, Status> {
        let group = GroupSet::of_job(request.id, self.router.count()).only().expect("a job has one group");
        let deadline = self.now() + self.scaled(WRITE_TIMEOUT);
        loop {
            match self.send(group, request.into_call(), caller).await {
                Err(status) if is_not_done(&status) && self.now() < deadline => self.sleep(RETRY_PAUSE).await,
                outcome => return Ok(wire::RetryRequest::reply(outcome?).unwrap_or_default()),
            }
        }
    }

    fn origin_of(&self, caller: &Caller) -> wire::Origin {
        caller.origin(self.router.first().context.node)
    }

    /// Wraps `message` in a request for a group's leader. `caller` is `None` if the node asks on its own behalf.
    pub(super) fn request(
        &self,
        group: GroupId,
        caller: Option<&Caller>,
        method: Method,
        message: &impl Message,
    ) -> wire::ForwardRequest {
        wire::ForwardRequest {
            group: group.0,
            origin: caller.map(|caller| self.origin_of(caller)),
            method: method.into(),
            message: message.encode_to_vec().into(),
            ..Default::default()
        }
    }

    /// Forwards a read or an idempotent request, and returns the encoded reply.
    pub(super) fn read<'a>(
        &'a self,
        group: GroupId,
        read: Forwarded<'a>,
        timeouts: Timeouts,
    ) -> BoxFuture<'a, Result<Bytes, Status>> {
        Box::pin(async move {
            match self.router.group(group)?.context.forward(read, timeouts).await.map_err(not_done) {
                Ok(Outcome::Keys(answer)) => Ok(answer.reply),
                Ok(_) => Err(Status::internal("expected the reply to a read, got that to an operation")),
                Err(status) if is_not_done(&status) => Err(unanswered(group, &status)),
                Err(status) => Err(status),
            }
        })
    }

    /// Forwards one of the job service's reads on behalf of its caller.
    pub(crate) async fn read_for<Reply: Message + Default>(
        &self,
        group: GroupId,
        caller: &Caller,
        (method, message): (Method, &impl Message),
        timeouts: Timeouts,
    ) -> Result<Reply, Status> {
        let request = self.request(group, Some(caller), method, message);
        let reply = self.read(group, Forwarded::LargeRead(&request), timeouts).await?;
        Reply::decode(reply).map_err(|error| Status::internal(format!("the reply cannot be read: {error}")))
    }
}

/// Converts the client error of a read or an idempotent request. If the group did not answer, it is safe to retry.
fn not_done(error: ClientError) -> Status {
    match error {
        ClientError::Refused { code, message } => Status::new(code, message),
        ClientError::NotDone(reason) | ClientError::Unknown(reason) => Status::failed_precondition(reason),
    }
}

fn unanswered(group: GroupId, status: &Status) -> Status {
    Status::failed_precondition(format!("group {} does not answer: {}", group.0, status.message()))
}
