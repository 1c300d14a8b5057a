//! Changes of the placement table by an operator, and requests between nodes.

mod recovery;

use raftdeck_jobs::Parcel;
use raftdeck_machine::decode;
use raftdeck_placement::Op;
use raftdeck_raft::{GroupId, NodeId};
use raftdeck_replica::group::Reply;
use raftdeck_shared::wire::{self, groups_server::Groups, operator_request::Request as Asked, place_request::Change};
use tonic::{Request, Response, Status};

use super::{
    admin::membership::{CHANGE_MAX, within},
    call::audit,
    jobs::service::JobsService,
};
use crate::access::Caller;

#[tonic::async_trait]
impl Groups for JobsService {
    async fn deliver(&self, request: Request<wire::DeliverRequest>) -> Result<Response<wire::DeliverReply>, Status> {
        let messages =
            decode(&request.get_ref().messages).map_err(|error| Status::invalid_argument(error.to_string()))?;
        self.receive(Parcel::Commands(messages)).await.map(|()| Response::new(wire::DeliverReply {}))
    }

    async fn forward(&self, request: Request<wire::ForwardRequest>) -> Result<Response<wire::ForwardReply>, Status> {
        let node = Caller::of(&request);
        Ok(Response::new(wire::ForwardReply {
            message: self.serve_forwarded(request.into_inner(), node).await?.into(),
        }))
    }

    async fn place(&self, request: Request<wire::PlaceRequest>) -> Result<Response<wire::PlaceReply>, Status> {
        if self.groups.len() == 1 {
            return Err(Status::aborted("this cluster has one group, and every node has a replica of it"));
        }
        let op = match request.get_ref().change.ok_or_else(|| Status::invalid_argument("the request has no change"))? {
            Change::Drain(node) => Op::Drain(NodeId(node)),
            Change::Undrain(node) => Op::Undrain(NodeId(node)),
            Change::Replica(wire::ReplicaMove { group, from, to }) => {
                Op::MoveReplica { group: GroupId(group), from: NodeId(from), to: NodeId(to) }
            }
            Change::Leader(wire::LeaderMove { group, to }) => Op::MoveLeader { group: GroupId(group), to: NodeId(to) },
        };
        let placed = self.change_table(op).await;
        audit::record(&self.view, &Caller::of(&request), Asked::Place(*request.get_ref()), &placed);
        Ok(Response::new(wire::PlaceReply { index: placed? }))
    }

    async fn announce_recovery(
        &self,
        request: Request<wire::RecoverRequest>,
    ) -> Result<Response<wire::PlaceReply>, Status> {
        let recovery = self.recovery_of(request.get_ref())?;
        if recovery.group == GroupId::FIRST {
            return Err(Status::invalid_argument("the recovery of group 1 is not announced"));
        }
        let placed = self.change_table(Op::Recover(recovery)).await;
        audit::record(&self.view, &Caller::of(&request), Asked::Recover(request.get_ref().clone()), &placed);
        Ok(Response::new(wire::PlaceReply { index: placed? }))
    }

    async fn recover(&self, request: Request<wire::RecoverRequest>) -> Result<Response<wire::RecoverReply>, Status> {
        let reply = self.continue_group(request.get_ref()).await;
        let asked = Some(request.get_ref().clone()).filter(|asked| !asked.trial).map(Asked::Recover);
        audit::record(&self.view, &Caller::of(&request), asked, &reply);
        reply.map(Response::new)
    }
}

impl JobsService {
    /// Returns the index of the change.
    async fn change_table(&self, op: Op) -> Result<u64, Status> {
        let applied =
            within(&self.view, self.view.limit(CHANGE_MAX), self.handle().request_other(op.into(), None)).await;
        applied.and_then(|applied| match applied.reply {
            Reply::Placement(outcome) => {
                outcome.map(|()| applied.index.0).map_err(|refusal| Status::aborted(refusal.to_string()))
            }
            other => Err(Status::internal(format!("not the reply to a change of the placement: {other:?}"))),
        })
    }
}
