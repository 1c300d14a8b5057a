//! Forwards a request to a group's leader on behalf of its caller. The `serve` module is the receiving side.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use futures_util::future::BoxFuture;
use prost::Message;
use raftdeck_cross_group::{Host as _, LEADER_TIMEOUT, LocalGroup as _, PeerError};
use raftdeck_raft::GroupId;
use raftdeck_shared::{
    calls,
    client::{CLAIM_WAIT_MAX, Client, ClientError},
    groups::GroupSet,
    operations::OperationRequest as _,
    wire::{self, answer::Outcome, call, forward_request::Method},
};
use tonic::Status;

use crate::{
    access::Caller,
    api::{
        call::{
            WRITE_TIMEOUT,
            peer_error::{from_status, is_not_done},
        },
        jobs::{leader::Leader, peers::Peers, routing::Router},
    },
};

/// Larger reads use a separate RPC, so that they do not delay other calls on the stream.
const STREAMED_BYTES_MAX: usize = 64 << 10;

const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// Forwards requests to group leaders. Clones share all state.
#[derive(Clone, Debug)]
pub(crate) struct Forwarder {
    pub(crate) router: Router,
    pub(in crate::api::jobs) peers: Arc<Peers>,
}

impl Forwarder {
    /// Returns a [`Leader`] for the local replica of a group. It does not check that this node is actually the leader.
    pub(crate) fn local_leader(&self, group: GroupId) -> Result<Leader, Status> {
        Ok(Leader { group: Arc::clone(self.router.group(group)?), forwarder: self.clone() })
    }

    /// Returns a client for one group, which tries the presumed leader first.
    pub(crate) fn client_of(&self, group: GroupId, caller: Option<&Caller>) -> Client {
        self.routed_client(&self.peers.client, group, caller)
    }

    /// Like [`Forwarder::client_of`], but uses the separate connections for long polls unless `wait` is zero.
    pub(super) fn client_for_wait(&self, group: GroupId, caller: Option<&Caller>, wait: Duration) -> Client {
        let client = if wait.is_zero() { &self.peers.client } else { &self.peers.long_poll_client };
        self.routed_client(client, group, caller)
    }

    /// Like [`Forwarder::client_of`], but uses `client`'s connections.
    fn routed_client(&self, client: &Client, group: GroupId, caller: Option<&Caller>) -> Client {
        let mut client = client.in_group(group);
        if let Some(caller) = caller {
            client = client.on_behalf_of(self.origin_of(caller));
        }
        if let Ok(served) = self.router.group(group) {
            let leader = served.context.handle.replica_state().borrow().leader;
            if let Some(leader) = served.context.redirect(leader).and_then(|node| served.context.book.find(node)) {
                client.expect_leader(&leader.api);
            }
        }
        client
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
            // Forward over a shared stream if possible. A long poll that finds no room there gets its own RPC.
            let wait_ms = if let call::Request::Claim(claim) = &request { claim.wait_ms } else { 0 };
            // `grace` is the extra time allowed for the leader's answer: the write timeout, plus the claim's wait.
            let grace = self.scaled(WRITE_TIMEOUT) + Duration::from_millis(wait_ms).min(CLAIM_WAIT_MAX);
            let timeout = self.scaled(LEADER_TIMEOUT);
            let permit = if wait_ms > 0 { self.peers.long_poll_permit() } else { None };
            let outcome = if wait_ms == 0 || permit.is_some() {
                let client = permit.as_ref().map_or(&self.peers.client, |permit| permit.client);
                self.routed_client(client, group, Some(caller))
                    .forward_call(&request, (timeout, grace), is_not_done)
                    .await
            } else {
                let client = self.routed_client(&self.peers.long_poll_client, group, Some(caller));
                let call = wire::Call { number: 0, group: group.0, request: Some(request.clone()) };
                let answer = Box::pin(client.forward::<wire::Answer>(Method::Call, &call, timeout, grace)).await;
                answer.map(|answer| match answer.outcome {
                    Some(Outcome::Failure(failure)) => Err(calls::status(failure)),
                    outcome => outcome.ok_or_else(|| Status::unknown("an answer without an outcome")),
                })
            };
            match outcome {
                Ok(outcome) => outcome,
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

    /// Forwards a read with a small reply to the leader, on a shared stream if one has room. The leader may hold the
    /// read for up to `wait`.
    pub(super) async fn read(
        &self,
        request: &wire::ForwardRequest,
        timeout: Duration,
        wait: Duration,
    ) -> Result<Bytes, PeerError> {
        let group = GroupId(request.group);
        let permit = if wait.is_zero() { self.peers.read_permit() } else { self.peers.long_poll_permit() };
        let reply = match permit {
            Some(permit) if request.message.len() <= STREAMED_BYTES_MAX => {
                self.routed_client(permit.client, group, None).forward_read(request, timeout, wait).await
            }
            _ => Box::pin(self.client_for_wait(group, None, wait).forward_alone(request, timeout, wait)).await,
        };
        reply.map_err(|error| from_status(not_done_in(group, error)))
    }
}

/// Converts the client error of a read or an idempotent request. If the group did not answer, it is safe to retry.
pub(super) fn not_done(error: ClientError) -> Status {
    match error {
        ClientError::Refused { code, message } => Status::new(code, message),
        ClientError::NotDone(reason) | ClientError::Unknown(reason) => Status::failed_precondition(reason),
    }
}

/// Like [`not_done`], but names the group in the message.
pub(super) fn not_done_in(group: GroupId, error: ClientError) -> Status {
    match not_done(error) {
        status if is_not_done(&status) => unanswered(group, &status),
        status => status,
    }
}

fn unanswered(group: GroupId, status: &Status) -> Status {
    Status::failed_precondition(format!("group {} does not answer: {}", group.0, status.message()))
}
