//! `cert`: creates, renews, checks and lists the certificates of a cluster with TLS.
//!
//! The commands work on the files in a local certificate directory (see [`CertificateStore`]), which holds the
//! certificate authority (CA) and the node and client certificates that the CA has signed.

mod client;
mod members;
pub mod rows;

use std::{
    collections::BTreeSet,
    path::{Path, PathBuf},
    time::{Duration, SystemTime},
};

use clap::Args;
use raftdeck_cluster::snapshot::Snapshot;
use raftdeck_shared::{
    certificate::{AUTHORITIES, AUTHORITY_KEY, Certificate, Files, expires, read_authorities, read_certificates},
    cluster::{ClusterFile, NodeEntry},
    identity::{Identity, Owner, Role},
    issuer,
};
use raftdeck_text::{count, host, nearest::nearest};
use serde::Serialize;

use self::rows::{ListedCertificate, RENEWAL_DAYS, certificate_paths, days, list_certificates};
use crate::{
    command::{ANYBODY, ActionKind, Change, Context, Execute, Impact, Outcome, Preview, Roles, Shown, Statuses, roles},
    connect::ClusterArgs,
    failure::Failure,
    launch::{
        certificates::{CA_LIFETIME, CERTIFICATE_LIFETIME, CertificateAuthority, DAY, PendingCertificates, pem},
        machines,
    },
    list::{Columns, column, table},
};

pub use self::client::Client;
use crate::out::Out;

/// The certificate directory to use if the cluster file does not name one.
pub const DIRECTORY: &str = "certs";

/// Running nodes pick up new certificates, so writing one counts as changing the cluster.
const CHANGES_CLUSTER: Impact = Impact::Changes(ActionKind::Request);

#[derive(Clone, Debug, Args)]
pub struct Ca {
    /// Create a new CA and keep trusting the old one; run `cert renew` afterwards
    #[arg(long, conflicts_with = "forget_old")]
    replace: bool,
    /// Trust only the newest CA
    #[arg(long)]
    forget_old: bool,
    /// Days until it expires
    #[arg(long, value_name = "N", default_value_t = days(CA_LIFETIME), value_parser = clap::value_parser!(u32).range(1..=36_500))]
    days: u32,
}

/// The action that `cert ca` takes.
#[derive(Clone, Debug)]
pub enum CaStep {
    Create,
    /// Trust only this CA, given in PEM format.
    TrustOnly(String),
}

impl Change for Ca {
    const ROLES: Roles = roles::ADMINS;
    const IMPACT: Impact = CHANGES_CLUSTER;
    const STATUSES: Statuses = Statuses::Unused;
    const SHOWN: Shown = Shown::Page;
    type Facts = (CertificateStore, CaStep);
    type Plan = (CertificateStore, CaStep);

    async fn read(&self, context: &Context) -> Result<Self::Facts, Failure> {
        let mut store = CertificateStore::find(&context.cluster_args)?;
        if self.forget_old {
            let newest = CertificateAuthority::newest(&store.directory, &store.file.nodes)?;
            if let Some(ca) = store.new_ca()? {
                store.unasked = members::check_signed(context, &store, ca).await?;
            }
            return Ok((store, CaStep::TrustOnly(newest)));
        }
        let existing = store.directory.join(AUTHORITIES);
        if !self.replace && existing.exists() {
            return Err(format!("{} exists; --replace adds a new authority", existing.display()).into());
        }
        CertificateAuthority::check_creatable(&store.directory)?;
        Ok((store, CaStep::Create))
    }

    fn plan(&self, _: &Snapshot, (store, step): &Self::Facts) -> Result<(Self::Plan, Preview), Failure> {
        let (action, after) = match step {
            CaStep::Create => ("Create a certificate authority", format!("a new one is valid for {} days", self.days)),
            CaStep::TrustOnly(_) => {
                ("Forget the old certificate authorities", "only the newest one is trusted".to_owned())
            }
        };
        let preview = store.preview(action, after, |file| file == AUTHORITIES);
        let note = "Nodes refuse each other if an authority of their certificates is missing.".into();
        Ok(((store.clone(), step.clone()), Preview { note, loses_quorum: true, ..preview }))
    }

    async fn apply(&self, (store, step): Self::Plan, _: &Context) -> Result<Outcome, Failure> {
        let outcome = match step {
            CaStep::Create => {
                CertificateAuthority::create(&store.directory, DAY * self.days)?;
                store.report_written(&[AUTHORITIES.to_owned(), AUTHORITY_KEY.to_owned()])
            }
            CaStep::TrustOnly(newest) => {
                CertificateAuthority::trust_only(&store.directory, &newest)?;
                let mut outcome = store.report_written(&[AUTHORITIES.to_owned()]);
                for why in
                    check_certificates(&store.directory, &store.file)?.into_iter().filter_map(|checked| checked.problem)
                {
                    outcome.text += &format!("\n{why}");
                }
                outcome
            }
        };
        Ok(store.finish(outcome))
    }
}

#[derive(Clone, Debug, Args)]
pub struct Node {
    /// Name of the node
    node: Option<String>,
    /// Additional host names and IP addresses for the certificate [default: those of its last certificate, or those that all other nodes share]
    #[arg(requires = "node", value_parser = host_or_wildcard)]
    hosts: Vec<String>,
    /// Days until it expires
    #[arg(long, value_name = "N", default_value_t = days(CERTIFICATE_LIFETIME), value_parser = clap::value_parser!(u32).range(1..=36_500))]
    days: u32,
}

impl Change for Node {
    const ROLES: Roles = roles::ADMINS;
    const IMPACT: Impact = CHANGES_CLUSTER;
    const STATUSES: Statuses = Statuses::Unused;
    type Facts = CertificateStore;
    type Plan = (CertificateStore, Vec<NodeEntry>);

    async fn read(&self, context: &Context) -> Result<Self::Facts, Failure> {
        CertificateStore::with_ca(context).await
    }

    fn plan(&self, _: &Snapshot, store: &Self::Facts) -> Result<(Self::Plan, Preview), Failure> {
        let mut nodes = store.file.nodes.clone();
        if let Some(name) = &self.node {
            nodes.retain(|node| node.name == *name);
            if nodes.is_empty() {
                let similar = nearest(name, store.file.nodes.iter().map(|node| &node.name));
                let advice = similar.map(|name| format!("; did you mean {name:?}?")).unwrap_or_default();
                return Err(format!("{}: there is no node {name:?}{advice}", store.path.display()).into());
            }
        }
        let action = format!("Issue a certificate to {}", self.node.as_deref().unwrap_or("each node"));
        let is_replaced = |file: &str| nodes.iter().any(|node| file == format!("node.{}.crt", node.name));
        let preview = store.preview(&action, format!("valid for {} days", self.days), is_replaced);
        Ok(((store.clone(), nodes), preview))
    }

    async fn apply(&self, (store, nodes): Self::Plan, _: &Context) -> Result<Outcome, Failure> {
        let ca = CertificateAuthority::open(&store.directory)?;
        let mut written_files = Vec::new();
        for node in &nodes {
            ca.sign_node(&store.file, node, &self.hosts, DAY * self.days)?;
            written_files.extend(["crt", "key"].map(|kind| format!("node.{}.{kind}", node.name)));
        }
        Ok(store.finish(store.report_written(&written_files)))
    }
}

#[derive(Clone, Debug, Args)]
pub struct All {}

impl Change for All {
    const ROLES: Roles = roles::ADMINS;
    const IMPACT: Impact = CHANGES_CLUSTER;
    const STATUSES: Statuses = Statuses::Unused;
    type Facts = (CertificateStore, PendingCertificates);
    type Plan = (CertificateStore, PendingCertificates);

    async fn read(&self, context: &Context) -> Result<Self::Facts, Failure> {
        let mut store = CertificateStore::find(&context.cluster_args)?;
        let pending = PendingCertificates::find(&store.directory, &store.file)?;
        if !pending.files().is_empty() && store.directory.join(AUTHORITIES).exists() {
            store = CertificateStore::with_ca(context).await?;
        }
        Ok((store, pending))
    }

    fn plan(&self, _: &Snapshot, (store, pending): &Self::Facts) -> Result<(Self::Plan, Preview), Failure> {
        let files = pending.files();
        let after = if files.is_empty() {
            "the same: none is missing or expiring".to_owned()
        } else {
            format!("new: {}", files.join(", "))
        };
        Ok(((store.clone(), pending.clone()), store.preview("Complete the certificates", after, |_| true)))
    }

    async fn apply(&self, (store, pending): Self::Plan, context: &Context) -> Result<Outcome, Failure> {
        pending.issue(&store.directory, &store.file)?;
        Ok(store.refresh_machines(list(&store.directory, &context.out)?))
    }
}

#[derive(Clone, Debug, Args)]
pub struct Renew {
    /// Days until they expire
    #[arg(long, value_name = "N", default_value_t = days(CERTIFICATE_LIFETIME), value_parser = clap::value_parser!(u32).range(1..=36_500))]
    days: u32,
}

impl Change for Renew {
    const ROLES: Roles = roles::ADMINS;
    const IMPACT: Impact = CHANGES_CLUSTER;
    const STATUSES: Statuses = Statuses::Unused;
    type Facts = CertificateStore;
    type Plan = CertificateStore;

    async fn read(&self, context: &Context) -> Result<Self::Facts, Failure> {
        CertificateStore::with_ca(context).await
    }

    fn plan(&self, _: &Snapshot, store: &Self::Facts) -> Result<(Self::Plan, Preview), Failure> {
        let after = format!("the same names and roles, valid for {} days", self.days);
        let is_renewed = |file: &str| file.starts_with("node.") || file.starts_with("client.");
        Ok((store.clone(), store.preview("Reissue all certificates", after, is_renewed)))
    }

    async fn apply(&self, store: Self::Plan, context: &Context) -> Result<Outcome, Failure> {
        let cluster = client::connect(context, &store);
        let written_files = renew(&store.directory, &store.file, DAY * self.days, &context.out)?;
        if let Some(cluster) = cluster {
            client::record(context, &cluster).await;
        }
        Ok(store.finish(store.report_written(&written_files)))
    }
}

#[derive(Debug, Args)]
pub struct Check {}

impl Execute for Check {
    const ROLES: Roles = ANYBODY;
    const IMPACT: Impact = Impact::ReadOnly;

    async fn run(&self, context: &Context) -> Result<Outcome, Failure> {
        let store = CertificateStore::find(&context.cluster_args)?;
        check(&store.directory, &store.file)
    }
}

#[derive(Debug, Args)]
pub struct List {}

impl Execute for List {
    const ROLES: Roles = ANYBODY;
    const IMPACT: Impact = Impact::ReadOnly;

    async fn run(&self, context: &Context) -> Result<Outcome, Failure> {
        let store = CertificateStore::find(&context.cluster_args)?;
        list(&store.directory, &context.out)
    }
}

/// Parses a host name, an IP address, or a wildcard such as `*.example.com`.
fn host_or_wildcard(text: &str) -> Result<String, String> {
    text.strip_prefix("*.").map_or_else(|| host(text), |domain| Ok(format!("*.{}", host(domain)?)))
}

/// A cluster file and its certificate directory.
#[derive(Clone, Debug)]
pub struct CertificateStore {
    path: PathBuf,
    file: ClusterFile,
    directory: PathBuf,
    /// The certificates that were in the directory before the command ran.
    existing: Vec<ListedCertificate>,
    /// The members that could not be asked whether this step shuts them out.
    unasked: Vec<String>,
}

impl CertificateStore {
    fn find(cluster_args: &ClusterArgs) -> Result<CertificateStore, Failure> {
        let path = cluster_args.cluster_file("cert")?;
        let file = ClusterFile::load(&path)?;
        let directory = file.tls.as_ref().map_or_else(|| path.with_file_name(DIRECTORY), |tls| tls.folder(&path));
        let existing = list_certificates(&directory).unwrap_or_default();
        Ok(CertificateStore { path, file, directory, existing, unasked: Vec::new() })
    }

    /// Like [`CertificateStore::find`], but fails unless the directory has a CA that can sign, and that the nodes trust.
    async fn with_ca(context: &Context) -> Result<CertificateStore, Failure> {
        let mut store = CertificateStore::find(&context.cluster_args)?;
        CertificateAuthority::open(&store.directory)?.time_left()?;
        if let Some(ca) = store.new_ca()? {
            store.unasked = members::check_trusted(context, &store, ca).await?;
        }
        Ok(store)
    }

    /// Returns the id of the newest CA during a rotation, which is when the directory has several.
    fn new_ca(&self) -> Result<Option<u32>, String> {
        let path = self.directory.join(AUTHORITIES);
        let trusted = read_authorities(&path)?;
        let newest = CertificateAuthority::newest_certificate(&self.directory)?;
        let position = read_certificates(&path)?.iter().position(|ca| pem("CERTIFICATE", ca) == newest);
        let ca = position.filter(|_| trusted.roots.len() > 1).map(|position| &trusted.roots[position]);
        Ok(ca.map(|ca| issuer::id(&self.file.cluster_id, ca)))
    }

    /// Builds the preview. Given a file name, `is_replaced` says whether the command overwrites that certificate.
    fn preview(&self, action: &str, after: String, is_replaced: impl Fn(&str) -> bool) -> Preview {
        let replaced =
            Vec::from_iter(self.existing.iter().filter(|one| is_replaced(&one.file)).map(ListedCertificate::describe));
        let now = if replaced.is_empty() { "there is no such certificate".to_owned() } else { replaced.join("; ") };
        let mut preview = Preview::new(
            format!("{action} for cluster {}, in {}?", self.file.cluster_id, self.directory.display()),
            now,
            after,
        );
        if !self.unasked.is_empty() {
            let nodes = self.unasked.join(", ");
            preview
                .warnings
                .push(format!("{nodes} could not be asked, and will be shut out without the files of the last step"));
        }
        preview
    }

    fn report_written(&self, files: &[String]) -> Outcome {
        let text = format!("{}: {}", self.directory.display(), files.join(", "));
        Outcome::new(&Written { folder: &self.directory, files }, text)
    }

    /// Copies new certificates to the per-machine directories, and tells the user what remains to be done.
    fn finish(&self, outcome: Outcome) -> Outcome {
        let mut outcome = self.refresh_machines(outcome);
        if self.file.tls.is_none() && outcome.failed.is_none() {
            outcome.text +=
                &format!("\nto use them, add to {}:\n[tls]\ncertificates = \"{DIRECTORY}\"", self.path.display());
        }
        outcome
    }

    /// Updates the per-machine directories, if `init` created them.
    fn refresh_machines(&self, mut outcome: Outcome) -> Outcome {
        let directory = machines::directory(&self.path);
        if !directory.is_dir() {
            return outcome;
        }
        let how =
            "and from there to /etc/raftdeck for a service; after a change of the cluster file, run `raftdeck reload`";
        match machines::fill(&self.path, &self.file) {
            Ok(()) => {
                outcome.text += &format!("\ncopy the directories in {} to their machines, {how}", directory.display());
            }
            Err(why) => outcome.failed = Some(why),
        }
        outcome
    }
}

#[derive(Serialize)]
struct Written<'a> {
    folder: &'a Path,
    files: &'a [String],
}

#[derive(Serialize)]
struct Report<'a, T> {
    folder: &'a Path,
    certificates: Vec<T>,
}

#[derive(Serialize)]
struct CheckResult {
    file: String,
    problem: Option<String>,
}

/// Returns a certificate's name and role, provided that it belongs to a client of this cluster and has the standard
/// file name.
pub fn client_identity(directory: &Path, path: &Path, cluster_id: &str) -> Option<(String, Role)> {
    let identity = read_certificates(path).and_then(|chain| Identity::of(&chain[0])).ok()?;
    let Owner::Client { name, role } = identity.owner else { return None };
    (identity.cluster == cluster_id && Files::of_client(directory, &name).certificate == path).then_some((name, role))
}

/// Reissues all node and client certificates, and returns the names of the files written.
fn renew(directory: &Path, file: &ClusterFile, lifetime: Duration, out: &Out) -> Result<Vec<String>, Failure> {
    let ca = CertificateAuthority::open(directory)?;
    let mut written_files = Vec::new();
    for node in &file.nodes {
        ca.sign_node(file, node, &[], lifetime)?;
        written_files.push(format!("node.{}", node.name));
    }
    for path in certificate_paths(directory)? {
        if let Some((name, role)) = client_identity(directory, &path, &file.cluster_id) {
            ca.sign_client(&file.cluster_id, &name, role, lifetime)?;
            written_files.push(format!("client.{name}"));
        } else if !path.ends_with(AUTHORITIES)
            && !written_files.iter().any(|owner| path.ends_with(format!("{owner}.crt")))
        {
            out.note(&format!("{} is not renewed: it is not for a node or client of this cluster", path.display()))?;
        }
    }
    Ok(written_files.iter().flat_map(|owner| ["crt", "key"].map(|kind| format!("{owner}.{kind}"))).collect())
}

/// Checks each certificate, and returns its file name along with the reason, if any, why it cannot be used.
fn check_certificates(directory: &Path, file: &ClusterFile) -> Result<Vec<CheckResult>, String> {
    let check_certificate = |path: &Path| {
        let files = Files::beside(path);
        let Identity { cluster, owner } = Certificate::load(&files)?.identity;
        // Find out whether the certificate is for a node, first by its file name and then by its owner. A node's
        // certificate must have the node's id, and must cover the host in the node's API address.
        let named = file.nodes.iter().find(|node| Files::of_node(directory, &node.name) == files);
        if let Some(node) = named.or_else(|| file.nodes.iter().find(|node| owner == Owner::Node(node.id))) {
            let certificate = Certificate::load_node(&files, &file.cluster_id, node.id)?;
            certificate.check_host(node.api.host()).map_err(|why| format!("{}: {why}", path.display()))?;
        }
        if cluster != file.cluster_id {
            return Err(format!(
                "{}: the certificate is for cluster {cluster}, not {}",
                path.display(),
                file.cluster_id
            ));
        }
        Ok(())
    };
    let check_authorities = |path: &Path| {
        let expiries: Result<Vec<_>, _> = read_certificates(path)?.iter().map(expires).collect();
        let has_expired = expiries?.iter().all(|expiry| *expiry <= SystemTime::now());
        if has_expired { Err(format!("{}: the authority has expired", path.display())) } else { Ok(()) }
    };
    let mut paths = BTreeSet::from_iter(certificate_paths(directory)?);
    // Also check the paths where the nodes' certificates should be, so that we report missing ones. Skip this in a
    // per-machine directory, which has no CA key and holds only its own node's certificate.
    let nodes = Vec::from_iter(file.nodes.iter().map(|node| Files::of_running_node(directory, &node.name).certificate));
    if directory.join(AUTHORITY_KEY).exists() || nodes.iter().filter(|path| path.exists()).count() > 1 {
        paths.extend(nodes);
    }
    let problem = |path: &Path| {
        let result = if path.ends_with(AUTHORITIES) { check_authorities(path) } else { check_certificate(path) };
        result.err()
    };
    Ok(paths
        .iter()
        .map(|path| CheckResult {
            file: path.file_name().unwrap_or_default().to_string_lossy().into_owned(),
            problem: problem(path),
        })
        .collect())
}

/// Formats the result for a usable certificate, with a reminder if it expires soon.
fn describe_usable(path: &Path) -> String {
    let chain = read_certificates(path).unwrap_or_default();
    let expiries = chain.iter().filter_map(|certificate| expires(certificate).ok());
    // One valid authority is enough, but a chain needs all of its certificates.
    let expiry = if path.ends_with(AUTHORITIES) { expiries.max() } else { expiries.min() };
    match expiry.map(|expiry| days(expiry.duration_since(SystemTime::now()).unwrap_or_default())) {
        Some(days_left) if days_left < RENEWAL_DAYS => {
            format!("{}: ok, but it expires within {}; renew it", path.display(), count(days_left as usize + 1, "day"))
        }
        _ => format!("{}: ok", path.display()),
    }
}

/// Runs `cert check`: prints a line for each certificate, and fails if any certificate is unusable.
fn check(directory: &Path, file: &ClusterFile) -> Result<Outcome, Failure> {
    let all = check_certificates(directory, file)?;
    if all.iter().all(|checked| checked.file == AUTHORITIES) {
        return Err(format!("{} has no certificate of a node or a client", directory.display()).into());
    }
    let line = |checked: &CheckResult| {
        checked.problem.clone().unwrap_or_else(|| describe_usable(&directory.join(&checked.file)))
    };
    let text = Vec::from_iter(all.iter().map(line)).join("\n");
    let unusable = all.iter().filter(|checked| checked.problem.is_some()).count();
    let failed = (unusable > 0).then(|| format!("{} cannot be used", count(unusable, "certificate")));
    Ok(Outcome { failed, ..Outcome::new(&Report { folder: directory, certificates: all }, text) })
}

const COLUMNS: Columns = &[column("file", 0), column("owner", 0), column("expires", 1), column("days", 0)];

fn list(directory: &Path, out: &Out) -> Result<Outcome, Failure> {
    let certificates = list_certificates(directory)?;
    let text = table(COLUMNS, out.columns, &Vec::from_iter(certificates.iter().map(ListedCertificate::row)));
    Ok(Outcome::new(&Report { folder: directory, certificates }, text))
}
