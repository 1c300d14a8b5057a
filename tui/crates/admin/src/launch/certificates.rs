//! Creates a certificate authority (CA) and issues certificates. `raftdeck_shared::certificate` defines the file names.
//!
//! Invariant: private keys are created readable only by their owner, and files are replaced atomically.

use std::{
    collections::BTreeSet,
    fs::{self, Permissions},
    io::Write as _,
    net::IpAddr,
    os::unix::fs::{DirBuilderExt as _, PermissionsExt as _},
    path::{Path, PathBuf},
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use base64::{Engine as _, prelude::BASE64_STANDARD};
use raftdeck_shared::{
    certificate::{
        AUTHORITIES, AUTHORITY_KEY, Certificate, Files, KEY_KINDS, expires, read_authorities, read_certificates,
        read_key, verify,
    },
    cluster::{ClusterFile, NodeEntry},
    identity::{CELERY_KEYS_UNIT, Identity, Owner, Role, has_all_keys},
};
use raftdeck_text::{ms, now_ms};
use raftdeck_users::{Certified, Grant};
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    KeyUsagePurpose, SanType,
};
use time::OffsetDateTime;
use x509_parser::{extensions::GeneralName, parse_x509_certificate};

use crate::certificates::rows::{REPLACED, valid_client};

pub const DAY: Duration = Duration::from_secs(24 * 60 * 60);

pub const CA_LIFETIME: Duration = DAY.saturating_mul(3650);
pub const CERTIFICATE_LIFETIME: Duration = DAY.saturating_mul(365);

/// `up` replaces a certificate that expires within this time.
const RENEWAL_WINDOW: Duration = DAY.saturating_mul(30);

/// The name of the client certificate that commands use for a local cluster.
pub const OWN_CLIENT: &str = "admin";

/// We backdate certificates by this much, in case the clocks of other machines are behind.
const CLOCK_SKEW_MAX: Duration = Duration::from_secs(60 * 60);

/// The hosts added to every node certificate, for local clients that verify host names.
const LOCAL_HOSTS: [&str; 3] = ["localhost", "127.0.0.1", "::1"];

/// Signs certificates and stores them in its directory.
pub struct CertificateAuthority {
    directory: PathBuf,
    issuer: Issuer<'static, KeyPair>,
    /// The CA's own certificate, in PEM.
    certificate_pem: String,
    /// If set, we append the CA's certificate to every certificate that it signs.
    is_intermediate: bool,
    /// When the CA expires. The certificates that it signs expire no later.
    expires: SystemTime,
}

impl CertificateAuthority {
    /// Creates a new CA. Existing CAs remain trusted until [`CertificateAuthority::trust_only`] is called. The previous
    /// CA's key is kept under another name.
    pub fn create(directory: &Path, lifetime: Duration) -> Result<CertificateAuthority, String> {
        create_directory(directory)?;
        let path = directory.join(AUTHORITIES);
        let key_path = directory.join(AUTHORITY_KEY);
        CertificateAuthority::check_creatable(directory)?;
        let key = KeyPair::generate().map_err(|error| error.to_string())?;
        let mut certificate = params("Raftdeck CA", lifetime)?;
        certificate.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        certificate.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        let signed = certificate.self_signed(&key).map_err(|error| error.to_string())?;
        if key_path.exists() {
            let old = read_pem(&key_path)?;
            let mut names = (1..).map(|number| directory.join(format!("ca.old-{number}.key")));
            write_private(&names.find(|name| !name.exists()).expect("the numbers do not end"), &old)?;
        }
        // The new CA goes first in the file, followed by the CAs that were already trusted.
        let others = if path.exists() { read_pem(&path)? } else { String::new() };
        write_private(&key_path, &pem("PRIVATE KEY", key.serialized_der()))?;
        write_public(&path, &(pem("CERTIFICATE", signed.der()) + &others))?;
        CertificateAuthority::open(directory)
    }

    /// Fails if the directory has the key of a CA, but not its certificate.
    pub fn check_creatable(directory: &Path) -> Result<(), String> {
        let certificate = directory.join(AUTHORITIES);
        let key = directory.join(AUTHORITY_KEY);
        if key.exists() && !certificate.exists() {
            return Err(format!("{} exists; put its certificate into {}", key.display(), certificate.display()));
        }
        Ok(())
    }

    pub fn open(directory: &Path) -> Result<CertificateAuthority, String> {
        let path = directory.join(AUTHORITY_KEY);
        if !path.exists() {
            return Err(format!("{} does not exist: it is needed to sign certificates", path.display()));
        }
        let convert = "`openssl pkcs8 -topk8 -nocrypt` converts other forms";
        let key = KeyPair::try_from(&read_key(&path)?);
        let key =
            key.map_err(|_| path_error(&path, &format!("expected a key of {KEY_KINDS} in PKCS #8; {convert}")))?;
        let authorities = directory.join(AUTHORITIES);
        // The file may list several CAs. Find the one that belongs to the key.
        for certificate in read_certificates(&authorities)? {
            let (_, read) = parse_x509_certificate(&certificate).map_err(|e| path_error(&authorities, &e))?;
            if *read.public_key().subject_public_key.data == *key.public_key_raw() {
                let certificate_pem = pem("CERTIFICATE", &certificate);
                let is_intermediate = read.subject() != read.issuer();
                let expires = expires(&certificate).map_err(|e| path_error(&authorities, &e))?;
                let issuer = Issuer::from_ca_cert_der(&certificate, key).map_err(|e| path_error(&authorities, &e))?;
                return Ok(CertificateAuthority {
                    directory: directory.to_owned(),
                    issuer,
                    certificate_pem,
                    is_intermediate,
                    expires,
                });
            }
        }
        Err(path_error(&path, &format!("it is the key of no certificate in {}", authorities.display())))
    }

    /// Returns the signing CA in PEM, or the first CA if there is no key.
    pub(crate) fn newest_certificate(directory: &Path) -> Result<String, String> {
        if directory.join(AUTHORITY_KEY).exists() {
            return Ok(CertificateAuthority::open(directory)?.certificate_pem);
        }
        Ok(pem("CERTIFICATE", &read_certificates(&directory.join(AUTHORITIES))?[0]))
    }

    /// Like [`CertificateAuthority::newest_certificate`], but fails if a node still depends on another CA.
    pub fn newest(directory: &Path, nodes: &[NodeEntry]) -> Result<String, String> {
        let path = directory.join(AUTHORITIES);
        let kept = CertificateAuthority::newest_certificate(directory)?;
        // Check that every node certificate that is valid now would still be valid if we trusted only this CA.
        let temp_file = tempfile::NamedTempFile::new_in(directory).map_err(|e| path_error(directory, &e))?;
        fs::write(&temp_file, &kept).map_err(|e| path_error(directory, &e))?;
        let before = read_authorities(&path)?;
        let after = read_authorities(temp_file.path())?;
        for file in nodes.iter().map(|node| Files::of_node(directory, &node.name).certificate) {
            let Ok(chain) = read_certificates(&file) else { continue };
            if verify(&chain, &before, &path).is_ok() && verify(&chain, &after, &path).is_err() {
                return Err(path_error(&file, &"it was signed by an old authority; run `raftdeck cert renew` first"));
            }
        }
        Ok(kept)
    }

    /// Replaces the trusted CAs by the result of [`CertificateAuthority::newest`].
    pub fn trust_only(directory: &Path, newest: &str) -> Result<(), String> {
        write_public(&directory.join(AUTHORITIES), newest)
    }

    /// Issues a node's certificate, with the names that all nodes share. If no extra `hosts` are given, also keeps the
    /// others of the previous certificate.
    pub fn sign_node(
        &self,
        cluster: &ClusterFile,
        node: &NodeEntry,
        hosts: &[String],
        lifetime: Duration,
    ) -> Result<(), String> {
        let files = Files::of_node(&self.directory, &node.name);
        let mut all = hosts_of_node(node);
        all.extend(self.shared_hosts(cluster));
        all.extend(hosts.iter().cloned());
        if hosts.is_empty() {
            all.extend(hosts_in(&files.certificate));
        }
        all.extend(LOCAL_HOSTS.map(str::to_owned));
        let identity = Identity { cluster: cluster.cluster_id.clone(), owner: Owner::Node(node.id) };
        self.sign(&files, params(&node.name, lifetime.min(self.time_left()?))?, &identity, &Vec::from_iter(all))
    }

    /// Returns the extra host names that all existing node certificates share, such as that of a load balancer.
    fn shared_hosts(&self, cluster: &ClusterFile) -> BTreeSet<String> {
        let mut additional = Vec::new();
        for node in &cluster.nodes {
            let certificate = Files::of_node(&self.directory, &node.name).certificate;
            if certificate.exists() {
                additional.push(&hosts_in(&certificate) - &hosts_of_node(node));
            }
        }
        // With the certificate of only one of several nodes, we can't tell shared names from those of its machine.
        if additional.len() < cluster.nodes.len().min(2) {
            return BTreeSet::new();
        }
        additional.into_iter().reduce(|shared, hosts| &shared & &hosts).unwrap_or_default()
    }

    /// Issues a client's certificate, as the successor of the one with that name in this directory, if there is one.
    pub fn sign_client(&self, cluster: &str, name: &str, role: Role, lifetime: Duration) -> Result<(), String> {
        self.sign_successor(&self.directory, cluster, name, role, lifetime)
    }

    /// Issues a client's certificate. A submitter or worker gets only Celery's keys, unless its certificate in
    /// `old_directory` was already that of an application with all keys.
    pub fn sign_successor(
        &self,
        old_directory: &Path,
        cluster: &str,
        name: &str,
        role: Role,
        lifetime: Duration,
    ) -> Result<(), String> {
        let old_grant = grant_in(&Files::of_client(old_directory, name).certificate);
        let mut certificate = params(name, lifetime.min(self.time_left()?))?;
        if Grant::of(role).with_default_keys(old_grant.as_ref()).is_limited() {
            certificate.distinguished_name.push(DnType::OrganizationalUnitName, CELERY_KEYS_UNIT);
        }
        let identity = Identity { cluster: cluster.to_owned(), owner: Owner::Client { name: name.to_owned(), role } };
        let files = Files::of_client(&self.directory, name);
        self.archive_replaced(&files.certificate, name, role, lifetime.min(self.time_left()?))?;
        self.sign(&files, certificate, &identity, &[])
    }

    /// Archives a client certificate that is about to be replaced, without its key, because copies of it remain valid.
    /// This is skipped if the new certificate has the same owner and role, and lasts at least as long.
    fn archive_replaced(&self, path: &Path, name: &str, role: Role, lifetime: Duration) -> Result<(), String> {
        let Some(old) = valid_client(&self.directory, path).map(|client| client.record) else { return Ok(()) };
        // Allow an extra second, since certificates store whole seconds.
        let new_expires_ms = now_ms() + ms(lifetime + Duration::from_secs(1));
        if old.name == name && old.role == role.as_str() && old.expires_ms <= new_expires_ms {
            return Ok(());
        }
        let replaced = self.directory.join(REPLACED);
        let copy = replaced.join(format!("client.{}.{}.crt", old.name, old.role));
        // Don't overwrite an archived certificate that lasts even longer.
        if valid_client(&self.directory, &copy).is_some_and(|kept| kept.record.expires_ms > old.expires_ms) {
            return Ok(());
        }
        create_directory(&replaced)?;
        write_public(&copy, &read_pem(path)?)
    }

    /// Returns the CA's remaining lifetime. Fails if it has expired.
    pub fn time_left(&self) -> Result<Duration, String> {
        let why = "the authority has expired; `raftdeck cert ca --replace` makes a new one";
        self.expires.duration_since(SystemTime::now()).map_err(|_| path_error(&self.directory.join(AUTHORITIES), &why))
    }

    /// Generates a key, signs a certificate for it, and writes both files.
    fn sign(
        &self,
        files: &Files,
        mut certificate: CertificateParams,
        identity: &Identity,
        hosts: &[String],
    ) -> Result<(), String> {
        let text = |text: &str| text.try_into().map_err(|_| format!("{text:?} cannot be in a certificate"));
        let mut names = vec![SanType::URI(text(&identity.to_string())?)];
        for host in hosts {
            let address = host.parse::<IpAddr>().map(SanType::IpAddress);
            names.push(address.or_else(|_| text(host).map(SanType::DnsName))?);
        }
        let mut usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
        if matches!(identity.owner, Owner::Node(_)) {
            usages.push(ExtendedKeyUsagePurpose::ServerAuth);
        }
        certificate.subject_alt_names = names;
        certificate.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        certificate.extended_key_usages = usages;
        certificate.use_authority_key_identifier_extension = true;
        let key = KeyPair::generate().map_err(|error| error.to_string())?;
        let signed = certificate.signed_by(&key, &self.issuer).map_err(|error| error.to_string())?;
        verify(&[signed.der().clone()], &*read_authorities(&files.authorities)?, &files.authorities).map_err(|_| {
            let why = "`cert` cannot sign with this authority, possibly because its name repeats a part such as DC";
            path_error(&files.authorities, &format!("{why}; use its own tools"))
        })?;
        write_private(&files.key, &pem("PRIVATE KEY", key.serialized_der()))?;
        write_public(
            &files.certificate,
            &(pem("CERTIFICATE", signed.der()) + if self.is_intermediate { &self.certificate_pem } else { "" }),
        )
    }
}

/// Creates whatever a local cluster lacks: the CA, the node certificates and the admin certificate. Also replaces
/// certificates that are no longer usable or will expire soon.
pub fn complete(directory: &Path, file: &ClusterFile) -> Result<(), String> {
    PendingCertificates::find(directory, file)?.issue(directory, file)
}

/// The certificates that [`complete`] would issue.
#[derive(Clone, Debug, Default)]
pub struct PendingCertificates {
    ca: bool,
    nodes: Vec<NodeEntry>,
    own_client: bool,
}

impl PendingCertificates {
    pub fn find(directory: &Path, file: &ClusterFile) -> Result<PendingCertificates, String> {
        if !directory.join(AUTHORITIES).exists() {
            CertificateAuthority::check_creatable(directory)?;
            return Ok(PendingCertificates { ca: true, nodes: file.nodes.clone(), own_client: true });
        }
        let identity = |owner| Identity { cluster: file.cluster_id.clone(), owner };
        let mut pending = PendingCertificates::default();
        for node in &file.nodes {
            let files = Files::of_node(directory, &node.name);
            if is_needed(directory, &files, &identity(Owner::Node(node.id)), &hosts_of_node(node))? {
                pending.nodes.push(node.clone());
            }
        }
        let admin = identity(Owner::Client { name: OWN_CLIENT.to_owned(), role: Role::Admin });
        pending.own_client = is_needed(directory, &Files::of_client(directory, OWN_CLIENT), &admin, &BTreeSet::new())?;
        Ok(pending)
    }

    /// Returns the file names of the certificates.
    pub fn files(&self) -> Vec<String> {
        let mut files = Vec::new();
        if self.ca {
            files.push(AUTHORITIES.to_owned());
        }
        files.extend(self.nodes.iter().map(|node| format!("node.{}.crt", node.name)));
        if self.own_client {
            files.push(format!("client.{OWN_CLIENT}.crt"));
        }
        files
    }

    pub fn issue(&self, directory: &Path, cluster: &ClusterFile) -> Result<(), String> {
        if self.files().is_empty() {
            return Ok(());
        }
        let ca = if self.ca {
            CertificateAuthority::create(directory, CA_LIFETIME)?
        } else {
            CertificateAuthority::open(directory)?
        };
        for node in &self.nodes {
            ca.sign_node(cluster, node, &[], CERTIFICATE_LIFETIME)?;
        }
        if self.own_client {
            ca.sign_client(&cluster.cluster_id, OWN_CLIENT, Role::Admin, CERTIFICATE_LIFETIME)?;
        }
        Ok(())
    }
}

/// Returns true if a certificate must be issued. Fails if it is needed but we can't issue it.
fn is_needed(directory: &Path, files: &Files, wanted: &Identity, hosts: &BTreeSet<String>) -> Result<bool, String> {
    let has_ca = directory.join(AUTHORITY_KEY).exists();
    match Certificate::load(files) {
        Ok(found) if found.identity == *wanted => {
            let is_fresh = found.expires > SystemTime::now() + RENEWAL_WINDOW;
            // If the CA's key is kept elsewhere, renewing is up to whoever has it.
            if !has_ca || (is_fresh && hosts.is_subset(&hosts_in(&files.certificate))) {
                return Ok(false);
            }
        }
        Err(why) if !has_ca && files.certificate.exists() => return Err(why),
        Ok(_) | Err(_) => {}
    }
    let ca = CertificateAuthority::open(directory).map_err(|why| format!("no certificate for {wanted}: {why}"))?;
    ca.time_left()?;
    Ok(true)
}

/// Returns the rights that a client's certificate states, if the file has one.
fn grant_in(certificate: &Path) -> Option<Grant> {
    let chain = read_certificates(certificate).ok()?;
    let Owner::Client { role, .. } = Identity::of(&chain[0]).ok()?.owner else { return None };
    Some(Certified { role, has_all_keys: has_all_keys(&chain[0]) }.grant())
}

/// Returns a node's host names. For a Kubernetes pod, this includes its service's name and the short forms of both.
pub fn hosts_of_node(node: &NodeEntry) -> BTreeSet<String> {
    let mut hosts = BTreeSet::new();
    for host in node.addresses().map(|address| address.host()) {
        hosts.insert(host.to_owned());
        if let [pod, service, namespace, "svc", ..] = Vec::from_iter(host.split('.'))[..] {
            let domains = [
                "",
                &format!(".{namespace}"),
                &format!(".{namespace}.svc"),
                &format!(".{namespace}.svc.cluster.local"),
            ];
            hosts.extend(
                domains.iter().flat_map(|domain| [format!("{service}{domain}"), format!("{pod}.{service}{domain}")]),
            );
        }
    }
    // Normalise IP addresses, so that equal addresses compare equal.
    hosts.into_iter().map(|host| host.parse::<IpAddr>().map_or(host, |address| address.to_string())).collect()
}

/// Returns the host names and IP addresses in a certificate, or an empty set if it can't be read.
pub fn hosts_in(certificate: &Path) -> BTreeSet<String> {
    let read = || {
        let chain = read_certificates(certificate).ok()?;
        let (_, certificate) = parse_x509_certificate(&chain[0]).ok()?;
        let hosts =
            certificate.subject_alternative_name().ok()??.value.general_names.iter().filter_map(|name| match name {
                GeneralName::DNSName(name) => Some((*name).to_owned()),
                GeneralName::IPAddress(bytes) => {
                    let address = <[u8; 4]>::try_from(*bytes)
                        .map(IpAddr::from)
                        .or_else(|_| <[u8; 16]>::try_from(*bytes).map(IpAddr::from));
                    address.ok().map(|address| address.to_string())
                }
                _ => None,
            });
        Some(hosts.collect())
    };
    read().unwrap_or_default()
}

/// Returns the parameters for a certificate with this common name that is valid for `lifetime` from now.
fn params(name: &str, lifetime: Duration) -> Result<CertificateParams, String> {
    let to_date_time = |at: SystemTime| {
        let seconds = at.duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
        OffsetDateTime::from_unix_timestamp(seconds.try_into().unwrap_or(i64::MAX)).map_err(|e| e.to_string())
    };
    let now = SystemTime::now();
    let mut params = CertificateParams::default();
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, name);
    params.not_before = to_date_time(now - CLOCK_SKEW_MAX)?;
    params.not_after = to_date_time(now + lifetime)?;
    Ok(params)
}

pub(crate) fn pem(what: &str, bytes: &[u8]) -> String {
    let text = BASE64_STANDARD.encode(bytes);
    let lines = text.as_bytes().chunks(64).map(|line| String::from_utf8_lossy(line) + "\n");
    format!("-----BEGIN {what}-----\n{}-----END {what}-----\n", lines.collect::<String>())
}

fn path_error(path: &Path, error: &dyn std::fmt::Display) -> String {
    format!("{}: {error}", path.display())
}

/// Creates a directory for private keys, with a `.gitignore`. Does nothing if the directory exists.
pub(super) fn create_directory(directory: &Path) -> Result<(), String> {
    if directory.exists() {
        return Ok(());
    }
    fs::DirBuilder::new().recursive(true).mode(0o700).create(directory).map_err(|e| path_error(directory, &e))?;
    write_public(&directory.join(".gitignore"), "*\n")
}

fn read_pem(path: &Path) -> Result<String, String> {
    raftdeck_shared::text_file::read_lossy(path).map_err(|error| path_error(path, &error))
}

/// Replaces a file atomically, so that only its owner can read it.
pub fn write_private(path: &Path, text: &str) -> Result<(), String> {
    write(path, text, 0o600)
}

fn write_public(path: &Path, text: &str) -> Result<(), String> {
    write(path, text, 0o644)
}

/// Replaces a file atomically, and gives it these permissions.
pub(super) fn write(path: &Path, text: &str, mode: u32) -> Result<(), String> {
    let directory = path.parent().unwrap_or(Path::new("."));
    let written = tempfile::NamedTempFile::new_in(directory).and_then(|mut temp_file| {
        temp_file.write_all(text.as_bytes())?;
        temp_file.as_file().set_permissions(Permissions::from_mode(mode))?;
        temp_file.as_file().sync_all()?;
        Ok(temp_file.persist(path)?)
    });
    written.map(drop).map_err(|e| path_error(path, &e))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_successor_of_an_application_with_all_keys_has_all_keys() {
        let temporary = tempfile::tempdir().unwrap();
        let directory = temporary.path();
        let ca = CertificateAuthority::create(directory, CA_LIFETIME).unwrap();
        let issue = |name, role| {
            ca.sign_client("c", name, role, DAY).unwrap();
            !grant_in(&Files::of_client(directory, name).certificate).unwrap().is_limited()
        };
        assert_eq!(
            [Role::Worker, Role::Worker, Role::Admin, Role::Submitter].map(|role| issue("new", role)),
            [false, false, true, false]
        );

        let identity =
            Identity { cluster: "c".into(), owner: Owner::Client { name: "old".into(), role: Role::Worker } };
        ca.sign(&Files::of_client(directory, "old"), params("old", DAY).unwrap(), &identity, &[]).unwrap();
        assert!(issue("old", Role::Worker));
    }

    #[test]
    fn a_rotation_keeps_an_authority_that_was_saved_as_utf_16() {
        let temporary = tempfile::tempdir().unwrap();
        let directory = temporary.path();
        let (authorities, key) = (directory.join(AUTHORITIES), directory.join(AUTHORITY_KEY));
        CertificateAuthority::create(directory, CA_LIFETIME).unwrap();
        let old_certificates = read_certificates(&authorities).unwrap();
        let old_key = read_key(&key).unwrap();
        for path in [&authorities, &key] {
            let text = format!("\u{feff}{}", fs::read_to_string(path).unwrap().replace('\n', "\r\n"));
            fs::write(path, Vec::from_iter(text.encode_utf16().flat_map(u16::to_le_bytes))).unwrap();
        }
        CertificateAuthority::create(directory, CA_LIFETIME).unwrap();
        assert_eq!(read_certificates(&authorities).unwrap()[1..], old_certificates);
        assert_eq!(read_key(&directory.join("ca.old-1.key")).unwrap(), old_key);
    }
}
