//! What the services share: they ask the keys of the group, whichever node leads.

use std::{ops::Deref, sync::Arc, time::Duration};

use raftdeck_keys::{LeaseId, Op, Refusal, Reply, limits::REQUEST_BYTES_MAX};
use raftdeck_machine::{decode, digest, encode};
use raftdeck_shared::{
    client::{Client, ClientError},
    etcd::etcdserverpb::ResponseHeader,
    wire,
};
use tokio::time::{sleep, timeout};
use tonic::{Code, Request, Status};

use super::feed::Feed;
use crate::{
    api::carry_out,
    group::Refused,
    handle::{Handle, RequestError},
    status::NodeView,
};

/// Time limit of a request, with the elections in between.
pub(super) const REQUEST_MAX: Duration = Duration::from_secs(5);

/// Time for a node to catch up with the leader before it begins a watch.
const CATCH_UP_MAX: Duration = Duration::from_secs(1);

/// Without a leader for so long, streams end that need one.
const NO_LEADER_MAX: Duration = Duration::from_secs(3);

/// A client that sends this header rather has an error than an old answer.
const NEEDS_LEADER: &str = "hasleader";

/// The keys of the group, for the services of this node. Clones share everything.
#[derive(Clone, Debug)]
pub(crate) struct Store(Arc<Shared>);

#[derive(Debug)]
pub(crate) struct Shared {
    pub(super) view: Arc<NodeView>,
    pub(super) feed: Arc<Feed>,
    /// Finds the leader.
    client: Client,
    cluster_id: u64,
}

impl Deref for Store {
    type Target = Shared;

    fn deref(&self) -> &Shared {
        &self.0
    }
}

impl Store {
    pub(super) fn new(view: Arc<NodeView>, client: Client) -> Store {
        let cluster_id = digest(&view.cluster.cluster_id);
        Store(Arc::new(Shared { view, feed: Arc::default(), client, cluster_id }))
    }

    pub(super) fn handle(&self) -> &Handle {
        &self.view.handle
    }

    /// Carries out an operation, here or at the leader. It takes effect once, also if a leader fails meanwhile.
    pub(super) async fn run(&self, op: Op) -> Result<Reply, Status> {
        op.validate().map_err(refused)?;
        if op.weight_bytes() > REQUEST_BYTES_MAX {
            return Err(Status::invalid_argument("etcdserver: request is too large"));
        }
        let here = if self.leads() { self.run_here(op.clone()).await? } else { None };
        let reply = match here {
            Some(reply) => reply,
            None => self.pass_on(&op).await?,
        };
        if let Err(refusal) = reply.outcome { Err(refused(refusal)) } else { Ok(reply) }
    }

    pub(super) fn leads(&self) -> bool {
        self.handle().pulse().borrow().leads
    }

    /// The reply of this node; `None` if it certainly did nothing, and another node may lead.
    async fn run_here(&self, op: Op) -> Result<Option<Reply>, Status> {
        let unknown = || Status::unavailable("etcdserver: request timed out, possibly due to previous leader failure");
        match timeout(REQUEST_MAX, carry_out(self.handle(), op, None)).await {
            Ok(Ok(reply)) => Ok(reply.ok()), // It has no session that could refuse it.
            Ok(Err(RequestError::Refused(Refused::Unknown) | RequestError::Stopping)) | Err(_) => Err(unknown()),
            Ok(Err(RequestError::Refused(Refused::Overloaded { .. }) | RequestError::QueueFull)) => Err(too_many()),
            Ok(Err(RequestError::Refused(_))) => Ok(None),
        }
    }

    async fn pass_on(&self, op: &Op) -> Result<Reply, Status> {
        let operation = encode(op, 64 + op.weight_bytes()).into();
        let reply = self.client.call(wire::KeysRequest { operation, session: None }, REQUEST_MAX).await;
        let reply = reply.map_err(|error| match error {
            ClientError::NotDone(_) => Status::unavailable("etcdserver: no leader"),
            ClientError::Refused { code: Code::ResourceExhausted, .. } => too_many(),
            ClientError::Refused { code, message } => Status::new(code, message),
            ClientError::Unknown(_) => Status::unavailable("etcdserver: request timed out"),
        })?;
        decode(&reply.reply).map_err(|error| Status::internal(format!("the reply of the leader: {error}")))
    }

    pub(super) fn header(&self, revision: i64) -> Option<ResponseHeader> {
        let raft_term = self.handle().pulse().borrow().term;
        Some(ResponseHeader { cluster_id: self.cluster_id, member_id: self.view.node.0, revision, raft_term })
    }

    /// The revision of this node, which may be behind that of the leader.
    pub(super) fn revision(&self) -> i64 {
        *self.handle().revision().borrow()
    }

    /// Waits until watches of this node have everything that any node has answered before. Without a leader, they go on with what
    /// this node has.
    pub(super) async fn catch_up(&self) {
        let caught_up = async {
            if let Ok(reply) = self.run(Op::Lease { lease: LeaseId::NONE }).await {
                self.feed.reach(reply.revision).await;
            }
        };
        let _ = timeout(CATCH_UP_MAX, caught_up).await;
    }

    /// Refuses a request that needs a leader if there is none.
    pub(super) fn check_leader<T>(&self, request: &Request<T>) -> Result<(), Status> {
        let has_leader = || self.handle().pulse().borrow().leader.is_some();
        if needs_leader(request) && !has_leader() { Err(no_leader()) } else { Ok(()) }
    }

    /// Waits until there was no leader for some time.
    pub(super) async fn leader_lost(&self) {
        let mut pulse = self.handle().pulse();
        loop {
            if pulse.wait_for(|pulse| pulse.leader.is_none()).await.is_err() {
                return; // The node stops.
            }
            tokio::select! {
                _ = pulse.wait_for(|pulse| pulse.leader.is_some()) => {}
                () = sleep(NO_LEADER_MAX) => return,
            }
        }
    }
}

pub(super) fn needs_leader<T>(request: &Request<T>) -> bool {
    request.metadata().get(NEEDS_LEADER).is_some_and(|value| value == "true")
}

pub(super) fn no_leader() -> Status {
    Status::unavailable("etcdserver: no leader")
}

pub(super) fn too_many() -> Status {
    Status::resource_exhausted("etcdserver: too many requests")
}

/// A refusal, with the code that etcd gives it.
pub(super) fn refused(refusal: Refusal) -> Status {
    let code = match refusal {
        Refusal::Compacted | Refusal::FutureRevision | Refusal::LeaseTooLong => Code::OutOfRange,
        Refusal::NoLease => Code::NotFound,
        Refusal::LeaseExists => Code::FailedPrecondition,
        Refusal::NoSpace => Code::ResourceExhausted,
        Refusal::NoKey
        | Refusal::EmptyKey
        | Refusal::HasValue
        | Refusal::HasLease
        | Refusal::TooManyActions
        | Refusal::DuplicateKey => Code::InvalidArgument,
    };
    Status::new(code, refusal.to_string())
}
