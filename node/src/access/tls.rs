//! This node's TLS certificates.
//!
//! The files are reloaded when they change. If a file is invalid, we report it and keep the current certificates. A
//! reload only affects new connections.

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
    identity::{Identity, Owner, has_all_keys},
    issuer, task,
};
use raftdeck_types::WallTime;
use raftdeck_users::{CertificateKind, Certified};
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

use super::{
    etcd_certificates::{ClientCertificates, common_name},
    presented::Presented,
    principal::Principal,
};

/// How often to check the files for changes.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Start logging a daily warning this long before the node's certificate expires.
const EXPIRY_WARNING_PERIOD: Duration = Duration::from_secs(14 * 24 * 60 * 60);
const WARNING_INTERVAL: Duration = Duration::from_secs(24 * 60 * 60);

/// Maximum length of an X.509 common name. Longer names are truncated in the certificate list.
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
    certificate: RwLock<Certificate>,
    /// The error from the last attempt to load the files, if it failed.
    error: RwLock<Option<String>>,
    pub(crate) presented: Presented,
}

/// The server configurations: `etcd` for the etcd client port, and `own` for all other ports.
#[derive(Clone, Debug)]
struct Servers {
    own: Arc<ServerConfig>,
    etcd: Arc<ServerConfig>,
    etcd_clients: Arc<ClientCertificates>,
    trusted: Arc<RootCertStore>,
}

/// The inode and modification time of each file, used to detect changes.
type Version = [Option<(u64, i64, i64)>; 4];

impl Tls {
    /// Loads a node's certificate.
    ///
    /// # Errors
    /// The error names the file and says what is wrong with it.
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
            certificate: RwLock::new(certificate),
            error: RwLock::default(),
            presented: Presented::default(),
            files,
        }))
    }

    /// Returns the credentials for connecting to other nodes.
    #[must_use]
    pub fn credentials(&self) -> Credentials {
        self.credentials.clone()
    }

    /// Returns when the current certificate expires.
    pub(crate) fn expires(&self) -> SystemTime {
        self.certificate.read().expect("no holder panics").expires
    }

    /// Returns the ID of the CA of the current certificate.
    pub(crate) fn issuer(&self) -> Option<u32> {
        self.certificate.read().expect("no holder panics").issuer
    }

    /// See [`Certificate::check_host`].
    pub(crate) fn check_host(&self, host: &str) -> Result<(), String> {
        self.certificate.read().expect("no holder panics").check_host(host)
    }

    /// Performs the TLS handshake. Returns the stream and the caller's principal, or why its certificate is invalid.
    pub(super) async fn accept(
        &self,
        stream: TcpStream,
        is_for_etcd: bool,
    ) -> io::Result<(TlsStream<TcpStream>, Result<Principal, String>)> {
        let Servers { own, etcd, etcd_clients, trusted } = self.servers.read().expect("no holder panics").clone();
        let stream = TlsAcceptor::from(if is_for_etcd { etcd } else { own }).accept(stream).await?;
        let principal = match stream.get_ref().1.peer_certificates() {
            Some(chain @ [leaf, ..]) if is_for_etcd => match Identity::of(leaf) {
                // Only certificates from the cluster's own CAs can grant a role.
                Ok(identity) if etcd_clients.is_from_cluster_ca(chain) => self.principal(identity, leaf),
                _ => Ok(Principal::EtcdClient {
                    name: common_name(leaf).into(),
                    is_trusted: etcd_clients.is_from_extra_ca(chain),
                }),
            },
            Some([leaf, ..]) => Identity::of(leaf).and_then(|identity| self.principal(identity, leaf)),
            _ => Ok(Principal::Unknown),
        };
        // Queue the client's certificate to be recorded in the Raft log.
        if let Ok(principal) = &principal
            && let Some(name) = principal.certified_name()
            && let Some(chain) = stream.get_ref().1.peer_certificates()
            && let Some(record) = self.record_of(principal, chain, &trusted)
        {
            self.presented.add(String::from_iter(name.chars().take(COMMON_NAME_CHARS_MAX)).into(), record);
        }
        Ok((stream, principal))
    }

    /// Returns the record to store for a client certificate that the handshake has verified.
    fn record_of(
        &self,
        principal: &Principal,
        chain: &[CertificateDer<'_>],
        trusted: &RootCertStore,
    ) -> Option<raftdeck_users::Certificate> {
        let kind = match principal {
            Principal::Client { grant, .. } => {
                let issuer = match &trusted.roots[..] {
                    // With a single CA (the usual case), we need not verify the signature again to find the issuer.
                    [only] => issuer::id(&self.cluster, only),
                    _ => issuer::find(&self.cluster, chain, trusted)?,
                };
                CertificateKind::client(grant.main_role(), issuer, !grant.is_limited())
            }
            Principal::EtcdClient { .. } => CertificateKind::Etcd,
            Principal::Anybody | Principal::Unknown | Principal::Node(_) => return None,
        };
        Some(raftdeck_users::Certificate { kind, expires_ms: expires_ms(chain)? })
    }

    /// Returns the IDs of the CAs whose certificates can grant a role.
    pub(crate) fn trusted_issuers(&self) -> Vec<u32> {
        let servers = self.servers.read().expect("no holder panics");
        servers.trusted.roots.iter().map(|ca| issuer::id(&self.cluster, ca)).collect()
    }

    fn principal(&self, identity: Identity, certificate: &CertificateDer<'_>) -> Result<Principal, String> {
        if identity.cluster != self.cluster {
            return Err(format!("its certificate is for {identity}, and this is cluster {}", self.cluster));
        }
        Ok(match identity.owner {
            Owner::Node(node) => Principal::Node(node),
            Owner::Client { name, role } => {
                let certified = Certified { role, has_all_keys: has_all_keys(certificate) };
                Principal::Client { name: name.into(), grant: certified.grant().into() }
            }
        })
    }

    /// Reloads the certificates whenever the files change, and warns before they expire. Runs until the node stops.
    pub async fn watch(self: Arc<Self>) {
        let mut clock = interval(CHECK_INTERVAL);
        let mut loaded_version = self.version(); // Also set if loading fails.
        let mut previous_version = loaded_version;
        let mut warned_at: Option<SystemTime> = None;
        loop {
            clock.tick().await;
            let tls = Arc::clone(&self);
            let Ok(now) = task::spawn_blocking(move || tls.version()).await else { return };
            // Wait until the files stop changing, since a half-finished update may have a mismatched key.
            let is_stable = previous_version == now;
            previous_version = now;
            // Keep retrying after an error, which can be fixed without modifying a file (e.g. by changing its owner).
            if is_stable && (now != loaded_version || self.error().is_some()) {
                let has_changed = loaded_version != now;
                loaded_version = now;
                let tls = Arc::clone(&self);
                match task::spawn_blocking(move || tls.reload()).await {
                    Ok(Ok(())) => info!("new certificates are in use"),
                    Ok(Err(_)) if !has_changed => {}
                    Ok(Err(why)) => {
                        error!("the certificates have changed and cannot be used; the old ones stay: {why}");
                    }
                    Err(_) => return,
                }
            }
            let remaining = self.expires().duration_since(SystemTime::now()).unwrap_or_default();
            let is_due = warned_at.is_none_or(|at| at.elapsed().is_ok_and(|past| past >= WARNING_INTERVAL));
            if remaining < EXPIRY_WARNING_PERIOD && is_due {
                warned_at = Some(SystemTime::now());
                let (hours, file) = (remaining.as_secs() / 3600, self.files.certificate.display());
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

    /// Reloads the certificates, and remembers any error for [`Tls::error`].
    pub(crate) fn reload(&self) -> Result<(), String> {
        let replaced = self.replace();
        *self.error.write().expect("no holder panics") = replaced.clone().err();
        replaced
    }

    fn replace(&self) -> Result<(), String> {
        let certificate = Certificate::load_node(&self.files, &self.cluster, self.node)?;
        let servers = Servers::new(&certificate, &self.files, self.etcd_authorities.as_deref(), self.etcd_allows_1_2)?;
        *self.servers.write().expect("no holder panics") = servers;
        self.credentials.replace(&certificate);
        *self.certificate.write().expect("no holder panics") = certificate;
        Ok(())
    }
}

pub(super) fn expires_ms(chain: &[CertificateDer<'_>]) -> Option<WallTime> {
    // Unlike webpki, this parser supports X.509 version 1 certificates, which the etcd port accepts.
    let (_, parsed) = parse_x509_certificate(chain.first()?).ok()?;
    Some(WallTime(u64::try_from(parsed.validity().not_after.timestamp()).ok()?.saturating_mul(1000)))
}

impl Servers {
    fn new(
        certificate: &Certificate,
        files: &Files,
        etcd_authorities: Option<&Path>,
        etcd_allows_1_2: bool,
    ) -> Result<Servers, String> {
        // Allow callers without a certificate. They may have a token, or just be checking the node's health.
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
    // Disable session resumption, so that every connection must present a currently valid certificate.
    config.session_storage = Arc::new(NoServerSessionStorage {});
    config.send_tls13_tickets = 0;
    Ok(Arc::new(config))
}
