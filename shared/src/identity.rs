//! The identity in a certificate: a node or a client.
//!
//! A certificate names its owner in a SPIFFE URI: `spiffe://CLUSTER/node/1` for a node, or
//! `spiffe://CLUSTER/client/alice/role/operator` for a client. It therefore cannot be used in another cluster or under
//! another name.

use std::{fmt, str::FromStr};

use rustls::pki_types::CertificateDer;
use webpki::EndEntityCert;

use crate::{cluster::check_name, ids::NodeId};

pub use raftdeck_types::Role;

const FORMS: &str = "spiffe://CLUSTER_ID/node/NUMBER or spiffe://CLUSTER_ID/client/NAME/role/ROLE";

/// The error for an empty token in the environment. Falling back to a certificate could give the caller more rights.
#[doc(hidden)]
pub const EMPTY_TOKEN: &str = "RAFTDECK_TOKEN is empty; expected a token, or unset it";

/// The organizational unit (OU) that limits a client's certificate to Celery's keys. It is not part of the URI, and
/// must stay where the certificates in use have it.
#[doc(hidden)]
pub const CELERY_KEYS_UNIT: &str = "celery-keys-only";

/// Returns false if the subject of a client's certificate contains [`CELERY_KEYS_UNIT`], or cannot be read.
#[doc(hidden)]
#[must_use]
pub fn has_all_keys(certificate: &CertificateDer<'_>) -> bool {
    let Ok(certificate) = EndEntityCert::try_from(certificate) else { return false };
    !certificate.subject().windows(CELERY_KEYS_UNIT.len()).any(|part| part == CELERY_KEYS_UNIT.as_bytes())
}

/// The owner of a certificate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Identity {
    /// The id of the cluster.
    pub cluster: String,
    pub owner: Owner,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Owner {
    Node(NodeId),
    Client { name: String, role: Role },
}

impl Identity {
    /// Extracts the identity from a certificate.
    ///
    /// # Errors
    /// The certificate does not contain exactly one valid identity.
    pub fn of(certificate: &CertificateDer<'_>) -> Result<Identity, String> {
        let certificate = EndEntityCert::try_from(certificate).map_err(|error| match error {
            webpki::Error::UnsupportedCertVersion => {
                format!("the certificate has no extensions; expected the URI name {FORMS}")
            }
            webpki::Error::UnsupportedCriticalExtension => "the certificate has an unknown critical extension".into(),
            error => format!("not a certificate: {error}"),
        })?;
        let names: Vec<&str> = certificate.valid_uri_names().collect();
        match names[..] {
            [name] => name.parse(),
            _ => Err(format!("the certificate has {} URI names, expected one: {FORMS}", names.len())),
        }
    }
}

impl fmt::Display for Identity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "spiffe://{}/", self.cluster)?;
        match &self.owner {
            Owner::Node(node) => write!(f, "node/{}", node.0),
            Owner::Client { name, role } => write!(f, "client/{name}/role/{role}"),
        }
    }
}

impl FromStr for Identity {
    type Err = String;

    fn from_str(uri: &str) -> Result<Identity, String> {
        let refuse =
            || format!("the certificate is for {uri:?}, which is neither a node nor a client; expected {FORMS}");
        let parts: Vec<&str> = uri.strip_prefix("spiffe://").ok_or_else(refuse)?.split('/').collect();
        let (cluster, owner) = match parts[..] {
            [cluster, "node", node] => (cluster, Owner::Node(NodeId(node.parse().map_err(|_| refuse())?))),
            [cluster, "client", name, "role", role] => {
                check_name("client", name)?;
                (cluster, Owner::Client { name: name.to_owned(), role: role.parse().map_err(|_| refuse())? })
            }
            _ => return Err(refuse()),
        };
        check_name("cluster_id", cluster)?;
        Ok(Identity { cluster: cluster.to_owned(), owner })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_identity_is_written_as_a_uri_and_read_again() {
        for uri in ["spiffe://c-1/node/3", "spiffe://c-1/client/alice/role/operator"] {
            assert_eq!(uri.parse::<Identity>().unwrap().to_string(), uri);
        }
        for uri in [
            "spiffe://c/node/x",
            "spiffe://c/node/1/2",
            "spiffe://c/client/a/role/root",
            "spiffe:///node/1",
            "spiffe://c/client//role/admin",
            "https://c/node/1",
        ] {
            assert!(uri.parse::<Identity>().is_err(), "{uri}");
        }
    }
}
