//! The leader's part of an operation on keys, which may come from this node or another one.

use raftdeck_jobs::{SessionCall, SessionRefusal};
use raftdeck_keys::{Op, Refusal, Reply};

use super::reader;
use crate::{
    group::{self, Refused},
    handle::{Control, Handle, RequestError},
};

/// Carries out an operation if this node leads. A read-only operation needs no log entry.
pub(crate) async fn carry_out(
    handle: &Handle,
    op: Op,
    session: Option<SessionCall>,
) -> Result<Result<Reply, SessionRefusal>, RequestError> {
    if op.only_reads() {
        handle.control(Control::Read).await?;
        return reader::read(handle, op).await.map(Ok);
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
