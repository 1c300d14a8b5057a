//! The certificates of this node.
//!
//! The files are read again when they have changed. An unusable file is reported, and the certificates in use stay.
//! Open connections go on; each new one uses what was read last.

use std::{
    fs, io,
    os::unix::fs::MetadataExt as _,
    path::Path,
    sync::{Arc, RwLock},
    time::{Duration, SystemTime},
};

use raftdeck_raft::NodeId;
use raftdeck_shared::{
    certificate::{Certificate, Files, provider},
    client::{ALPN, Credentials},
    identity::{Identity, Owner},
};
use rustls::{
    ServerConfig,
    server::{NoServerSessionStorage, WebPkiClientVerifier},
    sign::SingleCertAndKey,
    version::TLS13,
};
use tokio::{net::TcpStream, task::spawn_blocking, time::interval};
use tokio_rustls::{TlsAcceptor, server::TlsStream};
use tracing::{error, info, warn};

use super::principal::Principal;

/// Interval at which the files are looked at.
const LOOKED_AT_EVERY: Duration = Duration::from_secs(1);

/// A node warns of its certificate's end this long before, once a day.
const EXPIRES_SOON: Duration = Duration::from_secs(14 * 24 * 60 * 60);
const WARNED_EVERY: Duration = Duration::from_secs(24 * 60 * 60);

/// The TLS configuration of a node: its certificate, and the authorities that it trusts.
#[derive(Debug)]
pub struct Tls {
    cluster: String,
    node: NodeId,
    files: Files,
    server: RwLock<Arc<ServerConfig>>,
    credentials: Credentials,
    expires: RwLock<SystemTime>,
}

/// Changes whenever a file does.
type Version = [Option<(u64, i64, i64)>; 3];

impl Tls {
    /// Reads the certificate of a node.
    ///
    /// # Errors
    /// Names the file, and what is wrong with it.
    pub fn load(folder: &Path, cluster: &str, node: NodeId, name: &str) -> Result<Arc<Tls>, String> {
        let files = Files::of_running_node(folder, name);
        let certificate = Certificate::load_node(&files, cluster, node)?;
        Ok(Arc::new(Tls {
            cluster: cluster.to_owned(),
            node,
            server: RwLock::new(server_config(&certificate)?),
            credentials: Credentials::new(&certificate),
            expires: RwLock::new(certificate.expires),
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

    pub(super) async fn accept(&self, stream: TcpStream) -> io::Result<TlsStream<TcpStream>> {
        let config = Arc::clone(&self.server.read().expect("no holder panics"));
        TlsAcceptor::from(config).accept(stream).await
    }

    /// The owner of the certificate that a caller has shown.
    pub(super) fn principal(&self, stream: &TlsStream<TcpStream>) -> Result<Principal, String> {
        let Some([shown, ..]) = stream.get_ref().1.peer_certificates() else { return Ok(Principal::Unknown) };
        let identity = Identity::of(shown)?;
        if identity.cluster != self.cluster {
            return Err(format!("its certificate is for {identity}, and this is cluster {}", self.cluster));
        }
        Ok(match identity.owner {
            Owner::Node(node) => Principal::Node(node),
            Owner::Client { name, role } => Principal::Client { name: name.into(), role, queues: Arc::default() },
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
            let Ok(now) = spawn_blocking(move || tls.version()).await else { return };
            // Files that still change may not belong together yet.
            if now != used && std::mem::replace(&mut seen, now) == now {
                used = now;
                let tls = Arc::clone(&self);
                match spawn_blocking(move || tls.read_again()).await {
                    Ok(Ok(())) => info!("new certificates are in use"),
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
        [certificate, key, authorities].map(|path| {
            let file = fs::metadata(path).ok()?;
            Some((file.ino(), file.mtime(), file.mtime_nsec()))
        })
    }

    fn read_again(&self) -> Result<(), String> {
        let certificate = Certificate::load_node(&self.files, &self.cluster, self.node)?;
        *self.server.write().expect("no holder panics") = server_config(&certificate)?;
        self.credentials.replace(&certificate);
        *self.expires.write().expect("no holder panics") = certificate.expires;
        Ok(())
    }
}

fn server_config(certificate: &Certificate) -> Result<Arc<ServerConfig>, String> {
    // A caller without a certificate may have a token, or ask for the health of the node.
    let clients = WebPkiClientVerifier::builder_with_provider(certificate.authorities(), provider());
    let clients = clients.allow_unauthenticated().build().map_err(|error| error.to_string())?;
    let config = ServerConfig::builder_with_provider(provider()).with_protocol_versions(&[&TLS13]);
    let config = config.map_err(|error| error.to_string())?.with_client_cert_verifier(clients);
    let mut config = config.with_cert_resolver(Arc::new(SingleCertAndKey::from(certificate.key())));
    config.alpn_protocols = vec![ALPN.to_vec(), b"http/1.1".to_vec()];
    // Without sessions to resume, each connection shows a certificate that is valid now.
    config.session_storage = Arc::new(NoServerSessionStorage {});
    config.send_tls13_tickets = 0;
    Ok(Arc::new(config))
}
