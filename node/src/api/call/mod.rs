//! The request pipeline for calls on jobs, keys, users and placement. Each step is implemented in one place:
//!
//! 1. Identity and role: [`Caller::enter`] checks each request, and [`Caller::check`] each call on a stream.
//! 2. Routing: the listener picks the group named in the header. Job calls can also be routed by their contents.
//! 3. Scope: [`scope`] restricts a user to its own queues and sessions.
//! 4. Quota and deadline: [`PendingWrite::begin`].
//! 5. Execution: the replica accepts or refuses the call, and [`refusal`] maps each refusal to a gRPC status.
//! 6. Audit: the operation carries its [`AuditRecord`], and [`PendingWrite::end`] announces the outcome.
//!
//! Key-value calls follow etcd's rules for permissions and audit entries. Calls on the node itself, such as faults and
//! backups, only need step 1 and an audit entry.

pub(super) mod audit;
pub(super) mod peer_error;
pub(super) mod refusal;
pub(super) mod scope;

use std::{pin::pin, time::Duration};

use futures_util::future::BoxFuture;
use raftdeck_replica::group::{Applied, GroupOp, Reply, audited};
use raftdeck_shared::{cluster_time::timeout, wire::operator_request::Request as Audit};
use raftdeck_state_machine::Operation as _;
use raftdeck_users::audit::Outcome;
use tonic::Status;

use self::refusal::{refused, stopping, unconfirmed};
use crate::{
    access::{Caller, Permit, Resource},
    context::{GroupContext, NodeContext},
    handle::{Control, Proposal, RequestError},
};

pub(super) use self::audit::AuditRecord;

/// Timeout for a write, after which its outcome is unknown. The caller's own deadline may be shorter.
pub(super) const WRITE_TIMEOUT: Duration = Duration::from_secs(5);

/// Timeout for a linearizable read. It is below the two seconds that a client waits for a node.
pub(super) const READ_TIMEOUT: Duration = Duration::from_millis(1500);

/// An admitted write whose outcome is not known yet.
#[derive(Debug)]
pub(super) struct PendingWrite {
    pub(super) timeout: Duration,
    audit: Option<Box<AuditRecord>>,
    _quota: Option<Permit>,
}

impl PendingWrite {
    /// Starts a call, charging the request's size in `bytes` to the caller's quota.
    pub(super) fn begin(
        context: &NodeContext,
        caller: &Caller,
        bytes: usize,
        audit: Option<AuditRecord>,
    ) -> Result<PendingWrite, Status> {
        Ok(PendingWrite {
            timeout: context.scaled(WRITE_TIMEOUT),
            audit: audit.map(Box::new),
            _quota: caller.take(Resource::RequestBytes, bytes)?,
        })
    }

    /// Extends the timeout for a call that may wait, such as a claim.
    pub(super) fn waiting(self, wait: Option<Duration>) -> PendingWrite {
        PendingWrite { timeout: self.timeout + wait.unwrap_or_default(), ..self }
    }

    /// Waits for the outcome or the timeout, then ends the call.
    pub(super) async fn run<R>(
        self,
        context: &GroupContext,
        applied: impl Future<Output = Result<Applied<R>, Status>>,
        outcome: fn(&R) -> Option<Outcome>,
    ) -> Result<Applied<R>, Status> {
        let applied = timeout(self.timeout, pin!(applied)).await.unwrap_or_else(|| Err(unconfirmed(self.timeout)));
        self.end(context, applied, outcome)
    }

    /// Records the outcome if the call is audited, and releases its quota.
    pub(super) fn end<R>(
        self,
        context: &GroupContext,
        applied: Result<Applied<R>, Status>,
        outcome: fn(&R) -> Option<Outcome>,
    ) -> Result<Applied<R>, Status> {
        if let Some(record) = self.audit {
            record
                .end(context, applied.as_ref().map_or_else(audit::outcome_of_error, |applied| outcome(&applied.reply)));
        }
        applied
    }
}

/// Runs a placement operation through the pipeline. `answer` converts the reply, which may be a refusal.
pub(super) async fn propose<T>(
    context: &GroupContext,
    caller: &Caller,
    (op, audit): (GroupOp, Audit),
    answer: impl FnOnce(Applied<Reply>) -> Result<T, Status>,
) -> Result<T, Status> {
    answer(propose_recorded(context, caller, op, AuditRecord::for_request(context, caller, audit, Vec::new())).await?)
}

/// Like [`propose`], but takes a prepared audit record.
pub(super) async fn propose_recorded(
    context: &GroupContext,
    caller: &Caller,
    op: GroupOp,
    mut record: AuditRecord,
) -> Result<Applied<Reply>, Status> {
    let proposal = Proposal { audit: Some(record.replicate(context)), ..Proposal::of(op) };
    let write = PendingWrite::begin(context, caller, proposal.op.weight_bytes(), Some(record))?;
    let applied = async { context.handle.request(proposal).await.map_err(|error| refused(context, &error)) };
    write.run(context, applied, audited::outcome).await
}

/// Waits for the replica's answer with a timeout, and converts any error to a gRPC status.
pub(super) async fn with_timeout<T>(
    context: &GroupContext,
    limit: Duration,
    answer: impl Future<Output = Result<T, RequestError>>,
) -> Result<T, Status> {
    let limit = context.scaled(limit);
    timeout(limit, pin!(answer)).await.ok_or_else(|| unconfirmed(limit))?.map_err(|error| refused(context, &error))
}

/// Waits until a majority has confirmed our leadership, and we have applied everything committed before
/// the call. Also waits for `min_index`, which the caller may have got from another node.
pub(super) fn read_barrier(context: &GroupContext, min_index: u64) -> BoxFuture<'_, Result<(), Status>> {
    Box::pin(async move {
        let mut state = context.handle.replica_state();
        let limit = context.scaled(READ_TIMEOUT);
        let confirmed = async {
            context.handle.control(Control::Read).await?;
            state.wait_for(|state| state.applied >= min_index).await.map(drop).map_err(|_| RequestError::Stopping)
        };
        match timeout(limit, pin!(confirmed)).await {
            Some(Ok(())) => Ok(()),
            Some(Err(RequestError::Stopping)) => Err(stopping()),
            Some(Err(error)) => Err(refused(context, &error)),
            None => Err(Status::unavailable(format!(
                "no majority confirmed {} as leader within {} ms, or it has not applied index {min_index}",
                context.book.name_of(context.node),
                limit.as_millis()
            ))),
        }
    })
}
