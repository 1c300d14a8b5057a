//! `up` and `down`: start and stop the nodes of a local cluster directory.
//!
//! `up` is idempotent: it leaves running nodes alone and starts the others. It refuses options that contradict the
//! cluster file.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::{Path, PathBuf},
    time::Duration,
};

use clap::Args;
use futures_util::future::join_all;
use raftdeck_cluster::snapshot::Snapshot;
use raftdeck_shared::{
    cluster::{Address, ClusterFile, GroupSettings, Handler, NODES_MAX, NodeEntry, Timing},
    groups::GROUPS_MAX,
    ids::NodeId,
    wire::EndHoldRequest,
};
use raftdeck_text::{count, duration, shell_line, shell_path};
use serde::Serialize;

use super::{status, tab_args::TabArgs};
use crate::{
    command::{ActionKind, Change, Context, Impact, Outcome, Preview, Risk, Roles, Runs, Shown, Statuses, roles},
    connect::{
        ClusterArgs, Target,
        ready::{self, Listener},
        target::DEFAULT_DIR,
    },
    failure::Failure,
    launch::{CLUSTER_FILE, ClusterDirectory, Stopped, Terminal, needs_tls, new_file, own_tls, ports},
    out::Out,
};

/// Five nodes tolerate two failures.
const NODES_DEFAULT: u8 = 5;

/// How long to wait for the leader to say whether the cluster is held.
const HOLD_TIMEOUT: Duration = Duration::from_secs(1);

#[derive(Clone, Debug, Args)]
pub struct Up {
    #[command(flatten)]
    new: NewCluster,
    #[command(flatten)]
    place: TabArgs,
    /// Run in the background (the default outside tmux; inside, each node gets a tab)
    #[arg(long, group = "place", conflicts_with = "terminal")]
    bg: bool,
    /// Print the commands without running them
    #[arg(long)]
    dry_run: bool,
}

/// `up` implements its own dry run, which follows the real code path and stops just before starting nodes.
impl Change for Up {
    const ROLES: Roles = roles::OPERATORS;
    const IMPACT: Impact = Impact::Changes(ActionKind::Request);
    const RUNS: Runs = Runs::InChild;
    const SHOWN: Shown = Shown::Page;
    const STATUSES: Statuses = Statuses::Unused;

    type Facts = ();
    type Plan = ();

    fn risk(&self) -> Risk {
        Risk::Harmless
    }

    async fn read(&self, _: &Context) -> Result<Self::Facts, Failure> {
        Ok(())
    }

    fn plan(&self, _: &Snapshot, (): &Self::Facts) -> Result<(Self::Plan, Preview), Failure> {
        Ok(((), Preview::new("Start the local nodes that are down?", "", "all local nodes run")))
    }

    async fn apply(&self, (): Self::Plan, context: &Context) -> Result<Outcome, Failure> {
        up(&context.cluster_args, self, &context.out).await
    }
}

/// The options of a new cluster. Those that an existing one contradicts are refused.
#[derive(Clone, Debug, Args)]
pub struct NewCluster {
    /// Number of nodes of a new cluster [default: 5, or as many as the backed-up cluster had]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u8).range(1..=NODES_MAX as i64))]
    pub nodes: Option<u8>,
    /// Number of Raft groups of a new cluster; queues are spread over them [default: 1, or as in the backup]
    #[arg(long, value_name = "G", value_parser = clap::value_parser!(u8).range(1..=GROUPS_MAX as i64))]
    groups: Option<u8>,
    /// With several groups, the number of replicas of each group [default: 3, or as in the backup]
    #[arg(long, value_name = "R", value_parser = clap::value_parser!(u8).range(1..=9))]
    replicas: Option<u8>,
    /// Assign the nodes to this many zones (z1, z2, ..); each group's replicas are spread over them
    #[arg(long, value_name = "Z", value_parser = clap::value_parser!(u8).range(1..=NODES_MAX as i64))]
    zones: Option<u8>,
    /// Move a node's replicas after it has been unreachable for this long [default: 5m, or as in the backup]
    #[arg(long, value_name = "DURATION", value_parser = parse_whole_seconds)]
    replace_after: Option<u32>,
    /// TOML file with a `[handlers.NAME]` table for each handler
    #[arg(long, value_name = "FILE")]
    pub handlers: Option<PathBuf>,
    /// Allow fault injection, such as kill and cut [default: on if `up` creates a cluster without --tls]
    #[arg(long)]
    enable_faults: bool,
    /// Run in slow motion: timers and messages are slow enough to watch
    #[arg(long)]
    slow: bool,
    /// Encrypt connections, and accept only callers with a certificate or a token
    #[arg(long)]
    tls: bool,
    /// First API port; peer ports are 100 higher [default: free ports]
    #[arg(long, value_name = "P", value_parser = clap::value_parser!(u16).range(1..=65_300))]
    base_port: Option<u16>,
    /// Port for etcd clients on the first node; each further node adds 10
    #[arg(long, value_name = "P", value_parser = clap::value_parser!(u16).range(1..))]
    etcd_port: Option<u16>,
    /// Port for jobs over HTTP on the first node; each further node adds 1
    #[arg(long, value_name = "P", value_parser = clap::value_parser!(u16).range(1..))]
    http_port: Option<u16>,
}

fn parse_whole_seconds(text: &str) -> Result<u32, String> {
    let time = duration(text)?;
    match (u32::try_from(time.as_secs()), time.subsec_nanos()) {
        (Ok(seconds @ 1..=31_536_000), 0) => Ok(seconds),
        _ => Err("expected whole seconds, from 1 second to 365 days".into()),
    }
}

#[derive(Serialize)]
struct UpReport {
    dir: String,
    started: Vec<String>,
    running: Vec<String>,
    leader: Option<String>,
}

/// Creates the cluster directory if necessary, starts the nodes that are not running, and prints the cluster's status.
async fn up(cluster_args: &ClusterArgs, args: &Up, out: &Out) -> Result<Outcome, Failure> {
    let dir = cluster_args.local_dir("up")?;
    let is_new = !ClusterDirectory::exists(&dir);
    let had_tls = ClusterDirectory::open(&dir).is_ok_and(|directory| directory.file.tls.is_some());
    let directory = if is_new {
        let mut file = args.new.file(NODES_DEFAULT, GroupSettings::default())?;
        // Such a cluster serves only its own user and root, who can kill its processes anyway.
        file.enable_faults |= !args.new.tls;
        ClusterDirectory::planned(&dir, file)?
    } else {
        existing(&dir, &args.new, args.dry_run)?
    };
    let terminal_name = if args.bg { Some("background".to_owned()) } else { args.place.chosen() };
    let terminal = args.place.find(terminal_name.as_deref(), &directory.file.cluster_id, out)?;
    if directory.file.tls.is_some() && !args.new.tls && !had_tls {
        out.note("this system cannot tell which user connects, so the cluster uses TLS to keep other users out")?;
    }
    if is_new {
        warn_of_few_replicas(&directory.file, out);
    }
    let directory = if args.dry_run {
        directory
    } else if is_new {
        ClusterDirectory::create(&dir, &directory.file)?
    } else {
        directory.make_private()?;
        directory.with_certificates()?
    };
    // Find out which nodes already run. A node that does not answer may still have a live process.
    let nodes = &directory.file.nodes;
    let answers = join_all(nodes.iter().map(|node| ready::identify(&directory, node))).await;
    let mut running = Vec::new();
    let mut stopped_nodes = Vec::new();
    for (node, answer) in nodes.iter().zip(answers) {
        match answer {
            Listener::Other(description) => return Err(description.into()),
            Listener::Node(pid) => {
                directory.adopt(node, pid);
                running.push(node);
            }
            Listener::Silent if directory.process(node).is_some() => running.push(node),
            Listener::Silent => stopped_nodes.push(node),
        }
    }
    if args.dry_run {
        return dry_run(&directory, &stopped_nodes, terminal.as_ref());
    }
    let snapshot = ready::start_all(&directory, &stopped_nodes, terminal.as_ref()).await?;
    directory.handler_warnings().iter().for_each(|warning| out.warn(warning));
    if !out.json {
        status::print(&snapshot, out)?;
    }
    let mut text = String::new();
    for node in removed_but_running(&directory, &snapshot) {
        text += &format!("{node} runs but is not a member of the cluster: `raftdeck remove {node}` stops it\n");
    }
    text += &format!("\n{}", next_steps(&directory, &dir, stopped_nodes.len(), is_held(&directory).await));
    let names = |nodes: &[&NodeEntry]| nodes.iter().map(|node| node.name.clone()).collect();
    let leader = snapshot.leader().map(|leader| snapshot.name(leader.id()));
    let dir = directory.dir.display().to_string();
    Ok(Outcome::new(&UpReport { dir, started: names(&stopped_nodes), running: names(&running), leader }, text))
}

/// Returns whether the cluster was restored, and waits to be released.
async fn is_held(directory: &ClusterDirectory) -> bool {
    let Ok(client) = Target::of_directory(directory).client() else { return false };
    let trial = client.end_hold(EndHoldRequest { trial: true }, HOLD_TIMEOUT).await;
    trial.is_ok_and(|reply| reply.was_held)
}

/// Returns the nodes that still run although the cluster has removed them. This happens if nobody waited for a removal
/// to finish.
fn removed_but_running(directory: &ClusterDirectory, snapshot: &Snapshot) -> Vec<String> {
    let runs = |id: NodeId| snapshot.by_id(id).is_some_and(|node| node.answers());
    let nodes = directory.file.nodes.iter();
    let removed = nodes.filter(|node| runs(node.id) && snapshot.is_removed(Some(node.id)));
    removed.map(|node| node.name.clone()).collect()
}

impl NewCluster {
    /// Builds the cluster file for a new local cluster. `nodes` and `groups` are defaults, which the options override.
    pub fn file(&self, nodes: u8, groups: GroupSettings) -> Result<ClusterFile, Failure> {
        let nodes = self.nodes.unwrap_or(nodes);
        let addresses = match self.base_port {
            Some(base) => ports::from_base(base, nodes)?,
            None => {
                // Keep the etcd and HTTP ports of all nodes out of the search for free API and peer ports.
                let reserved_ports = self.optional_ports().flat_map(|(optional_port, first)| {
                    (first..=u16::MAX).step_by(optional_port.step.into()).take(nodes.into())
                });
                ports::free_except(nodes.into(), &Vec::from_iter(reserved_ports))?
            }
        };
        let mut file = new_file(addresses);
        file.groups = self.group_settings(nodes, groups)?;
        // Assign the nodes to zones round-robin. Without `--zones`, the range is empty and no node gets a zone.
        for (node, zone) in file.nodes.iter_mut().zip((1..=self.zones.unwrap_or(0)).cycle()) {
            node.zone = format!("z{zone}");
        }
        file.enable_faults = self.enable_faults;
        if self.slow {
            file.slow_down();
        }
        file.tls = file.tls.or(self.tls.then(own_tls));
        self.optional_ports().try_for_each(|(optional_port, port)| optional_port.add(&mut file.nodes, port))?;
        if let Some(path) = &self.handlers {
            file.handlers = resolved_handlers(path)?;
        }
        Ok(file)
    }

    fn group_settings(&self, nodes: u8, default: GroupSettings) -> Result<GroupSettings, Failure> {
        for (option, value) in [("--replicas", self.replicas), ("--zones", self.zones)] {
            if let Some(value) = value.filter(|value| *value > nodes) {
                return Err(Failure::Usage(format!("{option} is {value}, the limit is the number of nodes, {nodes}")));
            }
        }
        let count = self.groups.map_or(default.count, usize::from);
        if count > 1 {
            let replicas = self.replicas.map_or(default.replicas.min(nodes.into()), usize::from);
            return Ok(GroupSettings {
                count,
                replicas,
                replace_after_s: self.replace_after.unwrap_or(default.replace_after_s),
            });
        }
        // The cluster has a single group, so reject the options that only make sense with several groups.
        let option = if self.replicas.is_some_and(|replicas| replicas != nodes) {
            "--replicas"
        } else if self.zones.is_some() {
            "--zones"
        } else if self.replace_after.is_some() {
            "--replace-after"
        } else {
            return Ok(GroupSettings::default());
        };
        Err(Failure::Usage(format!("{option} needs --groups of 2 or more: a single group has a replica on every node")))
    }

    /// Returns the optional services (etcd and HTTP) that the user asked for, each with the first node's port.
    fn optional_ports(&self) -> impl Iterator<Item = (ports::OptionalPort, u16)> {
        [(ports::ETCD, self.etcd_port), (ports::HTTP, self.http_port)]
            .into_iter()
            .filter_map(|(optional_port, port)| Some((optional_port, port?)))
    }
}

/// Loads handlers and resolves their commands, so that they still work from a cluster file in another directory.
fn resolved_handlers(path: &Path) -> Result<BTreeMap<String, Handler>, Failure> {
    let mut handlers = ClusterFile::load_handlers(path)?;
    handlers.values_mut().for_each(|handler| handler.resolve_command(path));
    Ok(handlers)
}

/// Opens an existing cluster's directory. Fails if the options contradict its cluster file.
pub fn existing(dir: &Path, args: &NewCluster, dry_run: bool) -> Result<ClusterDirectory, Failure> {
    let directory = ClusterDirectory::open(dir)?;
    let file = &directory.file;
    let actual = file.nodes.len();
    if let Some(nodes) = args.nodes.map(usize::from).filter(|nodes| *nodes != actual) {
        let advice = if nodes > actual {
            format!("use `raftdeck add n{}` to grow it", actual + 1)
        } else {
            "use `raftdeck remove` to shrink it".into()
        };
        return Err(format!("this cluster was created with {}; {advice}", count(actual, "node")).into());
    }
    let edit_file_error = |why: &str| Err(format!("this cluster {why} {}", dir.join(CLUSTER_FILE).display()).into());
    let replicas = if file.groups.count == 1 { actual } else { file.groups.replicas };
    for (noun, wanted, actual) in [("group", args.groups, file.groups.count), ("replica", args.replicas, replicas)] {
        if let Some(wanted) = wanted.filter(|wanted| usize::from(*wanted) != actual) {
            return Err(format!(
                "this cluster has {}, not {wanted}; --{noun}s is for a new cluster",
                count(actual, noun)
            )
            .into());
        }
    }
    let zones = file.nodes.iter().map(|node| &node.zone).collect::<BTreeSet<_>>().len();
    if let Some(wanted) = args.zones.filter(|wanted| usize::from(*wanted) != zones) {
        return Err(
            format!("this cluster has {}, not {wanted}; use `raftdeck add --zone`", count(zones, "zone")).into()
        );
    }
    if args.replace_after.is_some_and(|seconds| seconds != file.groups.replace_after_s) {
        return edit_file_error(&format!(
            "replaces a node after {} s; to change that, edit [groups] in",
            file.groups.replace_after_s
        ));
    }
    let first = file.nodes.first();
    if let (Some(base), Some(port)) = (args.base_port, first.map(|node| node.api.port()))
        && base != port
    {
        return edit_file_error(&format!("uses ports from {port} on; to change them, edit"));
    }
    // A stored cluster file may have only the slow timers, so accept those too.
    if args.slow && ![Timing::slow_motion(), Timing::slow()].contains(&file.timing) {
        return edit_file_error(
            "does not run in slow motion; start a second one with `--dir slow`, or edit [timing] in",
        );
    }
    if let Some(handlers) = &args.handlers
        && ClusterFile::load_handlers(handlers)? != file.handlers
        && resolved_handlers(handlers)? != file.handlers
    {
        return edit_file_error("has other handlers; to change them, edit");
    }
    // Extra ports, fault injection and TLS can be added to an existing cluster, but only while all nodes are down.
    let mut added = Vec::new();
    for (optional_port, wanted) in args.optional_ports() {
        match first.and_then(optional_port.of).map(Address::port) {
            Some(port) if port != wanted => {
                return edit_file_error(&format!(
                    "serves {} from port {port} on; to change that, edit",
                    optional_port.serves
                ));
            }
            Some(_) => {}
            None => added.push((optional_port, wanted)),
        }
    }
    let is_running = file.nodes.iter().any(|node| directory.process(node).is_some());
    let adds_tls = file.tls.is_none() && (args.tls || (!is_running && !file.allow_plaintext && needs_tls()));
    let missing = if args.enable_faults && !file.enable_faults {
        Some(("fault injection".into(), "--enable-faults".into()))
    } else if adds_tls {
        Some(("TLS".into(), "--tls".into()))
    } else {
        added.first().map(|(optional_port, _)| {
            (format!("a port for {}", optional_port.serves), format!("{} P", optional_port.option))
        })
    };
    let Some((what, option)) = missing else { return Ok(directory) };
    if is_running {
        let advice = format!("run `raftdeck down`, then `raftdeck up {option}`");
        return Err(format!("the nodes run without {what}; {advice}").into());
    }
    let mut nodes = file.nodes.clone();
    added.iter().try_for_each(|(optional_port, port)| optional_port.add(&mut nodes, *port))?;
    let change = |file: &mut ClusterFile| {
        file.enable_faults |= args.enable_faults;
        file.tls = file.tls.take().or(adds_tls.then(own_tls));
        for (node, with_port) in file.nodes.iter_mut().zip(nodes) {
            node.etcd = with_port.etcd;
            node.http = with_port.http;
        }
    };
    let mut planned = file.clone();
    if dry_run {
        change(&mut planned);
        return Ok(ClusterDirectory::planned(dir, planned)?);
    }
    Ok(directory.change(change)?)
}

#[derive(Serialize)]
struct PlannedNode<'a> {
    id: &'a str,
    name: &'a str,
    /// The commands that would start the node.
    run: Vec<Vec<String>>,
}

fn dry_run(
    directory: &ClusterDirectory,
    stopped_nodes: &[&NodeEntry],
    terminal: Option<&Terminal>,
) -> Result<Outcome, Failure> {
    let mut nodes = Vec::new();
    for (index, node) in stopped_nodes.iter().enumerate() {
        nodes.push(PlannedNode { id: &node.name, name: &node.name, run: directory.plan(node, terminal, index == 0)? });
    }
    let lines: Vec<String> = nodes.iter().flat_map(|node| &node.run).map(|words| shell_line(words)).collect();
    let text = if lines.is_empty() { "nothing to start: all nodes are running".into() } else { lines.join("\n") };
    Ok(Outcome::reported_by_nodes(&nodes, text))
}

/// Formats the closing message of `up`: how many nodes were started, and some commands to try next.
fn next_steps(directory: &ClusterDirectory, dir: &Path, started: usize, is_held: bool) -> String {
    let summary =
        if started == 0 { "already running".to_owned() } else { format!("{} started", count(started, "node")) };
    let tab = directory.file.nodes.iter().find_map(|node| directory.tab(node));
    let attach = tab.and_then(|tab| tab.terminal.attach()).map(|attach| format!("  {attach}    show the nodes"));
    let dir_option = if dir == Path::new(DEFAULT_DIR) { String::new() } else { format!(" --dir {}", shell_path(dir)) };
    let lines = std::iter::once(format!("{summary} in {}", directory.dir.display())).chain(attach).chain([
        if is_held {
            format!("  raftdeck{dir_option} release    end the hold since the restore, and run the jobs")
        } else {
            format!("  raftdeck{dir_option} submit echo hello --wait    run a job")
        },
        format!("  raftdeck{dir_option}    open the console"),
        format!("  raftdeck{dir_option} down    stop the nodes"),
    ]);
    lines.collect::<Vec<_>>().join("\n")
}

#[derive(Clone, Debug, Args)]
pub struct Down {
    /// Release running jobs immediately instead of waiting for them
    #[arg(long)]
    now: bool,
}

#[derive(Debug)]
pub struct LocalNodes {
    cluster: String,
    directory: ClusterDirectory,
    running: Vec<String>,
}

#[derive(Serialize)]
struct StoppedNode<'a> {
    id: &'a str,
    name: &'a str,
    pid: Option<u32>,
    ended: &'static str,
}

impl Change for Down {
    const ROLES: Roles = roles::OPERATORS;
    const IMPACT: Impact = Impact::Changes(ActionKind::Request);
    const RUNS: Runs = Runs::Uninterrupted;
    const SHOWN: Shown = Shown::Page;
    const STATUSES: Statuses = Statuses::Unused;

    type Facts = LocalNodes;
    type Plan = ClusterDirectory;

    async fn read(&self, context: &Context) -> Result<Self::Facts, Failure> {
        let directory = ClusterDirectory::open(&context.cluster_args.local_dir("down")?)?;
        let running = directory.file.nodes.iter().filter(|node| directory.process(node).is_some());
        let running = running.map(|node| node.name.clone()).collect();
        Ok(LocalNodes { cluster: Target::of_directory(&directory).name(), directory, running })
    }

    fn plan(&self, _: &Snapshot, nodes: &Self::Facts) -> Result<(Self::Plan, Preview), Failure> {
        let LocalNodes { cluster, directory, running } = nodes;
        let now =
            if running.is_empty() { "no node runs".to_owned() } else { format!("running: {}", running.join(", ")) };
        let note =
            if self.now { "Running jobs are released at once." } else { "Running jobs get some time to finish." };
        let mut preview = Preview {
            note: note.into(),
            loses_quorum: true,
            ..Preview::new(format!("Stop cluster {cluster}?"), now, "all local nodes are stopped; their data is kept")
        };
        // Only offer `up` as an undo if all nodes run, since it would also start nodes that are down now.
        if running.len() == directory.file.nodes.len() {
            preview = preview.with_undo(&["up"]);
        }
        Ok((directory.clone(), preview))
    }

    async fn apply(&self, directory: Self::Plan, context: &Context) -> Result<Outcome, Failure> {
        let nodes: Vec<&NodeEntry> = directory.file.nodes.iter().collect();
        join_all(nodes.iter().map(|node| ready::adopt(&directory, node))).await;
        // While `notice` is alive, the user is told if running jobs are delaying the shutdown.
        let notice = (!self.now).then(|| directory.notify_if_draining_is_slow(context.out.caller.clone()));
        let stopped = if self.now { directory.stop_now(&nodes) } else { directory.stop(&nodes) };
        drop(notice);
        nodes.iter().for_each(|node| directory.close_tab(node));
        let mut reports = Vec::new();
        let mut lines = Vec::new();
        for (stopped, NodeEntry { name, .. }) in stopped.into_iter().zip(nodes) {
            let (pid, ended) = match stopped {
                Stopped::NotRunning => (None, "was not running"),
                Stopped::Ended { pid } => (Some(pid), "stopped"),
                Stopped::Killed { pid } => (Some(pid), "killed"),
            };
            reports.push(StoppedNode { id: name, name, pid, ended });
            let pid = pid.map_or_else(String::new, |pid| format!(" (pid {pid})"));
            lines.push(format!("{name} {ended}{pid}"));
        }
        Ok(Outcome::reported_by_nodes(&reports, lines.join("\n")))
    }
}

/// Warns if a new cluster's groups can never survive the loss of a node. A single group is exempt, because it gains a
/// replica with each added node.
pub fn warn_of_few_replicas(file: &ClusterFile, out: &Out) {
    const FAULT_TOLERANT_MIN: usize = 3;
    if file.groups.count == 1 || file.groups.replicas >= FAULT_TOLERANT_MIN {
        return;
    }
    let (replicas, risk) = match file.groups.replicas {
        1 => ("a single replica", "a lost disk loses its queues"),
        _ => ("two replicas", "a lost node stops its queues"),
    };
    out.warn(&format!(
        "each group has {replicas} for good, even if you add nodes, so {risk}; to avoid that, begin with three nodes and replicas, or with one group"
    ));
}

#[cfg(test)]
mod tests {
    use raftdeck_shared::wire::{Membership, NodeStatus};

    use super::*;

    /// Regression: a removal that timed out was completed later, and `up` did not report the node that still ran.
    #[test]
    fn a_removed_node_that_still_runs_is_reported() {
        let directory = ClusterDirectory::planned(Path::new("d"), new_file(ports::free(3).unwrap())).unwrap();
        let status = |node| {
            let voters = vec![1, 2];
            let membership = Some(Membership { voters: voters.clone(), ..Membership::default() });
            NodeStatus { node, voters, membership, ..NodeStatus::default() }
        };
        let snapshot = crate::tests::snapshot(3, &[1, 2, 3].map(status));
        assert_eq!(removed_but_running(&directory, &snapshot), ["n3"]);
    }
}
