//! `init`: writes all that a cluster on several machines needs, and prints the remaining steps.

use std::{
    fs,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr},
    path::{Path, PathBuf},
    time::Duration,
};

use clap::Args;
use raftdeck_control::{
    commands::{ANYBODY, Context, Execute, Impact, Outcome, Roles, Runs},
    failure::Failure,
    launch::{
        CLUSTER_FILE,
        certificates::{self, AUTHORITY_LASTS, Authority, CERTIFICATE_LASTS},
        folder::new_cluster_id,
        machines,
    },
    text::{count, duration, host, ms, shell_line, shell_path},
};
use raftdeck_shared::{
    cluster::{
        Address, ClusterFile, ExecutorSettings, GroupSettings, NODES_MAX, NodeEntry, Timing, TlsSettings, check_name,
    },
    groups::GROUPS_MAX,
};
use serde_json::json;

use super::cert;
use crate::Out;

/// The peer port and the port for metrics are so much higher than the api port.
const PEER_OFFSET: u16 = 100;
const METRICS_OFFSET: u16 = 200;

#[derive(Debug, Args)]
pub struct Init {
    /// Name or IP address of each machine, by which the others and the clients reach it
    #[arg(value_name = "HOST", required = true, value_parser = host)]
    hosts: Vec<String>,
    /// Folder to create
    #[arg(long, value_name = "DIR", default_value = "raftdeck-cluster")]
    output: PathBuf,
    /// Name of the cluster [default: a random one]
    #[arg(long, value_name = "NAME")]
    name: Option<String>,
    /// API port; the peer port is 100 higher, and that for metrics 200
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
    /// Longest round trip between two machines; the election timeout is four to eight of them
    #[arg(long, value_name = "DURATION", default_value = "300ms", value_parser = round_trip)]
    round_trip: Duration,
    /// More names for the certificates of all nodes, such as that of a load balancer
    #[arg(long, value_name = "HOST,..", value_delimiter = ',', value_parser = host)]
    also: Vec<String>,
    /// TOML file with a `[handlers.NAME]` table for each handler
    #[arg(long, value_name = "FILE")]
    handlers: Option<PathBuf>,
}

impl Execute for Init {
    const ROLES: Roles = ANYBODY;
    const IMPACT: Impact = Impact::ReadOnly;
    const RUNS: Runs = Runs::InShellOnly("it prepares another cluster");

    async fn run(&self, context: &Context) -> Result<Outcome, Failure> {
        run(self, &context.out)?;
        Ok(Outcome::PRINTED)
    }
}

fn round_trip(text: &str) -> Result<Duration, String> {
    duration(text)
        .and_then(|time| if time <= Duration::from_secs(10) { Ok(time) } else { Err("the limit is 10s".into()) })
}

fn is_loopback(host: &str) -> bool {
    host.parse::<IpAddr>().map_or(host == "localhost", |address| address.is_loopback())
}

fn run(args: &Init, out: &Out) -> Result<(), Failure> {
    let (file, dir) = (args.file()?, &args.output);
    if fs::read_dir(dir).is_ok_and(|mut entries| entries.next().is_some()) {
        return Err(format!("{} is not empty; name another folder with --output", dir.display()).into());
    }
    let (path, was_there) = (dir.join(CLUSTER_FILE), dir.exists());
    fs::create_dir_all(dir).map_err(|error| format!("{}: {error}", dir.display()))?;
    if let Err(why) = write(&path, &file, &args.also) {
        // It was empty, so that a second try finds it as the first did.
        let _ = fs::remove_dir_all(dir).and_then(|()| if was_there { fs::create_dir(dir) } else { Ok(()) });
        return Err(why.into());
    }
    let nodes = file.nodes.iter().map(|node| {
        let folder = machines::folder(&path).join(&node.name);
        json!({ "name": node.name, "api": node.api, "peer": node.peer, "folder": folder })
    });
    let json = json!({ "cluster_id": file.cluster_id, "file": path, "nodes": Vec::from_iter(nodes) });
    out.print(&json, || steps(&path, &file))
}

fn write(path: &Path, file: &ClusterFile, also: &[String]) -> Result<(), String> {
    fs::write(path, file.to_toml()).map_err(|error| format!("{}: {error}", path.display()))?;
    let file = ClusterFile::load(path).map_err(|error| error.message)?;
    let folder = path.with_file_name(cert::FOLDER);
    let authority = Authority::create(&folder, AUTHORITY_LASTS)?;
    file.nodes.iter().try_for_each(|node| authority.sign_node(&file.cluster_id, node, also, CERTIFICATE_LASTS))?;
    certificates::complete(&folder, &file)?;
    machines::fill(path, &file)
}

impl Init {
    fn file(&self) -> Result<ClusterFile, Failure> {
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
        let (default, election_min_ms) = (Timing::default(), 4 * ms(self.round_trip));
        let election_min_ms = election_min_ms.max(default.election_min_ms);
        let heartbeat_ms = (election_min_ms / 12).max(default.heartbeat_ms);
        let (groups, executor) = (GroupSettings::default(), ExecutorSettings::default());
        Ok(ClusterFile {
            cluster_id,
            tls: Some(TlsSettings { certificates: cert::FOLDER.into(), ..TlsSettings::default() }),
            timing: Timing { heartbeat_ms, election_min_ms, election_max_ms: 2 * election_min_ms, ..default },
            groups: match self.groups {
                1 => groups,
                many => GroupSettings { count: many.into(), replicas: groups.replicas.min(count), ..groups },
            },
            nodes: (0..count).map(|place| self.node(place)).collect::<Result<_, _>>().map_err(Failure::Usage)?,
            handlers: self.handlers.as_deref().map(ClusterFile::load_handlers).transpose()?.unwrap_or_default(),
            // A lease must outlast an election.
            executor: ExecutorSettings { lease_ms: executor.lease_ms.max(8 * election_min_ms), ..executor },
            ..ClusterFile::default()
        })
    }

    fn node(&self, place: usize) -> Result<NodeEntry, String> {
        let host = &self.hosts[place];
        // Nodes on the same machine get ports of their own.
        let earlier = self.hosts[..place].iter().filter(|other| *other == host).count() as u16;
        let (api, etcd) = (self.base_port + earlier, self.etcd_port.map(|port| port + 10 * earlier));
        let http = self.http_port.map(|port| port + earlier);
        let address = |port| {
            Address::try_from(if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") })
        };
        // A machine may know its own name as loopback, and its public address not at all.
        let any: IpAddr = if host.contains(':') { Ipv6Addr::UNSPECIFIED.into() } else { Ipv4Addr::UNSPECIFIED.into() };
        let listen = |port| (!is_loopback(host)).then(|| SocketAddr::new(any, port));
        let local = host.parse().ok().filter(IpAddr::is_loopback).unwrap_or(Ipv4Addr::LOCALHOST.into());
        Ok(NodeEntry {
            etcd: etcd.map(address).transpose()?,
            http: http.map(address).transpose()?,
            listen_http: http.and_then(listen),
            listen_api: listen(api),
            listen_peer: listen(api + PEER_OFFSET),
            listen_etcd: etcd.and_then(listen),
            metrics: Some(SocketAddr::new(local, api + METRICS_OFFSET)),
            ..NodeEntry::new(place as u64 + 1, address(api)?, address(api + PEER_OFFSET)?)
        })
    }
}

fn steps(path: &Path, file: &ClusterFile) -> String {
    let each = |line: &dyn Fn(&NodeEntry, &str) -> String| -> String {
        file.nodes.iter().map(|node| format!("     {}\n", line(node, &node.name))).collect()
    };
    let ports = |port: &dyn Fn(&NodeEntry) -> Vec<u16>| {
        let ports = std::collections::BTreeSet::from_iter(file.nodes.iter().flat_map(port));
        Vec::from_iter(ports.iter().map(u16::to_string)).join(", ")
    };
    let copy = each(&|node, name| {
        let from = machines::folder(path).join(name).display().to_string();
        let host = node.api.host();
        let to = if host.contains(':') { format!("[{host}]:") } else { format!("{host}:") };
        shell_line(&["scp".into(), "-rp".into(), from, to])
    });
    let by_hand = each(&|node, name| {
        format!(
            "raftdeck-node --cluster {name}/{CLUSTER_FILE} --node {name} --data {name}/data    # on {}",
            node.api.host()
        )
    });
    let service = each(&|node, name| {
        let install = format!(
            "id raftdeck || sudo useradd --system --user-group raftdeck; sudo cp -r {name}/. /etc/raftdeck && sudo chown -R raftdeck: /etc/raftdeck"
        );
        format!("{install} && sudo systemctl enable --now raftdeck@{name}    # on {}", node.api.host())
    });
    let (peer, api) = (
        ports(&|node| vec![node.peer.port()]),
        ports(&|node| node.etcd.iter().chain(&node.http).chain([&node.api]).map(Address::port).collect()),
    );
    let (nodes, cluster, keys) = (count(file.nodes.len(), "node"), shell_path(path), path.with_file_name(cert::FOLDER));
    let warning = if file.nodes.len() < 3 { " With fewer than three, none may fail." } else { "" };
    format!(
        "Wrote {}: {nodes} with TLS.{warning}\n\
         {} has the keys of the authority and of the client admin. It stays with you.\n\n\
         1. Install Raftdeck on each machine. Let the machines reach each other at the TCP ports {peer} and {api}, and clients at {api}.\n\
         2. Copy each node's folder to its machine:\n{copy}\
         3. Start all nodes; the first election waits for them. As services, with the .deb or the tarball:\n{service}   \
         Or by hand:\n{by_hand}\
         4. From here:\n     raftdeck --cluster {cluster} status\n     raftdeck --cluster {cluster} submit echo hello --wait",
        path.display(),
        keys.display(),
    )
}
