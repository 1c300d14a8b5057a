//! The `raftdeck-node` command line. Without a subcommand, it runs a single cluster node in the foreground.
//!
//! The exit status is 0 after a requested shutdown, 1 if the node cannot start or continue (with a one-line reason),
//! and 2 for a usage error.

use std::{env, io, os::unix::process::CommandExt as _, path::PathBuf, process::Command, sync::Arc};

use clap::{Arg, ArgMatches, Args, CommandFactory as _, FromArgMatches as _, Parser, Subcommand};
use raftdeck_platform::resources::free_space;
use raftdeck_replica::storage::StorageError;
use raftdeck_shared::{
    cluster::{ClusterFile, Given, NodeEntry, SETTINGS, SWITCH},
    system,
};
use tokio::runtime::Builder;
use tracing::warn;

use super::{
    check::{self, Missing},
    demo_data, health_check, init,
    log::{Log, LogOptions},
    node::{self, NodeError, Options},
    reload_socket::Reload,
    signals,
    tab::watcher,
    worker::Worker,
};
use crate::reload::FileSource;

/// Run one node of a Raftdeck cluster.
#[derive(Debug, Parser)]
#[command(version = raftdeck_shared::version::with_commit(), subcommand_negates_reqs = true, args_conflicts_with_subcommands = true)]
struct Arguments {
    #[command(subcommand)]
    tool: Option<Tool>,
}

#[derive(Debug, Subcommand)]
enum Tool {
    /// Validate a cluster file, and warn about programs or certificates that are missing on this machine.
    /// Exit with 1 if the file has errors, or with 2 if it cannot be read
    Check {
        /// Cluster file to validate
        file: PathBuf,
        /// Treat missing programs and certificates as errors
        #[arg(long)]
        machine: bool,
        /// Require this node's certificate; implies --machine
        #[arg(long)]
        node: Option<String>,
        /// Validate only the file; skip the checks of this machine and of the running cluster
        #[arg(long, conflicts_with_all = ["node", "machine"])]
        file_only: bool,
    },
    /// Check the health of a running node. Exit with 1 if it does not answer or has no leader
    Health(NodeSelector),
    /// Reload a node or worker on this Linux machine. Exit with 1 if its files are invalid
    Reload(Reload),
    /// Run the handlers of a cluster file in a separate worker process
    Worker(Worker),
    #[command(name = watcher::COMMAND, hide = true)]
    WatchTab,
}

#[derive(Debug, Args)]
struct RunArgs {
    #[command(flatten)]
    which: NodeSelector,
    /// Data directory
    #[arg(long, env = "RAFTDECK_DATA")]
    data: PathBuf,
    #[command(flatten)]
    log: LogOptions,
}

#[derive(Debug, Args)]
struct NodeSelector {
    /// Cluster file
    #[arg(long, env = "RAFTDECK_CLUSTER")]
    cluster: PathBuf,
    /// Name or id of the node
    #[arg(long, env = "RAFTDECK_NODE")]
    node: String,
}

#[must_use]
pub fn parser() -> clap::Command {
    RunArgs::augment_args(Arguments::command()).args(options())
}

/// Returns the flags that override cluster file settings for this node.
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

/// Collects setting overrides from flags and environment variables. A flag takes precedence over a variable.
fn given(matches: &ArgMatches) -> Vec<Given> {
    let given = SETTINGS.into_iter().filter_map(|(option, ..)| match matches.get_one::<String>(option) {
        Some(value) => Some(Given { option, origin: format!("--{option}"), value: value.clone() }),
        None => Given::from_environment(option),
    });
    given.collect()
}

impl NodeSelector {
    fn source(&self, given: &[Given]) -> FileSource {
        FileSource {
            path: self.cluster.clone(),
            node: Some(self.node.clone()),
            given: given.to_vec(),
            reload: Arc::default(),
        }
    }

    fn load(&self, given: &[Given]) -> anyhow::Result<(ClusterFile, NodeEntry)> {
        let cluster = self.source(given).load()?;
        let node = cluster.node(&self.node).expect("a loaded file has the node").clone();
        Ok((cluster, node))
    }
}

/// Runs the `raftdeck-node` command given on the command line, then exits the process.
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
            check::run(&file, node.as_deref(), missing).await
        }
        Some(Tool::Health(which)) => health(&which, &given).await,
        Some(Tool::Reload(reload)) => reload.run().await,
        Some(Tool::Worker(worker)) => run_daemon(&worker.log, worker.run()).await,
        Some(Tool::WatchTab) => watcher::run(),
        None => {
            let run = RunArgs::from_arg_matches(&matches).unwrap_or_else(|error| error.exit());
            run_daemon(&run.log, run_node(&run, &given)).await
        }
    };
    // Exit without waiting for other tasks: after a failed write, their responses cannot be trusted. Background threads
    // may also still be copying the state database.
    std::process::exit(status)
}

async fn health(which: &NodeSelector, given: &[Given]) -> i32 {
    let checked = async {
        let (cluster, node) = which.load(given)?;
        health_check::check(&cluster, &node).await.map_err(anyhow::Error::msg)
    };
    match checked.await {
        Ok(()) => 0,
        Err(error) => {
            eprintln!("error: {error}");
            1
        }
    }
}

/// Sets up the process (logging, limits), runs `daemon` as a node or worker, and returns the exit status.
async fn run_daemon(log: &LogOptions, daemon: impl Future<Output = anyhow::Result<()>>) -> i32 {
    if std::process::id() == 1 {
        match init::supervise().await {
            Ok(status) => return status,
            Err(error) => eprintln!("warning: orphaned processes will not be reaped: {error}"),
        }
    }
    let log = match Log::start(log) {
        Ok(log) => log,
        Err(error) => {
            eprintln!("error: {error}");
            return 1;
        }
    };
    // The default limit on open files is usually lower than the number of connections that a node accepts.
    if let Err(error) = system::raise_open_files_limit() {
        warn!("the limit of open files cannot be raised: {error}");
    }
    let ended = daemon.await;
    let status = log.finish(&ended);
    let Err(error) = ended else { return status };
    // A restart can fix two kinds of storage error. For those, restart in place instead of exiting.
    let should_restart = match error.downcast_ref() {
        Some(NodeError::Storage { source: StorageError::Diverged(_), .. }) => true,
        // Starting up deletes the reserve file, which frees disk space.
        Some(NodeError::Storage { data, .. }) => free_space::can_release_reserve(data),
        _ => false,
    };
    if should_restart {
        return log.finish(&Err(anyhow::anyhow!("cannot start again: {}", restart())));
    }
    status
}

/// Replaces this process with a new one that has the same arguments. Only returns if the exec fails.
fn restart() -> io::Error {
    let binary = env::current_exe();
    binary.map_or_else(|error| error, |binary| Command::new(binary).args(env::args_os().skip(1)).exec())
}

async fn run_node(run: &RunArgs, given: &[Given]) -> anyhow::Result<()> {
    if let Some(lock) = env::var_os(system::OWNER_LOCK_VARIABLE) {
        // A temporary cluster's data is useless once its owner has exited, so skip the graceful shutdown.
        system::when_unlocked(lock.into(), || std::process::exit(1));
    }
    let source = run.which.source(given);
    let stops = signals::listen(Arc::clone(&source.reload))?;
    let (cluster, node) = run.which.load(given)?;
    demo_data::apply(&run.data, &cluster.cluster_id)?;
    #[cfg(feature = "otel")]
    raftdeck_platform::telemetry::traces::start(&node.name)?;
    let threads = cluster.cpu.threads();
    let running = node::run(Options { cluster, node, data: run.data.clone(), source }, stops);
    if threads == 1 {
        // Stay on the current thread, so that passing a message never has to wake another thread.
        return Ok(running.await?);
    }
    // Each group and connection is a task that can run on any thread. The runtime lives until the process exits.
    let runtime = Builder::new_multi_thread().worker_threads(threads).thread_name("worker").enable_all().build()?;
    Ok(Box::leak(Box::new(runtime)).spawn(running).await??)
}
