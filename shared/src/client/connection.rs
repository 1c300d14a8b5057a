//! Connections to nodes. All clients and tools connect through [`Credentials::channel`] or [`Credentials::connect`].

use std::{
    fmt::Debug,
    sync::Arc,
    task::{Context, Poll},
    time::Duration,
};

use futures_util::{FutureExt as _, future::BoxFuture};
use hyper_util::rt::TokioIo;
use tokio::time::timeout;
use tonic::{
    Code,
    codegen::{Service, http::Uri},
    transport::Endpoint,
};

use super::{
    ClientError, ClusterCredentials, Credentials, NotConnected,
    dial::{Connection, Dial, Dialer, Io},
    token::{Bearer, Channel},
};
use crate::{
    cluster::check_name,
    ids::NodeId,
    task,
    wire::{ProblemCause, admin_client::AdminClient, jobs_client::JobsClient},
};

/// Maximum message size on the api listener: enough for a bulk submission with 4 MiB of payload, plus overhead.
pub const API_MESSAGE_BYTES_MAX: usize = 6 << 20;

/// The HTTP/2 connection window, set to the protocol's maximum. Memory use is still bounded by the much smaller window
/// of each stream. With the default, a few unread streams would block all other calls, and many small unread messages
/// would make h2 close the connection.
const CONNECTION_WINDOW_BYTES: u32 = (1 << 31) - 1;

/// Creates a channel without TLS. See [`Credentials::channel`].
///
/// # Errors
/// The address is malformed.
pub fn channel(address: &str) -> Result<Channel, ClientError> {
    Credentials::None.channel(address)
}

impl Credentials {
    /// Creates a channel to `address` (`HOST:PORT`), which connects on first use and reconnects after a failure. An
    /// unresponsive node, such as a suspended process, is detected within four seconds even if its connection stays
    /// open.
    ///
    /// # Errors
    /// The address is malformed, or the certificate cannot be used.
    #[doc(hidden)]
    pub fn channel(&self, address: &str) -> Result<Channel, ClientError> {
        ClusterCredentials::from(self.clone()).channel(address)
    }

    /// Connects immediately. Returns the channel and, unless the node is on loopback, the round-trip time.
    ///
    /// # Errors
    /// The connection failed. The error gives the probable cause.
    #[doc(hidden)]
    pub async fn connect(&self, address: &str, dial: Dial) -> Result<(Channel, Option<Duration>), NotConnected> {
        ClusterCredentials::from(self.clone()).connect(address, dial).await
    }
}

/// What lies between a node and the nodes that it calls. This lets a node apply its injected faults.
pub trait Passage: Debug + Send + Sync {
    /// Returns the node that makes the calls.
    fn caller(&self) -> NodeId;

    /// Waits until a connection to `address` can be opened.
    fn until_open<'a>(&'a self, address: &str) -> BoxFuture<'a, ()>;

    /// Returns the stream to use in place of a new connection to `address`.
    fn wrap(&self, address: &str, stream: Box<dyn Io>) -> Box<dyn Io>;
}

/// Opens the connections for a channel.
pub(super) struct Connector {
    credentials: Credentials,
    passage: Option<Arc<dyn Passage>>,
    address: Arc<str>,
    headers: Bearer,
    endpoint: Endpoint,
    dial: Dial,
    /// An already open connection, to be used first.
    first: Option<Box<dyn Io>>,
}

impl Connector {
    pub(super) fn new(cluster: &ClusterCredentials, address: &str, dial: Dial) -> Result<Connector, ClientError> {
        let credentials = &cluster.credentials;
        let endpoint = Endpoint::from_shared(format!("http://{address}")).map_err(|e| ClientError::Refused {
            code: Code::InvalidArgument,
            message: format!("address {address:?}: {e}"),
        })?;
        if let Credentials::Unusable(why) = credentials {
            return Err(ClientError::Refused { code: Code::Unauthenticated, message: why.clone() });
        }
        let mut headers =
            if let Credentials::Tls { token, .. } = credentials { token.clone() } else { Bearer::default() };
        if let Some(id) = cluster.cluster_id() {
            check_name("cluster_id", id)
                .map_err(|message| ClientError::Refused { code: Code::InvalidArgument, message })?;
            headers.cluster_id = Some(id.parse().expect("a name is ASCII"));
        }
        headers.node = cluster.passage.as_ref().map(|passage| passage.caller().0.into());
        let endpoint = endpoint
            .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
            .http2_keep_alive_interval(dial.silent_max)
            .keep_alive_timeout(dial.silent_max);
        Ok(Connector {
            credentials: credentials.clone(),
            passage: cluster.passage.clone(),
            address: address.into(),
            headers,
            endpoint: endpoint.keep_alive_while_idle(true),
            dial,
            first: None,
        })
    }

    /// Connects immediately. See [`Credentials::connect`].
    pub(super) async fn connect_now(
        cluster: &ClusterCredentials,
        address: &str,
        dial: Dial,
    ) -> Result<(Channel, Option<Duration>), NotConnected> {
        let mut connector = Connector::new(cluster, address, dial).map_err(|error| {
            let is_unusable = matches!(cluster.credentials, Credentials::Unusable(_));
            NotConnected::new(
                if is_unusable { ProblemCause::Certificate } else { ProblemCause::UnknownName },
                error.to_string(),
            )
        })?;
        let Connection { stream, round_trip } = connector.open().await?;
        connector.first = Some(stream);
        Ok((connector.channel(), round_trip))
    }

    /// Opens a connection, through the passage if there is one.
    fn open(&self) -> BoxFuture<'static, Result<Connection, NotConnected>> {
        let dialer = self.dialer();
        let passage = self.passage.clone();
        let address = Arc::clone(&self.address);
        Box::pin(async move {
            let Some(passage) = passage else { return dialer.connect().await };
            let limit = dialer.dial.within;
            timeout(limit, passage.until_open(&address)).await.map_err(|_| NotConnected::silent(limit))?;
            let Connection { stream, round_trip } = dialer.connect().await?;
            Ok(Connection { stream: passage.wrap(&address, stream), round_trip })
        })
    }

    pub(super) fn channel(self) -> Channel {
        let headers = self.headers.clone();
        Channel::new(self.endpoint.clone().connect_with_connector_lazy(self), headers)
    }

    /// Returns a dialer that uses the current certificate.
    fn dialer(&self) -> Dialer {
        let (tls, forwarded_by) = match &self.credentials {
            Credentials::Tls { current, forwarded_by, .. } => {
                (Some(current.read().expect("no holder panics").clone()), forwarded_by.clone())
            }
            Credentials::None | Credentials::Unusable(_) => (None, None),
        };
        let uri = self.endpoint.uri();
        let host = uri.host().unwrap_or_default().trim_matches(['[', ']']).to_owned();
        Dialer { host, port: uri.port_u16().unwrap_or(80), dial: self.dial, tls, forwarded_by }
    }
}

impl Service<Uri> for Connector {
    type Response = TokioIo<Box<dyn Io>>;
    type Error = NotConnected;
    type Future = BoxFuture<'static, Result<Self::Response, NotConnected>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), NotConnected>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, _: Uri) -> Self::Future {
        if let Some(stream) = self.first.take() {
            return std::future::ready(Ok(TokioIo::new(stream))).boxed();
        }
        // Connect in a separate task, so that the next request can use the connection even if this one gives up.
        let connecting = task::spawn(self.open());
        let ended = |ended: tokio::task::JoinError| NotConnected::new(ProblemCause::Unspecified, ended.to_string());
        async move { Ok(TokioIo::new(connecting.await.map_err(ended)??.stream)) }.boxed()
    }
}

/// Returns a gRPC client for the jobs service.
#[must_use]
pub fn jobs(channel: Channel) -> JobsClient<Channel> {
    JobsClient::new(channel)
        .max_decoding_message_size(API_MESSAGE_BYTES_MAX)
        .max_encoding_message_size(API_MESSAGE_BYTES_MAX)
}

/// Returns a gRPC client for the admin service.
#[must_use]
pub fn admin(channel: Channel) -> AdminClient<Channel> {
    AdminClient::new(channel).max_decoding_message_size(API_MESSAGE_BYTES_MAX)
}
