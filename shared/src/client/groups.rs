//! Routes a request directly to the leader of its Raft group. A request that spans several groups is split by a node.
//!
//! A new client names no group, but sends a header saying that it can route. A single-group cluster simply serves the
//! request. In a cluster with several groups, a node refuses requests that it cannot dispatch, such as opening a
//! session, and reports the number of groups. From then on the client routes by itself.

use std::{
    sync::{
        OnceLock,
        atomic::{AtomicUsize, Ordering},
    },
    time::{Duration, UNIX_EPOCH},
};

use futures_util::future::{BoxFuture, join_all};
use tonic::Code;

use super::{
    Client, ClientError, parts,
    requester::{ATTEMPT_TIMEOUT, Deadline},
};
use crate::{
    groups::{GROUPS_MAX, GroupSet, Scope},
    ids::GroupId,
    tasks,
    wire::{answer::Outcome, call::Request},
};

/// The placeholder for a call that names no group.
pub(super) const NO_GROUP: GroupId = GroupId(0);

/// The state of a client that routes requests to groups by itself.
#[derive(Debug)]
pub(super) struct Router {
    /// One client per group, created on first use.
    clients: OnceLock<Vec<Client>>,
    /// A client that names no group, and so leaves the routing to a node.
    unrouted: OnceLock<Box<Client>>,
    /// A round-robin counter, for requests that any of several groups can serve.
    turn: AtomicUsize,
}

impl Default for Router {
    fn default() -> Router {
        // Start the round robin at an arbitrary position, or clients that submit one job each would all pick the same
        // partition.
        let turn = UNIX_EPOCH.elapsed().unwrap_or_default().subsec_micros() as usize;
        Router { clients: OnceLock::new(), turn: turn.into(), unrouted: OnceLock::new() }
    }
}

impl Client {
    /// Returns the number of groups that this client routes to. May open a session to find out.
    pub async fn group_count(&self, timeout: Duration) -> Result<usize, ClientError> {
        if self.has_one_group() {
            return Ok(1);
        }
        let one = async {
            self.sessions.keep(self.open_session(Deadline::after(timeout)).await?);
            Ok(1)
        };
        self.one_or_several(one, |count| async move { Ok(count) }).await
    }

    /// Returns true if this client is bound to one group, or the cluster is known to have only one.
    pub(crate) fn has_one_group(&self) -> bool {
        self.router.is_none() || self.requester.routes.group_count() == Some(1)
    }

    /// Returns the client that holds the sessions for `group`.
    pub(crate) fn group_client(&self, group: GroupId) -> &Client {
        let router = match &self.router {
            Some(router) if !self.has_one_group() => router,
            _ => return self,
        };
        let all = || GroupId::all(GROUPS_MAX).map(|group| self.in_group(group)).collect();
        &router.clients.get_or_init(all)[group.position()]
    }

    /// Returns the client for a set of groups. For more than one group, that is the client that lets a node do the
    /// routing.
    pub(super) fn client_for_groups(&self, groups: GroupSet) -> &Client {
        if let Some(group) = groups.only() {
            return self.group_client(group);
        }
        let router = self.router.as_ref().expect("this client routes");
        router.unrouted.get_or_init(|| Box::new(self.in_group(NO_GROUP)))
    }

    /// Returns the timeout for a first attempt. It is doubled if a node forwards the call, since that node may first
    /// wait for a group that is down.
    pub(super) fn base_timeout(&self) -> Duration {
        let is_forwarded = self.router.is_none() && self.requester.routes.group == NO_GROUP;
        if is_forwarded { 2 * ATTEMPT_TIMEOUT } else { ATTEMPT_TIMEOUT }
    }

    /// Iterates over the groups, rotating the starting point on each call.
    pub(super) fn in_turn(&self, groups: GroupSet) -> impl Iterator<Item = GroupId> + use<> {
        let turn = match &self.router {
            Some(router) if groups.only().is_none() => router.turn.fetch_add(1, Ordering::Relaxed),
            _ => 0,
        };
        groups.in_turn(turn)
    }

    /// Runs `several` with the group count if the cluster is known to have several groups. Otherwise runs `one`, and
    /// falls back to `several` if a refusal reveals that there are several.
    pub(super) async fn one_or_several<T, F: Future<Output = Result<T, ClientError>>>(
        &self,
        one: impl Future<Output = Result<T, ClientError>>,
        several: impl FnOnce(usize) -> F,
    ) -> Result<T, ClientError> {
        let count_if_several = || match self.requester.routes.group_count() {
            Some(count) if !self.has_one_group() => Some(count),
            _ => None,
        };
        let count = match count_if_several() {
            Some(count) => count,
            None => match (one.await, count_if_several()) {
                (Err(ClientError::Refused { code: Code::InvalidArgument, .. }), Some(count)) => count,
                (outcome, _) => return outcome,
            },
        };
        several(count).await
    }

    /// Executes an operation in the groups that it concerns.
    pub(super) fn route(&self, request: Request, deadline: Deadline) -> BoxFuture<'_, Result<Outcome, ClientError>> {
        Box::pin(async move {
            let one = async { self.call_with(request.clone(), deadline.timeout, ATTEMPT_TIMEOUT).await };
            self.one_or_several(one, |count| self.call_groups(&request, count, deadline)).await
        })
    }

    /// Executes an operation in a cluster with `count` groups.
    async fn call_groups(&self, request: &Request, count: usize, deadline: Deadline) -> Result<Outcome, ClientError> {
        let scope = Scope::of(request, count);
        let scope = scope.map_err(|message| ClientError::Refused { code: Code::InvalidArgument, message })?;
        let groups = match (request, scope) {
            (Request::Claim(claim), _) => return self.claim_in_groups(claim, deadline).await.map(Outcome::Claim),
            (_, Scope::Any(groups)) => self.in_turn(groups).take(1).collect(),
            (_, Scope::Each(groups) | Scope::Split(groups)) => groups,
        };
        let client = self.client_for_groups(groups);
        // Whether we could split this request into one request per group, should the node refuse to do so.
        let can_split = groups.only().is_none() && !matches!(request, Request::ChangeSchedule(_));
        match client.call_with(request.clone(), deadline.left(), client.base_timeout()).await {
            // The job's task may be declared for another group. A node knows which.
            Err(ClientError::Refused { code: Code::InvalidArgument, .. })
                if tasks::may_move(tasks::new_jobs(&mut request.clone()))
                    && !matches!(request, Request::ImportJobs(_)) =>
            {
                let unrouted = self.client_for_groups(GroupSet::all_with_first(count));
                unrouted.call_with(request.clone(), deadline.left(), unrouted.base_timeout()).await
            }
            // Split the request ourselves, because a node accepts no more leases in one request than a group does.
            Err(ClientError::Refused { code: Code::InvalidArgument, .. }) if can_split => {
                let call = |group| {
                    self.group_client(group).call_with(
                        parts::part(request, group, count),
                        deadline.left(),
                        ATTEMPT_TIMEOUT,
                    )
                };
                parts::merge(request, count, groups.iter().zip(join_all(groups.iter().map(call)).await).collect())
            }
            // Only some leases were renewed. Fail, so that the caller does not assume that all of them were.
            Ok(Outcome::Heartbeat(reply)) if reply.renewals.iter().any(|renewal| renewal.outcome.is_none()) => {
                Err(ClientError::Unknown("the group of some leases does not answer".into()))
            }
            outcome => outcome,
        }
    }
}
