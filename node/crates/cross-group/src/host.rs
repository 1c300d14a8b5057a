//! What the algorithms need of their node, and how a request reaches the leader of a group.

use std::{collections::BTreeSet, pin::pin, time::Duration};

use futures_util::future::{BoxFuture, Either, select};
use raftdeck_jobs::{JobId, Name};
use raftdeck_raft::GroupId;
use raftdeck_replica::group::Prediction;
use raftdeck_shared::{client::Revived, query::Query, wire};
use raftdeck_state_machine::LogFormat;
use raftdeck_users::audit::Outcome;
use serde::{Deserialize, Serialize, de::DeserializeOwned};

use crate::{
    error::PeerError,
    local_group::{LocalGroup, Pending},
    volatile_state::VolatileState,
};

/// Time for another group to answer. A client waits two seconds for a node.
pub const OTHER_GROUP_MAX: Duration = Duration::from_secs(1);

/// How long a node looks for the leader of a group before it tells the caller that nothing was done.
pub const LEADER_MAX: Duration = Duration::from_millis(1500);

/// One node. Clones share everything.
pub trait Host: Clone + Send + Sync + 'static {
    type Group: LocalGroup;
    type Caller: Caller;

    fn group_count(&self) -> usize;

    /// This node's replica of a group, whether it leads or not.
    fn group(&self, group: GroupId) -> Result<&Self::Group, PeerError>;

    fn volatile_state(&self) -> &VolatileState;

    /// The time since the start of the node, by a monotonic clock.
    fn now(&self) -> Duration;

    fn unix_ms(&self) -> u64;

    /// A timeout that follows the timing of the cluster. `default` is that for the default timing.
    fn limit(&self, default: Duration) -> Duration;

    fn sleep(&self, time: Duration) -> impl Future<Output = ()> + Send;

    /// Runs work that outlasts its caller.
    fn spawn(&self, work: impl Future<Output = ()> + Send + 'static);

    /// Lets the leader of a group on another node [`serve`] a request. That node authenticates the caller again. Algorithms use [`ask`].
    fn transmit<R: PeerRequest>(
        &self,
        group: GroupId,
        caller: Option<&Self::Caller>,
        request: &R,
        timeout: Duration,
    ) -> impl Pending<R::Reply>;

    /// Executes an operation at the leader of one group. Like the next two, it travels as its client has sent it.
    fn send(
        &self,
        group: GroupId,
        caller: &Self::Caller,
        call: wire::call::Request,
    ) -> impl Pending<wire::answer::Outcome>;

    /// Asks what would become of a call in one group.
    fn predict(
        &self,
        group: GroupId,
        caller: &Self::Caller,
        call: &wire::call::Request,
        timeout: Duration,
    ) -> impl Pending<Prediction>;

    /// Waits until a claim would get a job in one group. Returns false at the end of its wait.
    fn await_jobs(&self, group: GroupId, caller: &Self::Caller, request: wire::AwaitJobsRequest) -> impl Pending<bool>;

    /// Retries the dependents of these jobs by listing all cancelled jobs, for groups that have no index of them yet.
    fn retry_unindexed(&self, caller: &Self::Caller, parents: &[JobId]) -> impl Pending<Revived>;

    /// Adds an entry to the audit log of a group or, failing that, of this node.
    fn audit(
        &self,
        group: GroupId,
        caller: &Self::Caller,
        asked: wire::OperatorRequest,
        outcome: Outcome,
    ) -> impl Future<Output = ()> + Send;
}

/// The client for which a node acts, with the rights that this node knows.
pub trait Caller: Clone + Send + Sync + 'static {
    /// Checks that it still has the rights with which its request has begun, on whichever node.
    fn check_current(&self) -> Result<(), PeerError>;

    /// The queues to which it is limited, if it is.
    fn queues(&self) -> Option<&BTreeSet<Name>>;

    /// Checks the queues that a query names. One that names none gets those of the caller.
    fn confine(&self, query: Query) -> Result<Query, PeerError>;

    fn may_use(&self, queue: &str) -> bool {
        self.queues().is_none_or(|queues| queues.contains(queue))
    }
}

/// A request to the leader of a group. It may be repeated. The encodings of a released request and of its reply never change.
pub trait PeerRequest: Clone + Serialize + DeserializeOwned + Send + Sync + 'static {
    const KIND: Kind;
    /// The log format of the first release that answers it.
    const SINCE: LogFormat;

    type Reply: Serialize + DeserializeOwned + Send + 'static;

    /// Answers it at the leader. There is no caller if a node asks for itself.
    fn answer<H: Host>(self, host: &H, group: &H::Group, caller: Option<&H::Caller>) -> impl Pending<Self::Reply>;
}

/// New kinds are added at the end: the place of one is its number between nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Kind {
    Parents,
    Lock,
    ScheduleName,
    Tree,
    Children,
    /// How releases up to 0.4.0 ask for [`Host::predict`].
    WrappedPrediction,
    Kept,
    Trim,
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
    /// The problems that a leader has found. Only the server has those.
    Diagnosis,
}

/// Asks the leader of a group, here or on another node. `default_timeout` is that for the default timing.
pub fn ask<'a, H: Host, R: PeerRequest>(
    host: &'a H,
    group: GroupId,
    caller: Option<&'a H::Caller>,
    request: &'a R,
    default_timeout: Duration,
) -> BoxFuture<'a, Result<R::Reply, PeerError>> {
    Box::pin(async move {
        let here = async { Box::pin(serve(host, group, caller, request.clone())).await };
        at_leader(host, group, host.limit(default_timeout), here, |left| host.transmit(group, caller, request, left))
            .await
    })
}

/// Runs `here` if this node leads a group. If that does nothing, runs `there` with the time that is left.
pub async fn at_leader<H: Host, T, There: Pending<T>>(
    host: &H,
    group: GroupId,
    time: Duration,
    here: impl Pending<T>,
    there: impl FnOnce(Duration) -> There,
) -> Result<T, PeerError> {
    let end = host.now() + time;
    let local_result = if host.group(group)?.leads() { timeout(host, time, here).await } else { None };
    let answer = match local_result {
        Some(Ok(reply)) => Ok(reply),
        Some(Err(error)) if !error.is_not_done() => Err(error),
        // This node does not lead, or its leadership has ended before the request ran.
        Some(Err(_)) | None => there(end.saturating_sub(host.now())).await,
    };
    host.volatile_state().set_silent(group, answer.as_ref().is_err_and(PeerError::is_not_done), host.now());
    answer
}

/// Answers a request if this node leads its group.
pub async fn serve<H: Host, R: PeerRequest>(
    host: &H,
    group: GroupId,
    caller: Option<&H::Caller>,
    request: R,
) -> Result<R::Reply, PeerError> {
    let group = host.group(group)?;
    group.must_lead()?;
    // The first node has checked the request against the rights that it knew.
    caller.map_or(Ok(()), Caller::check_current)?;
    request.answer(host, group, caller).await
}

/// Returns `None` if `work` takes longer than `time`.
pub async fn timeout<T>(host: &impl Host, time: Duration, work: impl Future<Output = T>) -> Option<T> {
    match select(pin!(work), pin!(host.sleep(time))).await {
        Either::Left((outcome, _)) => Some(outcome),
        Either::Right(_) => None,
    }
}
