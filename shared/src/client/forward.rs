//! The client of a node that passes requests on for its own callers (`Groups.Forward` and `ForwardCalls`). Only nodes may do that.

use std::{sync::Arc, time::Duration};

use prost::{Message, bytes::Bytes};
use tonic::{Code, Request, Response, Status};

use super::{
    API_MESSAGE_BYTES_MAX, Channel, Client, ClientError,
    added_fields::{self, AddedField},
    call_stream::Content,
    groups::Router,
    requester::{Deadline, Repeat, Requester},
    routes::Route,
};
use crate::calls;
use crate::wire::{
    ForwardRequest, Origin, answer::Outcome, call, forward_request::Method, groups_client::GroupsClient,
    jobs_client::JobsClient,
};

/// Largest message between nodes: that of a client, and the names of its caller.
pub const FORWARD_BYTES_MAX: usize = API_MESSAGE_BYTES_MAX + (1 << 20);

impl Client {
    /// Returns a client with connections of its own, for a node of a cluster with so many groups.
    #[must_use]
    pub fn for_node(&self, groups: usize) -> Client {
        let requester = Requester::new(self.requester.routes.for_forwarding());
        requester.routes.set_group_count(groups);
        Client {
            requester,
            sessions: Arc::default(),
            session_pool: None,
            router: Some(Router::default()),
            origin: None,
        }
    }

    /// Returns a client whose reads, and requests to [`Client::forward`], are those of another caller.
    #[must_use]
    pub fn on_behalf_of(&self, origin: Origin) -> Client {
        let router = self.router.as_ref().map(|_| Router::default());
        Client { router, origin: Some(Arc::new(origin)), ..self.in_group(self.requester.routes.group) }
    }

    /// Lets the next request to the group of this client begin at this address.
    pub fn expect_leader(&self, address: &str) {
        self.requester.routes.record_leader(address);
    }

    /// Passes a request to the leader of the group of this client. It looks for the leader for `timeout`; an attempt that has begun
    /// may take `grace` longer. An operation is not sent again if its outcome is unknown.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub async fn forward<Rep: Message + Default>(
        &self,
        method: Method,
        message: &impl Message,
        timeout: Duration,
        grace: Duration,
    ) -> Result<Rep, ClientError> {
        decode_reply(self.forward_alone(&self.forward_request(method, message), timeout, grace).await?)
    }

    /// As [`Client::forward`], for a request that is complete.
    #[doc(hidden)]
    pub async fn forward_alone(
        &self,
        request: &ForwardRequest,
        timeout: Duration,
        grace: Duration,
    ) -> Result<Bytes, ClientError> {
        let attempt = |route: Route, limit| {
            let request = self.request(request.clone(), limit);
            let mut client = GroupsClient::new(route.channel).max_decoding_message_size(FORWARD_BYTES_MAX);
            async move { client.forward(request).await.map(Response::into_inner) }
        };
        let repeat =
            if request.method() == Method::Call && !request.predict { Repeat::Forbidden } else { Repeat::Allowed };
        let reply = self
            .requester
            .attempt(Deadline::after(timeout).with_grace(grace), timeout + grace, repeat, attempt)
            .await?;
        Ok(reply.message)
    }

    /// As [`Client::forward_alone`], for a read with a small request and reply. It travels on the stream that all callers share.
    #[doc(hidden)]
    pub async fn forward_read(
        &self,
        request: &ForwardRequest,
        timeout: Duration,
        grace: Duration,
    ) -> Result<Bytes, ClientError> {
        let attempt = |route: Route, _| async move {
            let read = Content::Read(request.clone());
            match route.forwarded.send(self.requester.routes.group, read).await? {
                Outcome::Keys(answer) => Ok(answer.reply),
                Outcome::Failure(failure) => Err(calls::status(failure)),
                _ => Err(Status::internal("expected the reply to a read, got that to an operation")),
            }
        };
        let deadline = Deadline::after(timeout).with_grace(grace);
        match self.requester.attempt(deadline, timeout + grace, Repeat::Allowed, attempt).await.map_err(Into::into) {
            // The leader may run a release whose stream takes no reads. If it is far away, its refusal has used up the deadline.
            Err(ClientError::Refused { code: Code::InvalidArgument, .. }) => {
                Box::pin(self.forward_alone(request, timeout, grace)).await
            }
            reply => reply,
        }
    }

    fn forward_request(&self, method: Method, message: &impl Message) -> ForwardRequest {
        ForwardRequest {
            group: self.requester.routes.group.0,
            origin: self.origin.as_deref().cloned(),
            method: method.into(),
            message: message.encode_to_vec().into(),
            call: 0,
            predict: false,
        }
    }

    /// As [`Client::forward`], on a stream that all callers share. It looks for another leader after a failure for which
    /// `is_not_done` is true; any other is an outcome.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub async fn forward_call(
        &self,
        request: &call::Request,
        (timeout, grace): (Duration, Duration),
        is_not_done: fn(&Status) -> bool,
    ) -> Result<Result<Outcome, Status>, ClientError> {
        let attempt = |route: Route, _| async move {
            match route.release.admit(AddedField::of_forwarded_call(request), self.requester.routes.group).await {
                // As an error, it would send the caller to that leader, which then drops the field.
                Err(status) if added_fields::is_refusal(&status) => return Ok(Err(status)),
                admitted => admitted?,
            }
            let origin = Box::new(self.origin.as_deref().cloned().unwrap_or_default());
            match route.forwarded.send(self.requester.routes.group, Content::Forwarded(request.clone(), origin)).await?
            {
                Outcome::Failure(failure) => match calls::status(failure) {
                    status if is_not_done(&status) => Err(status),
                    status => Ok(Err(status)),
                },
                outcome => Ok(Ok(outcome)),
            }
        };
        let deadline = Deadline::after(timeout).with_grace(grace);
        Ok(self.requester.attempt(deadline, timeout + grace, Repeat::Forbidden, attempt).await?)
    }

    /// Reads for the caller of this client.
    pub(super) async fn read_as<Req, Rep, Rpc, Fut>(
        &self,
        method: Method,
        request: Req,
        deadline: Deadline,
        rpc: Rpc,
    ) -> Result<Rep, ClientError>
    where
        Req: Message + Clone,
        Rep: Message + Default,
        Rpc: Fn(JobsClient<Channel>, Request<Req>) -> Fut,
        Fut: Future<Output = Result<Response<Rep>, Status>>,
    {
        match self.origin {
            Some(_) => Box::pin(self.forward(method, &request, deadline.left(), Duration::ZERO)).await,
            None => Ok(self.read(request, deadline, rpc).await?),
        }
    }
}

fn decode_reply<Rep: Message + Default>(reply: Bytes) -> Result<Rep, ClientError> {
    Rep::decode(reply).map_err(|error| ClientError::Unknown(format!("the reply cannot be read: {error}")))
}
