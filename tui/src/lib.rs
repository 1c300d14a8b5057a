//! The command line: every view of the console as text or JSON, and every command.
//!
//! Contract for programs: exit code 0 is done, 1 is refused or failed, 2 is a usage error. With `--json` stdout holds only JSON,
//! one value per line; an error is always exactly one line `error: ..` on stderr. A command that waits for more than a second
//! says so there, in a line `waiting, ..`.

pub mod args;
pub mod cluster;
pub mod completions;
pub mod console;
pub mod data;
pub mod help;
pub mod jobs;
pub mod keys;
pub mod man;
pub mod out;
pub mod trials;

use std::process::ExitCode;

use clap::{CommandFactory as _, FromArgMatches as _, error::ErrorKind};
use raftdeck_control::{
    cluster::{ClusterArgs, Target, View},
    failure::{self, Failure},
};

use crate::{
    args::{Cli, Verb},
    cluster::{audit, cert, doctor, faults, groups, init, logs, members, placement, status, up, user, watch},
    data::{backup, recover, restore},
    jobs::{limits, list, load, queues, schedule, submit, workers},
    keys::lock,
    trials::{bench, chaos, demo, learn, scenario, sim},
};

pub use self::{cluster::watch::Streams, out::Out};

pub fn main() -> ExitCode {
    completions::complete();
    if raftdeck_shared::system::HAS_FEW_OPEN_FILES {
        let _ = raftdeck_shared::system::raise_open_files_limit(); // Most commands work without.
    }
    let words = std::env::args_os().skip(1).map(|word| word.to_string_lossy().into_owned());
    // Without this, the error for a missing subcommand is the whole help.
    let parser = help::parser(words).mut_subcommands(|verb| verb.arg_required_else_help(false));
    let parsed = parser.try_get_matches();
    let done = match parsed.and_then(|given| Cli::from_arg_matches(&given)) {
        Ok(call) => in_context(call).and_then(|call| run(&call)),
        Err(error) if matches!(error.kind(), ErrorKind::DisplayHelp | ErrorKind::DisplayVersion) => {
            // A closed pipe is no error here.
            let _ = error.print();
            Ok(())
        }
        Err(error) => Err(Failure::Usage(failure::usage_line(&error))),
    };
    match done {
        Ok(()) => ExitCode::SUCCESS,
        Err(failure) => failure.report(),
    }
}

/// Puts the cluster that `--context` names in the place of the options that name one.
fn in_context(mut call: Cli) -> Result<Cli, Failure> {
    call.console_args.verbs = Some(Cli::command);
    if let Some((cluster_args, read_only)) = raftdeck_console::context(&call.console_args).map_err(Failure::Usage)? {
        if call.cluster_args != ClusterArgs::default() {
            return Err(Failure::Usage(
                "--context names a cluster and its credentials; leave out the other options for them".into(),
            ));
        }
        if matches!(call.verb, Some(Verb::Demo(_) | Verb::Learn(_) | Verb::Replay(_) | Verb::Sim(_))) {
            return Err(Failure::Usage("this command shows a cluster of its own; leave out --context".into()));
        }
        call.cluster_args = cluster_args;
        if let Some(what) = read_only.filter(|_| call.verb.iter().any(|verb| changes_cluster(verb, &call.cluster_args)))
        {
            return Err(refusal(&what));
        }
    }
    Ok(call)
}

fn refusal(what: &str) -> Failure {
    Failure::Usage(format!("{what} allows no command that changes the cluster"))
}

fn run(call: &Cli) -> Result<(), Failure> {
    let runtime = match call.verb {
        // The benchmark shares the machine with the nodes: one thread, and no hand-over between threads.
        Some(Verb::Bench(_)) => tokio::runtime::Builder::new_current_thread().enable_all().build(),
        // The event loop of the console has the calling thread, and its connections have the other one.
        _ => tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build(),
    };
    let runtime = runtime.map_err(|e| format!("cannot start: {e}"))?;
    let done = runtime.block_on(dispatch(call));
    // A read of stdin may still block, or a wait for a process. Its result is not needed.
    runtime.shutdown_background();
    done
}

/// Whether a command can change a running cluster, or start or stop one.
fn changes_cluster(verb: &Verb, cluster_args: &ClusterArgs) -> bool {
    match verb {
        Verb::Schedule(schedule) => schedule.changes_cluster(),
        Verb::Keys { command, .. } => command.as_ref().is_some_and(keys::KeysCommand::changes_cluster),
        Verb::Bench(_) => cluster_args.name_running(),
        Verb::Cert(cert) => cert.changes_cluster(),
        Verb::User(command) => !matches!(command, user::User::List),
        Verb::Up(_)
        | Verb::Token(_)
        | Verb::Down { .. }
        | Verb::Submit(_)
        | Verb::Scenario(_)
        | Verb::Command(_)
        | Verb::Restore(_)
        | Verb::Recover(_)
        | Verb::Load(_)
        | Verb::Chaos(_)
        | Verb::Lock(_)
        | Verb::Elect(_) => true,
        _ => false,
    }
}

async fn dispatch(call: &Cli) -> Result<(), Failure> {
    let out = Out::new(call.json);
    let (cluster_args, console_args) = (&call.cluster_args, &call.console_args);
    let target = || Target::find(cluster_args);
    let Some(verb) = &call.verb else {
        // The console finds members that joined later by itself, and nodes that hang must not delay it.
        return Ok(raftdeck_console::run(&target()?, console_args).await?);
    };
    if console_args.read_only && changes_cluster(verb, cluster_args) {
        return Err(refusal("--read-only"));
    }
    match verb {
        Verb::Demo(args) => demo::run(args, console_args, out).await,
        Verb::Learn(args) => learn::run(args, console_args, out).await,
        Verb::Record(args) => console::record(&View::complete(target()?).await, args, out).await,
        Verb::Replay(args) => console::replay(args, console_args, out).await,
        Verb::Bindings => console::keys(console_args, out),
        Verb::Keys { command: None, .. } => console::keys_as_text(console_args, out),
        Verb::Keys { command: Some(command), group } => keys::run(&group.select(target()?).await?, command, out).await,
        Verb::Services(group) => keys::services(&group.select(target()?).await?, out).await,
        Verb::Lock(args) => lock::lock(&target()?, args).await,
        Verb::Elect(args) => lock::elect(&target()?, args).await,
        Verb::Completions { shell } => completions::run(*shell, out),
        Verb::Placement(args) => placement::run(args, out),
        Verb::Man => man::run(out),
        Verb::Load(args) => load::run(&target()?, args, out).await,
        Verb::Chaos(args) => chaos::run(cluster_args, args, out).await,
        Verb::Bench(args) => bench::run(cluster_args, args, out).await,
        Verb::Up(args) => up::up(cluster_args, args, out).await,
        Verb::Down { now } => up::down(cluster_args, *now, out).await,
        Verb::Init(args) => init::run(args, out),
        Verb::Logs(args) => logs::run(cluster_args, args, out).await,
        Verb::Groups => groups::run(&target()?, out).await,
        Verb::Status(group) => status::run(&group.select(target()?).await?, out).await,
        Verb::Submit(args) => submit::run(&target()?, args, out).await,
        Verb::Schedule(args) => schedule::run(&target()?, args, out).await,
        Verb::Jobs(args) => list::list(&target()?, args, out).await,
        Verb::Job(args) => list::show(&target()?, args, out).await,
        Verb::Workers => workers::list(&target()?, out).await,
        Verb::Limits => limits::list(&target()?, out).await,
        Verb::Queues => queues::list(&target()?, out).await,
        Verb::Command(command) => out.outcome(command.run(&target()?).await?),
        Verb::Backup(args) => backup::run(&target()?, args, out).await,
        Verb::Restore(args) => restore::run(cluster_args, args, out).await,
        Verb::Audit(args) => audit::run(&target()?, args, out).await,
        Verb::Cert(args) => cert::run(cluster_args, args, out),
        Verb::User(command) => user::user(&target()?, command, out).await,
        Verb::Token(command) => user::token(&target()?, command, out).await,
        Verb::Doctor(args) => doctor::run(&target()?, args, out).await,
        Verb::Recover(args) => recover::run(cluster_args, args, out).await,
        Verb::Faults => faults::list(&target()?, out).await,
        Verb::Members(group) => members::run(&group.select(target()?).await?, out).await,
        Verb::Watch { group, .. } => watch::run(&group.select(View::complete(target()?).await).await?, out).await,
        Verb::Scenario(args) => scenario::run(cluster_args, args, out).await,
        Verb::Sim(args) => sim::run(args, console_args, out).await,
    }
}
