//! Identifies the certificate authority (CA) of a client certificate, so that lists can show if it is still trusted.

use std::path::Path;

use rustls::{
    RootCertStore,
    pki_types::{CertificateDer, TrustAnchor},
};

use crate::certificate::verify;

/// Maximum number of certificates in one call of `Access.RecordCertificates`.
pub const RECORDED_AT_ONCE_MAX: usize = 100;

/// Returns the id of a CA within a cluster. The id only labels records, and is never used for access control.
///
/// The hash includes the cluster id, because a backup may be restored into another cluster with the same CA.
#[must_use]
pub fn id(cluster_id: &str, ca: &TrustAnchor<'_>) -> u32 {
    let mut hasher = crc32fast::Hasher::new();
    hasher.update(cluster_id.as_bytes());
    hasher.update(&ca.subject_public_key_info);
    hasher.finalize()
}

/// Returns the id of the trusted CA that makes a certificate valid now, if there is one.
#[must_use]
pub fn find(cluster_id: &str, chain: &[CertificateDer<'_>], trusted: &RootCertStore) -> Option<u32> {
    for ca in &trusted.roots {
        let alone = RootCertStore { roots: vec![ca.clone()] };
        if verify(chain, &alone, Path::new("")).is_ok() {
            return Some(id(cluster_id, ca));
        }
    }
    None
}
