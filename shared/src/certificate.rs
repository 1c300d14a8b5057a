//! Certificates on disk, with their private keys and the authorities that their owners trust.
//!
//! All are in one folder, in PEM:
//!
//! ```text
//! ca.crt                  the authorities that are trusted: one, or two while one replaces the other
//! ca.key                  the key that signs certificates; needed only to make them
//! node.n1.crt  .key       of a node
//! client.alice.crt  .key  of a client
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
    pki_types::{CertificateDer, PrivateKeyDer, UnixTime, pem::PemObject},
    sign::CertifiedKey,
};
use webpki::{EndEntityCert, KeyUsage};

use crate::identity::Identity;

pub const AUTHORITIES: &str = "ca.crt";
pub const AUTHORITY_KEY: &str = "ca.key";

/// The files of a certificate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Files {
    pub certificate: PathBuf,
    pub key: PathBuf,
    pub authorities: PathBuf,
}

impl Files {
    /// The files beside a certificate.
    #[must_use]
    pub fn beside(certificate: &Path) -> Files {
        Files {
            certificate: certificate.to_owned(),
            key: certificate.with_extension("key"),
            authorities: certificate.with_file_name(AUTHORITIES),
        }
    }

    #[must_use]
    pub fn of_node(folder: &Path, name: &str) -> Files {
        Files::beside(&folder.join(format!("node.{name}.crt")))
    }

    #[must_use]
    pub fn of_client(folder: &Path, name: &str) -> Files {
        Files::beside(&folder.join(format!("client.{name}.crt")))
    }
}

/// A certificate that can be used now, and what belongs to it.
#[derive(Clone, Debug)]
pub struct Certificate {
    pub identity: Identity,
    pub expires: SystemTime,
    pub(crate) key: Arc<CertifiedKey>,
    pub(crate) authorities: Arc<RootCertStore>,
}

/// The cryptography of all connections. ring is said to be deprecated because it has no key exchange that a quantum computer
/// could not break. The alternative takes minutes to compile, and needs more tools than a C compiler.
#[must_use]
#[expect(deprecated)]
pub fn provider() -> Arc<CryptoProvider> {
    Arc::new(ring::default_provider())
}

impl Certificate {
    /// Reads and checks a certificate.
    ///
    /// # Errors
    /// Names the file, and what is wrong with it.
    pub fn load(files: &Files) -> Result<Certificate, String> {
        let at = |path: &Path, why: &dyn std::fmt::Display| format!("{}: {why}", path.display());
        let own = |why: &dyn std::fmt::Display| at(&files.certificate, why);
        let chain = read_certificates(&files.certificate)?;
        let identity = Identity::of(&chain[0]).map_err(|why| own(&why))?;
        let authorities = read_authorities(&files.authorities)?;
        let expires = expires(&chain[0]).map_err(|why| own(&why))?;
        if expires <= SystemTime::now() {
            return Err(own(&"the certificate has expired; `raftdeck cert` makes a new one"));
        }
        let provider = provider();
        EndEntityCert::try_from(&chain[0])
            .and_then(|certificate| {
                let algorithms = provider.signature_verification_algorithms.all;
                let (anchors, between) = (&authorities.roots, &chain[1..]);
                let usage = KeyUsage::client_auth();
                certificate.verify_for_usage(algorithms, anchors, between, UnixTime::now(), usage, None, None).map(drop)
            })
            .map_err(|why| own(&format!("not valid by {}: {why}", files.authorities.display())))?;
        check_private(&files.key)?;
        let key = read_key(&files.key)?;
        let key = CertifiedKey::from_der(chain, key, &provider).map_err(|why| at(&files.key, &why))?;
        Ok(Certificate { identity, expires, key: Arc::new(key), authorities })
    }

    /// The certificate and its key, for one end of a connection.
    #[must_use]
    pub fn key(&self) -> Arc<CertifiedKey> {
        Arc::clone(&self.key)
    }

    #[must_use]
    pub fn authorities(&self) -> Arc<RootCertStore> {
        Arc::clone(&self.authorities)
    }
}

/// Reads the certificates of a file, at least one.
///
/// # Errors
/// Names the file, and what is wrong with it.
pub fn read_certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, String> {
    let failed = |why: &dyn std::fmt::Display| format!("{}: {why}", path.display());
    let text = fs::read(path).map_err(|why| failed(&why))?;
    let certificates: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(&text).collect();
    let certificates = certificates.map_err(|why| failed(&why))?;
    if certificates.is_empty() { Err(failed(&"there is no certificate in PEM")) } else { Ok(certificates) }
}

/// Reads the authorities that are trusted.
///
/// # Errors
/// Names the file, and what is wrong with it.
pub fn read_authorities(path: &Path) -> Result<Arc<RootCertStore>, String> {
    let mut authorities = RootCertStore::empty();
    for authority in read_certificates(path)? {
        authorities.add(authority).map_err(|why| format!("{}: {why}", path.display()))?;
    }
    Ok(Arc::new(authorities))
}

/// Reads a private key.
///
/// # Errors
/// Names the file, and what is wrong with it.
pub fn read_key(path: &Path) -> Result<PrivateKeyDer<'static>, String> {
    PrivateKeyDer::from_pem_file(path).map_err(|why| format!("{}: {why}", path.display()))
}

/// The time when a certificate expires.
///
/// # Errors
/// It cannot be read.
pub fn expires(certificate: &CertificateDer<'_>) -> Result<SystemTime, String> {
    let certificate = EndEntityCert::try_from(certificate).map_err(|why| why.to_string())?;
    // webpki reveals the expiry time only in the error `CertExpired`, so verify at a time far in the future.
    let never = UnixTime::since_unix_epoch(Duration::from_secs(u64::MAX));
    let late = certificate.verify_for_usage(&[], &[], &[], never, KeyUsage::client_auth(), None, None);
    match late.map(drop) {
        Err(webpki::Error::CertExpired { not_after, .. }) => Ok(UNIX_EPOCH + Duration::from_secs(not_after.as_secs())),
        Ok(()) | Err(_) => Err("its end cannot be read".into()),
    }
}

/// Refuses a private key that others can read. Root may let a group read its key, as container platforms do.
fn check_private(path: &Path) -> Result<(), String> {
    let file = fs::metadata(path).map_err(|why| format!("{}: {why}", path.display()))?;
    let (others, path) = (if file.uid() == 0 { 0o037 } else { 0o077 }, path.display());
    match file.mode() & others {
        0 => Ok(()),
        _ => {
            Err(format!("{path}: others can read this private key (mode {:o}): chmod 600 {path}", file.mode() & 0o777))
        }
    }
}
