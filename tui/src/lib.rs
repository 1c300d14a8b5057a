//! The command line: every view of the console as text or JSON, and every command.
//!
//! Contract for programs: exit code 0 is done, 1 is refused or failed, 2 is a usage error. With `--json` stdout holds only JSON,
//! one value per line; an error is always exactly one line `error: ..` on stderr. A command that waits for more than a second
//! says so there, in a line `waiting, ..`.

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

pub fn main() -> ExitCode {
    if let Some(done) = hidden::run() {
        return done.map_or_else(|failure| failure.report(), |()| ExitCode::SUCCESS);
    }
    completions::complete();
    if raftdeck_shared::system::HAS_FEW_OPEN_FILES {
        let _ = raftdeck_shared::system::raise_open_files_limit(); // Most commands work without.
    }
    let words = std::env::args_os().skip(1).map(|word| word.to_string_lossy().into_owned());
    let verbs = args::verbs();
    let parsed = help::parser(words).try_get_matches();
    let done = match parsed.and_then(|given| Ok((Cli::from_arg_matches(&given)?, verbs.command(&given)?))) {
        Ok((mut call, command)) => {
            call.console_args.verbs = verbs;
            run(call, command.as_ref())
        }
        Err(error) if matches!(error.kind(), ErrorKind::DisplayHelp | ErrorKind::DisplayVersion) => {
            // A closed pipe is no error here.
            let _ = error.print();
            Ok(())
        }
        Err(error) => Err(Failure::Usage(help::refusal(&error))),
    };
    match done {
        Ok(()) => ExitCode::SUCCESS,
        Err(failure) => failure.report(),
    }
}

/// Puts the cluster that `--context` names in the place of the options that name one. Returns why it is read-only, if it is.
fn apply_context(call: &mut Cli) -> Result<Option<String>, Failure> {
    let Some((cluster_args, read_only)) = raftdeck_console::context(&call.console_args).map_err(Failure::Usage)? else {
        return Ok(None);
    };
    if call.cluster_args != ClusterArgs::default() {
        return Err(Failure::Usage(
            "--context names a cluster and its credentials; leave out the other options for them".into(),
        ));
    }
    call.cluster_args = cluster_args;
    Ok(read_only)
}

/// Puts the running demo in the place of the options that name a cluster.
fn apply_demo(call: &mut Cli) -> Result<(), Failure> {
    if call.cluster_args != ClusterArgs::default() || call.console_args.context.is_some() {
        return Err(Failure::Usage(
            "--demo names a cluster; leave out the other options for clusters and credentials".into(),
        ));
    }
    let file = temporary::running_demo()?.join(CLUSTER_FILE);
    call.cluster_args = ClusterArgs { cluster: Some(file), ignores_environment: true, ..ClusterArgs::default() };
    Ok(())
}

fn run(mut call: Cli, command: Option<&Command>) -> Result<(), Failure> {
    if call.demo {
        apply_demo(&mut call)?;
    }
    let read_only = apply_context(&mut call)?.or(call.console_args.read_only.then(|| "--read-only".to_owned()));
    let changes_cluster =
        command.filter(|command| command.changes_cluster()).is_some_and(|command| match command.verb.impact {
            Impact::ReadOnly => false,
            Impact::Changes(_) => true,
            Impact::ChangesIfNamed => call.cluster_args.name_running(),
        });
    if changes_cluster && let Some(what) = read_only {
        return Err(Failure::Usage(format!("{what} allows no command that changes the cluster")));
    }
    let runtime = match command.map(|command| command.verb.name) {
        // The benchmark shares the machine with the nodes: one thread, and no hand-over between threads.
        Some("bench") => tokio::runtime::Builder::new_current_thread().enable_all().build(),
        // The event loop of the console has the calling thread, and its connections have the other one.
        _ => tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build(),
    };
    let runtime = runtime.map_err(|e| format!("cannot start: {e}"))?;
    let done = runtime.block_on(dispatch(call, command));
    // A read of stdin may still block, or a wait for a process. Its result is not needed.
    runtime.shutdown_background();
    done
}

async fn dispatch(call: Cli, command: Option<&Command>) -> Result<(), Failure> {
    match command {
        Some(command) => {
            let context = Context::of_command_line(call.cluster_args, call.json, command.changes_cluster());
            shell::run(command.clone(), &context).await
        }
        // The console finds members that joined later by itself, and nodes that hang must not delay it.
        None => Ok(raftdeck_console::run(&Target::find(&call.cluster_args)?, &call.console_args).await?),
    }
}
