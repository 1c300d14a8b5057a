//! Executes key-value operations on the leader, whether they arrived at this node or were forwarded.
//!
//! A *large* operation is applied over several log entries, and other writes may have to wait until it has finished.

use std::time::Duration;

use raftdeck_jobs::{SessionCall, SessionRefusal};
use raftdeck_keys::{Op, Refusal, Reply, Scan};
use raftdeck_replica::group::{self, Refused};
use raftdeck_users::audit::Note;
use tokio::{sync::MutexGuard, task::yield_now, time::timeout};

use super::{reader, values};
use crate::handle::{Control, Handle, Proposal, RequestError};

/// How long to wait for a large operation in flight before proposing anyway. We cannot just refuse: the call may be a
/// retry, and only the log can tell whether it has already been applied.
const TURN_TIMEOUT: Duration = Duration::from_secs(2);

/// Waits for the large operation in flight to finish. Waiting small operations then go first. Large operations queue on
/// the `large_op_lock` lock and follow one at a time, so for a large `op` this returns the lock's guard.
async fn wait_for_large_op<'a>(handle: &'a Handle, op: &Op) -> Option<MutexGuard<'a, ()>> {
    let turn = if op.may_be_large() { Some(handle.large_op_lock.lock().await) } else { None };
    let _ = handle
        .replica_state()
        .wait_for(|replica_state| replica_state.keys_in_flight.is_none() || !replica_state.leads)
        .await; // Fails if the node stops.
    // Yield, so that the small operations that were woken with us are proposed first.
    if turn.is_some() {
        yield_now().await;
    }
    turn
}

/// Executes an operation if this node leads. A read-only operation needs no log entry.
pub(crate) async fn execute(
    handle: &Handle,
    op: Op,
    session: Option<SessionCall>,
    audit: Option<Box<Note>>,
) -> Result<Result<Reply, SessionRefusal>, RequestError> {
    if op.only_reads() {
        handle.control(Control::Read).await?;
        // Only lease reads are forwarded here. Nodes serve range reads themselves.
        let reply = reader::read(handle, Scan::new(op), usize::MAX).await.ok().flatten();
        return with_values(handle, reply.ok_or(RequestError::Stopping)?).await.map(Ok);
    }
    let must_wait = op.waits_for_others() && handle.replica_state().borrow().keys_in_flight.is_some();
    let _turn =
        if must_wait { Box::pin(timeout(TURN_TIMEOUT, wait_for_large_op(handle, &op))).await.ok() } else { None };
    match handle.request(Proposal { session, audit, ..Proposal::of(op) }).await.map(|applied| applied.reply) {
        Ok(group::Reply::Keys(reply)) => with_values(handle, *reply).await.map(Ok),
        Ok(group::Reply::Jobs(raftdeck_jobs::Reply::SessionRefused(refusal))) => Ok(Err(refusal)),
        Ok(reply) => panic!("not the reply to an operation on keys: {reply:?}"),
        // The detailed reason is logged by `etcd::compaction`. Clients need etcd's exact error text.
        Err(RequestError::Refused(Refused::Full(_) | Refused::LowDisks(_) | Refused::NoMemory(..))) => {
            Ok(Ok(Reply { revision: 0, outcome: Err(Refusal::NoSpace) }))
        }
        Err(error) => Err(error),
    }
}

/// Fills in the reply's values. The operation has already run, so a failure here must not look like a refusal.
async fn with_values(handle: &Handle, mut reply: Reply) -> Result<Reply, RequestError> {
    match values::complete_reply(handle, &mut reply).await {
        Ok(true) => Ok(reply),
        Ok(false) | Err(_) => Err(Refused::Unknown.into()),
    }
}
