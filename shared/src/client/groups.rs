//! Sends a request straight to the leader of its Raft group. If it concerns several groups, a node splits it.
//!
//! A new client names no group, and says that it can route. A cluster with one group serves it. A node of a cluster with several refuses
//! what it cannot dispatch, such as a new session, and names the number of groups: that is all a client needs to route by itself.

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
    requester::{ATTEMPT_MAX, Deadline, Repeat},
    routes::Route,
};
use crate::{
    groups::{GROUPS_MAX, GroupSet, Scope},
    ids::GroupId,
    wire::{DeliverRequest, answer::Outcome, call::Request, groups_client::GroupsClient},
};

/// The group of a call that names none.
pub(super) const NO_GROUP: GroupId = GroupId(0);

#[derive(Debug)]
pub(super) struct Router {
    clients: OnceLock<Vec<Client>>,
    /// Names no group, so that a node sends its calls to the groups.
    unrouted: OnceLock<Box<Client>>,
    turn: AtomicUsize,
}

impl Default for Router {
    fn default() -> Router {
        // Clients that submit one job each must not all choose the same partition.
        let turn = UNIX_EPOCH.elapsed().unwrap_or_default().subsec_micros() as usize;
        Router { clients: OnceLock::new(), turn: turn.into(), unrouted: OnceLock::new() }
    }
}

impl Client {
    /// Returns the number of groups among which this client routes. It may open a session to learn that.
    ///
    /// # Errors
    /// See [`ClientError`].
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

    /// Delivers commands of another group to the group of this client. Only nodes may do that.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub async fn deliver(&self, request: DeliverRequest, timeout: Duration) -> Result<(), ClientError> {
        let attempt = |route: Route, limit| {
            let request = self.request(request.clone(), limit);
            async move { GroupsClient::new(route.channel).deliver(request).await.map(drop) }
        };
        Ok(self.requester.attempt(Deadline::after(timeout), ATTEMPT_MAX, Repeat::Allowed, attempt).await?)
    }

    /// Whether it is known that there is nothing to route.
    pub(crate) fn has_one_group(&self) -> bool {
        self.router.is_none() || self.requester.routes.group_count() == Some(1)
    }

    /// Returns the client that has the sessions of a group.
    pub(crate) fn of(&self, group: GroupId) -> &Client {
        let Some(router) = self.router.as_ref().filter(|_| !self.has_one_group()) else { return self };
        let all = || GroupId::all(GROUPS_MAX).map(|group| self.in_group(group)).collect();
        &router.clients.get_or_init(all)[group.position()]
    }

    /// Returns the client of a single group. For several, returns one that names none, so that a node passes its calls on.
    pub(super) fn of_groups(&self, groups: GroupSet) -> &Client {
        if let Some(group) = groups.only() {
            return self.of(group);
        }
        let router = self.router.as_ref().expect("this client routes");
        router.unrouted.get_or_init(|| Box::new(self.in_group(NO_GROUP)))
    }

    /// The timeout of a first attempt. A node that passes a call on may first wait for a group that is down.
    pub(super) fn attempt_max(&self) -> Duration {
        let is_passed_on = self.router.is_none() && self.requester.routes.group == NO_GROUP;
        if is_passed_on { 2 * ATTEMPT_MAX } else { ATTEMPT_MAX }
    }

    /// Returns the groups, and begins with another one each time.
    pub(super) fn in_turn(&self, groups: GroupSet) -> impl Iterator<Item = GroupId> + use<> {
        let router = self.router.as_ref().filter(|_| groups.only().is_none());
        groups.in_turn(router.map_or(0, |router| router.turn.fetch_add(1, Ordering::Relaxed)))
    }

    /// Runs `one`, or `several` with the number of groups if the cluster has several or turns out to.
    pub(super) async fn one_or_several<T, F: Future<Output = Result<T, ClientError>>>(
        &self,
        one: impl Future<Output = Result<T, ClientError>>,
        several: impl FnOnce(usize) -> F,
    ) -> Result<T, ClientError> {
        let known = || self.requester.routes.group_count().filter(|_| !self.has_one_group());
        let count = match known() {
            Some(count) => count,
            None => match (one.await, known()) {
                (Err(ClientError::Refused { code: Code::InvalidArgument, .. }), Some(count)) => count,
                (outcome, _) => return outcome,
            },
        };
        several(count).await
    }

    /// Executes an operation in its groups.
    pub(super) fn route(&self, request: Request, deadline: Deadline) -> BoxFuture<'_, Result<Outcome, ClientError>> {
        Box::pin(async move {
            let one = async { self.call_with(request.clone(), deadline.timeout, ATTEMPT_MAX).await };
            self.one_or_several(one, |count| self.call_groups(&request, count, deadline)).await
        })
    }

    async fn call_groups(&self, request: &Request, count: usize, deadline: Deadline) -> Result<Outcome, ClientError> {
        let scope = Scope::of(request, count);
        let scope = scope.map_err(|message| ClientError::Refused { code: Code::InvalidArgument, message })?;
        let groups = match (request, scope) {
            (Request::Claim(claim), _) => return self.claim_by(claim, deadline).await.map(Outcome::Claim),
            (_, Scope::Any(groups)) => self.in_turn(groups).take(1).collect(),
            (_, Scope::Each(groups) | Scope::Split(groups)) => groups,
        };
        let client = self.of_groups(groups);
        let has_parts = groups.only().is_none() && !matches!(request, Request::ChangeSchedule(_));
        match client.call_with(request.clone(), deadline.left(), client.attempt_max()).await {
            // A node of release 0.2.0 passes nothing on, and no node takes more leases at once than one group does.
            Err(ClientError::Refused { code: Code::InvalidArgument, .. }) if has_parts => {
                let call =
                    |group| self.of(group).call_with(parts::part(request, group, count), deadline.left(), ATTEMPT_MAX);
                parts::merge(request, count, groups.iter().zip(join_all(groups.iter().map(call)).await).collect())
            }
            // The other leases are renewed. A caller must not take these for renewed too.
            Ok(Outcome::Heartbeat(reply)) if reply.renewals.iter().any(|renewal| renewal.outcome.is_none()) => {
                Err(ClientError::Unknown("the group of some leases does not answer".into()))
            }
            outcome => outcome,
        }
    }
}
