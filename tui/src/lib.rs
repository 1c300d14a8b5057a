//! The `raftdeck` command-line tool. Without a command it opens the console. Its commands print every view of the
//! console as text or JSON, and operate the cluster.
//!
//! Scripts can rely on the following:
//! - The exit code is 0 on success, 1 if the command was refused or failed, and 2 for a usage error.
//! - With `--json`, stdout contains only JSON, one value per line.
//! - An error is always exactly one line on stderr, starting with `error: `.
//! - A command that waits for more than a second reports this on stderr, in a line starting with `waiting, `.

pub mod args;
pub mod backups;
pub mod bench;
pub mod chaos;
pub mod completions;
pub mod console;
pub mod demo;
pub mod help;
mod hidden;
pub mod init;
pub mod learn;
pub mod man;
pub mod scenario;
pub mod sim;
pub mod version;
pub mod watch;
pub mod with_console;

use std::process::ExitCode;

use clap::{FromArgMatches as _, error::ErrorKind};
use raftdeck_admin::{
    command::{Command, Context, Impact, shell},
    connect::{ClusterArgs, Target},
    failure::Failure,
    launch::{CLUSTER_FILE, temporary},
};

use crate::args::Cli;

pub use self::watch::Streams;

/// Parses the command line, runs the command or the console, and returns the exit code.
pub fn main() -> ExitCode {
    // Internal commands and shell completion bypass the normal parser.
    if let Some(done) = hidden::run() {
        return done.map_or_else(|failure| failure.report(), |()| ExitCode::SUCCESS);
    }
    completions::complete();
    if raftdeck_shared::system::HAS_FEW_OPEN_FILES {
        let _ = raftdeck_shared::system::raise_open_files_limit(); // Most commands work without it.
    }
    let words = Vec::from_iter(std::env::args_os().skip(1).map(|word| word.to_string_lossy().into_owned()));
    let has_separator = words.iter().any(|word| word == "--");
    let verbs = args::verbs();
    let parsed = help::parser(words.iter().cloned()).try_get_matches();
    let done =
        match parsed.and_then(|given| Ok((Cli::from_arg_matches(&given)?, verbs.command(&given, has_separator)?))) {
            Ok((mut cli, command)) => {
                cli.console_args.verbs = verbs;
                run(cli, command.as_ref())
            }
            Err(error) if matches!(error.kind(), ErrorKind::DisplayHelp | ErrorKind::DisplayVersion) => {
                // Ignore a closed pipe, as in `raftdeck --help | head`.
                let _ = error.print();
                Ok(())
            }
            Err(error) => Err(Failure::Usage(help::error_message(&error, &words))),
        };
    match done {
        Ok(()) => ExitCode::SUCCESS,
        Err(failure) => failure.report(),
    }
}

/// Fills in the cluster options from `--context`, if given. If that context is read-only, returns the reason.
fn apply_context(cli: &mut Cli) -> Result<Option<String>, Failure> {
    let Some((cluster_args, read_only)) = raftdeck_console::context(&cli.console_args).map_err(Failure::Usage)? else {
        return Ok(None);
    };
    if cli.cluster_args != ClusterArgs::default() {
        return Err(Failure::Usage(
            "--context names a cluster and its credentials; leave out the other options for them".into(),
        ));
    }
    cli.cluster_args = cluster_args;
    Ok(read_only)
}

/// Points the cluster options at the running demo.
fn apply_demo(cli: &mut Cli) -> Result<(), Failure> {
    if cli.cluster_args != ClusterArgs::default() || cli.console_args.context.is_some() {
        return Err(Failure::Usage(
            "--demo names a cluster; leave out the other options for clusters and credentials".into(),
        ));
    }
    let file = temporary::running_demo()?.join(CLUSTER_FILE);
    cli.cluster_args = ClusterArgs { cluster: Some(file), ignores_environment: true, ..ClusterArgs::default() };
    Ok(())
}

/// Resolves the cluster, enforces read-only mode, and runs the command on a new Tokio runtime.
fn run(mut cli: Cli, command: Option<&Command>) -> Result<(), Failure> {
    if cli.demo {
        apply_demo(&mut cli)?;
    }
    let read_only = apply_context(&mut cli)?.or(cli.console_args.read_only.then(|| "--read-only".to_owned()));
    let changes_cluster =
        command.filter(|command| command.changes_cluster()).is_some_and(|command| match command.verb.impact {
            Impact::ReadOnly => false,
            Impact::Changes(_) => true,
            Impact::ChangesIfNamed => cli.cluster_args.names_running_cluster(),
        });
    if changes_cluster && let Some(what) = read_only {
        return Err(Failure::Usage(format!("{what} allows no command that changes the cluster")));
    }
    let runtime = match command.map(|command| command.verb.name) {
        // The benchmark shares the machine with the nodes, so it uses one thread and avoids cross-thread handoffs.
        Some("bench") => tokio::runtime::Builder::new_current_thread().enable_all().build(),
        // The console's event loop runs on the calling thread, and its connections on the worker thread.
        _ => tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build(),
    };
    let runtime = runtime.map_err(|e| format!("cannot start: {e}"))?;
    let done = runtime.block_on(dispatch(cli, command));
    // A task may still be blocked reading stdin or waiting for a process. We don't need its result.
    runtime.shutdown_background();
    done
}

async fn dispatch(cli: Cli, command: Option<&Command>) -> Result<(), Failure> {
    match command {
        Some(command) => {
            let context = Context::of_command_line(cli.cluster_args, cli.json, command.changes_cluster());
            shell::run(command.clone(), &context).await
        }
        // Open the console without contacting the nodes first, because a hung node would delay it. The console
        // discovers any missing members by itself.
        None => Ok(raftdeck_console::run(&Target::find(&cli.cluster_args)?, &cli.console_args).await?),
    }
}
