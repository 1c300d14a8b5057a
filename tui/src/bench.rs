//! `bench`: starts or connects to a cluster, measures it with `raftdeck_bench`, and prints the results.
//!
//! Invariant: a temporary cluster's processes and directory are removed however the command ends (see [`Temporary`]).

use std::{
    collections::BTreeMap,
    net::SocketAddr,
    path::{Path, PathBuf},
    time::Instant,
};

use anyhow::Context as _;
use futures_util::future::LocalBoxFuture;
use raftdeck_admin::{
    command::{ANYBODY, Change, Context, Impact, Outcome, Preview, Roles, Runs, Shown, Statuses},
    connect::{Target, ready},
    failure::Failure,
    launch::{ClusterDirectory, binary, new_file, ports, process, temporary::Temporary},
    out::Out,
    signals::Signals,
};
use raftdeck_bench::{Args, Case, Cluster, Measured, Plan, WAITING_HANDLER};
use raftdeck_cluster::snapshot::{self, Snapshot};
use raftdeck_shared::{client::ClusterCredentials, cluster::Handler};

#[derive(Clone, Debug, clap::Args)]
pub struct Bench {
    #[command(flatten)]
    args: Args,
}

#[derive(Debug)]
pub enum Subject {
    Throwaway,
    Running { quorum: String },
}

impl Change for Bench {
    const ROLES: Roles = ANYBODY;
    const IMPACT: Impact = Impact::ChangesIfNamed;
    const RUNS: Runs = Runs::InShellOnly("the console would distort its figures");
    const SHOWN: Shown = Shown::Page;
    const STATUSES: Statuses = Statuses::Unused;

    type Facts = Subject;
    type Plan = Plan;

    async fn read(&self, context: &Context) -> Result<Self::Facts, Failure> {
        // Ignore environment variables. We only put load on a running cluster if the command line names it.
        if !context.cluster_args.names_running_cluster() {
            return Ok(Subject::Throwaway);
        }
        let cluster = context.for_preview(async { context.target()?.snapshot().await }).await?;
        Ok(Subject::Running { quorum: cluster.map(|cluster| cluster.quorum()).unwrap_or_default() })
    }

    fn plan(&self, _: &snapshot::Snapshot, subject: &Self::Facts) -> Result<(Self::Plan, Preview), Failure> {
        let plan =
            raftdeck_bench::plan(&self.args, matches!(subject, Subject::Running { .. })).map_err(Failure::Usage)?;
        let preview = match subject {
            Subject::Throwaway => {
                Preview::new("Run a benchmark?", "a throwaway cluster is started", "that cluster is removed")
            }
            Subject::Running { quorum } => Preview {
                note: "Its finished jobs count against retention, so older ones may be deleted.".into(),
                ..Preview::new(
                    "Put the load of a benchmark on this cluster?",
                    quorum,
                    "other clients are slower until it ends",
                )
            },
        };
        Ok((plan, preview))
    }

    async fn apply(&self, plan: Self::Plan, context: &Context) -> Result<Outcome, Failure> {
        let cluster_args = &context.cluster_args;
        let running = if cluster_args.names_running_cluster() { Some(Target::find(cluster_args)?) } else { None };
        let measured = measure_all(&plan, running.as_ref(), cluster_args.dir.as_deref(), &context.out);
        Signals::listen().context("bench")?.or("bench", measured).await?;
        Ok(Outcome::PRINTED)
    }
}

async fn measure_all(plan: &Plan, running: Option<&Target>, parent: Option<&Path>, out: &Out) -> Result<(), Failure> {
    let mut violations = 0;
    let mut is_first = true;
    let mut measure = async |case: &Case| -> Result<Measured, Failure> {
        let cluster = match running {
            Some(target) => BenchCluster::of_running(target).await?,
            None => BenchCluster::start(case, parent).await?,
        };
        if is_first {
            is_first = false;
            warn_if_unoptimized(&cluster.snapshot);
        }
        let measured = raftdeck_bench::measure(case, &cluster).await.map_err(|error| error.to_string())?;
        violations += measured.violations();
        Ok(measured)
    };
    match plan {
        Plan::Cases(cases) => {
            for case in cases {
                let measured = measure(case).await?;
                out.print(&measured, || measured.to_string())?;
            }
        }
        Plan::Tables(tables) => {
            for table in tables {
                let mut rows = Vec::new();
                for case in &table.cases {
                    rows.push(measure(case).await?);
                    if out.json {
                        out.print(rows.last().expect("just added"), String::new)?;
                    }
                }
                out.note(&table.format(&rows))?;
            }
        }
    }
    if violations > 0 {
        return Err(format!("bench: {violations} acknowledged jobs were lost or completed twice").into());
    }
    Ok(())
}

fn warn_if_unoptimized(snapshot: &Snapshot) {
    let nodes = snapshot.nodes.iter().filter(|row| row.status().is_some_and(|status| status.unoptimized));
    let names: Vec<String> =
        nodes.map(|row| row.name.clone()).chain(cfg!(debug_assertions).then(|| "bench".into())).collect();
    if !names.is_empty() {
        eprintln!(
            "warning: not optimized, so these figures are far too slow: {}; build with --release",
            names.join(", ")
        );
    }
}

/// The cluster that one benchmark case runs against.
struct BenchCluster {
    target: Target,
    snapshot: Snapshot,
    /// The temporary cluster, if we started one for this case.
    temporary: Option<Temporary>,
}

impl BenchCluster {
    async fn of_running(target: &Target) -> Result<BenchCluster, Failure> {
        Ok(BenchCluster { target: target.clone(), snapshot: target.snapshot().await?, temporary: None })
    }

    /// Starts a temporary cluster in a new directory under `parent`.
    async fn start(case: &Case, parent: Option<&Path>) -> Result<BenchCluster, Failure> {
        let mut file = new_file(ports::free(usize::from(case.nodes))?);
        file.groups.count = case.groups.into();
        // The benchmark completes the jobs itself.
        file.executor.concurrency = 0;
        file.handlers.insert(WAITING_HANDLER.to_owned(), Handler { external: true, ..Handler::default() });
        let nodes = Temporary::create("bench", parent, &file)?;
        let snapshot = nodes.start().await?;
        Ok(BenchCluster { target: Target::of_directory(&nodes.directory), snapshot, temporary: Some(nodes) })
    }

    fn directory(&self) -> Result<&ClusterDirectory, String> {
        self.temporary
            .as_ref()
            .map(|temporary| &temporary.directory)
            .ok_or_else(|| "a running cluster is left as it is".to_owned())
    }
}

impl Cluster for BenchCluster {
    fn addresses(&self) -> Vec<String> {
        self.target.addresses().collect()
    }

    fn credentials(&self) -> ClusterCredentials {
        self.target.credentials.clone()
    }

    fn nodes(&self) -> usize {
        self.snapshot.present().count()
    }

    fn pids(&self) -> BTreeMap<String, u32> {
        if let Ok(directory) = self.directory() {
            let nodes = directory.file.nodes.iter();
            return nodes.filter_map(|node| Some((node.name.clone(), directory.process(node)?.pid))).collect();
        }
        // For a running cluster, only trust a pid if the node is on this machine and that process runs the node's
        // binary.
        let is_local = |api: &str| api.parse::<SocketAddr>().is_ok_and(|api| api.ip().is_loopback());
        let local = self.snapshot.nodes.iter().filter(|row| is_local(&row.api));
        let pids = local.filter_map(|row| Some((row.name.clone(), row.status()?.pid)));
        pids.filter(|(_, pid)| process::program(*pid).as_deref() == Some(binary::NAME)).collect()
    }

    fn data_dir(&self) -> Option<PathBuf> {
        self.directory().ok().map(|directory| directory.dir.clone())
    }

    fn kill_leader(&self) -> LocalBoxFuture<'_, Result<(String, Instant), String>> {
        Box::pin(async {
            let snapshot = self.target.query_nodes().await.snapshot();
            let name = snapshot.name(snapshot.selected_group().leader.ok_or("no leader to kill")?);
            let directory = self.directory()?;
            let process = directory.process(directory.node(&name)?).ok_or_else(|| format!("{name} is not running"))?;
            let killed = Instant::now();
            process.kill();
            Ok((name, killed))
        })
    }

    fn restart(&self, node: String) -> LocalBoxFuture<'_, Result<(), String>> {
        Box::pin(async move {
            let directory = self.directory()?;
            let started = directory.restart_node(&node)?;
            ready::wait_for_node(directory, directory.node(&node)?, &started).await?;
            ready::wait_until_caught_up(directory, &node).await
        })
    }
}
