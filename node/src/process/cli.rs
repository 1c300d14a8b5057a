//! The command line of `raftdeck-node`: one node of a cluster, in the foreground.
//!
//! Exit status: 0 when it was asked to stop, 1 when it cannot start or continue (one line gives the reason), 2 for
//! wrong usage.

use std::{
    env,
    fs::File,
    io::{self, Write as _},
    os::unix::process::CommandExt as _,
    path::PathBuf,
    process::Command,
    sync::Mutex,
    time::{Duration, Instant},
};

use clap::{Arg, ArgMatches, Args, CommandFactory as _, FromArgMatches as _, Parser, Subcommand, ValueEnum};
use raftdeck_host::{legacy, resources::free_space, telemetry::recent_log::RecentLog};
use raftdeck_replica::storage::StorageError;
use raftdeck_shared::{
    cluster::{ClusterFile, Given, NodeEntry, SETTINGS, SWITCH},
    system,
};
use tokio::{
    runtime::Builder,
    signal::unix::{SignalKind, signal},
    sync::watch,
};
use tracing::{error, warn};
use tracing_subscriber::{
    Layer as _,
    filter::Targets,
    fmt::writer::{BoxMakeWriter, MakeWriterExt as _},
    prelude::*,
};

use super::{
    check::{self, Missing},
    health_check,
    node::{self, NodeError, Options},
    tab,
};

/// A wrapper may pass on a signal that the node has got by itself. That is no second one.
const SAME_SIGNAL_WITHIN: Duration = Duration::from_millis(100);

/// One node of a Raftdeck cluster.
#[derive(Debug, Parser)]
#[command(version = raftdeck_shared::version::with_commit(), subcommand_negates_reqs = true, args_conflicts_with_subcommands = true)]
struct Arguments {
    #[command(subcommand)]
    tool: Option<Tool>,
}

#[derive(Debug, Subcommand)]
enum Tool {
    /// Check a cluster file: print a line for each mistake, and a warning for each program or certificate that this machine lacks.
    /// Exits with 1 if there are mistakes, and with 2 if the file cannot be read
    Check {
        file: PathBuf,
        /// Count what this machine lacks as a mistake
        #[arg(long)]
        machine: bool,
        /// Check as with --machine, and require the certificate of this node
        #[arg(long)]
        node: Option<String>,
        /// Check only the file, for a machine that runs no node
        #[arg(long, conflicts_with_all = ["node", "machine"])]
        file_only: bool,
    },
    /// Ask the running node for its health. Exits with 1 if it does not answer or has no leader
    Health(Which),
}

#[derive(Debug, Args)]
struct Run {
    #[command(flatten)]
    which: Which,
    /// The data directory
    #[arg(long, env = "RAFTDECK_DATA")]
    data: PathBuf,
    /// Also write the log to this file
    #[arg(long, env = "RAFTDECK_LOG_FILE")]
    log_file: Option<PathBuf>,
    /// The format of the log
    #[arg(long, env = "RAFTDECK_LOG_FORMAT", value_enum, default_value_t = LogFormat::Text)]
    log_format: LogFormat,
}

#[derive(Debug, Args)]
struct Which {
    /// The cluster file
    #[arg(long, env = "RAFTDECK_CLUSTER")]
    cluster: PathBuf,
    /// The node, by name or number
    #[arg(long, env = legacy::name_variable(env::var_os("RAFTDECK_NODE").as_deref()))]
    node: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum LogFormat {
    Text,
    /// One object a line
    Json,
}

/// Returns the parser of the command line.
#[must_use]
pub fn parser() -> clap::Command {
    Run::augment_args(Arguments::command()).args(options())
}

/// The options of the cluster file, for this node.
fn options() -> impl Iterator<Item = Arg> {
    SETTINGS.into_iter().map(|(option, value, help)| {
        let arg = Arg::new(option).long(option).value_name(value).help(help);
        let arg =
            arg.help_heading("Settings of the cluster file, also in the environment (--metrics is RAFTDECK_METRICS)");
        match value {
            SWITCH => arg.num_args(0..=1).require_equals(true).default_missing_value("true"),
            _ => arg,
        }
    })
}

/// The settings that the command line or else the environment gives.
fn given(matches: &ArgMatches) -> Vec<Given> {
    let given = SETTINGS.into_iter().filter_map(|(option, ..)| {
        let variable = format!("RAFTDECK_{}", option.to_uppercase().replace('-', "_"));
        let (origin, value) = match matches.get_one::<String>(option) {
            Some(value) => (format!("--{option}"), value.clone()),
            None => (variable.clone(), env::var(variable).ok().filter(|value| !value.is_empty())?),
        };
        Some(Given { option, origin, value })
    });
    given.collect()
}

impl Which {
    fn load(&self, given: &[Given]) -> anyhow::Result<(ClusterFile, NodeEntry)> {
        let mut cluster = ClusterFile::load_with(&self.cluster, &self.node, given)?;
        if let Some(tls) = &mut cluster.tls {
            tls.certificates = tls.folder(&self.cluster);
        }
        let Some(node) = cluster.node(&self.node).cloned() else {
            let names: Vec<&str> = cluster.nodes.iter().map(|n| n.name.as_str()).collect();
            let path = self.cluster.display();
            anyhow::bail!("{path}: there is no node {:?}; it has {}", self.node, names.join(", "));
        };
        Ok((cluster, node))
    }
}

/// Runs a command of `raftdeck-node`, and ends the process.
#[tokio::main(flavor = "current_thread")]
pub async fn main() {
    let matches = parser().get_matches();
    let Arguments { tool } = Arguments::from_arg_matches(&matches).unwrap_or_else(|error| error.exit());
    let given = given(&matches);
    let status = match tool {
        Some(Tool::Check { file, machine, node, file_only }) => {
            let missing = if file_only {
                Missing::Ignore
            } else if machine || node.is_some() {
                Missing::Fail
            } else {
                Missing::Warn
            };
            check::run(&file, node.as_deref(), missing)
        }
        Some(Tool::Health(which)) => health(&which, &given).await,
        None => run_node(Run::from_arg_matches(&matches).unwrap_or_else(|error| error.exit()), &given).await,
    };
    // Ends all tasks at once: after a failed write, their answers cannot be trusted. Threads may still copy the state database.
    std::process::exit(status)
}

async fn health(which: &Which, given: &[Given]) -> i32 {
    let asked = async {
        let (cluster, node) = which.load(given)?;
        health_check::ask(&cluster, &node).await.map_err(anyhow::Error::msg)
    };
    match asked.await {
        Ok(()) => 0,
        Err(error) => {
            eprintln!("error: {error}");
            1
        }
    }
}

async fn run_node(run: Run, given: &[Given]) -> i32 {
    let (log_file, log_format) = (run.log_file.clone(), run.log_format);
    let ended = start(run, given).await;
    tab::close();
    let Err(error) = ended else { return 0 };
    let line = format!("error: {error}");
    match log_format {
        LogFormat::Json => error!("{error}"),
        LogFormat::Text => {
            eprintln!("{line}");
            if let Some(mut file) = log_file.and_then(|path| File::options().append(true).open(path).ok()) {
                let _ = writeln!(file, "{line}"); // If this fails, the error is still on stderr.
            }
        }
    }
    let starts_again = match error.downcast_ref() {
        Some(NodeError::Storage { source: StorageError::Diverged(_), .. }) => true,
        // The next start has the space of the reserve.
        Some(NodeError::Storage { data, .. }) => free_space::can_release_reserve(data),
        _ => false,
    };
    if starts_again {
        eprintln!("error: cannot start again: {}", start_again());
    }
    1
}

/// Replaces this process by a new one with the same arguments. Returns only if that fails.
fn start_again() -> io::Error {
    let program = env::current_exe();
    program.map_or_else(|error| error, |program| Command::new(program).args(env::args_os().skip(1)).exec())
}

async fn start(run: Run, given: &[Given]) -> anyhow::Result<()> {
    start_log(run.log_file, run.log_format)?;
    // Systems begin with a limit that is below the number of connections that a node serves.
    if let Err(error) = system::raise_open_files_limit() {
        warn!("the limit of open files cannot be raised: {error}");
    }
    let (cluster, node) = run.which.load(given)?;
    #[cfg(feature = "otel")]
    raftdeck_host::telemetry::traces::start(&node.name)?;
    let (stop, stops) = watch::channel(false);
    tokio::spawn(wait_for_signal(stop)?);
    let threads = cluster.cpu.threads();
    let running = node::run(Options { cluster, node, data: run.data }, stops);
    if threads == 1 {
        // No message then costs the wake-up of another thread.
        return Ok(running.await?);
    }
    // Each group and each connection is a task, which any of the threads runs. They end with the process.
    let runtime = Builder::new_multi_thread().worker_threads(threads).thread_name("worker").enable_all().build()?;
    Ok(Box::leak(Box::new(runtime)).spawn(running).await??)
}

/// Logs to stderr, and to `file` if given. `RUST_LOG` sets the level, also for each target: `info,raftdeck=debug`.
fn start_log(file: Option<PathBuf>, format: LogFormat) -> anyhow::Result<()> {
    let filter = std::env::var("RUST_LOG").ok().and_then(|levels| levels.parse::<Targets>().ok());
    let filter = filter.unwrap_or_else(|| "info,h2=warn,tonic=warn".parse().expect("a valid filter"));
    let is_tab = format == LogFormat::Text && tab::open(file.as_deref());
    let stderr = if is_tab { BoxMakeWriter::new(tab::Lines::default) } else { BoxMakeWriter::new(io::stderr) };
    let stderr = RecentLog::default.and(stderr);
    let writer = match file {
        None => BoxMakeWriter::new(stderr),
        Some(path) => {
            let open = File::options().create(true).append(true).open(&path);
            let file = open.map_err(|e| anyhow::anyhow!("log file {}: {e}", path.display()))?;
            BoxMakeWriter::new(stderr.and(Mutex::new(file)))
        }
    };
    let log = tracing_subscriber::fmt::layer().with_ansi(false).with_target(false).with_writer(writer);
    let log = if format == LogFormat::Json { log.json().boxed() } else { log.boxed() };
    tracing_subscriber::registry().with(filter).with(log).init();
    // A panic is written to the log as well.
    std::panic::set_hook(Box::new(|panic| tracing::error!("{panic}")));
    Ok(())
}

fn wait_for_signal(stop: watch::Sender<bool>) -> io::Result<impl Future<Output = ()>> {
    let (mut term, mut interrupt) = (signal(SignalKind::terminate())?, signal(SignalKind::interrupt())?);
    Ok(async move {
        let mut first: Option<Instant> = None;
        loop {
            tokio::select! {
                _ = term.recv() => {}
                _ = interrupt.recv() => {}
            }
            if first.is_none_or(|first| first.elapsed() >= SAME_SIGNAL_WITHIN) {
                stop.send_replace(true);
            }
            first.get_or_insert_with(Instant::now);
        }
    })
}
