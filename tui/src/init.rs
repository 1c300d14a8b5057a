//! `init`: writes the cluster file and certificates for a multi-machine cluster, and prints the steps to deploy it.

use std::{
    collections::BTreeSet,
    fs,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, ToSocketAddrs as _},
    path::{Path, PathBuf},
    sync::mpsc,
    thread,
    time::Duration,
};

use clap::Args;
use raftdeck_admin::{
    certificates::{DIRECTORY, client_identity, rows::certificate_paths},
    cluster::up::warn_of_few_replicas,
    command::{ANYBODY, Context, Execute, Impact, Outcome, Roles, Runs},
    failure::Failure,
    launch::{
        CLUSTER_FILE,
        certificates::{self, CA_LIFETIME, CERTIFICATE_LIFETIME, CertificateAuthority},
        directory::new_cluster_id,
        machines,
    },
    out::Out,
};
use raftdeck_shared::{
    cluster::{Address, ClusterFile, GroupSettings, NODES_MAX, NodeEntry, Timing, TlsSettings, check_name},
    groups::GROUPS_MAX,
    identity::Role,
};
use raftdeck_text::{count, duration, host, ms, shell_line, shell_path};
use raftdeck_types::{Millis, round_trip};
use serde::Serialize;

use crate::backups::restore::SourceBackup;

/// The offsets of the peer port and the metrics port from the API port.
const PEER_OFFSET: u16 = 100;
const METRICS_OFFSET: u16 = 200;

const LOOKUP_TIMEOUT: Duration = Duration::from_secs(3);

#[derive(Debug, Args)]
pub struct Init {
    /// Host name or IP address of each machine, reachable by clients and the other nodes
    #[arg(value_name = "HOST", required = true, value_parser = host)]
    hosts: Vec<String>,
    /// Directory to create
    #[arg(long, value_name = "DIR", default_value = "raftdeck-cluster")]
    output: PathBuf,
    /// Name of the cluster [default: a random one]
    #[arg(long, value_name = "NAME")]
    name: Option<String>,
    /// API port; the peer port is 100 higher, and the metrics port 200 higher
    #[arg(long, value_name = "P", default_value_t = 7101, value_parser = clap::value_parser!(u16).range(1..=65_200))]
    base_port: u16,
    /// Port for etcd clients
    #[arg(long, value_name = "P", value_parser = clap::value_parser!(u16).range(1..=64_000))]
    etcd_port: Option<u16>,
    /// Port for jobs over HTTP
    #[arg(long, value_name = "P", value_parser = clap::value_parser!(u16).range(1..=64_000))]
    http_port: Option<u16>,
    /// Number of Raft groups; queues are spread over them
    #[arg(long, value_name = "G", default_value_t = 1, value_parser = clap::value_parser!(u8).range(1..=GROUPS_MAX as i64))]
    groups: u8,
    /// Maximum round-trip time between machines; the election timeout is 4 to 8 times this, and at least 300ms
    #[arg(long, value_name = "DURATION", default_value = "300ms", value_parser = round_trip)]
    round_trip: Duration,
    /// Add these host names to every node certificate, e.g. for a load balancer
    #[arg(long, value_name = "HOST,..", value_delimiter = ',', value_parser = host)]
    also: Vec<String>,
    /// TOML file with a `[handlers.NAME]` table for each handler
    #[arg(long, value_name = "FILE")]
    handlers: Option<PathBuf>,
    /// Take the groups, handlers and settings from this backup, and print the commands that restore it
    #[arg(long, value_name = "BACKUP", conflicts_with = "groups")]
    from: Option<PathBuf>,
    /// Reissue the client certificates in this directory for the new cluster, with the same roles
    #[arg(long, value_name = "DIR", requires = "from")]
    clients: Option<PathBuf>,
}

impl Execute for Init {
    const ROLES: Roles = ANYBODY;
    const IMPACT: Impact = Impact::ReadOnly;
    const RUNS: Runs = Runs::InShellOnly("it prepares another cluster");

    async fn run(&self, context: &Context) -> Result<Outcome, Failure> {
        let source = match &self.from {
            Some(backup) => Some(SourceBackup::read(backup).await?),
            None => None,
        };
        run(self, source.as_ref(), &context.out)
    }
}

fn round_trip(text: &str) -> Result<Duration, String> {
    duration(text)
        .and_then(|time| if time <= Duration::from_secs(10) { Ok(time) } else { Err("the limit is 10s".into()) })
}

fn is_loopback(host: &str) -> bool {
    host.parse::<IpAddr>().map_or(host == "localhost", |address| address.is_loopback())
}

/// Returns the hosts that have only IPv6 addresses. If a name doesn't resolve in time, we assume that it has IPv4.
fn ipv6_only(hosts: &[String]) -> BTreeSet<String> {
    let (sender, found) = mpsc::channel();
    for host in hosts {
        let host = host.clone();
        let sender = sender.clone();
        // A DNS lookup can't be cancelled, so run it on a detached thread.
        thread::spawn(move || {
            let mut addresses: Vec<SocketAddr> = (host.as_str(), 0).to_socket_addrs().into_iter().flatten().collect();
            // A machine may also resolve its own name to 127.0.1.1.
            addresses.retain(|address| !address.ip().is_loopback());
            if !addresses.is_empty() && addresses.iter().all(SocketAddr::is_ipv6) {
                let _ = sender.send(host); // The receiver may have timed out.
            }
        });
    }
    drop(sender);
    std::iter::from_fn(|| found.recv_timeout(LOOKUP_TIMEOUT).ok()).collect()
}

fn old_clients(directory: &Path, cluster_id: &str) -> Result<Vec<(String, Role)>, String> {
    let clients = Vec::from_iter(
        certificate_paths(directory)?.iter().filter_map(|path| client_identity(directory, path, cluster_id)),
    );
    if clients.is_empty() {
        return Err(format!("--clients: {} has no client certificate of cluster {cluster_id:?}", directory.display()));
    }
    Ok(clients)
}

#[derive(Serialize)]
struct InitReport<'a> {
    cluster_id: &'a str,
    file: &'a Path,
    nodes: Vec<NodeReport<'a>>,
    /// Notes on what was taken from the backup, with `--from`.
    #[serde(skip_serializing_if = "Option::is_none")]
    settings: Option<Vec<String>>,
}

#[derive(Serialize)]
struct NodeReport<'a> {
    name: &'a str,
    api: &'a Address,
    peer: &'a Address,
    folder: PathBuf,
}

fn run(args: &Init, source: Option<&SourceBackup>, out: &Out) -> Result<Outcome, Failure> {
    let file = args.file(source)?;
    let dir = &args.output;
    let clients = match (&args.clients, source) {
        (Some(directory), Some(source)) => old_clients(directory, source.cluster_id())?,
        _ => Vec::new(),
    };
    if fs::read_dir(dir).is_ok_and(|mut entries| entries.next().is_some()) {
        return Err(format!("{} is not empty; name another directory with --output", dir.display()).into());
    }
    let path = dir.join(CLUSTER_FILE);
    let was_there = dir.exists();
    fs::create_dir_all(dir).map_err(|error| format!("{}: {error}", dir.display()))?;
    if let Err(why) = write(&path, &file, args, &clients) {
        // The directory was empty or missing before. Restore that state, so that the user can try again.
        let _ = fs::remove_dir_all(dir).and_then(|()| if was_there { fs::create_dir(dir) } else { Ok(()) });
        return Err(why.into());
    }
    let nodes = file.nodes.iter().map(|node| {
        let folder = machines::directory(&path).join(&node.name);
        NodeReport { name: &node.name, api: &node.api, peer: &node.peer, folder }
    });
    let settings = source.map(|source| source.notes(&file));
    let report = InitReport { cluster_id: &file.cluster_id, file: &path, nodes: nodes.collect(), settings };
    // The warning comes last, so that the long list of steps does not push it off the screen.
    out.print(&report, || steps(&path, &file, source))?;
    warn_of_few_replicas(&file, out);
    Ok(Outcome::PRINTED)
}

fn write(path: &Path, file: &ClusterFile, args: &Init, clients: &[(String, Role)]) -> Result<(), String> {
    certificates::write_private(path, &file.to_toml())?;
    let file = ClusterFile::load(path).map_err(|error| error.message)?;
    let directory = path.with_file_name(DIRECTORY);
    let ca = CertificateAuthority::create(&directory, CA_LIFETIME)?;
    file.nodes.iter().try_for_each(|node| ca.sign_node(&file, node, &args.also, CERTIFICATE_LIFETIME))?;
    if let Some(old_directory) = &args.clients {
        for (name, role) in clients {
            ca.sign_successor(old_directory, &file.cluster_id, name, *role, CERTIFICATE_LIFETIME)?;
        }
    }
    certificates::complete(&directory, &file)?;
    machines::fill(path, &file)
}

impl Init {
    fn file(&self, source: Option<&SourceBackup>) -> Result<ClusterFile, Failure> {
        let count = self.hosts.len();
        if count > NODES_MAX {
            return Err(Failure::Usage(format!("{count} hosts, the limit is {NODES_MAX}")));
        }
        if let Some(local) = self.hosts.iter().find(|host| is_loopback(host))
            && !self.hosts.iter().all(|host| is_loopback(host))
        {
            return Err(Failure::Usage(format!(
                "other machines cannot reach {local}; give the name or address of this machine"
            )));
        }
        let cluster_id = self.name.clone().unwrap_or_else(new_cluster_id);
        check_name("--name", &cluster_id).map_err(Failure::Usage)?;
        let default = Timing::default();
        let election_min_ms =
            round_trip::election_min_ms(Millis(ms(self.round_trip))).max(Millis(default.election_min_ms));
        // Send about a dozen heartbeats per election timeout, so that a few lost ones do not start an election.
        let heartbeat_ms = (election_min_ms / 12).max(Millis(default.heartbeat_ms));
        let groups = GroupSettings::default();
        let ipv6_hosts = ipv6_only(&self.hosts);
        let mut file = ClusterFile {
            cluster_id,
            tls: Some(TlsSettings { certificates: DIRECTORY.into(), ..TlsSettings::default() }),
            timing: Timing {
                heartbeat_ms: heartbeat_ms.0,
                election_min_ms: election_min_ms.0,
                election_max_ms: (2 * election_min_ms).0,
                ..default
            },
            groups: match self.groups {
                1 => groups,
                many => GroupSettings { count: many.into(), replicas: groups.replicas.min(count), ..groups },
            },
            nodes: (0..count)
                .map(|index| self.node(index, &ipv6_hosts, source))
                .collect::<Result<_, _>>()
                .map_err(Failure::Usage)?,
            handlers: self.handlers.as_deref().map(ClusterFile::load_handlers).transpose()?.unwrap_or_default(),
            ..ClusterFile::default()
        };
        if let Some(source) = source {
            source.apply_to(&mut file, self.handlers.is_none())?;
        }
        // A lease must outlast an election.
        file.executor.lease_ms = file.executor.lease_ms.max((8 * election_min_ms).0);
        Ok(file)
    }

    fn node(
        &self,
        index: usize,
        ipv6_hosts: &BTreeSet<String>,
        source: Option<&SourceBackup>,
    ) -> Result<NodeEntry, String> {
        let host = &self.hosts[index];
        // Nodes on the same machine need different ports.
        let earlier = self.hosts[..index].iter().filter(|other| *other == host).count() as u16;
        let api = self.base_port + earlier;
        let etcd = self.etcd_port.or_else(|| source?.port(|node| node.etcd.as_ref()));
        let etcd = etcd.map(|port| port.saturating_add(10 * earlier));
        let http = self.http_port.or_else(|| source?.port(|node| node.http.as_ref()));
        let http = http.map(|port| port.saturating_add(earlier));
        let address = |port| {
            Address::try_from(if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") })
        };
        // Listen on all interfaces. A machine may resolve its own name to loopback, and not know its public address.
        let any: IpAddr =
            if ipv6_hosts.contains(host) { Ipv6Addr::UNSPECIFIED.into() } else { Ipv4Addr::UNSPECIFIED.into() };
        let listen = |port| (!is_loopback(host)).then(|| SocketAddr::new(any, port));
        let local = host.parse().ok().filter(IpAddr::is_loopback).unwrap_or(Ipv4Addr::LOCALHOST.into());
        Ok(NodeEntry {
            etcd: etcd.map(address).transpose()?,
            http: http.map(address).transpose()?,
            listen_http: http.and_then(listen),
            listen_api: listen(api),
            listen_peer: listen(api + PEER_OFFSET),
            listen_etcd: etcd.and_then(listen),
            metrics: listen(api + METRICS_OFFSET).or(Some(SocketAddr::new(local, api + METRICS_OFFSET))),
            ..NodeEntry::new(index as u64 + 1, address(api)?, address(api + PEER_OFFSET)?)
        })
    }
}

/// Returns the restore command to put before a node's start command, or an empty string if there is no backup.
fn restore_prefix(source: Option<&SourceBackup>, binary: &str, directory: &str, node: &str, data: &str) -> String {
    let Some(name) = source.and_then(|source| source.path.file_name()) else { return String::new() };
    let backup = shell_line(&[format!("./{}", name.to_string_lossy())]);
    format!("{binary} restore {backup} --cluster {directory}/{CLUSTER_FILE} --node {node} --data {data} && ")
}

/// Returns the deployment instructions to print.
fn steps(path: &Path, file: &ClusterFile, source: Option<&SourceBackup>) -> String {
    let each = |line: &dyn Fn(&NodeEntry, &str) -> String| -> String {
        file.nodes.iter().map(|node| format!("     {}\n", line(node, &node.name))).collect()
    };
    let ports = |port: &dyn Fn(&NodeEntry) -> Vec<u16>| {
        let ports = file.nodes.iter().flat_map(port).collect::<BTreeSet<_>>();
        Vec::from_iter(ports.iter().map(u16::to_string)).join(", ")
    };
    let copy = each(&|node, name| {
        let from = machines::directory(path).join(name).display().to_string();
        let host = node.api.host();
        let to = if host.contains(':') { format!("[{host}]:") } else { format!("{host}:") };
        let mut words = vec!["scp".to_owned(), "-rp".to_owned(), from];
        words.extend(source.map(|source| source.path.display().to_string()));
        words.push(to);
        shell_line(&words)
    });
    let by_hand = each(&|node, name| {
        let restore = restore_prefix(source, "raftdeck", name, name, &format!("{name}/data"));
        format!(
            "{restore}raftdeck-node --cluster {name}/{CLUSTER_FILE} --node {name} --data {name}/data    # on {}",
            node.api.host()
        )
    });
    let service = each(&|node, name| {
        let install = format!(
            "id raftdeck || sudo useradd --system --user-group raftdeck; sudo cp -r {name}/. /etc/raftdeck && sudo chown -R raftdeck: /etc/raftdeck"
        );
        let restore =
            restore_prefix(source, "sudo raftdeck", "/etc/raftdeck", name, &format!("/var/lib/raftdeck/{name}"));
        format!("{install} && {restore}sudo systemctl enable --now raftdeck@{name}    # on {}", node.api.host())
    });
    let peer = ports(&|node| vec![node.peer.port()]);
    let api = ports(&|node| node.etcd.iter().chain(&node.http).chain([&node.api]).map(Address::port).collect());
    let nodes = count(file.nodes.len(), "node");
    let cluster = shell_path(path);
    let keys = path.with_file_name(DIRECTORY);
    let metrics = ports(&|node| node.metrics.iter().map(SocketAddr::port).collect());
    let notes: String = source.iter().flat_map(|source| source.notes(file)).map(|note| note + "\n").collect();
    let warning = if file.nodes.len() < 3 { " With fewer than three, none may fail." } else { "" };
    format!(
        "Wrote {}: {nodes} with TLS.{warning}\n\
         {} has the keys of the authority and of the client admin. It stays with you.\n{notes}\n\
         1. Install Raftdeck on each machine. Let the machines reach each other at the TCP ports {peer} and {api}, and clients at {api}.\n   \
         Let only your monitoring reach {metrics}: the metrics have no TLS.\n\
         2. Copy each node's directory to its machine:\n{copy}\
         3. Start all nodes; the first election waits for them. As services, with the .deb or the tarball:\n{service}   \
         Or by hand:\n{by_hand}\
         4. From here:\n     raftdeck --cluster {cluster} status\n     raftdeck --cluster {cluster} submit echo hello --wait",
        path.display(),
        keys.display(),
    )
}
