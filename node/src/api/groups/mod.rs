//! The `Groups` service, which handles operators' changes to the placement table and requests between nodes.

mod placing;
mod recovery;

use raftdeck_placement::Op;
use raftdeck_raft::GroupId;
use raftdeck_replica::group::Reply;
use raftdeck_shared::wire::{self, groups_server::Groups, operator_request::Request as AuditedRequest};
use tonic::{Code, Request, Response, Status, Streaming};

use super::{
    call::{self, refusal::non_retryable},
    jobs::{
        Forwarder,
        stream::{self, Answers},
    },
};
use crate::{access::Caller, context::GroupContext};

#[derive(Debug)]
pub(super) struct GroupsService {
    /// The context of group 1, which holds the placement table.
    pub(super) context: std::sync::Arc<GroupContext>,
    /// Handles job requests from other nodes.
    pub(super) forwarder: Forwarder,
    /// Becomes true when the listener stops accepting connections.
    pub(super) stop: tokio::sync::watch::Receiver<bool>,
}

#[tonic::async_trait]
impl Groups for GroupsService {
    type ForwardCallsStream = Answers;

    async fn forward_calls(&self, calls: Request<Streaming<wire::ForwardFrame>>) -> Result<Response<Answers>, Status> {
        // Naming a group for the stream prevents its calls from being forwarded again.
        let named = Some(GroupId::FIRST);
        let node = Caller::from_request(&calls);
        Ok(Response::new(stream::serve(
            self.forwarder.clone(),
            named,
            node,
            calls.into_inner(),
            Some(self.stop.clone()),
        )))
    }

    async fn forward(&self, request: Request<wire::ForwardRequest>) -> Result<Response<wire::ForwardReply>, Status> {
        let node = Caller::from_request(&request);
        Ok(Response::new(wire::ForwardReply {
            message: self.forwarder.serve_forwarded(request.into_inner(), node).await?.into(),
        }))
    }

    async fn place(&self, request: Request<wire::PlaceRequest>) -> Result<Response<wire::PlaceReply>, Status> {
        let op = placing::operation(&self.context, request.get_ref())?;
        let caller = Caller::from_request(&request);
        let audited = AuditedRequest::Place(*request.get_ref());
        match placing::check(&self.context, &op, request.get_ref().force).await {
            Ok(_) => self.change_table(&caller, op, audited).await,
            // Refused changes are audited too.
            Err(refusal) if refusal.code() == Code::Aborted => {
                let record = call::AuditRecord::for_request(&self.context, &caller, audited, Vec::new());
                record.run_audited(&self.context, async { Err(refusal) }).await
            }
            Err(status) => Err(status),
        }
    }

    async fn check_place(
        &self,
        request: Request<wire::PlaceRequest>,
    ) -> Result<Response<wire::CheckPlaceReply>, Status> {
        let op = placing::operation(&self.context, request.get_ref()).map_err(non_retryable)?;
        placing::check(&self.context, &op, request.get_ref().force).await.map(Response::new).map_err(non_retryable)
    }

    async fn announce_recovery(
        &self,
        request: Request<wire::RecoverRequest>,
    ) -> Result<Response<wire::PlaceReply>, Status> {
        let recovery = self.parse_recovery(request.get_ref())?;
        if recovery.group == GroupId::FIRST {
            return Err(Status::invalid_argument("the recovery of group 1 is not announced"));
        }
        self.change_table(
            &Caller::from_request(&request),
            Op::Recover(recovery),
            AuditedRequest::Recover(request.into_inner()),
        )
        .await
    }

    async fn recover(&self, request: Request<wire::RecoverRequest>) -> Result<Response<wire::RecoverReply>, Status> {
        let caller = Caller::from_request(&request);
        let recover = self.recover_group(&caller, request.get_ref());
        if request.get_ref().trial {
            return recover.await.map(Response::new);
        }
        let audited = AuditedRequest::Recover(request.get_ref().clone());
        call::AuditRecord::for_request(&self.context, &caller, audited, Vec::new())
            .run_audited(&self.context, recover)
            .await
            .map(Response::new)
    }
}

impl GroupsService {
    async fn change_table(
        &self,
        caller: &Caller,
        op: Op,
        audit: AuditedRequest,
    ) -> Result<Response<wire::PlaceReply>, Status> {
        call::propose(&self.context, caller, (op.into(), audit), |applied| match applied.reply {
            Reply::Placement(outcome) => match *outcome {
                Ok(()) => Ok(Response::new(wire::PlaceReply { index: applied.index.0 })),
                Err(refusal) => Err(Status::aborted(refusal.to_string())),
            },
            other => Err(Status::internal(format!("not the reply to a change of the placement: {other:?}"))),
        })
        .await
    }
}
