//! The client methods that a node uses to forward its callers' requests (`Groups.Forward` and `ForwardCalls`). Only
//! nodes are allowed to forward.

use std::{sync::Arc, time::Duration};

use prost::{Message, bytes::Bytes};
use tonic::{Request, Response, Status};

use super::{
    API_MESSAGE_BYTES_MAX, Channel, Client, ClientError,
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

/// Maximum size of a forwarded message: a client's message plus the caller's identity.
pub const FORWARD_BYTES_MAX: usize = API_MESSAGE_BYTES_MAX + (1 << 20);

#[doc(hidden)]
impl Client {
    /// Returns a client with its own connections, for use by a node. `groups` is the number of groups in the cluster.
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

    /// Returns a client that makes its reads and [`Client::forward`] requests on behalf of another caller.
    #[must_use]
    pub fn on_behalf_of(&self, origin: Origin) -> Client {
        let router = self.router.as_ref().map(|_| Router::default());
        Client { router, origin: Some(Arc::new(origin)), ..self.in_group(self.requester.routes.group) }
    }

    /// Makes the next request to this client's group try `address` first.
    pub fn expect_leader(&self, address: &str) {
        self.requester.routes.record_leader(address);
    }

    /// Forwards a request to the leader of this client's group. Looks for the leader for up to `timeout`, and gives an
    /// attempt in flight an extra `grace` to finish. An operation whose outcome is unknown is not retried.
    pub async fn forward<Rep: Message + Default>(
        &self,
        method: Method,
        message: &impl Message,
        timeout: Duration,
        grace: Duration,
    ) -> Result<Rep, ClientError> {
        decode_reply(self.forward_alone(&self.forward_request(method, message), timeout, grace).await?)
    }

    /// Like [`Client::forward`], but takes a ready-made request and returns the encoded reply.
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
        // Only an actual operation changes state. Reads and predictions are safe to repeat.
        let repeat =
            if request.method() == Method::Call && !request.predict { Repeat::Forbidden } else { Repeat::Allowed };
        let reply = self
            .requester
            .attempt(Deadline::after(timeout).with_grace(grace), timeout + grace, repeat, attempt)
            .await?;
        Ok(reply.message)
    }

    /// Like [`Client::forward_alone`], but uses the shared stream. Only for reads with a small request and reply.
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
        Ok(self.requester.attempt(deadline, timeout + grace, Repeat::Allowed, attempt).await?)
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

    /// Like [`Client::forward`], but uses the shared stream. If the leader reports a failure for which `is_not_done`
    /// returns true, looks for another leader. Any other failure that it reports is returned as the inner `Err`.
    pub async fn forward_call(
        &self,
        request: &call::Request,
        (timeout, grace): (Duration, Duration),
        is_not_done: fn(&Status) -> bool,
    ) -> Result<Result<Outcome, Status>, ClientError> {
        let attempt = |route: Route, _| async move {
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

    /// Performs a read, forwarding it if this client acts on behalf of another caller.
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
