//! The path of a call on jobs, keys, users or placement. Each step is in one place:
//!
//! 1. identity and role: [`Caller::enter`], for each request, and [`Caller::check`] for each call on a stream;
//! 2. routing: the listener picks the services of the group that the header names. For jobs, the request decides otherwise;
//! 3. scope: [`scope`] confines a user to its queues and its sessions;
//! 4. quota and deadline: [`Call::begin`];
//! 5. the replica decides, and [`refusal`] has the status for each of its reasons;
//! 6. audit: the operation carries its [`Record`], and [`Call::end`] announces it.
//!
//! Keys have the permissions and the audit entries that etcd prescribes. Calls on the node itself, such as faults and backups, need
//! only step 1 and an audit entry.

pub(super) mod audit;
pub(super) mod peer_error;
pub(super) mod refusal;
pub(super) mod scope;

use std::{pin::pin, time::Duration};

use futures_util::future::BoxFuture;
use raftdeck_platform::cluster_time::timeout;
use raftdeck_replica::group::{Applied, Op, Reply, audited};
use raftdeck_shared::wire::operator_request::Request as Audit;
use raftdeck_state_machine::Operation as _;
use raftdeck_users::audit::Outcome;
use tonic::Status;

use self::refusal::{refused, stopping, unconfirmed};
use crate::{
    access::{Caller, Permit, Resource},
    context::{GroupContext, NodeContext},
    handle::{Control, Proposal, RequestError},
};

pub(super) use self::audit::Record;

/// Time limit of a change, after which its outcome is unknown. The caller's own deadline may be shorter.
pub(super) const CHANGE_MAX: Duration = Duration::from_secs(5);

/// Time limit of a linearizable read. A client waits two seconds for a node.
pub(super) const READ_MAX: Duration = Duration::from_millis(1500);

/// A change that was let in, until its outcome is known.
#[derive(Debug)]
pub(super) struct Call {
    /// Its time limit.
    pub(super) timeout: Duration,
    audit: Option<Box<Record>>,
    _quota: Option<Permit>,
}

impl Call {
    /// Takes the `bytes` of a request from the quota of its caller.
    pub(super) fn begin(
        context: &NodeContext,
        caller: &Caller,
        bytes: usize,
        audit: Option<Record>,
    ) -> Result<Call, Status> {
        Ok(Call {
            timeout: context.limit(CHANGE_MAX),
            audit: audit.map(Box::new),
            _quota: caller.take(Resource::RequestBytes, bytes)?,
        })
    }

    /// Extends the time limit of a call that may wait, such as a claim.
    pub(super) fn waiting(self, wait: Option<Duration>) -> Call {
        Call { timeout: self.timeout + wait.unwrap_or_default(), ..self }
    }

    /// Whether its entry must be written before it is proposed, which only [`Call::run`] does.
    pub(super) fn is_audited_here(&self) -> bool {
        self.audit.as_ref().is_some_and(|record| !record.is_replicated())
    }

    /// Waits for the outcome until the time limit, and ends the call.
    pub(super) async fn run<R>(
        self,
        context: &GroupContext,
        applied: impl Future<Output = Result<Applied<R>, Status>>,
        outcome: fn(&R) -> Option<Outcome>,
    ) -> Result<Applied<R>, Status> {
        if let Some(record) = &self.audit {
            Box::pin(record.begin(context)).await;
        }
        let applied = timeout(self.timeout, pin!(applied)).await.unwrap_or_else(|| Err(unconfirmed(self.timeout)));
        self.end(context, applied, outcome)
    }

    /// Records the outcome if an operator asked for the call, and returns its quota.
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

/// Takes an operation on users or placement along the whole path. `answer` converts its reply, which may be a refusal.
pub(super) async fn propose<T>(
    context: &GroupContext,
    caller: &Caller,
    (op, audit): (Op, Audit),
    answer: impl FnOnce(Applied<Reply>) -> Result<T, Status>,
) -> Result<T, Status> {
    answer(propose_recorded(context, caller, op, Record::of(context, caller, audit, Vec::new())).await?)
}

/// As [`propose`], with a ready entry for the audit log.
pub(super) async fn propose_recorded(
    context: &GroupContext,
    caller: &Caller,
    op: Op,
    mut record: Record,
) -> Result<Applied<Reply>, Status> {
    let proposal = Proposal { audit: record.replicate(context), ..Proposal::of(op) };
    let call = Call::begin(context, caller, proposal.op.weight_bytes(), Some(record))?;
    let applied = async { context.handle.request(proposal).await.map_err(|error| refused(context, &error)) };
    call.run(context, applied, audited::outcome).await
}

/// Waits for an answer of the replica, as one step of a call or for the node itself.
pub(super) async fn with_timeout<T>(
    context: &GroupContext,
    limit: Duration,
    answer: impl Future<Output = Result<T, RequestError>>,
) -> Result<T, Status> {
    let limit = context.limit(limit);
    timeout(limit, pin!(answer)).await.ok_or_else(|| unconfirmed(limit))?.map_err(|error| refused(context, &error))
}

/// Waits until a majority has confirmed this leader after the call, and both what was committed then and `min_index` are
/// applied. The caller may have that index from another node.
pub(super) fn until_readable(context: &GroupContext, min_index: u64) -> BoxFuture<'_, Result<(), Status>> {
    Box::pin(async move {
        let (mut state, limit) = (context.handle.replica_state(), context.limit(READ_MAX));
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
