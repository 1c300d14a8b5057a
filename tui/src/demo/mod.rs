//! `demo`: opens the console on a temporary cluster with faults enabled, a steady job load, and sample data.
//!
//! Invariant: whether the demo finishes, fails or is interrupted, its nodes are stopped, their tabs are closed and its
//! directory is removed (see [`Temporary`]). After SIGKILL, only the directory remains, until the next demo.

mod narration;
mod own_tmux;
mod shop;
mod showcase;
mod summary;

use std::{
    io::{self, IsTerminal as _},
    sync::Arc,
    time::Duration,
};

use anyhow::Context as _;
use clap::Args;
use raftdeck_admin::{
    cluster::tab_args::TabArgs,
    command::{ANYBODY, Context, Execute, Impact, Outcome, Roles, Runs},
    connect::Target,
    failure::{Failure, print_to_stderr},
    launch::{
        Shape, Terminal, new_file, ports,
        temporary::Temporary,
        terminals::{OWN_TMUX, TMUX},
    },
    list::Reader,
    load::ledger::Ledger,
    out::Out,
    signals::Signals,
};
use raftdeck_console::{self, io::settings::ConsoleArgs};
use raftdeck_shared::cluster::{ClusterFile, NODES_MAX, Timing};

use self::{own_tmux::Outer, summary::Summary};
use crate::with_console::WithConsole;

const HINT: &str = "Try this: K kills the leader, x cuts it off, v shows the picture, ? helps";
const HINT_SLOW: &str = "Try this: p stops time, ] steps on, x cuts off, w writes x, J runs a job";

/// Jobs per second.
const RATE: u32 = 5;

/// How long the final check waits for a leader, at normal speed.
const FINAL_READ_TIMEOUT: Duration = Duration::from_secs(3);

/// The job lease. It is long enough to outlast an election on a busy machine, and for most jobs to finish without a
/// renewal. It is short enough that the user sees the jobs of a killed node resume elsewhere.
pub(super) const LEASE_MS: u64 = 6_000;

/// Relaxed timeouts. The demo is often an unoptimised build on a laptop that is also compiling, so a node may be
/// starved of CPU for longer than the default election timeout. A killed leader is still replaced quickly, because its
/// followers see their connections close.
const TIMING: Timing = Timing {
    tick_ms: 50,
    heartbeat_ms: 200,
    election_min_ms: 1_000,
    election_max_ms: 1_600,
    always_wait: false,
    message_delay_ms: 0,
};

#[derive(Debug, Args)]
pub struct Demo {
    /// Number of nodes
    #[arg(long, value_name = "N", default_value_t = 5, value_parser = clap::value_parser!(u8).range(1..=NODES_MAX as i64))]
    nodes: u8,
    /// Run in slow motion, without background jobs: timers and messages are slow enough to watch
    #[arg(long)]
    slow: bool,
    #[command(flatten)]
    tab_args: TabArgs,
    /// Stop after this many seconds [default: 20 without a terminal]
    #[arg(long, value_name = "S", value_parser = clap::value_parser!(u64).range(3..=86_400))]
    seconds: Option<u64>,
}

impl Execute for WithConsole<Demo> {
    const ROLES: Roles = ANYBODY;
    const IMPACT: Impact = Impact::ReadOnly;
    const RUNS: Runs = Runs::InShellOnly("it opens a console of its own");

    async fn run(&self, context: &Context) -> Result<Outcome, Failure> {
        run(&self.args, self.for_own_cluster()?, &context.out).await
    }
}

async fn run(args: &Demo, console_args: &ConsoleArgs, out: &Out) -> Result<Outcome, Failure> {
    let mut signals = Signals::listen().context("demo")?;
    let mut file = new_file(ports::free(usize::from(args.nodes))?);
    file.enable_faults = true;
    if args.slow {
        file.slow_down();
    } else {
        file.timing = TIMING;
        file.executor.lease_ms = LEASE_MS;
    }
    // If another demo process started us inside its own tmux (see `own_tmux`), pass our summary to it for printing.
    if let Some(outer) = Outer::find()? {
        let shown = async {
            let terminal = args.tab_args.find(Some(TMUX.name), &file.cluster_id, out)?;
            show(args, file, terminal.as_ref(), console_args, &mut signals).await
        };
        let summary = shown.await.unwrap_or_else(|failure| Summary::of_failure(&failure));
        return Outcome::after_handover(outer.hand_over(&summary));
    }
    let terminal = find_terminal(&args.tab_args, &file.cluster_id, out)?;
    // Without a terminal, or with `--json`, narrate a scripted demo instead of opening the console.
    if !io::stdout().is_terminal() || out.json {
        let nodes = create(&file, terminal.as_ref())?;
        if let Some(attach) = terminal.and_then(|terminal| terminal.attach()) {
            out.note(&format!("demo: `{attach}` shows the nodes"))?;
        }
        signals.or("demo", nodes.start()).await?;
        return signals.or("demo", narration::run(&Target::of_directory(&nodes.directory), args.seconds, out)).await;
    }
    raftdeck_console::need_terminal("raftdeck demo --json")?;
    let summary = if terminal.as_ref().is_some_and(Terminal::is_own_tmux) {
        own_tmux::run(args.tab_args.shape().unwrap_or(Shape::Tab), &mut signals).await?
    } else {
        show(args, file, terminal.as_ref(), console_args, &mut signals).await?
    };
    Ok(summary.into_outcome())
}

/// Finds the terminal in which to show the nodes. Unlike `up`, the demo only opens tabs on request. For panes we prefer
/// tmux, since no other terminal arranges them around the console.
fn find_terminal(tab_args: &TabArgs, cluster_id: &str, out: &Out) -> Result<Option<Terminal>, Failure> {
    match (tab_args.chosen(), tab_args.shape()) {
        (Some(named), _) => tab_args.find(Some(&named), cluster_id, out),
        (None, None) => Ok(None),
        (None, Some(Shape::Tab)) => tab_args.find(None, cluster_id, out),
        (None, Some(Shape::Pane)) => {
            let in_tmux =
                [TMUX.name, OWN_TMUX.name].iter().find_map(|name| tab_args.find(Some(name), cluster_id, out).ok());
            in_tmux.map_or_else(|| tab_args.find(None, cluster_id, out), Ok)
        }
    }
}

/// Creates the cluster. Opens all tabs before starting any node, so that the nodes' timers start together.
fn create(file: &ClusterFile, terminal: Option<&Terminal>) -> Result<Temporary, Failure> {
    print_to_stderr("starting the nodes ..");
    let nodes = Temporary::create_demo(file)?;
    if let Some(terminal) = terminal {
        for node in &nodes.directory.file.nodes {
            nodes.directory.open_tab(node, terminal)?;
        }
    }
    Ok(nodes)
}

/// Starts the cluster and runs the console on it.
async fn show(
    args: &Demo,
    mut file: ClusterFile,
    terminal: Option<&Terminal>,
    console_args: &ConsoleArgs,
    signals: &mut Signals,
) -> Result<Summary, Failure> {
    if args.slow {
        // The nodes then run only the queue `stage`. Other claims would bury the presenter's jobs in the logs.
        file.executor.concurrency = 0;
    }
    let nodes = create(&file, terminal)?;
    let target = Target::of_directory(&nodes.directory);
    let ledger = Arc::new(Ledger::default());
    let read_timeout = file.timing.stretch(FINAL_READ_TIMEOUT);
    let reader = Reader::new(target.clone(), target.client()?, read_timeout);
    // In slow motion we submit no jobs of our own, so that the audience can follow each log entry.
    let workload = if args.slow {
        signals.or("demo", nodes.start_without_leader()).await?;
        None
    } else {
        signals.or("demo", nodes.start()).await?;
        let mut shop = self::shop::start(Arc::new(target.client()?), Arc::clone(&ledger), RATE);
        let ledger = Arc::clone(&ledger);
        let reader = reader.clone();
        shop.spawn(async move { ledger.keep_checking(&reader).await });
        Some((shop, signals.or("demo", self::showcase::start(&target)).await?))
    };
    let hint = if args.slow { HINT_SLOW } else { HINT };
    let console_args = &ConsoleArgs { hint: Some(hint), ledger: Some(Arc::clone(&ledger)), ..console_args.clone() };
    // No need to watch for signals here. The console handles them itself, and restores the terminal before it returns.
    let length = args.seconds.map_or(Duration::MAX, Duration::from_secs);
    tokio::time::timeout(length, raftdeck_console::run(&target, console_args)).await.unwrap_or(Ok(()))?;
    drop(workload);
    let tally = ledger.final_check(&reader, read_timeout).await;
    Ok(Summary::new(&nodes.faults(), &tally))
}
