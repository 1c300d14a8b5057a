//! Passes a request to the leader of a group, in the name of its caller, and serves such requests of other nodes.
//!
//! The first node has authenticated the caller, and ends the call if the user changes. The leader trusts that node, and treats the
//! request as if the caller had sent it: with its role, its queues, its leases and its address in the audit log.

use std::{sync::Arc, time::Duration};

use prost::Message;
use raftdeck_raft::GroupId;
use raftdeck_shared::{
    calls,
    client::{CLAIM_WAIT_MAX, Client, ClientError, SESSION_HEADER},
    wire::{self, answer::Outcome, call, forward_request::Method},
};
use tonic::{Code, Status};

use crate::{
    access::Caller,
    api::{
        call::CHANGE_MAX,
        jobs::{leader::Leader, peers::Peers, routing::Router, search::page},
    },
};

/// How long a node looks for the leader of a group before it tells the caller that nothing was done.
pub(crate) const LEADER_MAX: Duration = Duration::from_millis(1500);

/// Clones share everything.
#[derive(Clone, Debug)]
pub(crate) struct Forwarder {
    pub(crate) router: Router,
    pub(in crate::api::jobs) peers: Arc<Peers>,
}

impl Forwarder {
    /// This node as the leader of a group, whether it leads or not.
    pub(crate) fn leader_here(&self, group: GroupId) -> Result<Leader, Status> {
        Ok(Leader { group: Arc::clone(self.router.group(group)?), forwarder: self.clone() })
    }

    /// A timeout that follows the timing of the cluster.
    pub(crate) fn limit(&self, default: Duration) -> Duration {
        self.router.first().limit(default)
    }

    /// Returns a client that reads from all groups in the name of a caller.
    pub(crate) fn client_for(&self, caller: &Caller) -> Client {
        GroupId::all(self.router.count()).for_each(|group| drop(self.client_of(group, None, false)));
        self.peers.client.on_behalf_of(caller.origin())
    }

    /// Returns a client of one group. It first asks the node that this one takes for the leader. `is_apart` selects the connections for RPCs that wait.
    pub(crate) fn client_of(&self, group: GroupId, caller: Option<&Caller>, is_apart: bool) -> Client {
        self.aimed(if is_apart { &self.peers.waiting } else { &self.peers.client }, group, caller)
    }

    /// As [`Forwarder::client_of`], over the connections of `client`.
    fn aimed(&self, client: &Client, group: GroupId, caller: Option<&Caller>) -> Client {
        let mut client = client.in_group(group);
        if let Some(caller) = caller {
            client = client.on_behalf_of(caller.origin());
        }
        if let Ok(served) = self.router.group(group) {
            let leader = served.context.handle.replica_state().borrow().leader;
            if let Some(leader) = served.context.redirect(leader).and_then(|node| served.context.book.find(node)) {
                client.expect_leader(&leader.api);
            }
        }
        client
    }

    /// Executes an operation in one group, here or at its leader.
    pub(crate) async fn send(
        &self,
        group: GroupId,
        request: call::Request,
        caller: &Caller,
    ) -> Result<Outcome, Status> {
        let leader = self.leader_here(group)?;
        if leader.group.leads() {
            match Box::pin(leader.call(request.clone(), caller)).await {
                Err(status) if is_not_done(&status) => {}
                outcome => return outcome,
            }
        }
        let wait_ms = if let call::Request::Claim(claim) = &request { claim.wait_ms } else { 0 };
        let grace = self.limit(CHANGE_MAX) + Duration::from_millis(wait_ms).min(CLAIM_WAIT_MAX);
        let within = self.limit(LEADER_MAX);
        let place = if wait_ms > 0 { self.peers.place_to_wait() } else { None };
        let outcome = if wait_ms == 0 || place.is_some() {
            let lane = place.as_ref().map_or(&self.peers.client, |place| place.client);
            self.aimed(lane, group, Some(caller)).forward_call(&request, (within, grace), is_not_done).await
        } else {
            let client = self.client_of(group, Some(caller), true);
            let call = wire::Call { number: 0, group: group.0, request: Some(request.clone()) };
            let answer = Box::pin(client.forward::<wire::Answer>(Method::Call, &call, within, grace)).await;
            answer.map(|answer| match answer.outcome {
                Some(Outcome::Failure(failure)) => Err(calls::status(failure)),
                outcome => outcome.ok_or_else(|| Status::unknown("an answer without an outcome")),
            })
        };
        match outcome {
            Ok(outcome) => outcome,
            // The leader runs an older release, so the caller must go there itself.
            Err(ClientError::Refused { code: Code::Unimplemented, .. }) => Box::pin(leader.call(request, caller)).await,
            Err(ClientError::Unknown(reason)) => Err(Status::unknown(format!("group {}: {reason}", group.0))),
            Err(error) => Err(not_done(error)),
        }
    }

    /// Passes a small read to the leader of a group, on a stream if one has room. The leader may take `wait` to answer.
    pub(super) async fn read<Rep: Message + Default>(
        &self,
        group: GroupId,
        caller: Option<&Caller>,
        method: Method,
        message: &impl Message,
        within: Duration,
        wait: Duration,
    ) -> Result<Rep, ClientError> {
        let place = if wait.is_zero() { self.peers.place_to_read() } else { self.peers.place_to_wait() };
        match place {
            Some(place) => self.aimed(place.client, group, caller).forward_read(method, message, within, wait).await,
            None => {
                Box::pin(self.client_of(group, caller, !wait.is_zero()).forward(method, message, within, wait)).await
            }
        }
    }

    /// Serves a request that another node has passed on.
    pub(crate) async fn serve_forwarded(&self, request: wire::ForwardRequest, node: Caller) -> Result<Vec<u8>, Status> {
        let leader = self.leader_here(GroupId(request.group))?;
        let method = request.method();
        let caller = &node.on_behalf_of(request.origin)?;
        let message = request.message;
        Ok(match method {
            Method::Call => {
                let request = decode::<wire::Call>(message)?.request;
                let request = request.ok_or_else(|| Status::invalid_argument("the call has no request"))?;
                let outcome = match Box::pin(leader.call(request, caller)).await {
                    Err(status) if is_not_done(&status) => return Err(status),
                    outcome => outcome.unwrap_or_else(|status| Outcome::Failure(calls::failure(&status))),
                };
                wire::Answer { number: 0, outcome: Some(outcome) }.encode_to_vec()
            }
            Method::AwaitJobs => {
                wire::AwaitJobsReply { available: leader.group.until_claimable(decode(message)?, caller).await? }
                    .encode_to_vec()
            }
            Method::Get => Box::pin(leader.read_job(decode(message)?, caller)).await?.encode_to_vec(),
            Method::List => Box::pin(page::list(&leader.group, &decode(message)?, caller)).await?.encode_to_vec(),
            Method::Limits => leader.group.read_limits(decode(message)?, caller).await?.encode_to_vec(),
            Method::Workers => leader.group.read_workers(decode(message)?).await?.encode_to_vec(),
            Method::Schedules => leader.group.read_schedules(decode(message)?).await?.encode_to_vec(),
            Method::Inquiry => leader.answer_inquiry(&decode::<Vec<u8>>(message)?, caller).await?.encode_to_vec(),
            Method::Unspecified => return Err(Status::unimplemented("this node does not know the call")),
        })
    }
}

pub(super) fn decode<T: Message + Default>(message: impl bytes::Buf) -> Result<T, Status> {
    T::decode(message).map_err(|error| Status::invalid_argument(error.to_string()))
}

/// Whether nothing was done, and another attempt may succeed.
pub(crate) fn is_not_done(status: &Status) -> bool {
    matches!(status.code(), Code::FailedPrecondition | Code::Aborted) && !status.metadata().contains_key(SESSION_HEADER)
}

/// The status of a read, or of a request that may be repeated, which a group has not answered.
pub(super) fn not_done(error: ClientError) -> Status {
    match error {
        ClientError::Refused { code, message } => Status::new(code, message),
        ClientError::NotDone(reason) | ClientError::Unknown(reason) => Status::failed_precondition(reason),
    }
}

/// As [`not_done`], with the name of the group.
pub(super) fn not_done_in(group: GroupId, error: ClientError) -> Status {
    match not_done(error) {
        status if is_not_done(&status) => unanswered(group, &status),
        status => status,
    }
}

pub(super) fn unanswered(group: GroupId, status: &Status) -> Status {
    Status::failed_precondition(format!("group {} does not answer: {}", group.0, status.message()))
}

pub(crate) fn older_leader(group: GroupId) -> Status {
    Status::unimplemented(format!("the leader of group {} runs a release without queries; upgrade it first", group.0))
}

/// Whether the request may have been done.
pub(crate) fn is_unknown(status: &Status) -> bool {
    matches!(
        status.code(),
        Code::Unknown | Code::Unavailable | Code::Internal | Code::DeadlineExceeded | Code::Cancelled
    )
}
