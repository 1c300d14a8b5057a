//! Lists the certificates in a directory, as JSON and as rows.

use std::{
    fs,
    path::{Path, PathBuf},
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use raftdeck_shared::{
    certificate::{AUTHORITIES, chain_expires, expires, read_authorities, read_certificates},
    identity::{Identity, Owner},
    issuer,
    wire::ClientCertificate,
};
use raftdeck_text::{
    tone::Tone,
    values::{day, ms},
};
use serde::Serialize;

use crate::list::row::Row;

/// A certificate with fewer days left is due for renewal.
pub const RENEWAL_DAYS: u32 = 30;

/// The subdirectory that keeps overwritten client certificates, since copies of them remain valid.
pub const REPLACED: &str = "replaced";

const SECONDS_PER_DAY: u64 = 86_400;

#[derive(Clone, Debug, Serialize)]
pub struct ListedCertificate {
    pub file: String,
    owner: String,
    expires: Option<String>,
    days: Option<u32>,
}

impl ListedCertificate {
    pub fn describe(&self) -> String {
        format!("{} ({}) until {}", self.file, self.owner, self.expires.as_deref().unwrap_or("an unknown day"))
    }

    pub fn row(&self) -> Row {
        let expires = self.expires.as_deref().unwrap_or_default();
        let tone = if self.days < Some(RENEWAL_DAYS) { Tone::Bad } else { Tone::Good };
        Row::new(&format!("{} {expires}", self.file))
            .name("file", &self.file)
            .field("owner", &*self.owner)
            .field("expires", expires)
            .toned("days", self.days, tone)
    }
}

/// Lists the certificates in a directory, followed by the replaced client certificates that are still valid.
pub fn list_certificates(directory: &Path) -> Result<Vec<ListedCertificate>, String> {
    let mut all = Vec::new();
    let roots = read_certificates(&directory.join(AUTHORITIES)).unwrap_or_default();
    let mut replaced = certificate_paths(&directory.join(REPLACED)).unwrap_or_default();
    replaced.retain(|path| valid_client(directory, path).is_some());
    for path in certificate_paths(directory)?.into_iter().chain(replaced) {
        let is_ca = path.ends_with(AUTHORITIES);
        let file = path.strip_prefix(directory).unwrap_or(&path).to_string_lossy();
        let Ok(chain) = read_certificates(&path) else {
            all.push(ListedCertificate {
                file: file.to_string(),
                owner: "no certificate in PEM".into(),
                expires: None,
                days: None,
            });
            continue;
        };
        // The CA file may hold several independent authorities, so we list each of them. Any other file holds a single
        // chain, whose first certificate identifies the owner.
        for certificate in chain.iter().take(if is_ca { usize::MAX } else { 1 }) {
            let (owner, expires) = match is_ca {
                true => ("authority".to_owned(), expires(certificate)),
                false => (
                    Identity::of(certificate).map_or_else(|why| why, |owner| owner.to_string()),
                    chain_expires(&chain, &roots),
                ),
            };
            let expires = expires.map_err(|why| format!("{}: {why}", path.display()))?;
            let days = days(expires.duration_since(SystemTime::now()).unwrap_or_default());
            let date = day(ms(expires.duration_since(UNIX_EPOCH).unwrap_or_default()));
            all.push(ListedCertificate { file: file.to_string(), owner, expires: Some(date), days: Some(days) });
        }
    }
    Ok(all)
}

/// Returns a cluster's valid client certificates in a directory, including replaced ones. Skips unreadable files.
pub fn issued_clients(directory: &Path, cluster_id: &str) -> Vec<ClientCertificate> {
    let mut all = certificate_paths(directory).unwrap_or_default();
    all.extend(certificate_paths(&directory.join(REPLACED)).unwrap_or_default());
    let clients = all.iter().filter_map(|path| valid_client(directory, path));
    clients.filter(|client| client.cluster_id == cluster_id).map(|client| client.record).collect()
}

pub(crate) struct ValidClient {
    cluster_id: String,
    pub(crate) record: ClientCertificate,
}

/// Reads a client certificate. Returns `None` unless it is currently valid under one of the directory's CAs.
pub(crate) fn valid_client(directory: &Path, path: &Path) -> Option<ValidClient> {
    let chain = read_certificates(path).ok()?;
    let identity = Identity::of(&chain[0]).ok()?;
    let Owner::Client { name, role } = identity.owner else { return None };
    let trusted = read_authorities(&directory.join(AUTHORITIES)).ok()?;
    let issuer = issuer::find(&identity.cluster, &chain, &trusted)?;
    let expires_ms = ms(expires(&chain[0]).ok()?.duration_since(UNIX_EPOCH).ok()?);
    // Only the cluster knows whether an application has kept all keys.
    let celery_keys_only = raftdeck_users::Grant::of(role).opens_keys_to_application();
    let record = ClientCertificate { name, role: role.to_string(), expires_ms, issuer, celery_keys_only };
    Some(ValidClient { cluster_id: identity.cluster, record })
}

/// Returns the paths of the `.crt` files in a directory, sorted by name.
pub fn certificate_paths(directory: &Path) -> Result<Vec<PathBuf>, String> {
    let entries = fs::read_dir(directory).map_err(|e| format!("{}: {e}", directory.display()))?;
    let is_certificate = |path: &PathBuf| path.extension().is_some_and(|extension| extension == "crt");
    let mut paths: Vec<PathBuf> = entries.filter_map(|entry| Some(entry.ok()?.path())).filter(is_certificate).collect();
    paths.sort();
    Ok(paths)
}

/// Converts a duration to whole days, rounding down.
pub fn days(time: Duration) -> u32 {
    u32::try_from(time.as_secs() / SECONDS_PER_DAY).unwrap_or(u32::MAX)
}
