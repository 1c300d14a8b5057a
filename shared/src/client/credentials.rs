//! The credentials of a client, and the authorities by which it verifies nodes.
//!
//! A node is known by the identity in its certificate, not by the name or address at which it answers: these may change, or be
//! those of a tunnel. If a name cannot be looked up, the ports of the nodes may be forwarded by another host, such as one that runs them in containers
//! ([`Credentials::forwarded_by`]).

use std::{
    fmt,
    future::poll_fn,
    io,
    path::Path,
    pin::Pin,
    sync::{Arc, RwLock},
    task::{Context, Poll},
};

use hyper_util::rt::TokioIo;
use rustls::{
    ClientConfig, DigitallySignedStruct, Error, RootCertStore, SignatureScheme,
    client::{
        Resumption,
        danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
        verify_server_cert_signed_by_trust_anchor, verify_server_name,
    },
    crypto::{WebPkiSupportedAlgorithms, verify_tls13_signature},
    pki_types::{CertificateDer, ServerName, UnixTime},
    server::ParsedCertificate,
    sign::{CertifiedKey, SingleCertAndKey},
    version::TLS13,
};
use tokio::{
    io::AsyncBufRead as _,
    net::{TcpStream, lookup_host},
};
use tokio_rustls::{TlsConnector, client::TlsStream};
use tonic::{
    codegen::{Service, http::Uri},
    transport::Endpoint,
};

use super::token::{Bearer, Channel};
use crate::{
    certificate::{Certificate, Files, provider, read_authorities},
    identity::{Identity, Owner},
    ids::NodeId,
};

/// The protocol inside of TLS.
pub const ALPN: &[u8] = b"h2";

/// How connections to the nodes of a cluster are made. Clones share the certificate.
#[derive(Clone, Debug, Default)]
pub enum Credentials {
    /// Without TLS.
    #[default]
    None,
    Tls {
        current: Arc<RwLock<Arc<ClientConfig>>>,
        /// See [`Credentials::forwarded_by`].
        forwarded_by: Option<Arc<str>>,
        token: Bearer,
    },
    /// There should be a certificate, but it cannot be used, for this reason.
    Unusable(String),
}

impl Credentials {
    /// Shows the certificate in these files. If they are of no use, each connection fails and says why.
    #[must_use]
    pub fn load(files: &Files) -> Credentials {
        Certificate::load(files).map_or_else(Credentials::Unusable, |certificate| Credentials::new(&certificate))
    }

    /// Shows a certificate, and accepts nodes of its cluster only.
    #[must_use]
    pub fn new(certificate: &Certificate) -> Credentials {
        Credentials::of(config_for(certificate), Bearer::default())
    }

    fn of(config: Arc<ClientConfig>, token: Bearer) -> Credentials {
        Credentials::Tls { current: Arc::new(RwLock::new(config)), forwarded_by: None, token }
    }

    /// Shows no certificate, and accepts the nodes of any cluster whose certificates these authorities have signed.
    ///
    /// # Errors
    /// Names the file, and what is wrong with it.
    pub fn anonymous(authorities: &Path) -> Result<Credentials, String> {
        let authorities = read_authorities(authorities)?;
        Ok(Credentials::of(config(None, authorities, None), Bearer::default()))
    }

    /// Sends a token instead of a certificate, to the nodes whose certificates these authorities have signed.
    ///
    /// # Errors
    /// The file cannot be used, or the token is malformed.
    pub fn with_token(authorities: &Path, token: &str) -> Result<Credentials, String> {
        Ok(Credentials::of(config(None, read_authorities(authorities)?, None), Bearer::new(token)?))
    }

    /// Looks for a node whose name is not known on this machine at this host, behind the same port. Only the node with that name in its
    /// certificate is accepted there. Without TLS, this has no effect.
    #[must_use]
    pub fn forwarded_by(self, host: &str) -> Credentials {
        match self {
            Credentials::Tls { current, token, .. } => {
                Credentials::Tls { current, forwarded_by: Some(host.into()), token }
            }
            other => other,
        }
    }

    /// Uses another certificate from the next connection on.
    pub fn replace(&self, certificate: &Certificate) {
        if let Credentials::Tls { current, .. } = self {
            *current.write().expect("no holder panics") = config_for(certificate);
        }
    }

    /// Connects an endpoint when it is first used. If `node` is given, only that node is accepted.
    pub(super) fn connect(&self, endpoint: &Endpoint, node: Option<NodeId>) -> Result<Channel, String> {
        match self {
            Credentials::None => Ok(Channel::new(endpoint.connect_lazy(), Bearer::default())),
            Credentials::Tls { current, forwarded_by, token } => {
                let (current, forwarded_by) = (Arc::clone(current), forwarded_by.clone());
                let connector = Connector { current, forwarded_by, node };
                Ok(Channel::new(endpoint.connect_with_connector_lazy(connector), token.clone()))
            }
            Credentials::Unusable(why) => Err(why.clone()),
        }
    }
}

fn config_for(certificate: &Certificate) -> Arc<ClientConfig> {
    let cluster = certificate.identity.cluster.clone();
    config(Some(cluster), certificate.authorities(), Some(certificate.key()))
}

fn config(
    cluster: Option<String>,
    authorities: Arc<RootCertStore>,
    key: Option<Arc<CertifiedKey>>,
) -> Arc<ClientConfig> {
    let provider = provider();
    let nodes = Nodes { cluster, authorities, algorithms: provider.signature_verification_algorithms };
    let config = ClientConfig::builder_with_provider(provider).with_protocol_versions(&[&TLS13]);
    let config = config.expect("ring has TLS 1.3").dangerous().with_custom_certificate_verifier(Arc::new(nodes));
    let mut config = match key {
        Some(key) => config.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(key))),
        None => config.with_no_client_auth(),
    };
    config.alpn_protocols = vec![ALPN.to_vec()];
    config.resumption = Resumption::disabled(); // A new connection shows the certificate of now.
    Arc::new(config)
}

/// Accepts the nodes of a cluster, or of all.
#[derive(Debug)]
struct Nodes {
    cluster: Option<String>,
    authorities: Arc<RootCertStore>,
    algorithms: WebPkiSupportedAlgorithms,
}

impl ServerCertVerifier for Nodes {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        between: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let parsed = ParsedCertificate::try_from(certificate)?;
        verify_server_cert_signed_by_trust_anchor(&parsed, &self.authorities, between, now, self.algorithms.all)?;
        let identity = Identity::of(certificate).map_err(Error::General)?;
        match &self.cluster {
            Some(cluster) if identity.cluster != *cluster => {
                Err(Error::General(format!("{identity} answers, and the certificate of this caller is for {cluster}")))
            }
            _ if !matches!(identity.owner, Owner::Node(_)) => Err(Error::General(format!("{identity} is not a node"))),
            Some(_) | None => Ok(ServerCertVerified::assertion()),
        }
    }

    fn verify_tls12_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Err(Error::General("expected TLS 1.3".into()))
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature(message, certificate, signature, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

/// Makes the connections of a channel.
#[derive(Clone, Debug)]
struct Connector {
    current: Arc<RwLock<Arc<ClientConfig>>>,
    forwarded_by: Option<Arc<str>>,
    node: Option<NodeId>,
}

impl Service<Uri> for Connector {
    type Response = TokioIo<TlsStream<TcpStream>>;
    type Error = io::Error;
    type Future = Pin<Box<dyn Future<Output = io::Result<Self::Response>> + Send>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, uri: Uri) -> Self::Future {
        let (config, node) = (Arc::clone(&self.current.read().expect("no holder panics")), self.node);
        let forwarded_by = self.forwarded_by.clone();
        Box::pin(async move {
            let address = uri.authority().map(|address| address.as_str()).unwrap_or_default();
            let (stream, is_forwarded) = match (lookup_host(address).await, forwarded_by) {
                (Ok(found), _) => (TcpStream::connect(&found.collect::<Vec<_>>()[..]).await?, false),
                (Err(_), Some(by)) => (TcpStream::connect((&*by, uri.port_u16().unwrap_or_default())).await?, true),
                (Err(error), None) => return Err(error),
            };
            stream.set_nodelay(true)?;
            let host = uri.host().unwrap_or_default().trim_matches(['[', ']']).to_owned();
            let host = ServerName::try_from(host).map_err(io::Error::other)?;
            let connecting = TlsConnector::from(config).connect(host.clone(), stream);
            let mut stream = connecting.await.map_err(NotTrusted::wrap)?;
            if is_forwarded {
                let shown = stream.get_ref().1.peer_certificates().and_then(|shown| shown.first());
                let shown = shown.map(ParsedCertificate::try_from).ok_or_else(|| NotTrusted::wrap("no certificate"))?;
                shown.and_then(|shown| verify_server_name(&shown, &host)).map_err(NotTrusted::wrap)?;
            }
            // The node looks at the certificate of this end only now. It speaks first, and so says whether it accepts it.
            let answer = poll_fn(|cx| Pin::new(&mut stream).poll_fill_buf(cx).map_ok(|bytes| !bytes.is_empty())).await;
            if !answer.map_err(NotTrusted::wrap)? {
                return Err(NotTrusted::wrap("the node closed the connection"));
            }
            if let Some(node) = node {
                let shown = stream.get_ref().1.peer_certificates().and_then(|shown| Identity::of(shown.first()?).ok());
                if let Some(other) = shown.filter(|shown| shown.owner != Owner::Node(node)) {
                    return Err(NotTrusted::wrap(format!("{other} answers, not {node}")));
                }
            }
            Ok(TokioIo::new(stream))
        })
    }
}

/// A connection that ended before any request was sent, because its ends do not trust each other.
#[derive(Debug)]
pub(super) struct NotTrusted(String);

impl NotTrusted {
    fn wrap(why: impl fmt::Display) -> io::Error {
        io::Error::other(NotTrusted(why.to_string()))
    }
}

impl fmt::Display for NotTrusted {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "no secure connection: {}", self.0)
    }
}

impl std::error::Error for NotTrusted {}
