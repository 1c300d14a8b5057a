//! A client's credentials, and the certificate authorities that it uses to verify nodes.
//!
//! We identify a node by its certificate, not by its host name or address, which may change or belong to a tunnel. If a
//! node's name does not resolve, another host may forward its port, such as a container host, a Kubernetes service or a
//! load balancer (see [`Credentials::forwarded_by`]).

use std::{
    path::Path,
    sync::{Arc, RwLock},
};

use rustls::{
    ClientConfig, DigitallySignedStruct, Error, RootCertStore, SignatureScheme,
    client::{
        Resumption,
        danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
        verify_server_cert_signed_by_trust_anchor,
    },
    crypto::{WebPkiSupportedAlgorithms, verify_tls13_signature},
    pki_types::{CertificateDer, ServerName, UnixTime},
    server::ParsedCertificate,
    sign::{CertifiedKey, SingleCertAndKey},
    version::TLS13,
};

use super::token::Bearer;
use crate::{
    certificate::{Certificate, Files, provider, read_authorities},
    identity::{Identity, Owner},
};

/// The application protocol negotiated in the TLS handshake.
pub const ALPN: &[u8] = b"h2";

/// The TLS settings for connecting to a cluster's nodes. Clones share the certificate.
#[derive(Clone, Debug, Default)]
pub enum Credentials {
    /// No TLS.
    #[default]
    None,
    Tls {
        current: Arc<RwLock<Arc<ClientConfig>>>,
        /// See [`Credentials::forwarded_by`].
        forwarded_by: Option<Arc<str>>,
        token: Bearer,
    },
    /// A certificate is required but cannot be used. Holds the reason.
    Unusable(String),
}

impl Credentials {
    /// Authenticates with the certificate in these files. If they are unusable, every connection fails with the reason.
    #[must_use]
    pub fn load(files: &Files) -> Credentials {
        Certificate::load(files).map_or_else(Credentials::Unusable, |certificate| Credentials::new(&certificate))
    }

    /// Authenticates with a certificate, and accepts only nodes of that certificate's cluster.
    #[doc(hidden)]
    #[must_use]
    pub fn new(certificate: &Certificate) -> Credentials {
        Credentials::tls(config_for(certificate), Bearer::default())
    }

    fn tls(config: Arc<ClientConfig>, token: Bearer) -> Credentials {
        Credentials::Tls { current: Arc::new(RwLock::new(config)), forwarded_by: None, token }
    }

    /// Presents no certificate, and accepts nodes of any cluster if one of these authorities signed their certificates.
    ///
    /// # Errors
    /// The file cannot be used. The error names the file and the problem.
    pub fn anonymous(authorities: &Path) -> Result<Credentials, String> {
        let authorities = read_authorities(authorities)?;
        Ok(Credentials::tls(config(None, authorities, None), Bearer::default()))
    }

    /// Authenticates with a token instead of a certificate. Accepts nodes whose certificates these authorities signed.
    ///
    /// # Errors
    /// The file cannot be used, or the token is malformed.
    pub fn with_token(authorities: &Path, token: &str) -> Result<Credentials, String> {
        Ok(Credentials::tls(config(None, read_authorities(authorities)?, None), Bearer::new(token)?))
    }

    /// Sets a fallback host. If a node's name does not resolve on this machine, the client tries the same port at each
    /// address of `host`, and accepts only the node with that name in its certificate. Has no effect without TLS or if
    /// `host` is empty.
    #[doc(hidden)]
    #[must_use]
    pub fn forwarded_by(self, host: &str) -> Credentials {
        match self {
            Credentials::Tls { current, token, .. } => {
                Credentials::Tls { current, forwarded_by: Some(host.into()), token }
            }
            other => other,
        }
    }

    /// Uses another certificate for future connections.
    #[doc(hidden)]
    pub fn replace(&self, certificate: &Certificate) {
        self.replace_tls(&Credentials::new(certificate));
    }

    /// Uses the authorities and certificate of `other` for future connections. The token, if any, is kept.
    #[doc(hidden)]
    pub fn replace_tls(&self, other: &Credentials) {
        if let (Credentials::Tls { current, .. }, Credentials::Tls { current: new, .. }) = (self, other) {
            let new = Arc::clone(&new.read().expect("no holder panics"));
            *current.write().expect("no holder panics") = new;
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
    let verifier = NodeVerifier { cluster, authorities, algorithms: provider.signature_verification_algorithms };
    let config = ClientConfig::builder_with_provider(provider).with_protocol_versions(&[&TLS13]);
    let config = config.expect("ring has TLS 1.3").dangerous().with_custom_certificate_verifier(Arc::new(verifier));
    let mut config = match key {
        Some(key) => config.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(key))),
        None => config.with_no_client_auth(),
    };
    config.alpn_protocols = vec![ALPN.to_vec()];
    config.resumption = Resumption::disabled(); // Every new connection must present the current certificate.
    Arc::new(config)
}

/// A verifier that accepts the nodes of `cluster`, or of any cluster if that is `None`.
#[derive(Debug)]
struct NodeVerifier {
    cluster: Option<String>,
    authorities: Arc<RootCertStore>,
    algorithms: WebPkiSupportedAlgorithms,
}

impl ServerCertVerifier for NodeVerifier {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let parsed = ParsedCertificate::try_from(certificate)?;
        verify_server_cert_signed_by_trust_anchor(&parsed, &self.authorities, intermediates, now, self.algorithms.all)?;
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
