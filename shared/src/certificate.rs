//! Loads certificates, their private keys and the trusted authorities from disk.
//!
//! All files are in PEM format and live in one directory:
//!
//! ```text
//! ca.crt                  the trusted authorities: one, or two during a rotation
//! ca.key                  the signing key, needed only to issue certificates
//! node.n1.crt  .key       a node's certificate and key
//! client.alice.crt  .key  a client's certificate and key
//! tls.crt  .key           a fallback for the local node, if there are no files with its name
//! ```

use std::{
    fs,
    os::unix::fs::MetadataExt as _,
    path::{Path, PathBuf},
    sync::Arc,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use rustls::{
    RootCertStore,
    crypto::{CryptoProvider, ring},
    pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime, pem::PemObject},
    sign::CertifiedKey,
};
use webpki::{EndEntityCert, KeyUsage};

use crate::{
    identity::{Identity, Owner},
    ids::NodeId,
    text_file,
};

#[doc(hidden)]
pub const AUTHORITIES: &str = "ca.crt";
#[doc(hidden)]
pub const AUTHORITY_KEY: &str = "ca.key";

/// The supported kinds of key, for error messages.
#[doc(hidden)]
pub const KEY_KINDS: &str = "RSA with 2048 to 4096 bits, ECDSA P-256 or P-384, or Ed25519";

/// The paths of a certificate, its key and the trusted authorities.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Files {
    pub certificate: PathBuf,
    pub key: PathBuf,
    pub authorities: PathBuf,
}

impl Files {
    /// Derives the other paths from a certificate's path, assuming that they are in the same directory.
    #[must_use]
    pub fn beside(certificate: &Path) -> Files {
        Files {
            certificate: certificate.to_owned(),
            key: certificate.with_extension("key"),
            authorities: certificate.with_file_name(AUTHORITIES),
        }
    }

    #[doc(hidden)]
    #[must_use]
    pub fn of_node(directory: &Path, name: &str) -> Files {
        Files::beside(&directory.join(format!("node.{name}.crt")))
    }

    /// Like [`Files::of_node`], but falls back to the file names that Kubernetes and cert-manager use.
    #[doc(hidden)]
    #[must_use]
    pub fn of_running_node(directory: &Path, name: &str) -> Files {
        let named = Files::of_node(directory, name);
        let fallback = Files::beside(&directory.join("tls.crt"));
        if !named.certificate.exists() && fallback.certificate.exists() { fallback } else { named }
    }

    #[must_use]
    pub fn of_client(directory: &Path, name: &str) -> Files {
        Files::beside(&directory.join(format!("client.{name}.crt")))
    }
}

/// A currently valid certificate, with its private key and the trusted authorities.
#[doc(hidden)]
#[derive(Clone, Debug)]
pub struct Certificate {
    pub identity: Identity,
    pub expires: SystemTime,
    /// The [id](crate::issuer::id) of the authority that has signed it.
    pub issuer: Option<u32>,
    pub(crate) key: Arc<CertifiedKey>,
    pub(crate) authorities: Arc<RootCertStore>,
}

/// Returns the crypto provider for all connections. The ring provider is marked as deprecated because it has no
/// post-quantum key exchange, but the alternative takes minutes to compile and needs more than a C compiler.
#[doc(hidden)]
#[must_use]
#[expect(deprecated)]
pub fn provider() -> Arc<CryptoProvider> {
    Arc::new(ring::default_provider())
}

impl Certificate {
    /// Reads and checks a certificate.
    ///
    /// # Errors
    /// A file is missing or invalid. The error names the file and the problem.
    pub fn load(files: &Files) -> Result<Certificate, String> {
        let in_file = |path: &Path, why: &dyn std::fmt::Display| format!("{}: {why}", path.display());
        let in_certificate = |why: &dyn std::fmt::Display| in_file(&files.certificate, why);
        let chain = read_certificates(&files.certificate)?;
        let identity = Identity::of(&chain[0]).map_err(|why| in_certificate(&why))?;
        let authorities = read_authorities(&files.authorities)?;
        if expires(&chain[0]).map_err(|why| in_certificate(&why))? <= SystemTime::now() {
            return Err(in_certificate(&"the certificate has expired; `raftdeck cert` makes a new one"));
        }
        verify(&chain, &authorities, &files.authorities).map_err(|why| in_certificate(&why))?;
        let expires =
            chain_expires(&chain, &read_certificates(&files.authorities)?).map_err(|why| in_certificate(&why))?;
        let issuer = crate::issuer::find(&identity.cluster, &chain, &authorities);
        check_private(&files.key)?;
        let key = CertifiedKey::from_der(chain, read_key(&files.key)?, &provider()).map_err(|why| match why {
            rustls::Error::InconsistentKeys(_) => {
                in_file(&files.key, &format!("it is not the key of {}", files.certificate.display()))
            }
            _ => in_file(&files.key, &format!("expected a key of {KEY_KINDS}")),
        })?;
        Ok(Certificate { identity, expires, issuer, key: Arc::new(key), authorities })
    }

    /// Reads a certificate and checks that it belongs to this node of this cluster.
    ///
    /// # Errors
    /// A file is missing or invalid. The error names the file and the problem.
    pub fn load_node(files: &Files, cluster: &str, node: NodeId) -> Result<Certificate, String> {
        let certificate = Certificate::load(files)?;
        let wanted = Identity { cluster: cluster.to_owned(), owner: Owner::Node(node) };
        if certificate.identity == wanted {
            return Ok(certificate);
        }
        Err(format!("{}: the certificate is for {}, not {wanted}", files.certificate.display(), certificate.identity))
    }

    /// Checks that a node's certificate covers the host that clients use to reach it.
    ///
    /// # Errors
    /// The certificate lacks the name. Our Rust client still accepts it, because it checks the node's identity instead.
    pub fn check_host(&self, host: &str) -> Result<(), String> {
        let leaf = self.key.cert.first().and_then(|leaf| EndEntityCert::try_from(leaf).ok());
        match (leaf, ServerName::try_from(host)) {
            (Some(leaf), Ok(name)) if leaf.verify_is_valid_for_subject_name(&name).is_ok() => Ok(()),
            _ => {
                Err(format!("it lacks the name {host}, so clients such as grpcurl, etcdctl and Python refuse the node"))
            }
        }
    }

    /// Returns the certificate and its key, in the form that rustls needs.
    #[must_use]
    pub fn key(&self) -> Arc<CertifiedKey> {
        Arc::clone(&self.key)
    }

    #[must_use]
    pub fn authorities(&self) -> Arc<RootCertStore> {
        Arc::clone(&self.authorities)
    }
}

/// Checks that one of `authorities` signed a certificate, and that it has the key usages that its owner needs. `file`
/// is only used in error messages.
///
/// # Errors
/// The certificate is not valid. The error says why.
#[doc(hidden)]
pub fn verify(chain: &[CertificateDer<'_>], authorities: &RootCertStore, file: &Path) -> Result<(), String> {
    let (leaf, intermediates) = chain.split_first().ok_or("there is no certificate")?;
    let is_node = matches!(Identity::of(leaf)?.owner, Owner::Node(_));
    let leaf = EndEntityCert::try_from(leaf).map_err(|why| why.to_string())?;
    let file = file.display();
    // Every certificate needs the first usage. A node also accepts connections, so it needs the second too.
    let usages = [(KeyUsage::client_auth(), "clientAuth"), (KeyUsage::server_auth(), "serverAuth")];
    let algorithms = provider().signature_verification_algorithms.all;
    usages.into_iter().take(1 + usize::from(is_node)).try_for_each(|(usage, name)| {
        use webpki::Error::*;
        let verified = leaf.verify_for_usage(algorithms, &authorities.roots, intermediates, UnixTime::now(), usage, None, None);
        verified.map(drop).map_err(|why| match why {
            RequiredEkuNotFoundContext(_) if is_node => format!("it lacks the extended key usage {name}; a node needs serverAuth and clientAuth"),
            RequiredEkuNotFoundContext(_) => format!("it lacks the extended key usage {name}"),
            UnknownIssuer | InvalidSignatureForPublicKey => {
                format!("no authority in {file} has signed it; an intermediate authority must follow it in the same file")
            }
            UnsupportedSignatureAlgorithmContext(_) | UnsupportedSignatureAlgorithmForPublicKeyContext(_) => {
                format!("its signature is of a kind that is not supported; expected an authority with {KEY_KINDS}, and SHA-256 or SHA-384")
            }
            CertNotValidYet { .. } => "it is not valid yet; compare the clocks of this machine and of the authority".into(),
            CertExpired { .. } => "it or its intermediate authority has expired".into(),
            CaUsedAsEndEntity => "it is an authority itself (CA:TRUE)".into(),
            other => format!("not valid by {file}: {other}"),
        })
    })
}

/// Reads the certificates in a file. There must be at least one.
///
/// # Errors
/// The file is missing or invalid. The error names the file and the problem.
#[doc(hidden)]
pub fn read_certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, String> {
    let failed = |why: &dyn std::fmt::Display| format!("{}: {why}", path.display());
    let text = text_file::read_lossy(path).map_err(|why| failed(&why))?;
    let certificates: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(text.as_bytes()).collect();
    let certificates = certificates.map_err(|why| failed(&why))?;
    if certificates.is_empty() { Err(failed(&"there is no certificate in PEM")) } else { Ok(certificates) }
}

/// Reads the trusted authorities.
///
/// # Errors
/// The file is missing or invalid. The error names the file and the problem.
#[doc(hidden)]
pub fn read_authorities(path: &Path) -> Result<Arc<RootCertStore>, String> {
    let mut authorities = RootCertStore::empty();
    for ca in read_certificates(path)? {
        authorities.add(ca).map_err(|why| format!("{}: {why}", path.display()))?;
    }
    Ok(Arc::new(authorities))
}

/// Reads a private key.
///
/// # Errors
/// The file is missing or invalid. The error names the file and the problem.
#[doc(hidden)]
pub fn read_key(path: &Path) -> Result<PrivateKeyDer<'static>, String> {
    let text = text_file::read_lossy(path).map_err(|why| format!("{}: {why}", path.display()))?;
    let key = PrivateKeyDer::from_pem_slice(text.as_bytes());
    key.map_err(|_| format!("{}: expected a private key in PEM, without a password", path.display()))
}

/// Returns when a certificate expires.
///
/// # Errors
/// The certificate cannot be parsed.
#[doc(hidden)]
pub fn expires(certificate: &CertificateDer<'_>) -> Result<SystemTime, String> {
    let certificate = EndEntityCert::try_from(certificate).map_err(|why| why.to_string())?;
    // webpki reveals the expiry time only in the error `CertExpired`, so verify at a time far in the future.
    let far_future = UnixTime::since_unix_epoch(Duration::from_secs(u64::MAX));
    let verified = certificate.verify_for_usage(&[], &[], &[], far_future, KeyUsage::client_auth(), None, None);
    match verified.map(drop) {
        Err(webpki::Error::CertExpired { not_after, .. }) => Ok(UNIX_EPOCH + Duration::from_secs(not_after.as_secs())),
        Ok(()) | Err(_) => Err("its end cannot be read".into()),
    }
}

/// Returns the earliest expiry of a certificate, its intermediate authorities and its root among `roots`.
///
/// Intermediates that have already expired are ignored, since the certificate's validity cannot depend on them. An
/// expired root counts: our own TLS accepts it, but that of curl, etcdctl and Python does not.
///
/// # Errors
/// The certificate cannot be parsed.
#[doc(hidden)]
pub fn chain_expires(chain: &[CertificateDer<'_>], roots: &[CertificateDer<'_>]) -> Result<SystemTime, String> {
    let (leaf, intermediates) = chain.split_first().ok_or("there is no certificate")?;
    let has_signed = |root: &&CertificateDer<'_>| {
        let mut alone = RootCertStore::empty();
        alone.add((*root).clone()).is_ok() && verify(chain, &alone, Path::new("")).is_ok()
    };
    // A root may have been renewed with the same key. Then either copy will do.
    let root_end = roots.iter().filter(has_signed).filter_map(|root| expires(root).ok()).max();
    let ends = intermediates.iter().filter_map(|ca| expires(ca).ok()).filter(|end| *end > SystemTime::now());
    Ok(ends.chain(root_end).fold(expires(leaf)?, SystemTime::min))
}

/// Refuses a private key that others can read. A key owned by root may be group-readable, as on container platforms.
fn check_private(path: &Path) -> Result<(), String> {
    let file = fs::metadata(path).map_err(|why| format!("{}: {why}", path.display()))?;
    // The permission bits that must be clear. The mask for root leaves out the group's read bit.
    let forbidden_bits = if file.uid() == 0 { 0o037 } else { 0o077 };
    let path = path.display();
    match file.mode() & forbidden_bits {
        0 => Ok(()),
        _ => {
            Err(format!("{path}: others can read this private key (mode {:o}): chmod 600 {path}", file.mode() & 0o777))
        }
    }
}
