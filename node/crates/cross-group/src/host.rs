//! The interface that the algorithms need from their node, and the routing of requests to a group's leader.

use std::{collections::BTreeSet, pin::pin, time::Duration};

use futures_util::future::{BoxFuture, Either, select};
use raftdeck_jobs::Name;
use raftdeck_raft::GroupId;
use raftdeck_replica::group::Prediction;
use raftdeck_shared::{query::Query, wire};
use raftdeck_types::LogTime;
use raftdeck_users::audit::Outcome;
use serde::{Deserialize, Serialize, de::DeserializeOwned};

use crate::{
    error::PeerError,
    local_group::{LocalGroup, PeerFuture},
    volatile_state::VolatileState,
};

/// The timeout for a request to another group. A client only waits two seconds for a node.
pub const OTHER_GROUP_TIMEOUT: Duration = Duration::from_secs(1);

/// How long a node searches for a group's leader before telling the caller that nothing was done.
pub const LEADER_TIMEOUT: Duration = Duration::from_millis(1500);

/// The node that the algorithms run on. Clones share all state.
pub trait Host: Clone + Send + Sync + 'static {
    type Group: LocalGroup;
    type Caller: Caller;

    fn group_count(&self) -> usize;

    /// Returns the local replica of a group, whether or not it is the leader.
    fn group(&self, group: GroupId) -> Result<&Self::Group, PeerError>;

    fn volatile_state(&self) -> &VolatileState;

    /// Returns the monotonic time since the node started.
    fn now(&self) -> Duration;

    fn unix_ms(&self) -> LogTime;

    /// Scales a timeout to the cluster's timing settings. `default` is the timeout under the default timing.
    fn scaled(&self, default: Duration) -> Duration;

    fn sleep(&self, time: Duration) -> impl Future<Output = ()> + Send;

    /// Runs `work` in the background, independently of the caller.
    fn spawn(&self, work: impl Future<Output = ()> + Send + 'static);

    /// Sends a request to a remote leader. The leader passes it to [`serve`], which checks the caller again. Algorithms
    /// should use [`call_leader`] instead.
    fn transmit<R: PeerRequest>(
        &self,
        group: GroupId,
        caller: Option<&Self::Caller>,
        request: &R,
        timeout: Duration,
    ) -> impl PeerFuture<R::Reply>;

    /// Executes an operation on a group's leader. This and the next two methods forward the client's own wire request.
    fn send(
        &self,
        group: GroupId,
        caller: &Self::Caller,
        call: wire::call::Request,
    ) -> impl PeerFuture<wire::answer::Outcome>;

    /// Asks one group to predict a call's outcome, without executing it.
    fn predict(
        &self,
        group: GroupId,
        caller: &Self::Caller,
        call: &wire::call::Request,
        timeout: Duration,
    ) -> impl PeerFuture<Prediction>;

    /// Waits until a claim would get a job in one group. Returns false if its wait time runs out.
    fn await_jobs(
        &self,
        group: GroupId,
        caller: &Self::Caller,
        request: wire::AwaitJobsRequest,
    ) -> impl PeerFuture<bool>;

    /// Adds an entry to a group's audit log, falling back to the node-local audit log.
    fn audit(
        &self,
        group: GroupId,
        caller: &Self::Caller,
        audit_request: wire::OperatorRequest,
        outcome: Outcome,
    ) -> impl Future<Output = ()> + Send;
}

/// The client that a node is acting for, with its permissions as known to this node.
pub trait Caller: Clone + Send + Sync + 'static {
    /// Checks that the caller still has the permissions that its request started with, on whichever node that was.
    fn check_current(&self) -> Result<(), PeerError>;

    /// Returns the queues that the caller is restricted to, or `None` if it may use all queues.
    fn queues(&self) -> Option<&BTreeSet<Name>>;

    /// Checks the queues named in a query. A query that names none is restricted to the caller's queues.
    fn confine(&self, query: Query) -> Result<Query, PeerError>;

    fn may_use(&self, queue: &str) -> bool {
        self.queues().is_none_or(|queues| queues.contains(queue))
    }
}

/// A request to a group's leader. It must be safe to retry. Once released, the encodings of a request and its reply
/// must never change.
pub trait PeerRequest: Clone + Serialize + DeserializeOwned + Send + Sync + 'static {
    const KIND: Kind;

    type Reply: Serialize + DeserializeOwned + Send + 'static;

    /// Answers the request on the leader. `caller` is `None` if a node is asking on its own behalf.
    fn answer<H: Host>(self, host: &H, group: &H::Group, caller: Option<&H::Caller>) -> impl PeerFuture<Self::Reply>;
}

/// Identifies a request type. Add new kinds at the end, since a variant's position is its number on the wire.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Kind {
    Parents,
    Lock,
    ScheduleName,
    Tree,
    Children,
    /// No node sends these three. They keep the numbers of the later kinds.
    Reserved5,
    Reserved6,
    Reserved7,
    JoinSession,
    KeepEvent,
    Receive,
    Audit,
    BulkStart,
    Select,
    BulkStep,
    RetrySelected,
    Depths,
    AwaitedAs,
    Dependents,
    /// Requests the problems that a leader has found. Only the server implements this.
    Diagnosis,
    CountFinished,
    TrimOldest,
}

/// Sends a request to a group's leader, whether local or remote. `default_timeout` is scaled to the cluster's timing.
pub fn call_leader<'a, H: Host, R: PeerRequest>(
    host: &'a H,
    group: GroupId,
    caller: Option<&'a H::Caller>,
    request: &'a R,
    default_timeout: Duration,
) -> BoxFuture<'a, Result<R::Reply, PeerError>> {
    Box::pin(async move {
        let run_locally = async { Box::pin(serve(host, group, caller, request.clone())).await };
        at_leader(host, group, host.scaled(default_timeout), run_locally, |time_left| {
            host.transmit(group, caller, request, time_left)
        })
        .await
    })
}

/// Runs `run_locally` if this node leads the group. If it does not, or `run_locally` had no effect, runs `send_to_leader` with the time left.
pub async fn at_leader<H: Host, T, Remote: PeerFuture<T>>(
    host: &H,
    group: GroupId,
    time: Duration,
    run_locally: impl PeerFuture<T>,
    send_to_leader: impl FnOnce(Duration) -> Remote,
) -> Result<T, PeerError> {
    let deadline = host.now() + time;
    let local_result = if host.group(group)?.leads() { timeout(host, time, run_locally).await } else { None };
    let answer = match local_result {
        Some(Ok(reply)) => Ok(reply),
        Some(Err(error)) if !error.is_not_done() => Err(error),
        // We are not the leader, lost leadership before the request ran, or timed out.
        Some(Err(_)) | None => send_to_leader(deadline.saturating_sub(host.now())).await,
    };
    // Remember whether the group answered, so that claims need not wait long for a group that is down.
    host.volatile_state().set_silent(group, answer.as_ref().is_err_and(PeerError::is_not_done), host.now());
    answer
}

/// Answers a request, provided that this node leads the group.
pub async fn serve<H: Host, R: PeerRequest>(
    host: &H,
    group: GroupId,
    caller: Option<&H::Caller>,
    request: R,
) -> Result<R::Reply, PeerError> {
    let group = host.group(group)?;
    group.must_lead()?;
    // The forwarding node checked the request against its own view of the permissions, which may be stale.
    caller.map_or(Ok(()), Caller::check_current)?;
    request.answer(host, group, caller).await
}

/// Runs `work`, or returns `None` if it takes longer than `time`.
pub async fn timeout<T>(host: &impl Host, time: Duration, work: impl Future<Output = T>) -> Option<T> {
    match select(pin!(work), pin!(host.sleep(time))).await {
        Either::Left((outcome, _)) => Some(outcome),
        Either::Right(_) => None,
    }
}
