//! Connections to nodes. All clients and tools connect through [`Credentials::channel`] or [`Credentials::connect`].

use std::{
    task::{Context, Poll},
    time::Duration,
};

use futures_util::{FutureExt as _, future::BoxFuture};
use hyper_util::rt::TokioIo;
use tonic::{
    Code,
    codegen::{Service, http::Uri},
    transport::Endpoint,
};

use super::{
    ClientError, Credentials, NotConnected,
    dial::{Connection, Dial, Dialer, Io},
    token::{Bearer, Channel},
};
use crate::{
    cluster::check_name,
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
        Ok(Connector::new(self, None, address, Dial::default())?.channel())
    }

    /// Connects immediately. Returns the channel and, unless the node is on loopback, the round-trip time.
    ///
    /// # Errors
    /// The connection failed. The error gives the probable cause.
    #[doc(hidden)]
    pub async fn connect(&self, address: &str, dial: Dial) -> Result<(Channel, Option<Duration>), NotConnected> {
        self.connect_to_cluster(None, address, dial).await
    }

    pub(super) async fn connect_to_cluster(
        &self,
        cluster_id: Option<&str>,
        address: &str,
        dial: Dial,
    ) -> Result<(Channel, Option<Duration>), NotConnected> {
        let mut connector = Connector::new(self, cluster_id, address, dial).map_err(|error| {
            let is_unusable = matches!(self, Credentials::Unusable(_));
            NotConnected::new(
                if is_unusable { ProblemCause::Certificate } else { ProblemCause::UnknownName },
                error.to_string(),
            )
        })?;
        // Boxed, so that the futures of callers stay small.
        let Connection { stream, round_trip } = Box::pin(connector.dialer().connect()).await?;
        connector.first = Some(stream);
        Ok((connector.channel(), round_trip))
    }
}

/// Opens the connections for a channel.
pub(super) struct Connector {
    credentials: Credentials,
    headers: Bearer,
    endpoint: Endpoint,
    dial: Dial,
    /// An already open connection, to be used first.
    first: Option<Box<dyn Io>>,
}

impl Connector {
    pub(super) fn new(
        credentials: &Credentials,
        cluster_id: Option<&str>,
        address: &str,
        dial: Dial,
    ) -> Result<Connector, ClientError> {
        let endpoint = Endpoint::from_shared(format!("http://{address}")).map_err(|e| ClientError::Refused {
            code: Code::InvalidArgument,
            message: format!("address {address:?}: {e}"),
        })?;
        if let Credentials::Unusable(why) = credentials {
            return Err(ClientError::Refused { code: Code::Unauthenticated, message: why.clone() });
        }
        let mut headers =
            if let Credentials::Tls { token, .. } = credentials { token.clone() } else { Bearer::default() };
        if let Some(id) = cluster_id {
            check_name("cluster_id", id)
                .map_err(|message| ClientError::Refused { code: Code::InvalidArgument, message })?;
            headers.cluster_id = Some(id.parse().expect("a name is ASCII"));
        }
        let endpoint = endpoint
            .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
            .http2_keep_alive_interval(dial.silent_max)
            .keep_alive_timeout(dial.silent_max);
        Ok(Connector {
            credentials: credentials.clone(),
            headers,
            endpoint: endpoint.keep_alive_while_idle(true),
            dial,
            first: None,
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
        let dialer = self.dialer();
        let connecting = task::spawn(async move { dialer.connect().await });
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
