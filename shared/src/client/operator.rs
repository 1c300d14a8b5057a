//! Requests of an operator to the leader: to list, add and remove members, to transfer leadership, and to manage users.
//!
//! Invariant: a change that may have been made is never sent again. Its outcome is then unknown until the members are listed.

use std::time::Duration;

use tonic::{Request, Response, Status};

use super::{
    Client, ClientError, admin,
    requester::{Deadline, Repeat},
    routes::Route,
    token::Channel,
};
use crate::wire::{self, access_client::AccessClient, groups_client::GroupsClient};

/// Longest attempt at one node: a little more than a node itself takes before it gives up.
const ATTEMPT_MAX: Duration = Duration::from_secs(6);

impl Client {
    /// Lists the members of the cluster.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub async fn members(&self, timeout: Duration) -> Result<wire::MembersReply, ClientError> {
        let request = wire::MembersRequest {};
        let reply =
            self.ask(timeout, Repeat::Allowed, request, |c, r| async move { admin(c).members(r).await }).await?;
        self.requester.routes.learn(reply.members.iter().map(|member| member.api.as_str()));
        Ok(reply)
    }

    /// Begins to add a member.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub async fn add_member(
        &self,
        request: wire::AddMemberRequest,
        timeout: Duration,
    ) -> Result<wire::ChangeReply, ClientError> {
        self.ask(timeout, Repeat::Forbidden, request, |c, r| async move { admin(c).add_member(r).await }).await
    }

    /// Begins to remove a member.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub async fn remove_member(&self, node: u64, timeout: Duration) -> Result<wire::ChangeReply, ClientError> {
        let request = wire::RemoveMemberRequest { node };
        self.ask(timeout, Repeat::Forbidden, request, |c, r| async move { admin(c).remove_member(r).await }).await
    }

    /// Transfers leadership to another node.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub async fn transfer_leadership(
        &self,
        node: u64,
        timeout: Duration,
    ) -> Result<wire::TransferLeadershipReply, ClientError> {
        let request = wire::TransferLeadershipRequest { node };
        self.ask(timeout, Repeat::Forbidden, request, |c, r| async move { admin(c).transfer_leadership(r).await }).await
    }

    /// Changes the placement table of a cluster with several groups.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub async fn place(
        &self,
        change: wire::place_request::Change,
        timeout: Duration,
    ) -> Result<wire::PlaceReply, ClientError> {
        let request = wire::PlaceRequest { change: Some(change) };
        self.ask(timeout, Repeat::Forbidden, request, |c, r| async move { GroupsClient::new(c).place(r).await }).await
    }

    /// Takes the first step to continue a group that has lost its quorum.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub async fn announce_recovery(
        &self,
        request: wire::RecoverRequest,
        timeout: Duration,
    ) -> Result<wire::PlaceReply, ClientError> {
        let announce = |c, r| async move { GroupsClient::new(c).announce_recovery(r).await };
        self.ask(timeout, Repeat::Forbidden, request, announce).await
    }

    /// Lists the users.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub async fn users(&self, timeout: Duration) -> Result<wire::UsersReply, ClientError> {
        let users = |c, r| async move { AccessClient::new(c).max_decoding_message_size(usize::MAX).users(r).await };
        self.ask(timeout, Repeat::Allowed, wire::UsersRequest {}, users).await
    }

    /// Changes a user or its tokens.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub async fn change_user(
        &self,
        request: wire::ChangeUserRequest,
        timeout: Duration,
    ) -> Result<wire::ChangeUserReply, ClientError> {
        self.ask(timeout, Repeat::Forbidden, request, |c, r| async move { AccessClient::new(c).change_user(r).await })
            .await
    }

    /// Asks the leader. Each attempt has a connection of its own: on one that has just broken, a change could get lost
    /// and its outcome would be unknown; a new one is refused, and then nothing was done.
    pub(super) async fn ask<Req, Rep, Rpc, Fut>(
        &self,
        timeout: Duration,
        repeat: Repeat,
        request: Req,
        rpc: Rpc,
    ) -> Result<Rep, ClientError>
    where
        Req: Clone,
        Rpc: Fn(Channel, Request<Req>) -> Fut,
        Fut: Future<Output = Result<Response<Rep>, Status>>,
    {
        let attempt = |route: Route, limit| {
            let request = self.request(request.clone(), limit);
            let reply = self.requester.routes.connect(&route.address).map(|channel| rpc(channel, request));
            async move {
                let reply = reply.map_err(|error| Status::invalid_argument(error.to_string()))?;
                reply.await.map(Response::into_inner)
            }
        };
        Ok(self.requester.attempt(Deadline::after(timeout), ATTEMPT_MAX, repeat, attempt).await?)
    }
}
