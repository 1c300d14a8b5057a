//! The service for groups: changes of the placement table by an operator, and requests between nodes.

mod recovery;

use raftdeck_placement::Op;
use raftdeck_raft::{GroupId, NodeId};
use raftdeck_replica::group::Reply;
use raftdeck_shared::wire::{self, groups_server::Groups, operator_request::Request as Asked, place_request::Change};
use tonic::{Request, Response, Status, Streaming};

use super::{
    call,
    jobs::{
        self, Forwarder,
        stream::{self, Answers},
    },
};
use crate::{access::Caller, context::NodeContext};

#[derive(Debug)]
pub(super) struct GroupsService {
    /// That of group 1, which has the placement table.
    pub(super) context: std::sync::Arc<NodeContext>,
    /// Takes what other nodes send about jobs.
    pub(super) forwarder: Forwarder,
    /// True when the listener takes no more connections.
    pub(super) stop: tokio::sync::watch::Receiver<bool>,
}

#[tonic::async_trait]
impl Groups for GroupsService {
    type ForwardCallsStream = Answers;

    async fn forward_calls(&self, calls: Request<Streaming<wire::ForwardFrame>>) -> Result<Response<Answers>, Status> {
        // With a group for the stream, no call is passed on again.
        let (node, named) = (Caller::of(&calls), Some(GroupId::FIRST));
        Ok(Response::new(stream::serve(
            self.forwarder.clone(),
            named,
            node,
            calls.into_inner(),
            Some(self.stop.clone()),
        )))
    }

    async fn deliver(&self, request: Request<wire::DeliverRequest>) -> Result<Response<wire::DeliverReply>, Status> {
        jobs::receive(&self.forwarder, request.get_ref()).await.map(|()| Response::new(wire::DeliverReply {}))
    }

    async fn forward(&self, request: Request<wire::ForwardRequest>) -> Result<Response<wire::ForwardReply>, Status> {
        let node = Caller::of(&request);
        Ok(Response::new(wire::ForwardReply {
            message: self.forwarder.serve_forwarded(request.into_inner(), node).await?.into(),
        }))
    }

    async fn place(&self, request: Request<wire::PlaceRequest>) -> Result<Response<wire::PlaceReply>, Status> {
        if self.context.handles.len() == 1 {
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
        self.change_table(&Caller::of(&request), op, Asked::Place(*request.get_ref())).await
    }

    async fn announce_recovery(
        &self,
        request: Request<wire::RecoverRequest>,
    ) -> Result<Response<wire::PlaceReply>, Status> {
        let recovery = self.recovery_of(request.get_ref())?;
        if recovery.group == GroupId::FIRST {
            return Err(Status::invalid_argument("the recovery of group 1 is not announced"));
        }
        self.change_table(&Caller::of(&request), Op::Recover(recovery), Asked::Recover(request.into_inner())).await
    }

    async fn recover(&self, request: Request<wire::RecoverRequest>) -> Result<Response<wire::RecoverReply>, Status> {
        let caller = Caller::of(&request);
        let recover = self.continue_group(&caller, request.get_ref());
        if request.get_ref().trial {
            return recover.await.map(Response::new);
        }
        let asked = Asked::Recover(request.get_ref().clone());
        call::Record::of(&self.context, &caller, asked, Vec::new())
            .around(&self.context, recover)
            .await
            .map(Response::new)
    }
}

impl GroupsService {
    async fn change_table(&self, caller: &Caller, op: Op, audit: Asked) -> Result<Response<wire::PlaceReply>, Status> {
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
