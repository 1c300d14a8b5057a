//! Validates operations from callers that do not name a group, and hands them to [`raftdeck_cross_group::fan_out`].

use futures_util::future::BoxFuture;
use raftdeck_cross_group::fan_out;
use raftdeck_jobs::{Op, SessionId};
use raftdeck_shared::{
    groups::GROUPS_HEADER,
    operations::OperationRequest as _,
    wire::{answer::Outcome, call::Request},
};
use raftdeck_state_machine::SessionOwner;
use tonic::Status;

use super::forward::Forwarder;
use crate::{
    access::Caller,
    api::{
        call::{PendingWrite, peer_error::to_status},
        jobs::operations,
    },
};

impl Forwarder {
    /// Opens a session in every group that responds.
    pub(crate) async fn open_shared_session(&self, caller: &Caller) -> Result<u64, Status> {
        let owner = caller.principal.user().map_or(SessionOwner::NONE, |user| SessionOwner::named(user));
        let session = SessionId::shared(owner, uuid::Uuid::new_v4().as_u64_pair().1);
        fan_out::open_session(self, caller, session).await.map_err(|error| without_group_count(to_status(error)))?;
        Ok(session.0)
    }

    /// Executes an operation in all the groups that it affects.
    pub(crate) fn execute<'a>(
        &'a self,
        mut request: Request,
        caller: &'a Caller,
    ) -> BoxFuture<'a, Result<Outcome, Status>> {
        Box::pin(async move {
            let session = *request.session();
            // A session that was opened in a single group cannot be used for a call that names no group.
            if session.is_some_and(|call| !SessionId(call.id).is_shared()) {
                return Err(self.router.session_without_group());
            }
            let _quota = self.check(&mut request, caller)?;
            // `turn` picks the partition for jobs that may go to any of them.
            let turn = self.router.turn(session);
            let outcome = fan_out::execute(self, caller, request, turn).await;
            outcome.map_err(|error| without_group_count(to_status(error)))
        })
    }

    /// Validates the whole request before any group executes a part. Also restricts a claim to the caller's queues.
    fn check(&self, request: &mut Request, caller: &Caller) -> Result<PendingWrite, Status> {
        let (prepared, _) = operations::prepare_call(self.router.first(), request.clone(), caller)?;
        if let (Request::Claim(claim), Op::Claim(confined)) = (request, prepared.proposal.op) {
            claim.queues = confined.queues.iter().map(ToString::to_string).collect();
        }
        Ok(prepared.write)
    }
}

/// Removes the group count from an error. With the count, a client would take one group's error for a redirect, and
/// send the whole call to that group.
fn without_group_count(mut status: Status) -> Status {
    status.metadata_mut().remove(GROUPS_HEADER);
    status
}
