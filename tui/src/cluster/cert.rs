//! `cert`: the certificates of a cluster with TLS.

use std::{
    collections::BTreeSet,
    fs,
    path::{Path, PathBuf},
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use clap::{Args, Subcommand};
use raftdeck_control::{
    cluster::ClusterArgs,
    failure::Failure,
    launch::{
        certificates::{self, AUTHORITY_LASTS, Authority, CERTIFICATE_LASTS, DAY},
        machines,
    },
    text::{Table, count, day, host, ms},
};
use raftdeck_shared::{
    certificate::{AUTHORITIES, AUTHORITY_KEY, Certificate, Files, chain_expires, expires, read_certificates},
    cluster::{ClusterFile, check_name},
    identity::{Identity, Owner, Role},
};
use serde_json::json;

use crate::Out;

/// The folder of a cluster file that does not name one.
pub const FOLDER: &str = "certs";

#[derive(Debug, Args)]
pub struct Cert {
    #[command(subcommand)]
    what: What,
}

impl Cert {
    /// Nodes load new certificates while they run.
    pub fn changes_cluster(&self) -> bool {
        !matches!(self.what, What::List | What::Check)
    }
}

#[derive(Debug, Subcommand)]
enum What {
    /// Create the authority that signs certificates
    Ca {
        /// Add a new authority and trust both; make all certificates again afterwards
        #[arg(long, conflicts_with = "forget_old")]
        replace: bool,
        /// Trust only the newest authority
        #[arg(long)]
        forget_old: bool,
        /// Days until it expires
        #[arg(long, value_name = "N", default_value_t = days(AUTHORITY_LASTS), value_parser = clap::value_parser!(u32).range(1..=36_500))]
        days: u32,
    },
    /// Make the certificate of a node, or those of all nodes of the cluster file
    Node {
        /// Name of the node
        node: Option<String>,
        /// More names and IP addresses of its machine, for clients that check them [default: those of its last certificate]
        #[arg(requires = "node", value_parser = host_or_wildcard)]
        hosts: Vec<String>,
        /// Days until it expires
        #[arg(long, value_name = "N", default_value_t = days(CERTIFICATE_LASTS), value_parser = clap::value_parser!(u32).range(1..=36_500))]
        days: u32,
    },
    /// Make a certificate for a person or a program
    Client {
        /// Name of the person or the program
        name: String,
        /// Role of the client: viewer, submitter, worker, operator or admin
        #[arg(long)]
        role: Role,
        /// Days until it expires
        #[arg(long, value_name = "N", default_value_t = days(CERTIFICATE_LASTS), value_parser = clap::value_parser!(u32).range(1..=36_500))]
        days: u32,
    },
    /// Make what is missing or expires soon: the authority, and the certificates of the nodes and of these commands
    All,
    /// Make all certificates of the folder again, with the same names and roles
    Renew {
        /// Days until they expire
        #[arg(long, value_name = "N", default_value_t = days(CERTIFICATE_LASTS), value_parser = clap::value_parser!(u32).range(1..=36_500))]
        days: u32,
    },
    /// Check the certificates of the folder, also those of another authority; exits with 1 if one cannot be used
    Check,
    /// List certificates, with their owners and when they expire
    List,
}

fn host_or_wildcard(text: &str) -> Result<String, String> {
    text.strip_prefix("*.").map_or_else(|| host(text), |domain| Ok(format!("*.{}", host(domain)?)))
}

fn days(time: Duration) -> u32 {
    u32::try_from(time.as_secs() / DAY.as_secs()).unwrap_or(u32::MAX)
}

pub fn run(cluster_args: &ClusterArgs, args: &Cert, out: Out) -> Result<(), Failure> {
    let path = cluster_args.cluster_file("cert")?;
    let file = ClusterFile::load(&path)?;
    let folder = file.tls.as_ref().map(|tls| tls.folder(&path));
    let has_tls = folder.is_some();
    let folder = folder.unwrap_or_else(|| path.with_file_name(FOLDER));
    let made = match &args.what {
        What::List => return list(&folder, out),
        What::Check => return check(&folder, &file, out),
        What::Renew { days } => renew(&folder, &file, DAY * *days, out)?,
        What::All => {
            certificates::complete(&folder, &file)?;
            list(&folder, out)?;
            return refresh_machines(&path, &file, out);
        }
        What::Ca { forget_old: true, .. } => {
            Authority::forget_others(&folder, &file.nodes)?;
            vec![AUTHORITIES.to_owned()]
        }
        What::Ca { replace, days, .. } => {
            if !replace && folder.join(AUTHORITIES).exists() {
                let exists = folder.join(AUTHORITIES);
                return Err(format!("{} exists; --replace adds a new authority", exists.display()).into());
            }
            Authority::create(&folder, DAY * *days)?;
            vec![AUTHORITIES.to_owned(), AUTHORITY_KEY.to_owned()]
        }
        What::Node { node, hosts, days } => {
            let authority = Authority::open(&folder)?;
            let is_meant = |name: &str| node.as_ref().is_none_or(|node| node == name);
            let nodes: Vec<_> = file.nodes.iter().filter(|node| is_meant(&node.name)).collect();
            if nodes.is_empty() {
                let node = node.as_deref().unwrap_or_default();
                return Err(format!("{}: there is no node {node:?}", path.display()).into());
            }
            for node in &nodes {
                authority.sign_node(&file.cluster_id, node, hosts, DAY * *days)?;
            }
            nodes.iter().flat_map(|node| ["crt", "key"].map(|kind| format!("node.{}.{kind}", node.name))).collect()
        }
        What::Client { name, role, days } => {
            check_name("client", name).map_err(Failure::Usage)?;
            Authority::open(&folder)?.sign_client(&file.cluster_id, name, *role, DAY * *days)?;
            ["crt", "key"].map(|kind| format!("client.{name}.{kind}")).into()
        }
    };
    out.print(&json!({ "folder": folder, "files": made }), || format!("{}: {}", folder.display(), made.join(", ")))?;
    if matches!(args.what, What::Ca { forget_old: true, .. }) {
        problems(&folder, &file)?.iter().filter_map(|(_, why)| why.as_ref()).try_for_each(|why| out.note(why))?;
    }
    refresh_machines(&path, &file, out)?;
    if has_tls {
        return Ok(());
    }
    out.note(&format!("to use them, add to {}:\n[tls]\ncertificates = \"{FOLDER}\"", path.display()))
}

/// Updates the folders for machines, if `init` has made them.
fn refresh_machines(path: &Path, file: &ClusterFile, out: Out) -> Result<(), Failure> {
    let folder = machines::folder(path);
    if !folder.is_dir() {
        return Ok(());
    }
    machines::fill(path, file)?;
    let how =
        "and from there to /etc/raftdeck for a service; after a change of the cluster file, restart the nodes in turn";
    out.note(&format!("copy the folders in {} to their machines, {how}", folder.display()))
}

/// The files of certificates in a folder, by name.
fn paths(folder: &Path) -> Result<Vec<PathBuf>, String> {
    let entries = fs::read_dir(folder).map_err(|e| format!("{}: {e}", folder.display()))?;
    let is_certificate = |path: &PathBuf| path.extension().is_some_and(|extension| extension == "crt");
    let mut paths: Vec<PathBuf> = entries.filter_map(|entry| Some(entry.ok()?.path())).filter(is_certificate).collect();
    paths.sort();
    Ok(paths)
}

/// Returns the names of the files that it has written.
fn renew(folder: &Path, file: &ClusterFile, lasts: Duration, out: Out) -> Result<Vec<String>, Failure> {
    let (authority, mut made) = (Authority::open(folder)?, Vec::new());
    for node in &file.nodes {
        authority.sign_node(&file.cluster_id, node, &[], lasts)?;
        made.push(format!("node.{}", node.name));
    }
    for path in paths(folder)? {
        let owner = read_certificates(&path).and_then(|chain| Identity::of(&chain[0]));
        if let Ok(Identity { cluster, owner: Owner::Client { name, role } }) = owner
            && cluster == file.cluster_id
            && Files::of_client(folder, &name).certificate == path
        {
            authority.sign_client(&cluster, &name, role, lasts)?;
            made.push(format!("client.{name}"));
        } else if !path.ends_with(AUTHORITIES) && !made.iter().any(|owner| path.ends_with(format!("{owner}.crt"))) {
            out.note(&format!("{} is not renewed: it is of no node or client of this cluster", path.display()))?;
        }
    }
    Ok(made.iter().flat_map(|owner| ["crt", "key"].map(|kind| format!("{owner}.{kind}"))).collect())
}

/// The name of each certificate's file, and why it cannot be used.
fn problems(folder: &Path, file: &ClusterFile) -> Result<Vec<(String, Option<String>)>, String> {
    let test = |path: &Path| {
        let files = Files::beside(path);
        let Identity { cluster, owner } = Certificate::load(&files)?.identity;
        let named = file.nodes.iter().find(|node| Files::of_node(folder, &node.name) == files);
        if let Some(node) = named.or_else(|| file.nodes.iter().find(|node| owner == Owner::Node(node.id))) {
            Certificate::load_node(&files, &file.cluster_id, node.id)?;
            let hosts = certificates::hosts_in(path);
            let covers = |host: &str| {
                let wildcard = host.split_once('.').map(|(_, domain)| format!("*.{domain}"));
                hosts.iter().any(|known| known.eq_ignore_ascii_case(host) || Some(known) == wildcard.as_ref())
            };
            if !covers(node.api.host()) {
                let (path, host) = (path.display(), node.api.host());
                return Err(format!(
                    "{path}: it lacks the name {host}, so clients such as grpcurl, etcdctl and Python refuse the node"
                ));
            }
        }
        match cluster == file.cluster_id {
            true => Ok(()),
            false => {
                Err(format!("{}: the certificate is for cluster {cluster}, not {}", path.display(), file.cluster_id))
            }
        }
    };
    let test_authorities = |path: &Path| {
        let ends: Result<Vec<_>, _> = read_certificates(path)?.iter().map(expires).collect();
        let has_expired = ends?.iter().all(|end| *end <= SystemTime::now());
        if has_expired { Err(format!("{}: the authority has expired", path.display())) } else { Ok(()) }
    };
    let mut paths = BTreeSet::from_iter(paths(folder)?);
    // The folder of one machine has only the certificate of its node.
    let nodes = Vec::from_iter(file.nodes.iter().map(|node| Files::of_running_node(folder, &node.name).certificate));
    if folder.join(AUTHORITY_KEY).exists() || nodes.iter().filter(|path| path.exists()).count() > 1 {
        paths.extend(nodes);
    }
    let problem = |path: &Path| if path.ends_with(AUTHORITIES) { test_authorities(path) } else { test(path) }.err();
    Ok(paths
        .iter()
        .map(|path| (path.file_name().unwrap_or_default().to_string_lossy().into_owned(), problem(path)))
        .collect())
}

fn check(folder: &Path, file: &ClusterFile, out: Out) -> Result<(), Failure> {
    let all = problems(folder, file)?;
    if all.iter().all(|(name, _)| name == AUTHORITIES) {
        return Err(format!("{} has no certificate of a node or a client", folder.display()).into());
    }
    let json = Vec::from_iter(all.iter().map(|(file, problem)| json!({ "file": file, "problem": problem })));
    out.print(&json!({ "folder": folder, "certificates": json }), || {
        let line = |(file, problem): &(String, Option<String>)| {
            problem.clone().unwrap_or_else(|| format!("{}: ok", folder.join(file).display()))
        };
        Vec::from_iter(all.iter().map(line)).join("\n")
    })?;
    match all.iter().filter(|(_, problem)| problem.is_some()).count() {
        0 => Ok(()),
        bad => Err(format!("{} cannot be used", count(bad, "certificate")).into()),
    }
}

const TABLE: Table<4> = Table {
    columns: [("FILE", "file"), ("OWNER", "owner"), ("EXPIRES", "expires"), ("DAYS", "days")],
    short: None,
    optional: &[2],
};

fn list(folder: &Path, out: Out) -> Result<(), Failure> {
    let mut all = Vec::new();
    for path in paths(folder)? {
        let is_authority = path.ends_with(AUTHORITIES);
        let file = path.file_name().unwrap_or_default().to_string_lossy();
        let Ok(chain) = read_certificates(&path) else {
            all.push(json!({ "file": file, "owner": "no certificate in PEM", "expires": null, "days": null }));
            continue;
        };
        for certificate in chain.iter().take(if is_authority { usize::MAX } else { 1 }) {
            let (owner, expires) = match is_authority {
                true => ("authority".to_owned(), expires(certificate)),
                false => {
                    (Identity::of(certificate).map_or_else(|why| why, |owner| owner.to_string()), chain_expires(&chain))
                }
            };
            let expires = expires.map_err(|why| format!("{}: {why}", path.display()))?;
            let days = days(expires.duration_since(SystemTime::now()).unwrap_or_default());
            let date = day(ms(expires.duration_since(UNIX_EPOCH).unwrap_or_default()));
            all.push(json!({ "file": file, "owner": owner, "expires": date, "days": days }));
        }
    }
    out.print(&json!({ "folder": folder, "certificates": all }), || TABLE.of(out.columns, &all))
}
