//! The certificates of this node.
//!
//! The files are read again when they have changed. An unusable file is reported, and the certificates in use stay.
//! Open connections go on; each new one uses what was read last.

use std::{
    fs, io,
    os::unix::fs::MetadataExt as _,
    path::{Path, PathBuf},
    sync::{Arc, RwLock},
    time::{Duration, SystemTime},
};

use raftdeck_raft::NodeId;
use raftdeck_shared::{
    certificate::{Certificate, Files, provider},
    client::{ALPN, Credentials},
    cluster::TlsSettings,
    identity::{Identity, Owner},
    issuer, task,
};
use raftdeck_users::{CertificateKind, Grant};
use rustls::{
    RootCertStore, ServerConfig,
    pki_types::CertificateDer,
    server::{NoServerSessionStorage, WebPkiClientVerifier, danger::ClientCertVerifier},
    sign::SingleCertAndKey,
    version::{TLS12, TLS13},
};
use tokio::{net::TcpStream, time::interval};
use tokio_rustls::{TlsAcceptor, server::TlsStream};
use tracing::{error, info, warn};
use x509_parser::parse_x509_certificate;

use super::{presented::Presented, principal::Principal};
use crate::api::etcd::certificates::{ClientCertificates, common_name};

/// Interval at which the files are looked at.
const LOOKED_AT_EVERY: Duration = Duration::from_secs(1);

/// A node warns of its certificate's end this long before, once a day.
const EXPIRES_SOON: Duration = Duration::from_secs(14 * 24 * 60 * 60);
const WARNED_EVERY: Duration = Duration::from_secs(24 * 60 * 60);

/// Maximum length of a common name in X.509. A longer one is cut for the list of certificates.
pub(crate) const COMMON_NAME_CHARS_MAX: usize = 64;

/// The TLS configuration of a node: its certificate, and the authorities that it trusts.
#[derive(Debug)]
pub struct Tls {
    cluster: String,
    node: NodeId,
    files: Files,
    /// See [`TlsSettings::etcd_authorities`].
    etcd_authorities: Option<PathBuf>,
    etcd_allows_1_2: bool,
    servers: RwLock<Servers>,
    credentials: Credentials,
    expires: RwLock<SystemTime>,
    /// Why the files that were read last cannot be used.
    error: RwLock<Option<String>>,
    pub(crate) presented: Presented,
}

#[derive(Clone, Debug)]
struct Servers {
    own: Arc<ServerConfig>,
    etcd: Arc<ServerConfig>,
    etcd_clients: Arc<ClientCertificates>,
    trusted: Arc<RootCertStore>,
}

/// Changes whenever a file does.
type Version = [Option<(u64, i64, i64)>; 4];

impl Tls {
    /// Reads the certificate of a node.
    ///
    /// # Errors
    /// Names the file, and what is wrong with it.
    pub fn load(settings: &TlsSettings, cluster: &str, node: NodeId, name: &str) -> Result<Arc<Tls>, String> {
        let files = Files::of_running_node(&settings.certificates, name);
        let etcd_authorities = settings.etcd_authorities.as_ref().map(|file| settings.certificates.join(file));
        let certificate = Certificate::load_node(&files, cluster, node)?;
        Ok(Arc::new(Tls {
            cluster: cluster.to_owned(),
            node,
            servers: RwLock::new(Servers::new(
                &certificate,
                &files,
                etcd_authorities.as_deref(),
                settings.etcd_allow_1_2,
            )?),
            etcd_authorities,
            etcd_allows_1_2: settings.etcd_allow_1_2,
            credentials: Credentials::new(&certificate),
            expires: RwLock::new(certificate.expires),
            error: RwLock::default(),
            presented: Presented::default(),
            files,
        }))
    }

    /// For connections to other nodes.
    #[must_use]
    pub fn credentials(&self) -> Credentials {
        self.credentials.clone()
    }

    /// When the certificate in use expires.
    pub(crate) fn expires(&self) -> SystemTime {
        *self.expires.read().expect("no holder panics")
    }

    /// Makes the handshake, and returns the owner of the certificate that the caller has shown, or why it has none.
    pub(super) async fn accept(
        &self,
        stream: TcpStream,
        is_for_etcd: bool,
    ) -> io::Result<(TlsStream<TcpStream>, Result<Principal, String>)> {
        let Servers { own, etcd, etcd_clients, trusted } = self.servers.read().expect("no holder panics").clone();
        let stream = TlsAcceptor::from(if is_for_etcd { etcd } else { own }).accept(stream).await?;
        let principal = match stream.get_ref().1.peer_certificates() {
            Some(chain @ [shown, ..]) if is_for_etcd => match Identity::of(shown) {
                // Only the cluster's authorities can give a role.
                Ok(identity) if etcd_clients.is_own(chain) => self.principal(identity),
                _ => {
                    Ok(Principal::OfEtcd { name: common_name(shown).into(), is_trusted: etcd_clients.is_named(chain) })
                }
            },
            Some([shown, ..]) => Identity::of(shown).and_then(|identity| self.principal(identity)),
            _ => Ok(Principal::Unknown),
        };
        if let Ok(principal) = &principal
            && let Some(name) = principal.certified_name()
            && let Some(chain) = stream.get_ref().1.peer_certificates()
            && let Some(record) = self.record_of(principal, chain, &trusted)
        {
            self.presented.add(String::from_iter(name.chars().take(COMMON_NAME_CHARS_MAX)).into(), record);
        }
        Ok((stream, principal))
    }

    /// Describes a client certificate that the handshake has verified.
    fn record_of(
        &self,
        principal: &Principal,
        chain: &[CertificateDer<'_>],
        trusted: &RootCertStore,
    ) -> Option<raftdeck_users::Certificate> {
        let kind = match principal {
            Principal::Client { grant, .. } => {
                let issuer = match &trusted.roots[..] {
                    // The usual case needs no second check of the signature.
                    [only] => issuer::id(&self.cluster, only),
                    _ => issuer::find(&self.cluster, chain, trusted)?,
                };
                CertificateKind::Client { role: grant.main_role(), issuer }
            }
            Principal::OfEtcd { .. } => CertificateKind::Etcd,
            Principal::Anybody | Principal::Unknown | Principal::Node(_) => return None,
        };
        Some(raftdeck_users::Certificate { kind, expires_ms: expires_ms(chain)? })
    }

    /// Returns the ids of the CAs whose certificates can give a role.
    pub(crate) fn trusted_issuers(&self) -> Vec<u32> {
        let servers = self.servers.read().expect("no holder panics");
        servers.trusted.roots.iter().map(|ca| issuer::id(&self.cluster, ca)).collect()
    }

    fn principal(&self, identity: Identity) -> Result<Principal, String> {
        if identity.cluster != self.cluster {
            return Err(format!("its certificate is for {identity}, and this is cluster {}", self.cluster));
        }
        Ok(match identity.owner {
            Owner::Node(node) => Principal::Node(node),
            Owner::Client { name, role } => Principal::Client { name: name.into(), grant: Grant::of(role).into() },
        })
    }

    /// Uses the certificates anew whenever the files have changed. Does not end.
    pub async fn watch(self: Arc<Self>) {
        let mut clock = interval(LOOKED_AT_EVERY);
        let mut used = self.version();
        let (mut seen, mut warned) = (used, None::<SystemTime>);
        loop {
            clock.tick().await;
            let tls = Arc::clone(&self);
            let Ok(now) = task::spawn_blocking(move || tls.version()).await else { return };
            // Files that still change may not belong together yet.
            let is_steady = std::mem::replace(&mut seen, now) == now;
            // An error may end without a change of the contents, as when a key gets the right owner.
            if is_steady && (now != used || self.error().is_some()) {
                let has_changed = std::mem::replace(&mut used, now) != now;
                let tls = Arc::clone(&self);
                match task::spawn_blocking(move || tls.read_again()).await {
                    Ok(Ok(())) => info!("new certificates are in use"),
                    Ok(Err(_)) if !has_changed => {}
                    Ok(Err(why)) => {
                        error!("the certificates have changed and cannot be used; the old ones stay: {why}");
                    }
                    Err(_) => return,
                }
            }
            let left = self.expires().duration_since(SystemTime::now());
            let left = left.unwrap_or_default();
            let is_due = warned.is_none_or(|at| at.elapsed().is_ok_and(|past| past >= WARNED_EVERY));
            if left < EXPIRES_SOON && is_due {
                warned = Some(SystemTime::now());
                let (hours, file) = (left.as_secs() / 3600, self.files.certificate.display());
                warn!("{file} expires in {hours} hours; `raftdeck cert renew` or its authority makes a new one");
            }
        }
    }

    fn version(&self) -> Version {
        let Files { certificate, key, authorities } = &self.files;
        [Some(certificate), Some(key), Some(authorities), self.etcd_authorities.as_ref()].map(|path| {
            let file = fs::metadata(path?).ok()?;
            Some((file.ino(), file.mtime(), file.mtime_nsec()))
        })
    }

    pub(crate) fn error(&self) -> Option<String> {
        self.error.read().expect("no holder panics").clone()
    }

    pub(crate) fn read_again(&self) -> Result<(), String> {
        let replaced = self.replace();
        *self.error.write().expect("no holder panics") = replaced.clone().err();
        replaced
    }

    fn replace(&self) -> Result<(), String> {
        let certificate = Certificate::load_node(&self.files, &self.cluster, self.node)?;
        let servers = Servers::new(&certificate, &self.files, self.etcd_authorities.as_deref(), self.etcd_allows_1_2)?;
        *self.servers.write().expect("no holder panics") = servers;
        self.credentials.replace(&certificate);
        *self.expires.write().expect("no holder panics") = certificate.expires;
        Ok(())
    }
}

/// When the certificate of a caller expires.
pub(super) fn expires_ms(chain: &[CertificateDer<'_>]) -> Option<u64> {
    // Unlike webpki, this parser also reads the certificates of version 1 that the etcd port accepts.
    let (_, parsed) = parse_x509_certificate(chain.first()?).ok()?;
    Some(u64::try_from(parsed.validity().not_after.timestamp()).ok()?.saturating_mul(1000))
}

impl Servers {
    fn new(
        certificate: &Certificate,
        files: &Files,
        etcd_authorities: Option<&Path>,
        etcd_allows_1_2: bool,
    ) -> Result<Servers, String> {
        // A caller without a certificate may have a token, or ask for the health of the node.
        let clients = WebPkiClientVerifier::builder_with_provider(certificate.authorities(), provider());
        let clients = clients.allow_unauthenticated().build().map_err(|error| error.to_string())?;
        let etcd_clients = Arc::new(ClientCertificates::read(&files.authorities, etcd_authorities)?);
        let etcd = server_config(certificate, etcd_clients.clone(), etcd_allows_1_2)?;
        Ok(Servers {
            own: server_config(certificate, clients, false)?,
            etcd,
            etcd_clients,
            trusted: certificate.authorities(),
        })
    }
}

fn server_config(
    certificate: &Certificate,
    clients: Arc<dyn ClientCertVerifier>,
    allows_1_2: bool,
) -> Result<Arc<ServerConfig>, String> {
    let versions = if allows_1_2 { &[&TLS13, &TLS12][..] } else { &[&TLS13][..] };
    let config = ServerConfig::builder_with_provider(provider()).with_protocol_versions(versions);
    let config = config.map_err(|error| error.to_string())?.with_client_cert_verifier(clients);
    let mut config = config.with_cert_resolver(Arc::new(SingleCertAndKey::from(certificate.key())));
    config.alpn_protocols = vec![ALPN.to_vec(), b"http/1.1".to_vec()];
    // Without sessions to resume, each connection shows a certificate that is valid now.
    config.session_storage = Arc::new(NoServerSessionStorage {});
    config.send_tls13_tickets = 0;
    Ok(Arc::new(config))
}
