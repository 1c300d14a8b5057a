//! Operations on keys, as the leader carries them out. They come from the services in `crate::etcd`, on this node or another one.

use raftdeck_jobs::{SessionCall, SessionRefusal};
use raftdeck_keys::{Op, Refusal, Reply};
use raftdeck_machine::{decode, encode};
use raftdeck_shared::wire::{self, answer::Outcome};
use tokio::time::timeout;
use tonic::Status;

use super::{
    refusal::{session_refused, unconfirmed},
    service::{JobsService, OPERATION_MAX},
};
use crate::{
    group::{self, Refused},
    handle::{Control, Handle, RequestError},
};

impl JobsService {
    /// Carries out an operation that another node passes on.
    pub(super) async fn keys(&self, request: wire::KeysRequest) -> Result<Outcome, Status> {
        let op = decode(&request.operation).map_err(|error| Status::invalid_argument(error.to_string()))?;
        let done = timeout(OPERATION_MAX, carry_out(self.handle(), op, self.session(request.session, None)?)).await;
        let done = done.map_err(|_| unconfirmed(OPERATION_MAX))?.map_err(|error| self.status(&error))?;
        let reply = done.map_err(session_refused)?;
        let applied = self.handle().pulse().borrow().applied;
        Ok(Outcome::Keys(wire::KeysReply { reply: encode(&reply, 256).into(), applied }))
    }
}

/// Carries out an operation if this node leads. A read-only operation needs no log entry.
pub(crate) async fn carry_out(
    handle: &Handle,
    op: Op,
    session: Option<SessionCall>,
) -> Result<Result<Reply, SessionRefusal>, RequestError> {
    if op.only_reads() {
        handle.control(Control::Read).await?;
        let reply = handle.look(move |replica, _| replica.machine().service().keys.read(&op)).await?;
        return Ok(Ok(reply.expect("it only reads")));
    }
    match handle.request_other(op.into(), session).await.map(|applied| applied.reply) {
        Ok(group::Reply::Keys(reply)) => Ok(Ok(*reply)),
        Ok(group::Reply::Jobs(raftdeck_jobs::Reply::SessionRefused(refusal))) => Ok(Err(refusal)),
        Ok(reply) => panic!("not the reply to an operation on keys: {reply:?}"),
        // The limit is in the log of this node, see `etcd::compaction`. Clients know the error by its text.
        Err(RequestError::Refused(Refused::Full(_) | Refused::LowDisks(_))) => {
            Ok(Ok(Reply { revision: 0, outcome: Err(Refusal::NoSpace) }))
        }
        Err(error) => Err(error),
    }
}
