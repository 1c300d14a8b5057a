//! Operator requests to the leader: listing, adding and removing members, transferring leadership, and managing users.
//!
//! Invariant: a change that may have taken effect is never resent. The caller must list the members to learn the
//! outcome.

use std::time::Duration;

use tonic::{Request, Response, Status};

use super::{
    Client, ClientError, admin,
    requester::{Deadline, Repeat},
    routes::Route,
    token::Channel,
};
use crate::wire::{self, access_client::AccessClient, groups_client::GroupsClient};

/// The timeout for an attempt at one node, slightly longer than the node's own timeout.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(6);

impl Client {
    /// Lists the members of the cluster.
    pub async fn members(&self, timeout: Duration) -> Result<wire::MembersReply, ClientError> {
        let request = wire::MembersRequest {};
        let reply = self
            .call_leader(timeout, Repeat::Allowed, request, |c, r| async move { admin(c).members(r).await })
            .await?;
        self.requester.routes.learn(reply.members.iter().map(|member| member.api.as_str()));
        Ok(reply)
    }

    /// Starts adding a member.
    pub async fn add_member(
        &self,
        request: wire::AddMemberRequest,
        timeout: Duration,
    ) -> Result<wire::ChangeReply, ClientError> {
        self.call_leader(timeout, Repeat::Forbidden, request, |c, r| async move { admin(c).add_member(r).await }).await
    }

    /// Starts removing a member. The leader refuses if too few voters are responding to commit the change.
    pub async fn remove_member(&self, node: u64, timeout: Duration) -> Result<wire::ChangeReply, ClientError> {
        let request = wire::RemoveMemberRequest { node, force: false };
        self.call_leader(timeout, Repeat::Forbidden, request, |c, r| async move { admin(c).remove_member(r).await })
            .await
    }

    /// Starts removing a member, even if the cluster then cannot commit anything until more voters return.
    pub async fn force_remove_member(&self, node: u64, timeout: Duration) -> Result<wire::ChangeReply, ClientError> {
        let request = wire::RemoveMemberRequest { node, force: true };
        self.call_leader(timeout, Repeat::Forbidden, request, |c, r| async move { admin(c).remove_member(r).await })
            .await
    }

    /// Asks the leader whether it would add or remove a member.
    ///
    /// # Errors
    /// The errors that the change itself would return.
    #[doc(hidden)]
    pub async fn check_member_change(
        &self,
        request: wire::CheckMemberChangeRequest,
        timeout: Duration,
    ) -> Result<wire::CheckMemberChangeReply, ClientError> {
        self.call_leader(timeout, Repeat::Allowed, request, |c, r| async move { admin(c).check_member_change(r).await })
            .await
    }

    /// Transfers leadership to another node.
    pub async fn transfer_leadership(
        &self,
        node: u64,
        timeout: Duration,
    ) -> Result<wire::TransferLeadershipReply, ClientError> {
        let request = wire::TransferLeadershipRequest { node };
        self.call_leader(
            timeout,
            Repeat::Forbidden,
            request,
            |c, r| async move { admin(c).transfer_leadership(r).await },
        )
        .await
    }

    /// Changes the placement table of a cluster with several groups.
    #[doc(hidden)]
    pub async fn place(
        &self,
        change: wire::place_request::Change,
        timeout: Duration,
    ) -> Result<wire::PlaceReply, ClientError> {
        let request = wire::PlaceRequest { change: Some(change), force: false };
        self.call_leader(timeout, Repeat::Forbidden, request, |c, r| async move { GroupsClient::new(c).place(r).await })
            .await
    }

    /// Asks the leader whether it would change the placement table.
    ///
    /// # Errors
    /// The errors that [`Client::place`] would return.
    #[doc(hidden)]
    pub async fn check_place(
        &self,
        change: wire::place_request::Change,
        timeout: Duration,
    ) -> Result<wire::CheckPlaceReply, ClientError> {
        let request = wire::PlaceRequest { change: Some(change), force: false };
        let check = |c, r| async move { GroupsClient::new(c).check_place(r).await };
        self.call_leader(timeout, Repeat::Allowed, request, check).await
    }

    /// Performs the first step in recovering a group that has lost its quorum.
    #[doc(hidden)]
    pub async fn announce_recovery(
        &self,
        request: wire::RecoverRequest,
        timeout: Duration,
    ) -> Result<wire::PlaceReply, ClientError> {
        let announce = |c, r| async move { GroupsClient::new(c).announce_recovery(r).await };
        self.call_leader(timeout, Repeat::Forbidden, request, announce).await
    }

    /// Lets this client's group start working, if it was restored with a hold.
    #[doc(hidden)]
    pub async fn end_hold(
        &self,
        request: wire::EndHoldRequest,
        timeout: Duration,
    ) -> Result<wire::EndHoldReply, ClientError> {
        self.call_leader(timeout, Repeat::Allowed, request, |c, r| async move { admin(c).end_hold(r).await }).await
    }

    /// Lists the users.
    pub async fn users(&self, timeout: Duration) -> Result<wire::UsersReply, ClientError> {
        let users = |c, r| async move { AccessClient::new(c).max_decoding_message_size(usize::MAX).users(r).await };
        self.call_leader(timeout, Repeat::Allowed, wire::UsersRequest {}, users).await
    }

    /// Records certificates in the cluster's list of who has access. The timeout applies to each batch.
    #[doc(hidden)]
    pub async fn record_certificates(
        &self,
        certificates: &[wire::ClientCertificate],
        timeout: Duration,
    ) -> Result<(), ClientError> {
        for batch in certificates.chunks(crate::issuer::RECORDED_AT_ONCE_MAX) {
            let request = wire::RecordCertificatesRequest { certificates: batch.to_vec() };
            let record = |c, r| async move { AccessClient::new(c).record_certificates(r).await };
            self.call_leader(timeout, Repeat::Allowed, request, record).await?;
        }
        Ok(())
    }

    /// Asks the leader whether it would accept a change of a user.
    #[doc(hidden)]
    pub async fn check_user_change(
        &self,
        request: wire::ChangeUserRequest,
        timeout: Duration,
    ) -> Result<(), ClientError> {
        let request = wire::CheckUserChangeRequest { request: Some(request) };
        let check = |c, r| async move { AccessClient::new(c).check_user_change(r).await };
        self.call_leader(timeout, Repeat::Allowed, request, check).await.map(drop)
    }

    /// Changes a user or its tokens.
    pub async fn change_user(
        &self,
        request: wire::ChangeUserRequest,
        timeout: Duration,
    ) -> Result<wire::ChangeUserReply, ClientError> {
        let change = |c, r| async move { AccessClient::new(c).change_user(r).await };
        self.call_leader(timeout, Repeat::Forbidden, request, change).await
    }

    /// Sends a request to the leader, using a new connection for each attempt. An existing connection may just have
    /// broken, which would leave the outcome unknown. If a new connection is refused, we know that nothing was done.
    pub(super) async fn call_leader<Req, Rep, Rpc, Fut>(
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
        Ok(self.requester.attempt(Deadline::after(timeout), ATTEMPT_TIMEOUT, repeat, attempt).await?)
    }
}
