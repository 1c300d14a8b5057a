//! Serves requests forwarded by another node. The leader checks the caller's permissions again, then treats the request
//! as if the caller had sent it directly.

use bytes::Bytes;
use futures_util::future::BoxFuture;
use prost::Message as _;
use raftdeck_cross_group::{
    Kind, LocalGroup as _, PeerRequest,
    bulk::steps::{Begin, RetrySelected, Select},
    dependencies::{ReadChildren, ReadTree},
    dependents::{AwaitedAs, FindDependents},
    lookups::{ReadLock, ReadParents},
    requests::{AddToAudit, JoinSession, KeepEvent, Receive},
    retention::{CountFinished, TrimOldest},
    schedule_names::UseOfName,
};
use raftdeck_jobs::BulkStep;
use raftdeck_raft::GroupId;
use raftdeck_shared::{
    calls,
    wire::{self, answer::Outcome, forward_request::Method},
};
use tonic::Status;

use super::{
    depths::ReadDepths,
    diagnosis,
    encoding::{self, message, pack},
    forward::Forwarder,
};
use crate::{
    access::Caller,
    api::{
        call::peer_error::{is_not_done, to_status},
        jobs::{check, imports, leader::Leader, search::page, tasks},
    },
};

impl Forwarder {
    pub(crate) fn serve_forwarded(
        &self,
        mut request: wire::ForwardRequest,
        node: Caller,
    ) -> BoxFuture<'_, Result<Vec<u8>, Status>> {
        Box::pin(async move {
            let leader = self.local_leader(GroupId(request.group))?;
            let caller = node.on_behalf_of(&request.origin.take().unwrap_or_default(), &leader.group.context.book)?;
            caller.while_unchanged(serve(&leader, request, &caller)).await
        })
    }
}

async fn serve(leader: &Leader, request: wire::ForwardRequest, caller: &Caller) -> Result<Vec<u8>, Status> {
    let group = &leader.group;
    let method = request.method();
    let bytes = request.message;
    // Only check users. A node reading on its own behalf may read anything.
    if let Some(path) = path_of_read(method)
        && caller.principal.user().is_some()
    {
        caller.check(path)?;
    }
    Ok(match method {
        Method::Call if request.predict => predict(leader, &bytes, caller).await?.encode_to_vec(),
        Method::Call => {
            // If the call had no effect, fail the RPC so that the sender retries. Any other error is the call's
            // outcome.
            let outcome = match Box::pin(leader.call(request_of(&bytes)?, caller)).await {
                Err(status) if is_not_done(&status) => return Err(status),
                outcome => outcome.unwrap_or_else(|status| Outcome::Failure(calls::failure(&status))),
            };
            wire::Answer { number: 0, outcome: Some(outcome) }.encode_to_vec()
        }
        Method::AwaitJobs => {
            wire::AwaitJobsReply { available: group.until_claimable(message(bytes)?, caller).await? }.encode_to_vec()
        }
        Method::CheckJobs => check::in_group(group, message(bytes)?, caller).await?.encode_to_vec(),
        Method::Imports => imports::in_group(group, message(bytes)?, caller).await?.encode_to_vec(),
        Method::Tasks => tasks::in_group(group, message(bytes)?, caller).await?.encode_to_vec(),
        Method::Get => leader.read_job(message(bytes)?, caller).await?.encode_to_vec(),
        Method::List => Box::pin(page::list(group, &message(bytes)?, caller)).await?.encode_to_vec(),
        Method::Limits => group.read_limits(message(bytes)?, caller).await?.encode_to_vec(),
        Method::Workers => group.read_workers(message(bytes)?).await?.encode_to_vec(),
        Method::Schedules => group.read_schedules(message(bytes)?).await?.encode_to_vec(),
        Method::Inquiry => answer_any(leader, &message::<Bytes>(bytes)?, caller).await?.encode_to_vec(),
        Method::Unspecified => return Err(Status::unimplemented("this node does not know the call")),
    })
}

/// Returns the RPC path to authorise a read against. Operations and peer requests do their own checks.
fn path_of_read(method: Method) -> Option<&'static str> {
    match method {
        Method::AwaitJobs => Some("/raftdeck.v1.Jobs/AwaitJobs"),
        Method::CheckJobs => Some("/raftdeck.v1.Jobs/CheckJobs"),
        Method::Imports => Some("/raftdeck.v1.Jobs/Imports"),
        Method::Tasks => Some("/raftdeck.v1.Jobs/Tasks"),
        Method::Get => Some("/raftdeck.v1.Jobs/Get"),
        Method::List => Some("/raftdeck.v1.Jobs/List"),
        Method::Limits => Some("/raftdeck.v1.Jobs/Limits"),
        Method::Workers => Some("/raftdeck.v1.Jobs/Workers"),
        Method::Schedules => Some("/raftdeck.v1.Jobs/Schedules"),
        Method::Call | Method::Inquiry | Method::Unspecified => None,
    }
}

fn request_of(call: &[u8]) -> Result<wire::call::Request, Status> {
    message::<wire::Call>(call)?.request.ok_or_else(|| Status::invalid_argument("the call has no request"))
}

async fn predict(leader: &Leader, call: &[u8], caller: &Caller) -> Result<Vec<u8>, Status> {
    Ok(pack(&Box::pin(leader.predict(request_of(call)?, caller)).await?))
}

/// Answers a peer request (a node's internal request to a group's leader), dispatching on its kind.
async fn answer_any(leader: &Leader, packed: &[u8], caller: &Caller) -> Result<Vec<u8>, Status> {
    let answer = match encoding::kind(packed)? {
        Kind::Diagnosis => {
            return Ok(pack(&diagnosis::answer(&leader.group, encoding::request(packed)?).await.map_err(to_status)?));
        }
        Kind::Parents => answer::<ReadParents>,
        Kind::Lock => answer::<ReadLock>,
        Kind::ScheduleName => answer::<UseOfName>,
        Kind::Tree => answer::<ReadTree>,
        Kind::Children => answer::<ReadChildren>,
        Kind::Reserved5 | Kind::Reserved6 | Kind::Reserved7 => {
            return Err(Status::unimplemented("this node does not know the call"));
        }
        Kind::CountFinished => answer::<CountFinished>,
        Kind::TrimOldest => answer::<TrimOldest>,
        Kind::JoinSession => answer::<JoinSession>,
        Kind::KeepEvent => answer::<KeepEvent>,
        Kind::Receive => answer::<Receive>,
        Kind::Audit => answer::<AddToAudit>,
        Kind::BulkStart => answer::<Begin>,
        Kind::Select => answer::<Select>,
        Kind::BulkStep => answer::<BulkStep>,
        Kind::RetrySelected => answer::<RetrySelected>,
        Kind::Depths => answer::<ReadDepths>,
        Kind::AwaitedAs => answer::<AwaitedAs>,
        Kind::Dependents => answer::<FindDependents>,
    };
    answer(leader, packed, caller).await
}

/// Decodes a peer request of type `R`, serves it, and encodes the reply.
fn answer<'a, R: PeerRequest>(
    leader: &'a Leader,
    packed: &'a [u8],
    caller: &'a Caller,
) -> BoxFuture<'a, Result<Vec<u8>, Status>> {
    Box::pin(async move {
        let request: R = encoding::request(packed)?;
        Ok(pack(
            &raftdeck_cross_group::serve(&leader.forwarder, leader.group.id(), Some(caller), request)
                .await
                .map_err(to_status)?,
        ))
    })
}
